//! A backlog is read from its segment while the response is written, so a fault can come between
//! the response's length and its records.

use crate::harness::{TestNode, Topic, batch, eventually, fetch_request, row_of};
use bytes::Bytes;
use purlin_base::env::disk::{Disk as _, OpenMode, RealDisk};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::header::{decode_response, encode_request};
use purlin_base::protocol::messages::delete_topics::DeleteTopicsRequest;
use purlin_base::protocol::messages::fetch::{FetchRequest, PartitionData};
use purlin_base::protocol::records::BatchIter;
use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

/// Batches of 100 kB. Those before [`FAULTY`] are far more than the sockets' buffers hold.
const BATCHES: usize = 160;
const FAULTY: usize = 140;
const VERSION: i16 = 12;

/// A topic, with the batches that were stored in it.
struct Backlog {
    topic: Topic,
    segment: PathBuf,
    stored: Vec<u8>,
}

impl Backlog {
    fn write(node: &TestNode, batches: usize) -> Topic {
        let mut client = node.client();
        let topic = client.create("backlog", 1, &[]);
        let batch = batch(&[&"x".repeat(100_000)]);
        for _ in 0..batches {
            assert_eq!(client.produce(&topic, batch.clone()).error_code, ErrorCode::None);
        }
        topic
    }

    /// Brings the segment into the page cache, and has the node open it.
    fn warm(node: &TestNode, topic: Topic) -> Self {
        let segment = node.partition_dir(&topic).join("00000000000000000000.log");
        let stored = std::fs::read(&segment).expect("the segment");
        eventually(|| node.client().fetch(&topic, 0).error_code.is_ok().then_some(()));
        Self { topic, segment, stored }
    }

    /// Has the next response streamed. The kernel may have evicted pages by now, and after a miss the
    /// node reads the next 64 responses of that segment whole.
    fn warm_again(&self, node: &TestNode) {
        std::fs::read(&self.segment).expect("the segment");
        let mut client = node.client();
        for _ in 0..=64 {
            assert_eq!(client.fetch(&self.topic, BATCHES as i64 - 1).error_code, ErrorCode::None);
        }
    }

    fn faulty_position(&self) -> u64 {
        let mut batches = BatchIter::new(&self.stored);
        batches.nth(FAULTY - 1);
        batches.position() as u64
    }

    /// The number of whole batches in the row, which must be the first ones stored.
    fn right_batches(&self, row: &PartitionData) -> usize {
        assert_eq!(row.error_code, ErrorCode::None);
        let records = row.records.as_ref().expect("records");
        let mut batches = BatchIter::new(records);
        let count = batches.by_ref().flatten().count();
        assert!(self.stored.starts_with(&records[..batches.position()]), "wrong records");
        count
    }
}

/// Fetches all of both topics, and runs `fault` once the response has begun.
fn fetch_around(node: &TestNode, both: [&Backlog; 2], fault: impl FnOnce()) -> [PartitionData; 2] {
    let mut request = fetch_request(&both[0].topic, 0);
    request.topics.extend(fetch_request(&both[1].topic, 0).topics);
    for topic in &mut request.topics {
        topic.partitions[0].partition_max_bytes = i32::MAX;
    }
    let mut socket = TcpStream::connect(node.address()).expect("connects");
    socket2::SockRef::from(&socket).set_recv_buffer_size(256 * 1024).expect("set");
    socket.write_all(&encode_request(&request, VERSION, 1, None).concat()).expect("sent");
    let mut length = [0; 4];
    socket.read_exact(&mut length).expect("a length");
    fault();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut frame).expect("as many bytes as were announced");
    let decoded = decode_response::<FetchRequest>(Bytes::from(frame), VERSION);
    let (_, response) = decoded.expect("a response that decodes");
    [0, 1].map(|index| response.responses[index].partitions[0].clone())
}

#[test]
fn a_fault_in_the_middle_of_a_response_costs_only_the_rest_of_its_partition() {
    let mut node = TestNode::start(&[]);
    let topics = [BATCHES, BATCHES, BATCHES, 5].map(|batches| Backlog::write(&node, batches));
    // The restart empties the tail cache. The scrub would find the faults before the fetches do.
    node.restart_with(&[("purlin.scrub.bytes.per.second", "0")]);
    let [corrupt, truncated, deleted, healthy] = topics.map(|topic| Backlog::warm(&node, topic));
    let segment = RealDisk.open(&healthy.segment, OpenMode::Read).expect("opens");
    // Where reads cannot promise not to wait, a response is read whole before it begins.
    let is_streamed = segment.read_resident_at(&mut [0], 0).is_some();
    let batches_around = |backlog: &Backlog, fault: &dyn Fn()| {
        backlog.warm_again(&node);
        let [faulty, other] = fetch_around(&node, [backlog, &healthy], fault);
        assert_eq!(healthy.right_batches(&other), 5);
        backlog.right_batches(&faulty)
    };
    let open = |backlog: &Backlog| OpenOptions::new().write(true).open(&backlog.segment);
    let error_at = |backlog: &Backlog, offset: usize| {
        let request = fetch_request(&backlog.topic, offset as i64);
        row_of(&node.client().call(&request, VERSION)).error_code
    };

    assert_eq!(batches_around(&corrupt, &|| ()), BATCHES, "without a fault");

    let flip = || {
        let position = corrupt.faulty_position() + 500;
        open(&corrupt).and_then(|file| file.write_all_at(b"y", position)).expect("written");
    };
    assert_eq!(batches_around(&corrupt, &flip), if is_streamed { FAULTY } else { BATCHES });
    assert_eq!(error_at(&corrupt, FAULTY), ErrorCode::KafkaStorageError);

    let truncate = || {
        open(&truncated)
            .and_then(|file| file.set_len(truncated.faulty_position() + 500))
            .expect("truncated");
    };
    // The whole piece that reaches beyond the file's end is given up.
    let expected = if is_streamed { FAULTY - 1..=FAULTY } else { BATCHES..=BATCHES };
    assert!(expected.contains(&batches_around(&truncated, &truncate)));
    assert_eq!(error_at(&truncated, FAULTY), ErrorCode::KafkaStorageError);

    let delete = || {
        let topic_names = vec![deleted.topic.name.clone()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
        assert_eq!(node.client().call(&request, 5).responses[0].error_code, ErrorCode::None);
        eventually(|| (!deleted.segment.exists()).then_some(()));
    };
    assert_eq!(batches_around(&deleted, &delete) < BATCHES, is_streamed);
    assert_eq!(error_at(&deleted, 0), ErrorCode::UnknownTopicOrPartition);
}
