//! A leader's checks on transactional writes (KIP-890). They make sure that every appended batch
//! is followed by a marker.

use super::Producers;
use crate::error::AppendError;
use purlin_base::types::{Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};

/// The most producers for which a partition remembers a first batch that awaits verification.
const AWAITED_PRODUCERS_MAX: usize = 1024;

impl Producers {
    /// Forgets the idempotent producers that last wrote below `fork`, the offset from which this
    /// log no longer mirrors another cluster's. Those producers may have continued their sequences
    /// in that cluster, so the sequences stored here may be outdated.
    pub fn forget_below(&mut self, fork: Offset) {
        self.by_id.retain(|producer| {
            producer.transaction_start.is_some()
                || producer.coordinator_epoch >= 0
                || producer.batches.back().is_none_or(|batch| batch.last_offset >= fork)
        });
    }

    /// Whether the producer's sequences are checked here. A producer that is not known may begin
    /// with any sequence.
    pub fn knows(&self, id: ProducerId) -> bool {
        self.by_id.get(&id).is_some_and(|producer| producer.has_known_sequence())
    }

    /// The producer's next expected sequence in this epoch, and the last offset of its oldest
    /// remembered batch.
    pub fn next_sequence(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Option<(Sequence, Offset)> {
        let producer = self.by_id.get(&id).filter(|producer| producer.epoch == epoch)?;
        Some((producer.last_sequence().plus(1), producer.batches.front()?.last_offset))
    }

    /// Whether the producer has an open transaction here, at this epoch.
    pub fn is_in_transaction(&self, id: ProducerId, epoch: ProducerEpoch) -> bool {
        let producer = self.by_id.get(&id);
        producer
            .is_some_and(|producer| producer.epoch == epoch && producer.transaction_start.is_some())
    }

    /// Whether the producer's last marker or batch here may be an abort marker. Returns `None` if
    /// the producer is not known here at this epoch.
    pub fn may_have_aborted_last(&self, id: ProducerId, epoch: ProducerEpoch) -> Option<bool> {
        let producer = self.by_id.get(&id).filter(|producer| producer.epoch == epoch)?;
        let last = producer.batches.back().map_or(Offset::ZERO, |batch| batch.last_offset);
        Some(last < producer.aborted_below(true))
    }

    /// The first sequence and offset of the batch that opened the producer's current transaction.
    /// Returns `None` if no abort can have preceded that batch, or if it is no longer remembered.
    pub fn first_batch_after_abort(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Option<(Sequence, Offset)> {
        let producer = self.by_id.get(&id).filter(|producer| producer.epoch == epoch)?;
        let start = producer.transaction_start.filter(|_| producer.aborted_upto != Offset::ZERO)?;
        let first = producer
            .batches
            .iter()
            .find(|batch| batch.last_offset >= producer.aborted_below(true))?;
        (first.first_offset == start).then_some((first.first_sequence, start))
    }

    /// The offset after the newest transaction marker, if this log has appended one since it
    /// opened.
    pub fn marker_end(&self) -> Option<Offset> {
        self.marker_end
    }

    /// Remembers a batch that waits for the transaction coordinator to verify its transaction, so
    /// that a later batch cannot overtake it. A known producer needs no entry, because its sequence
    /// check prevents that.
    pub fn note_batch_awaiting_verification(
        &mut self,
        id: ProducerId,
        epoch: ProducerEpoch,
        first: Sequence,
    ) {
        if self.knows(id) {
            return;
        }
        if self.being_verified.len() >= AWAITED_PRODUCERS_MAX
            && !self.being_verified.contains_key(&id)
        {
            self.being_verified.pop_first();
        }
        let being_verified = self.being_verified.entry(id).or_insert((epoch, first));
        if epoch > being_verified.0 || (epoch == being_verified.0 && first.0 < being_verified.1.0) {
            *being_verified = (epoch, first);
        }
    }

    /// Fails if the producer was fenced, or its transaction ended at or after offset `since`.
    pub fn check_transaction(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
        since: Offset,
    ) -> Result<(), AppendError> {
        let Some(producer) = self.by_id.get(&id) else { return Ok(()) };
        producer.check_epoch(id, epoch)?;
        if producer.last_unbumped_marker >= since {
            return Err(AppendError::InvalidTransactionState(format!(
                "the transaction of producer {id} ended before the batch was appended"
            )));
        }
        Ok(())
    }

    /// Fails if a producer that is new here sends `sequence` although a lower one has to come
    /// first: 0 if `starts_at_zero`, and otherwise the sequence that `note_batch_awaiting_verification` has remembered.
    pub fn check_first_sequence(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
        sequence: Sequence,
        starts_at_zero: bool,
    ) -> Result<(), AppendError> {
        if self.knows(id) {
            return Ok(());
        }
        let being_verified =
            self.being_verified.get(&id).filter(|being_verified| being_verified.0 == epoch);
        match if starts_at_zero {
            Some(Sequence(0))
        } else {
            being_verified.map(|being_verified| being_verified.1)
        } {
            Some(first) if first.0 < sequence.0 => Err(AppendError::OutOfOrderSequence(format!(
                "producer {id} sent sequence {sequence}, but {first} has to come first"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails for a marker that should have bumped the epoch but carries the epoch of the open
    /// transaction. Such a marker belongs to the previous transaction, and has arrived late
    /// (KIP-1228).
    pub fn check_marker_bumps_epoch(
        &self,
        id: ProducerId,
        epoch: ProducerEpoch,
    ) -> Result<(), AppendError> {
        if self.is_in_transaction(id, epoch) && epoch.0 < i16::MAX {
            return Err(AppendError::InvalidProducerEpoch(format!(
                "the marker of producer {id} has epoch {epoch}, as has its open transaction"
            )));
        }
        Ok(())
    }

    /// Records the offset of a marker that did not bump the producer's epoch. The epoch cannot
    /// fence late writes of that transaction, so `check_transaction` compares this offset instead.
    pub fn note_unbumped_marker(&mut self, id: ProducerId, offset: Offset) {
        if let Some(producer) = self.by_id.get_mut(&id) {
            producer.last_unbumped_marker = offset;
        }
    }

    /// The producer and first offset of each transaction that this replica has seen open for longer
    /// than `age_ms`.
    pub fn transactions_older_than(
        &self,
        now: TimestampMs,
        age_ms: i64,
    ) -> Vec<(ProducerId, Offset)> {
        let is_old = |id: &ProducerId| {
            self.by_id
                .get(id)
                .is_some_and(|producer| now.since(producer.transaction_opened_at).0 > age_ms)
        };
        let open = self.open.iter();
        open.filter(|(_, id)| is_old(id)).map(|(first, id)| (*id, *first)).collect()
    }
}
