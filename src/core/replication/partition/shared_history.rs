//! Applies the log start and the compaction horizon from the metadata to one replica, and computes
//! the next ones on a leader. [`super::history`] has the invariants.
//!
//! The horizon is the offset below which compaction may drop tombstones and transaction markers. A
//! value is *decided* once the metadata has recorded it.

use super::follow::view_of;
use super::{DeferredActions, Error, Inner, Partition};
use crate::replica::Input;
use purlin_base::types::bounds::{Horizon, LogBounds, Tombstones, Writers};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::pauses::PartitionPauses;
use purlin_base::types::{LeaderEpoch, Offset, PartitionEpoch};
use purlin_storage::Log;

/// Access to the log start and the compaction horizon that all replicas share.
#[derive(Debug)]
pub struct SharedHistory<'a>(&'a Partition);

impl Partition {
    /// Gives access to the log start and compaction horizon that all replicas share.
    #[must_use]
    pub fn history(&self) -> SharedHistory<'_> {
        SharedHistory(self)
    }
}

impl SharedHistory<'_> {
    /// Notes what the metadata says. The log start takes effect with the next leader epoch, or with
    /// [`Self::adopt_log_start`]; this call does not touch the disk.
    pub fn set_bounds(&self, bounds: LogBounds) {
        let wake = self.0.lock().history.merge_bounds(bounds);
        self.0.run_deferred(DeferredActions { wake, ..DeferredActions::default() });
    }

    /// Applies the metadata of a partition that mirrors one in another cluster. `writers` says who
    /// may write, and `fork` is the offset at which the two logs diverge. If the mirror has decided
    /// to withdraw copied records (a rewind), this truncates the log. Call it before the replica is
    /// assigned. May wait for the disk.
    pub fn apply_upstream_state(&self, writers: Writers, fork: Option<Offset>) {
        let mut inner = self.0.lock();
        inner.history.set_writers(writers);
        if let Some((log, fork)) = inner.log.as_mut().zip(fork) {
            log.producer_state_mut().forget_below(fork);
        }
        let log = inner.log.as_ref().filter(|_| inner.condition.failure().is_none());
        let epoch = inner.replica.leader_epoch();
        let Some(end) = log.and_then(|log| inner.history.rewind_offset(log, epoch)) else {
            return;
        };
        // The stored recovery point is lowered before the truncation. After a power loss, the log
        // could otherwise end below that point, and the replica would seem to have lost records.
        inner.stored_recovery_point.announce_truncation(end);
        inner.step(Input::BecomeIdle { epoch });
        inner.deferred.recovery_point_lowered = true;
        self.0.release(inner);
        purlin_base::info!(partition = %self.0.name, %end, "truncating the log for its mirror");
        self.0.change(|inner| inner.rewind(end));
    }

    /// Deletes the records below the decided log start. May wait for the disk.
    pub fn adopt_log_start(&self) {
        let has_moved = self.0.change(|inner| {
            let before = inner.replica.log().start;
            inner.adopt_log_start(false);
            inner.replica.log().start != before
        });
        if has_moved {
            self.0.notices.log_start_moved(&self.0.name);
        }
    }

    /// The log start in the metadata. A restarted replica may not have adopted it yet.
    pub fn decided_start(&self) -> Offset {
        self.0.lock().history.log_start()
    }

    /// Whether the metadata proves that this replica lacks committed records.
    pub fn lacks_committed(&self) -> bool {
        let inner = self.0.lock();
        inner.replica.log().end < inner.history.bounds().committed()
    }

    /// The log start that retention allows, with the leader epoch. `None` unless this replica leads
    /// and that offset has yet to be decided. `pauses` are the periods in which the records'
    /// retention was paused. May wait for the disk.
    pub fn retention_start(
        &self,
        pauses: &PartitionPauses,
    ) -> Result<Option<(Offset, LeaderEpoch)>, Error> {
        let now = self.0.clock.now();
        let inner = self.0.lock();
        let Ok(log) = inner.leader_log(LeaderEpoch::NONE) else { return Ok(None) };
        let start =
            log.retention(now, inner.replica.high_watermark()).with_pauses(pauses).start()?;
        // A log with records in object storage gets no result, because local retention does not
        // decide where such a log starts.
        let is_new =
            start > inner.history.log_start() && inner.history.bounds().pointer().is_none();
        Ok(is_new.then_some((start, inner.replica.leader_epoch())))
    }

    /// The horizon that this leader needs in order to drop its expired tombstones and markers, with
    /// the current epochs. It is capped at what every follower has flushed. Returns `None` unless
    /// it is above the decided horizon.
    pub fn wanted_horizon(&self) -> Option<(Offset, (LeaderEpoch, PartitionEpoch))> {
        let now = self.0.clock.now();
        let inner = self.0.lock();
        let due = inner.leader_log(LeaderEpoch::NONE).ok()?.compaction().expired_upto(now)?;
        let leader = inner.replica.leader()?;
        let mut flushed = leader.followers().map(|(_, progress)| progress.flushed);
        let horizon = flushed.try_fold(due, |least, flushed| Some(least.min(flushed?)))?;
        let epochs = (leader.epoch(), leader.partition_epoch());
        (horizon > inner.history.horizon()).then_some((horizon, epochs))
    }

    /// The compaction horizon as readers see it; `None` once the partition is closed.
    pub fn horizon(&self) -> Option<Horizon> {
        let inner = self.0.lock();
        Some(Horizon {
            offset: inner.history.horizon(),
            expiries: inner.log.as_ref()?.compaction_progress().expiries(),
        })
    }

    /// An upper bound of the offsets of the tombstones that could expire if the compaction horizon
    /// were at `horizon`.
    pub fn tombstones_below(&self, horizon: Offset) -> Offset {
        self.0
            .lock()
            .log
            .as_ref()
            .map_or(horizon, |log| log.compaction_progress().tombstones_below(horizon))
    }

    /// What compaction has done to a leader's tombstones; `None` once the partition is closed.
    pub fn tombstones(&self) -> Option<Tombstones> {
        let inner = self.0.lock();
        let log = inner.log.as_ref()?;
        let removed_below = inner
            .history
            .inherited_horizon()
            .max(log.compaction_progress().tombstones_removed_below());
        Some(Tombstones {
            removed_below,
            applied_below: log.compaction_progress().upto().max(removed_below),
        })
    }

    /// Discards this replica's contents, because they differ from those of the others. A leader
    /// resigns if another replica is in sync. A follower leaves the ISR, moves its log aside, and
    /// copies the leader's.
    pub fn copy_afresh(&self, reason: &str) {
        let mut inner = self.0.lock();
        let has_records = |log: &&mut Log| log.log_start_offset() < log.log_end_offset();
        let Some(log) = inner.log.as_mut().filter(has_records) else { return };
        purlin_base::error!(partition = %self.0.name, reason, "the replica will be copied afresh");
        if let Err(error) = log.corruption_marks().require_fresh_copy() {
            purlin_base::error!(partition = %self.0.name, %error, "that could not be recorded");
        }
        inner.condition.begin_refetch();
        inner.on_corruption_changed();
        self.0.release(inner);
    }

    /// Checks a deletion of the records below `upto`; [`Offset::NONE`] (-1) means the high
    /// watermark. Returns the log start that the metadata has to decide, with the leader epoch.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Storage`]; [`Error::OffsetOutOfRange`] above the high
    /// watermark; [`Error::NotDeletable`] where the topic is compacted and nothing else.
    pub fn check_deletion(&self, upto: Offset) -> Result<(Offset, LeaderEpoch), Error> {
        let inner = self.0.lock();
        let wanted = inner
            .visible(inner.leader_log(LeaderEpoch::NONE)?)
            .deletable_upto(&self.0.name, upto)?;
        let start = inner.history.start_across_tiers(inner.replica.log().start);
        Ok((wanted.max(start), inner.replica.leader_epoch()))
    }
}

impl Inner {
    /// Truncates the log to `end`, to withdraw records that a mirror has copied.
    fn rewind(&mut self, end: Offset) {
        let Some(log) = self.log.as_mut() else { return };
        let truncated =
            if end == log.log_start_offset() { log.reset_to(end) } else { log.truncate_to(end) };
        match truncated
            .and_then(|()| log.corruption_marks().forget_missing_tail())
            .map(|()| view_of(log))
        {
            Ok(view) => self.on_truncated(view),
            Err(error) => self.fail_with(&error),
        }
    }

    /// Applies the decided log start and horizon to the log, before the replica takes its role in a
    /// new leader epoch.
    pub(super) fn enter_epoch(&mut self, leads: bool) {
        self.history.begin_epoch();
        if !Mutant::LogStartForgotten.is_active() {
            self.adopt_log_start(leads);
        }
        if let Some(log) = self.log.as_mut().filter(|_| leads) {
            // The offsets below the horizon were committed, so a leader that lacks them records the
            // loss.
            log.corruption_marks().note_missing(self.history.bounds().horizon);
        }
    }

    /// Raises the log's start to the decided one. `is_elected` says that this replica is about to
    /// lead a new epoch.
    fn adopt_log_start(&mut self, is_elected: bool) {
        // Above its high watermark, a follower or a deposed leader may hold records that were never
        // committed. Raising the log start past them would raise the high watermark too, and
        // acknowledge them. So only a newly elected leader goes beyond its high watermark.
        let limit = if is_elected { Offset(i64::MAX) } else { self.replica.high_watermark() };
        let elected = self.log.as_ref().filter(|_| is_elected);
        // After an unclean election, the log may lack records that are in object storage. It then
        // starts at the end of those records.
        let uploaded = elected.and_then(|log| self.history.remote_end_if_not_in_log(log));
        let start = self.history.bounds().log_start.max(uploaded.unwrap_or_default()).min(limit);
        let is_usable = self.condition.is_usable();
        let Some(log) = self.log.as_mut().filter(|log| is_usable && log.log_start_offset() < start)
        else {
            return;
        };
        let adopted = if start > log.log_end_offset() {
            log.reset_to(start).map(|()| view_of(log)).map(|view| self.on_truncated(view))
        } else {
            log.raise_log_start(start).map(|_| self.note_log_start_raised(start))
        };
        if let Err(error) = adopted {
            // A replica that cannot hide deleted records must not serve.
            self.fail_with(&error);
        }
    }

    /// Whether tombstones and markers below `limit` may be dropped now: a leader must not drop what
    /// a follower has yet to copy.
    pub(super) fn may_expire_below(&self, limit: Offset) -> bool {
        limit <= self.history.horizon()
            && self.replica.leader().is_none_or(|leader| {
                leader.followers().all(|(_, progress)| progress.end.is_some_and(|end| end >= limit))
            })
    }
}
