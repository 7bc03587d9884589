//! EndTxn: commits or aborts a transaction. KIP-98.
//!
//! Version 5 selects transaction version 2, in which every transaction has its own epoch (KIP-890).

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{ProducerEpoch, ProducerId};

request!(EndTxnRequest => EndTxnResponse, EndTxn, 0..=5, flexible 3);

schema! {
    /// Ends a transaction.
    struct EndTxnRequest {
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The producer epoch.
        producer_epoch: ProducerEpoch, 0..;
        /// True to commit, false to abort.
        committed: bool, 0..;
    }

    /// The result.
    struct EndTxnResponse {
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// The producer id for the next transaction.
        producer_id: ProducerId, 5.., default ProducerId::NONE;
        /// The producer epoch for the next transaction.
        producer_epoch: ProducerEpoch, 5.., default ProducerEpoch::NONE;
    }
}
