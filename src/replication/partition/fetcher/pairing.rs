//! Delays the fetch after a small response until its records are flushed. The fetch then carries the
//! flushed offsets, which saves the report call and its response.

use super::core::Key;
use crate::limits::{REPLICA_PAIRING_BYTES_MAX, REPLICA_PAIRING_MS_MAX};
use crate::types::Offset;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Pairing {
    /// The offset that each partition has yet to flush.
    awaited: BTreeMap<Key, Offset>,
    until_ms: i64,
}

impl Pairing {
    /// Takes a response with this many record bytes. A large one is bulk traffic, where the next
    /// transfer should overlap the flush.
    pub(super) fn begin(&mut self, now_ms: i64, bytes: usize, awaited: BTreeMap<Key, Offset>) {
        if bytes > REPLICA_PAIRING_BYTES_MAX {
            self.awaited.clear();
        } else if self.until_ms(now_ms).is_none() {
            (self.awaited, self.until_ms) = (awaited, now_ms + REPLICA_PAIRING_MS_MAX);
        }
    }

    pub(super) fn flushed(&mut self, key: Key, flushed: Offset) {
        if self.awaited.get(&key).is_some_and(|end| *end <= flushed) {
            self.awaited.remove(&key);
        }
    }

    /// When the delay ends at the latest, if calls are delayed at `now_ms`.
    pub(super) fn until_ms(&mut self, now_ms: i64) -> Option<i64> {
        if now_ms >= self.until_ms {
            self.awaited.clear();
        }
        self.pending()
    }

    /// As [`Self::until_ms`] at the time of its last call.
    pub(super) fn pending(&self) -> Option<i64> {
        (!self.awaited.is_empty()).then_some(self.until_ms)
    }
}
