//! The log start of the upstream partition, which is the one in another cluster that a mirrored
//! partition copies. Retention in the copy deletes no records from that offset on.

use purlin_base::types::Offset;
use std::sync::atomic::{AtomicI64, Ordering};

/// The log start of the upstream partition that this one copies. The offset is kept only in memory,
/// and begins at 0. So retention deletes none of the copy's records until the copy's leader has
/// learnt the real offset.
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
