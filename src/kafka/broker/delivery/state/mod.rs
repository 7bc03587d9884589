//! The delivery state of one share-partition on its leader (KIP-932), as a pure state machine.
//!
//! ```text
//! Available ──fetch──▶ Acquired ──accept, gap───────────────────────────▶ Finished
//!     ▲                  │  └─────reject, limit──▶ Archiving ──written──▶ Finished
//!     └─release, expiry──┘
//! ```
//!
//! The unfinished records that this state *tracks* are in one of two collections. `waiting` has
//! those that wait for a back-off, a delay, an earlier record of their key or their dead letter.
//! `runs` has the few others, which are called *active*. Requests look only at `runs`.
//!
//! A *job* is a record to deliver, and a *run* is a range of active records in the same state.
//!
//! Invariants:
//! - An offset has at most one owner.
//! - An acknowledgement has no effect on delivery until the share coordinator has stored it, and is
//!   undone if that fails. If locks are stored too, an acknowledgement that finishes a record is
//!   written again instead.
//! - An HTTP caller has no share session, and gets a receipt for its lock. That lock is stored
//!   before the receipt is handed out, so it binds every later leader.
//! - The start offset moves only over records stored as finished.
//! - The next record of a key is delivered only after the previous one is stored as finished or
//!   given up.
//! - A record that needs a dead letter is finished only once the letter is replicated.
//! - If the log deletes a job that was scanned or delivered, the job is counted as expired once.
//! - Work is proportional to ranges, not records, unless records wait.

mod acknowledge;
mod acquire;
mod blocks;
mod dead_letters;
mod index;
mod keys;
mod mark;
mod persist;
mod receipts;
mod runs;
mod scan;
#[cfg(test)]
mod tests;
mod waiting;

pub(crate) use acknowledge::{Ack, AckError, AckKind};
pub(crate) use acquire::{Acquired, Acquisition, Batch};
pub(crate) use dead_letters::{DeadLetter, is_missing};
pub(crate) use index::{PAGE_JOBS_MAX, Page, PageContents};
pub(crate) use keys::KeyHash;
pub(crate) use mark::{Mark, Route};
pub(crate) use persist::{Stored, StoredRange, StoredState};
pub(crate) use receipts::{ReceiptAck, ReceiptAckResult};
pub(crate) use runs::{Cause, Owner};
pub(crate) use scan::{Scan, ScannedRecord, VerificationScope};

use index::Index;
use keys::Keys;
use mark::MarkState;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, TimestampMs};
use runs::{Readiness, Run, Runs, State};
use std::ops::Range;
use waiting::{Time, WaitClass, Waiting};

/// The group's settings that decide about delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Policy {
    /// How long an acquired record stays locked for its owner.
    pub(crate) lock_ms: i64,
    /// The number of deliveries after which a record is given up.
    pub(crate) delivery_limit: u16,
    /// The most records that may be locked at once.
    pub(crate) locks_max: i64,
    /// Whether an owner may extend its lock.
    pub(crate) may_renew: bool,
    /// The wait after a record's first failed delivery. It doubles with each further failure.
    pub(crate) backoff_ms: i64,
    pub(crate) backoff_ms_max: i64,
    /// Whether the records of one key are delivered one at a time, in order.
    pub(crate) is_ordered: bool,
    /// Whether a record that the group gives up gets a dead letter, which is a record about it in
    /// another topic.
    pub(crate) has_dead_letters: bool,
    /// Whether a record's header may postpone its delivery.
    pub(crate) has_delays: bool,
    /// The most unfinished records that are tracked. At this limit, no more are read.
    pub(crate) tracked_max: i64,
}

impl Policy {
    /// Whether records must be scanned, which means that their keys and delivery times are read
    /// ahead of their delivery.
    fn scans(&self) -> bool {
        self.is_ordered || self.has_delays
    }

    /// Whether a record can be held back, by a back-off, its key or its delay, while later ones are
    /// delivered.
    fn lets_records_wait(&self) -> bool {
        self.backoff_ms > 0 || self.scans()
    }

    /// The `Readiness` of a tracked offset that the log does not have: `Removed` if it is known to
    /// have been a job, and otherwise `Gone`. Only a scan or a delivery shows that it was a job,
    /// and not a transaction marker or an earlier gap.
    fn readiness_if_absent(&self, readiness: Readiness, deliveries: u16) -> Readiness {
        match readiness {
            Readiness::Gone | Readiness::Removed => readiness,
            _ if deliveries > 0 || (self.scans() && readiness != Readiness::Unread) => {
                Readiness::Removed
            }
            _ => Readiness::Gone,
        }
    }

    /// Gives up a run that the log does not have. Returns how many of its offsets count as expired.
    fn discard(&self, run: &mut Run, log_start: Offset) -> u64 {
        let is_job = run.readiness == Readiness::Removed;
        // A locked job gets no dead letter, because its member may still complete it.
        let needs_letter = is_job && run.lock().is_none();
        run.change(if needs_letter {
            self.state_after_giving_up(Cause::Removed)
        } else {
            State::Finished
        });
        let end = if is_job { run.offsets.end } else { run.offsets.end.min(log_start) };
        len(&(run.offsets.start..end)).unsigned_abs()
    }

    /// Ends a lock that expired or lost its session without an acknowledgement. If an earlier
    /// leader granted the lock to a member, the record keeps at least one more delivery. That
    /// member could not acknowledge after the change of leader, so the record must not be given up
    /// for it.
    fn unlock(&self, run: &mut Run, retry_at_ms: i64) {
        if run.lock().is_some_and(|lock| lock.is_inherited() && !lock.owner.is_receipt()) {
            run.deliveries = run.deliveries.min(self.delivery_limit.saturating_sub(1));
        }
        run.change(self.state_after_release(run.deliveries, retry_at_ms));
    }

    /// The wait after `deliveries` failed deliveries.
    fn backoff_ms_after(&self, deliveries: u16) -> i64 {
        let Some(doublings) = deliveries.checked_sub(1) else { return 0 };
        self.backoff_ms.saturating_mul(1 << doublings.min(32)).min(self.backoff_ms_max)
    }

    /// The state of a record that is given up.
    fn state_after_giving_up(&self, cause: Cause) -> State {
        if self.has_dead_letters && !Mutant::DeadLetterSkipped.is_active() {
            State::Archiving(cause)
        } else {
            State::Finished
        }
    }

    /// The state after a delivery that ended without a result.
    fn state_after_release(&self, deliveries: u16, retry_at_ms: i64) -> State {
        if deliveries >= self.delivery_limit {
            self.state_after_giving_up(Cause::DeliveryLimit)
        } else if Mutant::ShareReleaseArchives.is_active() {
            State::Finished
        } else {
            State::Available { at_ms: retry_at_ms }
        }
    }

    /// The time of the next delivery, if the last one failed at `now_ms`.
    fn retry_at_ms(&self, deliveries: u16, now_ms: i64) -> i64 {
        match self.backoff_ms_after(deliveries) {
            0 => runs::NO_BACKOFF,
            wait_ms => now_ms.saturating_add(wait_ms),
        }
    }
}

/// Records counted since the share-partition was loaded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// The records that were acknowledged as processed.
    pub accepted: u64,
    /// The deliveries of records that had been delivered before.
    pub redelivered: u64,
    /// The records that were given up and got a dead letter.
    pub dead_lettered: u64,
    /// The unfinished offsets that retention or DeleteRecords removed, plus the known jobs that
    /// compaction removed.
    pub expired: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.expired += other.expired;
        self.redelivered += other.redelivered;
        self.dead_lettered += other.dead_lettered;
    }
}

/// Records by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// All unfinished offsets, including the kinds below.
    pub(crate) backlog: u64,
    /// The records that are locked for an owner.
    pub(crate) acquired: u64,
    /// The records that wait for their retry after a failed delivery.
    pub(crate) backing_off: u64,
    /// The records that were given up, and wait for their dead letter to be written.
    pub(crate) archiving: u64,
    /// The records whose delivery time has not come yet.
    pub(crate) delayed: u64,
    /// The records that wait for an earlier record of their key.
    pub(crate) behind_key: u64,
}

/// One group's progress through one partition. Locks and back-offs are timed by the monotonic
/// clock, and delayed records by the wall clock.
#[derive(Debug)]
pub(crate) struct SharePartition {
    policy: Policy,
    runs: Runs,
    waiting: Waiting,
    /// The unfinished records of each key, for ordered delivery.
    keys: Keys,
    /// Tracks the pages in which the share coordinator keeps the waiting records.
    pub(crate) index: Index,
    /// The offset below which every tracked record has been scanned.
    scanned: Offset,
    /// A verification checks that the log still has the tracked records. For each
    /// `VerificationScope`, this is the offset at which `next_to_verify` continues.
    verified: [Offset; 2],
    /// How often the log cleaner had run when the last [`VerificationScope::All`] began.
    cleaner_runs_at_last_verification: Option<u64>,
    /// The number of fetches in a row that got no fresh record. A record is not fresh if it is a
    /// retry, or has waited behind an earlier record of its key. At
    /// `FETCHES_WITHOUT_FRESH_RECORDS_MAX`, one fetch skips such records, so that they cannot
    /// starve the fresh ones.
    fetches_without_fresh_records: u8,
    now: Time,
    log_start: Offset,
    /// The offset in the dead-letter partition from which to search for letters that were already
    /// written.
    pub(crate) mark: MarkState,
    totals: Totals,
}

impl SharePartition {
    /// The share-partition's start offset: the first one that is not stored as finished.
    pub(crate) fn start(&self) -> Offset {
        self.first_unfinished_from(Offset::ZERO)
    }

    /// The first offset from `from` on that is not stored as finished.
    fn first_unfinished_from(&self, from: Offset) -> Offset {
        let active =
            self.runs.overlapping(&(from..self.runs.end())).first().map(|run| run.offsets.start);
        let first = self.waiting.offsets(from).take(1).chain(active).min();
        first.unwrap_or(self.runs.end()).max(from)
    }

    pub(crate) fn waiting_records(&self) -> i64 {
        self.waiting.len()
    }

    /// Sets the wall-clock time by which the next [`Self::advance`] releases delayed records.
    pub(crate) fn set_wall_time(&mut self, time: TimestampMs) {
        self.now.wall_ms = time.0;
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    /// Applies changed settings. Running locks and back-offs keep their deadlines.
    pub(crate) fn set_policy(&mut self, policy: Policy) {
        let old = std::mem::replace(&mut self.policy, policy);
        if (old.is_ordered, old.has_delays) != (policy.is_ordered, policy.has_delays) {
            self.forget_scan();
        }
    }

    /// Ends the locks and waits that are over, and finishes what retention has deleted. Returns
    /// whether anything changed.
    pub(crate) fn advance(&mut self, now_ms: i64, log_start: Offset) -> bool {
        self.now.monotonic_ms = now_ms;
        if log_start > self.log_start {
            self.runs.extend_over_gap(log_start);
            self.mark_gone(&[(self.log_start..log_start, ())]);
            self.log_start = log_start;
        }
        let released = self.waiting.expire(self.now);
        let mut has_changed = !released.is_empty();
        self.release_keys(released);
        let unwanted =
            [Some(WaitClass::Gone), (!self.policy.has_dead_letters).then_some(WaitClass::Letter)];
        if let Some(class) =
            unwanted.into_iter().flatten().find(|class| self.waiting.count(*class) > 0)
        {
            let runs = self.waiting.take(&[class], Offset::ZERO, self.runs.write_capacity() as i64);
            self.runs.insert(runs);
        }
        let policy = self.policy;
        // A run has `undo` while its acknowledgement is still being stored.
        for run in self.runs.iter_mut().filter(|run| run.undo.is_none()) {
            if matches!(run.state, State::Acquired(lock) if lock.until_ms <= now_ms) {
                policy.unlock(run, policy.retry_at_ms(run.deliveries, now_ms));
                has_changed = true;
            }
            match run.state {
                State::Archiving(_) if !policy.has_dead_letters => run.change(State::Finished),
                // A dead letter that is due is still written.
                State::Archiving(_) | State::Finished => continue,
                // A locked record stays even if the log has lost it. Its lock still blocks its key,
                // and how the lock ends decides whether the job counts as lost.
                State::Acquired(_) if policy.lets_records_wait() => continue,
                _ if run.readiness.is_gone() => {
                    self.totals.expired += policy.discard(run, self.log_start)
                }
                State::Available { at_ms } if at_ms != runs::NO_BACKOFF && at_ms <= now_ms => {
                    run.state = State::Available { at_ms: runs::NO_BACKOFF };
                }
                _ => continue,
            }
            has_changed = true;
        }
        if has_changed {
            self.compact_runs();
        }
        self.activate_if_idle() || has_changed
    }

    /// Notes that the log has no records in `ranges`.
    fn mark_gone(&mut self, ranges: &[(Range<Offset>, ())]) {
        let policy = self.policy;
        self.runs.update(ranges, |run, ()| {
            run.readiness = policy.readiness_if_absent(run.readiness, run.deliveries)
        });
        for (offsets, ()) in ranges {
            self.waiting.update(offsets, |job| {
                job.readiness = policy.readiness_if_absent(job.readiness, job.deliveries)
            });
        }
    }

    /// Forgets the records that are stored as finished, and moves those that wait to `waiting`.
    fn compact_runs(&mut self) {
        let mut released = Vec::new();
        for run in self.runs.compact_runs() {
            if run.is_durably_finished() {
                released.extend(run.key.zip(Some(run.offsets.start)));
            } else {
                self.waiting.put_run(&run, self.now.monotonic_ms);
            }
        }
        self.release_keys(released);
    }

    /// Removes these records from their keys, which makes the next record of each key deliverable.
    fn release_keys(&mut self, records: Vec<(KeyHash, Offset)>) {
        let next =
            |readiness| if readiness == Readiness::Behind { Readiness::Next } else { readiness };
        for first in records.into_iter().filter_map(|(key, offset)| self.keys.remove(key, offset)) {
            match self.waiting.get(first) {
                Some(mut job) => {
                    job.readiness = next(job.readiness);
                    self.waiting.put(job);
                }
                None => self.runs.update(&[(first..first.next(), ())], |run, ()| {
                    run.readiness = next(run.readiness)
                }),
            }
        }
    }

    pub(crate) fn has_lock_of(&self, owner: Owner) -> bool {
        self.runs.iter().any(|run| run.lock_of(owner).is_some())
    }

    /// Ends the locks of a member whose session has ended. That uses up a delivery, but starts no
    /// back-off. Returns whether it had any.
    pub(crate) fn release_all(&mut self, owner: Owner) -> bool {
        let policy = self.policy;
        let mut has_changed = false;
        for run in self.runs.iter_mut() {
            // A lock that an earlier leader granted stays, because it was never part of this
            // session.
            if run.lock_of(owner).is_some_and(|lock| !lock.is_inherited()) {
                policy.unlock(run, runs::NO_BACKOFF);
                has_changed = true;
            } else if let Some(undo) = run.undo.as_mut().filter(|undo| undo.lock.owner == owner) {
                undo.lock.until_ms = i64::MIN;
            }
        }
        has_changed
    }

    /// When [`Self::advance`] next has work.
    pub(crate) fn due_at_ms(&self) -> Option<i64> {
        let due = |run: &Run| match run.state {
            State::Acquired(lock) => Some(lock.until_ms),
            State::Available { at_ms } if at_ms != runs::NO_BACKOFF => Some(at_ms),
            _ => None,
        };
        self.runs.iter().filter_map(due).chain(self.waiting.due_at_ms(self.now)).min()
    }

    /// The counts for a log that ends at `end`.
    pub(crate) fn counts(&self, end: Offset) -> Counts {
        let untracked = end.since(self.runs.end()).max(0).unsigned_abs();
        let waiting = |class| self.waiting.count(class).unsigned_abs();
        let mut counts = Counts {
            backlog: untracked + self.waiting.len().unsigned_abs(),
            acquired: 0,
            backing_off: waiting(WaitClass::Backoff),
            archiving: waiting(WaitClass::Letter),
            delayed: waiting(WaitClass::Delay),
            behind_key: waiting(WaitClass::Key),
        };
        for run in self.runs.iter().filter(|run| run.state != State::Finished) {
            let records = run.len().unsigned_abs();
            counts.backlog += records;
            match run.state {
                State::Acquired(_) => counts.acquired += records,
                State::Available { at_ms } if at_ms != runs::NO_BACKOFF => {
                    counts.backing_off += records;
                }
                State::Archiving(_) => counts.archiving += records,
                State::Delayed { .. } => counts.delayed += records,
                State::Available { .. } | State::Finished => {}
            }
        }
        counts
    }

    /// The first unfinished offset. Unlike `start`, it skips finished records even if that is not
    /// stored yet. If all tracked records are finished, it is the offset after them.
    pub(crate) fn oldest(&self) -> Offset {
        let unfinished = self.runs.iter().find(|run| run.state != State::Finished);
        let active = unfinished.map_or(self.runs.end(), |run| run.offsets.start);
        self.waiting.offsets(Offset::ZERO).take(1).fold(active, Offset::min)
    }
}

fn len(offsets: &Range<Offset>) -> i64 {
    offsets.end.since(offsets.start).max(0)
}

fn overlap(a: &Range<Offset>, b: &Range<Offset>) -> Range<Offset> {
    a.start.max(b.start)..a.end.min(b.end)
}
