//! The limits that this crate uses.

pub mod storage;
pub(crate) mod wal;

/// Bytes of recent batches kept in memory per data directory, over all partitions.
pub const TAIL_CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The checkpoint of the logs' recovery points is written ahead of its schedule once all logs
/// together have flushed this many bytes. That bounds what a start after a crash has to read.
pub const RECOVERY_POINT_BYTES: u64 = 1024 * 1024 * 1024;

/// Disk space that produce requests may not use, so that the metadata log can still be written.
pub const DISK_RESERVE_BYTES: u64 = 64 * 1024 * 1024;

/// Bytes read at a time when a segment is scanned.
pub const SCAN_BUFFER_BYTES: usize = 256 * 1024;

/// Batches per producer whose retry is recognised (Kafka's number).
pub const PRODUCER_BATCHES_KEPT: usize = 5;

/// The largest checkpoint, properties or producer snapshot file that is read.
pub const SMALL_FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The most disk space that is reserved ahead of a segment's end at a time.
pub const SEGMENT_AHEAD_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// The largest decompressed size of a batch that compaction filters. A larger batch stays as it is.
pub const COMPACT_BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The largest checkpoint, snapshot or properties file that `purlin log dump` reads.
pub const DUMP_SMALL_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
