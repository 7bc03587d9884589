//! Loading the stored state, and the writes that keep it current. One write is in flight at a time.

use super::dead_letters::Mark;
use super::keys::Keys;
use super::runs::{Cause, Durability, Run, Runs, State};
use super::{Policy, SharePartition, Totals, overlap};
use crate::types::Offset;
use crate::types::mutant::Planted;
use std::ops::Range;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredState {
    Available,
    Archiving,
    Finished,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredRange {
    pub(crate) offsets: Range<Offset>,
    pub(crate) state: StoredState,
    pub(crate) deliveries: u16,
}

/// What a load finds, or what a write lays over that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) start: Offset,
    /// Ascending. In a load, an offset without a range was never acknowledged.
    pub(crate) ranges: Vec<StoredRange>,
    pub(crate) mark: Option<Mark>,
}

impl SharePartition {
    /// The state of a new leader. It has no locks, and back-offs start again.
    ///
    /// The stored state passes `log_end` only if the log lost records. Their offsets will be used
    /// again, so it is disregarded there.
    pub(crate) fn load(stored: &Stored, policy: Policy, log_end: Offset, now_ms: i64) -> Self {
        let mut runs = Runs::new(stored.start.min(log_end));
        for range in &stored.ranges {
            let offsets = overlap(&range.offsets, &(runs.end()..log_end));
            if offsets.is_empty() {
                continue;
            }
            let mut hole = Run::fresh(runs.end()..offsets.start);
            if Planted::ShareRecoverySkipsHoles.is_active() {
                hole.state = State::Finished;
            }
            runs.push(hole);
            let deliveries = range.deliveries;
            let state = match range.state {
                StoredState::Available => {
                    State::Available { at_ms: policy.retry_at_ms(deliveries, now_ms) }
                }
                // The cause is not stored.
                StoredState::Archiving if deliveries >= policy.delivery_limit => {
                    State::Archiving(Cause::DeliveryLimit)
                }
                StoredState::Archiving => State::Archiving(Cause::Rejected),
                StoredState::Finished => State::Finished,
            };
            runs.push(Run { state, deliveries, ..Run::fresh(offsets) });
        }
        runs.tidy();
        Self {
            policy,
            keys: policy.is_ordered.then(|| Keys::new(runs.start())),
            runs,
            log_start: Offset::ZERO,
            mark: stored.mark,
            mark_durability: Durability::Stored,
            has_mark_moved: false,
            totals: Totals::default(),
        }
    }

    pub(crate) fn needs_write(&self) -> bool {
        self.mark_durability == Durability::Unwritten
            || self.has_mark_moved
            || self.runs.iter().any(|run| run.durability == Durability::Unwritten)
    }

    /// All changes since the last write, if there are any. [`Self::end_write`] must follow.
    pub(crate) fn begin_write(&mut self) -> Option<Stored> {
        if !self.needs_write() {
            return None;
        }
        if self.mark_durability == Durability::Unwritten {
            self.mark_durability = Durability::Writing;
        }
        self.has_mark_moved = false;
        let start = self.oldest();
        let mut ranges: Vec<StoredRange> = Vec::new();
        for run in self.runs.iter_mut().filter(|run| run.durability == Durability::Unwritten) {
            run.durability = Durability::Writing;
            let (state, deliveries) = match run.state {
                State::Available { .. } => (StoredState::Available, run.deliveries),
                State::Acquired(_) => (StoredState::Available, run.deliveries.saturating_sub(1)),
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
        Some(Stored { start, ranges, mark: self.mark })
    }

    /// Ends the write in flight. After a failure its acknowledgements are undone. The store may
    /// have applied it all the same, so the next write covers the same offsets.
    pub(crate) fn end_write(&mut self, is_stored: bool) {
        let outcome = if is_stored { Durability::Stored } else { Durability::Unwritten };
        if self.mark_durability == Durability::Writing {
            self.mark_durability = outcome;
        }
        for run in self.runs.iter_mut().filter(|run| run.durability == Durability::Writing) {
            run.durability = outcome;
            match run.undo.take() {
                Some(undo) if !is_stored => run.state = State::Acquired(undo.lock),
                Some(undo) if undo.is_accept => self.totals.accepted += run.len().unsigned_abs(),
                _ => {}
            }
            if let Some(keys) = self.keys.as_mut().filter(|_| run.is_settled()) {
                keys.remove(&run.offsets);
            }
        }
        self.runs.tidy();
    }
}
