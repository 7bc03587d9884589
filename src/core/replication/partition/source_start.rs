//! The log start of a mirrored partition's source, which limits the retention of the copy.

use purlin_base::types::Offset;
use std::sync::atomic::{AtomicI64, Ordering};

/// The log start of a copy's source. It is not stored, so a copy keeps all its records until its
/// leader has heard from the source.
#[derive(Debug, Default)]
pub struct SourceStart(AtomicI64);

impl SourceStart {
    /// The source has deleted the records below this offset.
    pub fn offset(&self) -> Offset {
        Offset(self.0.load(Ordering::Relaxed))
    }

    pub fn set_offset(&self, offset: Offset) {
        self.0.store(offset.0, Ordering::Relaxed);
    }
}
