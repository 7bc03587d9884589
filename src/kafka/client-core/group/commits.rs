//! Tracks which offsets the application has processed, and which are committed, for a member of a
//! consumer group. It does no I/O. A mark is the offset up to which the application has processed a
//! partition, and so the offset to commit there.
//!
//! Invariants:
//! - One commit is open at a time, so that an older one never overtakes a newer.
//! - A partition that this member has given up is in no later commit, not even a retry. Its new
//!   owner may have got further, and the coordinator would accept the older offset.

use crate::Error;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The offset up to which the application has processed a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProcessedOffset {
    /// The topic's name.
    pub(super) topic: Arc<str>,
    /// The next offset to be read.
    pub(super) offset: Offset,
    /// Epoch of the leader that appended the record before `offset`, if that is known.
    pub(super) leader_epoch: LeaderEpoch,
}

/// The processed offset, or mark, of each partition.
pub(super) type ProcessedOffsets = BTreeMap<PartitionId, ProcessedOffset>;

/// One member's marks, and the progress of committing them.
#[derive(Debug, Default)]
pub(super) struct Commits {
    /// The committed offsets, as far as this member knows.
    committed: BTreeMap<PartitionId, Offset>,
    /// The marks that are not committed yet.
    pending: ProcessedOffsets,
    /// The marks of the commit in flight that the coordinator has not accepted yet.
    in_flight: ProcessedOffsets,
    /// Whether this member gave up a partition of the commit in flight before the coordinator
    /// accepted its offset.
    is_partial: bool,
    /// Commits are numbered. These are the highest numbers that were requested, begun and ended.
    requested: u64,
    begun: u64,
    ended: u64,
    /// The error of the last commit, if it failed.
    last_error: Option<Error>,
    /// When the next periodic commit is due.
    next_periodic_ms: u64,
}

impl Commits {
    /// Starts to track a newly assigned partition, with its committed offset.
    pub(super) fn track(&mut self, partition: PartitionId, committed: Option<Offset>) {
        self.pending.remove(&partition);
        match committed {
            Some(offset) => self.committed.insert(partition, offset),
            None => self.committed.remove(&partition),
        };
    }

    /// Notes that everything before the mark is processed.
    pub(super) fn mark(&mut self, partition: PartitionId, mark: ProcessedOffset) {
        if self.committed.get(&partition) == Some(&mark.offset) {
            self.pending.remove(&partition);
        } else {
            self.pending.insert(partition, mark);
        }
    }

    /// Whether a partition is marked or committed at exactly `offset`.
    pub(super) fn is_marked(&self, partition: PartitionId, offset: Offset) -> bool {
        let pending = self.pending.get(&partition).map(|mark| mark.offset);
        pending.or_else(|| self.committed.get(&partition).copied()) == Some(offset)
    }

    /// Forgets partitions that this member no longer owns.
    pub(super) fn forget(&mut self, partitions: &BTreeSet<PartitionId>) {
        self.pending.retain(|partition, _| !partitions.contains(partition));
        self.committed.retain(|partition, _| !partitions.contains(partition));
        self.is_partial |= self.in_flight.keys().any(|partition| partitions.contains(partition));
        self.in_flight.retain(|partition, _| !partitions.contains(partition));
    }

    /// Requests a commit of all marks so far, and returns its number.
    pub(super) fn request(&mut self) -> u64 {
        self.requested = self.begun + 1;
        self.requested
    }

    /// The outcome of the latest commit, once the one with this number has ended.
    pub(super) fn outcome(&self, number: u64) -> Option<Result<(), Error>> {
        (self.ended >= number).then(|| self.last_error.clone().map_or(Ok(()), Err))
    }

    /// When [`Self::begin`] should be called again. `None` while a commit is in flight, or none is
    /// due.
    pub(super) fn due_ms(&self, interval_ms: Option<u64>) -> Option<u64> {
        if self.begun > self.ended {
            return None;
        }
        if self.requested > self.begun {
            return Some(0);
        }
        interval_ms.filter(|_| !self.pending.is_empty()).map(|_| self.next_periodic_ms)
    }

    /// Begins a commit if one is due, and returns whether it did. If so, [`Self::end`] must follow.
    pub(super) fn begin(&mut self, now_ms: u64, interval_ms: Option<u64>) -> bool {
        if self.due_ms(interval_ms).is_none_or(|due| now_ms < due) {
            return false;
        }
        self.begun += 1;
        self.next_periodic_ms = now_ms + interval_ms.unwrap_or(0);
        self.in_flight.clone_from(&self.pending);
        self.is_partial = false;
        true
    }

    /// The marks of the commit in flight that the coordinator has not accepted yet.
    pub(super) fn in_flight(&self) -> &ProcessedOffsets {
        &self.in_flight
    }

    /// Whether the commit in flight has lost partitions to other members.
    pub(super) fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Notes that the coordinator has accepted a partition of the commit in flight.
    pub(super) fn on_accepted(&mut self, partition: PartitionId) {
        let Some(mark) = self.in_flight.remove(&partition) else { return };
        // The pending mark stays if the application has moved it since this commit began.
        if self.pending.get(&partition) == Some(&mark) {
            self.pending.remove(&partition);
        }
        self.committed.insert(partition, mark.offset);
    }

    /// Records the outcome of the commit in flight.
    pub(super) fn end(&mut self, outcome: Result<(), Error>) {
        self.ended = self.begun;
        self.in_flight.clear();
        self.last_error = outcome.err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::types::{PartitionIndex, TopicId};

    const P: PartitionId = PartitionId::new(TopicId([1; 16]), PartitionIndex(0));

    fn mark(offset: i64) -> ProcessedOffset {
        ProcessedOffset {
            topic: Arc::from("t"),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
        }
    }

    #[test]
    fn marks_are_committed_by_interval_and_when_asked_one_commit_at_a_time() {
        let every = Some(5_000);
        let mut commits = Commits::default();
        commits.track(P, Some(Offset(3)));
        commits.mark(P, mark(3));
        assert_eq!(commits.due_ms(every), None, "nothing new");
        commits.mark(P, mark(5));
        assert!(commits.is_marked(P, Offset(5)) && !commits.is_marked(P, Offset(6)));
        assert_eq!(commits.due_ms(None), None, "only when asked");
        assert!(commits.begin(100, every), "due");
        commits.mark(P, mark(8));
        let requested = commits.request();
        assert!(!commits.begin(9_000, every), "one is open");
        commits.on_accepted(P);
        commits.end(Ok(()));
        assert_eq!(commits.outcome(requested), None, "that one did not have the newer mark");
        assert!(commits.begin(101, every), "asked for");
        assert_eq!(commits.in_flight()[&P].offset, Offset(8));
        commits.end(Err(Error::Closed));
        assert_eq!(commits.outcome(requested), Some(Err(Error::Closed)));
        assert_eq!(commits.due_ms(every), Some(5_101), "it is tried again");
        commits.forget(&BTreeSet::from([P]));
        assert_eq!(commits.due_ms(every), None);
    }

    /// A member that was thrown out while its commit was repeated, and has joined again, must not commit
    /// for whoever has the partition now.
    #[test]
    fn what_was_given_up_leaves_the_commit_that_is_under_way() {
        const Q: PartitionId = PartitionId::new(TopicId([1; 16]), PartitionIndex(1));
        let mut commits = Commits::default();
        commits.mark(P, mark(5));
        commits.mark(Q, mark(6));
        assert!(commits.begin(0, Some(0)));
        commits.forget(&BTreeSet::from([P]));
        assert_eq!(commits.in_flight().keys().copied().collect::<Vec<_>>(), [Q]);
        assert!(commits.is_partial());
        commits.track(P, Some(Offset(9)));
        // The response to what was sent before.
        commits.on_accepted(P);
        assert!(commits.is_marked(P, Offset(9)), "what the others committed");
    }
}
