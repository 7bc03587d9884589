//! Loads a share-partition's state from the *store* (the share coordinator), and builds the writes
//! that keep the store current. One write is in flight at a time.
//!
//! A *job* is a record to deliver, and the *index* has the stored keys and delivery times of
//! waiting jobs. A *receipt* stands for the lock of an HTTP caller, which has no share session. A
//! *run* is a range of consecutive records that have the same state.

use super::index::{Index, IndexLookup, Page};
use super::keys::Keys;
use super::mark::{Mark, MarkState};
use super::runs::{Cause, Durability, Lock, Owner, Readiness, Run, Runs, State};
use super::scan::ScannedRecord;
use super::waiting::{Job, Time, Waiting};
use super::{Policy, SharePartition, Totals, overlap};
use purlin_admin_api::receipts::Holder;
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::ops::Range;

/// The state of a record, as the store keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredState {
    /// The record can be delivered.
    Available,
    /// The record is locked by a member of the group.
    Acquired { member: u64 },
    /// The record is locked by the holder of a receipt.
    Held(Holder),
    /// The record was rejected or has reached the delivery limit. Its copy in the dead-letter
    /// topic, the *dead letter*, has yet to be written.
    Archiving,
    /// As `Archiving`, but the cause is that the record was removed from the log before it was
    /// finished.
    Removed,
    /// The record needs no more work. This covers Kafka's Acknowledged and Archived.
    Finished,
}

/// Consecutive records with the same stored state and delivery count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredRange {
    pub(crate) offsets: Range<Offset>,
    pub(crate) state: StoredState,
    pub(crate) deliveries: u16,
}

/// The stored state as a load finds it, or the changes that a write applies to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored<R = Vec<StoredRange>> {
    /// The share-partition's start offset, below which all records are finished.
    pub(crate) start: Offset,
    /// The ranges in ascending order. In a load, an offset without a range was never acknowledged.
    pub(crate) ranges: R,
    /// The position from which the dead-letter topic is searched for dead letters that were already
    /// written.
    pub(crate) mark: Option<Mark>,
}

impl SharePartition {
    /// Builds the state of a new leader. Back-offs and stored locks begin again at `now_ms`, with
    /// their full duration. Locks that the previous leader did not store are lost.
    ///
    /// The stored state reaches beyond `log_end` only if the log has lost records. New records will
    /// get those offsets, so the state beyond `log_end` is ignored.
    pub(crate) fn load(
        stored: Stored<impl IntoIterator<Item = StoredRange>>,
        pages: impl IntoIterator<Item = Page>,
        policy: Policy,
        log_end: Offset,
        now_ms: i64,
    ) -> Self {
        let pages = pages.into_iter();
        let mut this = Self {
            policy,
            runs: Runs::new(stored.start.min(log_end)),
            waiting: Waiting::default(),
            keys: Keys::with_capacity(policy.keys_max(pages.size_hint().0)),
            scanned: Offset::ZERO,
            index: Index::default(),
            verified: [Offset::ZERO; 2],
            cleaner_runs_at_last_verification: None,
            fetches_without_fresh_records: 0,
            now: Time { monotonic_ms: now_ms, wall_ms: 0 },
            log_start: Offset::ZERO,
            mark: MarkState::load(stored.mark),
            totals: Totals::default(),
        };
        let mut lookup = IndexLookup::new(pages, policy.contents(), log_end);
        for range in stored.ranges {
            let offsets = overlap(&range.offsets, &(this.runs.end()..log_end));
            if offsets.is_empty() {
                continue;
            }
            let mut hole = Run::fresh(this.runs.end()..offsets.start);
            if Mutant::ShareRecoverySkipsHoles.is_active() {
                hole.state = State::Finished;
            }
            this.restore(hole, &mut lookup);
            let deliveries = range.deliveries;
            let state = match range.state {
                StoredState::Available => {
                    State::Available { at_ms: policy.retry_at_ms(deliveries, now_ms) }
                }
                StoredState::Acquired { member } => State::Acquired(Lock {
                    owner: Owner { member, session: 0 },
                    until_ms: now_ms.saturating_add(policy.lock_ms),
                }),
                StoredState::Held(holder) => State::Acquired(Lock {
                    owner: Owner::inherited_receipt(holder),
                    until_ms: now_ms.saturating_add(policy.lock_ms),
                }),
                StoredState::Removed => State::Archiving(Cause::Removed),
                // Only the cause `Removed` is stored. The other two are inferred from the delivery
                // count.
                StoredState::Archiving if deliveries >= policy.delivery_limit => {
                    State::Archiving(Cause::DeliveryLimit)
                }
                StoredState::Archiving => State::Archiving(Cause::Rejected),
                StoredState::Finished => State::Finished,
            };
            this.restore(Run { state, deliveries, ..Run::fresh(offsets) }, &mut lookup);
        }
        // Jobs after the last range were never delivered.
        this.restore_jobs_from_index(&mut Run::fresh(this.runs.end()..log_end), &mut lookup);
        this.scanned = if policy.scans() { this.first_unread() } else { Offset::ZERO };
        this.index = lookup.into_index(this.scanned);
        this.keys.shrink();
        this.compact_runs();
        this
    }

    /// Restores the jobs at the front of `run` one by one, for as long as the index has them. It
    /// removes their offsets from `run`.
    fn restore_jobs_from_index(
        &mut self,
        run: &mut Run,
        lookup: &mut IndexLookup<impl Iterator<Item = Page>>,
    ) {
        while !run.offsets.is_empty()
            && self.waiting.len() < self.policy.tracked_max
            && let Some(ScannedRecord { offset, key, deliver_at }) =
                lookup.take(run.offsets.start, matches!(run.state, State::Archiving(_)))
        {
            self.keys.prefetch(lookup.jobs_to_prefetch().iter().filter_map(|job| job.key));
            let readiness = key.map_or(Readiness::Free, |key| self.keys.push(key, offset));
            let state = match (run.state, deliver_at) {
                // The index may still have the delivery time of a job that was delivered since, so
                // the time applies only to a job without deliveries.
                (State::Available { .. }, Some(at)) if run.deliveries == 0 => State::Delayed { at },
                (state, _) => state,
            };
            (run.offsets.start, self.scanned) = (offset.next(), offset.next());
            let job = Run { offsets: offset..offset.next(), state, key, readiness, ..*run };
            if job.lock().is_some() {
                self.runs.push(job);
            } else {
                self.waiting.put(Job::of(&job, offset, self.now.monotonic_ms));
                self.runs.skip_to(offset.next());
            }
        }
    }

    /// Restores a range of the stored state. Its records go to `waiting` as separate jobs if
    /// possible, and otherwise to `runs` as one run.
    fn restore(&mut self, mut run: Run, lookup: &mut IndexLookup<impl Iterator<Item = Page>>) {
        if run.state != State::Finished {
            self.restore_jobs_from_index(&mut run, lookup);
        }
        if run.state == State::Finished || run.offsets.is_empty() {
            return self.runs.skip_to(run.offsets.end);
        }
        if self.policy.scans() {
            run.readiness = Readiness::Unread;
        }
        // The run is split into jobs if `waiting` then has at most `tracked_max`. A run that is so
        // short that its jobs take no more memory than one `Run` is split even beyond that limit.
        let fits = run.len()
            <= (self.policy.tracked_max - self.waiting.len())
                .max((size_of::<Run>() / size_of::<Job>()) as i64);
        if run.lock().is_some() || !fits {
            return self.runs.push(run);
        }
        self.waiting.put_run(&run, self.now.monotonic_ms);
        self.runs.skip_to(run.offsets.end);
    }

    /// Whether there are changes that have yet to be sent to the store.
    pub(crate) fn needs_write(&self) -> bool {
        self.mark.needs_write()
            || self.index.is_due()
            || self.runs.iter().any(|run| run.durability == Durability::Unwritten)
    }

    /// Starts a write, and returns all changes since the last one, or `None` if there are none. The
    /// caller must call [`Self::take_pages`] at once, and [`Self::end_write`] later.
    pub(crate) fn begin_write(&mut self) -> Option<Stored> {
        if !self.needs_write() {
            return None;
        }
        let mark = self.mark.begin_write();
        let start = self.oldest();
        let mut ranges: Vec<StoredRange> = Vec::new();
        for run in self.runs.iter_mut().filter(|run| run.durability == Durability::Unwritten) {
            run.durability = Durability::Writing;
            let (state, deliveries) = match run.state {
                State::Delayed { .. } | State::Available { .. } => {
                    (StoredState::Available, run.deliveries)
                }
                State::Acquired(lock) if lock.owner.is_receipt() => {
                    (StoredState::Held(Holder(lock.owner.member)), run.deliveries)
                }
                State::Acquired(lock) if run.stores_lock() => {
                    (StoredState::Acquired { member: lock.owner.member }, run.deliveries)
                }
                State::Acquired(_) => (StoredState::Available, run.deliveries.saturating_sub(1)),
                State::Archiving(Cause::Removed) => (StoredState::Removed, run.deliveries),
                State::Archiving(_) => (StoredState::Archiving, run.deliveries),
                State::Finished => (StoredState::Finished, 0),
            };
            match ranges.last_mut() {
                _ if run.offsets.start < start => {}
                Some(last)
                    if (last.offsets.end, last.state, last.deliveries)
                        == (run.offsets.start, state, deliveries) =>
                {
                    last.offsets.end = run.offsets.end;
                }
                _ => ranges.push(StoredRange { offsets: run.offsets.clone(), state, deliveries }),
            }
        }
        Some(Stored { start, ranges, mark })
    }

    /// Ends the write in flight. After a failure its acknowledgements are undone. The store may
    /// have applied it all the same, so the next write covers the same offsets.
    pub(crate) fn end_write(&mut self, is_stored: bool) {
        self.index.end_write(is_stored);
        let outcome = if is_stored { Durability::Stored } else { Durability::Unwritten };
        self.mark.end_write(outcome);
        for run in self.runs.iter_mut().filter(|run| run.durability == Durability::Writing) {
            run.durability = outcome;
            // With key order, a failed write that finished a record is repeated instead of undone.
            // The store may have applied it and moved its start offset past the record. If the
            // record were delivered again, the store would ignore its new lock, and a new leader
            // could deliver the key's next record while that lock is held.
            if !is_stored && run.state == State::Finished && self.policy.is_ordered {
                continue;
            }
            match run.undo.take() {
                Some(undo) if !is_stored => run.state = State::Acquired(undo.lock),
                Some(undo) if undo.is_accept => self.totals.accepted += run.len().unsigned_abs(),
                _ => {}
            }
        }
        self.compact_runs();
    }
}
