//! Copying one partition into chunk files, from where an earlier run stopped.

use super::chunk::{ChunkWriter, record_count};
use super::format::{Partition, Topic};
use super::source::{Fetched, Source, Tail};
use super::{Error, Session, Store};
use crate::client;
use crate::env::clock::{Clock as _, SystemClock};
use crate::env::spawn;
use crate::protocol::records::{BatchError, BatchHeader, BatchIter};
use crate::types::{Offset, TimestampMs};
use std::ops::Range;

/// What a run added for one partition.
#[derive(Debug, Default)]
pub(super) struct Copied {
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// The topic was deleted meanwhile.
    pub(super) deleted: bool,
}

/// The batches of one response that belong in the backup.
#[derive(Debug, Default)]
pub(super) struct Selection {
    pub(super) headers: Vec<BatchHeader>,
    /// Their bytes in the response.
    pub(super) range: Range<usize>,
    /// Where the next fetch begins.
    pub(super) next: Offset,
    /// Compaction has removed records from these offsets.
    pub(super) has_gap: bool,
}

/// Selects the whole batches with `wanted` offsets. The saved batches end at `saved`.
pub(super) fn select(
    bytes: &[u8],
    saved: Offset,
    wanted: Range<Offset>,
) -> Result<Selection, BatchError> {
    let mut selection = Selection { next: wanted.start, ..Default::default() };
    for batch in BatchIter::new(bytes) {
        let batch = match batch {
            Err(BatchError::Truncated { .. }) if selection.next > wanted.start => break,
            batch => batch?.1,
        };
        let header = BatchHeader::parse_checked(batch)?;
        if header.next_offset() <= selection.next || header.last_offset_delta < 0 {
            return Err(BatchError::Malformed("its offsets are out of order"));
        }
        selection.has_gap |= header.base_offset.min(wanted.end) > selection.next;
        if header.base_offset >= wanted.end {
            selection.next = wanted.end;
            break;
        }
        selection.has_gap |= header.record_count <= header.last_offset_delta;
        selection.next = header.next_offset();
        selection.range.end += batch.len();
        let floor = selection.headers.last().map_or(saved, BatchHeader::next_offset);
        if header.base_offset >= floor {
            selection.headers.push(header);
        } else if header.record_count == 0 && selection.headers.is_empty() {
            // A repair replaced lost records with one empty batch, which overlaps saved ones.
            selection.range.start = selection.range.end;
        } else {
            return Err(BatchError::Malformed("it overlaps the batch before"));
        }
        if selection.next >= wanted.end {
            break;
        }
    }
    Ok(selection)
}

/// The copy of one partition.
pub(super) struct Copier<'a> {
    session: &'a Session<'a>,
    store: &'a Store,
    topic: &'a Topic,
    index: i32,
    /// The durable state.
    partition: Partition,
    writer: Option<ChunkWriter>,
    position: Offset,
    tail: Option<Tail>,
    /// Some chunks are from an earlier run.
    is_incremental: bool,
}

impl<'a> Copier<'a> {
    pub(super) fn new(
        session: &'a Session<'a>,
        store: &'a Store,
        (topic, index, partition): (&'a Topic, i32, &Partition),
    ) -> Self {
        let tail = partition.chunks.last().map(|chunk| (chunk.last_epoch, chunk.next));
        Self {
            session,
            store,
            topic,
            index,
            partition: partition.clone(),
            writer: None,
            position: partition.copied,
            tail,
            is_incremental: tail.is_some(),
        }
    }

    /// Copies up to the end that was read at `taken_ms`. `publish` gets each new durable state.
    pub(super) async fn run(
        mut self,
        taken_ms: TimestampMs,
        publish: impl Fn(&Partition) -> Result<(), Error>,
    ) -> Result<Copied, Error> {
        let mut copied = Copied::default();
        let mut source = Source::new(self.session, self.topic, self.index);
        loop {
            let offset = Some(self.position).filter(|position| *position < self.partition.end);
            match source.fetch(self.tail, offset).await? {
                Fetched::Batches(bytes) => {
                    self.save(&bytes, &mut copied)?;
                    self.session.throttle(bytes.len()).await;
                }
                Fetched::Unchanged => break,
                Fetched::Deleted => return Ok(Copied { deleted: true, ..copied }),
                Fetched::Diverged => {
                    self.session.meter.warn(diverged(&self.topic.name, self.index));
                    self.restart(self.partition.start);
                }
                Fetched::OutOfRange(start) if start > self.position => self.restart(start),
                Fetched::OutOfRange(_) => {
                    return Err(Error::Interrupted(format!(
                        "{}-{} was truncated during the backup",
                        self.topic.name, self.index
                    )));
                }
            }
            if self.writer.as_ref().is_some_and(ChunkWriter::is_full) {
                self.close_chunk().await?;
                publish(&self.partition)?;
            }
        }
        self.close_chunk().await?;
        self.partition.read_ms = taken_ms;
        publish(&self.partition)?;
        Ok(copied)
    }

    fn save(&mut self, bytes: &[u8], copied: &mut Copied) -> Result<(), Error> {
        let saved = self.tail.map_or(Offset::ZERO, |(_, next)| next);
        let selection = select(bytes, saved, self.position..self.partition.end);
        let selection = selection.map_err(|cause| client::Error::Corrupt {
            topic: self.topic.name.clone(),
            partition: self.index,
            offset: self.position,
            cause,
        })?;
        let age_ms = SystemClock.now().since(self.partition.read_ms).0;
        if self.is_incremental && selection.has_gap && age_ms >= self.topic.delete_retention_ms {
            // The gap may have held a tombstone or an abort marker for records that are saved.
            self.restart(self.partition.start);
            return Ok(());
        }
        let batches = &bytes[selection.range];
        if let (Some(first), Some(last)) = (selection.headers.first(), selection.headers.last()) {
            let writer = match self.writer.take() {
                Some(writer) => writer,
                None => {
                    ChunkWriter::create(self.store, self.topic.id, self.index, first.base_offset)?
                }
            };
            self.writer.insert(writer).append(&selection.headers, batches)?;
            self.tail = Some((last.leader_epoch, last.next_offset()));
        }
        copied.records += selection.headers.iter().map(record_count).sum::<u64>();
        copied.bytes += batches.len() as u64;
        let offsets = selection.next.since(self.position).unsigned_abs();
        self.session.meter.advance(offsets, batches.len() as u64);
        self.position = selection.next;
        self.partition.end = self.partition.end.max(self.position);
        Ok(())
    }

    /// Forgets what is saved, and copies from `start`.
    fn restart(&mut self, start: Offset) {
        self.partition = Partition::new(start, self.partition.end.max(start), SystemClock.now());
        (self.writer, self.tail, self.position, self.is_incremental) = (None, None, start, false);
    }

    async fn close_chunk(&mut self) -> Result<(), Error> {
        if let Some(writer) = self.writer.take() {
            let chunk = spawn::blocking("sync a chunk", move || writer.finish()).await;
            let panicked = || Error::Interrupted("syncing a file failed".to_owned());
            self.partition.chunks.push(chunk.ok_or_else(panicked)??);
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
