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
use purlin_storage::{ReadAheadPiece, ReadPlan};
use tokio::sync::oneshot;

/// Milliseconds for which a piece that was read ahead waits for its reader.
pub(super) const READ_AHEAD_MS_MAX: u64 = 2_000;

/// Detects sequential reads of a partition's old records, and holds the piece that is next.
#[derive(Debug, Default)]
pub(super) struct ReadAhead(Mutex<ReadAheadState>);

#[derive(Debug, Default)]
struct ReadAheadState {
    /// Where the last read from the disk ended.
    last_read_end: Option<Offset>,
    pending: Option<PendingRead>,
}

/// A piece that is being read ahead, or has been.
#[derive(Debug)]
struct PendingRead {
    /// The offset at which the piece begins.
    from: Offset,
    piece: oneshot::Receiver<ReadAheadPiece>,
}

impl ReadAhead {
    /// Waits for the piece that is read ahead for this plan, if there is one.
    pub(super) async fn take(&self, plan: &ReadPlan) -> Option<Bytes> {
        let pending = self.0.lock().pending.take_if(|pending| pending.from == plan.from())?;
        plan.take(pending.piece.await.ok()?)
    }

    /// Whether a piece was read ahead for this plan.
    pub(super) fn has_pending(&self, plan: &ReadPlan) -> bool {
        self.0.lock().pending.as_ref().is_some_and(|pending| pending.from == plan.from())
    }

    /// Notes where a read began and ended. Returns whether it continued the previous read.
    pub(super) fn note_read(&self, from: Offset, next: Offset) -> bool {
        self.0.lock().last_read_end.replace(next) == Some(from)
    }

    /// Notes that the piece at `from` is being read.
    pub(super) fn set_pending(&self, from: Offset, piece: oneshot::Receiver<ReadAheadPiece>) {
        self.0.lock().pending = Some(PendingRead { from, piece });
    }

    /// Drops the pending piece, if it begins at `from`.
    pub(super) fn discard(&self, from: Offset) {
        // The piece is bound to a name, so that it is freed after the lock is released.
        let discarded = self.0.lock().pending.take_if(|pending| pending.from == from);
        drop(discarded);
    }
}
