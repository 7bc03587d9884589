//! *Scans* a share-partition's log: learns the keys and delivery times of its records (*jobs*), in
//! log order and before they are delivered. A record is *unread* until it is scanned.
//!
//! An unfinished record is *tracked*, either in `runs` or in `waiting`.
//!
//! A new leader scans again only those unfinished records whose keys and times are missing from the
//! stored index.

use super::keys::{KeyHash, Keys};
use super::runs::{NO_BACKOFF, Readiness, Run, State};
use super::waiting::{Job, Wait, WaitClass};
use super::{Acquisition, SharePartition};
use crate::limits::delivery::{AHEAD_RECORDS_MAX, READ_GAP_RECORDS_MAX, SCAN_RECORDS_MAX};
use purlin_base::types::{Offset, TimestampMs};
use std::ops::Range;

/// A scan starts only if `tracking_capacity` exceeds `min(SCAN_RECORDS_MIN, tracked_max / 8)`.
/// Otherwise a large batch would be decoded again for every few records.
const SCAN_RECORDS_MIN: i64 = 2_000;
/// The most waiting records that one call of `next_to_verify` passes over.
const VERIFY_SEARCH_JOBS_MAX: usize = 4_096;

/// The waiting jobs that a leader *verifies*, which means checking that compaction has not removed
/// them from the log.
#[derive(Debug, Clone, Copy)]
pub(crate) enum VerificationScope {
    /// The delayed jobs that block a later job of their key. They are checked continually, and not
    /// only when a pass of `All` reaches them.
    Blocking,
    /// All waiting jobs. They are checked once after the share-partition is loaded, and once after
    /// each run of the log cleaner.
    All,
}

/// One record of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ScannedRecord {
    pub(crate) offset: Offset,
    pub(crate) key: Option<KeyHash>,
    /// The time before which the record must not be delivered.
    pub(crate) deliver_at: Option<TimestampMs>,
}

/// All deliverable records in a range of offsets.
#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) offsets: Range<Offset>,
    pub(crate) records: Vec<ScannedRecord>,
}

/// Whether `run` was locked under an earlier leader, and this leader does not know its key. A *run*
/// is a range of consecutive records with the same state.
fn holds_unknown_key(run: &Run) -> bool {
    run.key.is_none() && run.lock().is_some_and(|lock| lock.is_inherited())
}

impl SharePartition {
    /// How many more records may be tracked. Tracked records that are still unread, as after a
    /// change of leader, do not count. They could otherwise use up the capacity, and then no scan
    /// could start to read them.
    pub(super) fn tracking_capacity(&self) -> i64 {
        let known = self
            .runs
            .iter()
            .filter(|run| run.readiness != Readiness::Unread && run.state != State::Finished);
        let waiting = self.waiting.len() - self.waiting.unread();
        self.policy.tracked_max - waiting - known.map(Run::len).sum::<i64>()
    }

    /// Whether enough further records may be tracked to make a scan worthwhile.
    fn has_capacity_for_scan(&self) -> bool {
        self.tracking_capacity() > SCAN_RECORDS_MIN.min(self.policy.tracked_max / 8)
    }

    pub(super) fn first_unread(&self) -> Offset {
        self.first_unfinished_from(self.scanned.max(self.log_start))
    }

    /// The first offset that still has to be read. It is the first unread offset if the policy
    /// needs scans, and otherwise the end of the tracked records.
    pub(crate) fn next_offset_to_read(&self) -> Offset {
        if self.policy.scans() { self.first_unread() } else { self.runs.end() }
    }

    /// Whether too many jobs are waiting for the remaining records below `end` to be tracked.
    pub(crate) fn is_full(&self, end: Offset) -> bool {
        self.next_offset_to_read() < end && self.waiting.len() > 0 && !self.has_capacity_for_scan()
    }

    /// The offsets to scan next, if `acquisition`, which collects the records of one fetch, needs
    /// more. They may lie beyond the log's end.
    pub(crate) fn unread(&self, acquisition: &Acquisition) -> Option<Range<Offset>> {
        (self.policy.scans() && self.needs_more(acquisition)).then(|| self.next_scan())?
    }

    /// The offsets to scan without a fetch, so that delayed jobs are known while no member fetches.
    pub(crate) fn read_ahead_range(&self) -> Option<Range<Offset>> {
        let undelayed = self.waiting.total(&[WaitClass::Key, WaitClass::Repeat, WaitClass::Fetch]);
        (self.policy.has_delays && undelayed < AHEAD_RECORDS_MAX as i64)
            .then(|| self.next_scan())?
    }

    /// The offsets of the next scan, or `None` if scanning has to pause.
    fn next_scan(&self) -> Option<Range<Offset>> {
        // With key order, scanning pauses while a record that an earlier leader locked has left the
        // log. Its key is unknown, so any later record may have the same key.
        let has_unknown_key = || {
            self.policy.is_ordered
                && self.runs.iter().any(|run| run.readiness.is_gone() && holds_unknown_key(run))
        };
        if !self.has_capacity_for_scan() || self.runs.write_capacity() == 0 || has_unknown_key() {
            return None;
        }
        let first = self.first_unread();
        if self.waiting.get(first).is_none() {
            return Some(first..first.plus(SCAN_RECORDS_MAX as i64));
        }
        // Extend the range over waiting jobs, several offsets at a time, up to the first wide gap.
        let mut end = first;
        while end.since(first) < SCAN_RECORDS_MAX as i64 {
            let next_nearby = |stride| {
                self.waiting
                    .offsets(end.plus(stride))
                    .next()
                    .filter(|offset| offset.since(end) <= READ_GAP_RECORDS_MAX)
            };
            let Some(offset) = next_nearby(READ_GAP_RECORDS_MAX / 2).or_else(|| next_nearby(0))
            else {
                break;
            };
            end = offset.next();
        }
        Some(first..end)
    }

    /// Applies as much of a scan as the limits allow.
    pub(crate) fn apply_scan(&mut self, acquisition: &Acquisition, scan: &Scan) {
        let mut next = self.first_unread();
        if !self.policy.scans() || !scan.offsets.contains(&next) {
            return;
        }
        let mut tracking_capacity = self.tracking_capacity();
        let gaps_max = self.runs.write_capacity();
        let mut gaps = Vec::new();
        let mut active = Vec::new();
        let mut jobs = Vec::new();
        let mut known = self.waiting.within(next..scan.offsets.end).peekable();
        let records = &scan.records[scan.records.partition_point(|record| record.offset < next)..];
        for scanned_record in records.iter().map(Some).chain([None]) {
            let gap = next..scanned_record.map_or(scan.offsets.end, |record| record.offset);
            next = gap.end;
            if !gap.is_empty() {
                let has_unknown_key = self.runs.overlapping(&gap).iter().any(holds_unknown_key);
                self.runs.extend_over_gap(gap.end);
                gaps.push((gap, ()));
                if has_unknown_key || gaps.len() >= gaps_max {
                    break;
                }
            }
            let Some(scanned_record) = scanned_record.filter(|_| tracking_capacity > 0) else {
                break;
            };
            let offsets = next..next.next();
            next = offsets.end;
            let job = if scanned_record.offset >= self.runs.end() {
                self.runs.skip_to(next);
                Some(Job::of(
                    &Run::fresh(offsets.clone()),
                    scanned_record.offset,
                    self.now.monotonic_ms,
                ))
            } else {
                while known.next_if(|job| { job.offset } < scanned_record.offset).is_some() {}
                known.next_if(|job| { job.offset } == scanned_record.offset).copied()
            };
            if job.is_none() && self.runs.overlapping(&offsets).is_empty() {
                continue;
            }
            tracking_capacity -= 1;
            let key = scanned_record.key.filter(|_| self.policy.is_ordered);
            let readiness =
                key.map_or(Readiness::Free, |key| self.keys.push(key, scanned_record.offset));
            let delay = scanned_record
                .deliver_at
                .filter(|at| self.policy.has_delays && at.0 > self.now.wall_ms);
            let Some(mut job) = job else {
                active.push((offsets, (key, readiness, delay)));
                continue;
            };
            (job.key, job.readiness) = (key, readiness);
            // A job of the class `Letter` waits for its dead letter to be written, and is not
            // delayed.
            if let Some(at) = delay.filter(|_| job.class() != WaitClass::Letter) {
                (job.wait, job.due_ms) = (Wait::Delay, at.0);
            }
            jobs.push(job);
        }
        drop(known);
        self.waiting.put_sorted(jobs);
        self.scanned = next;
        self.runs.update(&active, |run, (key, readiness, delay)| {
            (run.key, run.readiness) = (key, readiness);
            if let (Some(at), State::Available { .. }) = (delay, run.state) {
                run.state = State::Delayed { at };
            }
        });
        self.mark_gone(&gaps);
        self.activate_for(acquisition);
        self.advance(self.now.monotonic_ms, self.log_start);
        self.compact_runs();
    }

    /// The next waiting job to look for in the log. `compactions` is how often the cleaner has run.
    pub(crate) fn next_to_verify(
        &mut self,
        scope: VerificationScope,
        compactions: u64,
    ) -> Option<Offset> {
        let cursor = &mut self.verified[scope as usize];
        let from = std::mem::replace(cursor, Offset::ZERO);
        if matches!(scope, VerificationScope::All)
            && from == Offset::ZERO
            && self.cleaner_runs_at_last_verification.replace(compactions) == Some(compactions)
        {
            return None;
        }
        for job in self.waiting.within(from..self.runs.end()).take(VERIFY_SEARCH_JOBS_MAX) {
            let offset = job.offset;
            *cursor = offset.next();
            let is_wanted = match scope {
                VerificationScope::Blocking => {
                    job.class() == WaitClass::Delay
                        && job.key.is_some_and(|key| self.keys.after(key, offset).is_some())
                }
                VerificationScope::All => {
                    matches!(job.class(), WaitClass::Delay | WaitClass::Backoff | WaitClass::Key)
                }
            };
            if is_wanted {
                return Some(offset);
            }
        }
        None
    }

    /// Applies the scan that [`Self::next_to_verify`] asked for.
    pub(crate) fn verify(&mut self, scope: VerificationScope, scan: &Scan) {
        self.verified[scope as usize] = scan.offsets.end;
        self.drop_absent(scan);
    }

    /// Whether `offset` lies before the end of the tracked records. It may then have had a record
    /// when it was first read, even if it has none now.
    pub(crate) fn is_below_tracked_end(&self, offset: Offset) -> bool {
        offset < self.runs.end()
    }

    /// Gives up the tracked records that a scan no longer has, unless they are locked or wait for
    /// their dead letter.
    pub(crate) fn drop_absent(&mut self, scan: &Scan) {
        self.waiting.update(&scan.offsets, |job| {
            if scan.records.binary_search_by_key(&{ job.offset }, |record| record.offset).is_err() {
                job.readiness = self.policy.readiness_if_absent(job.readiness, job.deliveries);
            }
        });
        let present = || scan.records.iter().map(|record| record.offset);
        let starts = [scan.offsets.start].into_iter().chain(present().map(Offset::next));
        let gaps = starts.zip(present().chain([scan.offsets.end])).map(|(from, to)| (from..to, ()));
        let active = gaps.filter(|(gap, ())| !self.runs.overlapping(gap).is_empty());
        let active: Vec<_> = active.take(self.runs.write_capacity()).collect();
        self.runs.update(&active, |run, ()| {
            if matches!(run.state, State::Available { .. }) && run.undo.is_none() {
                run.readiness = self.policy.readiness_if_absent(run.readiness, run.deliveries);
            }
        });
        self.advance(self.now.monotonic_ms, self.log_start);
        self.compact_runs();
    }

    /// Forgets all scanned keys and times, after key order or delays were switched on or off.
    pub(super) fn forget_scan(&mut self) {
        (self.keys, self.scanned) = (Keys::default(), Offset::ZERO);
        self.index.forget_from(Offset::ZERO);
        let initial = if self.policy.scans() { Readiness::Unread } else { Readiness::Free };
        let reset = |readiness: Readiness| if readiness.is_gone() { readiness } else { initial };
        for run in self.runs.iter_mut() {
            (run.key, run.readiness) = (None, reset(run.readiness));
            if matches!(run.state, State::Delayed { .. }) {
                run.state = State::Available { at_ms: NO_BACKOFF };
            }
        }
        self.waiting.update(&(Offset::ZERO..self.runs.end()), |job| {
            (job.key, job.readiness) = (None, reset(job.readiness));
            if job.wait == Wait::Delay {
                job.wait = Wait::None;
            }
        });
    }
}
