//! The transaction coordinator's state changes for one transactional id: InitProducerId, adding and
//! verifying partitions, EndTxn, fencing and completion.
//!
//! A `fresh` argument is an unused producer id. An operation that needs one and has none responds
//! with `NeedsProducerId`, and is repeated with one.
//!
//! A `step` collects the records that are appended together to the coordinator's log, and gives the
//! current time. `held` is the id and epoch that the caller of InitProducerId already has. A
//! `Mutant` is a deliberate bug that tests can switch on.

use super::record::{State, Transaction};
use super::{Operation, Producer, Response, Step, TxnShard};
use crate::machine::Topics;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{ProducerEpoch, ProducerId, TimestampMs, TopicPartition};
use std::collections::BTreeSet;

/// The transaction version in which every transaction ends with an epoch bump.
pub(super) const TRANSACTION_VERSION_2: i16 = 2;

/// The highest epoch that a producer is given.
const EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

type Outcome = Result<Response, ErrorCode>;

impl Transaction {
    pub(super) fn producer(&self) -> Producer {
        Producer { id: self.producer_id, epoch: self.epoch }
    }

    /// Whether `producer` is exactly one epoch bump behind the stored producer, including a bump
    /// that changed the producer id.
    fn is_one_bump_after(&self, producer: Producer) -> bool {
        if producer.id == self.producer_id {
            return producer.epoch.is_known()
                && producer.epoch.0.checked_add(1) == Some(self.epoch.0);
        }
        producer.id == self.previous_producer_id
            && producer.id != ProducerId::NONE
            && producer.epoch == EPOCH_MAX
            && self.epoch == ProducerEpoch::ZERO
    }

    fn check_current(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer.id != self.producer_id {
            return Err(ErrorCode::InvalidProducerIdMapping);
        }
        if producer.epoch != self.epoch || producer.epoch > EPOCH_MAX {
            return Err(ErrorCode::ProducerFenced);
        }
        Ok(())
    }

    /// Raises the epoch by one, and remembers the previous one so that a retry is recognised.
    fn bump_epoch(&mut self) {
        self.last_epoch = self.epoch;
        self.epoch = ProducerEpoch(self.epoch.0.saturating_add(1));
    }

    /// Continues under a new producer id, because the epochs are used up.
    fn rotate_producer_id(&mut self, fresh: ProducerId) {
        self.previous_producer_id = std::mem::replace(&mut self.producer_id, fresh);
        self.next_producer_id = ProducerId::NONE;
        self.epoch = ProducerEpoch::ZERO;
    }
}

impl TxnShard {
    /// Runs one operation on the transactional id `id`.
    pub(super) fn operate(
        &mut self,
        step: &mut Step,
        topics: &dyn Topics,
        id: &Str,
        operation: Operation,
        fresh: Option<ProducerId>,
    ) -> Outcome {
        match operation {
            Operation::Init { timeout_ms, held } => self.init(step, id, timeout_ms, held, fresh),
            Operation::Add { producer, partitions } => {
                self.add(step, topics, id, producer, partitions)
            }
            Operation::Verify { producer, mut partitions } => {
                let stored = self.state_if_writable(id, producer)?;
                partitions.retain(|partition| !stored.partitions.contains(partition));
                Ok(Response::Missing(partitions))
            }
            Operation::End { producer, commit, bumps_epoch } => {
                let stored = self.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)?.clone();
                if Mutant::FailoverAbortsSilently.is_active()
                    && stored.state == State::CompleteAbort
                    && stored.producer() == producer
                {
                    return Ok(Response::Done(producer));
                }
                match bumps_epoch {
                    true => self.end_v2(step, id, stored, producer, commit, fresh),
                    false => self.end_v1(step, id, stored, producer, commit),
                }
            }
            Operation::Describe => {
                let stored = self.get(id).ok_or(ErrorCode::TransactionalIdNotFound)?;
                Ok(Response::Described(stored.clone()))
            }
        }
    }

    fn init(
        &mut self,
        step: &mut Step,
        id: &Str,
        timeout_ms: i32,
        held: Option<Producer>,
        fresh: Option<ProducerId>,
    ) -> Outcome {
        if !(1..=self.config.timeout_ms_max).contains(&timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let Some(mut next) = self.get(id).cloned() else {
            return self.create(step, id, timeout_ms, fresh);
        };
        let is_retry =
            held.is_some_and(|held| next.is_one_bump_after(held) && held.epoch == next.last_epoch);
        if held.is_some_and(|held| held != next.producer() && !is_retry) {
            return Err(ErrorCode::ProducerFenced);
        }
        if next.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        if next.state == State::Ongoing {
            self.fence(step, id, next, held.is_some());
            return Err(ErrorCode::ConcurrentTransactions);
        }
        if !is_retry {
            next.bump_epoch();
        }
        if next.epoch > EPOCH_MAX {
            let Some(fresh) = fresh else { return Ok(Response::NeedsProducerId) };
            next.rotate_producer_id(fresh);
        }
        if held.is_none() {
            next.last_epoch = ProducerEpoch::NONE;
        }
        let producer = next.producer();
        let started = TimestampMs::NONE;
        self.write(
            step,
            id,
            Some(Transaction { timeout_ms, state: State::Empty, started, ..next }),
        );
        Ok(Response::Done(producer))
    }

    fn create(
        &mut self,
        step: &mut Step,
        id: &Str,
        timeout_ms: i32,
        fresh: Option<ProducerId>,
    ) -> Outcome {
        if self.bytes >= self.config.bytes_max {
            return Err(ErrorCode::PolicyViolation);
        }
        let Some(producer_id) = fresh else { return Ok(Response::NeedsProducerId) };
        let created = Transaction {
            producer_id,
            // The first epoch must be 0. To abort leftover transactions, Flink's Kafka sink calls
            // InitProducerId on consecutive transactional ids. It stops only at one that gets
            // epoch 0, which it takes to be unused.
            epoch: ProducerEpoch::ZERO,
            last_epoch: ProducerEpoch::NONE,
            previous_producer_id: ProducerId::NONE,
            next_producer_id: ProducerId::NONE,
            timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            updated: step.now.time,
            started: TimestampMs::NONE,
            version: 0,
        };
        let producer = created.producer();
        self.write(step, id, Some(created));
        Ok(Response::Done(producer))
    }

    /// Aborts an open transaction at the next epoch, which locks its producer out. If
    /// `may_recover`, that producer can claim the new epoch with InitProducerId.
    pub(super) fn fence(
        &mut self,
        step: &mut Step,
        id: &Str,
        open: Transaction,
        may_recover: bool,
    ) {
        let mut next =
            Transaction { state: State::PrepareAbort, version: TRANSACTION_VERSION_2, ..open };
        next.bump_epoch();
        if !may_recover {
            next.last_epoch = ProducerEpoch::NONE;
        }
        self.write(step, id, Some(next));
    }

    /// The id's state, if `producer` may write now.
    fn state_if_writable(&self, id: &str, producer: Producer) -> Result<&Transaction, ErrorCode> {
        let stored = self.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        // While markers are being written, a producer that uses `next_producer_id` gets a retriable
        // error instead of being fenced, because EndTxn has already handed out that id.
        if stored.next_producer_id != producer.id || !stored.state.is_prepared() {
            stored.check_current(producer)?;
        }
        if stored.state.is_prepared() {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        Ok(stored)
    }

    fn add(
        &mut self,
        step: &mut Step,
        topics: &dyn Topics,
        id: &Str,
        producer: Producer,
        mut partitions: Vec<TopicPartition>,
    ) -> Outcome {
        let stored = self.state_if_writable(id, producer)?;
        partitions.retain(|partition| !stored.partitions.contains(partition));
        if partitions.is_empty() {
            return Ok(Response::Done(producer));
        }
        // A partition that this node's metadata does not have yet is refused with a retriable
        // error, because this coordinator would take it for a deleted partition when the
        // transaction ends, and send it no marker.
        let exists = |name: &TopicPartition| {
            topics.by_name(name.topic.as_str()).is_some_and(|topic| topic.has(name.partition))
        };
        if !partitions.iter().all(exists) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let mut next = stored.clone();
        next.partitions.extend(partitions);
        if next.partitions.len() > self.config.partitions_max
            || self.bytes >= 2 * self.config.bytes_max
        {
            return Err(ErrorCode::PolicyViolation);
        }
        if next.state != State::Ongoing {
            next.state = State::Ongoing;
            next.started = step.now.time;
            // The producer has used its current epoch, so it has received the last bump. An
            // InitProducerId with the previous epoch must no longer count as a retry of that bump.
            next.last_epoch = ProducerEpoch::NONE;
        }
        self.write(step, id, Some(next));
        Ok(Response::Done(producer))
    }

    /// EndTxn before transaction version 2, which keeps the producer's epoch.
    fn end_v1(
        &mut self,
        step: &mut Step,
        id: &Str,
        stored: Transaction,
        producer: Producer,
        commit: bool,
    ) -> Outcome {
        stored.check_current(producer)?;
        match (stored.state, commit) {
            (State::Ongoing, _) => {
                let decided = Transaction { state: prepared_state(commit), version: 0, ..stored };
                self.write(step, id, Some(decided));
                Ok(Response::Done(producer))
            }
            _ => repeated_end_response(&stored, commit),
        }
    }

    /// EndTxn in transaction version 2, which bumps the producer's epoch.
    fn end_v2(
        &mut self,
        step: &mut Step,
        id: &Str,
        mut next: Transaction,
        producer: Producer,
        commit: bool,
        fresh: Option<ProducerId>,
    ) -> Outcome {
        if next.is_one_bump_after(producer) {
            if matches!(next.state, State::Empty | State::Ongoing) {
                return Err(ErrorCode::ProducerFenced);
            }
            repeated_end_response(&next, commit)?;
            // If the coordinator's own abort used up the last epoch, the producer has no new id
            // yet, so it gets one now.
            if next.epoch > EPOCH_MAX {
                let Some(fresh) = fresh else { return Ok(Response::NeedsProducerId) };
                next.rotate_producer_id(fresh);
                self.write(step, id, Some(next.clone()));
            }
            return Ok(Response::Done(next.producer()));
        }
        self.state_if_writable(id, producer)?;
        // Only a commit needs an open transaction. A producer may abort without knowing whether any
        // of its writes arrived.
        if commit && next.state != State::Ongoing {
            return Err(ErrorCode::InvalidTxnState);
        }
        if next.state != State::Ongoing {
            next.started = step.now.time;
        }
        next.bump_epoch();
        let mut successor = next.producer();
        if next.epoch > EPOCH_MAX {
            let Some(fresh) = fresh else { return Ok(Response::NeedsProducerId) };
            next.next_producer_id = fresh;
            successor = Producer { id: fresh, epoch: ProducerEpoch::ZERO };
        }
        self.write(
            step,
            id,
            Some(Transaction {
                state: prepared_state(commit),
                version: TRANSACTION_VERSION_2,
                ..next
            }),
        );
        Ok(Response::Done(successor))
    }

    /// Completes a decided transaction whose markers are replicated.
    pub(super) fn complete(&mut self, step: &mut Step, id: &Str) {
        let Some(stored) = self.get(id) else { return };
        let state = match stored.state {
            State::PrepareCommit => State::CompleteCommit,
            State::PrepareAbort => State::CompleteAbort,
            _ => return,
        };
        let mut next = Transaction { state, partitions: BTreeSet::new(), ..stored.clone() };
        if next.next_producer_id != ProducerId::NONE {
            next.rotate_producer_id(next.next_producer_id);
        }
        self.write(step, id, Some(next));
    }
}

fn prepared_state(commit: bool) -> State {
    if commit { State::PrepareCommit } else { State::PrepareAbort }
}

/// The response to an EndTxn for a transaction that has ended already.
fn repeated_end_response(stored: &Transaction, commit: bool) -> Outcome {
    match (stored.state, commit) {
        (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
            Ok(Response::Done(stored.producer()))
        }
        (State::PrepareCommit, true) | (State::PrepareAbort, false) => {
            Err(ErrorCode::ConcurrentTransactions)
        }
        _ => Err(ErrorCode::InvalidTxnState),
    }
}
