//! The reads of a leader's log for uploads to the remote tier (object storage). Each is tied to one
//! leader epoch, and may wait for the disk.

use super::{CompactionPause, Error, Partition};
use bytes::Bytes;
use purlin_base::remote_tier::Aborted;
use purlin_base::types::pauses::PartitionPauses;
use purlin_base::types::point::OffsetSnapshot;
use purlin_base::types::tier::{Retention, TierConfig};
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::{Log, Queueing, SegmentPosition};
use std::ops::Range;

/// A leader's local log, measured against its topic's tiering configs.
#[derive(Debug, Clone, Copy)]
pub struct LocalLog {
    pub start: Offset,
    /// Records below this may be uploaded: they are below the last stable offset, and any delay
    /// that `remote.copy.lag.*` sets for them is over.
    pub copy_upto: Offset,
    /// Local retention asks to delete the local copies of the records below this offset.
    pub evict_upto: Offset,
    /// The log start offset that the topic's total retention asks for. It applies once the remote
    /// tier has no records left.
    pub expire_upto: Offset,
    /// Bytes that are not uploaded.
    pub pending_bytes: u64,
    /// The log's configured segment size.
    pub segment_bytes: u64,
}

/// A leader's log within one leader epoch. Every call fails once that epoch has ended.
#[derive(Debug)]
pub struct Uploads<'a> {
    partition: &'a Partition,
    epoch: LeaderEpoch,
}

impl Uploads<'_> {
    /// Measures the local log against `config`. `uploaded` is the offset up to which the log is
    /// uploaded, and `pauses` are the periods in which retention was paused. `position` caches
    /// where `uploaded` lies in the segments.
    pub fn local_log(
        &self,
        config: &TierConfig,
        pauses: &PartitionPauses,
        uploaded: Offset,
        position: &mut Option<SegmentPosition>,
    ) -> Result<LocalLog, Error> {
        let now = self.partition.clock.now();
        let inner = self.partition.lock();
        let log = inner.leader_log(self.epoch)?;
        let start = log.log_start_offset();
        let high_watermark = inner.replica.high_watermark();
        let pending = match position.filter(|cached| cached.offset == uploaded.max(start)) {
            Some(cached) => cached,
            None => *position.insert(log.segments().position_of(uploaded.max(start))?),
        };
        let retention = log.retention(now, high_watermark).with_pauses(pauses);
        let within = |limit: Retention| retention.local_start_within(limit);
        let stable = log.last_stable_offset(high_watermark);
        let evict_upto = within(config.local)?;
        let past_lag = config.copy_lag.map(within).transpose()?;
        Ok(LocalLog {
            start,
            copy_upto: past_lag.map_or(stable, |upto| upto.max(evict_upto).min(stable)),
            evict_upto,
            expire_upto: retention.start_within(config.total)?,
            pending_bytes: log.segments().bytes_from(pending),
            segment_bytes: log.config().segment_bytes.into(),
        })
    }

    /// The first local offset from `from` on, and the bytes from there to the log end.
    pub fn local_tail(&self, from: Offset) -> Result<(Offset, u64), Error> {
        let inner = self.partition.lock();
        let log = inner.leader_log(self.epoch)?;
        let from = from.max(log.log_start_offset());
        Ok((from, log.segments().bytes_from(log.segments().position_of(from)?)))
    }

    /// Reads verified batches, including those without records. `None` if other background jobs
    /// have used up the memory budget for such reads.
    pub fn read(
        &self,
        offsets: Range<Offset>,
        bytes_max: usize,
        queueing: Queueing,
    ) -> Result<Option<Bytes>, Error> {
        let plan = |log: &Log| {
            (log.read(offsets.start, offsets.end, bytes_max, true), log.log_dir().job_memory())
        };
        let (plan, memory) = self.partition.lock().leader_log(self.epoch).map(plan)?;
        let read = memory.read(plan?, queueing).ok().transpose();
        Ok(read.inspect_err(|error| self.partition.integrity().record_corruption(error))?)
    }

    /// The aborted transactions that overlap `offsets`, which must lie below the last stable
    /// offset.
    pub fn aborted_among(&self, offsets: Range<Offset>) -> Result<Vec<Aborted>, Error> {
        let inner = self.partition.lock();
        let log = inner.leader_log(self.epoch)?;
        let aborted = log.segments().aborted_transactions(offsets.start, offsets.end)?;
        let aborted = aborted.into_iter().map(|transaction| Aborted {
            producer_id: transaction.producer_id,
            first_offset: transaction.first_offset,
            last_offset: transaction.last_offset,
        });
        Ok(aborted.collect())
    }

    /// The leader's current offsets, for a restore point (a state to which the topic can later be
    /// restored). With `pauses_compaction`, no round of compaction begins until the returned pause
    /// is dropped.
    pub fn snapshot_offsets(
        &self,
        pauses_compaction: bool,
    ) -> Result<(OffsetSnapshot, Option<CompactionPause>), Error> {
        let inner = self.partition.lock();
        let log = inner.leader_log(self.epoch)?;
        if !inner.replica.knows_high_watermark() {
            return Err(Error::OffsetNotAvailable);
        }
        let start = inner.visible(log).log_start();
        let end = inner.replica.high_watermark();
        let offsets = OffsetSnapshot { start, stable: log.last_stable_offset(end), end };
        // The pause is set under the log's lock. A round of compaction that is already running has
        // therefore read a last stable offset no higher than `offsets.stable`. That round ignores
        // the records from there on, so no record after the restore point can make it remove one
        // before the point.
        let pause = pauses_compaction.then(|| self.partition.restore_point.pause_compaction());
        Ok((offsets, pause))
    }
}

impl Partition {
    pub fn uploads(&self, epoch: LeaderEpoch) -> Uploads<'_> {
        Uploads { partition: self, epoch }
    }
}
