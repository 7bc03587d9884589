//! The recovery point of a partition: the offset below which a restart need not verify the log.
//!
//! The files *derived* from the records include the indexes and the leader epoch checkpoint.

use super::Partition;
use crate::replica::{self, Role};
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::Log;

/// What the node's checkpoint files remember of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    /// The recovery point. The records below it are flushed, and so are the files derived from
    /// them.
    pub flushed: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// The offset up to which the log is compacted, or zero if it never was.
    pub compacted: Offset,
}

/// A high watermark with the leader epoch of the record before it. The epoch shows whether a log
/// still holds the same records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
}

/// Access to a replica's recovery point and stored high watermark.
#[derive(Debug)]
pub struct Checkpoints<'a>(&'a Partition);

impl Partition {
    /// Gives access to this replica's recovery point.
    #[must_use]
    pub fn checkpoints(&self) -> Checkpoints<'_> {
        Checkpoints(self)
    }
}

impl Checkpoints<'_> {
    /// What the node's checkpoint files should record; `None` once the replica is closed or
    /// deleted. The recovery point advances only with [`Self::advance_recovery_point`].
    #[must_use]
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        let mut inner = self.0.lock();
        let high_watermark = inner.replica.high_watermark();
        let flushed = inner.recovery_point();
        let log = inner.log.as_ref()?;
        let log_start = log.log_start_offset();
        let compacted = log.compaction_progress().upto();
        inner.stored_recovery_point.note_checkpoint(flushed);
        Some(Checkpoint { flushed, high_watermark, log_start, compacted })
    }

    /// Notes that the node wrote the recovery point `flushed` to its checkpoint files, instead of
    /// the higher one that [`Self::checkpoint`] returned. No other checkpoint may have begun since
    /// that call.
    pub fn checkpointed_at(&self, flushed: Offset) {
        self.0.lock().stored_recovery_point.note_checkpoint(flushed);
    }

    /// Writes the files that are derived from this partition's records, so that the recovery point
    /// can move past those records. Waits for the disk without the lock. A failure is only logged,
    /// because it just makes recovery take longer.
    pub fn advance_recovery_point(&self) {
        let begin = |log: &mut Log| log.checkpointer().start_checkpoint();
        let begun = self.0.lock().log.as_mut().map_or(Ok(None), begin);
        let done = begun.and_then(|job| {
            let Some(job) = job else { return Ok(()) };
            let result = job.run();
            let mut inner = self.0.lock();
            inner
                .log
                .as_mut()
                .map_or(Ok(()), |log| log.checkpointer().finish_checkpoint(&job, result))
        });
        if let Err(error) = done {
            purlin_base::warn!(partition = %self.0.name, %error, "checkpoint not written; recovery takes longer");
        }
        self.record_recovery_point();
        self.flush_if_inactive();
    }

    /// Writes the recovery point to the file `durable-offsets`, by which a restart detects lost
    /// records.
    pub fn record_recovery_point(&self) {
        let update = self
            .0
            .lock()
            .log
            .as_ref()
            .and_then(|log| log.durability().prepare_durable_update(false));
        if let Some(update) = update {
            update.write();
        }
    }

    /// The high watermark, unless no committed record is stored.
    pub fn watermark(&self) -> Option<Watermark> {
        let inner = self.0.lock();
        let log = inner.log.as_ref()?;
        let offset = inner.replica.high_watermark();
        let epoch = log.epochs().epoch_for(offset.plus(-1))?;
        (offset > log.log_start_offset()).then_some(Watermark { offset, epoch })
    }

    /// Raises the high watermark of a newly opened replica, as far as its log matches `stored`.
    pub fn restore_watermark(&self, stored: Watermark) {
        let mut inner = self.0.lock();
        let (Some(log), Role::Idle { epoch: LeaderEpoch::NONE }) =
            (&inner.log, inner.replica.role())
        else {
            return;
        };
        // Logs with the same epoch at an offset are equal up to that offset.
        let offset = stored.offset.min(log.log_end_offset());
        let matches = log.epochs().epoch_for(offset.plus(-1)) == Some(stored.epoch);
        if matches && offset > inner.replica.high_watermark() {
            let settings = inner.replica.settings();
            let view = inner.replica.log();
            inner.replica = replica::State::new(self.0.node, settings, view, offset);
        }
    }

    /// Requests a flush if the partition is inactive and its log is not flushed. The periodic flush
    /// skips inactive partitions.
    fn flush_if_inactive(&self) {
        let is_due = {
            let inner = self.0.lock();
            inner.activity.is_inactive()
                && inner.log.as_ref().is_some_and(|log| !log.durability().is_flushed())
        };
        if is_due {
            self.0.request_flush();
        }
    }
}
