//! Finds records by timestamp in tiered storage, for ListOffsets. An *entry* describes a block of
//! batches or an index page of further entries. Each entry has its largest timestamp, so most
//! searches download a single block.

use super::{Entry, Error, Source, retry_after_downloads};
use purlin_base::env::spawn;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::records::{BatchIter, scan_records};
use purlin_base::remote_tier::TimestampedOffset;
use purlin_base::types::{Offset, TimestampMs};
use std::cmp::Reverse;
use std::ops::Range;

impl Source {
    /// The first record among `offsets` whose timestamp is `target` or later.
    pub async fn first_since(
        &self,
        target: TimestampMs,
        offsets: &Range<Offset>,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.best(target, offsets, |_, offset| (TimestampMs::NONE, Reverse(offset))).await
    }

    /// The record with the largest timestamp among `offsets`, if that timestamp is at least
    /// `min_timestamp`. A tie goes to the lowest offset.
    pub async fn newest(
        &self,
        min_timestamp: TimestampMs,
        offsets: &Range<Offset>,
    ) -> Result<Option<TimestampedOffset>, Error> {
        self.best(min_timestamp, offsets, |timestamp, offset| (timestamp, Reverse(offset))).await
    }

    /// Finds the record with the highest `rank` among those at or after `min_timestamp`. No record
    /// of an entry or batch can rank higher than the pair of its largest timestamp and its first
    /// offset. So the entry or batch is skipped unless that pair outranks the best record so far.
    async fn best(
        &self,
        min_timestamp: TimestampMs,
        offsets: &Range<Offset>,
        rank: fn(TimestampMs, Offset) -> (TimestampMs, Reverse<Offset>),
    ) -> Result<Option<TimestampedOffset>, Error> {
        let may_beat = |best: Option<TimestampedOffset>, timestamp, span: Range<Offset>| {
            timestamp >= min_timestamp
                && span.start.max(offsets.start) < span.end.min(offsets.end)
                && best.is_none_or(|best| rank(timestamp, span.start) > rank(best.0, best.1))
        };
        let mut candidates = vec![Entry::root(&self.pointer)];
        let mut best = None;
        while let Some(entry) = candidates.pop() {
            if !may_beat(best, entry.max_timestamp, entry.start..entry.end) {
                continue;
            }
            if !entry.is_block() {
                candidates.extend_from_slice(
                    retry_after_downloads(|| self.page(&entry)).await?.entries(),
                );
                candidates.sort_dyn_by_key(|entry| rank(entry.max_timestamp, entry.start));
                continue;
            }
            let cached = retry_after_downloads(|| self.block(&entry, 1)).await?;
            self.release(&entry);
            for (header, batch) in BatchIter::new(&cached.block.batches).map_while(Result::ok) {
                let span = header.base_offset..header.next_offset().min(entry.end);
                if header.is_control() || !may_beat(best, header.max_timestamp, span) {
                    continue;
                }
                let scan = || {
                    scan_records(batch, DECOMPRESSED_BYTES_MAX, |record| {
                        let offset = header.base_offset.plus(record.offset_delta.into());
                        let timestamp = header.record_timestamp(record.timestamp_delta);
                        if may_beat(best, timestamp, offset..offset.next()) {
                            best = Some((timestamp, offset, header.leader_epoch));
                        }
                    })
                };
                let corrupt = |_| Error::Corrupt(format!("for offset {}", header.base_offset));
                spawn::in_place(scan).map_err(corrupt)?;
            }
        }
        Ok(best)
    }
}
