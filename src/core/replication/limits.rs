//! The limits that this crate uses.

use purlin_base::limits::{METADATA_BROKERS_MAX, PARTITIONS_MAX};
use purlin_rpc::limits::RPC_FRAME_BYTES_MAX;
use purlin_settings::limits::FETCH_BYTES_MAX;
use purlin_storage::limits::BATCH_BYTES_MAX_DEFAULT;
pub(crate) mod storage;

/// How long they are kept for whoever may ask.
pub const READ_AHEAD_MS_MAX: u64 = 2_000;

/// Produces that wait for the high watermark of one partition. Far above what the connections'
/// own in-flight bounds let through in practice.
pub const COMMIT_WAITERS_PER_PARTITION_MAX: usize = 65_536;

/// Transactional producers whose connection one partition remembers, at about 100 bytes each.
pub(crate) const TXN_WRITERS_MAX: usize = 16_384;

/// Milliseconds for which it remembers them. By default, an abandoned connection is closed sooner.
pub(crate) const TXN_WRITER_IDLE_MS: i64 = 900_000;

/// Fetches that wait for news of one partition.
pub const WATCHERS_PER_PARTITION_MAX: usize = 65_536;

/// Bytes of records in one answer to a follower.
pub const REPLICA_FETCH_BYTES_MAX: u32 = 8 * 1024 * 1024;

/// Bytes of one partition's records in one answer to a follower.
pub const REPLICA_PARTITION_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of one answer that may go to partitions in which the follower is behind, so that they do
/// not hold up those whose producers wait.
pub const REPLICA_CATCH_UP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Milliseconds that a leader holds a follower's fetch when there is nothing new (Kafka's
/// `replica.fetch.wait.max.ms`).
pub const REPLICA_FETCH_WAIT_MS: u32 = 500;

/// Milliseconds that a leader holds a follower's fetch whatever it asks for.
pub const REPLICA_FETCH_WAIT_MS_MAX: u32 = 30_000;

/// Milliseconds that a follower with other news delays its next fetch, so that it can report a flush.
pub(crate) const REPLICA_PAIRING_MS_MAX: i64 = 3;

/// The same without other news, while none of the response is flushed. Other fetches go on meanwhile.
pub(crate) const REPLICA_GROUP_MS_MAX: i64 = 50;

/// Fetches of a session that may wait at the leader. One more ends the wait of the oldest.
pub(crate) const REPLICA_PIPELINE_DEPTH: usize = 3;

/// Small commit groups in flight. More would only split the follower's flushes.
pub(crate) const REPLICA_SMALL_GROUPS_MAX: usize = 2;

/// Milliseconds that a moved high watermark waits for records to travel with.
pub const REPLICA_WATERMARK_DELAY_MS: i64 = 10;

/// Partitions that one fetch of a follower names; more are named by the next.
pub const REPLICA_PARTITIONS_PER_REQUEST_MAX: usize = 10_000;

/// Partitions of one fetch session.
pub const REPLICA_SESSION_PARTITIONS_MAX: usize = PARTITIONS_MAX;

/// Fetch sessions of followers: one per node of the largest cluster.
pub const REPLICA_SESSIONS_MAX: usize = METADATA_BROKERS_MAX;

/// Milliseconds before a follower asks again after a refusal, the first time.
pub const REPLICA_BACKOFF_MS_MIN: i64 = 10;

/// Milliseconds before a follower asks again after many refusals (Kafka's
/// `replica.fetch.backoff.ms`).
pub const REPLICA_BACKOFF_MS_MAX: i64 = 1_000;

/// Milliseconds before a follower whose disk is full tries again.
pub const REPLICA_DISK_FULL_RETRY_MS: i64 = 1_000;

/// Milliseconds that a follower waits for an answer beyond the time that the leader may hold it.
pub const REPLICA_CALL_MS_MAX: u64 = 10_000;

const _: () = assert!((BATCH_BYTES_MAX_DEFAULT as usize) < FETCH_BYTES_MAX);
const _: () = assert!(REPLICA_PARTITION_BYTES_MAX <= REPLICA_CATCH_UP_BYTES_MAX);
const _: () = assert!(REPLICA_CATCH_UP_BYTES_MAX < REPLICA_FETCH_BYTES_MAX as usize);
const _: () = assert!((REPLICA_FETCH_BYTES_MAX as usize) < RPC_FRAME_BYTES_MAX);
const _: () = assert!(REPLICA_FETCH_WAIT_MS <= REPLICA_FETCH_WAIT_MS_MAX);

/// Time without an input after which periodic passes may leave a partition out.
pub(crate) const PARTITION_QUIET_MS: i64 = 15_000;

/// Idle partitions that one sweep looks at.
pub(crate) const SWEEP_PARTITIONS_MIN: usize = 1_000;
