//! DescribeTransactions: the state of transactional ids that this node coordinates (KIP-664).

use super::groups::{self, ResponseBudget};
use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::protocol::messages::describe_transactions::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_coordinator::txn::{Operation, Response};

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    call: &Call,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut response = DescribeTransactionsResponse::default();
    // The budget limits the response's size. Once it is used up, the remaining ids get an error.
    let mut budget = ResponseBudget::new(broker);
    for (handled_count, transactional_id) in request.transactional_ids.into_iter().enumerate() {
        let result = match budget.check() {
            Ok(()) => describe(broker, &transactional_id).await,
            Err(error) => Err(error),
        };
        let failed = |error_code| TransactionState { error_code, ..Default::default() };
        let row = TransactionState { transactional_id, ..result.unwrap_or_else(failed) };
        budget.take(&row, call.version);
        response.transaction_states.push(row);
        groups::yield_periodically(handled_count).await;
    }
    response
}

async fn describe(broker: &Broker, id: &Str) -> Result<TransactionState, ErrorCode> {
    let transactions = super::transactions::coordinator(broker)?;
    let Response::Described(stored) =
        transactions.call(id, &Operation::Describe, None, None).await?
    else {
        return Err(ErrorCode::TransactionalIdNotFound);
    };
    let topic = |(topic, partitions)| TopicData { topic, partitions, ..Default::default() };
    Ok(TransactionState {
        transaction_state: Str::from_static(stored.state.name()),
        transaction_timeout_ms: stored.timeout_ms,
        transaction_start_time_ms: stored.started.0,
        producer_id: stored.producer_id,
        producer_epoch: stored.epoch,
        topics: stored.topics().into_iter().map(topic).collect(),
        ..Default::default()
    })
}
