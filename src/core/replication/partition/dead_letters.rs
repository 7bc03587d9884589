//! The offset from which share groups still need a partition's dead letters.
//!
//! Dead letters are the records that a share group has given up on and written to a dead-letter
//! topic. The writer of a dead letter may search that topic for it, to avoid writing it twice.
//! Retention and compaction therefore keep the letters from this offset on.

use purlin_base::types::Offset;
use std::sync::atomic::{AtomicI64, Ordering};

/// The offset below which no dead letter is needed. It is not stored on disk and starts at 0, so a
/// replica that has just opened keeps all its dead letters.
#[derive(Debug, Default)]
pub struct DeadLetterBound(AtomicI64);

impl DeadLetterBound {
    /// No share group will search for a dead letter below this offset.
    pub fn offset(&self) -> Offset {
        Offset(self.0.load(Ordering::Relaxed))
    }

    pub fn set_offset(&self, offset: Offset) {
        self.0.store(offset.0, Ordering::Relaxed);
    }
}
