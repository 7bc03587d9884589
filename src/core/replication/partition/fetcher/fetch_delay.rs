//! After a small fetch response, a follower delays its next fetch until it has flushed the
//! response's records. The fetch then carries the flushed offsets, which saves a separate call to
//! report them. The records of one such response are called a *commit group*, or *group*.
//!
//! A follower's *changes* are updates of partitions in its fetch session that it has yet to send to
//! the leader.

use crate::limits::REPLICA_PIPELINE_DEPTH;
use purlin_base::types::{Offset, PartitionId};
use purlin_rpc::limits::SMALL_GROUP_BYTES_MAX;
use rustc_hash::FxHashMap;

/// The longest delay of a fetch, in milliseconds, if the follower has other changes for the leader.
const REPLICA_PAIRING_MS_MAX: i64 = 3;
/// The longest delay of a fetch, in milliseconds, without other changes. Other fetches go on
/// meanwhile.
pub(crate) const REPLICA_GROUP_MS_MAX: i64 = 50;
/// The most small commit groups in flight. With more, the follower would only flush the same
/// records in more and smaller pieces.
const REPLICA_SMALL_GROUPS_MAX: usize = 2;

/// For each partition, the offset up to which it must be flushed before the group ends.
pub(super) type AwaitedFlushes = FxHashMap<PartitionId, Offset>;

/// The records of one small response, whose flush the next fetch waits for.
#[derive(Debug)]
struct CommitGroup {
    awaited: AwaitedFlushes,
    /// When the response arrived.
    since_ms: i64,
    /// How long after that the group ends, even if it is not flushed.
    wait_ms: i64,
}

/// Decides when the next fetch of a session may be sent.
#[derive(Debug, Default)]
pub(super) struct FetchDelay {
    /// There is one group for each fetch that is held back.
    groups: Vec<CommitGroup>,
    /// The emptied map of a group that has ended, which is kept for reuse.
    spare_map: AwaitedFlushes,
    /// Record bytes of the last response.
    bytes: usize,
    /// Whether a group has ended since the last request.
    has_ended: bool,
}

impl FetchDelay {
    /// Whether a response of this size delays the next fetch. A larger one is bulk traffic, where
    /// the next transfer should overlap the flush.
    pub(super) fn delays(bytes: usize) -> bool {
        bytes <= SMALL_GROUP_BYTES_MAX
    }

    /// An empty map for [`Self::begin`].
    pub(super) fn awaited(&mut self) -> AwaitedFlushes {
        std::mem::take(&mut self.spare_map)
    }

    /// Notes a response with this many record bytes. A small one begins a group that waits for the
    /// `awaited` flushes, and a large one ends all groups.
    pub(super) fn begin(&mut self, now_ms: i64, bytes: usize, awaited: AwaitedFlushes) {
        self.bytes = bytes;
        if !Self::delays(bytes) {
            self.groups.clear();
        } else if !awaited.is_empty() {
            self.groups.push(CommitGroup {
                awaited,
                since_ms: now_ms,
                wait_ms: REPLICA_GROUP_MS_MAX,
            });
        } else {
            self.spare_map = awaited;
        }
    }

    /// Notes that a partition is flushed up to `flushed`, so that groups stop waiting for it.
    pub(super) fn flushed(&mut self, key: PartitionId, flushed: Offset) {
        for group in &mut self.groups {
            if group.awaited.get(&key).is_some_and(|end| *end <= flushed) {
                group.awaited.remove(&key);
            }
        }
    }

    /// Shortens the delay, because the follower has changes that must not wait for a slow flush.
    pub(super) fn shorten_delay(&mut self) {
        self.groups.iter_mut().for_each(|group| group.wait_ms = REPLICA_PAIRING_MS_MAX);
    }

    /// Ends the groups that are flushed or overdue.
    pub(super) fn advance(&mut self, now_ms: i64) {
        let is_over = |group: &mut CommitGroup| {
            group.awaited.is_empty() || now_ms >= group.since_ms + group.wait_ms
        };
        for group in self.groups.extract_if(.., is_over) {
            (self.spare_map, self.has_ended) = (group.awaited, true);
            self.spare_map.clear();
        }
    }

    /// Whether the session has a use for one more fetch. An idle session needs only one fetch in
    /// flight.
    pub(super) fn has_capacity(&self, in_flight: usize) -> bool {
        let depth = match self.bytes {
            0 if self.groups.is_empty() => 1,
            bytes if Self::delays(bytes) => REPLICA_SMALL_GROUPS_MAX,
            _ => REPLICA_PIPELINE_DEPTH,
        };
        in_flight + self.groups.len() < depth
    }

    /// Whether changed partitions should wait for the end of a group.
    pub(super) fn delays_changes(&self) -> bool {
        !self.groups.is_empty() && !self.has_ended
    }

    /// Notes that a fetch was sent.
    pub(super) fn sent(&mut self) {
        self.has_ended = false;
    }

    /// When the next group ends at the latest.
    pub(super) fn delayed_until_ms(&self) -> Option<i64> {
        self.groups.iter().map(|group| group.since_ms + group.wait_ms).min()
    }
}
