//! Times how long a record has waited for a group whose offset does not move.
//!
//! The record's timestamp cannot tell that, because a producer may set any. Nor can the time of the
//! last commit, because a consumer of an idle topic commits nothing. So the clock starts when a
//! record is first seen to wait, and again whenever the offset or its owner changes.

use purlin_admin_api::lag::Wait;
use purlin_base::protocol::Str;
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// A shorter wait is never a stall. It spans several automatic commits, which come every 5 s.
const STALL_MS_MIN: i64 = 30_000;
/// A longer wait is always a stall, however rarely the consumer commits.
const STALL_MS_MAX: i64 = 10 * 60_000;

/// A group's place in one partition, at one observation.
#[derive(Debug)]
pub(super) struct Place {
    pub(super) offset: Offset,
    /// The member that owns the partition, if any.
    pub(super) owner: Option<Str>,
    /// If a record waits, whether an open transaction holds it back.
    pub(super) is_held: Option<bool>,
}

#[derive(Debug)]
struct Entry {
    place: Place,
    /// When the waiting record was first seen, on the monotonic clock.
    since_ms: Option<i64>,
    /// The length of the last wait that this owner ended with a commit.
    last_wait_ms: i64,
}

impl Entry {
    fn wait(&self, now_ms: i64) -> Option<Wait> {
        let ms = now_ms - self.since_ms?;
        let is_stalled = ms >= (2 * self.last_wait_ms).clamp(STALL_MS_MIN, STALL_MS_MAX);
        Some(Wait { ms, is_stalled, is_held: self.place.is_held? })
    }
}

/// The waits of one shard, by group and partition.
#[derive(Debug, Default)]
pub(super) struct Waits(BTreeMap<(Str, PartitionId), Entry>);

impl Waits {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Adds an observation to these waits, which replace the `earlier` ones. Returns whether it had
    /// to be stored.
    pub(super) fn observe(
        &mut self,
        earlier: &Self,
        now_ms: i64,
        key: (Str, PartitionId),
        place: Place,
    ) -> bool {
        let mut since_ms = now_ms;
        let mut last_wait_ms = 0;
        if let Some(old) = earlier.0.get(&key).filter(|old| old.place.owner == place.owner) {
            last_wait_ms = old.last_wait_ms;
            match old.since_ms {
                // The time for which a transaction held the record back is not the consumer's.
                Some(_) if old.place.is_held == Some(true) && place.is_held != Some(true) => {}
                Some(old_since_ms) if old.place.offset == place.offset => since_ms = old_since_ms,
                Some(old_since_ms) if old.place.is_held == Some(false) => {
                    last_wait_ms = now_ms - old_since_ms;
                }
                _ => {}
            }
        }
        let since_ms = place.is_held.map(|_| since_ms);
        let is_needed = since_ms.is_some() || 2 * last_wait_ms > STALL_MS_MIN;
        if is_needed {
            self.0.insert(key, Entry { place, since_ms, last_wait_ms });
        }
        is_needed
    }

    /// The wait of a group that stands at `offset` now.
    pub(super) fn get(
        &self,
        now_ms: i64,
        key: &(Str, PartitionId),
        offset: Offset,
    ) -> Option<Wait> {
        self.0.get(key).filter(|entry| entry.place.offset == offset)?.wait(now_ms)
    }

    /// Whether a member has stalled in a partition in which it could have read on.
    pub(super) fn has_stalled(&self, now_ms: i64, group: &Str, member: &str) -> bool {
        let first = (group.clone(), PartitionId::new(TopicId::ZERO, PartitionIndex(0)));
        self.0
            .range(first..)
            .take_while(|((name, _), _)| name == group)
            .filter(|(_, entry)| entry.place.owner.as_deref() == Some(member))
            .filter_map(|(_, entry)| entry.wait(now_ms))
            .any(|wait| wait.is_stalled && !wait.is_held)
    }
}
