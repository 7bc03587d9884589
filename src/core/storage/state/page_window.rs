//! Bounds how much of the system's page cache recent batches take.
//!
//! The window is the queue of the pieces of log files that were written or read last. It is off
//! unless `purlin.page.cache.bytes` sets its size.
//!
//! Left alone, the system keeps every page of a log until memory is full, so each write takes a
//! page that was not in use. In a virtual machine the host has to provide that page first, which
//! costs more than the write. So only the pieces in the window stay cached. Older pages are
//! released, and the next batches reuse their memory.
//!
//! Invariants:
//! - Written pages are not released while a reader uses the log's files, or has done so recently,
//!   because it may still come to them.
//! - Pages that one reader has read are not released while others read the same log elsewhere.
//! - The number of pieces in the window is bounded, however small they are.

use purlin_base::env::sync::Mutex;
use purlin_base::types::Offset;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes of a log that are written through the page cache after a read from its files.
const CACHED_AFTER_READ_BYTES: u64 = 256 * 1024 * 1024;

/// A smaller piece counts as this many bytes, which bounds the number of pieces in the window.
const PIECE_BYTES_MIN: u64 = 16 * 1024;

/// A piece that leaves the window is queued again only while the window has fewer than this many.
const REQUEUED_PIECES_MAX: usize = 16 * 1024;

/// A reader counts as active until this many windows of bytes have passed since its last read.
const WINDOWS_REMEMBERED: u64 = 4;

/// Bytes that are written or scanned sequentially leave the page cache in pieces of this size.
const SEQUENTIAL_PIECE_BYTES: u64 = 1024 * 1024;

/// Returns the bytes of the pieces that are completed when a sequential write or scan advances from
/// `from` to `upto`. Both ends are multiples of `SEQUENTIAL_PIECE_BYTES`.
pub(crate) fn completed_pieces(from: u64, upto: u64) -> Range<u64> {
    from - from % SEQUENTIAL_PIECE_BYTES..upto - upto % SEQUENTIAL_PIECE_BYTES
}

/// Whether a piece was written or read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Written,
    Read,
}

/// A piece of a log file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Piece<F> {
    pub(crate) file: F,
    /// The first offset of the segment.
    pub(crate) base: Offset,
    pub(crate) bytes: Range<u64>,
}

/// Tracks the reads from one log's files. Time is measured in bytes that have passed through the
/// window.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    reads: Mutex<Reads>,
    /// How many more appended bytes are written through the page cache, because a recent reader may
    /// ask for them.
    cached_bytes_left: AtomicU64,
}

/// The latest reads of one log's files, by any reader.
#[derive(Debug, Default)]
struct Reads {
    /// The segment's base offset and the position at which the last read ended.
    last_end: (Offset, u64),
    /// When the last read happened.
    last: Option<u64>,
    /// When a read last began somewhere other than at the end of the previous one.
    last_seek: Option<u64>,
}

impl Readers {
    /// Notes that a reader needed the files, because the in-memory cache of the newest batches did
    /// not reach back far enough.
    pub(crate) fn note_read(&self) {
        self.cached_bytes_left.store(CACHED_AFTER_READ_BYTES, Ordering::Relaxed);
    }

    /// Counts appended bytes. Returns whether a reader is likely to ask the file for them.
    pub(crate) fn note_write(&self, bytes: u64) -> bool {
        let spend = |left: u64| (left > 0).then(|| left.saturating_sub(bytes));
        self.cached_bytes_left.try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }

    /// Records a read of `piece`, and whether it continued the previous read.
    fn note_piece_read<F>(&self, piece: &Piece<F>, now: u64) {
        let mut reads = self.reads.lock();
        // A read at the start of a segment counts as sequential, because the reader may have just
        // finished the segment before.
        let is_sequential =
            piece.bytes.start == 0 || reads.last_end == (piece.base, piece.bytes.start);
        if !is_sequential && reads.last.is_some() {
            reads.last_seek = Some(now);
        }
        reads.last_end = (piece.base, piece.bytes.end);
        reads.last = Some(now);
    }

    /// Whether a reader may still need a piece that had this kind of access. A written piece is
    /// needed if the log was read at or after `since`. A piece that was read is needed only if such
    /// a read was not sequential, which suggests a second reader.
    fn may_need(&self, access: Access, since: u64) -> bool {
        let reads = self.reads.lock();
        let last = match access {
            Access::Written => reads.last,
            Access::Read => reads.last_seek,
        };
        last.is_some_and(|last| last >= since)
    }
}

/// One entry of the window: a write or a read of a piece.
#[derive(Debug)]
struct PageAccess<F> {
    piece: Piece<F>,
    access: Access,
    /// The readers of the log that the piece belongs to.
    readers: Arc<Readers>,
    /// The value of `passed_bytes` when the piece was queued.
    since: u64,
    /// Whether its pages were released once. The piece is then queued for a second release, because
    /// the first leaves dirty pages cached.
    is_released: bool,
}

#[derive(Debug)]
struct State<F> {
    /// The pieces in the window, oldest first.
    recent: VecDeque<PageAccess<F>>,
    /// The total bytes that have entered the window, which serves as its clock.
    passed_bytes: u64,
}

/// The pieces that were most recently written or read, in all logs of a data directory. `F` is a
/// handle of a file.
#[derive(Debug)]
pub(crate) struct PageWindow<F> {
    state: Mutex<State<F>>,
    /// The size of the window, or `u64::MAX` if it is off.
    bytes_max: u64,
}

impl<F: Clone> PageWindow<F> {
    pub(crate) fn new(bytes_max: u64) -> Self {
        let state = State { recent: VecDeque::new(), passed_bytes: 0 };
        Self { state: Mutex::new(state), bytes_max }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.bytes_max < u64::MAX
    }

    /// Adds a piece to the window, and returns the pieces whose pages should be released.
    pub(crate) fn record_access(
        &self,
        piece: Piece<F>,
        access: Access,
        readers: &Arc<Readers>,
    ) -> Vec<Piece<F>> {
        // No code that can panic runs under this lock.
        let mut state = self.state.lock();
        let since = state.passed_bytes;
        if access == Access::Read {
            readers.note_piece_read(&piece, since);
        }
        state.passed_bytes += (piece.bytes.end - piece.bytes.start).max(PIECE_BYTES_MIN);
        let readers = Arc::clone(readers);
        state.recent.push_back(PageAccess { piece, access, readers, since, is_released: false });
        let now = state.passed_bytes;
        let window_start = now.saturating_sub(self.bytes_max);
        let active_since = now.saturating_sub(self.bytes_max.saturating_mul(WINDOWS_REMEMBERED));
        let mut releasable = Vec::new();
        while state.recent.front().is_some_and(|oldest| oldest.since < window_start)
            && let Some(mut oldest) = state.recent.pop_front()
        {
            let was_released = oldest.is_released;
            oldest.is_released = !oldest.readers.may_need(oldest.access, active_since);
            if oldest.is_released {
                releasable.push(oldest.piece.clone());
            }
            if !was_released && state.recent.len() < REQUEUED_PIECES_MAX {
                oldest.since = now;
                state.recent.push_back(oldest);
            }
        }
        releasable
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Access::{Read, Written};

    const MIB: u64 = 1024 * 1024;

    /// What is given back when the piece of a MiB that begins at `mib` is written or read.
    fn pass(
        window: &PageWindow<&'static str>,
        log: (&'static str, &Arc<Readers>),
        access: Access,
        mib: u64,
    ) -> Vec<(&'static str, u64)> {
        let piece = Piece { file: log.0, base: Offset(7), bytes: mib * MIB..(mib + 1) * MIB };
        let unwanted = window.record_access(piece, access, log.1);
        unwanted.iter().map(|piece| (piece.file, piece.bytes.start / MIB)).collect()
    }

    #[test]
    fn what_was_written_last_stays_over_all_logs() {
        let window = PageWindow::new(3 * MIB);
        let one = Arc::default();
        let two = Arc::default();
        let one = ("one", &one);
        let two = ("two", &two);
        assert_eq!(pass(&window, one, Written, 0), []);
        assert_eq!(pass(&window, two, Written, 0), []);
        assert_eq!(pass(&window, one, Written, 1), []);
        assert_eq!(pass(&window, one, Written, 2), [("one", 0)]);
        assert_eq!(pass(&window, one, Written, 3), [("two", 0)]);
    }

    #[test]
    fn what_is_written_to_a_log_stays_while_somebody_reads_from_its_files() {
        let window = PageWindow::new(2 * MIB);
        let one = Arc::default();
        let two = Arc::default();
        let one = ("one", &one);
        let two = ("two", &two);
        assert_eq!(pass(&window, one, Written, 10), []);
        assert_eq!(pass(&window, two, Written, 10), []);
        assert_eq!(pass(&window, one, Read, 3), [], "one is behind and will want 10");
        assert_eq!(pass(&window, one, Read, 4), [("two", 10)]);
        assert_eq!(pass(&window, one, Read, 5), [("one", 3)], "it was the only reader");
    }

    #[test]
    fn what_is_read_stays_while_others_read_elsewhere() {
        let window = PageWindow::new(2 * MIB);
        let log = Arc::default();
        let log = ("log", &log);
        for at in [50, 5, 51, 6, 7, 8, 9, 10, 11] {
            assert_eq!(pass(&window, log, Read, at), [], "two readers, at 50 and at 5");
        }
        let later: Vec<_> = (12..30).flat_map(|at| pass(&window, log, Read, at)).collect();
        for at in [50, 5, 51, 6, 20] {
            assert!(later.contains(&("log", at)), "the other one has gone: {later:?}");
        }
    }

    #[test]
    fn tiny_pieces_are_no_longer_remembered_than_large_ones() {
        let window = PageWindow::new(MIB);
        let log = Arc::default();
        for at in 0..1000 {
            let piece = Piece { file: (), base: Offset(0), bytes: at..at + 1 };
            window.record_access(piece, Read, &log);
        }
        let state = window.state.lock();
        let count = state.recent.len() as u64;
        assert!(count <= 2 * MIB / PIECE_BYTES_MIN + 1, "{count}");
    }
}
