//! Size, concurrency and time limits of tiered storage.
//!
//! The *claim* is a random number in the bucket that marks one copy of the cluster as its writer. A
//! *restore point* is a state of the cluster that is saved in the bucket. One node, the *keeper*,
//! coordinates it, and it includes *snapshots*: uploaded copies of the records of untiered topics.
//! An *object* in the bucket holds a range of one partition's records, in *blocks*.

const MIB: u64 = 1024 * 1024;

/// Record bytes at which an object is complete.
pub(crate) const OBJECT_BYTES: u64 = 16 * MIB;

/// The smallest target size of an object, however low the upload quota is.
pub(crate) const OBJECT_BYTES_MIN: u64 = MIB / 4;

/// Record bytes at which a block is complete: the unit of downloads, checksums and expiry.
pub(crate) const BLOCK_BYTES: u64 = 4 * MIB;

/// Bytes that an upload reads from the log at a time.
pub(crate) const READ_BYTES: u64 = MIB;

/// The most partitions of a node that run a round at once. In a round, a leader uploads records or
/// expires remote ones.
pub(crate) const ROUNDS_MAX: usize = 64;

/// How long the object store's client retries a request.
pub const RETRY_MS: u64 = 2_000;

/// The shortest time between two checks of a partition that has no records waiting for upload.
pub const CHECK_INTERVAL_MS: u64 = 500;

/// Longest pause after a failure.
pub(crate) const BACKOFF_MS_MAX: u64 = 5_000;

/// The delay from an election, a failure or a topic's deletion to the sweep for orphaned objects.
pub(crate) const EARLY_SWEEP_MS: u64 = 60_000;

/// How long a node may write to the bucket after it has read the claim, before it reads it again.
pub(crate) const CLAIM_CHECK_MS: u64 = 2_000;

/// Before a write, a node replaces a claim that has reached this age. A copy of the cluster that
/// was made earlier knows only the old claim, and so can no longer write.
pub(crate) const CLAIM_RENEW_MS: u64 = 60_000;

/// How long a stopping node waits for its uploads, in all.
pub const FLUSH_MS_MAX: u64 = 10_000;

/// A restore point is abandoned if the keeper has not polled it for this long.
pub(crate) const POINT_ABANDONED_MS: u64 = 120_000;

/// A snapshot is replaced once it exceeds twice the size of its log by this much.
pub(crate) const SNAPSHOT_SLACK_BYTES: u64 = MIB;

/// The most threads that upload and download.
pub(crate) const THREADS_MAX: usize = 4;

const _: () = assert!(READ_BYTES <= BLOCK_BYTES && BLOCK_BYTES <= OBJECT_BYTES);
