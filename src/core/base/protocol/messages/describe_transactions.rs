//! DescribeTransactions: a coordinator's state for transactional ids. KIP-664.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{PartitionIndex, ProducerEpoch, ProducerId};

request!(
    DescribeTransactionsRequest => DescribeTransactionsResponse,
    DescribeTransactions, 0..=0, flexible 0
);

schema! {
    /// Asks for the state of transactional ids.
    struct DescribeTransactionsRequest {
        /// The transactional ids.
        transactional_ids: Vec<Str>, 0..;
    }

    /// The states.
    struct DescribeTransactionsResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// One entry per requested id.
        transaction_states: Vec<TransactionState>, 0..;
    }

    /// The state of one transactional id.
    struct TransactionState {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The state's name, such as `Ongoing`.
        transaction_state: Str, 0..;
        /// The transaction time-out in milliseconds.
        transaction_timeout_ms: i32, 0..;
        /// When the latest transaction started, in Unix milliseconds; -1 if there was none.
        transaction_start_time_ms: i64, 0..;
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The producer epoch.
        producer_epoch: ProducerEpoch, 0..;
        /// The partitions of the current transaction.
        topics: Vec<TopicData>, 0..;
    }

    /// Partitions of one topic.
    struct TopicData {
        /// The topic.
        topic: Str, 0..;
        /// The partitions.
        partitions: Vec<PartitionIndex>, 0..;
    }
}
