//! A consumer's position and state in one partition.

use crate::Error;
use purlin_base::types::{LeaderEpoch, Offset, TopicId};
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Clone)]
pub(super) struct Position {
    /// The id that the topic must have, or `None` to read whichever topic has the name.
    pub(super) topic_id: Option<TopicId>,
    /// Offset of the next record to be handed out.
    pub(super) next_to_deliver: Offset,
    /// The leader epoch of the batch before `next_to_deliver`, if one was handed out.
    pub(super) leader_epoch: LeaderEpoch,
    /// Offset of the next fetch.
    pub(super) fetch_from: Offset,
    /// The epoch of the batch before `fetch_from`, if this consumer fetched it.
    pub(super) fetched_epoch: LeaderEpoch,
    /// The offset at which reading stops.
    pub(super) stop_at: Option<Offset>,
    /// The partition's end, as the last fetch reported it.
    pub(super) known_end: Option<Offset>,
    /// Whether a fetch for this partition is in flight.
    pub(super) fetching: bool,
    /// When a fetch last brought records.
    pub(super) last_served_at: Option<Instant>,
    /// When the current series of errors began. It is `None` after a successful fetch.
    pub(super) failing_since: Option<Instant>,
    /// The offset of the last storage error that was logged, so that retries do not log it again.
    pub(super) warned_offset: Option<Offset>,
}

impl Position {
    pub(super) fn new(offset: Offset) -> Self {
        Self {
            topic_id: None,
            next_to_deliver: offset,
            leader_epoch: LeaderEpoch::NONE,
            fetch_from: offset,
            fetched_epoch: LeaderEpoch::NONE,
            stop_at: None,
            known_end: None,
            fetching: false,
            last_served_at: None,
            failing_since: None,
            warned_offset: None,
        }
    }

    /// Whether every record before `stop_at` has been handed out.
    pub(super) fn is_finished(&self) -> bool {
        self.stop_at.is_some_and(|end| self.next_to_deliver >= end)
    }

    /// Whether everything before `stop_at` has been fetched, though perhaps not handed out yet.
    pub(super) fn is_fetched(&self) -> bool {
        self.stop_at.is_some_and(|end| self.fetch_from >= end)
    }

    /// Notes a successful fetch, which ends any run of errors.
    pub(super) fn note_success(&mut self, end: Offset) {
        self.failing_since = None;
        self.known_end = Some(end);
    }

    /// Notes that the partition cannot be read now. Fails once that has lasted for `patience_ms`.
    pub(super) fn note_failure(
        &mut self,
        what: &dyn Display,
        patience_ms: u64,
    ) -> Result<(), Error> {
        let timeout = Duration::from_millis(patience_ms);
        let since = *self.failing_since.get_or_insert_with(Instant::now);
        if since.elapsed() < timeout {
            return Ok(());
        }
        Err(Error::Stalled {
            waited_ms: since.elapsed().as_millis() as u64,
            last: what.to_string(),
        })
    }
}
