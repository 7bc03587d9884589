//! Expires a log's idempotency keys and idle producers, to bound the memory of its producer state.
//!
//! An idempotency key is a client's identifier for one batch, by which a retry is recognised.

use super::log::Log;
use crate::directory::log_dir::LogDir;
use crate::state::producers::Producers;
use purlin_base::types::Offset;

/// Applies the node's limits and clock to one log's producer state.
#[derive(Debug)]
pub struct ProducerExpiry<'a> {
    dir: &'a LogDir,
    producers: &'a mut Producers,
}

impl Log {
    /// Gives access to the expiry of this log's idempotency keys and producers.
    pub fn producer_expiry(&mut self) -> ProducerExpiry<'_> {
        ProducerExpiry { dir: &self.dir, producers: &mut self.producers }
    }
}

impl ProducerExpiry<'_> {
    /// Expires idempotency keys. Returns how many are left, and whether the log had reached its
    /// limit of keys before the call, so that it refused new ones.
    pub fn expire_keys(&mut self, lifetime_ms: i64) -> (usize, bool) {
        let keys = &mut self.producers.keys;
        let count_max = self.dir.shared.keys_max();
        let was_full = keys.is_full(count_max);
        if keys.count() > 0
            && let Some(now) = self.dir.clock.expiry_time(self.dir.clock.now())
        {
            keys.expire(now, lifetime_ms, count_max);
        }
        (keys.count(), was_full)
    }

    /// Expires the producers that have been idle for `idle_ms`, ahead of their usual time.
    pub fn expire_producers(&mut self, idle_ms: i64, high_watermark: Offset) {
        if let Some(now) = self.dir.clock.expiry_time(self.dir.clock.now()) {
            self.producers.expire(now, idle_ms, high_watermark);
        }
    }
}
