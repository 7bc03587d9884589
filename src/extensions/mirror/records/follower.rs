//! Decides what one mirrored partition fetches from its source cluster, and what it appends. This
//! module does no I/O.
//!
//! ```text
//! Epoch --> Overlap --> Copy        any interruption starts again at the left
//! ```
//!
//! The first two stages check that the source has not diverged from the copy. `Epoch` asks whether
//! the source's log still reaches as far in the last copied leader epoch (KIP-320). `Overlap`
//! fetches the last copied batch again and compares it, since a source that lost its disk can reuse
//! an epoch.
//!
//! Invariant: only `Copy` appends, or learns the source's log start.

use super::batches;
use bytes::Bytes;
use purlin_base::protocol::records::{BatchError, BatchHeader};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_metadata::state::mirror::Checkpoint;
use purlin_records::copying::{Rewriter, select};

/// The most offsets that a copy may skip at once. It is limited, because every 2^31 skipped offsets
/// need a local segment, which stays until the log start passes it.
const GAP_MAX: i64 = 1 << 44;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Epoch,
    Overlap,
    Copy,
}

/// The source's response for the offset that `wanted` returned, with its log start and high
/// watermark.
pub(crate) struct FetchedBatches {
    pub(crate) batches: Bytes,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
}

/// What the caller has to do with the local log.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    None,
    Append(Vec<u8>),
    /// Discard the log, and copy the partition again from the source's start.
    CopyAfresh,
}

/// The state machine that follows one partition of the source.
pub(crate) struct Follower {
    /// The progress that is stored. Its `tail` is a pair: the source's epoch of the last copied
    /// batch, and the offset after that batch. Until `safe_until`, the source keeps the tombstones
    /// that the copy lacks. `is_doubted` means that the copy may have missed a tombstone, and must
    /// be compared with the source.
    checkpoint: Checkpoint,
    stage: Stage,
    /// Turns the source's batches into those that are appended locally, at the same offsets.
    rewriter: Rewriter,
    /// Whether the local log has copied records that can be compared with the source.
    has_records: bool,
    /// `delete.retention.ms`, if the topic is compacted.
    tombstone_ms: Option<i64>,
    /// The source's log start offset, as far as it is known.
    source_start: Offset,
    /// A high watermark of the source that the copy has not reached yet, and when it was seen.
    pending_source_end: Option<(Offset, TimestampMs)>,
    /// The source's compaction may remove a tombstone or a transaction marker before it is copied,
    /// which leaves a gap in the fetched offsets. This is the log end after the latest such gap.
    last_gap: Offset,
}

impl Follower {
    /// `rewriter` continues the local log, which begins at `start`.
    pub(crate) fn new(
        mut checkpoint: Checkpoint,
        start: Offset,
        rewriter: Rewriter,
        tombstone_ms: Option<i64>,
        now: TimestampMs,
    ) -> Self {
        let end = rewriter.end();
        let has_records = start < rewriter.end();
        // A compacted copy that is ahead of its stored checkpoint is marked for comparison with the
        // source. Any offset gaps in that part were not recorded, and may hide a removed tombstone.
        checkpoint.is_doubted |= has_records
            && tombstone_ms.is_some()
            && checkpoint.copied != end
            && checkpoint.safe_until <= Some(now);
        checkpoint.copied = end;
        let mut this = Self {
            checkpoint,
            stage: Stage::Epoch,
            rewriter,
            has_records,
            tombstone_ms,
            source_start: start,
            pending_source_end: None,
            last_gap: end,
        };
        this.restart_checks();
        this
    }

    /// Returns to the checkpoint `before`, after the local log refused all or part of an append.
    pub(crate) fn undo(
        &mut self,
        before: Checkpoint,
        start: Offset,
        rewriter: Rewriter,
        now: TimestampMs,
    ) {
        *self = Self::new(
            Checkpoint { source_end: self.checkpoint.source_end, ..before },
            start,
            rewriter,
            self.tombstone_ms,
            now,
        );
    }

    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        &self.checkpoint
    }

    pub(crate) fn source_start(&self) -> Offset {
        self.source_start
    }

    pub(crate) fn set_tombstone_ms(&mut self, ms: Option<i64>) {
        if std::mem::replace(&mut self.tombstone_ms, ms) != ms {
            self.checkpoint.safe_until = None;
        }
    }

    /// Whether the stages `Epoch` and `Overlap` have passed and the copy is not stopped, so that
    /// records may be appended.
    pub(crate) fn is_current(&self) -> bool {
        self.stage == Stage::Copy && self.checkpoint.stopped.is_none()
    }

    /// Whether [`Self::fetched`] needs the last local batch.
    pub(crate) fn needs_last_local_batch(&self) -> bool {
        self.stage == Stage::Overlap
    }

    /// Starts checking the source's log again, before anything more is copied.
    pub(crate) fn restart_checks(&mut self) {
        self.stage = Stage::Epoch;
        if self.checkpoint.tail.is_none_or(|(_, next)| next == self.checkpoint.copied) {
            self.next_stage();
        }
    }

    fn next_stage(&mut self) {
        self.stage = if self.stage == Stage::Epoch && self.has_records {
            Stage::Overlap
        } else {
            Stage::Copy
        };
    }

    pub(crate) fn stop(&mut self, cause: String) {
        self.checkpoint.stopped.get_or_insert(cause);
    }

    /// The offset to fetch, and the last fetched epoch against which the source checks for
    /// divergence. `None` if the copy is stopped.
    pub(crate) fn wanted(&self) -> Option<(Offset, LeaderEpoch)> {
        let end = self.checkpoint.copied;
        let (epoch, next) = self.checkpoint.tail.unwrap_or((LeaderEpoch::NONE, Offset::NONE));
        let last_epoch = if next == end { epoch } else { LeaderEpoch::NONE };
        self.checkpoint.stopped.is_none().then(|| match self.stage {
            Stage::Epoch => (next, epoch),
            Stage::Overlap => (end.plus(-1), last_epoch),
            Stage::Copy => (end, last_epoch),
        })
    }

    /// Stops the copy, because the source no longer has records that were copied.
    pub(crate) fn stop_as_diverged(&mut self) {
        self.stop(format!("the source was truncated, and no longer has the records that were copied below offset {}", self.checkpoint.copied));
    }

    /// Handles a response that left the partition out, which means that nothing has changed.
    pub(crate) fn handle_unchanged(&mut self, now: TimestampMs) {
        match (self.stage, self.checkpoint.source_end) {
            (Stage::Epoch, _) => self.next_stage(),
            (Stage::Copy, Some(end)) => self.note_source_end(end, now),
            _ => {}
        }
    }

    /// Notes the source's end when a fetch's records are not appended, so that they count as lag.
    pub(crate) fn note_unappended_up_to(&mut self, source_end: Offset) {
        self.checkpoint.source_end = Some(source_end);
    }

    /// Takes note of the source's high watermark, and updates the time as of which the copy is
    /// complete.
    fn note_source_end(&mut self, source_end: Offset, now: TimestampMs) {
        let copied = self.checkpoint.copied;
        let reached = self
            .pending_source_end
            .take_if(|pending_source_end| pending_source_end.0 <= copied)
            .map(|pending_source_end| pending_source_end.1);
        if let Some(at) = (source_end <= copied).then_some(now).or(reached) {
            self.checkpoint.synced_at = Some(at);
            // The copy has all tombstones from before `at`, and the source keeps later ones for
            // `delete.retention.ms`. So none can be missed before `at + ms`. `safe_until` is only
            // `at + ms / 2`, to allow for differences between the clocks and changes of the config.
            self.checkpoint.safe_until =
                self.tombstone_ms.map(|ms| TimestampMs(at.0.saturating_add(ms / 2)));
        }
        if copied < source_end {
            self.pending_source_end.get_or_insert((source_end, now));
        }
    }

    /// Handles a response that the wanted offset is not in the source's log, which begins at
    /// `start`.
    pub(crate) fn handle_out_of_range(&mut self, start: Offset, now: TimestampMs) -> Effect {
        let end = self.checkpoint.copied;
        if self.wanted().is_some_and(|(offset, _)| start <= offset) {
            self.stop_as_diverged();
        } else if self.stage != Stage::Copy {
            self.next_stage();
        } else if self.check_gap_or_stop(start) {
            // The source has deleted records that were never copied, possibly with the markers of
            // the transactions that are open here. Those transactions are aborted here, and each
            // abort marker takes one of the skipped offsets in `end..start`. If there are more open
            // transactions than such offsets, the partition is copied afresh. A transaction that
            // continues at the source begins again with its next batch.
            if self.rewriter.open_transactions() as i64 > start.since(end) {
                return Effect::CopyAfresh;
            }
            self.rewriter.finish(end);
            self.rewriter.fill(start);
            if self.has_records || self.checkpoint.source_end.is_some() {
                self.checkpoint.skipped = Some((end..start, now));
            }
            (self.source_start, self.has_records, self.checkpoint.tail) = (start, false, None);
        }
        self.take_append_effect()
    }

    /// Whether the copy may skip to `offset`. Stops the copy if that is more than `GAP_MAX` ahead.
    fn check_gap_or_stop(&mut self, offset: Offset) -> bool {
        if offset.since(self.checkpoint.copied) > GAP_MAX {
            self.stop(format!("the source continues at offset {offset}, which is too far ahead"));
        }
        self.checkpoint.stopped.is_none()
    }

    /// Takes the rewritten batches for appending, and advances the checkpoint past them.
    fn take_append_effect(&mut self) -> Effect {
        self.checkpoint.copied = self.rewriter.end();
        Some(self.rewriter.take())
            .filter(|rewritten| !rewritten.is_empty())
            .map_or(Effect::None, Effect::Append)
    }

    /// Handles fetched batches. `last` is what the local log has at the wanted offset. After an
    /// error, nothing has been copied.
    pub(crate) fn fetched(
        &mut self,
        fetched: &FetchedBatches,
        last: &Bytes,
        now: TimestampMs,
    ) -> Result<Effect, BatchError> {
        self.checkpoint.source_end = Some(fetched.end);
        match self.compare_or_copy(fetched, last, now) {
            Err(BatchError::Magic(magic)) => self.stop(format!(
                "the record at offset {} has message format {magic}, from before Kafka 0.11",
                self.checkpoint.copied
            )),
            result => result?,
        }
        let effect = self.take_append_effect();
        if self.is_current() {
            self.source_start = self.source_start.max(fetched.start);
            self.note_source_end(fetched.end, now);
        }
        Ok(effect)
    }

    /// Compares or copies the fetched batches, as the current stage requires.
    fn compare_or_copy(
        &mut self,
        fetched: &FetchedBatches,
        last: &Bytes,
        now: TimestampMs,
    ) -> Result<(), BatchError> {
        match (self.stage, batches::first(&fetched.batches)?) {
            (Stage::Epoch, _) => self.next_stage(),
            (_, None) => {}
            (Stage::Copy, _) => self.copy(&fetched.batches, now)?,
            (Stage::Overlap, Some((header, batch)))
                if self.matches_local_batch(&batch, last)? =>
            {
                self.next_stage();
                if header.next_offset() == self.checkpoint.copied {
                    self.checkpoint.tail = Some((header.leader_epoch, self.checkpoint.copied));
                }
            }
            (Stage::Overlap, _) => self.stop_as_diverged(),
        }
        Ok(())
    }

    fn matches_local_batch(&self, at_source: &Bytes, last: &Bytes) -> Result<bool, BatchError> {
        let Some((_, local)) = batches::first(last)? else { return Ok(true) };
        let local = batches::digests(&local)?;
        let at_source = batches::digests(at_source)?;
        // A record that the source lacks is no mismatch if compaction may have removed it, or if it
        // is not the batch's last, because the source may have deleted the batch's start.
        Ok(local.iter().all(|record| {
            match at_source.binary_search_by_key(&record.offset, |candidate| candidate.offset) {
                Ok(at) => at_source[at] == *record,
                Err(_) => self.tombstone_ms.is_some() || Some(record) != local.last(),
            }
        }))
    }

    fn copy(&mut self, bytes: &Bytes, now: TimestampMs) -> Result<(), BatchError> {
        let end = self.checkpoint.copied;
        let selection = select(bytes, Offset::ZERO, end..Offset(i64::MAX))?;
        if !self.check_gap_or_stop(selection.next) {
            return Ok(());
        }
        let mut rest = bytes.slice(selection.range);
        self.rewriter.reserve(rest.len());
        for header in &selection.headers {
            let batch = rest.split_to(header.total_bytes());
            if header.base_offset >= end {
                self.rewriter.push(header, &batch);
            } else if let Some(part) = batches::trimmed(&batch, end)? {
                self.rewriter.push(&BatchHeader::parse(&part)?, &part);
            }
            self.checkpoint.tail = Some((header.leader_epoch, header.next_offset()));
        }
        self.rewriter.fill(selection.next);
        if selection.has_gap
            && self.has_records
            && self.tombstone_ms.is_some()
            && self.checkpoint.safe_until <= Some(now)
        {
            (self.checkpoint.is_doubted, self.last_gap) = (true, selection.next);
        }
        self.has_records = true;
        Ok(())
    }

    /// If an offset gap requires a comparison with the source, returns the offset that identifies
    /// the latest such gap. Pass it to `mark_verified` once the comparison has found no difference.
    pub(crate) fn unverified_gap(&self) -> Option<Offset> {
        (self.checkpoint.is_doubted && self.is_current()).then_some(self.last_gap)
    }

    /// Marks the copy as verified, unless another gap has appeared since the comparison began.
    pub(crate) fn mark_verified(&mut self, unverified_gap: Offset) {
        self.checkpoint.is_doubted &= unverified_gap != self.last_gap;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::rng::Seeded;
    use purlin_base::protocol::records::{BatchBuilder, BatchIter, Compression};

    const NOW: TimestampMs = TimestampMs(1_000);

    fn end_of(log: &[Bytes]) -> Offset {
        log.last().map_or(Offset::ZERO, |batch| BatchHeader::parse(batch).unwrap().next_offset())
    }

    fn from(log: &[Bytes], offset: Offset) -> Bytes {
        log[log
            .partition_point(|batch| BatchHeader::parse(batch).unwrap().next_offset() <= offset)..]
            .concat()
            .into()
    }

    fn write(log: &mut Vec<Bytes>, chance: &mut Seeded) {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.set_position(end_of(log), LeaderEpoch::ZERO);
        for _ in 0..=chance.below(3) {
            batch.append(NOW, None, Some(&chance.next_u64().to_be_bytes()), &[]);
        }
        log.push(batch.build());
    }

    fn take_over(checkpoint: &Checkpoint, copy: &[Bytes]) -> Follower {
        Follower::new(
            checkpoint.clone(),
            Offset::ZERO,
            Rewriter::continuing(end_of(copy), Default::default()),
            None,
            NOW,
        )
    }

    /// The source uses one epoch throughout, so only the overlap can show that it was rolled back.
    #[test]
    fn a_copy_never_continues_another_history() {
        let mut stops = 0;
        for seed in 0..500 {
            let mut chance = Seeded::new(seed);
            let mut source = Vec::new();
            let mut copy = Vec::new();
            let mut saved = Checkpoint::default();
            let mut follower = take_over(&saved, &copy);
            for _ in 0..200 {
                let Some((offset, _)) = follower.wanted() else {
                    assert!(!source.starts_with(&copy), "seed {seed}: stopped without a cause");
                    stops += 1;
                    break;
                };
                match chance.below(100) {
                    0 => {
                        source.truncate(source.len().saturating_sub(3));
                        (0..chance.below(6)).for_each(|_| write(&mut source, &mut chance));
                        follower.restart_checks();
                    }
                    1..5 => saved = follower.checkpoint().clone(),
                    5..10 => follower = take_over(&saved, &copy),
                    10..40 => write(&mut source, &mut chance),
                    _ if offset > end_of(&source) => {
                        assert_eq!(follower.handle_out_of_range(Offset::ZERO, NOW), Effect::None)
                    }
                    _ => {
                        let mut batches = from(&source, offset);
                        batches.truncate(chance.below(400) as usize);
                        let fetched =
                            FetchedBatches { batches, start: Offset::ZERO, end: end_of(&source) };
                        if let Effect::Append(bytes) =
                            follower.fetched(&fetched, &from(&copy, offset), NOW).unwrap()
                        {
                            copy.extend(
                                BatchIter::new(&bytes)
                                    .map(|batch| Bytes::copy_from_slice(batch.unwrap().1)),
                            );
                            assert!(source.starts_with(&copy), "seed {seed}: mixed");
                        }
                    }
                }
            }
        }
        assert!((100..500).contains(&stops), "{stops}");
    }
}
