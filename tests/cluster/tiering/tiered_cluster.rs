//! A cluster with a bucket, and the topic `t` in it.

use super::s3::{Action, Request, Server};
use crate::audit;
use crate::common::cluster::Cluster;
use crate::common::commands::finish;
use crate::common::direct::{Direct, PRODUCE_VERSION, produce};
use crate::common::wait::{LIMIT, eventually};
use crate::common::{NodeLocation, now_ms, purlin, scratch};
use bytes::Bytes;
use purlin_base::protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
};
use purlin_base::protocol::records::{BatchBuilder, BatchIter, decode_records};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionIndex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub const EARLIEST: i64 = -2;
pub const LOCAL: i64 = -4;
pub const TIERED: i64 = -5;
pub const PENDING: i64 = -6;

/// Three records to a segment, of which only the last stays on disk.
pub const TIERED_TOPIC: &str =
    "remote.storage.enable=true segment.bytes=4096 local.retention.bytes=1";

pub struct TieredCluster {
    pub cluster: Cluster,
    pub s3: Server,
    _dir: tempfile::TempDir,
}

/// A batch of about 1,080 bytes, whose one record has a number.
pub fn numbered(number: i64, time_ms: i64) -> BatchBuilder {
    audit::record(time_ms, &number.to_string(), Some(&format!("<<{number:08}>>{:990}", "")))
}

/// Counts the requests that a rule has matched.
pub struct Hits(Arc<AtomicUsize>);

impl Hits {
    pub fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }

    pub fn wait_for(&self, count: usize) {
        eventually("requests to the bucket", || (self.count() >= count).then_some(()));
    }
}

pub fn is_put(request: &Request, part: &str) -> bool {
    request.method == "PUT" && request.key.contains(part)
}

pub fn is_get(request: &Request, part: &str) -> bool {
    request.method == "GET" && request.key.contains(part)
}

impl TieredCluster {
    /// Node N has the access key `node-key-N`, and deletes at once. `settings` are `KEY=VALUE`
    /// words; a bare key keeps its default.
    pub fn start(nodes: usize, settings: &str) -> Self {
        Self::start_on(Server::start().expect("a port"), nodes, settings)
    }

    pub fn start_on(s3: Server, nodes: usize, settings: &str) -> Self {
        let dir = scratch("tiering-");
        let location = |id: usize| {
            let key = dir.path().join(format!("{id}.key"));
            std::fs::write(&key, format!("node-key-{id}")).expect("written");
            let mut variables = s3.variables("");
            variables.push(("AWS_ACCESS_KEY_ID_FILE", key.display().to_string()));
            let variables = variables.iter().map(|(name, value)| format!("{name}={value}"));
            let within = ["env".to_owned()].into_iter().chain(variables).collect();
            NodeLocation { within, ..NodeLocation::loopback(&dir.path().join(id.to_string())) }
        };
        let usual = "purlin.remote.url=s3://bucket/prod purlin.remote.upload.interval.ms=100 \
                     purlin.remote.delete.grace.ms=0 \
                     log.retention.check.interval.ms=200 transaction.state.log.num.partitions=1";
        let is_kept = |word: &&str| !settings.contains(word.split('=').next().unwrap());
        let words = usual
            .split(' ')
            .filter(is_kept)
            .chain(settings.split_whitespace().filter(|it| it.contains('=')));
        let extra = words.map(|word| format!("--set={word}")).collect();
        let cluster = Cluster::at((1..=nodes).map(location).collect()).flags(extra).start_cluster();
        Self { cluster, s3, _dir: dir }
    }

    /// As [`Self::start`], with a [`TIERED_TOPIC`] and frequent sweeps.
    pub fn with_topic(nodes: usize, replicas: &[i32]) -> Self {
        let mut site = Self::start(nodes, "purlin.remote.sweep.interval.ms=300");
        site.create(replicas, TIERED_TOPIC);
        site
    }

    pub fn create(&mut self, replicas: &[i32], configs: &str) {
        audit::create(&mut self.cluster, "t", replicas, configs);
    }

    pub fn alter(&self, configs: &str) {
        self.cluster.output(&format!("topic alter t -c {}", configs.replace(' ', " -c ")));
    }

    /// Applies `action` to the requests that match, and serves the others.
    pub fn when(
        &self,
        matches: impl Fn(&Request) -> bool + Send + Sync + 'static,
        action: Action,
    ) -> Hits {
        let hits = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&hits);
        self.s3.set_rule(move |request| {
            if !matches(request) {
                return Action::Serve;
            }
            counter.fetch_add(1, Ordering::SeqCst);
            action
        });
        Hits(hits)
    }

    /// Runs a command that reads the bucket itself.
    pub fn with_keys(&self, line: &str) -> String {
        self.try_with_keys(line).unwrap_or_else(|output| panic!("{line}: {output}"))
    }

    /// The error has all output.
    pub fn try_with_keys(&self, line: &str) -> Result<String, String> {
        let mut command = purlin();
        command.envs(self.s3.variables("operator-key")).args(line.split(' '));
        if line.starts_with("cluster") {
            command.args(["-b", &self.cluster.bootstrap()]);
        }
        let output = finish(&mut command);
        if output.success { Ok(output.text()) } else { Err(output.all()) }
    }

    /// The restore point in the newest catalog, or null.
    pub fn point(&self) -> serde_json::Value {
        let bytes = self.objects("/catalog/").pop().unwrap_or_default().1;
        let json = str::from_utf8(&bytes).unwrap().split_once('\n').unwrap_or_default().1;
        serde_json::from_str(json)
            .map(|mut it: serde_json::Value| it["point"].take())
            .unwrap_or_default()
    }

    /// Restores a copy of the bucket as it is now into a new node, whatever it lacks. Also returns the
    /// report.
    pub fn restored(&self, flags: &str) -> (Self, serde_json::Value) {
        Self::restored_from(self.s3.objects(), flags)
    }

    /// As [`Self::restored`], from an earlier listing of a bucket.
    pub fn restored_from(
        objects: BTreeMap<String, Bytes>,
        flags: &str,
    ) -> (Self, serde_json::Value) {
        let s3 = Server::start().expect("a port");
        objects.into_iter().for_each(|(name, bytes)| s3.put(&name, bytes));
        let owner = s3.objects().into_keys().find(|it| it.ends_with("/owner")).expect("a cluster");
        let url = format!("s3://bucket/{}", owner.trim_end_matches("/owner"));
        let site = Self::start_on(s3, 1, "offsets.topic.num.partitions=1");
        let line = format!("cluster restore {url} -o json --allow-missing {flags}");
        let report = site.with_keys(line.trim());
        (site, serde_json::from_str(&report).expect("JSON"))
    }

    /// The numbers of a topic's committed records.
    pub fn numbers(&self, topic: &str) -> Vec<i64> {
        let read = audit::committed(&self.cluster, topic);
        read.lines().map(|line| line[2..10].parse().expect("a number")).collect()
    }

    pub fn heal(&self) {
        self.s3.set_rule(|_| Action::Serve);
    }

    pub fn leader(&self) -> Direct {
        audit::leader(&self.cluster, "t")
    }

    pub fn wait_for_leader(&self, id: Option<i32>) {
        let first = ("t".to_owned(), 0);
        self.cluster.wait_until("the leader", LIMIT, |view| view[&first].leader == id);
    }

    pub fn move_to(&self, replicas: &str) {
        self.cluster.output(&format!("partition reassign t --to {replicas}"));
        self.cluster.elect_preferred(LIMIT);
    }

    pub fn crash_and_restart(&mut self, id: i32) {
        self.cluster.node(id).kill_nine();
        self.cluster.restart(id);
    }

    /// Returns the batch's offset.
    pub fn send_to(&self, partition: i32, batch: Bytes) -> i64 {
        let mut request = produce("t", partition, "", 30_000);
        request.topic_data[0].partition_data[0].records = Some(batch);
        eventually("an acknowledgement", || {
            let mut leader = self.leader();
            leader.send(&request, PRODUCE_VERSION).expect("sent");
            let result = leader.receive_produced().expect("a response");
            result.inspect_err(|code| assert!(code.is_retriable(), "{code:?}")).ok()
        })
    }

    /// Writes records whose numbers are their offsets.
    pub fn write(&self, offsets: Range<i64>) {
        for offset in offsets {
            let mut batch = numbered(offset, now_ms());
            // With a producer of its own, a retry is recognised.
            let id = purlin_base::types::ProducerId(1_000_000 + offset);
            batch.set_producer(
                id,
                purlin_base::types::ProducerEpoch(0),
                purlin_base::types::Sequence(0),
            );
            assert_eq!(self.send_to(0, batch.build()), offset);
        }
    }

    pub fn look_up(&self, partition: i32, timestamp: i64) -> ListOffsetsPartitionResponse {
        eventually("an offset", || {
            let response = self.leader().call(&list_request(partition, timestamp), 11).ok()?;
            Some(response.topics[0].partitions[0].clone()).filter(|row| row.error_code.is_ok())
        })
    }

    pub fn offset(&self, timestamp: i64) -> i64 {
        self.look_up(0, timestamp).offset.0
    }

    pub fn wait_for(&self, timestamp: i64, at_least: i64) -> i64 {
        let what = format!("offset {at_least} for {timestamp}");
        eventually(&what, || Some(self.offset(timestamp)).filter(|found| *found >= at_least))
    }

    /// Waits until all below `end` is uploaded, and only the last segment is local.
    pub fn wait_tiered(&self, end: i64) {
        assert_eq!(self.wait_for(PENDING, end), end);
        self.wait_for(LOCAL, end - 3);
    }

    /// The batches of `offsets`, which end with the log.
    pub fn batches(&self, mut offsets: Range<i64>) -> Vec<Bytes> {
        let mut all = Vec::new();
        while !offsets.is_empty() {
            let records = eventually("records", || {
                let row = self.leader().fetch("t", offsets.start);
                assert_ne!(row.error_code, ErrorCode::OffsetOutOfRange, "at {}", offsets.start);
                row.records.filter(|records| !records.is_empty())
            });
            for (header, batch) in BatchIter::new(&records).map(Result::unwrap) {
                offsets.start = header.next_offset().0;
                all.push(records.slice_ref(batch));
            }
        }
        all
    }

    /// Checks that the log has exactly the records that [`Self::write`] put at these offsets.
    pub fn assert_log(&self, offsets: Range<i64>) {
        assert_eq!(self.offset(EARLIEST), offsets.start);
        let batches = self.batches(offsets.clone());
        let records = batches.iter().flat_map(|batch| decode_records(batch, 1 << 20).unwrap());
        let number = |key: Bytes| str::from_utf8(&key).unwrap().parse().unwrap();
        let numbers: Vec<i64> = records.map(|it| number(it.unwrap().key.unwrap())).collect();
        assert_eq!(numbers, Vec::from_iter(offsets));
    }

    /// The objects whose names contain `part`, in order.
    pub fn objects(&self, part: &str) -> Vec<(String, Bytes)> {
        self.s3.objects().into_iter().filter(|(name, _)| name.contains(part)).collect()
    }

    /// The numbers of all records in the bucket, in order.
    pub fn stored(&self) -> Vec<i64> {
        let mut numbers = Vec::new();
        for (_, bytes) in self.objects(".data") {
            let marks = bytes.windows(12).filter(|it| it.starts_with(b"<<") && it.ends_with(b">>"));
            numbers.extend(
                marks.filter_map(|it| str::from_utf8(&it[2..10]).ok()?.parse::<i64>().ok()),
            );
        }
        numbers.sort_unstable();
        numbers
    }

    /// Waits until the bucket has each of these records once, one manifest, one head, and no more.
    pub fn wait_for_exactly(&self, offsets: Range<i64>) {
        eventually(&format!("only {offsets:?} in the bucket"), || {
            let counts = [".index", "/heads/"].map(|part| self.objects(part).len());
            (counts == [1, 1] && self.stored().into_iter().eq(offsets.clone())).then_some(())
        });
    }

    pub fn wait_for_finding(&self, text: &str) {
        self.cluster.wait_for_output(&["cluster", "health"], text);
    }
}

pub fn list_request(partition: i32, timestamp: i64) -> ListOffsetsRequest {
    let partition_index = PartitionIndex(partition);
    let partitions =
        vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: Str::from("t"), partitions, ..Default::default() }];
    ListOffsetsRequest { topics, ..Default::default() }
}
