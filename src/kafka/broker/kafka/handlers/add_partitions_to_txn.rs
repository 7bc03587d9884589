//! AddPartitionsToTxn: adds all partitions of a transaction's request, or none.

use super::{groups, transactions};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use crate::kafka::{topics, writability};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::add_partitions_to_txn::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult, AddPartitionsToTxnTopic, AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
};
use purlin_base::types::TopicPartition;
use purlin_coordinator::txn::{Operation, Producer, Response};
use std::collections::BTreeSet;

const FENCED_SINCE: i16 = 2;
pub(in crate::kafka) const BATCHED_SINCE: i16 = 4;
const ABORTABLE_SINCE: i16 = 5;

/// Whether clients are barred from adding this topic, whatever their rights.
pub(in crate::kafka) fn is_forbidden_topic(version: i16, topic: &str) -> bool {
    version < BATCHED_SINCE && topics::is_internal(topic)
}

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if call.version < BATCHED_SINCE {
        let requested = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            topics: request.v3_and_below_topics,
            ..Default::default()
        };
        response.results_by_topic_v3_and_below = add(broker, call, &requested).await;
    }
    for (handled_count, requested) in request.transactions.into_iter().enumerate() {
        response.results_by_transaction.push(AddPartitionsToTxnResult {
            topic_results: add(broker, call, &requested).await,
            transactional_id: requested.transactional_id,
            ..Default::default()
        });
        groups::yield_periodically(handled_count).await;
    }
    response
}

async fn add(
    broker: &Broker,
    call: &Call,
    requested: &AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let image = broker.context.metadata.image();
    let version = call.version;
    let known = |topic: &AddPartitionsToTxnTopic, index| {
        topics::topic_partition(&topic.name, index).filter(|name| {
            image.partition(name).is_some() && !is_forbidden_topic(version, &topic.name)
        })
    };
    let rows = requested
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |index| (topic, *index)));
    let outcome = match rows.map(|(topic, index)| known(topic, index)).collect() {
        Some(partitions) => run_operation(broker, call, requested, partitions).await,
        None => Err(ErrorCode::OperationNotAttempted),
    };
    let result = |topic: &AddPartitionsToTxnTopic| {
        let rows = topic.partitions.iter().map(|index| {
            let error = match (known(topic, *index), &outcome) {
                _ if is_forbidden_topic(version, &topic.name) => {
                    ErrorCode::TopicAuthorizationFailed
                }
                (None, _) => ErrorCode::UnknownTopicOrPartition,
                (_, Err(error)) => {
                    transactions::fenced_error_for_client(*error, version >= FENCED_SINCE)
                }
                (Some(name), Ok(missing)) if missing.contains(&name) => {
                    ErrorCode::TransactionAbortable
                }
                _ => ErrorCode::None,
            };
            AddPartitionsToTxnPartitionResult {
                partition_index: *index,
                partition_error_code: transactions::abortable_error_for_client(
                    error,
                    version >= ABORTABLE_SINCE,
                ),
                ..Default::default()
            }
        });
        AddPartitionsToTxnTopicResult {
            name: topic.name.clone(),
            results_by_partition: rows.collect(),
            ..Default::default()
        }
    };
    requested.topics.iter().map(result).collect()
}

/// Returns the partitions that a verification did not find.
async fn run_operation(
    broker: &Broker,
    call: &Call,
    requested: &AddPartitionsToTxnTransaction,
    partitions: Vec<TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    // A marker would take an offset that the restore needs.
    let image = broker.context.metadata.image();
    for name in &partitions {
        writability::check_writable(&image, &name.topic).map_err(|failure| failure.code)?;
    }
    let producer = Producer { id: requested.producer_id, epoch: requested.producer_epoch };
    let operation = match requested.verify_only {
        true => Operation::Verify { producer, partitions },
        false => Operation::Add { producer, partitions },
    };
    // Later versions come from brokers.
    let connection = (call.version < BATCHED_SINCE).then(|| &**call.producer_connection());
    let coordinator = transactions::coordinator(broker)?;
    match coordinator.call(&requested.transactional_id, &operation, None, connection).await? {
        Response::Missing(partitions) => Ok(partitions.into_iter().collect_tree()),
        _ => Ok(BTreeSet::new()),
    }
}
