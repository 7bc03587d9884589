//! One step of a shard: what it may look at, and what it has decided.

use super::api::Response;
use super::record::Encoded;
use crate::limits::{GROUP_COMMIT_BYTES_MAX, GROUP_STEP_BYTES};
use crate::machine::{Now, Ticket, Topics};

/// What a step decided.
#[derive(Debug, Default)]
#[must_use]
pub struct Effects {
    /// To be written as one batch, so that all of it happens or nothing. They are replayed already.
    pub records: Vec<Encoded>,
    /// To be sent once the records, and all before them, are committed.
    pub responses: Vec<(Ticket, Response)>,
}

/// A step under way.
pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) topics: &'a dyn Topics,
    /// Set if ACLs limit the topics that the caller may describe.
    pub(super) viewer: Option<super::Viewer>,
    effects: Effects,
    bytes: usize,
    /// Whether the step has done slow work, such as matching patterns.
    has_worked: bool,
}

impl<'a> Step<'a> {
    pub(super) fn new(now: Now, topics: &'a dyn Topics) -> Self {
        Self { now, topics, viewer: None, effects: Effects::default(), bytes: 0, has_worked: false }
    }

    /// Responds to a call: this one, or one that has waited.
    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        self.effects.responses.push((ticket, response));
    }

    /// Adds a record, after it was replayed.
    pub(super) fn record(&mut self, record: Encoded) {
        self.bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
        self.effects.records.push(record);
    }

    /// Marks the step as slow, so that work that can wait is left to the next one.
    pub(super) fn has_worked(&mut self) {
        self.has_worked = true;
    }

    /// Whether work that can wait for another step should do so.
    pub(super) fn is_large(&self) -> bool {
        self.has_worked || self.bytes >= GROUP_STEP_BYTES
    }

    /// Whether the step's records have reached the limit at which even urgent work must stop.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= GROUP_COMMIT_BYTES_MAX
    }

    pub(super) fn into_effects(self) -> Effects {
        self.effects
    }
}
