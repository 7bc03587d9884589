//! Compacts one partition. The log does the work, and takes the partition's lock only for short
//! steps.
//!
//! The *cleaner* is the node's task that runs compaction. To *seal* a segment is to close it to
//! appends. An `Expiry` says below which offset, if any, tombstones and transaction markers may be
//! removed.

use super::{Error, Inner, Partition};
use purlin_base::types::Offset;
use purlin_base::types::mutant::Mutant;
use purlin_storage::Log;
use purlin_storage::compact::{
    self, CompactTarget, CompactionLimits, CompactionStats, Dirtiness, Expiry,
};
use std::sync::atomic::{AtomicU64, Ordering};

/// While the disk is nearly full, a log is compacted from this dirty ratio on.
const URGENT_DIRTY_RATIO: f64 = 0.1;

/// The smallest segment that is sealed early while the disk is nearly full.
const URGENT_SEGMENT_BYTES_MIN: u64 = 256 * 1024;

/// Whether a log is due for compaction, and how urgently.
#[derive(Debug, Clone, Copy, Default)]
pub struct CompactionNeed {
    /// How much of the log waits for compaction, or `None` if it is not due.
    pub due: Option<Dirtiness>,
    /// A segment was sealed, and can be compacted once it is flushed.
    pub has_sealed: bool,
    /// The disk may fill if this log's compaction has to wait.
    pub lacks_space: bool,
}

/// The number of compaction rounds that have ended since the replica was opened.
///
/// Invariant: the count rises only after a round's last change to the log. Whoever reads a count
/// therefore also sees the changes of that many rounds.
#[derive(Debug, Default)]
pub(super) struct CompactionRounds(AtomicU64);

impl CompactionRounds {
    fn note_ended(&self) {
        self.0.fetch_add(1, Ordering::Release);
    }

    fn ended(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Gives a compaction round, which is one pass over the log, access to that log. Access ends when
/// the replica stops or closes, or when the round's tombstone expiry is no longer allowed.
struct RoundTarget<'a>(&'a Partition, Expiry);

impl CompactTarget for RoundTarget<'_> {
    fn with_log<T>(&self, step: impl FnOnce(&mut Log) -> T) -> Option<T> {
        let mut inner = self.0.lock();
        let is_revoked = matches!(self.1, Expiry::Below(limit) if !inner.may_expire_below(limit));
        if !inner.condition.is_usable() || is_revoked {
            return None;
        }
        inner.log.as_mut().map(step)
    }
}

/// The cleaner's access to one replica.
#[derive(Debug)]
pub struct Compaction<'a>(&'a Partition);

impl Compaction<'_> {
    /// The offset up to which this replica may be compacted. Below it, every transaction has ended
    /// and every record is committed.
    fn stable_offset(&self) -> Option<Offset> {
        let inner = self.0.lock();
        let high_watermark = inner.replica.high_watermark();
        inner.log.as_ref().map(|log| log.last_stable_offset(high_watermark))
    }

    /// Finds out whether the log is due for compaction, on a disk with `usable_bytes` left. It may
    /// seal the active segment, and then requests a flush.
    pub fn need(&self, usable_bytes: u64) -> Result<CompactionNeed, Error> {
        let Some(stable) = self.stable_offset() else { return Ok(CompactionNeed::default()) };
        let assess = |log: &mut Log| {
            if !log.config().compact {
                return Ok(CompactionNeed::default());
            }
            // A round needs space for the records that it keeps, so it must run before the disk is
            // full.
            let is_urgent = log.size_bytes() >= usable_bytes / 2;
            let has_sealed =
                log.seal_for_compaction((usable_bytes / 2).max(URGENT_SEGMENT_BYTES_MIN))?;
            let ratio_min =
                log.config().dirty_ratio_min.min(if is_urgent { URGENT_DIRTY_RATIO } else { 1.0 });
            let due = log.compaction().dirtiness(stable)?.filter(|dirty| {
                dirty.dirty_bytes > 0 && (dirty.is_overdue || dirty.ratio() > ratio_min)
            });
            let lacks_space = due.is_some_and(|dirty| dirty.dirty_bytes >= usable_bytes / 2);
            Ok(CompactionNeed { due, has_sealed, lacks_space })
        };
        let assessment: Option<Result<_, purlin_storage::Error>> =
            RoundTarget(self.0, Expiry::Deferred).with_log(assess);
        let need =
            assessment.transpose().map_err(|error| self.handle_failure(error))?.unwrap_or_default();
        if need.has_sealed {
            self.0.request_flush();
        }
        Ok(need)
    }

    /// Runs one round of compaction, with at most `keys_bytes_max` of memory for keys. Records from
    /// `held_from` on are left alone, because share groups still need them as dead letters. `pace`
    /// gets the bytes that were read or written since its last call. It may wait, or return false
    /// to end the round. A round takes long, but blocks neither writers nor readers. Returns `None`
    /// if there was nothing to do, or if the partition was truncated, closed or stopped meanwhile.
    ///
    /// # Errors
    /// [`Error::Storage`] and [`Error::Corrupt`]. The segments that could not be compacted are as
    /// they were.
    pub fn compact_below(
        &self,
        held_from: Option<Offset>,
        keys_bytes_max: usize,
        expiry: Expiry,
        pace: &mut dyn FnMut(u64) -> bool,
    ) -> Result<Option<CompactionStats>, Error> {
        let Some(stable) = self.stable_offset() else { return Ok(None) };
        // No round begins while compaction is paused for a restore point (a consistent state of the
        // topics that is saved in object storage). A round that has begun may finish.
        if self.0.restore_point.pauses_compaction() && !Mutant::PointOvertaken.is_active() {
            return Ok(None);
        }
        let stable = held_from.map_or(stable, |from| from.min(stable));
        let limits = CompactionLimits { stable, keys_bytes_max };
        let expiry = match expiry {
            Expiry::Below(limit) if !self.0.lock().may_expire_below(limit) => Expiry::Deferred,
            other => other,
        };
        let result = compact::compact(&RoundTarget(self.0, expiry), &limits, expiry, pace);
        self.0.compaction_rounds.note_ended();
        match result {
            Ok(compacted) => Ok(compacted),
            Err(purlin_storage::Error::Moved | purlin_storage::Error::Cancelled) => Ok(None),
            Err(error) => Err(self.handle_failure(error)),
        }
    }

    /// The number of rounds that have ended since the replica was opened. Failed ones count,
    /// because they may have removed records too.
    pub fn runs(&self) -> u64 {
        self.0.compaction_rounds.ended()
    }

    /// Handles a failed round. Corruption is repaired from other replicas, and a failed log stops
    /// its replica. Any other error affects only the compaction.
    fn handle_failure(&self, error: purlin_storage::Error) -> Error {
        if matches!(error, purlin_storage::Error::Corrupt { .. }) {
            self.0.integrity().record_corruption(&error);
        }
        self.0.change(Inner::fail_if_log_failed);
        error.into()
    }

    /// How much of the log waits for compaction, if it is due: enough of it is dirty, or a record
    /// has waited for too long. `None` where the topic is not compacted.
    ///
    /// # Errors
    /// [`Error::Storage`] and [`Error::Corrupt`], when the log cannot be looked at.
    pub fn due(&self) -> Result<Option<Dirtiness>, Error> {
        Ok(self.need(u64::MAX)?.due)
    }

    /// Restores the compacted offset that a checkpoint recorded before the restart.
    pub fn restore_compacted_offset(&self, offset: Offset) {
        if let Some(log) = self.0.lock().log.as_mut() {
            log.restore_compacted_offset(offset);
        }
    }

    /// Up to where the log is compacted; `None` once it was closed or deleted.
    #[must_use]
    pub fn compacted_offset(&self) -> Option<Offset> {
        self.0.lock().log.as_ref().map(|log| log.compaction_progress().upto())
    }
}

impl Partition {
    pub fn compaction(&self) -> Compaction<'_> {
        Compaction(self)
    }
}
