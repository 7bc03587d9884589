//! Keeps the cleaner from changing what a restore point is about to copy.

use super::{Error, Partition};
use crate::types::LeaderEpoch;
use crate::types::point::Cut;
use std::sync::{Arc, PoisonError};

/// While it exists, no round of compaction begins, so no record after the cut replaces one before
/// it. A partition has one at a time.
#[derive(Debug)]
pub struct Hold {
    _alive: Arc<()>,
}

impl Partition {
    /// The leader's offsets now.
    #[doc(hidden)]
    pub fn cut(&self, epoch: LeaderEpoch, holds: bool) -> Result<(Cut, Option<Hold>), Error> {
        let inner = self.lock();
        let log = inner.led_log(epoch)?;
        if !inner.replica.knows_high_watermark() {
            return Err(Error::OffsetNotAvailable);
        }
        let (start, end) = (inner.log_start(log), inner.replica.high_watermark());
        let cut = Cut { start, stable: log.last_stable_offset(end), end };
        // Under the log's lock, so a round that misses it has read an earlier stable offset.
        let hold = holds.then(|| {
            let alive = Arc::new(());
            *self.tiers.hold.lock().unwrap_or_else(PoisonError::into_inner) =
                Arc::downgrade(&alive);
            Hold { _alive: alive }
        });
        Ok((cut, hold))
    }

    pub(super) fn is_held(&self) -> bool {
        self.tiers.hold.lock().unwrap_or_else(PoisonError::into_inner).strong_count() > 0
    }
}
