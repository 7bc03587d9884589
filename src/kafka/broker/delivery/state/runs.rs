//! Keeps the state of a share-partition's *active* records as *runs*, which are ranges of records
//! in the same state. A record that must wait, such as for a delay or for its key, is moved to a
//! separate set. It is not active until it is moved back.
//!
//! A *job* is a record to deliver, and the *store* is the share coordinator.

use super::keys::KeyHash;
use super::{len, overlap};
use purlin_admin_api::receipts::Holder;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;

/// Background work, such as finishing the records that the log has deleted, pauses while this many
/// runs have changes that the store lacks.
const UNSTORED_RANGES_MAX: usize = 8_000;

/// The retry time of a record that need not wait.
pub(super) const NO_BACKOFF: i64 = i64::MIN;

/// An HTTP caller has no share session, so it locks records under a random id (the *holder*), and
/// gets a *receipt* for each. These are the `session` values of such a lock: granted by this
/// leader, or *inherited* from an earlier one.
const RECEIPT_SESSION: u64 = u64::MAX;
const INHERITED_RECEIPT_SESSION: u64 = u64::MAX - 1;

/// Who holds a lock: a member, for as long as it has a session on this node, or a receipt's holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    /// A hash of the member's id, which is the same on every node, or the holder of a receipt.
    pub(crate) member: u64,
    /// The id of the member's session. It is 0 in a member's lock that an earlier leader granted.
    pub(crate) session: u64,
}

impl Owner {
    pub(crate) fn receipt(holder: Holder) -> Self {
        Self { member: holder.0, session: RECEIPT_SESSION }
    }

    pub(super) fn inherited_receipt(holder: Holder) -> Self {
        Self { member: holder.0, session: INHERITED_RECEIPT_SESSION }
    }

    pub(crate) fn is_receipt(self) -> bool {
        matches!(self.session, RECEIPT_SESSION | INHERITED_RECEIPT_SESSION)
    }
}

/// An owner's exclusive right to process records, which expires at `until_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) owner: Owner,
    pub(super) until_ms: i64,
}

impl Lock {
    pub(super) fn is_inherited(&self) -> bool {
        matches!(self.owner.session, 0 | INHERITED_RECEIPT_SESSION)
    }

    /// Whether `owner` holds this lock. A lock that an earlier leader granted matches any session
    /// of its member, because the member has opened a new session with this leader.
    pub(super) fn is_held_by(&self, owner: Owner) -> bool {
        self.owner == owner
            || (self.is_inherited()
                && self.owner.member == owner.member
                && self.owner.is_receipt() == owner.is_receipt())
    }
}

/// Whether the log, and the other records of its key, let a record be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    /// Nothing holds the record back.
    Free,
    /// The record may be delivered, because the earlier record of its key has finished.
    Next,
    /// An earlier record of its key is unfinished.
    Behind,
    /// Its key and time are not known yet.
    Unread,
    /// The log has no record at this offset, and it is not known to have had a job there.
    Gone,
    /// The offset is known to have had a job, which the log has since deleted.
    Removed,
}

impl Readiness {
    pub(super) fn is_gone(self) -> bool {
        matches!(self, Self::Gone | Self::Removed)
    }

    /// Whether a delivery would be a retry, or would follow the previous record of the same key.
    pub(super) fn is_retry_or_next_of_key(self, deliveries: u16) -> bool {
        self == Self::Next || deliveries > 0
    }
}

/// Why a record becomes a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A consumer rejected the record.
    Rejected,
    /// The record has used up its delivery attempts.
    DeliveryLimit,
    /// The job left the log while it waited.
    Removed,
}

/// The delivery state of a run's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The records may be delivered from the retry time `at_ms` on.
    Available { at_ms: i64 },
    /// The records asked for delayed delivery, and are not due before `at`.
    Delayed { at: TimestampMs },
    /// The records were delivered, and are locked.
    Acquired(Lock),
    /// The group has given the records up, and their dead letters have yet to be written.
    Archiving(Cause),
    /// Kafka's Acknowledged and Archived. They are one state here, so that adjacent runs can merge.
    Finished,
}

/// Whether the latest change has reached the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Durability {
    /// The store has the latest change.
    Stored,
    /// The change has not been sent to the store yet.
    Unwritten,
    /// A write with the change is in flight.
    Writing,
}

/// The lock that an acknowledgement ended. It is restored if the write to the store fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Undo {
    pub(super) lock: Lock,
    /// Whether the acknowledgement accepted the records.
    pub(super) is_accept: bool,
}

/// A range of consecutive active records that have the same state.
#[derive(Debug, Clone)]
pub(super) struct Run {
    pub(super) offsets: Range<Offset>,
    pub(super) state: State,
    /// How many times each of the records has been delivered.
    pub(super) deliveries: u16,
    /// The number of records in its last delivery; 0 if unknown.
    pub(super) last_delivery_size: u16,
    pub(super) durability: Durability,
    /// Set while an acknowledgement waits for the store.
    pub(super) undo: Option<Undo>,
    /// The hash of the record's key, in an ordered share-partition. The run then has one record.
    pub(super) key: Option<KeyHash>,
    pub(super) readiness: Readiness,
}

impl Run {
    /// Records that were never delivered.
    pub(super) fn fresh(offsets: Range<Offset>) -> Self {
        Self {
            offsets,
            state: State::Available { at_ms: NO_BACKOFF },
            deliveries: 0,
            last_delivery_size: 0,
            durability: Durability::Stored,
            undo: None,
            key: None,
            readiness: Readiness::Free,
        }
    }

    pub(super) fn len(&self) -> i64 {
        len(&self.offsets)
    }

    /// Sets a state that the store must learn.
    pub(super) fn change(&mut self, state: State) {
        self.state = state;
        self.durability = Durability::Unwritten;
    }

    pub(super) fn lock_of(&self, owner: Owner) -> Option<Lock> {
        match self.state {
            State::Acquired(lock) if lock.is_held_by(owner) => Some(lock),
            _ => None,
        }
    }

    /// Ends a lock of `owner` as if it had never been granted.
    pub(super) fn revoke(&mut self, owner: Owner) {
        if self.lock_of(owner).is_some() {
            self.deliveries = self.deliveries.saturating_sub(1);
            self.change(State::Available { at_ms: NO_BACKOFF });
        }
    }

    /// Whether the records may be delivered now.
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.readiness, Readiness::Free | Readiness::Next)
            && match self.state {
                State::Available { at_ms } => at_ms == NO_BACKOFF && self.undo.is_none(),
                State::Acquired(_) => Mutant::ShareLockIgnored.is_active(),
                State::Delayed { .. } | State::Archiving(_) | State::Finished => false,
            }
    }

    /// Whether it is finished for every later leader too.
    pub(super) fn is_durably_finished(&self) -> bool {
        self.state == State::Finished && self.durability == Durability::Stored
    }

    /// Whether it belongs among the waiting records.
    fn must_wait(&self) -> bool {
        self.durability == Durability::Stored
            && match self.state {
                State::Available { at_ms } => {
                    at_ms != NO_BACKOFF || self.readiness == Readiness::Behind
                }
                State::Delayed { .. } | State::Archiving(_) => true,
                State::Acquired(_) | State::Finished => false,
            }
    }

    /// The lock under which a member may be working on the records. That includes a lock whose
    /// acknowledgement is not stored yet.
    pub(super) fn lock(&self) -> Option<Lock> {
        match self.state {
            State::Acquired(lock) => Some(lock),
            _ => self.undo.map(|undo| undo.lock),
        }
    }

    /// Whether the run's lock is written to the store, so that later leaders respect it. That holds
    /// for an HTTP caller's lock, the lock of a record with an ordered key, and an inherited lock.
    /// Other locks are not stored, as in Kafka.
    pub(super) fn stores_lock(&self) -> bool {
        self.lock().is_some_and(|lock| {
            lock.owner.is_receipt() || self.key.is_some() || lock.is_inherited()
        })
    }

    /// Whether `other` follows this run directly and has the same state, so that they can merge.
    fn can_merge_with(&self, other: &Self) -> bool {
        if self.key.or(other.key).is_some() || self.offsets.end != other.offsets.start {
            return false;
        }
        let has_same_history = (self.state == State::Finished && self.undo.is_none())
            || (self.deliveries, self.last_delivery_size)
                == (other.deliveries, other.last_delivery_size);
        has_same_history
            && (self.state, self.durability, self.undo, self.readiness)
                == (other.state, other.durability, other.undo, other.readiness)
    }

    /// A run with the same state, for a part of this run's offsets.
    fn part(&self, offsets: Range<Offset>) -> Self {
        Self { offsets, ..self.clone() }
    }
}

/// Ascending runs below `end()`. An offset between them is durably finished or waits, and later
/// offsets were never delivered.
#[derive(Debug)]
pub(super) struct Runs {
    end: Offset,
    list: Vec<Run>,
}

impl Runs {
    pub(super) fn new(end: Offset) -> Self {
        Self { end, list: Vec::new() }
    }

    pub(super) fn end(&self) -> Offset {
        self.end
    }

    /// Moves the end over offsets that are not active.
    pub(super) fn skip_to(&mut self, end: Offset) {
        self.end = self.end.max(end);
    }

    /// Makes runs active again that were waiting.
    pub(super) fn insert(&mut self, runs: Vec<Run>) {
        if !runs.is_empty() {
            self.list.extend(runs);
            self.list.sort_by_key(|run| run.offsets.start);
        }
    }

    pub(super) fn iter(&self) -> std::slice::Iter<'_, Run> {
        self.list.iter()
    }

    /// Iterates over the runs. The caller must not change their offsets.
    pub(super) fn iter_mut(&mut self) -> std::slice::IterMut<'_, Run> {
        self.list.iter_mut()
    }

    /// Appends a run that begins at the end.
    pub(super) fn push(&mut self, run: Run) {
        assert_eq!(run.offsets.start, self.end(), "runs are adjacent");
        self.skip_to(run.offsets.end);
        match self.list.last_mut() {
            _ if run.offsets.is_empty() => {}
            Some(last) if last.can_merge_with(&run) => last.offsets.end = run.offsets.end,
            _ => self.list.push(run),
        }
    }

    /// Makes the records up to `end` active, as never delivered.
    pub(super) fn extend_to(&mut self, end: Offset) {
        self.push(Run::fresh(self.end()..end));
    }

    /// Moves the end over offsets that have no record.
    pub(super) fn extend_over_gap(&mut self, end: Offset) {
        self.push(Run { readiness: Readiness::Gone, ..Run::fresh(self.end()..end) });
    }

    /// The positions in `list` of the runs that overlap `offsets`.
    fn indexes(&self, offsets: &Range<Offset>) -> Range<usize> {
        let first = self.list.partition_point(|run| run.offsets.end <= offsets.start);
        if offsets.is_empty() {
            return first..first;
        }
        first..self.list.partition_point(|run| run.offsets.start < offsets.end)
    }

    /// The runs that overlap these offsets. They are not trimmed to the range.
    pub(super) fn overlapping(&self, offsets: &Range<Offset>) -> &[Run] {
        &self.list[self.indexes(offsets)]
    }

    /// The active records within `offsets` that may be delivered now. With
    /// `skips_retries_and_next_of_key`, the records for which `Readiness::is_retry_or_next_of_key`
    /// holds are left out.
    pub(super) fn ready(
        &self,
        offsets: Range<Offset>,
        skips_retries_and_next_of_key: bool,
    ) -> impl Iterator<Item = (Range<Offset>, &Run)> {
        let runs = self.overlapping(&offsets).iter();
        let runs = runs.filter(move |run| {
            run.is_ready()
                && !(skips_retries_and_next_of_key
                    && run.readiness.is_retry_or_next_of_key(run.deliveries))
        });
        runs.map(move |run| (overlap(&run.offsets, &offsets), run))
    }

    /// How many active records from `from` on may be delivered now.
    pub(super) fn ready_count(&self, from: Offset, skips_retries_and_next_of_key: bool) -> i64 {
        self.ready(from..Offset(i64::MAX), skips_retries_and_next_of_key)
            .map(|(offsets, _)| len(&offsets))
            .sum()
    }

    /// How many more ranges background work may add to the next write.
    pub(super) fn write_capacity(&self) -> usize {
        let unstored = self.iter().filter(|run| run.durability != Durability::Stored);
        UNSTORED_RANGES_MAX.saturating_sub(unstored.count())
    }

    /// Calls `change` for the active parts of `ranges`, which ascend and do not overlap.
    pub(super) fn update<T: Copy>(
        &mut self,
        ranges: &[(Range<Offset>, T)],
        mut change: impl FnMut(&mut Run, T),
    ) {
        let (Some((first, _)), Some((last, _))) = (ranges.first(), ranges.last()) else { return };
        let indexes = self.indexes(&(first.start..last.end));
        let mut parts = Vec::with_capacity(indexes.len() + 2);
        let mut ranges = ranges.iter().peekable();
        for run in &self.list[indexes.clone()] {
            let mut at = run.offsets.start;
            let end = run.offsets.end;
            while at < end {
                while ranges.next_if(|(range, _)| range.end <= at).is_some() {}
                let part = match ranges.peek() {
                    Some((range, value)) if range.start <= at => {
                        let mut part = run.part(at..end.min(range.end));
                        change(&mut part, *value);
                        part
                    }
                    Some((range, _)) => run.part(at..end.min(range.start)),
                    None => run.part(at..end),
                };
                at = part.offsets.end;
                parts.push(part);
            }
        }
        self.list.splice(indexes, parts);
    }

    /// Merges equal neighbours. Removes and returns the runs that are durably finished or wait.
    pub(super) fn compact_runs(&mut self) -> Vec<Run> {
        self.list.dedup_by(|later, earlier| {
            let can_merge = earlier.can_merge_with(later);
            if can_merge {
                earlier.offsets.end = later.offsets.end;
            }
            can_merge
        });
        self.list.extract_if(.., |run| run.is_durably_finished() || run.must_wait()).collect()
    }
}
