//! Tracks the recovery point in the node's checkpoint files: the offset below which they say that a
//! log is on disk. This module does no I/O.
//!
//! Invariant: a log is truncated below that offset only after the files have recorded a lower one.
//! Otherwise, after a power loss during the truncation, the log would end below its recovery point,
//! which looks like a loss of flushed records.

use purlin_base::types::Offset;

/// The checkpointed recovery point, and the truncation that waits for it to be lowered.
#[derive(Debug)]
pub(super) struct StoredRecoveryPoint {
    /// The recovery point that the newest checkpoint file may hold.
    checkpointed: Offset,
    /// Where the log is about to be truncated.
    truncation: Option<Offset>,
}

impl StoredRecoveryPoint {
    pub(super) fn new(checkpointed: Offset) -> Self {
        Self { checkpointed, truncation: None }
    }

    /// The offset that the next checkpoint may record. `recovery_point` is `None` if the log is
    /// closed.
    pub(super) fn next_checkpoint(&self, recovery_point: Option<Offset>) -> Offset {
        let point = recovery_point.unwrap_or(self.checkpointed);
        self.truncation.map_or(point, |to| to.min(point))
    }

    pub(super) fn note_checkpoint(&mut self, recovery_point: Offset) {
        self.checkpointed = recovery_point;
    }

    /// Whether the checkpointed recovery point is above `offset`.
    pub(super) fn exceeds(&self, offset: Offset) -> bool {
        offset < self.checkpointed
    }

    /// Whether a truncation to `to` must first be announced with `announce_truncation`, which makes
    /// the next checkpoint record a recovery point of at most `to`.
    pub(super) fn must_announce_truncation(&self, to: Offset) -> bool {
        self.exceeds(to) && self.truncation.is_none_or(|announced| to < announced)
    }

    pub(super) fn announce_truncation(&mut self, to: Offset) {
        self.truncation = Some(to);
    }

    /// Forgets the announced truncation, once it is done or no longer needed.
    pub(super) fn end_truncation(&mut self) {
        self.truncation = None;
    }
}
