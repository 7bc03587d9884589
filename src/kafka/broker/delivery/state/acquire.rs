//! Decides which records of a share-partition a ShareFetch gets.
//!
//! Only *active* records can be acquired. `Runs` tracks them as ranges of consecutive offsets with
//! the same state. *Waiting* records are kept in a compact set until they are activated.
//!
//! In a group that delivers in key order, the records of one key are delivered one at a time, so
//! each becomes ready when the previous one has finished. Such a record is a *repeat*, and so is a
//! retry. All others are *fresh*.
//!
//! The caller asks what to read ([`SharePartition::next_read_range`]), reads without the state's
//! lock, and offers the batches ([`SharePartition::acquire`]), which decides again from the current
//! state.

use super::runs::{Durability, Lock, Owner, Readiness, Run, Runs, State};
use super::waiting::WaitClass;
use super::{Policy, SharePartition, len};
use crate::limits::delivery::{ACTIVE_RECORDS_MAX, READ_GAP_RECORDS_MAX};
use purlin_base::types::Offset;
use std::ops::Range;

/// When waiting records are activated for a fetch, this many are activated beyond what it asks for.
const READY_RECORDS_SPARE: i64 = 256;
/// After this many fetches in a row without a fresh record, the next one skips the repeats.
const FETCHES_WITHOUT_FRESH_RECORDS_MAX: u8 = 8;

/// A stored batch.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) offsets: Range<Offset>,
    /// False for markers, empty batches, and aborted records under `read_committed`.
    pub(crate) is_deliverable: bool,
}

/// Offsets that a member now owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Acquired {
    pub(crate) offsets: Range<Offset>,
    /// The delivery count of these records, including this delivery.
    pub(crate) deliveries: u16,
}

/// One fetch's share of one partition, built over several reads.
#[derive(Debug)]
pub(crate) struct Acquisition {
    /// The member and share session that get the locks.
    owner: Owner,
    /// How many more records the fetch may take.
    records_left: i64,
    /// Whether the fetch's record limit holds within a batch too (KIP-1206).
    is_exact: bool,
    /// Whether the response has no records of other partitions.
    is_first_in_response: bool,
    /// The offsets below this one were offered already.
    cursor: Offset,
    /// The fetch skips the offsets below this one. `resume_fetch_at` raises it to the start of the
    /// local log if earlier records are only in the bucket, and cannot be read from there now.
    readable_from: Offset,
    /// The delivery count that all records of this fetch must have, if they are suspected to be
    /// poison. A poison record is one that fails on every delivery.
    suspect_delivery_count: Option<u16>,
    /// Whether the fetch has a suspected poison record on its last allowed delivery.
    is_last_attempt: bool,
    /// Whether the fetch skips the repeats, so that fresh records get a turn.
    skips_retries_and_next_of_key: bool,
    /// Whether the fetch got a fresh record.
    has_fresh: bool,
    acquired: Vec<Acquired>,
}

impl Acquisition {
    pub(crate) fn new(
        owner: Owner,
        records_max: i64,
        is_exact: bool,
        is_first_in_response: bool,
    ) -> Self {
        Self {
            owner,
            records_left: records_max,
            is_exact,
            is_first_in_response,
            cursor: Offset::ZERO,
            readable_from: Offset::ZERO,
            suspect_delivery_count: None,
            is_last_attempt: false,
            skips_retries_and_next_of_key: false,
            has_fresh: false,
            acquired: Vec::new(),
        }
    }

    /// An `Acquisition` that only checks whether there are records, and acquires none.
    pub(crate) fn probe() -> Self {
        Self::new(Owner { member: 0, session: 0 }, 1, false, true)
    }

    /// The acquired ranges, in ascending order.
    pub(crate) fn acquired(&self) -> &[Acquired] {
        &self.acquired
    }

    pub(crate) fn records(&self) -> i64 {
        self.acquired.iter().map(|range| len(&range.offsets)).sum()
    }

    /// Whether the response must have no other record, so that another record's failure cannot use
    /// up this record's last delivery attempt.
    pub(crate) fn is_last_attempt(&self) -> bool {
        self.is_last_attempt
    }

    /// Restarts the fetch if it got nothing because it skipped repeats. Returns whether it
    /// restarted.
    pub(crate) fn restart_if_all_skipped(&mut self) -> bool {
        let should_restart = self.skips_retries_and_next_of_key && self.acquired.is_empty();
        if should_restart {
            (self.skips_retries_and_next_of_key, self.cursor) = (false, self.readable_from);
        }
        should_restart
    }

    /// Chooses the records of one batch.
    fn pick(
        &mut self,
        runs: &Runs,
        policy: &Policy,
        capacity: &mut Capacity,
        offsets: Range<Offset>,
        picks: &mut Vec<(Range<Offset>, ())>,
    ) {
        for (ready, run) in runs.ready(offsets, self.skips_retries_and_next_of_key) {
            if !self.try_admit(policy, run) {
                self.records_left = 0;
                return;
            }
            let is_exact = self.is_exact || self.suspect_delivery_count.is_some() || policy.scans();
            let quota = if is_exact { self.records_left.min(capacity.locks) } else { i64::MAX };
            let count = len(&ready).min(quota);
            if count <= 0 {
                return;
            }
            let picked = ready.start..ready.start.plus(count);
            self.add(picked.clone(), run.deliveries.saturating_add(1));
            capacity.locks -= count;
            self.has_fresh |= !run.readiness.is_retry_or_next_of_key(run.deliveries);
            picks.push((picked, ()));
        }
    }

    /// Returns whether this fetch may take records of `run`, and lowers the fetch's limit if they
    /// may be poison. This isolates a poison record. Records are suspect once `run.deliveries`
    /// reaches half of `delivery_limit`, and are then sent only with records of the same delivery
    /// count. With a limit of 5, a record that was delivered three times among 100 is next sent
    /// among 50, and the fifth time alone.
    fn try_admit(&mut self, policy: &Policy, run: &Run) -> bool {
        let limit = policy.delivery_limit;
        let is_suspect = limit > 2 && run.deliveries >= limit.div_ceil(2);
        let suspect_delivery_count = is_suspect.then_some(run.deliveries);
        if !self.acquired.is_empty() {
            return self.suspect_delivery_count == suspect_delivery_count;
        }
        if is_suspect {
            let is_last = run.deliveries >= limit - 1;
            if is_last && !self.is_first_in_response {
                return false;
            }
            let previous_size =
                if run.last_delivery_size == 0 { run.len() } else { run.last_delivery_size.into() };
            let allowed = if is_last { 1 } else { (previous_size / 2).max(1) };
            self.records_left = self.records_left.min(allowed);
            (self.suspect_delivery_count, self.is_last_attempt) = (suspect_delivery_count, is_last);
        }
        true
    }

    fn add(&mut self, offsets: Range<Offset>, deliveries: u16) {
        self.records_left -= len(&offsets);
        match self.acquired.last_mut() {
            Some(last) if last.offsets.end == offsets.start && last.deliveries == deliveries => {
                last.offsets.end = offsets.end;
            }
            _ => self.acquired.push(Acquired { offsets, deliveries }),
        }
    }
}

/// What the limits still allow.
#[derive(Debug, Clone, Copy)]
struct Capacity {
    /// Records that may be locked.
    locks: i64,
    /// Offsets that may be added to the tracked ones.
    trackable: i64,
    /// The same as `trackable`, but for a fetch that is not `is_exact`. Such a fetch takes the rest
    /// of a batch even if that exceeds its record limit.
    trackable_if_rounding_up: i64,
}

impl Capacity {
    /// Starts to track as much of a batch as the limits allow.
    fn track(&mut self, runs: &mut Runs, acquisition: &Acquisition, batch: &Batch) {
        let end = runs.end();
        let untracked = batch.offsets.end.since(runs.end());
        if untracked > 0 && self.trackable > 0 {
            let allowed = if acquisition.is_exact {
                self.trackable.min(acquisition.records_left)
            } else {
                self.trackable_if_rounding_up
            };
            let added = untracked.min(allowed);
            runs.extend_to(end.plus(added));
            self.trackable -= added;
            self.trackable_if_rounding_up -= added;
        }
    }
}

const OFFSET_MAX: Offset = Offset(i64::MAX);

/// The classes of waiting records that a fetch may take.
fn ready_classes(skips_retries_and_next_of_key: bool) -> &'static [WaitClass] {
    if skips_retries_and_next_of_key {
        &[WaitClass::Fetch]
    } else {
        &[WaitClass::Fetch, WaitClass::Repeat]
    }
}

impl SharePartition {
    /// Makes records ready for a fetch.
    pub(crate) fn begin(&mut self, acquisition: &mut Acquisition) {
        acquisition.skips_retries_and_next_of_key = self.fetches_without_fresh_records
            >= FETCHES_WITHOUT_FRESH_RECORDS_MAX
            && self.policy.lets_records_wait();
        if acquisition.skips_retries_and_next_of_key {
            self.fetches_without_fresh_records = 0;
        }
        self.activate_for(acquisition);
    }

    /// Lets a fetch that has no records yet continue from `offset`. The ready records below it stay
    /// ready, and still block later records of their keys.
    pub(crate) fn resume_fetch_at(&mut self, acquisition: &mut Acquisition, offset: Offset) {
        (acquisition.readable_from, acquisition.cursor) = (offset, offset);
        self.activate_for(acquisition);
    }

    /// Ends a fetch. Returns whether its response must wait until its locks are written to the
    /// share coordinator's store.
    pub(crate) fn end(&mut self, acquisition: &Acquisition) -> bool {
        if acquisition.acquired.is_empty() {
            return false;
        }
        self.fetches_without_fresh_records = if acquisition.has_fresh {
            0
        } else {
            self.fetches_without_fresh_records.saturating_add(1)
        };
        let mut runs = acquisition
            .acquired
            .iter()
            .flat_map(|acquired| self.runs.overlapping(&acquired.offsets));
        runs.any(|run| run.stores_lock() && run.durability != Durability::Stored)
    }

    /// Unlocks records that were not sent, without counting a delivery attempt.
    pub(crate) fn revoke(&mut self, owner: Owner, acquired: &[Acquired]) {
        let ranges: Vec<_> = acquired
            .iter()
            .map(|acquired| (acquired.offsets.clone(), acquired.deliveries))
            .collect();
        self.runs.update(&ranges, |run, deliveries| {
            if run.deliveries == deliveries {
                run.revoke(owner);
            }
        });
    }

    /// Activates enough waiting records for this fetch.
    pub(super) fn activate_for(&mut self, acquisition: &Acquisition) {
        let count = acquisition.records_left.min(self.policy.locks_max);
        self.activate(acquisition.readable_from, count, false);
        if acquisition.skips_retries_and_next_of_key {
            self.activate(acquisition.readable_from, count, true);
        }
    }

    /// Activates waiting records that are ready, if no active record is. Returns whether it did.
    pub(super) fn activate_if_idle(&mut self) -> bool {
        let is_idle =
            self.waiting.total(ready_classes(false)) > 0 && !self.runs.iter().any(Run::is_ready);
        if is_idle {
            self.activate(Offset::ZERO, 0, false);
        }
        is_idle
    }

    /// Activates waiting records from `from` on, until `count` and a few spare ones are ready.
    fn activate(&mut self, from: Offset, count: i64, skips_retries_and_next_of_key: bool) {
        let classes = ready_classes(skips_retries_and_next_of_key);
        if self.waiting.total(classes) > 0 {
            let ready = self.runs.ready_count(from, skips_retries_and_next_of_key);
            self.runs.insert(self.waiting.take(classes, from, count + READY_RECORDS_SPARE - ready));
            self.compact_runs();
        }
    }

    /// Whether fewer records are ready than `acquisition` may still take.
    pub(super) fn needs_more(&self, acquisition: &Acquisition) -> bool {
        // If the fetch skips unreadable offsets, the waiting records are not counted, because their
        // total includes unreadable ones. Those that the fetch can use are active already.
        let is_total_usable = acquisition.readable_from == Offset::ZERO;
        let waiting = if is_total_usable {
            self.waiting.total(ready_classes(acquisition.skips_retries_and_next_of_key))
        } else {
            0
        };
        self.runs.ready_count(acquisition.readable_from, acquisition.skips_retries_and_next_of_key)
            + waiting
            < acquisition.records_left.min(self.capacity(acquisition).locks)
    }

    /// What the limits still allow `acquisition`. By default, the lock limit bounds the span of
    /// offsets, as in Kafka. Where records can wait, it bounds the number of locks, so that waiting
    /// records do not stop the others. Dead letters and the records that `acquisition` cannot read
    /// count for neither.
    fn capacity(&self, acquisition: &Acquisition) -> Capacity {
        let mut busy = 0;
        let mut active = 0;
        let mut first = self.runs.end();
        for run in self.runs.iter() {
            active += run.len();
            let is_busy = run.lock().is_some();
            busy += if is_busy { run.len() } else { 0 };
            if is_busy || (run.is_ready() && run.offsets.end > acquisition.readable_from) {
                first = first.min(run.offsets.start);
            }
        }
        // If the group scans records for keys or delivery times first, the scan starts to track
        // them, so the fetch may track none.
        let trackable_if_rounding_up = if self.policy.scans() {
            0
        } else {
            (ACTIVE_RECORDS_MAX - active).min(self.tracking_capacity())
        };
        if self.policy.lets_records_wait() {
            Capacity {
                locks: self.policy.locks_max - busy,
                trackable: trackable_if_rounding_up,
                trackable_if_rounding_up,
            }
        } else {
            let trackable = self.policy.locks_max - self.runs.end().since(first);
            Capacity {
                locks: i64::MAX,
                trackable: trackable.min(trackable_if_rounding_up),
                trackable_if_rounding_up,
            }
        }
    }

    /// The offsets to read next for `acquisition`. They may lie beyond the end of the log.
    pub(crate) fn next_read_range(&self, acquisition: &Acquisition) -> Option<Range<Offset>> {
        let capacity = self.capacity(acquisition);
        let mut left = acquisition.records_left.min(capacity.locks);
        if left <= 0 {
            return None;
        }
        let untracked = self.runs.end();
        let count = left.min(capacity.trackable);
        let untracked = (count > 0 && acquisition.cursor <= untracked)
            .then(|| untracked..untracked.plus(count));
        let from = acquisition.cursor.max(self.log_start);
        let ready = self
            .runs
            .ready(from..OFFSET_MAX, acquisition.skips_retries_and_next_of_key)
            .map(|(offsets, _)| offsets);
        let mut span: Option<Range<Offset>> = None;
        for offsets in ready.chain(untracked) {
            let is_far =
                |span: &Range<Offset>| offsets.start.since(span.end) > READ_GAP_RECORDS_MAX;
            if left <= 0 || span.as_ref().is_some_and(is_far) {
                break;
            }
            let count = len(&offsets).min(left);
            left -= count;
            span = Some(span.map_or(offsets.start, |span| span.start)..offsets.start.plus(count));
        }
        span
    }

    /// Offers all batches of a read from `from` on. Locks records for `acquisition`, and finishes
    /// the offsets that have no deliverable record. Returns the indexes of the batches to send.
    pub(crate) fn acquire(
        &mut self,
        acquisition: &mut Acquisition,
        from: Offset,
        batches: &[Batch],
        now_ms: i64,
    ) -> Vec<usize> {
        let mut capacity = self.capacity(acquisition);
        let mut picks = Vec::new();
        let mut used = Vec::new();
        let mut at = from;
        for (index, batch) in batches.iter().enumerate() {
            if batch.offsets.end <= at {
                continue;
            }
            // The loop stops once a limit has left offsets untracked, because
            // `finish_undeliverable` would take them for a gap and finish them.
            if at > self.runs.end() {
                break;
            }
            let first = if batch.is_deliverable { batch.offsets.start } else { batch.offsets.end };
            self.finish_undeliverable(at..batch.offsets.start, true);
            self.finish_undeliverable(at.max(batch.offsets.start)..first, false);
            at = at.max(first);
            if batch.is_deliverable {
                if acquisition.records_left <= 0 || capacity.locks <= 0 {
                    break;
                }
                let count = picks.len();
                capacity.track(&mut self.runs, acquisition, batch);
                acquisition.pick(
                    &self.runs,
                    &self.policy,
                    &mut capacity,
                    at..batch.offsets.end,
                    &mut picks,
                );
                if picks.len() > count {
                    used.push(index);
                }
            }
            at = batch.offsets.end;
        }
        acquisition.cursor = at;
        self.lock(acquisition, &picks, now_ms);
        used
    }

    /// Finishes offsets without a deliverable record, except locked ones, which their member
    /// acknowledges. `is_gap` means that the log has no batch there, so records that were known
    /// there count as lost. Otherwise the batch is not deliverable, as when it was aborted.
    fn finish_undeliverable(&mut self, offsets: Range<Offset>, is_gap: bool) {
        if offsets.is_empty() {
            return;
        }
        self.runs.extend_over_gap(offsets.end);
        self.runs.update(&[(offsets, ())], |run, ()| {
            if matches!(run.state, State::Available { .. }) && run.undo.is_none() {
                run.readiness = if is_gap {
                    self.policy.readiness_if_absent(run.readiness, run.deliveries)
                } else {
                    Readiness::Gone
                };
                self.totals.expired += self.policy.discard(run, self.log_start);
            }
        });
    }

    /// Locks the picked offsets for the fetch's owner, and counts their delivery.
    fn lock(&mut self, acquisition: &Acquisition, picks: &[(Range<Offset>, ())], now_ms: i64) {
        let lock =
            Lock { owner: acquisition.owner, until_ms: now_ms.saturating_add(self.policy.lock_ms) };
        let delivery_size = u16::try_from(acquisition.records()).unwrap_or(u16::MAX);
        let totals = &mut self.totals;
        self.runs.update(picks, |run, ()| {
            if run.deliveries > 0 {
                totals.redelivered += run.len().unsigned_abs();
            }
            run.state = State::Acquired(lock);
            if run.stores_lock() {
                run.durability = Durability::Unwritten;
            }
            run.deliveries = run.deliveries.saturating_add(1);
            run.last_delivery_size = delivery_size;
        });
        self.compact_runs();
    }
}
