//! Copies one partition of the source cluster into the chunk files of a backup, from where an
//! earlier run stopped.
//!
//! Compaction may run meanwhile, and leaves gaps in the fetched offsets. A record may be missing
//! because a newer one with the same key lies beyond the offset at which the copy was to end, and
//! the backup would have neither. The copy therefore reads on to a newer high watermark. A gap may
//! also hide the tombstone or transaction marker of a saved record. Unless that can be excluded,
//! the copy starts over. The compaction horizon is the offset below which the source may have
//! removed tombstones and markers.

use super::chunk::ChunkWriter;
use super::format::{Partition, Topic};
use super::gaps::{BatchOrigin, Gaps};
use super::source::{Batches, FetchOutcome, Source, Tail};
use super::transactions::TRANSACTIONS_TOPIC;
use super::{Error, Session, Store};
use crate::limits::REQUEST_BYTES;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::records::BatchError;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, TimestampMs};
use purlin_records::copying::select;

/// The most times that one copy of a partition reads on to a newer high watermark after a gap.
const CATCH_UP_ROUNDS_MAX: u32 = 20;
/// The most attempts to copy a partition whose tombstones or markers expire during the copy.
const COPY_ATTEMPTS_MAX: u32 = 5;
/// The most bytes that the copy of a partition may fetch without waiting for the rate limit, in
/// order to read records before compaction removes them. It waits for those bytes at its end.
const READ_AHEAD_BYTES: usize = 64 * 1024 * 1024;

/// What a run added for one partition.
#[derive(Debug, Default)]
pub(super) struct CopyStats {
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// The topic was deleted meanwhile.
    pub(super) deleted: bool,
    /// Whether the copy went beyond the end offset that the snapshot has recorded.
    pub(super) extended: bool,
    /// Whether the extra part beyond the snapshot's end may hold transaction markers.
    pub(super) has_late_markers: bool,
    /// Whether the copied offsets may hold transaction markers.
    pub(super) has_markers: bool,
}

/// The copy of one partition.
pub(super) struct Copier<'a> {
    /// What the copies of one run share: the source cluster, the rate limit and the progress meter.
    session: &'a Session<'a>,
    /// The backup's files.
    store: &'a Store,
    topic: &'a Topic,
    index: i32,
    /// Fetches this partition from the source cluster.
    source: Source<'a>,
    /// The partition's end when the snapshot was captured.
    snapshot_end: Offset,
    /// The partition's entry in the manifest. It lists only chunks that are durable.
    partition: Partition,
    /// Writes the chunk that is not finished yet.
    writer: Option<ChunkWriter>,
    /// The next offset to fetch.
    position: Offset,
    /// The leader epoch of the last saved batch, and the offset after it.
    tail: Option<Tail>,
    /// Records in the chunks and the writer.
    saved_records: u64,
    /// The offset gaps that were met after batches had been saved.
    gaps: Option<Gaps>,
    /// The source's high watermark when the last gap was fetched. It is cleared once the copy's end
    /// has been moved at least that far.
    high_watermark_at_gap: Option<Offset>,
    /// Bytes that were read ahead of the rate limit, to outrun compaction. `None` until the copy
    /// has to do so.
    read_ahead_bytes: Option<usize>,
    /// What this run has added so far.
    copied: CopyStats,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        session: &'a Session<'a>,
        store: &'a Store,
        (topic, index, partition): (&'a Topic, i32, &Partition),
    ) -> Self {
        Self {
            session,
            store,
            topic,
            index,
            source: Source::new(session, topic, index),
            snapshot_end: partition.end,
            partition: partition.clone(),
            writer: None,
            position: partition.copied,
            tail: partition.chunks.last().map(|chunk| (chunk.last_epoch, chunk.next)),
            saved_records: partition.chunks.iter().map(|chunk| chunk.records).sum(),
            gaps: None,
            high_watermark_at_gap: None,
            read_ahead_bytes: None,
            copied: CopyStats::default(),
        }
    }

    /// Copies up to the end offset that was read at `taken_ms`, and beyond it if compaction
    /// requires that. `publish` is called with the partition's manifest entry whenever a later run
    /// could resume from it.
    pub(super) async fn run(
        mut self,
        taken_ms: TimestampMs,
        publish: impl AsyncFn(&Partition) -> Result<(), Error>,
    ) -> Result<CopyStats, Error> {
        let mut end_ms = taken_ms;
        for _ in 0..COPY_ATTEMPTS_MAX {
            let horizon = self.catch_up(&mut end_ms, &publish).await?;
            if self.copied.deleted {
                return Ok(self.copied);
            }
            if self.are_gaps_harmless(horizon) || self.is_still_in_source().await? {
                self.close_chunk().await?;
                (self.partition.read_ms, self.partition.read_epoch) = (end_ms, None);
                publish(&self.partition).await?;
                self.session.throttle(self.read_ahead_bytes.unwrap_or(0)).await;
                self.copied.extended = self.partition.end > self.snapshot_end;
                return Ok(self.copied);
            }
            self.restart_after_compaction();
        }
        Err(self.compacted_too_fast_error(
            "removes tombstones or transaction markers",
            "raise delete.retention.ms",
        ))
    }

    /// Copies up to a high watermark that was read after the last gap, so that the copy has every
    /// record that replaced a missing one. Returns the compaction horizon after that gap.
    async fn catch_up(
        &mut self,
        end_ms: &mut TimestampMs,
        publish: &impl AsyncFn(&Partition) -> Result<(), Error>,
    ) -> Result<Option<Offset>, Error> {
        let mut horizon = None;
        for round in 0..CATCH_UP_ROUNDS_MAX {
            self.copy_to_end(publish).await?;
            let Some(gap_watermark) =
                self.high_watermark_at_gap.take().filter(|_| !self.copied.deleted)
            else {
                return Ok(horizon);
            };
            let requested_ms = SystemClock.now();
            let Some(latest) = self.source.latest().await? else {
                self.copied.deleted = true;
                return Ok(None);
            };
            horizon = latest.horizon;
            self.partition.end = self.partition.end.max(latest.high_watermark).max(gap_watermark);
            *end_ms = requested_ms;
            if round > 0 {
                self.read_ahead_bytes.get_or_insert(0);
            }
        }
        Err(self.compacted_too_fast_error("removes new records", "raise min.compaction.lag.ms"))
    }

    /// Fetches and saves batches up to `partition.end`, or until the topic is deleted.
    async fn copy_to_end(
        &mut self,
        publish: &impl AsyncFn(&Partition) -> Result<(), Error>,
    ) -> Result<(), Error> {
        loop {
            let offset = Some(self.position).filter(|position| *position < self.partition.end);
            let requested_ms = SystemClock.now();
            match self.source.fetch(self.tail, offset, self.request_bytes()).await? {
                FetchOutcome::Batches(batches) => {
                    self.save(&batches, requested_ms)?;
                    self.throttle(batches.bytes.len()).await;
                }
                FetchOutcome::Unchanged => return Ok(()),
                FetchOutcome::Deleted => {
                    self.copied.deleted = true;
                    return Ok(());
                }
                FetchOutcome::Diverged => {
                    self.session.meter.warn(diverged(&self.topic.name, self.index));
                    self.restart(self.partition.start);
                }
                FetchOutcome::OutOfRange(start) if start > self.position => self.restart(start),
                FetchOutcome::OutOfRange(_) => {
                    return Err(Error::Interrupted(format!(
                        "{}-{} was truncated during the backup",
                        self.topic.name, self.index
                    )));
                }
            }
            if self.writer.as_ref().is_some_and(ChunkWriter::is_full) {
                self.close_chunk().await?;
                // The progress is published only if the gaps so far are harmless, because a run
                // that resumes from it would not know of them.
                let latest = if self.gaps.is_some() { self.source.latest().await? } else { None };
                if self.are_gaps_harmless(latest.and_then(|latest| latest.horizon)) {
                    publish(&self.partition).await?;
                }
            }
        }
    }

    /// Whether the gaps so far cannot have held the tombstone or marker of a saved record.
    fn are_gaps_harmless(&self, horizon: Option<Offset>) -> bool {
        self.gaps.is_none_or(|gaps| gaps.are_harmless(self.topic.delete_retention_ms, horizon))
    }

    /// Reads the log again up to the last gap, and returns whether the same replica still has every
    /// saved record. If so, no gap held the tombstone or marker of a saved record.
    async fn is_still_in_source(&mut self) -> Result<bool, Error> {
        let Some(gaps) = self.gaps.filter(|gaps| gaps.origin == BatchOrigin::SameLeader) else {
            return Ok(false);
        };
        self.read_ahead_bytes.get_or_insert(0);
        let mut position = self.partition.start;
        let mut records = 0;
        while position < gaps.last {
            let fetched = self.source.fetch(None, Some(position), self.request_bytes()).await?;
            let FetchOutcome::Batches(batches) = fetched else { return Ok(false) };
            if Some(batches.epoch) != self.partition.read_epoch {
                return Ok(false);
            }
            let selection = select(&batches.bytes, Offset::ZERO, position..gaps.last);
            let selection = selection.map_err(|cause| self.corrupt(position, cause))?;
            records += selection.records();
            position = selection.next;
            self.throttle(batches.bytes.len()).await;
        }
        Ok(records == gaps.records_before_last)
    }

    /// Appends the new ones of the fetched batches to the chunk, and notes gaps and markers.
    fn save(&mut self, batches: &Batches, requested_ms: TimestampMs) -> Result<(), Error> {
        let saved = self.tail.map_or(Offset::ZERO, |(_, next)| next);
        let selection = select(&batches.bytes, saved, self.position..self.partition.end);
        let selection = selection.map_err(|cause| self.corrupt(self.position, cause))?;
        // `read_ms` is when the saved batches were last known to be consistent, and `read_epoch` is
        // the epoch of the leader that served them.
        if self.tail.is_none() {
            (self.partition.read_ms, self.partition.read_epoch) =
                (requested_ms, Some(batches.epoch));
        }
        if selection.has_gap && !self.note_gap(batches) {
            self.restart_after_compaction();
            return Ok(());
        }
        let bytes = &batches.bytes[selection.range.clone()];
        if let (Some(first), Some(last)) = (selection.headers.first(), selection.headers.last()) {
            let writer = match self.writer.take() {
                Some(writer) => writer,
                None => {
                    ChunkWriter::create(self.store, self.topic.id, self.index, first.base_offset)?
                }
            };
            self.writer.insert(writer).append(&selection, bytes)?;
            self.tail = Some((last.leader_epoch, last.next_offset()));
        }
        let may_hide_marker = selection.has_gap
            && selection.next > self.snapshot_end
            && self.session.cluster.topic(TRANSACTIONS_TOPIC).is_some();
        self.copied.has_late_markers |=
            may_hide_marker || selection.has_marker_from(self.snapshot_end);
        self.copied.has_markers |= may_hide_marker || selection.has_marker_from(Offset::ZERO);
        let records = selection.records();
        self.saved_records += records;
        self.copied.records += records;
        self.copied.bytes += bytes.len() as u64;
        let offsets = selection.next.since(self.position).unsigned_abs();
        self.session.meter.advance(offsets, bytes.len() as u64);
        self.position = selection.next;
        self.partition.end = self.partition.end.max(self.position);
        Ok(())
    }

    /// Records a gap in the fetched offsets. Returns false if the saved batches are certain to be
    /// unusable.
    fn note_gap(&mut self, batches: &Batches) -> bool {
        let gap = Gaps {
            first: self.position,
            last: self.position,
            records_before_last: self.saved_records,
            age_ms: SystemClock.now().since(self.partition.read_ms).0,
            origin: match self.partition.read_epoch {
                None => BatchOrigin::EarlierCopy,
                Some(epoch) if epoch == batches.epoch => BatchOrigin::SameLeader,
                Some(_) => BatchOrigin::OtherLeader,
            },
        };
        if !Mutant::BackupOvertaken.is_active() {
            self.high_watermark_at_gap = Some(batches.high_watermark);
            if self.tail.is_some() {
                self.gaps = Some(self.gaps.map_or(gap, |earlier| earlier.and(gap)));
            }
        }
        gap.origin != BatchOrigin::EarlierCopy
            || gap.are_harmless(self.topic.delete_retention_ms, None)
    }

    /// The size of the next fetch, which ignores the rate limit while the copy reads ahead.
    fn request_bytes(&self) -> usize {
        match self.read_ahead_bytes {
            Some(bytes) if bytes < READ_AHEAD_BYTES => REQUEST_BYTES,
            _ => self.session.request_bytes(),
        }
    }

    /// Waits as the rate limit requires, or counts `bytes` as read ahead of it.
    async fn throttle(&mut self, bytes: usize) {
        match &mut self.read_ahead_bytes {
            Some(ahead) if *ahead < READ_AHEAD_BYTES => *ahead += bytes,
            _ => self.session.throttle(bytes).await,
        }
    }

    fn corrupt(&self, offset: Offset, cause: BatchError) -> purlin_client_core::Error {
        let topic = self.topic.name.clone();
        let partition = self.index;
        purlin_client_core::Error::Corrupt { topic, partition, offset, cause }
    }

    /// The error for a partition that is compacted faster than it is copied.
    fn compacted_too_fast_error(&self, how: &str, remedy: &str) -> Error {
        let name = &self.topic.name;
        let index = self.index;
        Error::refused(
            format!("compaction {how} of {name}-{index} faster than the backup reads them"),
            format!("{remedy} of this topic, or --max-rate; then run this command again"),
        )
    }

    /// Copies everything again, because compaction has overtaken the saved batches.
    fn restart_after_compaction(&mut self) {
        self.restart(self.partition.start);
        self.read_ahead_bytes.get_or_insert(0);
    }

    /// Forgets what is saved, and copies from `start`.
    fn restart(&mut self, start: Offset) {
        self.partition = Partition::new(start, self.partition.end.max(start), SystemClock.now());
        (self.writer, self.tail, self.position) = (None, None, start);
        (self.saved_records, self.gaps, self.high_watermark_at_gap) = (0, None, None);
    }

    async fn close_chunk(&mut self) -> Result<(), Error> {
        if let Some(writer) = self.writer.take() {
            self.partition.chunks.push(writer.finish().await?);
        }
        self.partition.copied = self.position;
        Ok(())
    }
}

/// The warning for a source log that lost records of an earlier snapshot.
pub(super) fn diverged(topic: &str, index: i32) -> String {
    format!(
        "{topic}-{index} has lost records since the last backup, and was copied again; earlier \
         snapshots still hold them"
    )
}
