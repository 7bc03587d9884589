//! Decides how dead letters are written, so that each is written exactly once.
//!
//! A *letter* is written to a dead-letter topic for each record that a share group gives up. The
//! record stays in the state Archiving until its letter is replicated. Before letters are appended,
//! that topic is searched for earlier copies, from a stored offset called the *mark*. The *store*
//! is the share coordinator.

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
    /// How many times the record was delivered.
    pub(crate) deliveries: u16,
    pub(crate) cause: Cause,
}

/// Whether the letter for `offset` still has to be appended. `existing` has the offsets whose
/// letters the search has found.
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

    /// Finishes those of `offsets` that are in Archiving, and returns their number. Such a record
    /// may have no letter, because the store may already have it as finished. That happens if the
    /// write of an Accept acknowledgement seemed to fail, so that this leader undid the Accept, but
    /// the write took effect after all.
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
        // The search may have found a letter whose record `archive` could not finish, because this
        // leader's write of that record to the store is still unanswered. A later leader has
        // written such a letter. The mark then does not advance, so that the next search finds the
        // letter again.
        let is_needed = archiving().any(|run| written.range(run.offsets.clone()).next().is_some());
        if archiving().next().is_none() && self.waiting.count(WaitClass::Letter) == 0 {
            self.mark.set(None);
        } else if !is_needed {
            self.mark.advance_to(searched_to);
        }
    }
}
