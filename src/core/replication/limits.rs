//! Bounds on the sizes and waits of replication, which keep its memory and delays finite.
//!
//! The assertions at the end state how the bounds must relate to each other.

use purlin_base::limits::{BATCH_BYTES_MAX_DEFAULT, PARTITIONS_MAX};
use purlin_rpc::limits::RPC_FRAME_BYTES_MAX;
use purlin_settings::limits::FETCH_BYTES_MAX;

/// Record bytes in one response to a repair request, unless one batch is larger.
pub(crate) const REPAIR_READ_BYTES_MAX: usize = 1024 * 1024;

/// The most fetches that may wait for a change of one partition.
pub const WATCHERS_PER_PARTITION_MAX: usize = 65_536;

/// The most bytes of records in one response to a follower.
pub const REPLICA_FETCH_BYTES_MAX: u32 = 8 * 1024 * 1024;

/// The most bytes of one partition's records in one response to a follower.
pub const REPLICA_PARTITION_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of one response that may go to partitions in which the follower is behind, so that they do
/// not hold up those whose producers wait.
pub const REPLICA_CATCH_UP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Milliseconds that a leader holds a follower's fetch when there is nothing new (Kafka's
/// `replica.fetch.wait.max.ms`).
pub const REPLICA_FETCH_WAIT_MS: u32 = 500;

/// The most milliseconds that a leader holds a follower's fetch, even if the fetch asks for a
/// longer wait.
pub const REPLICA_FETCH_WAIT_MS_MAX: u32 = 30_000;

/// The most fetches of one follower's session that may wait at the leader. When another arrives,
/// the oldest stops waiting.
pub(crate) const REPLICA_PIPELINE_DEPTH: usize = 3;

/// The most partitions in one fetch session.
pub const REPLICA_SESSION_PARTITIONS_MAX: usize = PARTITIONS_MAX;

/// Milliseconds that a follower waits for a response beyond the time that the leader may hold it.
pub const REPLICA_CALL_MS_MAX: u64 = 10_000;

const _: () = assert!((BATCH_BYTES_MAX_DEFAULT as usize) < FETCH_BYTES_MAX);
const _: () = assert!(REPLICA_PARTITION_BYTES_MAX <= REPLICA_CATCH_UP_BYTES_MAX);
const _: () = assert!(REPLICA_CATCH_UP_BYTES_MAX < REPLICA_FETCH_BYTES_MAX as usize);
const _: () = assert!((REPLICA_FETCH_BYTES_MAX as usize) < RPC_FRAME_BYTES_MAX);
const _: () = assert!(REPLICA_FETCH_WAIT_MS <= REPLICA_FETCH_WAIT_MS_MAX);
