//! The disk space and memory that a partition can be made to give back.

use super::{Error, Partition};
use purlin_storage::{Log, RemovedSegment};

/// Frees disk space and memory that a replica holds.
#[derive(Debug)]
pub struct Reclaim<'a>(&'a Partition);

impl Partition {
    /// Gives access to the disk space and memory that this replica can give back.
    #[must_use]
    pub fn reclaim(&self) -> Reclaim<'_> {
        Reclaim(self)
    }
}

impl Reclaim<'_> {
    /// Gives back disk space that the log has reserved and not used. May wait for the disk.
    pub fn free_preallocated_space(&self) {
        if let Some(Err(error)) = self.0.lock().log.as_mut().map(Log::free_preallocated_space) {
            purlin_base::debug!(partition = %self.0.name, %error, "reserved space was not given back");
        }
    }

    /// Makes the producer state take less memory, without forgetting any producer.
    pub fn pack_producers(&self) {
        if let Some(log) = &mut self.0.lock().log {
            log.producer_state_mut().pack();
        }
    }

    /// Expires idempotency keys, by which HTTP writes are deduplicated. Returns how many keys are
    /// left, and whether new keys were being refused.
    pub fn expire_keys(&self, lifetime_ms: i64) -> (usize, bool) {
        self.0
            .lock()
            .log
            .as_mut()
            .map_or((0, false), |log| log.producer_expiry().expire_keys(lifetime_ms))
    }

    /// Expires the producers that have been idle for `idle_ms`.
    pub fn forget_producers(&self, idle_ms: i64) {
        let mut inner = self.0.lock();
        let high_watermark = inner.replica.high_watermark();
        if let Some(log) = &mut inner.log {
            log.producer_expiry().expire_producers(idle_ms, high_watermark);
        }
    }

    /// Removes the segments below the log start, and forgets expired producers. May wait for the
    /// disk.
    ///
    /// # Errors
    /// [`Error::Storage`] and [`Error::Corrupt`]; the replica is stopped if a write or a
    /// removal failed.
    pub fn remove_deleted(&self) -> Result<Vec<RemovedSegment>, Error> {
        let now = self.0.clock.now();
        let mut inner = self.0.lock();
        if inner.condition.failure().is_some() {
            return Ok(Vec::new());
        }
        let high_watermark = inner.replica.high_watermark();
        let Some(log) = inner.log.as_mut() else { return Ok(Vec::new()) };
        let before = log.log_start_offset();
        let result = log.remove_deleted(now, high_watermark).map_err(Error::from);
        let start = log.log_start_offset();
        if result.is_err() {
            // A failed read may succeed later. A failed write or removal has failed the log, which
            // stops the replica.
            inner.fail_if_log_failed();
        } else if start != before {
            inner.note_log_start_raised(start);
        }
        self.0.release(inner);
        if result.as_ref().is_ok_and(|removed| !removed.is_empty()) {
            self.0.notices.log_start_moved(&self.0.name);
        }
        result
    }
}
