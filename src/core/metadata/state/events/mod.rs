//! The cluster's history of events, as a part of the replicated state.
//!
//! ```text
//!  Caused(origin, proposal) --> apply --> compare the states --+
//!                                                              +--> History
//!  RecordEvents(occurrences) ----------------------------------+
//! ```
//!
//! A proposal that can change something of interest carries its `Origin`. Each node derives the
//! events from the states before and after it, so they are committed with the change itself.
//! Changes outside the metadata, such as a reset of offsets, arrive as finished `Occurrence`s.
//!
//! Invariants:
//! - No rule reads the history, and the state's digest leaves it out. Two releases may therefore
//!   word or count the events of one entry differently.
//! - A sequence number follows from the Raft index, so those releases still agree on the order.
//! - An event holds no secret.

mod access;
mod configs;
mod derive;
mod draft;
mod drafts;
mod history;
mod partitions;

pub use draft::{Cause, Draft};
pub(crate) use draft::{Occurrence, Origin};
pub use history::History;
pub(super) use history::KEY;
pub(crate) use partitions::node_list;
pub use partitions::partition_list;

use super::proposal::Proposal;
use super::{Delta, Response, State};
use derive::Scope;

impl State {
    /// The newest events of each class.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }
}

impl Proposal {
    /// Whether applying this can give an event, so that its entry needs an origin.
    pub(crate) fn may_cause_events(&self) -> bool {
        Scope::of(self).is_some()
    }
}

/// Applies a proposal, and adds what it changed to the history.
pub(super) fn apply(
    origin: &Origin,
    proposal: Proposal,
    state: &mut State,
    index: u64,
    delta: &mut Delta,
) -> Response {
    let Some(scope) = Scope::of(&proposal) else { return proposal.apply(state, index, delta) };
    let before = state.clone();
    let mut own_delta = Delta::default();
    let response = proposal.apply(state, index, &mut own_delta);
    for draft in scope.derive(origin, &before, state, &own_delta) {
        state.history.add(index, origin.attribute(draft));
    }
    delta.merge(own_delta);
    response
}

/// Adds the events that a node has queued. It skips those that the history has already, because a
/// node repeats a batch whose outcome it did not learn.
pub(super) fn record(state: &mut State, index: u64, occurrences: Vec<Occurrence>) {
    for occurrence in occurrences {
        if !state.history.contains(&occurrence) {
            state.history.add(index, occurrence);
        }
    }
}
