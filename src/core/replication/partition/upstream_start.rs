//! The log start of the upstream partition, which is the one in another cluster that a mirrored
//! partition copies. Retention in the copy deletes no records from that offset on.

use purlin_base::types::Offset;
use std::sync::atomic::{AtomicI64, Ordering};

/// The log start of the upstream partition that this one copies. It is not stored, so a copy keeps
/// all its records until its leader has learnt this offset.
#[derive(Debug, Default)]
pub struct UpstreamStart(AtomicI64);

impl UpstreamStart {
    /// The upstream partition has deleted the records below this offset.
    pub fn offset(&self) -> Offset {
        Offset(self.0.load(Ordering::Relaxed))
    }

    pub fn set_offset(&self, offset: Offset) {
        self.0.store(offset.0, Ordering::Relaxed);
    }
}
