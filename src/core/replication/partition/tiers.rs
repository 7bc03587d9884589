//! Joins the local log and the remote tier for readers (decision 080).
//!
//! Replication and the [`Log`] know only the *local start*, the first offset on disk. Readers see
//! the *log start*, the first offset in either tier, and the offsets between the two come from the
//! bucket. The bucket is the object store that holds the remote tier, and it is read in blocks.
//! Records are *evicted* once only the bucket has them.
//!
//! Invariants:
//! - No request to the bucket is awaited under the partition's lock, or by a fetch.
//! - A remote offset that cannot be read is an error. It is never skipped or out of range.
//!
//! A `Miss` means that a remote read has failed or is still downloading.

use super::history::RemoteOnlyRange;
use super::{
    DeferredActions, Error, Inner, Isolation, ListedOffset, OffsetSpec, Partition, ReadRequest,
    ReadResult, Records,
};
use crate::limits::REPAIR_READ_BYTES_MAX;
use bytes::Bytes;
use purlin_base::remote_tier::{self, Batches, Miss, TierRef, retry_after_downloads};
use purlin_base::types::point::Snapshot;
use purlin_base::types::tier::Pointer;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_storage::Log;
use purlin_storage::compact::empty_batches::{ReaderKind, VisibleBatches, without_empty_batches};
use std::ops::Range;
use tokio::time::{Instant, timeout_at};

/// The most blocks without records that one read skips.
const EMPTY_BLOCKS_MAX: usize = 8;

/// Checks the replica's role and the offset for one kind of read.
pub(super) type ReadCheck = for<'a> fn(&'a Inner, &ReadRequest) -> Result<&'a Log, Error>;

impl remote_tier::Wake for Partition {
    fn wake(&self) {
        self.run_deferred(DeferredActions { wake: true, ..DeferredActions::default() });
    }
}

impl Partition {
    pub fn tiered(&self) -> TieredLog<'_> {
        TieredLog(self)
    }
}

/// Both tiers of a partition as one log. It only reads.
#[derive(Debug, Clone, Copy)]
pub struct TieredLog<'a>(&'a Partition);

impl TieredLog<'_> {
    /// A handle for reading this partition's remote tier. `pointer` names the manifest that lists
    /// the remote objects.
    pub fn at(self, pointer: Pointer) -> TierRef {
        TierRef {
            topic: self.0.topic_id,
            index: self.0.name.partition,
            pointer,
            reader: self.0.weak_self.clone(),
        }
    }

    fn read_remote(
        self,
        pointer: Pointer,
        offsets: Range<Offset>,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Result<Batches, Miss> {
        self.0.tiers.reader()?.read(self.at(pointer), offsets, bytes_max, at_least_one)
    }

    /// The offsets that only the bucket has, if there are any.
    fn remote_only_range(self) -> Option<RemoteOnlyRange> {
        let inner = self.0.lock();
        inner.history.evicted(inner.log.as_ref()?)
    }

    /// Whether only the bucket has this offset.
    pub fn is_remote(self, offset: Offset) -> bool {
        self.remote_only_range().is_some_and(|evicted| evicted.offsets.contains(&offset))
    }

    /// The size of the block that holds `offset`, if reading there would wait for the bucket.
    pub fn missing_bytes(self, offset: Offset) -> Option<u64> {
        let evicted =
            self.remote_only_range().filter(|evicted| evicted.offsets.contains(&offset))?;
        self.0.tiers.reader().ok()?.missing_bytes(self.at(evicted.pointer), offset)
    }

    /// As [`Reads::read`](super::Reads::read), but waits for the download of remote records.
    pub async fn read_awaiting_downloads(self, request: ReadRequest) -> Result<ReadResult, Error> {
        retry_after_downloads(|| {
            match self.read_tiers(Inner::check_leader_read, request, ReaderKind::Consumer) {
                Ok((_, Some(loading))) => Err(loading),
                done => Ok(done.map(|(response, _)| response.joined())),
            }
        })
        .await?
    }

    /// The first batches of a range from the bucket, to repair a corrupt range of the local log.
    /// `None` unless all of it is uploaded and can be read.
    pub async fn read_uploaded(self, offsets: Range<Offset>) -> Option<Bytes> {
        let pointer =
            self.0.lock().history.bounds().pointer().filter(|pointer| offsets.end <= pointer.end);
        let Some(pointer) = pointer else { return self.read_snapshot(offsets).await };
        let read = retry_after_downloads(|| {
            self.read_remote(pointer, offsets.clone(), REPAIR_READ_BYTES_MAX, true)
        })
        .await;
        Some(read.ok()?.bytes).filter(|batches| !batches.is_empty())
    }

    /// Reads the first batches of a range from the *snapshot*, a copy of the log that was uploaded
    /// for a backup (a restore point). The snapshot is not used below the compaction horizon.
    /// Tombstones may be gone there, so it could bring back a deleted value.
    async fn read_snapshot(self, offsets: Range<Offset>) -> Option<Bytes> {
        let (epoch, prefix, Snapshot { pointer, .. }) = self.0.restore_point.snapshot()?;
        let first = self.0.history().horizon()?.offset.max(pointer.first.0);
        (epoch == self.0.leader_epoch() && first <= offsets.start && offsets.end <= pointer.end)
            .then_some(())?;
        self.0.tiers.reader().ok()?.read_snapshot(self.at(pointer), prefix, offsets).await
    }

    /// Reads from the tier that has the offset. While remote records are being downloaded, the
    /// response is empty, and comes with a `Miss` to wait for.
    pub(super) fn read_tiers(
        self,
        check_read: ReadCheck,
        mut request: ReadRequest,
        audience: ReaderKind,
    ) -> Result<(ReadResult, Option<Miss>), Error> {
        let mut without_records = None;
        let mut skips = 0;
        loop {
            let inner = self.0.lock();
            let log = check_read(&inner, &request)?;
            let Some(evicted) =
                inner.history.evicted(log).filter(|evicted| request.offset < evicted.offsets.end)
            else {
                let mut response = inner.visible(log).read(request, audience)?;
                if let Some(batch) = without_records.filter(|_| response.records.is_empty()) {
                    response.records = Records::Ready(batch);
                }
                return Ok((response, None));
            };
            let mut response = inner
                .visible(log)
                .read(ReadRequest { offset: log.log_end_offset(), ..request }, audience)?;
            drop(inner);
            if request.bytes_max == 0 && !request.at_least_one {
                return Ok((response, None));
            }
            let offsets = request.offset..evicted.offsets.end;
            let read =
                self.read_remote(evicted.pointer, offsets, request.bytes_max, request.at_least_one);
            let batches = match read {
                Ok(batches) => batches,
                Err(Miss::Failed(error)) => return Err(self.note_fault(request.offset, error)),
                Err(loading) => return Ok((response, Some(loading))),
            };
            self.0.tiers.clear_fault(request.offset..batches.next);
            match without_empty_batches(&batches.bytes, audience) {
                VisibleBatches::Some { batches: records, .. } => {
                    response.records = Records::Ready(records);
                    let is_committed = request.isolation == Isolation::ReadCommitted;
                    response.aborted = is_committed.then_some(batches.aborted);
                    return Ok((response, None));
                }
                VisibleBatches::None { last, .. } => without_records = Some(last),
                VisibleBatches::Nothing => {}
            }
            if batches.next == request.offset || skips == EMPTY_BLOCKS_MAX {
                response.records = Records::Ready(without_records.unwrap_or_default());
                return Ok((response, None));
            }
            (request.offset, skips) = (batches.next, skips + 1);
        }
    }

    /// Completes a look-up by time by searching the evicted records. `local` is the result from the
    /// local log, which is returned if they have no better match.
    pub(super) async fn search_evicted(
        self,
        spec: OffsetSpec,
        (local, evicted): (ListedOffset, Option<RemoteOnlyRange>),
    ) -> Result<ListedOffset, Error> {
        let min_timestamp = match spec {
            OffsetSpec::Timestamp(target) => target,
            OffsetSpec::MaxTimestamp => local.timestamp.max(TimestampMs(0)),
            _ => return Ok(local),
        };
        let Some(evicted) = evicted.filter(|evicted| evicted.max_timestamp >= min_timestamp) else {
            return Ok(local);
        };
        let tier = self.at(evicted.pointer);
        let offsets = evicted.offsets.clone();
        let matched = match (self.0.tiers.reader(), spec) {
            (Ok(reader), OffsetSpec::MaxTimestamp) => {
                reader.newest(tier, min_timestamp, offsets).await
            }
            (Ok(reader), _) => reader.first_since(tier, min_timestamp, offsets).await,
            (Err(error), _) => Err(error),
        };
        let listed =
            |(timestamp, offset, leader_epoch)| ListedOffset { offset, timestamp, leader_epoch };
        match matched {
            Ok(matched) => Ok(matched.map_or(local, listed)),
            // The manifest changed during the search, and retention may have deleted objects that
            // the older one lists. So the client retries, and no fault is recorded.
            Err(_)
                if self
                    .remote_only_range()
                    .is_none_or(|current| current.pointer != evicted.pointer) =>
            {
                Err(Error::OffsetNotAvailable)
            }
            Err(error) => Err(self.note_fault(evicted.offsets.start, error)),
        }
    }

    /// Looks up the end of a leader epoch in the remote tier, if the local log no longer has it.
    /// `local` is the local log's answer, and is returned if the bucket fails or is slow. That is
    /// safe, because its offset is never below the epoch's true end. A consumer that has read only
    /// committed records therefore does not conclude that they were truncated.
    pub async fn epoch_end_in_tiers(
        self,
        requested: LeaderEpoch,
        local: (LeaderEpoch, Offset),
        deadline: Instant,
    ) -> (LeaderEpoch, Offset) {
        let evicted = self
            .remote_only_range()
            .filter(|evicted| local.0.is_known() && local.1 <= evicted.offsets.end);
        let Some(evicted) = evicted.filter(|evicted| requested < evicted.pointer.last_epoch) else {
            return local;
        };
        let Ok(reader) = self.0.tiers.reader() else { return local };
        let lookup =
            retry_after_downloads(|| reader.epoch_end(self.at(evicted.pointer), requested));
        match timeout_at(deadline, lookup).await {
            Ok(Ok(end)) => end.unwrap_or(local),
            _ => local,
        }
    }

    /// Records a failed remote read as a *fault*, which the node's health check reports until that
    /// offset can be read.
    pub fn note_fault(self, offset: Offset, error: remote_tier::Error) -> Error {
        if self.0.tiers.set_fault(offset, error.clone()) {
            // This wakes the leader's upload task, which calls `retry_unreadable`.
            self.0.watchers.wake_all();
            purlin_base::error!(partition = %self.0.name, %offset, %error, "cannot read from the bucket");
        }
        error.into()
    }

    /// Tries the bucket once, so that the health check reports an unreadable bucket before a
    /// consumer needs it.
    pub async fn probe_reads(self) {
        if let Some(RemoteOnlyRange { pointer, offsets, .. }) =
            self.remote_only_range().filter(|_| self.0.tiers.fault_offset().is_none())
            && let Ok(reader) = self.0.tiers.reader()
            && let Some(error) = reader.probe(self.at(pointer)).await
        {
            self.note_fault(offsets.start, error);
        }
    }

    /// Repeats the last failed read, so that the health check recovers even if no client reads that
    /// offset.
    pub fn retry_unreadable(self) {
        let Some(offset) = self.0.tiers.fault_offset() else {
            return;
        };
        if let Some(evicted) =
            self.remote_only_range().filter(|evicted| evicted.offsets.contains(&offset))
            && self.read_remote(evicted.pointer, offset..offset.next(), 0, false).is_err()
        {
            return;
        }
        self.0.tiers.clear_fault(offset..offset.next());
    }

    /// An upper bound on the timestamps of the local records below `offset`, if the log can tell.
    pub fn max_timestamp_below(self, offset: Offset) -> Option<TimestampMs> {
        let inner = self.0.lock();
        let is_intact = |log: &&Log| {
            log.corrupt_ranges().first_offset().is_none()
                && log.log_start_offset() <= inner.history.log_start()
        };
        inner.log.as_ref().filter(is_intact)?.segments().max_timestamp_below(offset).ok()
    }
}
