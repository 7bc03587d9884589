//! Appends batches on the leader. They come from producers, from coordinators, from a backup that
//! is restored, or from an *upstream* partition in another cluster that is copied.
//!
//! Invariants:
//! - Leadership and the minimum ISR are checked under the same lock as the append, so a deposed
//!   leader writes nothing.
//! - Batches get their offsets in the order of the calls. Restored and copied batches keep
//!   theirs.
//! - An append is not yet a commit: [`super::Group`] waits for the high watermark.

use super::serve::Batch;
use super::{Error, Inner, Offsets, Partition};
use crate::replica::Input;
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::types::bounds::Writers;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_storage::{AppendError, IncomingBatch, Origin, RestoredBatches};

/// When a produce counts as done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// 0: the producer expects no response.
    None,
    /// 1: the produce is done once the leader has appended it.
    Leader,
    /// -1: the produce is done once the high watermark has passed it.
    All,
}

impl Acks {
    /// Parses the `acks` field of a produce request. Returns `None` for an invalid value.
    #[must_use]
    pub fn from_wire(acks: i16) -> Option<Self> {
        match acks {
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            -1 => Some(Self::All),
            _ => None,
        }
    }
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record; of the original batch, for a duplicate.
    pub base_offset: Offset,
    /// Offset of the last record; of the original batch, for a duplicate.
    pub last_offset: Offset,
    /// The leader's time, if the topic stamps it.
    pub append_time: Option<TimestampMs>,
    /// Where the log starts.
    pub log_start_offset: Offset,
    /// Whether the producer had sent this batch before; then nothing was written.
    pub duplicate: bool,
    /// The leader epoch of the append. A later leader may or may not have the records.
    pub leader_epoch: LeaderEpoch,
}

impl Partition {
    /// Appends one record batch of a client. Appends of one connection must be called in the
    /// order of its requests.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::NotEnoughReplicas`] (with [`Acks::All`]), [`Error::Storage`]
    /// and [`Error::Append`]. Nothing was written in any of these.
    pub fn append(&self, batch: Bytes, acks: Acks) -> Result<Appended, Error> {
        self.append_from(batch, acks, Origin::Client)
    }

    /// As [`Self::append`], for any origin.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn append_from(&self, batch: Bytes, acks: Acks, origin: Origin) -> Result<Appended, Error> {
        self.append_with(batch, origin, |inner, batch| inner.append(batch, acks, origin))
    }

    /// Returns a handle whose calls fail unless this node leads the partition in `epoch`.
    #[must_use]
    pub fn in_epoch(&self, epoch: LeaderEpoch) -> EpochLeader<'_> {
        EpochLeader { partition: self, epoch }
    }

    /// The epoch in which this node leads, and the high watermark; `None` on a follower.
    #[must_use]
    pub fn leadership(&self) -> Option<(LeaderEpoch, Offset)> {
        let inner = self.lock();
        inner.check_leader(LeaderEpoch::NONE).ok()?;
        Some((inner.replica.leader_epoch(), inner.replica.high_watermark()))
    }

    /// Appends restored batches at their original offsets, and skips those that the log has.
    /// [`Self::committed`] then waits for all of them.
    ///
    /// # Errors
    /// As [`Self::append`], except that a full disk may leave some of the batches appended.
    pub fn restore(&self, batches: &[u8]) -> Result<Appended, Error> {
        spawn::in_place(|| {
            let batches = RestoredBatches::check(batches)?;
            self.change(|inner| inner.restore(batches, LeaderEpoch::NONE))
        })
    }

    /// Calls `append` under the lock. If the batch is expensive to validate, that is done before
    /// the lock is taken, so that other calls need not wait for it.
    pub(super) fn append_with<T>(
        &self,
        batch: impl Into<IncomingBatch>,
        origin: Origin,
        append: impl FnOnce(&mut Inner, IncomingBatch) -> T,
    ) -> T {
        let batch = batch.into();
        let config = || Some(self.lock().leader_log(LeaderEpoch::NONE).ok()?.config().clone());
        let batch = match batch.should_validate_before_locking().then(config).flatten() {
            Some(config) => batch.checked(&config, origin, self.clock.now()),
            None => batch,
        };
        self.change(|inner| append(inner, batch))
    }
}

/// A handle to a partition whose calls fail once one leader epoch is over. Coordinators, share
/// groups and copiers of an upstream partition use it, because they have loaded their state in that
/// epoch.
#[derive(Debug, Clone, Copy)]
pub struct EpochLeader<'a> {
    partition: &'a Partition,
    epoch: LeaderEpoch,
}

impl EpochLeader<'_> {
    /// The offsets, if this node leads in this epoch. A negative epoch is not checked.
    pub fn offsets(&self) -> Result<Offsets, Error> {
        let inner = self.partition.lock();
        Ok(inner.visible(inner.leader_log(self.epoch)?).offsets())
    }

    /// As [`Partition::append`] with [`Acks::All`], but only in this epoch.
    pub fn append(&self, batch: Bytes) -> Result<Appended, Error> {
        self.partition.append_with(batch, Origin::Client, |inner, batch| {
            inner.check_leader(self.epoch)?;
            inner.append(batch, Acks::All, Origin::Client)
        })
    }

    /// Checks whether [`Self::append_as_coordinator`] would be accepted now.
    ///
    /// # Errors
    /// Those that the append would return.
    pub fn check_coordinator_append(&self) -> Result<(), Error> {
        let inner = self.partition.lock();
        inner.check_leader(self.epoch)?;
        if !inner.replica.has_enough_replicas() {
            return Err(Error::NotEnoughReplicas);
        }
        inner
            .log
            .as_ref()
            .ok_or(Error::NotLeader)?
            .log_dir()
            .check_disk_space(Origin::Coordinator)?;
        Ok(())
    }

    /// Appends a batch of a coordinator that loaded its state in this epoch.
    /// [`Partition::committed`] then waits for the commit.
    ///
    /// # Errors
    /// [`Error::FencedEpoch`] and [`Error::NotLeader`] when that leadership is over, and as
    /// [`Partition::append`]. Nothing was written in any of these.
    pub fn append_as_coordinator(&self, batch: Bytes) -> Result<Appended, Error> {
        self.partition.append_with(batch, Origin::Coordinator, |inner, batch| {
            inner.check_leader(self.epoch)?;
            inner.append(batch, Acks::All, Origin::Coordinator)
        })
    }

    /// As [`Partition::restore`], for batches that are copied from an upstream partition in this
    /// epoch.
    pub fn append_from_upstream(&self, batches: Vec<u8>) -> Result<Appended, Error> {
        let batches = RestoredBatches::prevalidated(batches)?;
        self.partition.change(|inner| inner.restore(batches, self.epoch))
    }
}

impl Inner {
    pub(super) fn append(
        &mut self,
        batch: IncomingBatch,
        acks: Acks,
        origin: Origin,
    ) -> Result<Appended, Error> {
        self.check_leader(LeaderEpoch::NONE)?;
        // If the partition no longer accepts this origin, the broker validated the request against
        // older metadata. `NotLeader` makes the client retry, and the retry gets the real error.
        if !matches!(
            (self.history.writers(), origin),
            (Writers::All, _) | (Writers::Coordinators, Origin::Coordinator)
        ) {
            return Err(Error::NotLeader);
        }
        if acks == Acks::All && !self.replica.has_enough_replicas() {
            return Err(Error::NotEnoughReplicas);
        }
        // During a planned change of leader, a client's append may be refused. Coordinators are
        // exempt: they always wait for the commit, and would take a refusal to mean that their
        // leader epoch is over.
        if matches!(origin, Origin::Client) && self.effective_acks(acks) != Some(acks) {
            return Err(Error::NotLeader);
        }
        let leader_epoch = self.replica.leader_epoch();
        let log = self.log.as_mut().ok_or(Error::NotLeader)?;
        // The append is refused if the log has a newer leader epoch than the metadata, as it can
        // just after a restart.
        if log.epochs().first_after(leader_epoch).is_some() {
            return Err(Error::NotLeader);
        }
        // A batch whose response waits for no commit is written to its segment at once, instead of
        // being queued in memory (the write stage). It then survives a crash of the process.
        let batch = if acks == Acks::All { batch } else { batch.bypassing_write_stage() };
        match log.append_incoming(batch, leader_epoch, origin) {
            Ok(stored) => {
                let end = log.log_end_offset();
                // A planned change of leader (`handover`) must know of records that were
                // acknowledged before their commit.
                if acks == Acks::Leader {
                    self.handover.note_acknowledged(leader_epoch, stored.last_offset.next());
                }
                if !stored.duplicate {
                    // `step` feeds the replication state machine. `deferred` collects the work that
                    // is done once the lock is released.
                    self.step(Input::Appended { end });
                    self.deferred.flush_can_wait = self.replica.awaits_followers();
                    self.deferred.push_batch(Batch {
                        base: stored.base_offset,
                        end,
                        bytes: stored.bytes,
                    });
                }
                Ok(Appended {
                    base_offset: stored.base_offset,
                    last_offset: stored.last_offset,
                    append_time: stored.append_time,
                    log_start_offset: self.history.start_across_tiers(stored.log_start_offset),
                    duplicate: stored.duplicate,
                    leader_epoch,
                })
            }
            Err(AppendError::Failed(reason)) => {
                self.fail(&reason);
                Err(Error::Storage(reason))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Appends batches that keep their offsets. `epoch` is the leader epoch for a copy of an
    /// upstream partition, and `LeaderEpoch::NONE` for a restore.
    fn restore(&mut self, batches: RestoredBatches, epoch: LeaderEpoch) -> Result<Appended, Error> {
        self.check_leader(epoch)?;
        let expected = if epoch.is_known() { Writers::Upstream } else { Writers::All };
        if self.history.writers() != expected {
            return Err(Error::NotLeader);
        }
        if !self.replica.has_enough_replicas() {
            return Err(Error::NotEnoughReplicas);
        }
        let leader_epoch = self.replica.leader_epoch();
        let log = self.log.as_mut().ok_or(Error::NotLeader)?;
        // The append is refused if the log has a newer leader epoch than the metadata, as it can
        // just after a restart.
        if log.epochs().first_after(leader_epoch).is_some() {
            return Err(Error::NotLeader);
        }
        let before = log.log_end_offset();
        let last_offset = Offset(batches.end().0 - 1);
        let result = log.append_restored(batches, leader_epoch);
        let log_start_offset = log.log_start_offset();
        let end = log.log_end_offset();
        if let Err(AppendError::Failed(reason)) = result {
            self.fail(&reason);
            return Err(Error::Storage(reason));
        }
        if end > before {
            self.step(Input::Appended { end });
            // The followers are told of the new records once the lock is released.
            self.deferred.followers = true;
        }
        result?;
        Ok(Appended {
            base_offset: before,
            last_offset,
            append_time: None,
            log_start_offset,
            duplicate: end == before,
            leader_epoch,
        })
    }
}
