//! Limits of the node's write-ahead log, of group commit, and of the write stage, which buffers
//! appended batches in memory before they are written to their segments.
//!
//! A stream is a busy log that syncs its segment instead of using the write-ahead log. The flushes
//! of several streams start together, as a commit group.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The largest flush of one log that goes to the write-ahead log. A larger one syncs its segment
/// instead, because writing this much twice costs about as much as a sync.
pub(crate) const WAL_ENTRY_BYTES_MAX: u64 = 128 * 1024;

/// The sizes of flushes that may bypass the write-ahead log as streams (see `flush::streams`). A
/// smaller flush would save nothing, because a segment's sync itself writes about as many extra
/// bytes. A larger flush would delay the other streams of its commit group.
pub(crate) const STREAM_FLUSH_BYTES: RangeInclusive<u64> = 8 * 1024..=256 * 1024;

/// The most logs that are flushed as streams at once. This covers one produce request of 1 MiB,
/// which holds at most this many of the Java producer's default 16 KiB batches.
pub(crate) const STREAMS_MAX: usize = 64;

/// The longest time that a commit group waits for the rest of its producers' requests.
pub(crate) const STREAM_GATHER_WAIT: Duration = Duration::from_millis(3);

/// How long a commit group waits for a log whose file or lock is stuck.
pub(crate) const STREAM_STRAGGLER_WAIT: Duration = Duration::from_millis(20);

/// The longest time that a sync of the write-ahead log waits for a producer's next batches.
pub(crate) const PIPELINED_WAIT: Duration = Duration::from_millis(1);

/// The range of times for which a leader's flush may wait to share a sync with other flushes. A
/// wait below this range is not worth its timer.
pub(crate) const FLUSH_DELAY_MICROS: RangeInclusive<u64> = 100..=2_000;

/// The most files of one write-ahead log. With [`WAL_FILE_BYTES`], this bounds the replay at
/// startup.
pub(crate) const WAL_FILES_MAX: usize = 16;

/// When the write-ahead log has this many full files, the segments are synced in the background, so
/// that the files can be reclaimed. The syncs start after one full file if a single segment has a
/// file's worth of unsynced bytes. Letting more build up would make that segment's sync so slow
/// that it could be mistaken for a hung disk.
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

/// The smallest write that uses direct I/O. A smaller one goes through the page cache, because a
/// direct write costs two more trips to the device.
pub(crate) const DIRECT_WRITE_BYTES_MIN: u64 = 256 * 1024;

/// Alignment of a direct write's address, position and length. It suits all common devices.
pub(crate) const DIRECT_ALIGNMENT_BYTES: usize = 4096;

const _: () = assert!(STAGE_WRITE_BYTES_MAX.is_multiple_of(DIRECT_ALIGNMENT_BYTES));
const _: () = assert!(DIRECT_WRITE_BYTES_MIN >= 2 * DIRECT_ALIGNMENT_BYTES as u64);
const _: () = assert!(WAL_RECLAIM_FILES < WAL_FILES_MAX);
const _: () = assert!(2 * WAL_ENTRY_BYTES_MAX < WAL_RESYNC_BYTES_MAX);
