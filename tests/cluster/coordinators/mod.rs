//! What coordinators and leaders respond to single requests, without a client's retries.

mod deleted_topics;
mod late_offsets;
mod roles;

use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::msg;
use crate::common::wait::eventually;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use purlin_base::protocol::{ErrorCode, Request};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex};

const OK: ErrorCode = ErrorCode::None;
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// A cluster whose groups and transactional ids each share one partition.
fn start(nodes: usize) -> Cluster {
    Cluster::start_with(nodes, &ONE_SHARD)
}

const ONE_SHARD: [&str; 2] =
    ["--set=offsets.topic.num.partitions=1", "--set=transaction.state.log.num.partitions=1"];

fn call<R: Request>(node: &mut Direct, request: &R, version: i16) -> R::Response {
    node.call(request, version).expect("a response")
}

fn find_request(key_type: i8) -> FindCoordinatorRequest {
    msg!(find_coordinator::FindCoordinatorRequest { key_type, key: "g".into() })
}

fn coordinator(node: &mut Direct, key_type: i8) -> i32 {
    eventually("a coordinator", || {
        let found = call(node, &find_request(key_type), 2);
        found.error_code.is_ok().then_some(found.node_id.0)
    })
}

/// Repeats a request while its coordinator moves, loads or asks for that.
fn settled(mut attempt: impl FnMut() -> ErrorCode) -> ErrorCode {
    use ErrorCode as E;
    let passing = [
        E::NotCoordinator,
        E::CoordinatorNotAvailable,
        E::CoordinatorLoadInProgress,
        E::ConcurrentTransactions,
    ];
    eventually("a final response", || Some(attempt()).filter(|code| !passing.contains(code)))
}

/// Commits an offset in partition 0 of `t`, from outside the group.
fn commit(node: &mut Direct, group: &str, offset: i64, epoch: LeaderEpoch) -> ErrorCode {
    let partitions = vec![msg!(offset_commit::OffsetCommitPartition {
        committed_offset: Offset(offset),
        committed_leader_epoch: epoch
    })];
    let topics = vec![msg!(offset_commit::OffsetCommitTopic { name: "t".into(), partitions })];
    let request = msg!(offset_commit::OffsetCommitRequest { group_id: group.into(), topics });
    call(node, &request, 8).topics[0].partitions[0].error_code
}

/// The group's offset in a partition of `t`, once no transaction has one pending.
fn committed(node: &mut Direct, group: &str, partition: i32) -> i64 {
    let partition_indexes = vec![PartitionIndex(partition)];
    let topic = msg!(offset_fetch::OffsetFetchTopic { name: "t".into(), partition_indexes });
    let request = msg!(offset_fetch::OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(vec![topic]),
        require_stable: true
    });
    eventually("a stable offset", || {
        let row = call(node, &request, 7).topics.pop()?.partitions.pop()?;
        row.error_code.is_ok().then_some(row.committed_offset.0)
    })
}

fn init_request() -> InitProducerIdRequest {
    msg!(init_producer_id::InitProducerIdRequest {
        transactional_id: Some("id".into()),
        transaction_timeout_ms: 600_000
    })
}

/// A producer of transaction version 1 that commits offsets of the group `g`. As librdkafka does, it
/// keeps a connection for its transaction coordinator alone.
struct Producer {
    coordinator: Direct,
    identity: InitProducerIdResponse,
    /// The version of its TxnOffsetCommit.
    version: i16,
}

impl Producer {
    fn new(cluster: &mut Cluster, version: i16) -> Self {
        let id = coordinator(&mut cluster.node(1).direct(), TRANSACTION);
        let mut coordinator = cluster.node(id).direct();
        let identity = eventually("a producer id", || {
            Some(call(&mut coordinator, &init_request(), 4)).filter(|init| init.error_code.is_ok())
        });
        Self { coordinator, identity, version }
    }

    fn add_group(&mut self) {
        let request = msg!(add_offsets_to_txn::AddOffsetsToTxnRequest {
            transactional_id: "id".into(),
            producer_id: self.identity.producer_id,
            producer_epoch: self.identity.producer_epoch,
            group_id: "g".into()
        });
        assert_eq!(settled(|| call(&mut self.coordinator, &request, 0).error_code), OK);
    }

    fn send_once(
        &self,
        node: &mut Direct,
        partition: i32,
        offset: i64,
        epoch: LeaderEpoch,
    ) -> ErrorCode {
        let partitions = vec![msg!(txn_offset_commit::TxnOffsetCommitRequestPartition {
            partition_index: PartitionIndex(partition),
            committed_offset: Offset(offset),
            committed_leader_epoch: epoch
        })];
        let topic =
            msg!(txn_offset_commit::TxnOffsetCommitRequestTopic { name: "t".into(), partitions });
        let request = msg!(txn_offset_commit::TxnOffsetCommitRequest {
            transactional_id: "id".into(),
            producer_id: self.identity.producer_id,
            producer_epoch: self.identity.producer_epoch,
            group_id: "g".into(),
            topics: vec![topic]
        });
        call(node, &request, self.version).topics[0].partitions[0].error_code
    }

    fn end(&mut self, committed: bool) {
        let request = msg!(end_txn::EndTxnRequest {
            transactional_id: "id".into(),
            producer_id: self.identity.producer_id,
            producer_epoch: self.identity.producer_epoch,
            committed
        });
        assert_eq!(settled(|| call(&mut self.coordinator, &request, 1).error_code), OK);
    }
}
