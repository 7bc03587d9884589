//! Appends batches: validates and stamps them, rolls the segment if needed, queues or writes the
//! bytes, and then updates the indexes, epochs and producer state.
//!
//! A *run* is a sequence of batches that is stored in one segment with one write. A run can be
//! queued in the write stage, which is a buffer in memory that is written to the segment later. An
//! idempotency key is a client's identifier for one batch, by which a retry is recognised.
//!
//! Nothing is written before every check has passed, and a write that stops half-way is truncated
//! again, so a batch is on the log as a whole or not at all. Async workers append, so every system
//! call on the way is made with [`spawn::in_place`].

use super::log::Log;
use super::txn_index;
use crate::batch::records;
use crate::batch::validate::{self, IncomingBatch, ValidatedBatch};
use crate::config::{LogAppendInfo, LogConfig, Origin};
use crate::directory::gap_index;
use crate::directory::log_dir::LogDir;
use crate::directory::wal::WalMember;
use crate::error::{AppendError, Error, is_descriptor_shortage, is_full};
use crate::file::access::FileKind;
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use crate::state::page_window::{Access, completed_pieces};
use crate::state::producers::{self, KeyError, Keys};
use crate::state::unsynced::UnsyncedChanges;
use bytes::Bytes;
use purlin_base::env::disk::DiskFile;
use purlin_base::env::spawn;
use purlin_base::protocol::records::{BatchHeader, BatchIter, ControlRecord, TimestampKind};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, TimestampMs};
use smallvec::SmallVec;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The batch size that is assumed when checking whether the disk has space for any append.
const SMALL_BATCH_BYTES: usize = 4 * 1024;

/// How an append reaches its segment.
#[derive(Debug, Clone, Copy)]
struct WriteOptions {
    /// Whether the bytes may stay in the write stage instead of being written at once.
    may_queue: bool,
    is_follower: bool,
    /// Whether a batch of the run follows an offset gap. A leader assigns offsets without gaps.
    has_gap: bool,
}

/// A batch that is about to be written.
struct PendingBatch {
    header: BatchHeader,
    /// The transaction marker and its time, if this is a control batch that has one.
    marker: Option<(ControlRecord, TimestampMs)>,
    /// Where it lies in the bytes to be written.
    byte_range: Range<usize>,
}

/// The largest byte position or relative offset in a segment. Both must fit Kafka's signed 32 bits.
const SEGMENT_SPAN_MAX: i64 = i32::MAX as i64;

impl Log {
    /// Appends exactly one batch as leader: validates it, assigns its offsets, and stamps its
    /// header. For a duplicate from an idempotent producer, it returns the original offsets.
    ///
    /// Nothing is synced. The caller flushes, and waits for that if the acknowledgement requires
    /// it.
    ///
    /// # Errors
    /// Each variant tells the caller which error to send to the producer.
    ///
    /// # Panics
    /// When the epoch is older than the log's newest: the caller must check its leadership.
    pub fn append_as_leader(
        &mut self,
        batch: Bytes,
        epoch: LeaderEpoch,
        origin: Origin,
    ) -> Result<LogAppendInfo, AppendError> {
        self.append_incoming(batch.into(), epoch, origin)
    }

    /// As [`Self::append_as_leader`], for a batch that may be validated already.
    pub fn append_incoming(
        &mut self,
        mut incoming: IncomingBatch,
        epoch: LeaderEpoch,
        origin: Origin,
    ) -> Result<LogAppendInfo, AppendError> {
        self.dir.check_open()?;
        assert!(
            self.epochs.latest().is_none_or(|latest| latest <= epoch),
            "appending in epoch {epoch} after {:?}",
            self.epochs.latest()
        );
        if let Some(header) = incoming.header().ok().filter(|header| Keys::is_probe(header)) {
            return answer_key_probe(
                header,
                &self.producers.keys,
                &self.config,
                self.segments.start(),
            );
        }
        let now = self.dir.clock.now();
        let checked = incoming.checked.take();
        let check = |time| validate::check(&incoming, &self.config, origin, time);
        // This node's clock may be ahead, which makes valid timestamps look too old. So a failed
        // check is repeated with the earliest time that the true time could be. A batch is accepted
        // if it passes either check.
        let ValidatedBatch { mut header, max_timestamp } =
            checked.unwrap_or_else(|| check(now)).or_else(|error| {
                let earliest = self.dir.clock.expiry_time(now).filter(|time| *time < now);
                earliest.map_or(Err(error), check)
            })?;
        let IncomingBatch { batch, may_queue, .. } = incoming;
        let mut marker = marker_of(&header, &batch)?;
        if let Some(original) =
            self.producers.check(&header, marker.map(|(control, _)| control), origin)?
            // A `Mutant` is a deliberate bug that tests can switch on.
            && !Mutant::DuplicateAppended.is_active()
        {
            if !may_queue {
                self.segments
                    .write_staged()
                    .map_err(|error| self.dir.append_error("appending", error))?;
            }
            return Ok(duplicate_result(original, &self.config, self.segments.start()));
        }
        let is_key = header.has_idempotency_key();
        if !is_key
            && origin == Origin::Client
            && self.producers.exceeds_producer_limit(&header, self.dir.shared.producers_max())
        {
            return Err(AppendError::TooManyProducers);
        }
        let segment_bytes = self.config.segment_bytes as usize;
        // A coordinator cannot retry with a smaller batch, so its batch may exceed the segment
        // size.
        if batch.len() > segment_bytes && origin != Origin::Coordinator {
            let bytes = batch.len();
            return Err(AppendError::LargerThanSegment { bytes, bytes_max: segment_bytes });
        }
        self.dir.shared.space.admit(batch.len(), origin).map_err(AppendError::DiskFull)?;

        let mut bytes = batch.into_mut();
        BatchHeader::stamp(&mut bytes, self.segments.end(), epoch);
        header.base_offset = self.segments.end();
        header.leader_epoch = epoch;
        let stamps_time = self.config.timestamp_kind == TimestampKind::LogAppendTime;
        if stamps_time {
            BatchHeader::stamp_append_time(&mut bytes, now);
            header.attributes |= 1 << 3;
            header.max_timestamp = now;
            marker = marker.map(|(control, _)| (control, now));
        } else if header.max_timestamp != max_timestamp {
            // Later readers trust the header, so that they need not decompress the records.
            BatchHeader::stamp_max_timestamp(&mut bytes, max_timestamp);
            header.max_timestamp = max_timestamp;
        }
        let bytes = bytes.freeze();
        let byte_range = 0..bytes.len();
        let base_offset = header.base_offset;
        let last_offset = header.last_offset();
        let write_options = WriteOptions { may_queue, is_follower: false, has_gap: false };
        self.append_run(
            &bytes,
            &[PendingBatch { header, marker, byte_range }],
            write_options,
            now,
        )?;
        if is_key {
            self.producers.keys.mark_newest_as_leader_append();
        }
        Ok(LogAppendInfo {
            base_offset,
            last_offset,
            append_time: stamps_time.then_some(now),
            log_start_offset: self.segments.start(),
            duplicate: false,
            bytes,
        })
    }

    /// Appends batches that a leader has stamped: copied from it by a follower, or Raft entries.
    /// They must begin at the log's end or later (compaction leaves gaps).
    ///
    /// # Errors
    /// [`AppendError::Corrupt`] and [`AppendError::UnexpectedOffset`] before anything is appended.
    /// After a disk error, some of the batches may be appended; the log end offset shows which.
    pub fn append_as_follower(
        &mut self,
        batches: Bytes,
        origin: Origin,
    ) -> Result<LogAppendInfo, AppendError> {
        self.dir.check_open()?;
        let mut planned = parse_leader_batches(&batches, self.segments.end())?;
        let (Some(first), Some(last)) = (planned.first(), planned.last()) else {
            return Err(AppendError::Corrupt("there is no record batch".to_owned()));
        };
        let base_offset = first.header.base_offset;
        let last_offset = last.header.last_offset();
        self.dir.shared.space.admit(batches.len(), origin).map_err(AppendError::DiskFull)?;
        let mut from = 0;
        while from < planned.len() {
            let policy = RollPolicy { dir: &self.dir, config: &self.config };
            let run = policy.run_length(&self.segments, &planned[from..]);
            let until = from + run;
            let bytes =
                batches.slice(planned[from].byte_range.start..planned[until - 1].byte_range.end);
            let shift = planned[from].byte_range.start;
            let run = &mut planned[from..until];
            let mut next = self.segments.end();
            let mut has_gap = false;
            for batch in run.iter_mut() {
                batch.byte_range = batch.byte_range.start - shift..batch.byte_range.end - shift;
                has_gap |= gap_index::follows_gap(&batch.header, next);
                next = batch.header.next_offset();
            }
            let now = self.dir.clock.now();
            self.append_run(
                &bytes,
                run,
                WriteOptions { may_queue: true, is_follower: true, has_gap },
                now,
            )?;
            from = until;
        }
        Ok(LogAppendInfo {
            base_offset,
            last_offset,
            append_time: None,
            log_start_offset: self.segments.start(),
            duplicate: false,
            bytes: batches,
        })
    }

    /// Checks that the log can accept this batch's idempotency key. A leader calls it before the
    /// append. `admit_new` is the caller's own condition for a key that the log does not know.
    pub fn admit_key(
        &self,
        header: &BatchHeader,
        admit_new: impl FnOnce() -> Result<(), KeyError>,
    ) -> Result<(), KeyError> {
        let keys = &self.producers.keys;
        if keys.knows(header.producer_id) {
            return Ok(());
        }
        admit_new()?;
        let count_max = self.dir.shared.keys_max();
        if keys.is_full(count_max) && !Keys::is_probe(header) {
            let age_ms = keys.blocking_age_ms(self.dir.clock.now(), count_max);
            return Err(KeyError::TooMany { age_ms });
        }
        Ok(())
    }

    /// Stores a run of batches in one segment, and updates the indexes, epochs and producer state.
    fn append_run(
        &mut self,
        bytes: &Bytes,
        run: &[PendingBatch],
        write_options: WriteOptions,
        now: TimestampMs,
    ) -> Result<(), AppendError> {
        let Some(first) = run.first() else {
            return Ok(());
        };
        let policy = RollPolicy { dir: &self.dir, config: &self.config };
        let roll =
            self.segments.back().is_none_or(|active| policy.must_roll(active, first, bytes.len()));
        if roll {
            let span = first.header.last_offset().since(self.segments.end());
            let base = if span > SEGMENT_SPAN_MAX {
                first.header.base_offset
            } else {
                self.segments.end()
            };
            match spawn::in_place(|| self.roll(base)) {
                // No descriptor is free for a new segment, so this run goes into the active one,
                // and the next append tries to roll again.
                Err(error)
                    if is_descriptor_shortage(&error)
                        && self.segments.can_exceed_segment_bytes(bytes, run) => {}
                rolled => {
                    rolled.map_err(|error| self.dir.append_error("rolling a segment", error))?
                }
            }
        }
        let gap_file =
            if write_options.has_gap { self.side_files().open_gap_index()? } else { None };
        let offsets =
            run.iter().map(|batch| (batch.header.base_offset, batch.header.last_offset()));
        let admitted = self.segments.admit(offsets, bytes.len() as u64);
        self.dir.require_order(admitted).map_err(|error| AppendError::Failed(error.to_string()))?;
        self.queue_or_write(bytes, write_options)
            .map_err(|error| self.dir.append_error("appending", error))?;
        self.unsynced.note_append(bytes.len());
        let interval = u64::from(self.config.index_interval_bytes);
        let mut gap_rows = Vec::new();
        let mut new_epochs = Vec::new();
        for batch in run {
            let header = &batch.header;
            if self.epochs.epoch_for(self.segments.end().plus(-1)) != Some(header.leader_epoch) {
                new_epochs.push((header.leader_epoch, header.base_offset));
            }
            let next = self.segments.end();
            let active = self.segments.active();
            gap_rows.extend(active.gaps.observe(active.size, header, next));
            active.note_batch(header, interval);
            self.epochs.assign(header.leader_epoch, header.base_offset);
            self.segments.set_end(header.next_offset());
            if header.has_idempotency_key() {
                self.dir.link_key_index(&mut self.producers);
            }
            let completed = self.producers.apply(header, batch.marker, now);
            if let Some(completed) = completed.filter(|completed| completed.aborted) {
                spawn::in_place(|| self.side_files().note_aborted(&completed))?;
            }
            let stored = bytes.slice(batch.byte_range.clone());
            let base = header.base_offset;
            let last = header.last_offset();
            // The tail is the log's in-memory cache of its newest batches.
            self.dir.shared.tail_budget.push(&self.tail, base, last, stored);
        }
        let active = self.segments.back().expect("invariant: it was just written to");
        let written = completed_pieces(active.size - bytes.len() as u64, active.size);
        active.files.note_access(written, Access::Written, &self.readers);
        let has_headers_to_back_up = !new_epochs.is_empty() || !gap_rows.is_empty();
        let Some(partition_id) =
            self.dir.partition_id.filter(|_| has_headers_to_back_up && self.dir.has_full_layout())
        else {
            return Ok(());
        };
        let backed_up = spawn::in_place(|| {
            self.side_files().back_up_headers(partition_id, &new_epochs, gap_file, &gap_rows)
        });
        // An error fails the log, because the batches are stored already and cannot be refused any
        // more.
        self.dir.fail_on_error(backed_up).map_err(|error| AppendError::Failed(error.to_string()))
    }

    /// Seals the segment that is written to, and begins the next at `base`.
    pub(crate) fn roll(&mut self, base: Offset) -> io::Result<()> {
        let segment_index = self.segments.len();
        self.dir
            .require_order(self.segments.check_order_at(segment_index, base))
            .map_err(io::Error::other)?;
        // The old file is opened first: once the next segment exists, sealing must not fail for
        // lack of a descriptor.
        if let Some(old) = self.segments.back() {
            old.files.log_for_writing()?;
            old.files.write_staged()?;
        }
        let next = Segment::create(&self.dir, base)?;
        self.unsynced.note_dir_change();
        if let Some(old) = self.segments.iter_mut().next_back() {
            let files = old.finish()?;
            self.unsynced.note_files(files);
        }
        self.dir
            .require_order(self.segments.insert(segment_index, next))
            .map_err(io::Error::other)?;
        // A snapshot of the producer state only speeds up opening the log. Without it, the next
        // open just reads more batches.
        if let Err(error) = self.derived().write_snapshot() {
            purlin_base::warn!(%error, dir = %self.dir.display(), "no producer snapshot was written");
        }
        Ok(())
    }

    /// Puts `bytes` after the last batch: into the write stage if possible, or else into the file.
    fn queue_or_write(&mut self, bytes: &Bytes, write_options: WriteOptions) -> io::Result<()> {
        let wal = self.dir.wal_for(self.wal_member.as_ref());
        let has_wal = wal.is_some();
        // Nothing is queued with write caching, because a record is then acknowledged without a
        // flush, and must at least have reached the file.
        let may_queue = write_options.may_queue && has_wal && !self.config.write_caching;
        let has_readers = self.readers.note_write(bytes.len() as u64);
        let is_cached = has_readers
            || !wal.is_some_and(|wal| wal.stage.allows_direct(write_options.is_follower));
        let segment_bytes = u64::from(self.config.segment_bytes);
        let active = self.segments.active();
        if may_queue && active.queue(bytes, segment_bytes, is_cached) {
            return Ok(());
        }
        let written = spawn::in_place(|| {
            active.files.write_staged()?;
            active.write(bytes, !has_wal)
        });
        // The failed write was truncated. The next flush must sync that, or a power loss could
        // bring the partial bytes back.
        if written.is_err() {
            self.unsynced.note_rewrite();
        }
        written
    }

    fn side_files(&mut self) -> SideFiles<'_> {
        SideFiles { dir: &mut self.dir, segments: &mut self.segments, unsynced: &mut self.unsynced }
    }
}

/// Converts an aborted transaction into its entry of the transaction index.
pub(crate) fn aborted(
    completed: &producers::CompletedTransaction,
) -> crate::config::AbortedTransaction {
    crate::config::AbortedTransaction {
        first_offset: completed.first_offset,
        producer_id: completed.producer_id,
        last_offset: completed.last_offset,
        last_stable_offset: completed.last_stable_offset,
    }
}

impl Segments {
    /// Writes the queued batches of a log that is being dropped, or discards them if that fails. If
    /// they were written later, they could overwrite the records of a new `Log` in this directory.
    /// Batches that are also in the write-ahead log stay queued, because they are synced before a
    /// new `Log` opens here.
    pub(crate) fn drain_write_stage(&self, wal_member: Option<&WalMember>) {
        let file = self.back().and_then(|active| active.files.pinned());
        if let Some(file) = file.filter(|file| file.write_queued().is_err()) {
            file.discard_from(
                wal_member.map_or(0, |wal_member| wal_member.last_entry_end_position()),
            );
        }
    }

    /// Whether the active segment's format can hold the run, whatever `segment.bytes` says.
    fn can_exceed_segment_bytes(&self, bytes: &Bytes, run: &[PendingBatch]) -> bool {
        self.back().zip(run.last()).is_some_and(|(active, last)| {
            active.size + bytes.len() as u64 <= SEGMENT_SPAN_MAX.unsigned_abs()
                && last.header.last_offset().since(active.base()) <= SEGMENT_SPAN_MAX
        })
    }
}

fn marker_of(
    header: &BatchHeader,
    batch: &[u8],
) -> Result<Option<(ControlRecord, TimestampMs)>, AppendError> {
    if !header.is_control() || !header.has_producer() {
        return Ok(None);
    }
    records::marker(header, batch).map_err(|error| AppendError::InvalidRecord {
        message: error.to_string(),
        records: Vec::new(),
    })
}

/// Answers a probe: a batch without records that asks whether its idempotency key is known. Nothing
/// is appended. A known key gets its original offsets, and a new one gets `Offset::NONE`.
fn answer_key_probe(
    header: &BatchHeader,
    keys: &Keys,
    config: &LogConfig,
    log_start_offset: Offset,
) -> Result<LogAppendInfo, AppendError> {
    if let Some(original) = keys.check(header)? {
        return Ok(duplicate_result(original, config, log_start_offset));
    }
    Ok(LogAppendInfo {
        base_offset: Offset::NONE,
        last_offset: Offset::NONE,
        append_time: None,
        log_start_offset,
        duplicate: true,
        bytes: Bytes::new(),
    })
}

/// The result of appending a batch that is already in the log as `original`.
fn duplicate_result(
    original: producers::BatchMetadata,
    config: &LogConfig,
    log_start_offset: Offset,
) -> LogAppendInfo {
    let stamped = config.timestamp_kind == TimestampKind::LogAppendTime;
    LogAppendInfo {
        base_offset: original.first_offset,
        last_offset: original.last_offset,
        append_time: stamped.then_some(original.timestamp),
        log_start_offset,
        duplicate: true,
        bytes: Bytes::new(),
    }
}

/// Parses a leader's batches, which must begin at `next` or later.
fn parse_leader_batches(
    batches: &Bytes,
    mut next: Offset,
) -> Result<SmallVec<PendingBatch, 2>, AppendError> {
    let mut planned = SmallVec::new();
    let mut position = 0;
    for batch in BatchIter::new(batches) {
        let corrupt = |error: &dyn std::fmt::Display| AppendError::Corrupt(error.to_string());
        let (_, bytes) = batch.map_err(|error| corrupt(&error))?;
        let header = BatchHeader::parse_checked(bytes).map_err(|error| corrupt(&error))?;
        if header.last_offset_delta < 0 {
            return Err(corrupt(&"the batch has a negative offset range"));
        }
        if header.base_offset < next {
            return Err(AppendError::UnexpectedOffset { end: next, got: header.base_offset });
        }
        next = header.next_offset();
        let marker = marker_of(&header, bytes).unwrap_or_else(|error| {
            // The leader has accepted this batch, so the follower must accept it too.
            purlin_base::warn!(%error, "a control batch without a readable marker");
            None
        });
        let end = position + bytes.len();
        planned.push(PendingBatch { header, marker, byte_range: position..end });
        position = end;
    }
    Ok(planned)
}

impl LogDir {
    /// Checks that the disk has space for a small batch.
    ///
    /// # Errors
    /// [`AppendError::DiskFull`].
    pub fn check_disk_space(&self, origin: Origin) -> Result<(), AppendError> {
        let admitted = self.shared.space.admit(SMALL_BATCH_BYTES, origin);
        admitted.map_err(AppendError::DiskFull)
    }

    /// Fails if an earlier error has taken the log out of service.
    fn check_open(&self) -> Result<(), AppendError> {
        self.failure().map_or(Ok(()), |why| Err(AppendError::Failed(why.to_owned())))
    }

    /// Converts an I/O error. Any error but a full disk or a lack of file descriptors also takes
    /// the log out of service.
    fn append_error(&mut self, action: &str, error: io::Error) -> AppendError {
        if is_full(&error) || is_descriptor_shortage(&error) {
            return AppendError::DiskFull(format!("{action}: {error}"));
        }
        let why = format!("{action}: {error}");
        self.fail_with_cause(&why, Some(&error));
        AppendError::Failed(why)
    }
}

/// Decides when an append needs a new segment.
struct RollPolicy<'a> {
    dir: &'a LogDir,
    config: &'a LogConfig,
}

impl RollPolicy<'_> {
    /// How many of the batches go into one segment with one write.
    fn run_length(&self, segments: &Segments, planned: &[PendingBatch]) -> usize {
        let [first, _, ..] = planned else {
            return planned.len();
        };
        let limit = u64::from(self.config.segment_bytes).min(SEGMENT_SPAN_MAX.unsigned_abs());
        // The run fills the rest of the active segment if its first batch fits there, and otherwise
        // a new segment.
        let active = segments.back();
        let (size, base) = match active {
            Some(active) if !self.must_roll(active, first, first.byte_range.len()) => {
                (active.size, active.base())
            }
            _ => (0, segments.end()),
        };
        let mut bytes = size;
        let mut count = 0;
        for batch in planned {
            bytes += batch.byte_range.len() as u64;
            let fits = bytes <= limit && batch.header.last_offset().since(base) <= SEGMENT_SPAN_MAX;
            if count > 0 && !fits {
                break;
            }
            count += 1;
        }
        count
    }

    fn must_roll(&self, active: &Segment, first: &PendingBatch, bytes: usize) -> bool {
        if active.size == 0 {
            // An empty segment is rolled only if the offsets jump beyond its 31-bit range.
            return first.header.last_offset().since(active.base()) > SEGMENT_SPAN_MAX;
        }
        let limit = u64::from(self.config.segment_bytes).min(SEGMENT_SPAN_MAX.unsigned_abs());
        let index_max = u64::from(self.config.index_bytes_max).saturating_sub(24);
        let age_ms = match active.first_timestamp() {
            Ok(Some(start)) if start > TimestampMs::NONE => {
                first.header.max_timestamp.since(start).0
            }
            _ => self.dir.clock.now().since(active.created).0,
        };
        active.size + bytes as u64 > limit
            || first.header.last_offset().since(active.base()) > SEGMENT_SPAN_MAX
            || active.positions.bytes() > index_max
            || active.times.bytes() > index_max
            || age_ms > self.config.roll_ms()
    }
}

/// Writes the files that an append changes besides the segment: the gap index, `epoch-starts` and
/// the transaction index.
struct SideFiles<'a> {
    dir: &'a mut LogDir,
    segments: &'a mut Segments,
    /// What the log's next flush has to sync.
    unsynced: &'a mut UnsyncedChanges,
}

impl SideFiles<'_> {
    /// Opens the gap index, which lists the batches next to offset gaps, if the log keeps one. This
    /// is done before the run is stored, so that the run can still be refused if no file descriptor
    /// is free.
    fn open_gap_index(&mut self) -> Result<Option<Arc<dyn DiskFile>>, AppendError> {
        if self.dir.partition_id.is_none() || !self.dir.has_full_layout() {
            return Ok(None);
        }
        let files = &self.segments.active().files;
        if !files.has_gap_index() {
            self.unsynced.note_dir_change();
        }
        let opened = spawn::in_place(|| files.open_gap_index());
        opened.map(Some).map_err(|error| self.dir.append_error("opening a gap index", error))
    }

    /// Stores a second copy of the header fields in which corruption would otherwise go unnoticed.
    /// A batch's checksum omits its leader epoch and base offset, so these are verified against the
    /// neighbouring batches, which is impossible at a new epoch or an offset gap. New leader epochs
    /// go to the file `epoch-starts`. The base offsets next to an offset gap go to the gap index.
    fn back_up_headers(
        &mut self,
        partition_id: PartitionId,
        new_epochs: &[(LeaderEpoch, Offset)],
        gap_file: Option<Arc<dyn DiskFile>>,
        gap_rows: &[gap_index::Row],
    ) -> Result<(), Error> {
        let saved_upto = self
            .dir
            .shared
            .durable
            .get(self.dir.partition_id)?
            .map_or(Offset::ZERO, |durable| durable.recovery_point);
        for epoch in new_epochs.iter().filter(|(epoch, _)| epoch.is_known()) {
            if self.dir.shared.epoch_starts.record(partition_id, *epoch, saved_upto)? {
                self.unsynced.note_epoch();
            }
        }
        if let Some(file) = gap_file {
            // The next flush must sync the gap index too, because recovery may truncate a batch
            // whose row is missing.
            let path = self.segments.active().files.path(FileKind::GapIndex);
            gap_index::append(&*file, gap_rows).map_err(Error::io(&path))?;
            self.unsynced.note_files([file]);
        }
        Ok(())
    }

    /// Adds an aborted transaction to the active segment's transaction index.
    fn note_aborted(
        &mut self,
        completed: &producers::CompletedTransaction,
    ) -> Result<(), AppendError> {
        let active = self.segments.active();
        if !active.has_txn_index {
            active.has_txn_index = true;
            self.unsynced.note_dir_change();
        }
        match txn_index::append(self.segments.active(), &aborted(completed)) {
            Ok(file) => {
                self.unsynced.note_files([file]);
                Ok(())
            }
            // The marker is on the log already, so this cannot be refused any more.
            Err(error) => {
                let why = format!("writing the transaction index: {error}");
                self.dir.fail_with_cause(&why, Some(&error));
                Err(AppendError::Failed(why))
            }
        }
    }
}
