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

/// The first version that knows `PRODUCER_FENCED`.
const FENCED_SINCE: i16 = 2;
/// The first version that carries several transactions. Only brokers send it.
pub(in crate::kafka) const BATCHED_SINCE: i16 = 4;
/// The first version that knows `TRANSACTION_ABORTABLE`.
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

/// Handles one transaction of the request, and returns the result for each of its partitions.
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

/// Asks the coordinator to add the partitions to the transaction, or with `verify_only` to check
/// that it has them. Returns the partitions that such a check did not find.
async fn run_operation(
    broker: &Broker,
    call: &Call,
    requested: &AddPartitionsToTxnTransaction,
    partitions: Vec<TopicPartition>,
) -> Result<BTreeSet<TopicPartition>, ErrorCode> {
    // A read-only topic, such as one that is being restored, may not join a transaction. The commit
    // or abort marker would take an offset that a restored record needs.
    let image = broker.context.metadata.image();
    for name in &partitions {
        writability::check_writable(&image, &name.topic).map_err(|failure| failure.code)?;
    }
    let producer = Producer { id: requested.producer_id, epoch: requested.producer_epoch };
    let operation = match requested.verify_only {
        true => Operation::Verify { producer, partitions },
        false => Operation::Add { producer, partitions },
    };
    // The coordinator gets the producer's connection, to detect requests that arrive after the
    // producer has reconnected. Batched versions come from brokers, so they have no such
    // connection.
    let connection = (call.version < BATCHED_SINCE).then(|| &**call.producer_connection());
    let coordinator = transactions::coordinator(broker)?;
    match coordinator.call(&requested.transactional_id, &operation, None, connection).await? {
        Response::Missing(partitions) => Ok(partitions.into_iter().collect_tree()),
        _ => Ok(BTreeSet::new()),
    }
}
