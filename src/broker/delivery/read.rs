//! Reads the log for a fetch, and offers the batches to the state machine.

use super::queue::{Inner, Queue};
use super::state::{Acquired, Batch, Owner, Take};
use super::{Error, decode};
use crate::limits::DECOMPRESSED_BYTES_MAX;
use crate::limits::delivery::{
    CHECK_MS, FIRST_READ_BYTES, KEYS_MAX, READ_BYTES_MAX, READS_PER_TURN_MAX,
};
use crate::log::BatchLimit;
use crate::partition::{Isolation, ReadRequest, Records, next_offset};
use crate::protocol::records::{
    BatchError, BatchHeader, BatchIter, Compression, RawRecords, unpack_records,
};
use crate::types::{Offset, ProducerId};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;
use std::sync::Arc;

/// What a fetch may still take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits<'a> {
    pub(crate) batch: &'a Arc<BatchLimit>,
    pub(crate) records_max: i64,
    /// Whether `records_max` holds within a batch too.
    pub(crate) is_exact: bool,
    pub(crate) bytes_max: usize,
    /// Whether the response is still empty. Its first batch may exceed `bytes_max`.
    pub(crate) is_first: bool,
}

/// What a fetch got from one partition.
#[derive(Debug, Default)]
pub(crate) struct Taken {
    /// The whole batches that hold the acquired records.
    pub(crate) batches: Bytes,
    pub(crate) acquired: Vec<Acquired>,
    pub(crate) records: i64,
    /// The response must have no other records.
    pub(crate) is_alone: bool,
    /// The turn ended before the deliverable records did.
    pub(crate) has_more: bool,
}

/// The sizes in the last read, so that the next one is not much larger than needed.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    per_offset: usize,
    per_batch: usize,
}

impl Sizes {
    fn bytes_for(&self, offsets: &Range<Offset>) -> usize {
        if self.per_batch == 0 {
            return FIRST_READ_BYTES;
        }
        let count = usize::try_from(offsets.end.since(offsets.start)).unwrap_or(0);
        count.saturating_mul(self.per_offset).saturating_add(self.per_batch).min(READ_BYTES_MAX)
    }

    fn learn(&mut self, bytes: usize, batches: &[Batch]) {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        let offsets = usize::try_from(last.offsets.end.since(first.offsets.start)).unwrap_or(1);
        self.per_offset = bytes.div_ceil(offsets.max(1));
        self.per_batch = bytes.div_ceil(batches.len());
    }
}

/// The batches of one read.
pub(super) struct Read {
    pub(super) bytes: Bytes,
    /// Aborted transactions by their first offset.
    aborted: Vec<(ProducerId, Offset)>,
}

impl Read {
    /// Each batch, and where it lies in `bytes`. Keys are read from `keys_from` on.
    fn parse(&self, keys_from: Option<Offset>) -> Result<Parsed, BatchError> {
        let (mut batches, mut places) = (Vec::new(), Vec::<Range<usize>>::new());
        let (mut upcoming, mut aborting) = (self.aborted.iter().peekable(), BTreeSet::new());
        let mut keys_left = KEYS_MAX;
        for batch in BatchIter::new(&self.bytes) {
            let (header, bytes) = batch?;
            while let Some((producer, _)) = upcoming.next_if(|one| one.1 <= header.last_offset()) {
                aborting.insert(*producer);
            }
            let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
            if header.is_control() {
                aborting.remove(&header.producer_id);
            }
            let is_deliverable = !is_aborted && !header.is_control() && header.record_count > 0;
            let from = keys_from.filter(|from| is_deliverable && header.next_offset() > *from);
            if from.is_some() && keys_left == 0 {
                break;
            }
            let keys = from.map(|from| keys_of(&header, bytes, from)).transpose()?;
            keys_left = keys_left.saturating_sub(keys.as_ref().map_or(0, Vec::len));
            let at = places.last().map_or(0, |place| place.end);
            places.push(at..at + bytes.len());
            let offsets = header.base_offset..header.next_offset();
            batches.push(Batch { offsets, is_deliverable, keys });
        }
        Ok(Parsed { batches, places })
    }

    fn is_compressed(&self) -> bool {
        let mut headers = BatchIter::new(&self.bytes).flatten();
        headers.any(|(header, _)| header.compression() != Ok(Compression::None))
    }
}

struct Parsed {
    batches: Vec<Batch>,
    places: Vec<Range<usize>>,
}

fn keys_of(
    header: &BatchHeader,
    batch: &[u8],
    from: Offset,
) -> Result<Vec<(Offset, Option<u64>)>, BatchError> {
    let (records, count) = unpack_records(batch, DECOMPRESSED_BYTES_MAX)?;
    let mut keys = Vec::new();
    for record in RawRecords::new(&records, count) {
        let record = record?;
        let offset = header.base_offset.plus(record.offset_delta.into());
        if keys.len() > KEYS_MAX {
            break;
        }
        if offset >= from {
            keys.push((offset, record.key.map(hash)));
        }
    }
    Ok(keys)
}

fn hash(key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish()
}

/// The offsets that `take` should read now.
fn wanted(inner: &Inner, take: &Take) -> Option<Range<Offset>> {
    inner.state.wanted(take).filter(|offsets| offsets.start < inner.readable_end())
}

impl Queue {
    /// The first offset that a fetch would read now.
    fn next_read(&self) -> Result<Option<(Offset, Isolation, Offset)>, Error> {
        let inner = self.current()?;
        let wanted = wanted(&inner, &Take::new(Owner(0), 1, false, true));
        Ok(wanted.map(|offsets| (offsets.start, inner.isolation(), inner.readable_end())))
    }

    /// Whether a fetch may get records now.
    pub(crate) fn has_records(&self) -> Result<bool, Error> {
        Ok(self.next_read()?.is_some())
    }

    /// The bytes from the first deliverable record on, counted up to `enough`.
    pub(crate) fn bytes_ready(&self, enough: usize) -> Result<usize, Error> {
        let Some((offset, isolation, end)) = self.next_read()? else { return Ok(0) };
        let request = self.request(offset, enough.min(READ_BYTES_MAX), true, isolation);
        Ok(match self.partition.read(request)?.records {
            Records::Ready(bytes) if next_offset(&bytes).is_none_or(|next| next >= end) => {
                bytes.len()
            }
            // There is more, or the records are too old to wait for others.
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
        ReadRequest { offset, bytes_max, at_least_one, isolation, current_leader_epoch: self.epoch }
    }

    /// Reads committed batches from `offset` on. Remote ones are missing until they are downloaded.
    pub(super) async fn read(
        &self,
        offset: Offset,
        bytes_max: usize,
        at_least_one: bool,
        isolation: Isolation,
        limit: Option<&Arc<BatchLimit>>,
    ) -> Result<Read, Error> {
        let found =
            self.partition.read(self.request(offset, bytes_max, at_least_one, isolation))?;
        let mut aborted = found.aborted.unwrap_or_default();
        aborted.sort_unstable_by_key(|(_, first)| *first);
        let records = limit.into_iter().fold(found.records, Records::within);
        Ok(Read { bytes: self.partition.load(records).await?, aborted })
    }

    /// Acquires records for a member. The caller has confirmed the queue since its request came.
    pub(crate) async fn take(&self, owner: Owner, limits: Limits<'_>) -> Result<Taken, Error> {
        let mut sizes = self.turn.lock().await;
        let mut take = Take::new(owner, limits.records_max, limits.is_exact, limits.is_first);
        let mut chunks = Vec::new();
        let mut has_more = true;
        for _ in 0..READS_PER_TURN_MAX {
            has_more = match self.take_more(&mut take, &limits, &mut sizes, &mut chunks).await {
                Ok(has_more) => has_more,
                Err(error) if chunks.is_empty() => return Err(error),
                // The records that are locked already must reach their owner.
                Err(_) => false,
            };
            if !has_more {
                break;
            }
        }
        Ok(Taken {
            batches: if chunks.len() == 1 { chunks.remove(0) } else { chunks.concat().into() },
            acquired: take.acquired().to_vec(),
            records: take.records(),
            is_alone: take.is_last_attempt(),
            has_more,
        })
    }

    /// One read. Returns whether another may bring more.
    async fn take_more(
        &self,
        take: &mut Take,
        limits: &Limits<'_>,
        sizes: &mut Sizes,
        chunks: &mut Vec<Bytes>,
    ) -> Result<bool, Error> {
        let (offsets, isolation, keys_from) = {
            let inner = self.current()?;
            let Some(offsets) = wanted(&inner, take) else { return Ok(false) };
            (offsets, inner.isolation(), inner.state.keys_wanted_from())
        };
        let bytes_left = limits.bytes_max.saturating_sub(chunks.iter().map(Bytes::len).sum());
        let may_exceed = limits.is_first && chunks.is_empty();
        let bytes_max = sizes.bytes_for(&offsets).min(bytes_left);
        // A batch may be larger than the estimate, and still fit.
        let at_least_one = may_exceed || bytes_max < bytes_left;
        let read = self
            .read(offsets.start, bytes_max, at_least_one, isolation, Some(limits.batch))
            .await?;
        let bytes = read.bytes.clone();
        if bytes.is_empty() && at_least_one {
            if !self.partition.is_remote(offsets.start) {
                // Compaction or retention has replaced the segment meanwhile.
                return Err(Error::Unavailable);
            }
            // The end of a download wakes the fetch. A member takes an empty response for a recovery.
            self.partition.check_download(offsets.start)?;
        }
        if bytes.is_empty() || (bytes.len() > bytes_left && !may_exceed) {
            return Ok(false);
        }
        let Parsed { batches, places } = if keys_from.is_some() && read.is_compressed() {
            decode(&self.decoders, move || read.parse(keys_from)).await?
        } else {
            read.parse(keys_from)?
        };
        sizes.learn(places.last().map_or(0, |place| place.end), &batches);

        let mut inner = self.current()?;
        inner.oldest_downloaded_at_ms = None;
        if inner.state.keys_wanted_from().zip(keys_from).is_some_and(|(now, then)| now < then) {
            // Key order was switched off and on meanwhile, so these lists of keys are incomplete.
            return Ok(true);
        }
        let used = inner.state.acquire(take, offsets.start, &batches, self.clock.monotonic_ms());
        // The store's task sleeps no longer than its checks are apart.
        let expires_soon = inner.settings.lock_duration_ms.unsigned_abs() < CHECK_MS;
        if expires_soon || inner.state.needs_write() {
            self.work.notify_one();
        }
        for adjacent in used.chunk_by(|a, b| a + 1 == *b) {
            let (first, last) = (adjacent[0], adjacent[adjacent.len() - 1]);
            chunks.push(bytes.slice(places[first].start..places[last].end));
        }
        Ok(wanted(&inner, take).is_some())
    }
}
