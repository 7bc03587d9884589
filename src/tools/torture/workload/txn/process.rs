//! One process of the `txn` workload: a transactional producer and a `read_committed` consumer.
//!
//! A process is a simulated client of the torture run. A slot is one transactional id, which a
//! succession of processes holds. Its counter is a group offset that some transactions raise by
//! one. A step is one send or read of a transaction. The history records each result as a `Kind`:
//! `Ok` if it took effect, `Fail` if it did not, and `Info` if that is unknown.

use super::{SLOTS, Slot, TIME_OUT_EVERY, TIMEOUT};
use crate::check::UNFENCED;
use crate::history::{Action, Assign, Key, Kind, Process, Step};
use crate::workload::World;
use crate::workload::applications::record;
use crate::workload::driver::Seen;
use crate::workload::queue::{append_records, consumer_options};
use purlin_base::env::rng::Seeded;
use purlin_base::types::Offset;
use purlin_client_core::producer::TransactionVersion;
use purlin_client_core::{Consumer, Error, StartAt, TransactionError, TransactionalProducer};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The most sends and reads after a transaction's first send.
const FURTHER_STEPS_MAX: u64 = 5;

/// How long a read waits for records.
const POLL_WAIT_MAX: Duration = Duration::from_millis(20);

/// A read stops once it has this many records.
const POLL_RECORDS_MAX: usize = 2_000;

/// `--rate` counts records. For pacing, each attempted transaction counts as this many.
const RECORDS_PER_TRANSACTION: u32 = 10;

/// How a transaction is meant to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Commit,
    Abort,
    /// The producer is dropped, and its successor aborts the transaction.
    Crash,
    /// The producer is dropped while it commits.
    CrashInCommit,
    /// A successor fences the producer, which carries on and tries to commit.
    Zombie,
    /// The producer commits after its timeout.
    Stall,
    /// The producer is dropped and has no successor: only the timeout ends the transaction.
    Abandon,
}

/// A transaction and its result.
pub(super) struct Outcome {
    process: Process,
    steps: Vec<Step>,
    pub(super) kind: Kind,
    pub(super) error: Option<String>,
    /// The counter value that it commits, if any.
    pub(super) count: Option<u64>,
}

impl Outcome {
    /// Writes the result to the history, and to the slot's counter.
    pub(super) fn record(self, slot: &Slot) {
        if let Some(count) = self.count {
            slot.counter.record(&slot.world, self.kind, count);
        }
        if self.kind == Kind::Ok {
            slot.world.has_committed.store(true, Ordering::Relaxed);
        }
        slot.world.recorder.record_entry(
            self.process,
            self.kind,
            Action::Txn(self.steps),
            self.error,
        );
    }
}

/// The producer and the consumer of one process.
pub(super) struct Client {
    world: Arc<World>,
    process: Process,
    rng: Seeded,
    producer: TransactionalProducer,
    consumer: Consumer,
    /// Whether the process ends after the current transaction.
    is_done: bool,
}

impl Client {
    pub(super) async fn start(slot: &Slot) -> Result<Self, Error> {
        let world = slot.world.clone();
        let process = world.new_process();
        let mut rng = world.new_rng(process);
        let version = if rng.chance(50) { TransactionVersion::V1 } else { TransactionVersion::V2 };
        let producer = slot.producer(version).await?;
        let mut consumer = Consumer::new(world.cluster("torture-txn").await?, consumer_options());
        for topic in world.topics() {
            // The consumer starts near the end of the log, because open transactions are there. A
            // consumer that lags could not catch a broker that serves uncommitted records.
            consumer.assign(&topic, &[], StartAt::Tail(50)).await?;
        }
        let assign = Action::Assign(Assign { keys: world.keys(), from_start: false });
        world.recorder.record_completed(process, assign);
        Ok(Self { world, process, rng, producer, consumer, is_done: false })
    }

    /// Runs transactions. If a commit is in doubt, it stops and returns that transaction, whose
    /// result is not yet in the history.
    pub(super) async fn run(mut self, slot: &mut Slot) -> Option<Outcome> {
        let rate = u32::try_from(self.world.load.rate).unwrap_or(u32::MAX).max(1);
        let period = Duration::from_secs(1) * SLOTS * RECORDS_PER_TRANSACTION / rate;
        while !self.is_done && !self.world.is_over() {
            let next = Instant::now() + period.min(TIMEOUT);
            self.producer.begin().await.ok()?;
            let outcome = self.transact(slot).await;
            if outcome.kind == Kind::Info {
                return Some(outcome);
            }
            if outcome.kind == Kind::Fail {
                self.rewind(&outcome.steps);
            }
            let has_count = outcome.count.is_some();
            outcome.record(slot);
            if has_count && !self.is_done {
                // The error is ignored, because `read` has already recorded it in the history.
                let _ = slot.counter.read(&self.world, true).await;
            }
            tokio::time::sleep_until(next.into()).await;
        }
        None
    }

    /// Runs one transaction with random steps and a random ending.
    async fn transact(&mut self, slot: &mut Slot) -> Outcome {
        let ending = self.pick_ending(slot);
        let steps = self.pick_steps(ending);
        self.world.recorder.record_entry(
            self.process,
            Kind::Invoke,
            Action::Txn(steps.clone()),
            None,
        );
        let mut outcome =
            Outcome { process: self.process, steps, kind: Kind::Fail, error: None, count: None };
        let result = match self.perform_steps(slot, ending, &mut outcome).await {
            Ok(()) => self.finish(slot, ending).await,
            Err(error) => Err(error),
        };
        (outcome.kind, outcome.error) = match result {
            Ok(Kind::Ok) => (Kind::Ok, None),
            Ok(kind) => (kind, Some(format!("on purpose: {ending:?}"))),
            Err(error) => {
                let kind = match &error {
                    TransactionError::Abortable(_) => {
                        self.abort().await;
                        Kind::Fail
                    }
                    TransactionError::Fenced(_) => {
                        self.is_done = true;
                        Kind::Fail
                    }
                    _ => Kind::Info,
                };
                (kind, Some(format!("meant to end as {ending:?}: {error}")))
            }
        };
        outcome
    }

    fn pick_ending(&mut self, slot: &mut Slot) -> Ending {
        if let Some(due) = slot.time_out_at.as_mut().filter(|due| **due <= Instant::now()) {
            *due = Instant::now() + TIME_OUT_EVERY;
            return if self.rng.chance(50) { Ending::Stall } else { Ending::Abandon };
        }
        match self.rng.below(100) {
            0 => Ending::Crash,
            1..=2 => Ending::CrashInCommit,
            3 => Ending::Zombie,
            4..20 => Ending::Abort,
            _ => Ending::Commit,
        }
    }

    fn pick_steps(&mut self, ending: Ending) -> Vec<Step> {
        let keys = self.world.keys().len() as u64;
        let more = self.rng.below(FURTHER_STEPS_MAX + 1).max(u64::from(ending == Ending::Zombie));
        let step = |index| {
            if index > 0 && self.rng.chance(40) {
                return Step::Poll(Seen::new());
            }
            let key = Key(u32::try_from(self.rng.below(keys)).unwrap_or_default());
            Step::Send { key, value: self.world.next_value(key), offset: None }
        };
        (0..=more).map(step).collect()
    }

    /// Does the steps one after the other, and fills in their results.
    async fn perform_steps(
        &mut self,
        slot: &mut Slot,
        ending: Ending,
        outcome: &mut Outcome,
    ) -> Result<(), TransactionError> {
        for (index, step) in outcome.steps.iter_mut().enumerate() {
            if ending == Ending::Zombie && index == 1 {
                self.is_done = true;
                let successor = slot.producer(self.producer.version()).await;
                successor.map_err(TransactionError::Abortable)?;
            }
            match step {
                Step::Send { key, value, offset } => {
                    let record = record(&self.world, *key, *value);
                    // The send is awaited, so that the record is in the log before the next read. A
                    // broker that wrongly serves uncommitted records is then caught. An error is
                    // ignored here, because the commit then fails too.
                    let stored = self.producer.send(record).await?.wait().await;
                    *offset = stored.ok().map(|stored| stored.offset.0).filter(|at| *at >= 0);
                }
                Step::Poll(seen) => {
                    if let Err(error) = self.poll(seen).await {
                        // The process ends, because the consumer may have lost its position.
                        self.is_done = true;
                        return Err(TransactionError::Abortable(error));
                    }
                }
            }
        }
        // A transaction that will be abandoned does not raise the counter. The slot goes on with a
        // new transactional id while that transaction is still open, so two open transactions would
        // be writing the same counter.
        if ending != Ending::Abandon && self.rng.chance(50) {
            let (count, offsets) = slot.counter.next(&self.world);
            outcome.count = Some(count);
            self.producer.send_offsets(&offsets).await?;
            if self.rng.chance(30) {
                // The error is ignored, because `read` has already recorded it in the history.
                let _ = slot.counter.read(&self.world, false).await;
            }
        }
        Ok(())
    }

    async fn poll(&mut self, seen: &mut Seen) -> Result<(), Error> {
        let mut count = 0;
        while count < POLL_RECORDS_MAX && (count == 0 || self.consumer.has_ready()) {
            let Ok(next) = timeout(POLL_WAIT_MAX, self.consumer.next()).await else { break };
            let Some(batch) = next? else { break };
            count += append_records(&self.world, batch, seen)?;
        }
        Ok(())
    }

    /// Ends the transaction as `ending` says.
    async fn finish(&mut self, slot: &mut Slot, ending: Ending) -> Result<Kind, TransactionError> {
        match ending {
            Ending::Commit => self.producer.commit().await.map(|()| Kind::Ok),
            Ending::Stall => {
                sleep(TIMEOUT + TIMEOUT / 2).await;
                self.producer.commit().await.map(|()| Kind::Ok)
            }
            Ending::Abort => {
                self.abort().await;
                Ok(Kind::Fail)
            }
            Ending::Crash | Ending::Abandon => {
                slot.generation += u32::from(ending == Ending::Abandon);
                self.is_done = true;
                Ok(Kind::Fail)
            }
            Ending::CrashInCommit => {
                // The commit is cancelled almost at once. By then its request has been sent, or
                // nearly so.
                let wait = Duration::from_millis(self.rng.below(3));
                match timeout(wait, self.producer.commit()).await {
                    Ok(result) => result.map(|()| Kind::Ok),
                    Err(_) => Ok(Kind::Info),
                }
            }
            Ending::Zombie => {
                if self.producer.commit().await.is_ok() {
                    let what = "the commit of a fenced producer was acknowledged";
                    self.world.recorder.fault(UNFENCED, what, true);
                }
                Ok(Kind::Fail)
            }
        }
    }

    async fn abort(&mut self) {
        self.is_done |= self.producer.abort().await.is_err();
    }

    /// Goes back to the first records that a failed transaction read.
    fn rewind(&mut self, steps: &[Step]) {
        for step in steps.iter().rev() {
            let Step::Poll(seen) = step else { continue };
            for (key, rows) in seen {
                let Some((offset, _)) = rows.first() else { continue };
                let (topic, partition) = self.world.topic_partition(*key);
                self.consumer.seek(&Arc::from(topic), partition, Offset(*offset));
            }
        }
    }
}
