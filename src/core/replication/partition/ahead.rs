//! Read-ahead for sequential readers of old records: the next piece of the log is read from disk
//! while the previous one is being sent.
//!
//! Invariants:
//! - Nothing is read ahead unless a read began where the previous one ended.
//! - Nothing is read ahead that the reader can stream from the page cache.
//! - A piece that is not requested is dropped after [`READ_AHEAD_MS_MAX`].
//!
//! Reading ahead never makes a read fail, and never changes what it returns.

use bytes::Bytes;
use purlin_base::env::sync::Mutex;
use purlin_base::types::Offset;
use purlin_storage::{Piece, ReadPlan};
use tokio::sync::oneshot;

/// Milliseconds for which a piece that was read ahead waits for its reader.
pub(super) const READ_AHEAD_MS_MAX: u64 = 2_000;

/// Detects sequential reads of a partition's old records, and holds the piece that is next.
#[derive(Debug, Default)]
pub(super) struct Ahead(Mutex<Slot>);

#[derive(Debug, Default)]
struct Slot {
    /// Where the last read from the disk ended.
    ended: Option<Offset>,
    expected: Option<Expected>,
}

/// A piece that is being read ahead, or has been.
#[derive(Debug)]
struct Expected {
    from: Offset,
    piece: oneshot::Receiver<Piece>,
}

impl Ahead {
    /// Waits for the piece that is read ahead for this plan, if there is one.
    pub(super) async fn take(&self, plan: &ReadPlan) -> Option<Bytes> {
        let expected = self.0.lock().expected.take_if(|one| one.from == plan.from())?;
        plan.take(expected.piece.await.ok()?)
    }

    /// Whether something was read ahead for this plan.
    pub(super) fn expects(&self, plan: &ReadPlan) -> bool {
        self.0.lock().expected.as_ref().is_some_and(|expected| expected.from == plan.from())
    }

    /// Notes where a read began and ended. Returns whether it continued the previous read.
    pub(super) fn note_read(&self, from: Offset, next: Offset) -> bool {
        self.0.lock().ended.replace(next) == Some(from)
    }

    /// Notes that the piece at `from` is being read.
    pub(super) fn set_expected(&self, from: Offset, piece: oneshot::Receiver<Piece>) {
        self.0.lock().expected = Some(Expected { from, piece });
    }

    pub(super) fn forget(&self, from: Offset) {
        // The piece is bound to a name, so that it is freed after the lock is released.
        let forgotten = self.0.lock().expected.take_if(|one| one.from == from);
        drop(forgotten);
    }
}
