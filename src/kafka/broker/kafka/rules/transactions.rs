//! Authorisation rules of the APIs for producer ids and transactions. A rule runs before its API's
//! handler, and may filter the response.

use super::{AuthDecision, groups, require, take_refused};
use crate::kafka::call::Call;
use crate::kafka::handlers::add_partitions_to_txn::{BATCHED_SINCE, is_forbidden_topic};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::add_offsets_to_txn::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
};
use purlin_base::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TransactionState,
};
use purlin_base::protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
use purlin_base::protocol::messages::init_producer_id::{
    InitProducerIdRequest, InitProducerIdResponse,
};
use purlin_base::protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse,
};
use purlin_base::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use purlin_base::protocol::messages::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use purlin_base::types::ProducerEpoch;
use purlin_security::access::{Operation, Resource};

const TRANSACTIONAL_ID_DENIED: ErrorCode = ErrorCode::TransactionalIdAuthorizationFailed;

fn may_write_transactional_id(call: &Call, id: &str) -> bool {
    call.access.may(Operation::Write, Resource::transactional_id(id))
}

/// The error if the caller may not commit `group`'s offsets under the transactional id `id`.
fn offsets_denial(call: &Call, id: &str, group: &str) -> Option<ErrorCode> {
    if !may_write_transactional_id(call, id) {
        return Some(TRANSACTIONAL_ID_DENIED);
    }
    groups::denies(call, Operation::Read, group).then_some(ErrorCode::GroupAuthorizationFailed)
}

/// A transactional producer needs Write on its id. For any other, Write on any topic suffices,
/// because every producer is idempotent by default (KIP-679).
pub(in crate::kafka) fn init_producer_id(
    call: &Call,
    request: &mut InitProducerIdRequest,
) -> AuthDecision<InitProducerIdResponse> {
    let error_code = match &request.transactional_id {
        Some(id) if may_write_transactional_id(call, id) => return AuthDecision::Allow,
        Some(_) => TRANSACTIONAL_ID_DENIED,
        None if call.access.may_write_some_topic()
            || call.access.may(Operation::IdempotentWrite, Resource::CLUSTER) =>
        {
            return AuthDecision::Allow;
        }
        None => ErrorCode::ClusterAuthorizationFailed,
    };
    let producer_epoch = ProducerEpoch::NONE;
    AuthDecision::Refuse(InitProducerIdResponse {
        error_code,
        producer_epoch,
        ..Default::default()
    })
}

/// Refuses the whole request if any topic is denied. The versions that batch several transactions
/// are for brokers, and need ClusterAction.
pub(in crate::kafka) fn add_partitions(
    call: &Call,
    request: &mut AddPartitionsToTxnRequest,
) -> AuthDecision<AddPartitionsToTxnResponse> {
    // `require!` builds its refusal for the request type `R`.
    type R = AddPartitionsToTxnRequest;
    if call.version >= BATCHED_SINCE {
        let is_broker = call.access.may(Operation::ClusterAction, Resource::CLUSTER);
        return require!(is_broker, ClusterAuthorizationFailed);
    }
    let owns_id = may_write_transactional_id(call, &request.v3_and_below_transactional_id);
    let mut is_denied = !owns_id;
    let rows = request.v3_and_below_topics.iter().map(|topic| {
        let partition_error_code = if !owns_id {
            TRANSACTIONAL_ID_DENIED
        } else if !is_forbidden_topic(call.version, &topic.name)
            && call.access.may(Operation::Write, Resource::topic(&topic.name))
        {
            ErrorCode::OperationNotAttempted
        } else {
            is_denied = true;
            ErrorCode::TopicAuthorizationFailed
        };
        let rows = topic.partitions.iter().map(|index| AddPartitionsToTxnPartitionResult {
            partition_index: *index,
            partition_error_code,
            ..Default::default()
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: rows.collect(),
            ..Default::default()
        }
    });
    let results_by_topic_v3_and_below = rows.collect();
    let refusal =
        AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() };
    if is_denied { AuthDecision::Refuse(refusal) } else { AuthDecision::Allow }
}

pub(in crate::kafka) fn add_offsets(
    call: &Call,
    request: &mut AddOffsetsToTxnRequest,
) -> AuthDecision<AddOffsetsToTxnResponse> {
    let refusal = |error_code| AddOffsetsToTxnResponse { error_code, ..Default::default() };
    let denial = offsets_denial(call, &request.transactional_id, &request.group_id);
    denial.map(refusal).map_or(AuthDecision::Allow, AuthDecision::Refuse)
}

pub(in crate::kafka) fn commit_offsets(
    call: &Call,
    request: &mut TxnOffsetCommitRequest,
) -> AuthDecision<TxnOffsetCommitResponse> {
    let denial = offsets_denial(call, &request.transactional_id, &request.group_id);
    let topics = take_refused(&mut request.topics, |topic| {
        let of_topic = || call.access.check_topic(Operation::Read, &topic.name, topic.topic_id);
        let error_code = denial.or_else(|| of_topic().err())?;
        let rows = topic.partitions.iter().map(|requested| TxnOffsetCommitResponsePartition {
            partition_index: requested.partition_index,
            error_code,
            ..Default::default()
        });
        Some(TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: rows.collect(),
            ..Default::default()
        })
    });
    if request.topics.is_empty() {
        return AuthDecision::Refuse(TxnOffsetCommitResponse { topics, ..Default::default() });
    }
    AuthDecision::then(|response: &mut TxnOffsetCommitResponse| response.topics.extend(topics))
}

pub(in crate::kafka) fn end(
    call: &Call,
    request: &mut EndTxnRequest,
) -> AuthDecision<EndTxnResponse> {
    type R = EndTxnRequest;
    require!(
        may_write_transactional_id(call, &request.transactional_id),
        TransactionalIdAuthorizationFailed
    )
}

pub(in crate::kafka) fn describe(
    call: &Call,
    request: &mut DescribeTransactionsRequest,
) -> AuthDecision<DescribeTransactionsResponse> {
    let refused = take_refused(&mut request.transactional_ids, |id| {
        let resource = Resource::transactional_id(id);
        // Purlin's commands describe `*` to learn whether their listing of ids was filtered. Like
        // an item that a listing omits, that is not audited.
        let is_denied = match id.as_str() {
            "*" => !call.access.allows(Operation::Describe, resource),
            _ => !call.access.may(Operation::Describe, resource),
        };
        is_denied.then(|| TransactionState {
            transactional_id: id.clone(),
            error_code: TRANSACTIONAL_ID_DENIED,
            ..Default::default()
        })
    });
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut DescribeTransactionsResponse| {
        for state in &mut response.transaction_states {
            state.topics.retain(|topic| access.may_list_topic(&topic.topic));
        }
        response.transaction_states.extend(refused);
    })
}

pub(in crate::kafka) fn list(
    call: &Call,
    _: &mut ListTransactionsRequest,
) -> AuthDecision<ListTransactionsResponse> {
    let access = call.access.clone();
    AuthDecision::then(move |response: &mut ListTransactionsResponse| {
        response.transaction_states.retain(|state| {
            access.allows(Operation::Describe, Resource::transactional_id(&state.transactional_id))
        });
    })
}

pub(in crate::kafka) fn write_markers(
    call: &Call,
    request: &mut WriteTxnMarkersRequest,
) -> AuthDecision<WriteTxnMarkersResponse> {
    if call.access.allows(Operation::ClusterAction, Resource::CLUSTER)
        || call.access.may(Operation::Alter, Resource::CLUSTER)
    {
        return AuthDecision::Allow;
    }
    let topic = |topic: &WritableTxnMarkerTopic| {
        let rows = topic.partition_indexes.iter().map(|index| WritableTxnMarkerPartitionResult {
            partition_index: *index,
            error_code: ErrorCode::ClusterAuthorizationFailed,
            ..Default::default()
        });
        let name = topic.name.clone();
        let partitions = rows.collect();
        WritableTxnMarkerTopicResult { name, partitions, ..Default::default() }
    };
    let markers = request.markers.iter().map(|marker| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: marker.topics.iter().map(topic).collect(),
        ..Default::default()
    });
    AuthDecision::Refuse(WriteTxnMarkersResponse {
        markers: markers.collect(),
        ..Default::default()
    })
}
