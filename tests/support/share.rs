//! A share group and its members, as raw clients.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::path::Path;
use std::sync::OnceLock;

use bytes::Bytes;
use purlin_base::protocol::messages::alter_share_group_offsets::AlterSharePartition;
use purlin_base::protocol::messages::share_acknowledge::{
    ShareAcknowledgeRequest, ShareAcknowledgedPartition,
};
use purlin_base::protocol::messages::share_fetch::{
    AcknowledgementBatch, ShareFetchRequest, ShareFetchResponse, ShareFetchedPartition,
};
use purlin_base::protocol::records::{
    BatchBuilder, BatchIter, Compression, Record, decode_records,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex};
use purlin_node::RunningNode;
use purlin_settings::config::StartMode;

use crate::wire::{Client, Topic, eventually, fresh_name, now};
use crate::{Node, msg};

pub const OK: ErrorCode = ErrorCode::None;
pub const GAP: i8 = 0;
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// For fetches that something else must end.
pub const LONG_MS: i32 = 50_000;
pub const SHORT_LOCK: (&str, &str) = ("share.record.lock.duration.ms", "1000");

/// Acquired offsets, with their delivery count.
pub type Got = Vec<(Range<i64>, i16)>;

/// Starts a node with the settings of the share groups' tests, or restarts the one in `dir`.
pub fn start(dir: &Path, seed: Option<&RunningNode>, more: &[(&str, &str)]) -> RunningNode {
    let mode = if seed.is_some() { StartMode::Join } else { StartMode::Init };
    let mode = if dir.join("lock").exists() { StartMode::Start } else { mode };
    let settings = [
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.record.lock.duration.ms", "60000"),
        ("log.cleaner.backoff.ms", "50"),
    ];
    Node::in_dir(dir).settings(&settings).settings(more).start_in_process(mode, seed)
}

/// The Kafka and admin addresses of the node that these tests share.
pub fn node() -> (SocketAddr, SocketAddr) {
    static SHARED: OnceLock<(SocketAddr, SocketAddr)> = OnceLock::new();
    *SHARED.get_or_init(|| {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start(dir.path(), None, &[]);
        let addresses = (node.kafka_address(), node.admin_address());
        // It lives as long as the process.
        std::mem::forget((node, dir));
        addresses
    })
}

pub fn http_get(admin: SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(admin).expect("connects");
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {admin}\r\n\r\n").expect("sent");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response");
    text
}

/// Sets configs of a topic (2), of all brokers (4) or of a group (32).
pub fn configure(client: &mut Client, kind: i8, name: &str, configs: &[(&str, &str)]) {
    let config = |(name, value): &(&str, &str)| {
        msg!(incremental_alter_configs::AlterableConfig {
            name: Str::from(*name),
            value: Some(Str::from(*value)),
        })
    };
    let resources = vec![msg!(incremental_alter_configs::AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: configs.iter().map(config).collect(),
    })];
    let request = msg!(incremental_alter_configs::IncrementalAlterConfigsRequest { resources });
    let row = client.call(&request, 1).responses.remove(0);
    assert_eq!(row.error_code, OK, "{row:?}");
}

pub fn delete_records(client: &mut Client, topic: &Topic, upto: i64, timeout_ms: i32) -> ErrorCode {
    let partitions = vec![msg!(delete_records::DeleteRecordsPartition { offset: Offset(upto) })];
    let name = topic.name.clone();
    let topics = vec![msg!(delete_records::DeleteRecordsTopic { name, partitions })];
    let request = msg!(delete_records::DeleteRecordsRequest { topics, timeout_ms });
    client.call(&request, 2).topics[0].partitions[0].error_code
}

/// ListOffsets of partition 0.
pub fn offset_at(client: &mut Client, topic: &Topic, timestamp: i64) -> i64 {
    let partitions = vec![msg!(list_offsets::ListOffsetsPartition { timestamp })];
    let name = topic.name.clone();
    let topics = vec![msg!(list_offsets::ListOffsetsTopic { name, partitions })];
    let request = msg!(list_offsets::ListOffsetsRequest { topics });
    eventually(|| {
        let row = client.call(&request, 9).topics[0].partitions.remove(0);
        (row.error_code == OK).then_some(row.offset.0)
    })
}

/// One batch with these keys. The empty one stands for none.
pub fn keyed(compression: Compression, keys: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(compression);
    for key in keys {
        builder.append(
            now(),
            Some(key.as_bytes()).filter(|key| !key.is_empty()),
            Some(b"job"),
            &[],
        );
    }
    builder.build()
}

/// The records in some batches, with their offsets.
pub fn records_in(batches: &Bytes) -> Vec<(i64, Record)> {
    let mut all = Vec::new();
    for batch in BatchIter::new(batches) {
        let (header, bytes) = batch.expect("a whole batch");
        for record in decode_records(&batches.slice_ref(bytes), usize::MAX).expect("records") {
            let record = record.expect("a record");
            all.push((header.base_offset.0 + i64::from(record.offset_delta), record));
        }
    }
    all
}

/// A share group that reads partition 0 of one topic.
pub struct Queue {
    pub client: Client,
    pub group: Str,
    pub topic: Topic,
}

impl Queue {
    /// A new topic and group on the shared node, from offset 0 on.
    pub fn new(configs: &[(&str, &str)]) -> Self {
        Self::of_topic(&[], configs)
    }

    pub fn of_topic(topic_configs: &[(&str, &str)], configs: &[(&str, &str)]) -> Self {
        let mut client = Client::connect(node().0);
        let topic = client.create("jobs", 1, topic_configs);
        Self::on(client, topic, configs)
    }

    /// `client` must reach the node that coordinates the group.
    pub fn on(client: Client, topic: Topic, configs: &[(&str, &str)]) -> Self {
        let mut queue = Self { client, group: fresh_name("workers").into(), topic };
        queue.configure(configs);
        queue.coordinator();
        queue.seek(0);
        queue
    }

    pub fn configure(&mut self, configs: &[(&str, &str)]) {
        if !configs.is_empty() {
            configure(&mut self.client, 32, &self.group, configs);
        }
    }

    pub fn coordinator(&mut self) -> SocketAddr {
        let find = msg!(find_coordinator::FindCoordinatorRequest { key: self.group.clone() });
        let found =
            eventually(|| Some(self.client.call(&find, 3)).filter(|it| it.error_code == OK));
        format!("{}:{}", found.host, found.port).parse().expect("an address")
    }

    pub fn seek(&mut self, start: i64) {
        self.reset(vec![AlterSharePartition { start_offset: Offset(start), ..Default::default() }]);
    }

    pub fn reset(&mut self, partitions: Vec<AlterSharePartition>) {
        let request = msg!(alter_share_group_offsets::AlterShareGroupOffsetsRequest {
            group_id: self.group.clone(),
            topics: vec![msg!(alter_share_group_offsets::AlterShareTopic {
                topic_name: self.topic.name.clone(),
                partitions,
            })],
        });
        eventually(|| {
            let response = self.client.call(&request, 0);
            let row = response.responses.first().map(|topic| topic.partitions[0].error_code);
            (response.error_code == OK && row == Some(OK)).then_some(())
        });
    }

    /// Appends `batches` batches of `records` records.
    pub fn fill(&mut self, batches: usize, records: usize) {
        for _ in 0..batches {
            self.produce(keyed(Compression::None, &vec![""; records]));
        }
    }

    pub fn produce(&mut self, batch: Bytes) {
        assert_eq!(self.client.produce(&self.topic, batch).error_code, OK);
    }

    pub fn delete_records(&mut self, upto: i64) {
        assert_eq!(delete_records(&mut self.client, &self.topic, upto, 30_000), OK);
    }

    /// Waits until the stored start offset and lag are these.
    pub fn expect_progress(&mut self, start: i64, lag: i64) {
        let group_id = self.group.clone();
        let group = msg!(describe_share_group_offsets::DescribeShareOffsetsGroup {
            group_id,
            topics: None
        });
        let request = msg!(describe_share_group_offsets::DescribeShareGroupOffsetsRequest {
            groups: vec![group]
        });
        eventually(|| {
            let response = self.client.call(&request, 1);
            let row = response.groups[0].topics.first()?.partitions.first()?;
            ((row.start_offset.0, row.lag) == (start, lag)).then_some(())
        });
    }

    /// The group's value of `purlin_share_NAME` on a node.
    pub fn metric(&self, admin: SocketAddr, name: &str) -> Option<f64> {
        let series = format!(
            "purlin_share_{name}{{group=\"{}\",topic=\"{}\"}} ",
            self.group, self.topic.name
        );
        let page = http_get(admin, "/metrics");
        page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
    }

    pub fn expect_metric(&self, admin: SocketAddr, name: &str, value: u32) {
        eventually(|| (self.metric(admin, name) == Some(value.into())).then_some(()));
    }

    pub fn member(&self) -> Member {
        self.member_on(Client::connect(node().0))
    }

    pub fn member_on(&self, client: Client) -> Member {
        let (group, topic) = (self.group.clone(), self.topic.clone());
        Member { client, group, id: fresh_name("member").into(), topic, epoch: 0, version: 2 }
    }
}

pub struct Member {
    pub client: Client,
    pub group: Str,
    pub id: Str,
    pub topic: Topic,
    /// Of the next request.
    pub epoch: i32,
    pub version: i16,
}

pub fn acks(offsets: Range<i64>, types: &[i8]) -> AcknowledgementBatch {
    msg!(share_fetch::AcknowledgementBatch {
        first_offset: Offset(offsets.start),
        last_offset: Offset(offsets.end - 1),
        acknowledge_types: types.to_vec(),
    })
}

pub fn row_of(response: &ShareFetchResponse) -> ShareFetchedPartition {
    assert_eq!(response.error_code, OK, "{response:?}");
    response.responses.first().map(|topic| topic.partitions[0].clone()).unwrap_or_default()
}

/// What a response has acquired. Its batches must cover that.
pub fn got(response: &ShareFetchResponse) -> Got {
    let row = row_of(response);
    assert_eq!((row.error_code, row.acknowledge_error_code), (OK, OK), "{row:?}");
    let headers: Vec<_> = BatchIter::new(&row.records).map(|it| it.expect("a batch").0).collect();
    let mut all = Got::new();
    for one in &row.acquired_records {
        for offset in [one.first_offset, one.last_offset] {
            let is_sent =
                headers.iter().any(|it| (it.base_offset..it.next_offset()).contains(&offset));
            assert!(is_sent, "no batch has offset {offset}");
        }
        all.push((one.first_offset.0..one.last_offset.0 + 1, one.delivery_count));
    }
    all
}

impl Member {
    fn next_epoch(&mut self) -> i32 {
        self.epoch += 1;
        self.epoch - 1
    }

    /// The session's next fetch, for exactly up to `records` records in version 2.
    pub fn fetch_request(&mut self, records: i32, wait_ms: i32) -> ShareFetchRequest {
        let partition =
            msg!(share_fetch::ShareFetchPartition { partition_index: PartitionIndex(0) });
        msg!(share_fetch::ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.next_epoch(),
            max_wait_ms: wait_ms,
            min_bytes: 1,
            max_records: records,
            batch_size: records,
            share_acquire_mode: i8::from(self.version >= 2),
            topics: vec![msg!(share_fetch::ShareFetchTopic {
                topic_id: self.topic.id,
                partitions: vec![partition],
            })],
        })
    }

    pub fn call(&mut self, request: &ShareFetchRequest) -> ShareFetchResponse {
        self.client.call(request, self.version)
    }

    /// Takes what there is now.
    pub fn poll(&mut self, records: i32) -> Got {
        let request = self.fetch_request(records, 0);
        got(&self.call(&request))
    }

    /// Waits for records.
    pub fn fetch(&mut self, records: i32) -> Got {
        self.begin_fetch(records);
        got(&self.end_fetch())
    }

    pub fn begin_fetch(&mut self, records: i32) {
        let request = self.fetch_request(records, LONG_MS);
        self.client.send(&request, self.version);
    }

    pub fn end_fetch(&mut self) -> ShareFetchResponse {
        self.client.receive::<ShareFetchRequest>(self.version).1
    }

    pub fn ack_request(&mut self, acks: &[AcknowledgementBatch]) -> ShareAcknowledgeRequest {
        let partition = msg!(share_acknowledge::ShareAcknowledgePartition {
            acknowledgement_batches: acks.to_vec()
        });
        msg!(share_acknowledge::ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.next_epoch(),
            topics: vec![msg!(share_acknowledge::ShareAcknowledgeTopic {
                topic_id: self.topic.id,
                partitions: vec![partition],
            })],
        })
    }

    pub fn send(&mut self, request: &ShareAcknowledgeRequest) -> ShareAcknowledgedPartition {
        let mut response = self.client.call(request, self.version);
        assert_eq!(response.error_code, OK, "{response:?}");
        response.responses[0].partitions.remove(0)
    }

    pub fn try_ack(&mut self, acks: &[AcknowledgementBatch]) -> ErrorCode {
        let request = self.ack_request(acks);
        self.send(&request).error_code
    }

    pub fn ack(&mut self, offsets: Range<i64>, kind: i8) {
        assert_eq!(self.try_ack(&[acks(offsets, &[kind])]), OK);
    }

    pub fn renew(&mut self, offsets: Range<i64>) -> ErrorCode {
        let request = self.ack_request(&[acks(offsets, &[RENEW])]);
        self.send(&ShareAcknowledgeRequest { is_renew_ack: true, ..request }).error_code
    }
}

pub const ONE_SHARD: [(&str, &str); 2] =
    [("offsets.topic.num.partitions", "1"), ("share.coordinator.state.topic.num.partitions", "1")];

pub fn reports(node: &RunningNode, finding: &str) -> bool {
    http_get(node.admin_address(), "/healthz").contains(finding)
}
