//! Delays the fetch after a small response until its records, a commit group, are flushed. The fetch then
//! carries the flushed offsets, which saves the report call and its response.

use super::core::Key;
use crate::limits::{
    REPLICA_GROUP_MS_MAX, REPLICA_PAIRING_BYTES_MAX, REPLICA_PAIRING_MS_MAX,
    REPLICA_PIPELINE_DEPTH, REPLICA_SMALL_GROUPS_MAX, REPLICA_WIDE_GROUP_PARTITIONS_MIN,
};
use crate::types::Offset;
use rustc_hash::FxHashMap;

/// The offset that each partition has yet to flush.
pub(super) type Awaited = FxHashMap<Key, Offset>;

#[derive(Debug)]
struct Group {
    awaited: Awaited,
    since_ms: i64,
    wait_ms: i64,
}

#[derive(Debug, Default)]
pub(super) struct Pairing {
    /// One for each fetch that is held back.
    groups: Vec<Group>,
    /// The empty map of a group that has ended.
    spare: Awaited,
    /// Record bytes of the last response.
    bytes: usize,
    /// One bit for each of the last groups, set if it was wide. Two groups in flight split the
    /// load, so the last alone would look narrow.
    were_wide: u8,
    /// Whether a group has ended since the last request.
    has_ended: bool,
}

impl Pairing {
    /// A larger response is bulk traffic, where the next transfer should overlap the flush.
    pub(super) fn delays(bytes: usize) -> bool {
        bytes <= REPLICA_PAIRING_BYTES_MAX
    }

    /// An empty map for [`Self::begin`].
    pub(super) fn awaited(&mut self) -> Awaited {
        std::mem::take(&mut self.spare)
    }

    /// Takes a response with this many record bytes.
    pub(super) fn begin(
        &mut self,
        now_ms: i64,
        bytes: usize,
        awaited: Awaited,
        is_pipelined: bool,
    ) {
        self.bytes = bytes;
        if bytes > 0 && Self::delays(bytes) {
            let is_wide = awaited.len() >= REPLICA_WIDE_GROUP_PARTITIONS_MIN;
            self.were_wide = self.were_wide << 1 | u8::from(is_wide);
        }
        if !Self::delays(bytes) {
            self.groups.clear();
        } else if !awaited.is_empty() {
            let wait_ms = if is_pipelined { REPLICA_GROUP_MS_MAX } else { REPLICA_PAIRING_MS_MAX };
            self.groups.push(Group { awaited, since_ms: now_ms, wait_ms });
        } else {
            self.spare = awaited;
        }
    }

    pub(super) fn flushed(&mut self, key: Key, flushed: Offset) {
        for group in &mut self.groups {
            if group.awaited.get(&key).is_some_and(|end| *end <= flushed) {
                group.awaited.remove(&key);
            }
        }
    }

    /// Something has to be told, which must not wait for a slow flush.
    pub(super) fn hurry(&mut self) {
        self.groups.iter_mut().for_each(|it| it.wait_ms = REPLICA_PAIRING_MS_MAX);
    }

    /// Ends the groups that are flushed or overdue.
    pub(super) fn advance(&mut self, now_ms: i64) {
        let is_over = |it: &mut Group| it.awaited.is_empty() || now_ms >= it.since_ms + it.wait_ms;
        for group in self.groups.extract_if(.., is_over) {
            (self.spare, self.has_ended) = (group.awaited, true);
            self.spare.clear();
        }
    }

    /// Whether a pipelined session has a use for one more fetch. An idle one needs only one.
    pub(super) fn has_room(&self, open: usize) -> bool {
        let width = match self.bytes {
            0 if self.groups.is_empty() => 1,
            bytes if !Self::delays(bytes) => REPLICA_PIPELINE_DEPTH,
            _ if self.were_wide != 0 => 1,
            _ => REPLICA_SMALL_GROUPS_MAX,
        };
        open + self.groups.len() < width
    }

    /// Whether news should wait for the end of a group.
    pub(super) fn holds_news(&self) -> bool {
        !self.groups.is_empty() && !self.has_ended
    }

    pub(super) fn sent(&mut self) {
        self.has_ended = false;
    }

    /// When the next group ends at the latest.
    pub(super) fn pending(&self) -> Option<i64> {
        self.groups.iter().map(|it| it.since_ms + it.wait_ms).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{PartitionIndex, TopicId};

    #[test]
    fn groups_travel_alone_until_eight_in_a_row_were_narrow() {
        let mut pairing = Pairing::default();
        let mut has_company = |partitions| {
            let keys = (0..partitions).map(|index| (TopicId::ZERO, PartitionIndex(index)));
            pairing.begin(0, 1_000, keys.clone().map(|key| (key, Offset(1))).collect(), true);
            let has_company = pairing.has_room(0);
            keys.for_each(|key| pairing.flushed(key, Offset(1)));
            pairing.advance(0);
            assert!(pairing.has_room(0));
            has_company
        };
        assert_eq!([3, 4].map(&mut has_company), [true, false]);
        assert_eq!((1..20).find(|_| has_company(1)), Some(8));
    }
}
