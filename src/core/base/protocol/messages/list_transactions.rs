//! ListTransactions: the transactional ids that a node coordinates. KIP-664, KIP-994 (duration
//! filter), KIP-1152 (id pattern).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::ProducerId;

request!(ListTransactionsRequest => ListTransactionsResponse, ListTransactions, 0..=2, flexible 0);

schema! {
    /// Lists transactional ids that pass all filters.
    struct ListTransactionsRequest {
        /// State names; empty for all.
        state_filters: Vec<Str>, 0..;
        /// Producer ids; empty for all.
        producer_id_filters: Vec<ProducerId>, 0..;
        /// Only transactions that started more than this many milliseconds ago; negative for all.
        duration_filter: i64, 1.., default -1;
        /// A pattern in RE2 syntax that must match the whole id; null or empty for all.
        transactional_id_pattern: Option<Str>, 2.., nullable 2..;
    }

    /// The matching ids.
    struct ListTransactionsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// State filters that name no state.
        unknown_state_filters: Vec<Str>, 0..;
        /// The matching ids.
        transaction_states: Vec<TransactionState>, 0..;
    }

    /// One transactional id.
    struct TransactionState {
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The state's name, such as `Ongoing`.
        transaction_state: Str, 0..;
    }
}
