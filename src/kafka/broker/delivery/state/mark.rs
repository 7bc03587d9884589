//! The position from which a share-partition's dead letters are searched for duplicates.
//!
//! A *letter* is written for each record that the group gives up, and the record is in the state
//! Archiving meanwhile. Before any letter is sent, a *mark* is written to the *store* (the share
//! coordinator): a committed offset of the dead-letter partition. Every copy that any leader writes
//! for a record in Archiving thus lies at or above the mark. The dead-letter partition's leader
//! searches from there, and appends only the missing letters.
//!
//! To change the destination, the mark is stored as *sealed*. The dead-letter partition's leader
//! asks the store for confirmation before each append, so from then on it refuses even the calls
//! that are already in flight. A last search therefore finds every letter that the old destination
//! will ever have.

use super::runs::Durability;
use purlin_base::types::{Offset, PartitionIndex, TopicId};

/// Where to search for letters that were written already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionIndex,
    pub(crate) offset: Offset,
    /// Whether this destination is being left, so that no more letters may be written to it.
    pub(crate) is_sealed: bool,
}

/// The next step towards the group's dead-letter topic.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Route {
    /// Set a mark in the dead-letter topic.
    Choose,
    /// Wait until the mark is stored.
    Wait,
    /// Send the letters, and search for earlier copies from this mark.
    Send(Mark),
    /// Leave the former dead-letter partition: search it from this sealed mark to its end, and then
    /// clear the mark.
    Leave(Mark),
}

/// A share-partition's mark, and whether its latest changes have been written to the store.
#[derive(Debug)]
pub(crate) struct MarkState {
    mark: Option<Mark>,
    /// Whether the mark's destination is stored. Its stored offset may lag, which only lengthens a
    /// search.
    durability: Durability,
    /// Whether the mark's offset has advanced since the last write. The new offset must be written
    /// too, because the letters from the stored offset on cannot be deleted until then.
    has_moved: bool,
}

impl MarkState {
    /// The state of a new leader, which has read `mark` from the store.
    pub(super) fn load(mark: Option<Mark>) -> Self {
        Self { mark, durability: Durability::Stored, has_moved: false }
    }

    /// The mark, and whether it is stored. Letters may be sent only under a stored one.
    pub(crate) fn get(&self) -> Option<(Mark, bool)> {
        self.mark.map(|mark| (mark, self.durability == Durability::Stored))
    }

    /// The next step for writing letters to `topic`. A mark in another topic is sealed first.
    pub(crate) fn route(&mut self, topic: TopicId) -> Route {
        match self.get() {
            None => Route::Choose,
            Some((_, false)) => Route::Wait,
            Some((mark, true)) if mark.is_sealed => Route::Leave(mark),
            Some((mark, true)) if mark.topic == topic => Route::Send(mark),
            Some((mark, true)) => {
                self.set(Some(Mark { is_sealed: true, ..mark }));
                Route::Wait
            }
        }
    }

    /// Sets or clears the mark. Before the destination changes, the earlier one must be sealed and
    /// searched to its end, or its topic must be deleted.
    pub(crate) fn set(&mut self, mark: Option<Mark>) {
        self.mark = mark;
        self.durability = Durability::Unwritten;
    }

    /// Lets the next search begin at `offset`, because no letter below it is needed any more.
    pub(super) fn advance_to(&mut self, offset: Offset) {
        if let Some(mark) = &mut self.mark {
            self.has_moved |= mark.offset != offset;
            mark.offset = offset;
        }
    }

    pub(super) fn needs_write(&self) -> bool {
        self.durability == Durability::Unwritten || self.has_moved
    }

    /// Returns the mark for the write that begins now.
    pub(super) fn begin_write(&mut self) -> Option<Mark> {
        if self.durability == Durability::Unwritten {
            self.durability = Durability::Writing;
        }
        self.has_moved = false;
        self.mark
    }

    /// Ends the write in flight. A mark that was set meanwhile still needs its own write.
    pub(super) fn end_write(&mut self, outcome: Durability) {
        if self.durability == Durability::Writing {
            self.durability = outcome;
        }
    }
}
