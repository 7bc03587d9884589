//! Whether a follower still hears from its leader.
//!
//! The ISR does not always show that. An idle follower stays in the ISR when it is cut off, perhaps
//! without the last high watermark, and a node whose disk hangs may not learn that it was removed
//! from the ISR.
//!
//! Invariant: nothing here takes the lock of a partition or a fetcher, which a hung disk can hold.

use crate::limits::REPLICA_FETCH_WAIT_MS;
use purlin_base::env::sync::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// Milliseconds without a response after which a leader counts as silent.
const SILENCE_MS: i64 = 10_000;

// An idle leader responds only when the fetch times out, so the silence must span many fetches.
const _: () = assert!(SILENCE_MS >= 10 * REPLICA_FETCH_WAIT_MS as i64);

/// When a fetcher last got a response. All its partitions share it, so idle ones cost nothing.
#[derive(Debug, Default)]
pub(super) struct LastResponse {
    responded_ms: AtomicI64,
}

impl LastResponse {
    /// Records that the leader has just responded.
    pub(super) fn renew(&self, now_ms: i64) {
        self.responded_ms.store(now_ms, Ordering::Relaxed);
    }

    fn is_stale(&self, now_ms: i64) -> bool {
        now_ms - self.responded_ms.load(Ordering::Relaxed) > SILENCE_MS
    }
}

/// The `LastResponse` of the fetcher to which a partition was last assigned.
#[derive(Debug, Default)]
pub(super) struct LeaderContact(Mutex<Option<Arc<LastResponse>>>);

impl LeaderContact {
    pub(super) fn set(&self, contact: &Arc<LastResponse>) {
        *self.0.lock() = Some(Arc::clone(contact));
    }

    /// Whether the leader has not responded for more than `SILENCE_MS`.
    pub(super) fn is_silent(&self, now_ms: i64) -> bool {
        self.0.lock().as_ref().is_some_and(|contact| contact.is_stale(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_silent_from_long_after_its_last_response_until_its_next() {
        let leader_contact = LeaderContact::default();
        assert!(!leader_contact.is_silent(60_000), "it has never followed");
        let contact = Arc::new(LastResponse::default());
        contact.renew(60_000);
        leader_contact.set(&contact);
        assert!(!leader_contact.is_silent(60_000 + SILENCE_MS));
        assert!(leader_contact.is_silent(60_001 + SILENCE_MS));
        contact.renew(90_000);
        assert!(!leader_contact.is_silent(90_000));
    }
}
