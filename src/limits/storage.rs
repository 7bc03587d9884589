//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Bytes in a node's quarantine. The first bytes of a larger range are kept.
pub(crate) const QUARANTINE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Files in a node's quarantine.
pub(crate) const QUARANTINE_FILES_MAX: usize = 4096;

/// A batch header that claims more bytes than this is corrupt: no request could have carried it.
pub(crate) const STORED_BATCH_BYTES_MAX: usize = 2 * super::REQUEST_BYTES_MAX;

/// Offsets that are skipped at most for a corrupt last batch, whose record count is unverified.
pub(crate) const CORRUPT_BATCH_OFFSETS_MAX: i64 = 1 << 20;

/// Newest rows of an unverified leader epoch checkpoint that are compared with the batches.
pub(crate) const EPOCH_ROWS_CHECKED_MAX: usize = 16;

/// Newest bytes of a log that recovery writes again, in case an earlier fsync of them failed.
pub(crate) const RESYNC_BYTES_MAX: u64 = 2 * super::RECOVERY_POINT_BYTES;

/// Record bytes in one response to a repair request, unless one batch is larger.
pub(crate) const REPAIR_READ_BYTES_MAX: usize = 1024 * 1024;

/// Time between two checks for partitions that need repair, a flush retry or reopening.
pub(crate) const REPAIR_INTERVAL_MS: u64 = 500;

/// Time between two syncs of `durable-offsets`: how far it can lag after a power loss.
pub(crate) const DURABLE_OFFSETS_SYNC_MS: u64 = 1_000;

/// Time from a node's start to its first scrub pass, and the shortest pause between passes.
pub(crate) const SCRUB_PAUSE_MS_MIN: u64 = 15_000;

/// The pause after a scrub pass, as a multiple of the time that the pass took.
pub(crate) const SCRUB_PAUSE_FACTOR: u32 = 10;

/// What opening a segment counts for against the scrub rate, so that many small logs are paced too.
pub(crate) const SCRUB_SEGMENT_COST_BYTES: u64 = 64 * 1024;

/// Distinct expiry times of tombstones and markers that a log remembers between compactions.
pub(crate) const EXPIRY_TIMES_MAX: usize = 256;

/// The unit in which a failed read is repeated: Linux fails whole pages.
pub(crate) const BAD_BLOCK_BYTES: u64 = 4096;

/// Unreadable ranges that are remembered for one file. Further ones widen the last.
pub(crate) const BAD_RANGES_MAX: usize = 64;

/// Logs whose read errors are remembered for health.
pub(crate) const READ_ERROR_LOGS_MAX: usize = 1024;

/// Bytes above the high watermark that a replica verifies before it reports for an election.
pub(crate) const ELECTION_VERIFY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Replicas on one node. Applying a reassignment checks it, so a change needs a metadata version.
pub(crate) const NODE_PARTITIONS_MAX: usize = 100_000;

/// Files that are closed at once when the descriptors are used up, if some need a sync.
pub(crate) const CLOSE_BATCH_FILES_MAX: usize = 128;

/// Threads that sync the files of such a batch.
pub(crate) const CLOSE_THREADS: usize = 8;

/// How long a new connection waits for files to be closed.
pub(crate) const DESCRIPTOR_WAIT_MS: u64 = 1_000;

/// Partitions that a periodic task looks at in its usual interval. More stretch the interval.
pub(crate) const SWEEP_PARTITIONS: u64 = 2_000;

/// The factor by which such an interval grows at most.
pub(crate) const SWEEP_STRETCH_MAX: u64 = 10;
