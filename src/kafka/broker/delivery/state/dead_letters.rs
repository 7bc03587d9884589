//! Decides how dead letters are written, so that each is written exactly once.
//!
//! A record stays in Archiving until its letter is replicated. `mark` says where to search for it.

use super::SharePartition;
use super::runs::{Cause, State};
use super::waiting::{Wait, WaitClass};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;

/// A record whose letter is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeadLetter {
    pub(crate) offset: Offset,
    pub(crate) deliveries: u16,
    pub(crate) cause: Cause,
}

/// Whether the letter for `offset` is appended, given those that the search has found.
pub(crate) fn is_missing(existing: &BTreeSet<Offset>, offset: Offset) -> bool {
    !existing.contains(&offset) || Mutant::DeadLetterRepeated.is_active()
}

impl SharePartition {
    /// The records that are stored as Archiving, in ascending order.
    pub(crate) fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        self.waiting.of_class(WaitClass::Letter).filter_map(|job| match job.wait {
            Wait::Letter(cause) => {
                Some(DeadLetter { offset: job.offset, deliveries: job.deliveries, cause })
            }
            _ => None,
        })
    }

    /// Finishes records in Archiving, and counts them. Such a record may have no letter, if an
    /// earlier accept that failed and was undone here took effect in the store after all.
    pub(crate) fn archive(&mut self, offsets: &BTreeSet<Offset>) -> u64 {
        let ranges: Vec<_> = offsets.iter().map(|offset| (*offset..offset.next(), ())).collect();
        let due = offsets.iter().filter_map(|offset| {
            self.waiting.get(*offset).filter(|job| job.class() == WaitClass::Letter)?;
            self.waiting.remove(*offset)
        });
        self.runs.insert(due.collect());
        let mut count = 0;
        self.runs.update(&ranges, |run, ()| {
            if matches!(run.state, State::Archiving(_)) && run.undo.is_none() {
                run.change(State::Finished);
                count += 1;
            }
        });
        self.compact_runs();
        count
    }

    /// Finishes the records whose letters are replicated. `written` has all letters of this
    /// share-partition from the mark up to `searched_to`.
    pub(crate) fn dead_lettered(&mut self, written: &BTreeSet<Offset>, searched_to: Offset) {
        self.totals.dead_lettered += self.archive(written);
        let archiving = || self.runs.iter().filter(|run| matches!(run.state, State::Archiving(_)));
        // A successor can write the letter of a record whose write is still unanswered here. The
        // next search must find that letter again.
        let is_needed = archiving().any(|run| written.range(run.offsets.clone()).next().is_some());
        if archiving().next().is_none() && self.waiting.count(WaitClass::Letter) == 0 {
            self.mark.set(None);
        } else if !is_needed {
            self.mark.advance_to(searched_to);
        }
    }
}
