//! The disk space and memory that a partition can be made to give back.

use super::Partition;
use purlin_storage::Log;

/// Frees disk space and memory that a replica holds.
#[derive(Debug)]
pub struct Holdings<'a>(&'a Partition);

impl Partition {
    /// Gives access to the disk space and memory that this replica can give back.
    #[must_use]
    pub fn holdings(&self) -> Holdings<'_> {
        Holdings(self)
    }
}

impl Holdings<'_> {
    /// Gives back disk space that the log has reserved and not used. May wait for the disk.
    pub fn release_unused(&self) {
        if let Some(Err(error)) = self.0.lock().log.as_mut().map(Log::release_unused) {
            purlin_base::debug!(partition = %self.0.name, %error, "reserved space was not given back");
        }
    }

    /// Makes the producer state take less memory, without forgetting any producer.
    pub fn pack_producers(&self) {
        if let Some(log) = &mut self.0.lock().log {
            log.producer_state_mut().pack();
        }
    }

    /// Expires idempotency keys. Returns how many are left, and whether new ones were being
    /// refused.
    pub fn expire_keys(&self, lifetime_ms: i64) -> (usize, bool) {
        self.0.lock().log.as_mut().map_or((0, false), |log| log.expire_keys(lifetime_ms))
    }

    /// Expires the producers that have been idle for `idle_ms`.
    pub fn forget_producers(&self, idle_ms: i64) {
        let mut inner = self.0.lock();
        let high_watermark = inner.replica.high_watermark();
        if let Some(log) = &mut inner.log {
            log.forget_producers(idle_ms, high_watermark);
        }
    }
}
