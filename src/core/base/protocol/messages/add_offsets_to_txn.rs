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
        /// How long a quota throttles the client, in milliseconds; 0 for no throttling.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
    }
}
