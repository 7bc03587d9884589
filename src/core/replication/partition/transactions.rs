//! Transactional appends and markers.
//!
//! A leader asks the coordinator whether a batch belongs to an open transaction, without holding
//! the partition's lock. A marker may end the transaction meanwhile. To detect that, the leader
//! takes a [`TxnGuard`] before it asks, and checks the guard with the append.
//!
//! A write is *late* if the network has delayed it behind later requests of its producer.

use super::late::{
    COMPARED_BYTES_MAX, Connection, LastTransaction, LateRequest, Moment, Sender, Write,
};
use super::{Acks, Appended, Error, Inner, Partition};
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::protocol::records::{BatchBuilder, Compression, ControlKind, ControlRecord};
use purlin_base::types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use purlin_storage::{Log, Origin, ReadPlan};
use serde::{Deserialize, Serialize};

/// The control record that ends a transaction in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub commit: bool,
    pub coordinator_epoch: i32,
    /// Whether the marker's producer epoch is above that of the transaction's batches.
    pub bumps_epoch: bool,
}

impl Marker {
    fn to_batch(self, time: TimestampMs) -> Bytes {
        let kind = if self.commit { ControlKind::Commit } else { ControlKind::Abort };
        let record = ControlRecord { kind, coordinator_epoch: self.coordinator_epoch };
        let mut builder = BatchBuilder::with_capacity(Compression::None, 32);
        builder.set_producer(self.producer_id, self.producer_epoch, Sequence::NONE);
        builder.set_transactional(true);
        builder.set_control(true);
        builder.append(time, Some(&record.key()), Some(&record.value()), &[]);
        builder.build()
    }
}

/// The state of a partition when a producer's transactional write began.
#[derive(Debug, Clone, Copy)]
pub struct TxnGuard {
    id: ProducerId,
    epoch: ProducerEpoch,
    sequence: Option<Sequence>,
    /// Whether the write uses transaction version 2 (KIP-890).
    is_version_2: bool,
    leader_epoch: LeaderEpoch,
    /// The log end when the guard was taken. A marker from there on has landed in between.
    log_end: Offset,
    is_open: bool,
    /// Whether `screen` skips the comparison with the write that opened the transaction.
    trusts_opening: bool,
    /// The write's connection. It is set by [`Transactions::screen`].
    sender: Option<Sender>,
}

impl TxnGuard {
    /// Whether the transaction was open in the partition, so that the coordinator need not be
    /// asked.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Declares that the write which opened the transaction was not late. `screen` then does not
    /// compare this write with that one.
    pub fn trust_opening(&mut self) {
        self.trusts_opening = true;
    }

    pub fn producer(&self) -> (ProducerId, ProducerEpoch) {
        (self.id, self.epoch)
    }
}

/// The transactional writes and markers of a leader.
#[derive(Debug, Clone, Copy)]
pub struct Transactions<'a>(&'a Partition);

impl Partition {
    /// Gives access to the transactional writes and markers of a leader.
    #[must_use]
    pub fn transactions(&self) -> Transactions<'_> {
        Transactions(self)
    }
}

impl Transactions<'_> {
    /// Begins a transactional write. In transaction version 2, each transaction has an epoch of its
    /// own, and a producer that is new here must start at sequence 0.
    pub fn guard(
        &self,
        (id, epoch): (ProducerId, ProducerEpoch),
        sequence: Option<Sequence>,
        is_version_2: bool,
    ) -> Result<TxnGuard, Error> {
        let mut inner = self.0.lock();
        inner.check_leader(LeaderEpoch::NONE)?;
        let leader_epoch = inner.replica.leader_epoch();
        let log = inner.log.as_mut().ok_or(Error::NotLeader)?;
        if let Some(sequence) = sequence {
            log.producer_state_mut().note_batch_awaiting_verification(id, epoch, sequence);
        }
        let log_end = log.log_end_offset();
        let is_open = log.producer_state().is_in_transaction(id, epoch);
        let sender = None;
        Ok(TxnGuard {
            id,
            epoch,
            sequence,
            is_version_2,
            leader_epoch,
            log_end,
            is_open,
            trusts_opening: false,
            sender,
        })
    }

    /// Rejects a write that may be late, although the coordinator has verified it. Such a write may
    /// belong to an earlier transaction. If it is an offset commit, it may also overwrite the
    /// offset of a later one. `has_same_contents` compares the write with a stored batch.
    pub fn screen(
        &self,
        guard: &mut TxnGuard,
        connection: &Connection,
        has_same_contents: &dyn Fn(&Bytes) -> bool,
    ) -> Result<(), LateRequest> {
        // A batch of transaction version 2 needs no check, because its epoch and sequence order it.
        // Offset commits have no sequence, so they are checked in both versions.
        if guard.is_version_2 && guard.sequence.is_some() {
            return Ok(());
        }
        let inner = &mut *self.0.lock();
        // If the transaction or the leadership has changed since the guard was taken, the write
        // passes here, because the append will fail and report why.
        let is_same_transaction = inner.check_same_transaction(guard).is_ok();
        let Some(log) = inner.log.as_ref().filter(|_| is_same_transaction) else { return Ok(()) };
        let (id, epoch) = guard.producer();
        let opening = log
            .producer_state()
            .first_batch_after_abort(id, epoch)
            .filter(|_| !guard.trusts_opening);
        let last_transaction = match log.producer_state().may_have_aborted_last(id, epoch) {
            None => LastTransaction::Nothing,
            Some(_) if log.producer_state().is_in_transaction(id, epoch) => {
                LastTransaction::Open { opening: opening.map(|(sequence, _)| sequence) }
            }
            // In version 2 a marker bumps the epoch. The last marker thus has this epoch, but it
            // ended a transaction of an older epoch.
            Some(_) if guard.is_version_2 => LastTransaction::Nothing,
            Some(false) => LastTransaction::Committed,
            Some(true) => LastTransaction::Aborted {
                has_batches: log.producer_state().next_sequence(id, epoch).is_some(),
            },
        };
        // The *opening* is the transaction's first batch after an abort. It may be a late write of
        // the aborted transaction, which shows if this write has its sequence but other contents.
        // It is read from the log, because another leader may have appended it. If it cannot be
        // read, it counts as different, which at worst makes the producer abort a sound
        // transaction.
        let differs = || {
            let plan = opening.and_then(|(_, at)| log.read(at, log.log_end_offset(), 0, true).ok());
            let read = || plan?.execute_within(COMPARED_BYTES_MAX, ReadPlan::execute).ok()?.ok();
            spawn::in_place(|| read().filter(has_same_contents)).is_none()
        };
        let write = Write { sender: connection.sender(), sequence: guard.sequence };
        guard.sender = Some(write.sender);
        let result = inner.writers.check(
            (id, epoch),
            write,
            last_transaction,
            differs,
            self.0.clock.monotonic_ms(),
        );
        result.inspect_err(|reason| connection.reject(*reason))
    }

    /// Whether the guarded write may still be appended.
    pub fn check(&self, guard: &TxnGuard) -> Result<(), Error> {
        self.0.lock().check_guard(guard)
    }

    /// Appends a marker as the leader of `epoch`, or of any epoch if that is unknown.
    /// `is_current` gets the leader epoch under the lock, and can reject a delayed marker.
    pub fn append_marker(
        &self,
        marker: &Marker,
        epoch: LeaderEpoch,
        is_current: &dyn Fn(LeaderEpoch) -> bool,
    ) -> Result<Appended, Error> {
        // While the nodes' clocks disagree, the marker gets the earliest time that it can be now.
        // Retention goes by a segment's largest timestamp, so a marker from the future would keep
        // its segment for too long, whereas an early one makes no record expire sooner.
        let batch = marker.to_batch(self.0.clock.earliest());
        self.0.append_with(batch, Origin::Coordinator, |inner, batch| {
            let log = inner.leader_log(epoch)?;
            if !is_current(inner.replica.leader_epoch()) {
                return Err(Error::FencedEpoch);
            }
            if marker.bumps_epoch {
                log.producer_state()
                    .check_marker_bumps_epoch(marker.producer_id, marker.producer_epoch)?;
            }
            let was_open =
                log.producer_state().is_in_transaction(marker.producer_id, marker.producer_epoch);
            let result = inner.append(batch, Acks::All, Origin::Coordinator);
            if let (Ok(appended), Some(log), false) = (&result, &mut inner.log, marker.bumps_epoch)
            {
                log.producer_state_mut()
                    .note_unbumped_marker(marker.producer_id, appended.base_offset);
                if !marker.commit {
                    let producer = (marker.producer_id, marker.producer_epoch);
                    let moment = Moment::now();
                    inner.writers.note_abort(producer, moment, self.0.clock.monotonic_ms());
                    if !was_open {
                        inner.writers.note_missing_write(
                            producer,
                            moment,
                            self.0.clock.monotonic_ms(),
                        );
                    }
                }
            }
            result
        })
    }

    /// The producer and first offset of each transaction that has been open for longer than
    /// `age_ms`. Empty on a follower.
    pub fn older_than(&self, age_ms: i64) -> Vec<(ProducerId, Offset)> {
        let inner = self.0.lock();
        let log = inner.leader_log(LeaderEpoch::NONE);
        log.map(|log| log.producer_state().transactions_older_than(self.0.clock.earliest(), age_ms))
            .unwrap_or_default()
    }
}

impl Inner {
    pub(super) fn check_guard(&self, guard: &TxnGuard) -> Result<(), Error> {
        let log = self.check_same_transaction(guard)?;
        // If the producer has used a newer connection since `screen` passed this write, the write
        // may be late. It fails with a retriable error, and a retry goes through `screen` again.
        if guard.sender.is_some_and(|sender| self.writers.is_superseded(guard.producer(), sender)) {
            return Err(Error::NotLeader);
        }
        if let Some(sequence) = guard.sequence {
            log.producer_state().check_first_sequence(
                guard.id,
                guard.epoch,
                sequence,
                guard.is_version_2,
            )?;
        }
        Ok(())
    }

    /// The log, if the transaction is still the one that `guard` was taken in.
    fn check_same_transaction(&self, guard: &TxnGuard) -> Result<&Log, Error> {
        let log = self.leader_log(LeaderEpoch::NONE)?;
        // If the leader epoch has changed, another leader may have ended the transaction meanwhile.
        if self.replica.leader_epoch() != guard.leader_epoch {
            return Err(Error::NotLeader);
        }
        log.producer_state().check_transaction(guard.id, guard.epoch, guard.log_end)?;
        Ok(log)
    }
}
