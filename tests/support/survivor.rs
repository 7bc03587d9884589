//! Helpers for tests of a node that has lost its quorum.

use super::Node;
use super::cluster::{Cluster, metric};
use super::direct::{Direct, PRODUCE_VERSION, produce};
use crate::wait::{LIMIT, eventually};
use purlin_base::protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use purlin_base::protocol::messages::fetch::{
    FetchPartition, FetchRequest, FetchTopic, PartitionData,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{NodeId, Offset, PartitionIndex};

/// The records that [`Cluster::fill`] writes, as a consumer prints them.
pub const RECORDS: &str = "one\ntwo\nthree\n";

impl Direct {
    /// Fetches partition 0 without waiting.
    pub fn fetch(&mut self, topic: &str, offset: i64) -> PartitionData {
        let partition = FetchPartition {
            fetch_offset: Offset(offset),
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: Str::from(topic),
            partitions: vec![partition],
            ..Default::default()
        };
        let request =
            FetchRequest { max_bytes: 1 << 20, topics: vec![topic], ..Default::default() };
        self.call(&request, 11).expect("a response").responses[0].partitions[0].clone()
    }

    /// Writes one record to partition 0 with `acks=all`.
    pub fn write(&mut self, topic: &str, value: &str) -> Result<i64, ErrorCode> {
        self.send(&produce(topic, 0, value, 30_000), PRODUCE_VERSION).expect("sent");
        self.receive_produced().expect("a response")
    }
}

impl Node {
    /// A new connection to the client port.
    pub fn direct(&self) -> Direct {
        Direct::connect(self.bootstrap(), LIMIT).expect("the node listens")
    }

    /// Waits until a metric has a value.
    pub fn wait_for_metric(&self, name: &str, value: i64) {
        let is_reached = || (metric(&self.ready().admin, name) == Some(value)).then_some(());
        eventually(&format!("{name} {value}"), is_reached);
    }
}

impl Cluster {
    /// As [`Self::fill_with`], with [`RECORDS`].
    pub fn fill(&mut self, topic: &str, replicas: &[i32]) {
        self.fill_with(topic, replicas, RECORDS);
    }

    /// Creates a topic of one partition on `replicas`, writes `lines`, and waits until every
    /// replica knows that they are committed.
    pub fn fill_with(&mut self, topic: &str, replicas: &[i32], lines: &str) {
        let assignment = CreatableReplicaAssignment {
            partition_index: PartitionIndex(0),
            broker_ids: replicas.iter().copied().map(NodeId).collect(),
            ..Default::default()
        };
        let new = CreatableTopic {
            name: Str::from(topic),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![new], timeout_ms: 30_000, ..Default::default() };
        let created = self.node(replicas[0]).direct().call(&request, 7).expect("a response");
        assert_eq!(created.topics[0].error_code, ErrorCode::None, "{created:?}");
        self.produce(topic, lines);
        let end = Offset(lines.lines().count() as i64);
        for id in replicas {
            let mut node = self.node(*id).direct();
            let is_known = || (node.fetch(topic, 0).high_watermark == end).then_some(());
            eventually("the high watermark on every replica", is_known);
        }
    }

    /// Writes lines with `purlin produce`.
    pub fn produce(&self, topic: &str, lines: &str) {
        let input = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&input, lines).expect("written");
        let mut command = super::commands::purlin_at(&self.bootstrap(), &["produce", topic]);
        super::commands::well(command.stdin(input.reopen().expect("readable")));
    }

    /// Kills these nodes at the same time.
    pub fn kill_together(&mut self, ids: &[i32]) {
        // Frozen first: a kill is noticed at once, and the others could still act on it.
        ids.iter().for_each(|id| self.node(*id).signal(rustix::process::Signal::STOP));
        ids.iter().for_each(|id| self.node(*id).kill_nine());
    }
}
