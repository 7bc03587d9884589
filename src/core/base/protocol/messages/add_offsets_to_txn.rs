//! AddOffsetsToTxn: adds a group's partition of the offsets topic to a transaction. KIP-98.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};
use crate::types::{ProducerEpoch, ProducerId};

request!(AddOffsetsToTxnRequest => AddOffsetsToTxnResponse, AddOffsetsToTxn, 0..=4, flexible 3);

schema! {
    /// Announces that a transaction will commit offsets for a group.
    struct AddOffsetsToTxnRequest {
        /// The transactional id.
        transactional_id: Str, 0..;
        /// The producer id.
        producer_id: ProducerId, 0..;
        /// The producer epoch.
        producer_epoch: ProducerEpoch, 0..;
        /// The group.
        group_id: Str, 0..;
    }

    /// The result.
    struct AddOffsetsToTxnResponse {
        /// Milliseconds that the client should stay silent for, by a quota; 0 for none.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
    }
}
