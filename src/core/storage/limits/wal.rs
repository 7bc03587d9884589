//! Limits of the write-ahead log and of recovery checkpoints.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A larger flush of one log syncs its segment instead. Writing this much twice costs about as much
/// as a sync.
pub(crate) const WAL_ENTRY_BYTES_MAX: u64 = 128 * 1024;

/// The sizes of a stream's flushes. A segment's sync alone writes as much as a smaller one, and a
/// larger one would hold up its group.
pub(crate) const STREAM_FLUSH_BYTES: RangeInclusive<u64> = 8 * 1024..=256 * 1024;

/// The logs of one group. A request of 1 MiB has no more full batches of the Java producer.
pub(crate) const STREAMS_MAX: usize = 64;

/// Threads that sync a group's segments. They are started as they are needed.
pub(crate) const STREAM_THREADS_MAX: usize = 16;

/// The longest wait of a group for the rest of its producers' requests.
pub(crate) const STREAM_GATHER_WAIT: Duration = Duration::from_millis(3);

/// How long streams wait for one whose file or lock is stuck.
pub(crate) const STREAM_STRAGGLER_WAIT: Duration = Duration::from_millis(20);

/// The batches of one producer that a sync of the write-ahead log waits for, and for how long. The
/// Java producer has no more in flight.
pub(crate) const PIPELINED_BATCHES_MAX: u32 = 5;
pub(crate) const PIPELINED_WAIT: Duration = Duration::from_millis(1);

/// A request of at most this size appends to all its partitions before it asks for a flush.
pub(crate) const FLUSH_BATCH_BYTES_MAX: usize = 512 * 1024;

/// How long a leader's flush may wait to share a sync. A shorter wait is not worth its timer.
pub(crate) const FLUSH_DELAY_MICROS: RangeInclusive<u64> = 100..=2_000;

/// The steps of that delay. With their ratio, at most one sync in five delays a commit in vain.
pub(crate) const FLUSH_DELAY_GROWTH_MICROS: u64 = 30;
pub(crate) const FLUSH_DELAY_CUT_MICROS: u64 = 120;

/// Size from which a write-ahead log file takes no more entries.
pub(crate) const WAL_FILE_BYTES: u64 = 32 * 1024 * 1024;

/// Files of one write-ahead log. With [`WAL_FILE_BYTES`], this bounds the replay at startup.
pub(crate) const WAL_FILES_MAX: usize = 16;

/// Full files that start a background sync of the segments. So does one, if a single segment has a
/// file's worth of unsynced bytes: a longer sync could count as a hung disk.
pub(crate) const WAL_RECLAIM_FILES: usize = 4;

/// One full file also starts that sync if it holds this much for each log. The syncs then cost little
/// more than their bytes, the device is busy with them for a shorter time, and files are reused sooner.
pub(crate) const WAL_RECLAIM_LOG_BYTES: u64 = 1024 * 1024;

/// Writes are padded to this. A partial write of an uncached page would first have to read it.
pub(crate) const WAL_BLOCK_BYTES: u64 = 4096;

/// Zeros that are written ahead of a growing file, so that most syncs leave its length unchanged.
pub(crate) const WAL_PREALLOCATED_BYTES_MAX: u64 = 1024 * 1024;

/// Bytes that are gathered for one write call.
pub(crate) const WAL_BUFFER_BYTES: usize = 1024 * 1024;

/// How far replay searches for the next entry after the last intact one.
pub(crate) const WAL_RESYNC_BYTES_MAX: u64 = 512 * 1024;

/// The write-ahead log grows only while the usable disk space is this many times its size.
pub(crate) const WAL_FREE_SPACE_FACTOR: u64 = 4;

/// Background syncs that follow each other within this time use several threads, which is faster but
/// delays other writes.
pub(crate) const WAL_BUSY_INTERVAL_MS: u64 = 5_000;

/// Threads that replay the write-ahead log at startup, or sync segments under heavy load.
pub(crate) const WAL_THREADS: usize = 16;

/// Bytes appended to a segment before its recovery checkpoint is written again.
pub(crate) const RESUME_INTERVAL_BYTES: u64 = 256 * 1024;

/// The scrub leaves a segment in the page cache for this long after a write or read.
pub(crate) const SCRUB_KEEPS_CACHE_MS: i64 = 3_600_000;

/// A larger batch is validated before its partition is locked, as is any compressed one.
pub(crate) const LOCKED_VALIDATION_BYTES_MAX: usize = 16 * 1024;

/// A compressed batch of at most this size is first validated on its async worker.
pub(crate) const QUICK_VALIDATION_BYTES_MAX: usize = 32 * 1024;

/// That attempt ends at this much output, or at this many times the batch's size, as lz4 does.
pub(crate) const QUICK_OUTPUT_BYTES_MAX: usize = 512 * 1024;
pub(crate) const QUICK_RATIO_MAX: usize = 255;

/// Appended bytes of all logs that are not in their segment files yet. Writing begins at half of it.
pub(crate) const STAGE_BYTES_MAX: u64 = 48 * 1024 * 1024;

/// How long appended bytes wait for others to share their write to the segment.
pub(crate) const STAGE_MS_MAX: u64 = 1_000;

/// That time is multiplied for each so many files that the last round left for later.
pub(crate) const STAGE_FILES_PER_WAIT: u64 = 2_000;

/// Bytes of one write to a segment.
pub(crate) const STAGE_WRITE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The same through the page cache, so that the kernel's copy finds them in the processor's cache.
pub(crate) const CACHED_WRITE_BYTES_MAX: u64 = 128 * 1024;

/// Buffers for those writes that are kept while there is load.
pub(crate) const STAGE_BUFFERS_BYTES_MAX: usize = 6 * STAGE_WRITE_BYTES_MAX;

/// Disk space that is reserved ahead of a small segment.
pub(crate) const RESERVED_BYTES_MIN: u64 = 32 * 1024;

/// Usable disk space from which small appends to closed files need no reservation. It covers the
/// write stage, and a block for each log.
pub(crate) const UNRESERVED_SPACE_BYTES_MIN: u64 = 1024 * 1024 * 1024;

/// A smaller write goes through the page cache: a direct one costs two more trips to the device.
pub(crate) const DIRECT_WRITE_BYTES_MIN: u64 = 256 * 1024;

/// From this mean size on, the kernel gathers the batches of a write faster than a copy does.
pub(crate) const UNCOPIED_BATCH_BYTES_MIN: u64 = 2 * 1024;

/// About so many bytes of such batches share a write.
pub(crate) const GATHERED_WRITE_BYTES: u64 = 512 * 1024;

/// Alignment of a direct write's address, position and length. It suits all common devices.
pub(crate) const DIRECT_ALIGNMENT_BYTES: usize = 4096;

/// Bytes of a log that are written through the page cache after a read from its files.
pub(crate) const CACHED_AFTER_READ_BYTES: u64 = 256 * 1024 * 1024;

const _: () = assert!(STAGE_WRITE_BYTES_MAX.is_multiple_of(DIRECT_ALIGNMENT_BYTES));
const _: () = assert!(DIRECT_WRITE_BYTES_MIN >= 2 * DIRECT_ALIGNMENT_BYTES as u64);
const _: () = assert!(WAL_RECLAIM_FILES < WAL_FILES_MAX);
const _: () = assert!(2 * WAL_ENTRY_BYTES_MAX < WAL_RESYNC_BYTES_MAX);
