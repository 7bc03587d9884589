//! ListTransactions: the transactional ids that this node coordinates (KIP-664).

use crate::kafka::broker::Broker;
use crate::kafka::call::Call;
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::messages::list_transactions::{
    ListTransactionsRequest, ListTransactionsResponse, TransactionState,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_coordinator::group::Pattern;
use purlin_coordinator::limits::GROUP_PATTERN_WORK_PER_STEP;
use purlin_coordinator::txn::Filter;
use purlin_coordinator::txn::record::State;

/// Handles the request.
pub(in crate::kafka) async fn handle(
    broker: &Broker,
    _: &Call,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    match list(broker, &request).await {
        Ok(transaction_states) => {
            let mut unknown_state_filters = request.state_filters;
            unknown_state_filters.retain(|name| State::by_name(name).is_none());
            ListTransactionsResponse {
                unknown_state_filters,
                transaction_states,
                ..Default::default()
            }
        }
        Err(error_code) => ListTransactionsResponse { error_code, ..Default::default() },
    }
}

/// Returns the transactions that pass the request's filters.
async fn list(
    broker: &Broker,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    let pattern = request.transactional_id_pattern.as_deref().filter(|text| !text.is_empty());
    let compile = |text| Pattern::new(text).ok_or(ErrorCode::InvalidRegularExpression);
    let mut pattern = pattern.map(compile).transpose()?;
    let mut states: Vec<_> =
        request.state_filters.iter().filter_map(|name| State::by_name(name)).collect();
    states.sort_dyn_by_key(|state| *state as u8);
    states.dedup();
    let filter = Filter {
        states: (!request.state_filters.is_empty()).then_some(states),
        producer_ids: request.producer_id_filters.iter().copied().collect_tree(),
        older_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
    };
    let mut rows = Vec::new();
    // `work` estimates the cost of regex matching since the last yield, so that a slow pattern does
    // not hold up other tasks.
    let mut work = 0;
    for (id, producer_id, state) in super::transactions::coordinator(broker)?.list(filter).await? {
        work += pattern.as_ref().map_or(0, |pattern| (id.len() + 1) * pattern.work_per_byte());
        if work > GROUP_PATTERN_WORK_PER_STEP {
            work = 0;
            tokio::task::yield_now().await;
        }
        if pattern.as_mut().is_none_or(|pattern| pattern.matches(&id)) {
            rows.push(TransactionState {
                transactional_id: id,
                producer_id,
                transaction_state: Str::from_static(state.name()),
                ..Default::default()
            });
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(rows)
}
