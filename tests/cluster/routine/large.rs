//! Records that are large for the memory budget of a small container.

use crate::audit::{create, send};
use crate::common::Node;
use crate::common::cluster::{Cluster, metric};
use crate::common::direct::Direct;
use crate::common::neighbours::{connect, peak_mib, records, write};
use crate::common::share::{self, Queue};
use crate::common::wait::{LIMIT, Wait, eventually};
use crate::common::wire::{Topic, fetch_request, patched, produce_request, row_of};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::header::encode_request;
use purlin_base::protocol::messages::produce::PartitionProduceData;
use purlin_base::protocol::records::{BatchHeader, Compression};
use purlin_base::types::{PartitionIndex, TopicId};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

const BUDGET: [&str; 2] = ["--set", "purlin.memory.bytes=192MiB"];
/// A container of 256 MiB, less an idle node of a release build.
const GROWTH_MIB_MAX: u64 = 256 - 40;
const ANY_SIZE: [(&str, &str); 1] = [("max.message.bytes", "100000000")];
const MB: usize = 1_000_000;

fn record(bytes: usize) -> Bytes {
    records(Compression::None, 1, &vec![7; bytes])
}

fn evictions(node: &Node) -> Option<i64> {
    metric(&node.ready().admin, "purlin_memory_evictions_total")
}

fn read(node: &Node, topic: &Topic, offset: i64) -> Bytes {
    let mut request = fetch_request(topic, offset);
    request.max_wait_ms = 5000;
    let mut client = connect(node.bootstrap());
    eventually("a batch", || row_of(&client.call(&request, 12)).records.filter(|it| !it.is_empty()))
}

/// Sends two fetches, and stops at the start of the first response.
fn stalled_reader(node: &Node, topic: &Topic) -> io::Take<TcpStream> {
    let mut request = fetch_request(topic, 0);
    request.max_wait_ms = 30_000;
    let mut stream = TcpStream::connect(node.bootstrap()).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    stream.write_all(&encode_request(&request, 12, 1, None).concat().repeat(2)).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    stream.take(u32::from_be_bytes(length).into())
}

#[test]
#[ignore = "tests/tier long"]
fn a_slow_reader_yields_only_to_one_who_needs_its_memory() {
    let node = Node::init(&BUDGET);
    let mut client = connect(node.bootstrap());
    let [topic, small] = ["large", "small"].map(|name| client.create_named(name, 1, &ANY_SIZE));
    assert!(write(&mut client, &topic, 0, &record(40 * MB)).is_ok());

    let mut slow = stalled_reader(&node, &topic);
    for offset in 0..3 {
        assert!(write(&mut client, &small, 0, &record(MB)).is_ok());
        read(&node, &small, offset);
        thread::sleep(Duration::from_secs(1));
    }
    assert!(io::copy(&mut slow, &mut io::sink()).unwrap() > 40 * MB as u64);
    assert_eq!(evictions(&node), Some(0));

    // Its second response has begun, and stalls too.
    slow.get_mut().read_exact(&mut [0]).unwrap();
    assert!(read(&node, &topic, 0).len() > 40 * MB);
    assert_eq!(eventually("an eviction", || evictions(&node).filter(|it| *it > 0)), 1);
}

#[test]
#[ignore = "tests/tier long"]
fn a_slow_producer_and_a_slow_worker_keep_their_connections() {
    let node = Node::init(&BUDGET);
    let mut client = connect(node.bootstrap());
    let topic = client.create_named("jobs", 1, &ANY_SIZE);
    let request = produce_request(&topic, Some(record(40 * MB)), -1);
    let request = encode_request(&request, 12, 1, None).concat();
    client.send_raw(&request[..30 * MB]);
    thread::sleep(Duration::from_millis(1500));
    client.send_raw(&request[30 * MB..]);
    assert!(client.receive_frame().is_some());

    let mut worker = Queue::on(client, topic, &[]).member_on(connect(node.bootstrap()));
    worker.begin_fetch(1);
    thread::sleep(Duration::from_secs(3));
    assert_eq!(share::row_of(&worker.end_fetch()).acquired_records.len(), 1);
    assert_eq!(evictions(&node), Some(0));
}

/// One record, whose zstd frame declares a window of 128 MiB.
fn with_huge_window(bytes: usize) -> Bytes {
    patched(&records(Compression::Zstd, 1, &vec![7; bytes]), BatchHeader::SIZE + 5, &[17 << 3])
}

#[test]
#[ignore = "tests/tier long"]
fn batches_that_do_not_fit_are_refused_without_being_held() {
    use ErrorCode::{MessageTooLarge, RequestTimedOut};
    const OK: ErrorCode = ErrorCode::None;
    let node = Node::init(&BUDGET);
    let mut client = connect(node.bootstrap());
    let topic = client.create_named("t", 1, &ANY_SIZE);
    let mut send = |version, batches: &[&Bytes]| {
        let mut request = produce_request(&topic, None, -1);
        let row = |batch: &&Bytes| PartitionProduceData {
            index: PartitionIndex(0),
            records: Some(Bytes::clone(batch)),
            ..Default::default()
        };
        request.topic_data[0].partition_data = batches.iter().map(row).collect();
        let response = client.call(&request, version);
        Vec::from_iter(response.responses[0].partition_responses.iter().map(|it| it.error_code))
    };
    let (small, large, huge) = (record(10), record(30 * MB), record(70 * MB));
    let before = peak_mib(node.pid());
    for version in [7, 12, 13] {
        assert_eq!(send(version, &[&small, &huge, &small]), [OK, MessageTooLarge, OK]);
    }
    assert!(peak_mib(node.pid()) < before + 30);
    assert_eq!(send(12, &[&large, &large, &small]), [OK, RequestTimedOut, OK]);
    let streamed = records(Compression::Zstd, 1, &vec![7; 70 * MB]);
    let batches = [&streamed, &with_huge_window(5 * MB), &with_huge_window(70 * MB)];
    assert_eq!(send(12, &batches), [OK, OK, MessageTooLarge]);
}

#[test]
#[ignore = "tests/tier long"]
fn three_replicas_stay_within_their_containers() {
    let mut cluster = Cluster::start_with(3, &BUDGET);
    let topics = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|replicas| {
        let name = format!("t{}", replicas[0]);
        create(&mut cluster, &name, &replicas, "max.message.bytes=100000000");
        Topic { name: name.into(), id: TopicId::ZERO }
    });
    let batch = record(40 * MB);
    let load = |nodes: &[Node], clients: usize| {
        thread::scope(|scope| {
            for topic in topics.iter().cycle().take(clients) {
                let batch = &batch;
                scope.spawn(move || {
                    // An overloaded machine may stall a client until it is evicted.
                    Wait::up_to(4 * LIMIT)
                        .eventually("a round trip", || round_trip(nodes, topic, batch));
                });
            }
        });
    };
    // The code of a development build alone takes about 100 MiB.
    let peak =
        |cluster: &Cluster| cluster.nodes().iter().map(|it| peak_mib(it.pid())).max().unwrap();
    let idle = peak(&cluster);
    let check = |cluster: &Cluster| {
        let growth = peak(cluster).saturating_sub(idle);
        assert!(growth < GROWTH_MIB_MAX, "{growth} MiB");
    };
    load(cluster.nodes(), 6);
    check(&cluster);

    cluster.node(3).kill_nine();
    load(&cluster.nodes()[..2], 2);
    cluster.restart(3);
    cluster.wait_in_sync(4 * LIMIT);
    let larger = record(50 * MB);
    let row = eventually("a verdict", || {
        let row = connect(cluster.nodes()[0].bootstrap()).produce(&topics[0], larger.clone());
        Some(row).filter(|it| !it.error_code.is_retriable())
    });
    assert_eq!(row.error_code, ErrorCode::MessageTooLarge);
    assert!(row.error_message.unwrap().contains("raise purlin.memory.bytes to 239MiB"));
    check(&cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn audits_of_many_partitions_load_one_large_batch_at_a_time() {
    let mut cluster = Cluster::start_with(2, &BUDGET);
    let batch = record(30 * MB);
    for (number, replicas) in [[1, 2], [2, 1]].repeat(4).iter().enumerate() {
        let name = format!("t{number}");
        create(&mut cluster, &name, replicas, "max.message.bytes=100000000");
        send(&cluster, &name, batch.clone(), None);
    }
    let peaks = |cluster: &Cluster| [0, 1].map(|index| peak_mib(cluster.nodes()[index].pid()));
    for node in cluster.nodes() {
        // Lowers the peak to the current size.
        std::fs::write(format!("/proc/{}/clear_refs", node.pid()), "5").unwrap();
    }
    let before = peaks(&cluster);
    thread::scope(|scope| {
        for number in 0..8 {
            let cluster = &cluster;
            scope.spawn(move || cluster.output(&format!("cluster verify t{number}")));
        }
    });
    for (before, after) in before.into_iter().zip(peaks(&cluster)) {
        assert!(after < before + 55, "from {before} to {after} MiB");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_stored_batch_is_readable_with_a_budget_that_refuses_it() {
    let (mut node, batch) = (Node::init(&[]), record(50 * MB));
    let mut client = connect(node.bootstrap());
    let topic = client.create_named("t", 1, &ANY_SIZE);
    assert!(write(&mut client, &topic, 0, &batch).is_ok());
    node.kill_nine();
    node.restart_with(&["--set=purlin.memory.bytes=128MiB"]);
    assert_eq!(read(&node, &topic, 0).len(), batch.len());
    assert_eq!(
        write(&mut connect(node.bootstrap()), &topic, 0, &batch),
        ErrorCode::MessageTooLarge
    );
}

/// Writes `batch` through whichever of `nodes` leads, and reads it back.
fn round_trip(nodes: &[Node], topic: &Topic, batch: &Bytes) -> Option<()> {
    nodes.iter().find_map(|node| {
        let mut client = Direct::connect(node.bootstrap(), LIMIT).ok()?;
        // Followers refuse this version.
        let probe = row_of(&client.call(&fetch_request(topic, i64::MAX), 10).ok()?);
        (probe.error_code == ErrorCode::OffsetOutOfRange).then_some(())?;
        client.send(&produce_request(topic, Some(batch.clone()), -1), 12).ok()?;
        let mut request = fetch_request(topic, client.receive_produced().ok()?.ok()?);
        request.max_wait_ms = 20_000;
        let read = row_of(&client.call(&request, 12).ok()?).records?;
        (read.get(BatchHeader::SIZE..) == batch.get(BatchHeader::SIZE..)).then_some(())
    })
}
