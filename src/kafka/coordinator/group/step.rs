//! One step of the group coordinator's state machine, such as handling a request or the due timers:
//! its inputs, and the records and responses that it produces.

use super::api::Response;
use super::record::EncodedRecord;
use crate::limits::{GROUP_COMMIT_BYTES_MAX, GROUP_STEP_BYTES};
use crate::machine::{Now, Ticket, Topics};

/// The records and responses that a step has produced.
#[derive(Debug, Default)]
#[must_use]
pub struct Effects {
    /// The records, which must be written atomically, as one batch. They have already been applied
    /// to the state in memory.
    pub records: Vec<EncodedRecord>,
    /// The responses, which are sent once the records, and all before them, are committed.
    pub responses: Vec<(Ticket, Response)>,
}

/// A step under way.
pub(super) struct Step<'a> {
    pub(super) now: Now,
    pub(super) topics: &'a dyn Topics,
    /// The caller's rights. It is set if ACLs limit the topics that the caller may describe.
    pub(super) viewer: Option<super::Viewer>,
    effects: Effects,
    /// The size of the keys and values of the records so far.
    bytes: usize,
    /// Whether the step has done slow work, such as matching patterns.
    has_done_slow_work: bool,
}

impl<'a> Step<'a> {
    pub(super) fn new(now: Now, topics: &'a dyn Topics) -> Self {
        Self {
            now,
            topics,
            viewer: None,
            effects: Effects::default(),
            bytes: 0,
            has_done_slow_work: false,
        }
    }

    /// Queues the response to the request that `ticket` identifies: the current request, or an
    /// earlier one that has been waiting.
    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        self.effects.responses.push((ticket, response));
    }

    /// Queues a record for writing. The caller applies it to the state in memory.
    pub(super) fn record(&mut self, record: EncodedRecord) {
        self.bytes += record.key.len() + record.value.as_ref().map_or(0, bytes::Bytes::len);
        self.effects.records.push(record);
    }

    /// How many records the step has queued.
    pub(super) fn record_count(&self) -> usize {
        self.effects.records.len()
    }

    /// Marks the step as slow, so that work that can wait is left to the next step.
    pub(super) fn mark_slow_work(&mut self) {
        self.has_done_slow_work = true;
    }

    /// Whether work that can wait for another step should do so.
    pub(super) fn should_yield(&self) -> bool {
        self.has_done_slow_work || self.bytes >= GROUP_STEP_BYTES
    }

    /// Whether the step's records have reached the limit at which even urgent work must stop.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= GROUP_COMMIT_BYTES_MAX
    }

    pub(super) fn into_effects(self) -> Effects {
        self.effects
    }
}
