//! Limits of the write-ahead log, the write stage and group commit.

use std::ops::RangeInclusive;
use std::time::Duration;

/// A larger flush of one log syncs its segment instead. Writing this much twice costs about as much
/// as a sync.
pub(crate) const WAL_ENTRY_BYTES_MAX: u64 = 128 * 1024;

/// The sizes of flushes that may bypass the write-ahead log as streams (see `flush::streams`). For
/// a smaller flush, a segment's sync alone writes as much. A larger one would delay its group.
pub(crate) const STREAM_FLUSH_BYTES: RangeInclusive<u64> = 8 * 1024..=256 * 1024;

/// The most logs that are flushed as streams at once. A request of 1 MiB holds no more than this
/// many full batches of the Java producer.
pub(crate) const STREAMS_MAX: usize = 64;

/// The longest time that a commit group waits for the rest of its producers' requests.
pub(crate) const STREAM_GATHER_WAIT: Duration = Duration::from_millis(3);

/// How long a commit group waits for a log whose file or lock is stuck.
pub(crate) const STREAM_STRAGGLER_WAIT: Duration = Duration::from_millis(20);

/// The longest time that a sync of the write-ahead log waits for a producer's next batches.
pub(crate) const PIPELINED_WAIT: Duration = Duration::from_millis(1);

/// How long a leader's flush may wait to share a sync. A shorter wait is not worth its timer.
pub(crate) const FLUSH_DELAY_MICROS: RangeInclusive<u64> = 100..=2_000;

/// The most files of one write-ahead log. With [`WAL_FILE_BYTES`], this bounds the replay at
/// startup.
pub(crate) const WAL_FILES_MAX: usize = 16;

/// This many full files start a background sync of the segments. One full file is enough if a
/// single segment has a file's worth of unsynced bytes: a longer sync could count as a hung disk.
pub(crate) const WAL_RECLAIM_FILES: usize = 4;

/// Writes to the write-ahead log are padded to a multiple of this. A partial write of an uncached
/// page would first have to read it.
pub(crate) const WAL_BLOCK_BYTES: u64 = 4096;

/// How far replay searches for the next entry after the last intact one.
pub(crate) const WAL_RESYNC_BYTES_MAX: u64 = 512 * 1024;

/// Threads that replay the write-ahead log at startup, or sync segments under heavy load.
pub(crate) const WAL_THREADS: usize = 16;

/// The size limit of one direct write from the write stage to a segment.
pub(crate) const STAGE_WRITE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Disk space that is reserved ahead of a small segment.
pub(crate) const RESERVED_BYTES_MIN: u64 = 32 * 1024;

/// A smaller write goes through the page cache: a direct one costs two more trips to the device.
pub(crate) const DIRECT_WRITE_BYTES_MIN: u64 = 256 * 1024;

/// Alignment of a direct write's address, position and length. It suits all common devices.
pub(crate) const DIRECT_ALIGNMENT_BYTES: usize = 4096;

const _: () = assert!(STAGE_WRITE_BYTES_MAX.is_multiple_of(DIRECT_ALIGNMENT_BYTES));
const _: () = assert!(DIRECT_WRITE_BYTES_MIN >= 2 * DIRECT_ALIGNMENT_BYTES as u64);
const _: () = assert!(WAL_RECLAIM_FILES < WAL_FILES_MAX);
const _: () = assert!(2 * WAL_ENTRY_BYTES_MAX < WAL_RESYNC_BYTES_MAX);
