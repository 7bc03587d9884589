//! Derives leader epochs from batches, whose epoch field no checksum covers.
//!
//! If an epoch's start offset is wrong, that can make two different logs look equal. So a replica
//! with peers never guesses: a batch whose epoch is unverified counts as corrupt, and is fetched
//! again.
//!
//! The evidence is the neighbouring batches, `leader-epoch-checkpoint`, and two checksummed files:
//! `epoch-starts` records the first batch of each recent epoch, and `durable-offsets` records the
//! last flushed offset with its epoch. A hole is a corrupt range of a segment.

use crate::directory::walk::{Hole, Item};
use crate::durability::epoch_starts::EpochsByOffset;
use crate::durability::offsets::DurableOffsets;
use crate::state::epochs::Epochs;
use purlin_base::types::{LeaderEpoch, Offset};

/// A batch whose epoch could not be verified, and which is therefore treated as a hole.
pub(crate) struct UnverifiedBatch {
    /// The base offset of the batch's segment.
    pub(crate) segment: Offset,
    pub(crate) hole: Hole,
    /// Whether a crash before the batch's first flush explains why its epoch is unverified.
    pub(crate) is_torn: bool,
}

/// The content of a `leader-epoch-checkpoint` that recovery has discarded, because the batches
/// contradict it.
#[derive(Clone, Default)]
pub(crate) struct ContradictedEpochs {
    pub(crate) epochs: Epochs,
    /// The checkpoint's epochs below this offset belonged to batches that had been flushed.
    pub(crate) upto: Offset,
}

/// A batch whose epoch is decided only once the next batch has been read.
struct PendingBatch {
    /// The base offset of the batch's segment.
    segment: Offset,
    /// The hole that the batch becomes if its epoch is unverified: its bytes, and its offsets
    /// together with any gap in offsets before it.
    hole_if_unverified: Hole,
    base: Offset,
    epoch: LeaderEpoch,
    /// The epoch field of the batch before.
    previous_epoch: Option<LeaderEpoch>,
}

/// The leader epoch that the evidence suggests for a batch.
enum InferredEpoch {
    Certain(LeaderEpoch),
    /// The evidence conflicts. This is the best guess.
    Contradicted(LeaderEpoch),
    /// The batch is the only one of its epoch, and `epoch-starts` has no entry for that epoch.
    Unrecorded,
}

/// Extends the epochs of the checkpoint file with those of the batches, which are passed to
/// `observe` in log order.
pub(crate) struct EpochReader {
    /// The epochs as they were loaded from the checkpoint file.
    checkpoint_epochs: Epochs,
    /// The result so far: the verified part of `checkpoint_epochs`, and the epochs of the batches
    /// since.
    epochs: Epochs,
    /// The offset below which `checkpoint_epochs` is known to be right.
    verified_upto: Offset,
    /// The content of `durable-offsets`, if it has the last flushed batch's epoch.
    durable: Option<DurableOffsets>,
    /// The log's entries in `epoch-starts`.
    starts: EpochsByOffset,
    /// A discarded checkpoint with which the batches are compared too. It is empty by default.
    contradicted: ContradictedEpochs,
    /// The offset from which peers can supply batches, or `None` without peers.
    repairable_from: Option<Offset>,
    /// The base offset of the last segment.
    last_segment: Offset,
    pending: Option<PendingBatch>,
    unverified: Vec<UnverifiedBatch>,
}

impl EpochReader {
    pub(crate) fn new(
        checkpoint_epochs: Epochs,
        verified_upto: Offset,
        durable: Option<DurableOffsets>,
        starts: EpochsByOffset,
        log_start: Offset,
        last_segment: Offset,
        has_peers: bool,
    ) -> Self {
        let mut epochs = checkpoint_epochs.clone();
        // The file's epochs are kept only below `verified_upto`. If that is not above the log
        // start, none is kept, because they may be from before the log was replaced.
        epochs.truncate_from_end(if verified_upto > log_start {
            verified_upto
        } else {
            Offset::ZERO
        });
        let repairable_from = has_peers.then_some(log_start);
        let durable = durable.filter(|durable| durable.last_epoch.is_known());
        Self {
            checkpoint_epochs,
            epochs,
            verified_upto,
            durable,
            starts,
            contradicted: ContradictedEpochs::default(),
            repairable_from,
            last_segment,
            pending: None,
            unverified: Vec::new(),
        }
    }

    /// Also compares the batches with a checkpoint that recovery has discarded.
    pub(crate) fn with_contradicted(self, contradicted: ContradictedEpochs) -> Self {
        Self { contradicted, ..self }
    }

    /// Takes the log's next batch or hole. `segment` is the base offset of its segment.
    pub(crate) fn observe(&mut self, segment: Offset, item: &Item) {
        match item {
            Item::Batch { position, header } => {
                let base = header.base_offset;
                let epoch = header.leader_epoch;
                let (from, previous_epoch) = self
                    .pending
                    .as_ref()
                    .map(|batch| (batch.hole_if_unverified.offsets.end, batch.epoch))
                    .unzip();
                let from = if *position == 0 { segment } else { from.unwrap_or(base) };
                let bytes = *position..position + header.total_bytes() as u64;
                let hole_if_unverified =
                    Hole { bytes, offsets: from..header.next_offset(), has_placeholder: false };
                self.resolve_pending(Some(epoch));
                self.pending =
                    Some(PendingBatch { segment, hole_if_unverified, base, epoch, previous_epoch });
            }
            Item::Hole(hole) if hole.offsets.is_empty() => {}
            // The epochs that began inside a hole are taken from the checkpoint file, because no
            // batch shows them.
            Item::Hole(hole) => {
                self.resolve_pending(None);
                for (epoch, start) in
                    self.checkpoint_epochs.between(hole.offsets.start, hole.offsets.end)
                {
                    if hole.offsets.contains(&start) {
                        self.epochs.assign(epoch, start);
                    }
                }
            }
        }
    }

    /// Decides the epoch of the pending batch, given the epoch field of the batch `after` it.
    pub(crate) fn resolve_pending(&mut self, after: Option<LeaderEpoch>) {
        let Some(batch) = self.pending.take() else { return };
        let end = batch.hole_if_unverified.offsets.end;
        let has_none = batch.epoch == LeaderEpoch::NONE && !self.starts.contains_key(&batch.base);
        if end <= self.verified_upto || has_none {
            return;
        }
        let inferred = match self.infer_epoch(&batch, after) {
            InferredEpoch::Certain(epoch) if self.is_superseded(&batch, epoch) => {
                InferredEpoch::Contradicted(epoch)
            }
            inferred => inferred,
        };
        match inferred {
            InferredEpoch::Certain(epoch) => self.epochs.assign(epoch, batch.base),
            unverified if self.repairable_from.is_some_and(|from| from < end) => {
                let is_torn = matches!(unverified, InferredEpoch::Unrecorded);
                self.unverified.push(UnverifiedBatch {
                    segment: batch.segment,
                    hole: batch.hole_if_unverified,
                    is_torn,
                });
            }
            InferredEpoch::Contradicted(guess) => self.epochs.assign(guess, batch.base),
            InferredEpoch::Unrecorded => self.epochs.assign(batch.epoch, batch.base),
        }
    }

    /// Whether the files record another epoch than `epoch` for this batch. That happens if its
    /// segment was replaced by an older copy, whose batches agree with each other but were
    /// truncated since. The last segment is exempt, because the leader detects a divergence at the
    /// end of the log.
    fn is_superseded(&self, batch: &PendingBatch, epoch: LeaderEpoch) -> bool {
        // `epoch-starts` may lack entries, so an older epoch there proves nothing.
        let has_newer = self
            .starts
            .range(..=batch.base)
            .next_back()
            .is_some_and(|(_, started_epoch)| *started_epoch > epoch);
        let had_other_epoch = batch.hole_if_unverified.offsets.end <= self.contradicted.upto
            && self.contradicted.epochs.epoch_for(batch.base).is_some_and(|saved| saved != epoch);
        batch.segment < self.last_segment && (has_newer || had_other_epoch)
    }

    fn infer_epoch(&self, batch: &PendingBatch, after: Option<LeaderEpoch>) -> InferredEpoch {
        let stored_epoch = batch.epoch;
        let end = batch.hole_if_unverified.offsets.end;
        let before = self.epochs.latest();
        let flushed =
            self.durable.filter(|durable| durable.flushed == end).map(|durable| durable.last_epoch);
        let recorded = self.starts.get(&batch.base).copied().or(flushed);
        let is_too_old = !stored_epoch.is_known() || Some(stored_epoch) < before;
        match (recorded, before) {
            (Some(recorded), _)
                if recorded == stored_epoch || Some(recorded) == after || is_too_old =>
            {
                return InferredEpoch::Certain(recorded);
            }
            (_, Some(before)) if Some(before) == after => return InferredEpoch::Certain(before),
            (Some(recorded), _) => return InferredEpoch::Contradicted(recorded),
            _ if [before, batch.previous_epoch].contains(&Some(stored_epoch)) => {
                return InferredEpoch::Certain(stored_epoch);
            }
            _ => {}
        }
        let covering = self.starts.range(..batch.base).next_back().map(|(_, epoch)| *epoch);
        let is_confirmed = covering == Some(stored_epoch)
            || self.checkpoint_epochs.epoch_for(batch.base) == Some(stored_epoch);
        let starts_later = self.starts.range(end..).any(|(_, epoch)| *epoch == stored_epoch);
        let is_too_new = (after.is_some_and(|after| after < stored_epoch) && before <= after)
            || self
                .durable
                .is_some_and(|durable| end < durable.flushed && durable.last_epoch < stored_epoch);
        if !is_too_old && (is_confirmed || (after == Some(stored_epoch) && !starts_later)) {
            InferredEpoch::Certain(stored_epoch)
        } else if is_too_old || is_too_new || starts_later {
            let newest = self
                .durable
                .filter(|durable| end < durable.flushed)
                .map_or(stored_epoch, |durable| durable.last_epoch);
            InferredEpoch::Contradicted(before.unwrap_or(if stored_epoch <= newest {
                stored_epoch
            } else {
                LeaderEpoch::NONE
            }))
        } else if covering.is_some() {
            InferredEpoch::Unrecorded
        } else {
            InferredEpoch::Certain(stored_epoch)
        }
    }

    /// Returns the unverified batches in log order. It is called after the last batch.
    pub(crate) fn take_unverified(&mut self) -> Vec<UnverifiedBatch> {
        self.resolve_pending(None);
        std::mem::take(&mut self.unverified)
    }

    /// Returns the epochs of the log, which ends at `end`.
    pub(crate) fn finish(mut self, end: Offset) -> Epochs {
        self.epochs.truncate_from_end(end);
        self.epochs.mark_saved_if_equal(&self.checkpoint_epochs);
        self.epochs
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::placeholder::filler;
    use purlin_base::protocol::records::BatchHeader;

    /// The epochs and the unverified offsets of a log that has nothing but its batches.
    fn read(fields: &[i32], has_peers: bool) -> (Vec<(i32, i64)>, Vec<i64>) {
        let start = Offset::ZERO;
        let end = Offset(99);
        let mut reader = EpochReader::new(
            Epochs::default(),
            start,
            None,
            EpochsByOffset::new(),
            start,
            start,
            has_peers,
        );
        for (at, epoch) in (0..).zip(fields) {
            let batch = filler(Offset(at)..Offset(at + 1), LeaderEpoch(*epoch));
            let header = BatchHeader::parse(&batch).expect("a header");
            reader.observe(start, &Item::Batch { position: at as u64 * 61, header });
        }
        let unverified =
            reader.take_unverified().iter().map(|suspect| suspect.hole.offsets.start.0).collect();
        let epochs = reader.finish(end).between(start, end);
        (epochs.iter().map(|(epoch, start)| (epoch.0, start.0)).collect(), unverified)
    }

    #[test]
    fn a_stray_epoch_is_outvoted_by_equal_neighbours_and_otherwise_doubted() {
        for stray in [65544, 0] {
            for has_peers in [false, true] {
                assert_eq!(read(&[8, 8, stray, 8, 9], has_peers), (vec![(8, 0), (9, 4)], vec![]));
                let unverified = Vec::from_iter(has_peers.then_some(2));
                assert_eq!(read(&[8, 8, stray, 9], has_peers), (vec![(8, 0), (9, 3)], unverified));
            }
            assert_eq!(read(&[8, stray, 8, 9], false).0, [(8, 0), (9, 3)]);
        }
        assert_eq!(read(&[65544, 8, 8], true), (vec![(8, 1)], vec![0]));
        assert_eq!(read(&[8, 9, 9], true), (vec![(8, 0), (9, 1)], vec![]));
    }
}
