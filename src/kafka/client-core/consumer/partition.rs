//! A consumer's position and state in one partition.

use super::history::EpochHistory;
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
    /// The epoch of the record before `fetch_from`, or an upper bound of it, if either is known. A
    /// later leader is asked whether that epoch reaches `fetch_from` in its log.
    pub(super) fetched_epoch: LeaderEpoch,
    /// The epochs of the batches that were handed out.
    pub(super) history: EpochHistory,
    /// The epoch of the leader that last returned batches.
    pub(super) served_in: LeaderEpoch,
    /// A leader's epoch, and an offset that its log is known to have reached.
    reached: Option<(LeaderEpoch, Offset)>,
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
            history: EpochHistory::default(),
            served_in: LeaderEpoch::NONE,
            reached: None,
            stop_at: None,
            known_end: None,
            fetching: false,
            last_served_at: None,
            failing_since: None,
            warned_offset: None,
        }
    }

    /// A position at an offset that the leader of `epoch` has reported. That may be `NONE`.
    pub(super) fn listed(offset: Offset, epoch: LeaderEpoch) -> Self {
        Self { fetched_epoch: epoch, reached: Some((epoch, offset)), ..Self::new(offset) }
    }

    /// A position at an offset that was committed with `epoch`. That may be `NONE`.
    pub(super) fn committed(offset: Offset, epoch: LeaderEpoch) -> Self {
        let mut position = Self { leader_epoch: epoch, fetched_epoch: epoch, ..Self::new(offset) };
        position.history.note(epoch, offset..offset);
        position
    }

    /// Sets the id that the topic must have, and the offset at which reading stops.
    pub(super) fn limited_to(self, topic_id: Option<TopicId>, stop_at: Option<Offset>) -> Self {
        Self { topic_id, stop_at, ..self }
    }

    /// Moves to an offset that comes without an epoch.
    ///
    /// An epoch is kept only if the log is known to have reached `offset` in it. The epoch in the
    /// cached metadata would not do: the offset may belong to a later leader, and a clean election
    /// would then look like a truncation, and repeat records.
    pub(super) fn seek(&mut self, offset: Offset) {
        let fetched_epoch = [
            self.history.epoch_reaching(offset),
            (offset <= self.fetch_from).then_some(self.fetched_epoch),
            self.reached.filter(|(_, end)| offset <= *end).map(|(epoch, _)| epoch),
        ]
        .into_iter()
        .flatten()
        .find(|epoch| epoch.is_known())
        .unwrap_or(LeaderEpoch::NONE);
        // The old epoch may end below a later offset. If the two were committed together, the
        // partition's next owner would take that for a truncation.
        let leader_epoch =
            if offset <= self.next_to_deliver { self.leader_epoch } else { LeaderEpoch::NONE };
        let mut history = std::mem::take(&mut self.history);
        history.truncate(offset);
        *self = Self {
            topic_id: self.topic_id,
            stop_at: self.stop_at,
            leader_epoch,
            fetched_epoch,
            history,
            served_in: self.served_in,
            reached: self.reached,
            ..Self::new(offset)
        };
    }

    /// The first offset that was read in an epoch above `epoch`, which the leader of `current`
    /// lacks. A leader's own batches are not lost, although its remote tier may hold epochs that
    /// its local log does not know.
    fn first_lost(&self, epoch: LeaderEpoch, current: LeaderEpoch) -> Option<Offset> {
        self.history.start_after(epoch).filter(|_| self.served_in != current)
    }

    /// Handles the report of the leader of `current` that its latest epoch up to `fetched_epoch` is
    /// `epoch`, which ends at `end`. Returns the offset at which reading continues, if records were
    /// replaced.
    ///
    /// The next fetch is validated again, because this consumer may not have seen `epoch` either.
    pub(super) fn diverge(
        &mut self,
        (epoch, end): (LeaderEpoch, Offset),
        current: LeaderEpoch,
    ) -> Option<Offset> {
        // The leader has no record of the later epochs, even where they lie below `end` (KIP-279).
        let first_lost = self.first_lost(epoch, current);
        let offset = first_lost.unwrap_or(end).min(end).min(self.next_to_deliver);
        // An upper bound may be an epoch without records, which the next leader need not know.
        let is_replaced = first_lost.is_some() || end < self.fetch_from;
        // A report that changes nothing would otherwise be repeated for ever.
        let has_progress = epoch < self.fetched_epoch || offset < self.fetch_from;
        self.reached = None;
        self.seek(offset);
        self.fetched_epoch =
            if has_progress { self.fetched_epoch.min(epoch) } else { LeaderEpoch::NONE };
        self.leader_epoch = self.leader_epoch.min(self.fetched_epoch);
        is_replaced.then_some(offset)
    }

    /// Notes the high watermark that the leader of `epoch` has reported. A position without an
    /// epoch gets one from this, so that it is validated even if no batch arrives.
    pub(super) fn note_leader(&mut self, epoch: LeaderEpoch, high_watermark: Offset) {
        self.reached = Some((epoch, high_watermark));
        if !self.fetched_epoch.is_known() && self.fetch_from <= high_watermark {
            self.fetched_epoch = epoch;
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
