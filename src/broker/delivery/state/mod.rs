//! The delivery state of one share-partition on its leader (KIP-932), as a pure state machine.
//!
//! ```text
//! Available ──fetch──▶ Acquired ──accept, gap───────────────────────────▶ Finished
//!     ▲                  │  └─────reject, limit──▶ Archiving ──written──▶ Finished
//!     └─release, expiry──┘
//! ```
//!
//! Invariants:
//! - An offset has at most one owner.
//! - An acknowledgement has no effect on delivery until it is stored, and is undone if that fails.
//! - The start offset, and the next record of a key, move only over records stored as finished.
//! - A record that needs a dead letter is finished only once the letter is replicated.
//! - Work is proportional to ranges, not records, unless the group is ordered by key.

mod acknowledge;
mod acquire;
mod dead_letters;
mod keys;
mod persist;
mod runs;
#[cfg(test)]
mod tests;

pub(crate) use acknowledge::{Ack, AckError, AckKind};
pub(crate) use acquire::{Acquired, Batch, Take};
pub(crate) use dead_letters::{DeadLetter, Mark, Route, is_missing};
pub(crate) use persist::{Stored, StoredRange, StoredState};
pub(crate) use runs::{Cause, Owner};

use crate::types::Offset;
use crate::types::mutant::Planted;
use keys::Keys;
use runs::{Durability, Run, Runs, State};
use std::ops::Range;

/// The group's settings that decide about delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(crate) lock_ms: i64,
    pub(crate) delivery_limit: u16,
    pub(crate) locks_max: i64,
    pub(crate) may_renew: bool,
    pub(crate) backoff_ms: i64,
    pub(crate) backoff_ms_max: i64,
    pub(crate) is_ordered: bool,
    pub(crate) has_dead_letters: bool,
}

impl Policy {
    /// The wait after `deliveries` failed deliveries.
    fn backoff_after(&self, deliveries: u16) -> i64 {
        let Some(doublings) = deliveries.checked_sub(1) else { return 0 };
        self.backoff_ms.saturating_mul(1 << doublings.min(32)).min(self.backoff_ms_max)
    }

    /// The state of a record that is given up.
    fn given_up(&self, cause: Cause) -> State {
        if self.has_dead_letters && !Planted::DeadLetterSkipped.is_active() {
            State::Archiving(cause)
        } else {
            State::Finished
        }
    }

    /// The state after a delivery that ended without a result.
    fn released(&self, deliveries: u16, retry_at_ms: i64) -> State {
        if deliveries >= self.delivery_limit {
            self.given_up(Cause::DeliveryLimit)
        } else if Planted::ShareReleaseArchives.is_active() {
            State::Finished
        } else {
            State::Available { at_ms: retry_at_ms }
        }
    }

    /// The time of the next delivery, if the last one failed at `now_ms`.
    fn retry_at_ms(&self, deliveries: u16, now_ms: i64) -> i64 {
        match self.backoff_after(deliveries) {
            0 => runs::AT_ONCE,
            wait_ms => now_ms.saturating_add(wait_ms),
        }
    }
}

/// Records counted since the share-partition was loaded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    pub accepted: u64,
    pub redelivered: u64,
    pub dead_lettered: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, other: Self) {
        self.accepted += other.accepted;
        self.redelivered += other.redelivered;
        self.dead_lettered += other.dead_lettered;
    }
}

/// Records by state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    /// All unfinished offsets, including the three kinds below.
    pub(crate) backlog: u64,
    pub(crate) acquired: u64,
    pub(crate) backing_off: u64,
    pub(crate) archiving: u64,
}

/// One group's progress through one partition. Times are monotonic.
#[derive(Debug)]
pub(crate) struct SharePartition {
    policy: Policy,
    runs: Runs,
    /// Present if the group is ordered by key.
    keys: Option<Keys>,
    log_start: Offset,
    mark: Option<Mark>,
    /// Of the mark's destination. Its offset may lag in the store, which only lengthens a search.
    mark_durability: Durability,
    /// Its offset has moved. The stored one holds back deletions, so it should follow.
    has_mark_moved: bool,
    totals: Totals,
}

impl SharePartition {
    pub(crate) fn start(&self) -> Offset {
        self.runs.start()
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals
    }

    /// Applies changed settings. Running locks and back-offs keep their deadlines.
    pub(crate) fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
        if policy.is_ordered != self.keys.is_some() {
            self.keys = policy.is_ordered.then(|| Keys::new(self.runs.start()));
        }
    }

    /// Expires locks and back-offs, and finishes what retention has deleted. Returns whether
    /// anything changed.
    pub(crate) fn advance(&mut self, now_ms: i64, log_start: Offset) -> bool {
        let policy = self.policy;
        let mut has_changed = false;
        for run in self.runs.iter_mut() {
            match run.state {
                State::Acquired(lock) if lock.until_ms <= now_ms => {
                    let retry_at_ms = policy.retry_at_ms(run.deliveries, now_ms);
                    run.change(policy.released(run.deliveries, retry_at_ms));
                }
                State::Available { at_ms } if at_ms != runs::AT_ONCE && at_ms <= now_ms => {
                    run.state = State::Available { at_ms: runs::AT_ONCE };
                }
                State::Archiving(_) if !policy.has_dead_letters && run.undo.is_none() => {
                    run.change(State::Finished);
                }
                _ => continue,
            }
            has_changed = true;
        }
        self.log_start = self.log_start.max(log_start);
        if self.log_start > self.runs.start() {
            has_changed |= self.drop_deleted();
        }
        if has_changed {
            self.runs.tidy();
        }
        has_changed
    }

    /// A dead letter that is due is still written, and a locked record still holds back its key.
    fn drop_deleted(&mut self) -> bool {
        let deleted = self.runs.start()..self.log_start;
        let keeps_locks = self.policy.is_ordered;
        self.runs.extend_to(deleted.end);
        if let Some(keys) = &mut self.keys {
            keys.skip_to(deleted.end);
        }
        let mut has_changed = false;
        self.runs.update(&[(deleted, ())], |run, ()| {
            let is_dropped = match run.state {
                State::Available { .. } => run.undo.is_none(),
                State::Acquired(_) => !keeps_locks,
                State::Archiving(_) | State::Finished => false,
            };
            if is_dropped {
                run.change(State::Finished);
                has_changed = true;
            }
        });
        has_changed
    }

    /// Ends the locks of a member whose session has ended. That uses up a delivery, but starts no
    /// back-off. Returns whether it had any.
    pub(crate) fn release_all(&mut self, owner: Owner) -> bool {
        let policy = self.policy;
        let mut has_changed = false;
        for run in self.runs.iter_mut() {
            if run.lock_of(owner).is_some() {
                run.change(policy.released(run.deliveries, runs::AT_ONCE));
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
            State::Available { at_ms } if at_ms != runs::AT_ONCE => Some(at_ms),
            _ => None,
        };
        self.runs.iter().filter_map(due).min()
    }

    /// The counts for a log that ends at `end`.
    pub(crate) fn counts(&self, end: Offset) -> Counts {
        let untracked = end.since(self.runs.end()).max(0).unsigned_abs();
        let mut counts = Counts { backlog: untracked, ..Counts::default() };
        for run in self.runs.iter().filter(|run| run.state != State::Finished) {
            let records = run.len().unsigned_abs();
            counts.backlog += records;
            match run.state {
                State::Acquired(_) => counts.acquired += records,
                State::Available { at_ms } if at_ms != runs::AT_ONCE => {
                    counts.backing_off += records;
                }
                State::Archiving(_) => counts.archiving += records,
                State::Available { .. } | State::Finished => {}
            }
        }
        counts
    }

    /// The first unfinished offset, which may not exist yet.
    pub(crate) fn oldest(&self) -> Offset {
        let unfinished = self.runs.iter().find(|run| run.state != State::Finished);
        unfinished.map_or(self.runs.end(), |run| run.offsets.start)
    }
}

fn len(offsets: &Range<Offset>) -> i64 {
    offsets.end.since(offsets.start).max(0)
}

fn overlap(a: &Range<Offset>, b: &Range<Offset>) -> Range<Offset> {
    a.start.max(b.start)..a.end.min(b.end)
}
