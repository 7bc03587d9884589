//! Rejects late transactional writes to one partition, during one leadership.
//!
//! A write is late if the network has delayed it behind later requests of its producer, so that it
//! could join the wrong transaction. Writes on a connection older than the producer's newest are
//! rejected. If the producer may have used a newer connection that this leader has not seen, the
//! write is refused until the client repeats it. This *challenge* works because a client repeats a
//! write only on a connection that it still uses. A `Moment` is a point in this process's order of
//! events, and a connection is identified by the moment at which it was accepted.

use super::{LateRequest, Moment, NewestConnection, RetryChallenge, Sender};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence};
use std::collections::BTreeMap;

/// The most transactional producers whose connection one partition remembers, at about 100 bytes
/// each.
pub(crate) const TXN_WRITERS_MAX: usize = 16_384;
/// Milliseconds for which a partition remembers an idle producer. By default, an abandoned
/// connection is closed sooner.
pub(crate) const TXN_WRITER_IDLE_MS: i64 = 900_000;

/// A transactional batch, or an offset commit.
#[derive(Debug, Clone, Copy)]
pub(in crate::partition) struct Write {
    /// The connection on which the write arrived.
    pub sender: Sender,
    /// The first sequence of a batch. Offset commits have none.
    pub sequence: Option<Sequence>,
}

/// What the log shows of the producer's latest transaction, in its current epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::partition) enum LastTransaction {
    /// The log shows no transaction in this epoch.
    Nothing,
    /// The transaction is open. If it may have followed an abort, `opening` is the first sequence
    /// of its first write.
    Open {
        opening: Option<Sequence>,
    },
    Committed,
    /// The transaction was aborted. `has_batches` means that sequence 0 was already used.
    Aborted {
        has_batches: bool,
    },
}

/// The producers that have lately committed offsets, or written in transaction version 1.
#[derive(Debug, Default)]
pub(in crate::partition) struct TxnWriters {
    /// When the leadership began. Before that, producers may have used connections to another node,
    /// which this one has not seen.
    since: Moment,
    by_id: BTreeMap<ProducerId, Writer>,
    /// The size of `by_id` at which idle producers are dropped next.
    sweep_at_len: usize,
}

/// What the partition remembers of one producer.
#[derive(Debug)]
struct Writer {
    epoch: ProducerEpoch,
    /// The newest connection that the producer has used here.
    newest: NewestConnection,
    /// Decides whether the producer has to repeat its next write.
    challenge: RetryChallenge,
    /// The connection that opened the transaction, until the producer continues it on a newer one.
    /// A connection to an earlier leader counts as older than all.
    opening_connection: Option<Moment>,
    /// When the producer's last transaction here was aborted. The next write clears it.
    aborted_at: Option<Moment>,
    /// When the entry was last used.
    last_used_ms: i64,
}

impl TxnWriters {
    pub(in crate::partition) fn since(moment: Moment) -> Self {
        Self { since: moment, ..Self::default() }
    }

    /// Validates a write that the coordinator has verified. `differs_from_opening` compares its
    /// contents with those of the write that opened the transaction.
    pub(in crate::partition) fn check(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        write: Write,
        last_transaction: LastTransaction,
        differs_from_opening: impl FnOnce() -> bool,
        now_ms: i64,
    ) -> Result<(), LateRequest> {
        let Write { sender: Sender { opened, confirmed }, sequence } = write;
        let follows_abort = matches!(last_transaction, LastTransaction::Aborted { .. });
        // This leader cannot know which connections the producer used under earlier leaders.
        // Usually that does no harm, because the log rejects a late batch by its sequence number.
        // But sequences may restart after an abort, and an offset commit has none, so these two
        // kinds of write are challenged if their connection is older than this leadership.
        let may_have_missed =
            follows_abort || (sequence.is_none() && last_transaction != LastTransaction::Nothing);
        let before = if may_have_missed { self.since } else { Moment::default() };
        let writer = self.get_or_insert_writer(producer, RetryChallenge::before(before), now_ms);
        writer.newest.check(opened)?;
        // The first offset commit after an abort may be a late one of the aborted transaction. It
        // has no sequence by which the check below could reliably expose it later, so the client
        // has to repeat it if its connection is older than the abort.
        if let (Some(aborted_at), None) = (writer.aborted_at.take(), sequence) {
            writer.challenge = RetryChallenge::before(aborted_at);
        }
        let is_newer =
            writer.opening_connection.is_some_and(|opening_connection| opening_connection < opened);
        // If a late batch opened the transaction, the producer's real first batch has the same
        // sequence, so their contents are compared. An offset commit has no sequence, so it is
        // compared if it comes on a newer connection.
        if let LastTransaction::Open { opening: Some(first) } = last_transaction
            && sequence.map_or(is_newer, |current| current == first)
            && !Mutant::LateRequestsTrusted.is_active()
            && differs_from_opening()
        {
            return Err(LateRequest::Contradicted);
        }
        // The log lets sequences restart after an abort, so it would accept a late copy of the
        // aborted transaction's first batch. A batch with sequence 0 is therefore always
        // challenged.
        if last_transaction == (LastTransaction::Aborted { has_batches: true })
            && sequence == Some(Sequence(0))
        {
            writer.challenge.before = Moment::NEVER;
        }
        writer.challenge.check(opened, confirmed, sequence.map_or(0, |sequence| sequence.0))?;
        if !matches!(last_transaction, LastTransaction::Open { .. }) {
            writer.opening_connection = Some(opened);
        } else if is_newer {
            writer.opening_connection = None;
        }
        Ok(())
    }

    /// Notes the abort of a transaction, whose last write may still be on its way.
    pub(in crate::partition) fn note_abort(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        moment: Moment,
        now_ms: i64,
    ) {
        self.get_or_insert_writer(producer, RetryChallenge::before(self.since), now_ms)
            .aborted_at = Some(moment);
    }

    /// Notes the abort of a transaction that had added this partition, and whose write never
    /// arrived.
    pub(in crate::partition) fn note_missing_write(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        moment: Moment,
        now_ms: i64,
    ) {
        self.get_or_insert_writer(producer, RetryChallenge::default(), now_ms).challenge =
            RetryChallenge::before(moment);
    }

    /// Whether the producer has used a newer connection than that of `sender`.
    pub(in crate::partition) fn is_superseded(
        &self,
        (id, epoch): (ProducerId, ProducerEpoch),
        sender: Sender,
    ) -> bool {
        let writer = self.by_id.get(&id);
        writer
            .is_some_and(|writer| writer.epoch == epoch && writer.newest.supersedes(sender.opened))
    }

    /// The producer's entry. A new one starts with `challenge`.
    fn get_or_insert_writer(
        &mut self,
        (id, epoch): (ProducerId, ProducerEpoch),
        challenge: RetryChallenge,
        now_ms: i64,
    ) -> &mut Writer {
        if self.by_id.len() >= self.sweep_at_len && !self.by_id.contains_key(&id) {
            self.sweep(now_ms);
        }
        let opening_connection = Some(Moment::default());
        let new_writer = || Writer {
            epoch,
            newest: NewestConnection::default(),
            challenge,
            opening_connection,
            aborted_at: None,
            last_used_ms: now_ms,
        };
        let writer = self.by_id.entry(id).or_insert_with(new_writer);
        if writer.epoch != epoch {
            *writer = new_writer();
        }
        writer.last_used_ms = now_ms;
        writer
    }

    /// Drops the idle producers, and then the least recently used until at most half the limit
    /// remain.
    fn sweep(&mut self, now_ms: i64) {
        let mut recent: Vec<_> =
            self.by_id.iter().map(|(id, writer)| (writer.last_used_ms, *id)).collect();
        recent.sort_unstable();
        let idle =
            recent.partition_point(|(last_used_ms, _)| now_ms - last_used_ms > TXN_WRITER_IDLE_MS);
        let surplus = recent.len().saturating_sub(TXN_WRITERS_MAX / 2);
        for (_, id) in &recent[..idle.max(surplus)] {
            self.by_id.remove(id);
        }
        self.sweep_at_len = 2 * self.by_id.len();
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.by_id.len()
    }
}
