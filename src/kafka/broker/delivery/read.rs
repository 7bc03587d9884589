//! Reads the log for a ShareFetch, and lets the share-partition's state pick the records to
//! acquire.
//!
//! A *queue* is a loaded share-partition, a *job* is one of its records, and the *store* is the
//! share coordinator. A *scan* reads records' keys and delivery times ahead of their delivery.
//!
//! A fetch locks records for a member of the group or for an HTTP caller.

use super::batches::{ParsedBatches, Read};
use super::queue::{Inner, Queue};
use super::read_ahead::ReadAhead;
use super::state::{Acquired, Acquisition, Batch, Owner, Scan};
use super::unpacked::{self, UnpackedBatch, UnpackedCache};
use super::{Error, decode};
use crate::limits::delivery::{
    CHECK_MS, FIRST_READ_BYTES, READ_BYTES_MAX, READS_PER_TURN_MAX, STORE_WAIT_MS,
};
use bytes::Bytes;
use purlin_base::protocol::records::{BatchError, BatchHeader};
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_replication::partition::{Isolation, OffsetSpec, ReadRequest, Records, next_offset};
use purlin_storage::BatchLimit;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The limits on what a fetch may still acquire.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits<'a> {
    /// Keeps a read from loading a batch for which the fetch has no memory.
    pub(crate) batch: &'a Arc<BatchLimit>,
    pub(crate) records_max: i64,
    /// Whether `records_max` is kept even if that splits a batch.
    pub(crate) is_exact: bool,
    pub(crate) bytes_max: usize,
    /// Whether the response is still empty. Its first batch may exceed `bytes_max`.
    pub(crate) is_first: bool,
}

/// What a fetch got from one partition.
#[derive(Debug, Default)]
pub(crate) struct FetchedRecords {
    /// The batches that hold the acquired records.
    pub(crate) batches: Bytes,
    /// The acquired offset ranges, with their delivery counts.
    pub(crate) acquired: Vec<Acquired>,
    /// The number of acquired records.
    pub(crate) records: i64,
    /// Whether the response must have no other records. A record is sent alone on its last allowed
    /// delivery attempt.
    pub(crate) is_alone: bool,
    /// Whether the fetch used up its reads while deliverable records were left.
    pub(crate) has_more: bool,
    /// Whether the fetch got no records because the next ones are being downloaded from the bucket.
    pub(crate) is_downloading: bool,
    /// Reports when the records' locks are stored. [`Queue::wait_for_stored_locks`] waits for it.
    locks_stored: Option<oneshot::Receiver<Result<(), Error>>>,
}

/// The read state of a queue that one fetch leaves to the next.
#[derive(Debug)]
pub(super) struct Reader {
    pub(super) sizes: SizeEstimates,
    /// Recently decompressed batches, from which later fetches take their records.
    pub(super) recent: UnpackedCache,
    /// How much was read in the background since the last fetch.
    pub(super) ahead: ReadAhead,
}

/// The state of one fetch while it holds the lock on the queue's `Reader`. Its `acquisition`
/// collects the records that it locks.
struct Fetch<'a> {
    acquisition: Acquisition,
    limits: Limits<'a>,
    reader: &'a mut Reader,
    /// The batches that hold the records acquired so far.
    chunks: Vec<Bytes>,
}

/// The sizes in the last read, so that the next one is not much larger than needed.
#[derive(Debug, Default)]
pub(super) struct SizeEstimates {
    /// The average bytes per offset.
    per_offset: usize,
    /// The average bytes per batch, or 0 before the first read.
    per_batch: usize,
}

impl SizeEstimates {
    /// How many bytes to read in order to cover `offsets`.
    fn bytes_for(&self, offsets: &Range<Offset>) -> usize {
        if self.per_batch == 0 {
            return FIRST_READ_BYTES;
        }
        let count = usize::try_from(offsets.end.since(offsets.start)).unwrap_or(0);
        count.saturating_mul(self.per_offset).saturating_add(self.per_batch).min(READ_BYTES_MAX)
    }

    fn update(&mut self, bytes: usize, batches: &[Batch]) {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        let offsets = usize::try_from(last.offsets.end.since(first.offsets.start)).unwrap_or(1);
        self.per_offset = bytes.div_ceil(offsets.max(1));
        self.per_batch = bytes.div_ceil(batches.len());
    }
}

/// The offsets that `acquisition` should scan now.
fn next_scan_range(inner: &Inner, acquisition: &Acquisition) -> Option<Range<Offset>> {
    inner.state.unread(acquisition).filter(|offsets| offsets.start < inner.readable_end())
}

/// The offsets that `acquisition` should read now.
fn next_read_range(inner: &Inner, acquisition: &Acquisition) -> Option<Range<Offset>> {
    inner.state.next_read_range(acquisition).filter(|offsets| offsets.start < inner.readable_end())
}

impl Queue {
    /// The first offset that a fetch would read now, with the isolation and the readable end.
    pub(super) fn next_read(&self) -> Result<Option<(Offset, Isolation, Offset)>, Error> {
        let inner = self.lock_refreshed()?;
        let any = Acquisition::probe();
        let wanted = next_read_range(&inner, &any).or_else(|| next_scan_range(&inner, &any));
        Ok(wanted.map(|offsets| (offsets.start, inner.isolation(), inner.readable_end())))
    }

    /// Whether a fetch may get records now.
    pub(crate) fn has_records(&self) -> Result<bool, Error> {
        let has_records = self.next_read()?.is_some();
        self.was_idle.fetch_or(!has_records, Ordering::Relaxed);
        Ok(has_records)
    }

    /// Whether the queue has had ready records ever since the last call. Each call starts a new
    /// period of observation.
    pub(super) fn has_backlog(&self) -> bool {
        let has_records = self.has_records() == Ok(true);
        !self.was_idle.swap(!has_records, Ordering::Relaxed) && has_records
    }

    /// The bytes from the first deliverable record on, counted up to `enough`.
    pub(crate) fn bytes_ready(&self, enough: usize) -> Result<usize, Error> {
        let Some((offset, isolation, end)) = self.next_read()? else { return Ok(0) };
        let request = self.request(offset, enough.min(READ_BYTES_MAX), true, isolation);
        Ok(match self.partition.reads().read(request)?.records {
            Records::Ready(bytes) if next_offset(&bytes).is_none_or(|next| next >= end) => {
                bytes.len()
            }
            // The log has more than this read returned, or the records are not in memory. The fetch
            // should not wait for more in either case.
            _ => enough,
        })
    }

    pub(super) fn request(
        &self,
        offset: Offset,
        bytes_max: usize,
        at_least_one: bool,
        isolation: Isolation,
    ) -> ReadRequest {
        // The leader epoch is not checked, because only committed records are read, and those are
        // the same in every epoch.
        ReadRequest {
            offset,
            bytes_max,
            at_least_one,
            isolation,
            current_leader_epoch: LeaderEpoch::NONE,
        }
    }

    /// Reads committed batches from `offset` on. Those that are only in the bucket of tiered
    /// storage are missing until they are downloaded.
    pub(super) async fn read(
        &self,
        offset: Offset,
        bytes_max: usize,
        at_least_one: bool,
        isolation: Isolation,
        limit: Option<&Arc<BatchLimit>>,
    ) -> Result<Read, Error> {
        let read_result = self.partition.reads().read(self.request(
            offset,
            bytes_max,
            at_least_one,
            isolation,
        ))?;

        let records = limit.into_iter().fold(read_result.records, Records::within);
        Ok(Read::new(self.partition.reads().load(records).await?, read_result.aborted))
    }

    /// Acquires records for `owner`, which is a member or an HTTP caller. The caller has checked
    /// with the store, after the request arrived, that no other leader has taken over the
    /// share-partition.
    pub(crate) async fn acquire_records(
        &self,
        owner: Owner,
        limits: Limits<'_>,
    ) -> Result<FetchedRecords, Error> {
        let mut reader = self.reader.lock().await;
        reader.ahead = ReadAhead::default();
        let mut acquisition =
            Acquisition::new(owner, limits.records_max, limits.is_exact, limits.is_first);
        // This notes whether scans already read delivery times, to detect below that they have just
        // begun to.
        let read_times = {
            let mut inner = self.lock_refreshed()?;
            inner.state.begin(&mut acquisition);
            inner.reads_delivery_times()
        };
        let mut fetch = Fetch { acquisition, limits, reader: &mut reader, chunks: Vec::new() };
        let mut has_more = self.acquire_one_turn(&mut fetch).await;
        if fetch.chunks.is_empty() && !read_times && self.lock().reads_delivery_times() {
            // That turn has found the queue's first job with a later delivery time, and acquired
            // nothing. Records must now be scanned before they are delivered, which takes another
            // turn.
            has_more = self.acquire_one_turn(&mut fetch).await;
        }
        if fetch.chunks.is_empty() {
            self.downloads_wakeup.notify_one();
        }
        if fetch.chunks.is_empty()
            && has_more != Ok(true)
            && limits.batch.refused().is_none()
            && let Some(local_start) = self.local_start_to_skip_to(&fetch.acquisition).await
        {
            // Skip to the local jobs. Only the health report shows the bucket's error, since a
            // member that saw it would give up on the partition.
            self.lock().state.resume_fetch_at(&mut fetch.acquisition, local_start);
            has_more = self.acquire_one_turn(&mut fetch).await;
        }
        let Fetch { acquisition, mut chunks, .. } = fetch;
        let locks_stored = {
            let mut inner = self.lock();
            // The task that calls the store wakes by itself at least every `CHECK_MS`. It is woken
            // here only if it has a write to make, or a deadline before then.
            let soon_ms = self.clock.monotonic_ms() + CHECK_MS.cast_signed();
            let must_wait = inner.state.end(&acquisition);
            if must_wait
                || inner.state.needs_write()
                || inner.state.due_at_ms().is_some_and(|at| at < soon_ms)
            {
                self.store_wakeup.notify_one();
            }
            must_wait.then(|| inner.ticket())
        };
        let is_remote = |(offset, _, _)| self.partition.tiered().is_remote(offset);
        Ok(FetchedRecords {
            is_downloading: chunks.is_empty()
                && self.next_read().ok().flatten().is_some_and(is_remote),
            batches: if chunks.len() == 1 { chunks.remove(0) } else { chunks.concat().into() },
            acquired: acquisition.acquired().to_vec(),
            records: acquisition.records(),
            is_alone: acquisition.is_last_attempt(),
            has_more: has_more?,
            locks_stored,
        })
    }

    /// Runs one *turn*, which is at most `READS_PER_TURN_MAX` scans and `READS_PER_TURN_MAX` reads.
    /// Returns whether another turn may bring more records. It fails only if it has acquired none.
    async fn acquire_one_turn(&self, fetch: &mut Fetch<'_>) -> Result<bool, Error> {
        let Fetch { acquisition, limits, reader, .. } = fetch;
        // An error of the scan is returned only if nothing is acquired below, so that ready records
        // do not wait for later ones that cannot be read.
        let scanned = self
            .scan(acquisition, next_scan_range, Some(limits.batch), &mut reader.sizes, |_, _| true)
            .await;
        let mut has_more = true;
        for _ in 0..READS_PER_TURN_MAX {
            has_more = match self.read_and_acquire(fetch).await {
                Ok(has_more) => has_more || fetch.acquisition.restart_if_all_skipped(),
                Err(error) if fetch.chunks.is_empty() => return Err(error),
                // The error is dropped, because the records that are locked already must reach
                // their owner.
                Err(_) => false,
            };
            if !has_more {
                break;
            }
        }
        if fetch.chunks.is_empty() {
            has_more |= scanned?;
        }
        Ok(has_more)
    }

    /// Returns the start of the local log if the fetch may skip ahead to it. That needs two things.
    /// The next records for `acquisition` are only in the bucket, and all jobs that the queue has
    /// not seen yet are local.
    async fn local_start_to_skip_to(&self, acquisition: &Acquisition) -> Option<Offset> {
        let (next, fresh) = {
            let inner = self.lock();
            (next_read_range(&inner, acquisition)?.start, inner.state.next_offset_to_read())
        };
        let spec = OffsetSpec::EarliestLocal;
        let isolation = Isolation::ReadUncommitted;
        let start = self
            .partition
            .lookups()
            .list_offset(spec, isolation, LeaderEpoch::NONE)
            .await
            .ok()?
            .offset;
        (next < start && start <= fresh).then_some(start)
    }

    /// Waits until the fetched records' locks are stored, which is needed if the group delivers in
    /// key order or the owner is an HTTP caller, which gets a *receipt* that stands for its lock.
    /// After an error, the records are free again and must not be sent.
    pub(crate) async fn wait_for_stored_locks(
        &self,
        owner: Owner,
        fetched: &mut FetchedRecords,
    ) -> Result<(), Error> {
        let Some(ticket) = fetched.locks_stored.take() else { return Ok(()) };
        let result =
            timeout(Duration::from_millis(STORE_WAIT_MS), self.wait_for_store_call(ticket)).await;
        result.unwrap_or(Err(Error::Unavailable)).inspect_err(|_| {
            self.lock().state.revoke(owner, &fetched.acquired);
            self.store_wakeup.notify_one();
        })
    }

    /// Reads keys and delivery times for as long as `next_scan_range` names offsets. `admit` sees
    /// each scan and its size first, and says whether to continue. Returns whether it stopped while
    /// there may still be offsets to scan.
    pub(super) async fn scan(
        &self,
        acquisition: &Acquisition,
        next_scan_range: fn(&Inner, &Acquisition) -> Option<Range<Offset>>,
        limit: Option<&Arc<BatchLimit>>,
        sizes: &mut SizeEstimates,
        mut admit: impl FnMut(&mut Scan, usize) -> bool,
    ) -> Result<bool, Error> {
        for _ in 0..READS_PER_TURN_MAX {
            let (offsets, isolation, with_keys) = {
                let inner = self.lock();
                let Some(offsets) = next_scan_range(&inner, acquisition) else { return Ok(false) };
                (offsets, inner.isolation(), inner.settings.key_order)
            };
            let read =
                self.read(offsets.start, sizes.bytes_for(&offsets), true, isolation, limit).await?;
            if read.bytes.is_empty() {
                return self.check_is_downloading(offsets.start).map(|()| false);
            }
            sizes.update(read.bytes.len(), &read.parse()?.batches);
            let bytes = read.bytes.len();
            let seed = with_keys.then_some(self.seed);
            let (mut scan, anomalies) =
                self.unpack(read.is_compressed(), move || read.scan(offsets.start, seed)).await?;
            let should_continue = admit(&mut scan, bytes);
            {
                let mut inner = self.lock_refreshed()?;
                if inner.settings.key_order == with_keys {
                    inner.state.apply_scan(acquisition, &scan);
                }
                if inner.reads_delivery_times() {
                    inner.risks.record_anomalies(&anomalies, self.clock.monotonic_ms());
                }
            }
            if !should_continue {
                break;
            }
            if bytes > FIRST_READ_BYTES {
                tokio::task::yield_now().await;
            }
        }
        Ok(true)
    }

    /// Runs `work` on a blocking thread if it has to decompress batches, and otherwise in place.
    pub(super) async fn unpack<T: Send + 'static>(
        &self,
        is_compressed: bool,
        work: impl FnOnce() -> Result<T, BatchError> + Send + 'static,
    ) -> Result<T, Error> {
        if is_compressed { decode(&self.decoders, work).await } else { Ok(work()?) }
    }

    /// Succeeds if a read found nothing because its records are being downloaded.
    fn check_is_downloading(&self, offset: Offset) -> Result<(), Error> {
        if !self.partition.tiered().is_remote(offset) {
            // Compaction or retention has replaced the segment meanwhile.
            return Err(Error::Unavailable);
        }
        // The end of a download wakes the fetch. A failed download is returned as an error, because
        // an empty response would suggest to the member that the bucket works again.
        Ok(self.partition.tiers.check_download(offset)?)
    }

    /// Reads once and acquires records. Returns whether another read may bring more.
    async fn read_and_acquire(&self, fetch: &mut Fetch<'_>) -> Result<bool, Error> {
        let Fetch { acquisition, limits, reader, chunks } = fetch;
        let (offsets, isolation) = {
            let inner = self.lock();
            let Some(offsets) = next_read_range(&inner, acquisition) else { return Ok(false) };
            (offsets, inner.isolation())
        };
        let bytes_left = limits.bytes_max.saturating_sub(chunks.iter().map(Bytes::len).sum());
        let may_exceed = limits.is_first && chunks.is_empty();
        let bytes_max = reader.sizes.bytes_for(&offsets).min(bytes_left);
        // If the estimate, and not the room left in the response, limits the read, the first batch
        // may exceed `bytes_max` and still fit into `bytes_left`. It is therefore read whole.
        let at_least_one = may_exceed || bytes_max < bytes_left;
        reader.recent.expire(self.clock.monotonic_ms());
        let read = match reader.recent.get(offsets.start, isolation) {
            Some(batch) => Read::new(batch.stored(), None),
            None => {
                let limit = Some(limits.batch);
                let read = self.read(offsets.start, bytes_max, at_least_one, isolation, limit);
                let read = read.await?;
                self.drop_compacted(&read, offsets.start).await?;
                read
            }
        };
        let bytes = &read.bytes;
        if bytes.is_empty() && at_least_one {
            self.check_is_downloading(offsets.start)?;
        }
        if bytes.is_empty() || (bytes.len() > bytes_left && !may_exceed) {
            return Ok(false);
        }
        let ParsedBatches { batches, byte_ranges } = read.parse()?;
        reader.sizes.update(byte_ranges.last().map_or(0, |byte_range| byte_range.end), &batches);

        if self.detect_first_delay(&read).await? {
            return Ok(false);
        }
        let (used, has_more) = {
            let mut inner = self.lock_refreshed()?;
            inner.oldest_downloaded_at_ms = None;
            let used = inner.state.acquire(
                acquisition,
                offsets.start,
                &batches,
                self.clock.monotonic_ms(),
            );
            (used, next_read_range(&inner, acquisition).is_some())
        };
        let part = |at: usize| {
            (
                at,
                unpacked::ranges_to_trim_to(
                    &batches[at].offsets,
                    byte_ranges[at].len(),
                    acquisition.acquired(),
                ),
            )
        };
        let used: Vec<_> = used.into_iter().map(part).collect();
        let chunked: Vec<_> =
            used.chunk_by(|a, b| a.0 + 1 == b.0 && a.1.is_none() && b.1.is_none()).collect();
        for adjacent in chunked {
            let (first, part) = &adjacent[0];
            let (last, _) = &adjacent[adjacent.len() - 1];
            let whole = bytes.slice(byte_ranges[*first].start..byte_ranges[*last].end);
            chunks.push(match part {
                Some(part) => {
                    self.trim(&whole, part, &mut reader.recent, isolation).await.unwrap_or(whole)
                }
                None => whole,
            });
        }
        Ok(has_more)
    }

    /// Searches batches for the queue's first *delayed* job, which is one whose header gives it a
    /// later delivery time. Returns whether they have it; from then on, no record is delivered
    /// before its delivery time was read.
    pub(super) async fn detect_first_delay(&self, read: &Read) -> Result<bool, Error> {
        let searched = {
            let inner = self.lock();
            inner.delay_watch.searched(&inner.settings)
        };
        let Some(searched) = searched else { return Ok(false) };
        let Some(offsets) = read.offsets() else { return Ok(false) };
        if searched.start <= offsets.start && offsets.end <= searched.end {
            return Ok(false);
        }
        let batches = read.clone();
        let search = move || Ok(batches.has_delay_header(&searched));
        if !self.unpack(read.is_compressed(), search).await? {
            self.lock().delay_watch.record_delay_free(offsets);
            return Ok(false);
        }
        self.lock().delay_watch.record_delay();
        // Refreshing the state makes it respect delivery times from now on.
        drop(self.lock_refreshed()?);
        self.waiters.wake_one();
        Ok(true)
    }

    /// Finishes the jobs whose records compaction has removed from these batches since an earlier
    /// fetch saw them. Otherwise such a job's key would stay locked, because librdkafka does not
    /// acknowledge a delivery without any record.
    async fn drop_compacted(&self, read: &Read, from: Offset) -> Result<(), Error> {
        if !self.lock().state.is_below_tracked_end(from) || !read.has_holes() {
            return Ok(());
        }
        // Scan all of the first batch, since it may be cached for later fetches. Aborted records
        // count as present.
        let from = BatchHeader::parse(&read.bytes)?.base_offset;
        let read = Read::new(read.bytes.clone(), None);
        let (scan, _) = self.unpack(read.is_compressed(), move || read.scan(from, None)).await?;
        self.lock_refreshed()?.state.drop_absent(&scan);
        Ok(())
    }

    /// Reduces `batch` to the offsets in `part`, and caches it unpacked for later fetches.
    async fn trim(
        &self,
        batch: &Bytes,
        part: &[Range<Offset>],
        recent: &mut UnpackedCache,
        isolation: Isolation,
    ) -> Result<Bytes, Error> {
        if let Some(known) = recent
            .get(part[0].start, isolation)
            .filter(|unpacked| unpacked.stored().len() == batch.len())
        {
            return Ok(known.trimmed(part)?);
        }
        // A slice would keep the whole read in memory.
        let read = Read::new(Bytes::copy_from_slice(batch), None);
        let unpacked = self.unpack(read.is_compressed(), || UnpackedBatch::new(read.bytes)).await?;
        let trimmed = unpacked.trimmed(part)?;
        recent.keep(unpacked, isolation, self.clock.monotonic_ms());
        Ok(trimmed)
    }
}
