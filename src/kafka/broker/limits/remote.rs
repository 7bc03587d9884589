//! Bounds of tiered storage.

const MIB: u64 = 1024 * 1024;

/// Record bytes at which an object is complete.
pub(crate) const OBJECT_BYTES: u64 = 16 * MIB;

/// Under an upload quota, an object holds about so many seconds of it, because other topics wait for it.
pub(crate) const OBJECT_QUOTA_SECONDS: u64 = 4;

/// No quota makes an object smaller than this.
pub(crate) const OBJECT_BYTES_MIN: u64 = MIB / 4;

/// Record bytes at which a block is complete: the unit of downloads, checksums and expiry.
pub(crate) const BLOCK_BYTES: u64 = 4 * MIB;

/// Blocks in one object. It matters only with tiny segments.
pub(crate) const OBJECT_BLOCKS_MAX: usize = 64;

/// Bytes that an upload reads from the log at a time.
pub(crate) const READ_BYTES: u64 = MIB;

/// Objects that one partition uploads at once.
pub(crate) const PARTITION_UPLOADS_MAX: usize = 4;

/// Objects that one manifest adds.
pub(crate) const ROUND_OBJECTS_MAX: usize = 32;

/// Index pages that one manifest expires.
pub(crate) const ROUND_PAGES_MAX: usize = 16;

/// Partitions of a node that change their tier at once.
pub(crate) const ROUNDS_MAX: usize = 64;

/// How long a fetch without any records waits for a download, if it asked for less.
pub(crate) const FETCH_WAIT_MS: u64 = 500;

/// Bytes that a fetch may have downloaded at once, however small its own limit.
pub(crate) const FETCH_LOADING_BYTES_MIN: usize = 8 << 20;

/// Partitions of one request that are looked up at once.
pub(crate) const LOOKUPS_MAX: usize = 32;

/// How long the store's client retries a request.
pub const RETRY_MS: u64 = 2_000;

/// Shortest time between two looks at a partition without a backlog.
pub const LOOK_MS: u64 = 500;

/// Longest pause after a failure.
pub(crate) const BACKOFF_MS_MAX: u64 = 5_000;

/// Time from an election, a failure or a topic's deletion to the search for what it left behind.
pub(crate) const SWEEP_SOON_MS: u64 = 60_000;

/// How long a reading of the claim permits writes to the bucket.
pub(crate) const CLAIM_CHECK_MS: u64 = 2_000;

/// A node replaces a claim of this age before it writes, which fences the copies made since.
pub(crate) const CLAIM_RENEW_MS: u64 = 60_000;

/// Time between two looks of a fenced node at the bucket.
pub(crate) const FENCED_RETRY_MS: u64 = 60_000;

/// Sweeps within one grace period, while deleted records wait for its end.
pub(crate) const SWEEPS_PER_GRACE: u64 = 4;

/// Pause after a failed rebuild of a manifest, which may have downloaded the whole partition.
pub(crate) const REBUILD_RETRY_MS: u64 = 600_000;

/// Heads that one metadata entry adopts.
pub(crate) const ADOPTIONS_MAX: usize = 1_000;

/// How long a stopping node waits for its uploads, in all.
pub const FLUSH_MS_MAX: u64 = 10_000;

/// How long it keeps voting at least, for the uploads of nodes that stop with it.
pub const FLUSH_LINGER_MS: u64 = 2_000;

/// How long a call waits for a restore point's uploads before it has to be repeated.
pub(crate) const POINT_POLL_MS: u64 = 1_500;

/// A restore point that nobody has asked about for so long is given up.
pub(crate) const POINT_ABANDONED_MS: u64 = 120_000;

/// How long a restore point waits for open transactions to end, before it copies their records.
pub(crate) const OPEN_TRANSACTION_WAIT_MS: u64 = 500;

/// Snapshots that a node extends at once.
pub(crate) const SNAPSHOTS_MAX: usize = 16;

/// A snapshot is replaced after so many additions.
pub(crate) const SNAPSHOT_GENERATIONS_MAX: u64 = 1_024;

/// It is also replaced once it exceeds twice its log by this much.
pub(crate) const SNAPSHOT_SLACK_BYTES: u64 = MIB;

/// And at this age, if it holds more than its log, so that deleted values leave the bucket.
pub(crate) const SNAPSHOT_AGE_MS_MAX: i64 = 86_400_000;

/// Blocks that a verification downloads at once.
pub(crate) const VERIFIED_BLOCKS_MAX: usize = 4;

/// Threads that upload and download.
pub(crate) const THREADS_MAX: usize = 4;

const _: () = assert!(READ_BYTES <= BLOCK_BYTES && BLOCK_BYTES <= OBJECT_BYTES);
