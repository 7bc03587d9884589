//! Decides how dead letters are written, so that each is written exactly once.
//!
//! Before any letter is sent, a *mark* is stored: a committed offset of the dead-letter partition.
//! Every copy that any leader writes for a record in Archiving thus lies at or above the mark. The
//! dead-letter partition's leader searches from there, and appends only the missing letters.
//!
//! To change the destination, the mark is stored as sealed, which stops all calls that are still on
//! their way. A last search then finds every letter that the old destination will ever have.

use super::SharePartition;
use super::runs::{Cause, Durability, State};
use super::waiting::{Class, Wait};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, PartitionIndex, TopicId};
use std::collections::BTreeSet;

/// Where to search for letters that were written already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionIndex,
    pub(crate) offset: Offset,
    pub(crate) is_sealed: bool,
}

/// The next step towards the group's dead-letter topic.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Route {
    /// Set a mark in the dead-letter topic.
    Choose,
    /// Wait until the mark is stored.
    Wait,
    Send(Mark),
    /// Search to the end, and then clear the mark.
    Leave(Mark),
}

/// A record whose letter is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeadLetter {
    pub(crate) offset: Offset,
    pub(crate) deliveries: u16,
    pub(crate) cause: Cause,
}

/// Whether the letter for `offset` is appended, given those that the search has found.
pub(crate) fn is_missing(found: &BTreeSet<Offset>, offset: Offset) -> bool {
    !found.contains(&offset) || Mutant::DeadLetterRepeated.is_active()
}

impl SharePartition {
    /// The records that are stored as Archiving, in ascending order.
    pub(crate) fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        self.waiting.of_class(Class::Letter).filter_map(|job| match job.wait {
            Wait::Letter(cause) => {
                Some(DeadLetter { offset: job.offset, deliveries: job.deliveries, cause })
            }
            _ => None,
        })
    }

    /// The mark, and whether it is stored. Letters may be sent only under a stored one.
    pub(crate) fn mark(&self) -> Option<(Mark, bool)> {
        self.mark.map(|mark| (mark, self.mark_durability == Durability::Stored))
    }

    /// The next step for writing letters to `topic`. A mark in another topic is sealed first.
    pub(crate) fn route(&mut self, topic: TopicId) -> Route {
        match self.mark() {
            None => Route::Choose,
            Some((_, false)) => Route::Wait,
            Some((mark, true)) if mark.is_sealed => Route::Leave(mark),
            Some((mark, true)) if mark.topic == topic => Route::Send(mark),
            Some((mark, true)) => {
                self.set_mark(Some(Mark { is_sealed: true, ..mark }));
                Route::Wait
            }
        }
    }

    /// Chooses a destination. An earlier one must be sealed and searched to its end, or be gone.
    pub(crate) fn set_mark(&mut self, mark: Option<Mark>) {
        self.mark = mark;
        self.mark_durability = Durability::Unwritten;
    }

    /// Finishes records in Archiving, and counts them. Such a record may have no letter, if an
    /// earlier accept that failed and was undone here took effect in the store after all.
    pub(crate) fn archive(&mut self, offsets: &BTreeSet<Offset>) -> u64 {
        let ranges: Vec<_> = offsets.iter().map(|offset| (*offset..offset.next(), ())).collect();
        let due = offsets.iter().filter_map(|offset| {
            self.waiting.get(*offset).filter(|job| job.class() == Class::Letter)?;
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
        self.tidy();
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
        if archiving().next().is_none() && self.waiting.count(Class::Letter) == 0 {
            self.set_mark(None);
        } else if let Some(mark) = self.mark.as_mut().filter(|_| !is_needed) {
            self.has_mark_moved |= mark.offset != searched_to;
            mark.offset = searched_to;
        }
    }
}
