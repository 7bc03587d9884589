//! Bounds of backup and restore.

/// Record bytes in one request or response, unless a single batch is larger.
pub(crate) const REQUEST_BYTES: usize = 4 * 1024 * 1024;

/// A chunk file is closed at this size. An interrupted backup loses its open chunks.
pub(crate) const CHUNK_BYTES: u64 = 64 * 1024 * 1024;

/// In a bucket, a chunk is closed at this size. It waits in memory, and is sent in one request.
pub(crate) const BUCKET_CHUNK_BYTES: u64 = 16 * 1024 * 1024;

/// Bytes that are read from a chunk in a bucket at a time.
pub(crate) const BUCKET_READ_BYTES: usize = 8 * 1024 * 1024;

/// A chunk file is also closed at this age, so that a slow backup can resume.
pub(crate) const CHUNK_MS: u64 = 10_000;

/// Bytes that are read from a chunk file at a time.
pub(crate) const READ_BYTES: usize = 1024 * 1024;

/// Shortest time between two checkpoints of a running backup.
pub(crate) const CHECKPOINT_MS: u64 = 500;

/// Largest manifest that is read or written.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Largest offset in a backup. It bounds the empty batches that fill a gap to 32 MB.
pub(crate) const OFFSET_MAX: i64 = 1 << 50;

/// Consecutive metadata responses without a topic after which it counts as deleted.
pub(crate) const TOPIC_MISSES: u32 = 3;

/// Warnings that one command reports.
pub(crate) const WARNINGS_MAX: usize = 100;

/// How long a backup looks for a moment in which no transaction commits.
pub(crate) const ATOMIC_CUT_MS: u64 = 5_000;

/// How long one attempt waits for the markers of a commit that preceded the backup.
pub(crate) const COMMIT_WAIT_MS: u64 = 10_000;

/// How long it waits for running redrives, and how long between two looks.
pub(crate) const REDRIVE_WAIT: std::time::Duration = std::time::Duration::from_secs(120);
pub(crate) const REDRIVE_PAUSE: std::time::Duration = std::time::Duration::from_millis(500);

/// How often a backup lists the topics while new ones keep appearing.
pub(crate) const CUT_ATTEMPTS: u32 = 3;

/// How often a backup reads new end offsets for all partitions, when compaction overtakes it.
pub(crate) const PASSES: u32 = 3;

/// How often one copy of a partition reads on to a newer high watermark.
pub(crate) const CATCH_UP_ROUNDS: u32 = 20;

/// How often one pass copies a partition whose tombstones or markers expire meanwhile.
pub(crate) const COPY_ATTEMPTS: u32 = 5;

/// Bytes that a partition may read ahead of the rate limit to outrun compaction.
pub(crate) const BURST_BYTES: usize = 64 * 1024 * 1024;

/// Entries of the schema registry in one import request.
pub(crate) const SCHEMA_ENTRIES_PER_REQUEST: usize = 1_000;

/// How long a fetch waits for the broker to download remote records, before it is repeated.
pub(crate) const COLD_FETCH_WAIT_MS: i32 = 500;

/// Reads of a catalog or head that a live cluster keeps replacing.
pub(crate) const LIVE_READ_ATTEMPTS: u32 = 8;

/// A cluster that wrote to its bucket more recently may be alive: twice the default upload interval.
pub(crate) const SOURCE_SILENCE_MS: i64 = 600_000;
