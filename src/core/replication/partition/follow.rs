//! The follower's side of replication: applies the leader's fetch responses to the local log.
//!
//! Invariants:
//! - A response from an older leader epoch, or to a fetch from before a truncation, changes
//!   nothing.
//! - The recovery point is lowered before the log is truncated below it.
//! - The leader epochs of appended batches never decrease, and never exceed the sender's.
//!
//! To *restart* a log is to empty it and continue at a given offset. A truncation is *unclean* if
//! it removes committed records. `Inner` is the partition's state under its lock, and a *step* is
//! one transition of the replica's state machine.

use super::position::{FetchPosition, FollowerStatus};
use super::{Inner, LogAction, Partition};
use crate::replica::fast_path::{self, Extension};
use crate::replica::{FetchReply, Input, LogView};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{LeaderEpoch, NodeId, Offset};
use purlin_storage::{AppendError, Log, LogAppendInfo, Origin, Reason};

/// One partition's part of a leader's fetch response.
#[derive(Debug, Clone)]
pub enum LeaderResponse {
    /// The next batches, or none.
    Records {
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
        /// Whole batches, as the leader stores them.
        records: Bytes,
    },
    /// The logs diverge before the follower's end (KIP-595).
    Diverging {
        /// The leader's largest epoch that is not above the follower's last.
        epoch: LeaderEpoch,
        /// Where it ends at the leader.
        end: Offset,
        /// The leader's log start offset.
        log_start: Offset,
    },
    /// The leader has nothing at the offset that was asked for.
    OutOfRange {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's log end offset.
        end: Offset,
    },
}

/// What a response did to the local log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// The response was ignored: it is from an older leader epoch, or from before a truncation.
    Stale,
    /// The records, if any, were appended, and the leader's high watermark and log start applied.
    Records {
        /// Bytes that were appended.
        bytes: usize,
        /// Whether the leader has committed more than this log has: this replica is behind.
        behind: bool,
    },
    /// The log or its epochs were truncated, or are about to be: fetch again from where it ends
    /// now.
    Truncated,
}

/// Why a response was not applied. Each variant says what the follower does next.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The disk is full: stop fetching, and try again when there may be space.
    #[error("the disk is full: {0}")]
    DiskFull(String),
    /// The bytes are corrupt, or do not continue this log: fetch them again.
    #[error("what the leader sent cannot be appended: {0}")]
    Refused(String),
    /// The local storage failed, or the partition was closed: stop for good.
    #[error("the replica is stopped: {0}")]
    Stopped(String),
}

/// A follower's fetch position, and its handling of the leader's responses.
#[derive(Debug, Clone, Copy)]
pub struct Following<'a>(&'a Partition);

impl Partition {
    /// Gives access to a follower's fetch position, and its handling of the leader's responses.
    #[must_use]
    pub fn following(&self) -> Following<'_> {
        Following(self)
    }
}

impl Following<'_> {
    /// This replica's fetch position, if it follows and can append.
    #[must_use]
    pub fn fetch_position(&self) -> Option<FetchPosition> {
        self.0.lock().follower_status(self.0.node).map(|status| status.position)
    }

    /// The follower's status. If the log is intact and known to match the leader's, the status
    /// comes from a cache in the inbox, without the partition's lock. The inbox also holds the
    /// flush results that wait for that lock.
    pub(super) fn status(&self) -> Option<FollowerStatus> {
        self.0.inbox.follower_status().or_else(|| self.0.lock().follower_status(self.0.node))
    }

    /// Applies the leader's response to a fetch that was sent in `leader_epoch` from the log end
    /// `fetch_offset`. May wait for the disk.
    ///
    /// # Errors
    /// [`FollowError`]. What was appended before the error stays.
    pub fn append_from_leader(
        &self,
        leader_epoch: LeaderEpoch,
        fetch_offset: Offset,
        reply: LeaderResponse,
    ) -> Result<Applied, FollowError> {
        self.apply_response(leader_epoch, fetch_offset, reply, Bytes::new())
    }

    /// As [`Self::append_from_leader`]. `producer_snapshot` is the leader's snapshot of producer
    /// state, which the log adopts if it has to restart.
    pub(super) fn apply_response(
        &self,
        leader_epoch: LeaderEpoch,
        fetch_offset: Offset,
        reply: LeaderResponse,
        producer_snapshot: Bytes,
    ) -> Result<Applied, FollowError> {
        let mut inner = self.0.lock_without_delivery();
        let before = inner.replica.log().start;
        let result = match reply {
            LeaderResponse::Records { high_watermark, log_start, records }
                if inner.continues_log(leader_epoch, fetch_offset, log_start) =>
            {
                let flushed = self.0.inbox.take_flushed(&mut inner);
                let applied = inner.append_fetched(leader_epoch, &records, |inner, end| {
                    let extension = Extension { end, flushed, high_watermark };
                    inner.note_markers();
                    inner.step_with_rule(|state, effects| {
                        fast_path::extend(state, extension, effects)
                    });
                });
                applied.map(|applied| inner.with_behind_flag(applied))
            }
            reply => {
                self.0.inbox.deliver(&mut inner, None);
                inner.apply_on_slow_path(leader_epoch, fetch_offset, reply, producer_snapshot)
            }
        };
        let start_moved = inner.replica.log().start != before;
        self.0.release(inner);
        let applied = result?;
        if start_moved {
            self.0.notices.log_start_moved(&self.0.name);
        }
        Ok(applied)
    }
}

impl Inner {
    pub(super) fn follower_status(&self, node: NodeId) -> Option<FollowerStatus> {
        let follower = self.replica.follower()?;
        if !self.condition.is_usable() {
            return None;
        }
        let log = self.log.as_ref()?;
        let end = self.trusted_end(log, node);
        let last_epoch = if end < log.log_end_offset() {
            log.epochs().epoch_for(Offset(end.0 - 1))
        } else {
            log.epochs().latest()
        };
        // A repair needs the leader to confirm that the logs agree. An idle leader responds only if
        // it has news for the follower, so the follower claims not to know the high watermark,
        // which forces a response.
        let needs_response = !follower.is_matched() && self.repairs_in_place();
        let high_watermark =
            if needs_response { Offset::NONE } else { self.replica.high_watermark() };
        let position = FetchPosition {
            leader: follower.leader(),
            leader_epoch: follower.epoch(),
            end,
            last_epoch: last_epoch.unwrap_or(LeaderEpoch::NONE),
            flushed: log.flushed_offset().min(end),
            log_start: log.log_start_offset(),
            high_watermark,
        };
        let view = self.replica.log();
        Some(FollowerStatus {
            position,
            is_verified: follower.is_matched() && log.corrupt_ranges().is_empty(),
            flush_target: self.replica.needs_flush().then_some(view.end),
        })
    }

    /// Whether the response simply continues the log, so that the fast path of `replica::fast_path`
    /// applies.
    fn continues_log(
        &mut self,
        epoch: LeaderEpoch,
        fetch_offset: Offset,
        log_start: Offset,
    ) -> bool {
        self.condition.is_usable()
            && fast_path::can_extend(&self.replica, epoch, fetch_offset, log_start)
            && self.log.as_ref().is_some_and(|log| {
                !self.full_copy.may_lack_tombstones(log, epoch, self.history.horizon())
            })
    }

    fn apply_on_slow_path(
        &mut self,
        leader_epoch: LeaderEpoch,
        fetch_offset: Offset,
        reply: LeaderResponse,
        producer_snapshot: Bytes,
    ) -> Result<Applied, FollowError> {
        let log = match (self.condition.failure(), &self.log) {
            (Some(reason), _) => return stopped(reason),
            (None, Some(log)) if !self.condition.is_closing() => log,
            _ => return stopped("the partition is closed"),
        };
        let (reply, records) = match reply {
            LeaderResponse::Records { high_watermark, log_start, records } => {
                (FetchReply::Records { high_watermark, log_start }, records)
            }
            LeaderResponse::Diverging { epoch, end, log_start } => {
                let local = log.epoch_end_offset(epoch);
                (FetchReply::Diverging { epoch, end, log_start, local }, producer_snapshot)
            }
            LeaderResponse::OutOfRange { start, end } => {
                (FetchReply::OutOfRange { start, end }, producer_snapshot)
            }
        };
        // A corrupt replica fetches from where its corruption begins. If the leader rejects even
        // that prefix, the response is applied as if the fetch had been made from the log end.
        let is_rejected = !matches!(reply, FetchReply::Records { .. })
            && self.refetch_start_offset(log) == Some(fetch_offset);
        let fetch_offset = if is_rejected { log.log_end_offset() } else { fetch_offset };
        self.step(Input::FetchResponded { leader_epoch, fetch_offset, reply });
        let mut log_actions = std::mem::take(&mut self.deferred.log_actions);
        // The leader may have compacted away a tombstone or marker that this log never got.
        // Appending would keep what that record should have removed, so the log is copied anew.
        if let (FetchReply::Records { log_start, .. }, Some(log)) = (reply, &self.log)
            && log_actions.contains(&LogAction::Append)
            && self.full_copy.may_lack_tombstones(log, leader_epoch, self.history.horizon())
        {
            log_actions =
                [LogAction::CopyFromScratch { at: log_start.max(log.log_start_offset()) }].into();
        }
        if let (FetchReply::Diverging { epoch, end, .. }, Some(log)) = (reply, &self.log)
            && epoch < leader_epoch
        {
            // A truncation is not unclean if the records that it may lose are all in corrupt ranges
            // (holes) already. If the last epoch that both logs share ends at or above the local
            // high watermark, those records are `to..committed`. Otherwise they are all records
            // from `to` on.
            let committed = self.replica.high_watermark();
            let upto = if end >= committed { committed } else { log.log_end_offset() };
            for action in &mut log_actions {
                if let LogAction::Truncate { to, unclean }
                | LogAction::Restart { at: to, unclean } = action
                {
                    *unclean = *unclean && !self.log_trust.has_only_holes(log, *to..upto);
                }
            }
        }
        let mut applied = Applied::Stale;
        for &action in &log_actions {
            let outcome = match action {
                LogAction::Append => self.execute_action(action, leader_epoch, &records),
                _ => spawn::in_place(|| self.execute_action(action, leader_epoch, &records)),
            };
            match outcome? {
                Applied::Stale => {}
                outcome => applied = outcome,
            }
        }
        Ok(self.with_behind_flag(applied))
    }

    /// Sets `behind` in `applied`. If the replica has caught up and got no records, this also drops
    /// the log's note that its last records were lost.
    fn with_behind_flag(&mut self, mut applied: Applied) -> Applied {
        if let Applied::Records { bytes, behind } = &mut applied {
            *behind = self
                .replica
                .follower()
                .is_some_and(|follower| follower.leader_watermark() > self.replica.log().end);
            if !*behind && *bytes == 0 {
                self.forget_missing_tail();
            }
        }
        applied
    }

    /// Carries out one action on the log. A truncation first quarantines the records that may have
    /// been acknowledged, which saves them outside the log. `records` holds the batches to append,
    /// or the leader's producer snapshot for a restart.
    fn execute_action(
        &mut self,
        action: LogAction,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
    ) -> Result<Applied, FollowError> {
        let Some(log) = self.log.as_mut() else { return stopped("the partition is closed") };
        // The promised records are those that were acknowledged before a planned change of leader,
        // and may not be committed yet.
        let promised = self.handover.promised(&self.replica);
        // The offset from which records are quarantined, and why, if the action may remove
        // acknowledged ones.
        let at_risk = match action {
            LogAction::Truncate { to, unclean: true }
            | LogAction::Restart { at: to, unclean: true } => Some((to, Reason::Committed)),
            LogAction::Truncate { to, .. } | LogAction::Restart { at: to, .. }
                if self.commit_policy.missed_election() =>
            {
                Some((to, Reason::Unconfirmed))
            }
            LogAction::Truncate { to, .. } | LogAction::Restart { at: to, .. }
                if super::handover::breaks_promise(log, promised, to) =>
            {
                super::handover::warn_of_loss(log, to);
                Some((to, Reason::Unconfirmed))
            }
            LogAction::Truncate { to, .. } | LogAction::Restart { at: to, .. }
                if self.log_trust.was_recovered(to) =>
            {
                Some((to, Reason::Divergent))
            }
            _ => None,
        };
        let (to, unclean, empties_log) = match action {
            LogAction::Append => {
                return self.append_fetched(leader_epoch, records, |inner, end| {
                    if end > inner.replica.log().end {
                        inner.step(Input::Appended { end });
                    }
                });
            }
            LogAction::RaiseStart(start) => {
                let raised = log.raise_log_start(start).map(|_| log.log_start_offset());
                let start = raised.map_err(|error| self.stop_or_retry(&error))?;
                self.note_log_start_raised(start);
                // The caller ignores `Stale`, so the outcome of the response's other actions
                // stands.
                return Ok(Applied::Stale);
            }
            LogAction::Truncate { to, .. } if to < log.compaction_progress().upto() => {
                // This replica's compaction may have removed a key's older record in favour of one
                // that is now truncated. The leader may still have the older record, so only a copy
                // from the log start is sure to be complete.
                (log.log_start_offset(), true, true)
            }
            LogAction::Truncate { to, unclean } => (to, unclean, false),
            LogAction::Restart { at, unclean } => (at, unclean, true),
            LogAction::CopyFromScratch { at } => (at, false, true),
        };
        if self.stored_recovery_point.must_announce_truncation(to) {
            // The truncation is put off until the checkpoint file has a lower recovery point. The
            // leader repeats its response to the next fetch.
            self.stored_recovery_point.announce_truncation(to);
            self.deferred.recovery_point_lowered = true;
            return Ok(Applied::Truncated);
        }
        if let LogAction::CopyFromScratch { .. } = action {
            purlin_base::warn!(
                dir = %log.dir().display(), end = %log.log_end_offset(),
                horizon = %self.history.horizon(),
                "the log ends below the compaction horizon, and is copied afresh"
            );
        } else {
            report_truncation(log, to, unclean);
        }
        let quarantined =
            at_risk.map_or(Ok(()), |(from, reason)| log.quarantine_from(from, reason));
        let diverges =
            !matches!(action, LogAction::CopyFromScratch { .. }) && to < log.log_end_offset();
        let is_restart = matches!(action, LogAction::Restart { .. });
        let local_snapshot =
            if empties_log && !is_restart { log.producer_state().snapshot_below(to) } else { None };
        let producer_snapshot: &[u8] =
            if is_restart { records } else { local_snapshot.as_deref().unwrap_or_default() };
        let truncated = quarantined
            .and_then(|()| {
                if empties_log {
                    log.restart_at(to, producer_snapshot)
                } else {
                    log.truncate_to(to)
                }
            })
            // The log may have a note that its last records were lost. That note is dropped,
            // because lost records that followed divergent ones were divergent too.
            .and_then(
                |()| if diverges { log.corruption_marks().forget_missing_tail() } else { Ok(()) },
            );
        let view = truncated.map(|()| view_of(log)).map_err(|error| self.stop_or_retry(&error))?;
        self.on_truncated(view);
        Ok(Applied::Truncated)
    }

    /// Tells the state machine that the log was truncated to `view`.
    pub(super) fn on_truncated(&mut self, view: LogView) {
        self.stored_recovery_point.end_truncation();
        self.log_trust.truncate(view.end);
        self.full_copy.on_truncated();
        self.end_refetch_if_intact();
        self.deferred.recovery_point_lowered |=
            self.stored_recovery_point.exceeds(self.recovery_point());
        self.step(Input::Truncated(view));
        self.deferred.wake = true;
    }

    /// The recovery point that a checkpoint may record now.
    pub(super) fn recovery_point(&self) -> Offset {
        self.stored_recovery_point
            .next_checkpoint(self.log.as_ref().map(|log| log.durability().recovery_point()))
    }

    /// Appends the leader's records, and calls `step` with the new log end, even if none or only
    /// some of them were appended.
    fn append_fetched(
        &mut self,
        leader_epoch: LeaderEpoch,
        records: &Bytes,
        step: impl FnOnce(&mut Self, Offset),
    ) -> Result<Applied, FollowError> {
        let Some(log) = self.log.as_mut() else { return stopped("the partition is closed") };
        let checked = check_epochs(log, leader_epoch, records);
        if records.is_empty() || checked.is_err() {
            let end = self.replica.log().end;
            step(self, end);
            return checked.map(|()| Applied::Records { bytes: 0, behind: false });
        }
        self.stored_recovery_point.end_truncation();
        let appended = append(log, records);
        let end = log.log_end_offset();
        self.deferred.recovery_point_lowered |=
            self.stored_recovery_point.exceeds(log.durability().recovery_point());
        self.deferred.appended_bytes += records.len() as u64;
        step(self, end);
        match appended {
            Ok(_) => Ok(Applied::Records { bytes: records.len(), behind: false }),
            Err(AppendError::Failed(reason)) => {
                self.fail(&reason);
                Err(FollowError::Stopped(reason))
            }
            Err(AppendError::DiskFull(reason)) => Err(FollowError::DiskFull(reason)),
            Err(error @ AppendError::UnexpectedOffset { .. }) => {
                self.refetch_if_split(records);
                Err(FollowError::Refused(error.to_string()))
            }
            Err(error) => Err(FollowError::Refused(error.to_string())),
        }
    }

    /// Stops the replica, unless the log only lacked a file descriptor and is unchanged.
    pub(super) fn stop_or_retry(&mut self, error: &purlin_storage::Error) -> FollowError {
        if error.is_descriptor_shortage()
            && self.log.as_ref().is_some_and(|log| log.failure().is_none())
        {
            return FollowError::Refused(error.to_string());
        }
        self.fail_with(error);
        FollowError::Stopped(error.to_string())
    }
}

/// Appends what the leader sent. If DeleteRecords put the log start inside a batch, an empty
/// follower gets a batch that begins below its start. The log then stores that whole batch, and
/// keeps its log start offset.
fn append(log: &mut Log, records: &Bytes) -> Result<LogAppendInfo, AppendError> {
    let start = log.log_start_offset();
    let end = log.log_end_offset();
    let first = (start == end).then(|| BatchIter::new(records).next()?.ok()).flatten();
    let straddling_batch = first
        .map(|batch| batch.0)
        .filter(|first| first.base_offset < start && first.last_offset() >= start);
    let Some(first) = straddling_batch else {
        return log.append_as_follower(records.clone(), Origin::Replica);
    };
    let failed = |error: purlin_storage::Error| AppendError::Failed(error.to_string());
    spawn::in_place(|| {
        log.reset_to(first.base_offset).map_err(failed)?;
        let appended = log.append_as_follower(records.clone(), Origin::Replica);
        if appended.is_err() && log.log_end_offset() < start {
            log.reset_to(start).map_err(failed)?;
        } else {
            log.raise_log_start(start).map_err(failed)?;
        }
        appended
    })
}

/// The offsets of a log that `replica::State` uses.
pub(super) fn view_of(log: &Log) -> LogView {
    LogView {
        start: log.log_start_offset(),
        end: log.log_end_offset(),
        flushed: log.flushed_offset(),
    }
}

fn stopped(reason: &str) -> Result<Applied, FollowError> {
    Err(FollowError::Stopped(reason.to_owned()))
}

/// Checks that the batches' leader epochs never decrease, are not older than the log's newest, and
/// are not newer than the sending leader's.
fn check_epochs(log: &Log, leader_epoch: LeaderEpoch, records: &Bytes) -> Result<(), FollowError> {
    let mut newest = log.epochs().latest().unwrap_or(LeaderEpoch::NONE);
    for batch in BatchIter::new(records) {
        let (header, _) = batch.map_err(|error| FollowError::Refused(error.to_string()))?;
        if header.leader_epoch < newest || header.leader_epoch > leader_epoch {
            return Err(FollowError::Refused(format!(
                "a batch at {} has epoch {}, between {newest} and {leader_epoch} was expected",
                header.base_offset, header.leader_epoch
            )));
        }
        newest = header.leader_epoch;
    }
    Ok(())
}

fn report_truncation(log: &Log, to: Offset, unclean: bool) {
    let dir = log.dir().display();
    let end = log.log_end_offset();
    if unclean {
        purlin_base::error!(
            %dir, %to, %end,
            "cutting records that were committed: the leader does not have them, so its election \
             was unclean, or its disk lost them"
        );
    } else if to < end {
        purlin_base::info!(%dir, %to, %end, "cutting what the leader does not have");
    }
}
