//! No single node decides what is deleted or what a log holds: defaults, clocks, the replica
//! audit, and delayed markers.

pub mod expiry;
mod markers;
mod replicas;

use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::now_ms;
use crate::common::wait::eventually;
use bytes::Bytes;
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic,
};
use purlin_base::protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use purlin_base::protocol::messages::end_txn::EndTxnRequest;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::init_producer_id::InitProducerIdRequest;
use purlin_base::protocol::messages::produce::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{
    NodeId, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TimestampMs,
};
use std::collections::BTreeMap;

/// The last version of Produce that belongs to transaction version 1.
const PRODUCE_VERSION: i16 = 11;

/// Creates a topic of one partition. `configs` are `KEY=VALUE` words.
pub fn create(cluster: &mut Cluster, topic: &str, replicas: &[i32], configs: &str) {
    let config = |word: &str| {
        let (name, value) = word.split_once('=').expect("KEY=VALUE");
        CreatableTopicConfig {
            name: Str::from(name),
            value: Some(Str::from(value)),
            ..Default::default()
        }
    };
    let new = CreatableTopic {
        name: Str::from(topic),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment {
            partition_index: PartitionIndex(0),
            broker_ids: replicas.iter().copied().map(NodeId).collect(),
            ..Default::default()
        }],
        configs: configs.split_whitespace().map(config).collect(),
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![new], timeout_ms: 30_000, ..Default::default() };
    let created = cluster.node(replicas[0]).direct().call(&request, 7).expect("a response");
    assert_eq!(created.topics[0].error_code, ErrorCode::None, "{created:?}");
}

/// A batch of one record.
pub fn record(time_ms: i64, key: &str, value: Option<&str>) -> BatchBuilder {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.append(TimestampMs(time_ms), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    batch
}

/// The node that leads a topic's partition.
pub fn leader(cluster: &Cluster, topic: &str) -> Direct {
    let id = eventually("a leader", || cluster.view().ok()?.get(&(topic.to_owned(), 0))?.leader);
    let index = cluster.ids().iter().position(|other| *other == id).expect("a node");
    cluster.nodes()[index].direct()
}

/// Writes a batch with `acks=all`, through leader changes.
pub fn send(cluster: &Cluster, topic: &str, batch: Bytes, transactional_id: Option<&str>) {
    let row = PartitionProduceData { records: Some(batch), ..Default::default() };
    let request = ProduceRequest {
        transactional_id: transactional_id.map(Str::from),
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData {
            name: Str::from(topic),
            partition_data: vec![PartitionProduceData { index: PartitionIndex(0), ..row }],
            ..Default::default()
        }],
        ..Default::default()
    };
    eventually("an acknowledgement", || {
        let response = leader(cluster, topic).call(&request, PRODUCE_VERSION).ok()?;
        let code = response.responses[0].partition_responses[0].error_code;
        assert!(code == ErrorCode::None || code.is_retriable(), "{topic}: {code:?}");
        (code == ErrorCode::None).then_some(())
    });
}

fn write(cluster: &Cluster, topic: &str, key: &str, value: Option<&str>) {
    send(cluster, topic, record(now_ms(), key, value).build(), None);
}

/// The node that coordinates a group (`key_type` 0) or a transactional id (1).
fn coordinator_of(cluster: &Cluster, key_type: i8, key: &str) -> i32 {
    let request = FindCoordinatorRequest { key: Str::from(key), key_type, ..Default::default() };
    eventually("a coordinator", || {
        let found = cluster.nodes()[0].direct().call(&request, 3).ok()?;
        (found.error_code == ErrorCode::None).then_some(found.node_id.0)
    })
}

/// A producer of transaction version 1, whose epoch stays the same from one transaction to the next.
pub struct Transactional {
    id: String,
    producer: (ProducerId, ProducerEpoch),
    sequences: BTreeMap<String, i32>,
}

impl Transactional {
    pub fn start(cluster: &Cluster, id: &str) -> Self {
        let request = InitProducerIdRequest {
            transactional_id: Some(Str::from(id)),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let producer = eventually("a producer id", || {
            let given = Self::coordinator(cluster, id).call(&request, 4).ok()?;
            let producer = (given.producer_id, given.producer_epoch);
            (given.error_code == ErrorCode::None).then_some(producer)
        });
        Self { id: id.to_owned(), producer, sequences: BTreeMap::new() }
    }

    fn coordinator(cluster: &Cluster, id: &str) -> Direct {
        let node = coordinator_of(cluster, 1, id);
        let index = cluster.ids().iter().position(|other| *other == node).expect("a node");
        cluster.nodes()[index].direct()
    }

    /// Returns only once the previous transaction is complete.
    pub fn write(&mut self, cluster: &Cluster, topic: &str, key: &str, value: Option<&str>) {
        let (producer_id, epoch) = self.producer;
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: Str::from(self.id.as_str()),
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: Str::from(topic),
                partitions: vec![PartitionIndex(0)],
                ..Default::default()
            }],
            ..Default::default()
        };
        eventually("the partition in the transaction", || {
            let added = Self::coordinator(cluster, &self.id).call(&request, 3).ok()?;
            let row = &added.results_by_topic_v3_and_below[0].results_by_partition[0];
            (row.partition_error_code == ErrorCode::None).then_some(())
        });
        let sequence = self.sequences.entry(topic.to_owned()).or_default();
        let mut batch = record(now_ms(), key, value);
        batch.set_producer(producer_id, epoch, Sequence(*sequence));
        batch.set_transactional(true);
        *sequence += 1;
        send(cluster, topic, batch.build(), Some(&self.id));
    }

    pub fn end(&self, cluster: &Cluster, committed: bool) {
        let request = EndTxnRequest {
            transactional_id: Str::from(self.id.as_str()),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed,
            ..Default::default()
        };
        eventually("the end of the transaction", || {
            let ended = Self::coordinator(cluster, &self.id).call(&request, 3).ok()?;
            (ended.error_code == ErrorCode::None).then_some(())
        });
    }
}

/// The values that a `read_committed` consumer reads, one per line.
pub fn committed(cluster: &Cluster, topic: &str) -> String {
    cluster
        .output(&format!("consume {topic} --offset earliest -e --isolation-level read_committed"))
}
