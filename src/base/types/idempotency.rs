//! Idempotency keys of HTTP writes, which logs see as producer ids.

use super::{ProducerId, TimestampMs};
use serde::{Deserialize, Serialize};

/// Keys are hashed into the ids from here up. The ids between 2^62 and this one belong to restored
/// transactions.
pub const KEY_PRODUCER_MIN: ProducerId = ProducerId(3 << 61);

/// Kafka clients count from 0, so one that picks an id of the keys' range stays an ordinary producer.
pub const KEY_SEQUENCE_MIN: i32 = 1 << 30;

/// Why a log refuses a new key.
pub const TOO_MANY_KEYS: &str = "the partition has no memory for more idempotency keys; send more \
    records with each key, or lower purlin.http.idempotency.ms";

/// Partitions were added to a topic. Part of a stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Growth {
    /// By the controller's clock.
    pub at: TimestampMs,
    pub former_count: usize,
    /// The cluster's dynamic `purlin.http.idempotency.ms` then. A later change must not move the time
    /// at which the partitions come into use.
    pub lifetime_ms: Option<i64>,
}
