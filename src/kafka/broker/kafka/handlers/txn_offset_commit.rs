//! TxnOffsetCommit: stores offsets that take effect with the transaction's commit marker.

use super::{offset_commit, transactions};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic, OffsetCommitTopicResult,
};
use purlin_base::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use purlin_coordinator::admission::Addition;
use purlin_coordinator::transactions::Writer;
use purlin_coordinator::txn::Producer;
use std::sync::Arc;

/// First version that knows the error TRANSACTION_ABORTABLE (KIP-890).
const ABORTABLE_SINCE: i16 = 4;
/// First version in which the request itself adds the group's offsets partition to the transaction.
const ADDS_PARTITION_SINCE: i16 = 5;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let writer = Writer {
        transactional_id: request.transactional_id,
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        adds_partitions: call.version >= ADDS_PARTITION_SINCE,
        connection: Some(Arc::clone(call.producer_connection())),
    };
    let topics: Vec<_> = request.topics.into_iter().map(plain_topic).collect();
    let commit = OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: topics.clone(),
        ..Default::default()
    };
    let response = match super::groups::admit(
        broker,
        call,
        &commit.group_id,
        Addition::Offsets(&commit.topics),
    )
    .map_err(|refusal| refusal.code)
    .and(transactions::coordinator(broker))
    {
        Ok(coordinator) => coordinator.commit_offsets(&writer, call.version, commit).await,
        Err(error) => Err(error),
    };
    let response = response.unwrap_or_else(|error| {
        let error =
            transactions::abortable_error_for_client(error, call.version >= ABORTABLE_SINCE);
        offset_commit::refused(&topics, error)
    });
    let topics = response.topics.into_iter().map(result).collect();
    TxnOffsetCommitResponse { topics, ..Default::default() }
}

/// Converts a topic's offsets to the form that they have in a plain OffsetCommit.
fn plain_topic(topic: TxnOffsetCommitRequestTopic) -> OffsetCommitTopic {
    let rows = topic.partitions.into_iter().map(|row| OffsetCommitPartition {
        partition_index: row.partition_index,
        committed_offset: row.committed_offset,
        committed_leader_epoch: row.committed_leader_epoch,
        committed_metadata: row.committed_metadata,
        ..Default::default()
    });
    let name = topic.name;
    let topic_id = topic.topic_id;
    OffsetCommitTopic { name, topic_id, partitions: rows.collect(), ..Default::default() }
}

/// Converts a topic's result of a plain OffsetCommit to its form in this response.
fn result(topic: OffsetCommitTopicResult) -> TxnOffsetCommitResponseTopic {
    let rows = topic.partitions.into_iter().map(|row| TxnOffsetCommitResponsePartition {
        partition_index: row.partition_index,
        error_code: row.error_code,
        ..Default::default()
    });
    let name = topic.name;
    let topic_id = topic.topic_id;
    TxnOffsetCommitResponseTopic {
        name,
        topic_id,
        partitions: rows.collect(),
        ..Default::default()
    }
}
