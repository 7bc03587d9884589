//! The limits that this crate uses.

pub mod storage;
pub(crate) mod wal;

/// Bytes of one record batch, as sent (Kafka's default of `max.message.bytes`).
pub const BATCH_BYTES_MAX_DEFAULT: i32 = 1_048_588;

/// Bytes of buffers for reads from the disk that are kept to be filled again.
pub const READ_BUFFER_BYTES_KEPT_MAX: usize = 16 * 1024 * 1024;

/// Bytes that are read before anybody asks for them, per data directory, over all partitions.
pub const READ_AHEAD_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of recent batches kept in memory per data directory, over all partitions.
pub const TAIL_CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes flushed in all logs after which the recovery points are written, however soon that is: a
/// start after a crash reads what lies behind them.
pub const RECOVERY_POINT_BYTES: u64 = 1024 * 1024 * 1024;

/// Room on the disk that produces leave alone, so that the metadata can go on.
pub const DISK_RESERVE_BYTES: u64 = 64 * 1024 * 1024;

/// Bytes that may be appended before the room on the disk is looked at again.
pub const DISK_RECHECK_BYTES: u64 = 16 * 1024 * 1024;

/// Index entries of one segment held back, to be written together.
pub const INDEX_PENDING_ENTRIES_MAX: usize = 64;

/// Bytes read at a time when a segment is scanned.
pub const SCAN_BUFFER_BYTES: usize = 256 * 1024;

/// Batches per producer whose retry is recognised (Kafka's number).
pub const PRODUCER_BATCHES_KEPT: usize = 5;

/// Producers remembered per partition; beyond that the one that was quiet the longest is forgotten.
pub const PRODUCERS_PER_LOG_MAX: usize = 100_000;

/// Bytes before a producer snapshot that are looked through to fill the producers' windows again.
pub const PRODUCER_WINDOW_SCAN_BYTES: u64 = 1024 * 1024;

/// Completed transactions remembered until the high watermark has passed their markers.
pub const COMPLETED_TRANSACTIONS_MAX: usize = 10_000;

/// Refused records that are reported one by one, for one batch.
pub const RECORD_ERRORS_MAX: usize = 1_000;

/// Bytes of a checkpoint, properties or producer snapshot file.
pub const SMALL_FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Bytes of a segment from which on the file system sets blocks aside for it.
pub const SEGMENT_AHEAD_BYTES_MIN: u64 = 1024 * 1024;

/// Blocks that it sets aside at a time.
pub const SEGMENT_AHEAD_BYTES_MAX: u64 = 16 * 1024 * 1024;

/// Bytes by which a removed file is cut at a time: syncs wait for as long as that takes.
pub const REMOVED_PIECE_BYTES: u64 = 16 * 1024 * 1024;

/// Milliseconds between two such cuts, in which syncs go on.
pub const REMOVED_PIECE_PAUSE_MS: u64 = 1;

/// Removed files that wait to be cut; they are open, and their room is not free yet.
pub const REMOVED_FILES_WAITING_MAX: usize = 64;

/// Bytes that a batch may unpack to for compaction to look into it; a larger one stays as it is.
pub const COMPACT_BATCH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes that compaction writes at a time.
pub const COMPACT_WRITE_BYTES: usize = 256 * 1024;

/// Bytes that compaction writes between two syncs, so that no sync of others waits for long.
pub const COMPACT_SYNC_BYTES: u64 = 8 * 1024 * 1024;

/// Bytes that compaction reads or writes between two looks at its rate and at whether to go on.
pub const COMPACT_PACE_BYTES: u64 = 256 * 1024;

/// Small segments that compaction makes one of at a time: they are renamed under the log's lock.
pub const COMPACT_SEGMENTS_MERGED_MAX: usize = 32;

/// Bytes that count as a small batch, where the question is whether anything can be appended at all.
pub const SMALL_BATCH_BYTES: usize = 4 * 1024;

/// Bytes of a checkpoint, snapshot or properties file that `purlin log dump` reads.
pub const DUMP_SMALL_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
