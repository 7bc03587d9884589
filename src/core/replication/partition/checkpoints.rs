//! The recovery point of a partition: the offset below which a restart need not verify the log.

use super::Partition;
use purlin_base::types::Offset;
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

/// Access to a replica's recovery point.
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
        let compacted = log.compacted_offset();
        inner.promise.note_checkpoint(flushed);
        Some(Checkpoint { flushed, high_watermark, log_start, compacted })
    }

    /// Takes note that the checkpoint files now promise only `flushed`, which is less than
    /// [`Self::checkpoint`] returned. No other checkpoint may have begun since.
    pub fn checkpointed_at(&self, flushed: Offset) {
        self.0.lock().promise.note_checkpoint(flushed);
    }

    /// Writes the files of this partition that a later recovery point builds on. Waits for the disk
    /// without the lock. A failure is only logged, because it just makes recovery take longer.
    pub fn advance_recovery_point(&self) {
        let begin = |log: &mut Log| log.start_checkpoint();
        let begun = self.0.lock().log.as_mut().map_or(Ok(None), begin);
        let done = begun.and_then(|job| {
            let Some(job) = job else { return Ok(()) };
            let result = job.run();
            let mut inner = self.0.lock();
            inner.log.as_mut().map_or(Ok(()), |log| log.finish_checkpoint(&job, result))
        });
        if let Err(error) = done {
            purlin_base::warn!(partition = %self.0.name, %error, "checkpoint not written; recovery takes longer");
        }
        self.record_recovery_point();
        self.0.flush_if_resting();
    }

    /// Writes the recovery point to `durable-offsets`.
    pub fn record_recovery_point(&self) {
        let update = self.0.lock().log.as_ref().and_then(|log| log.durable_update(false));
        if let Some(update) = update {
            update.write();
        }
    }
}
