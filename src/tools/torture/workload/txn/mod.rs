//! Transactions that send and read (Jepsen's `txn`), and commit offsets.
//!
//! Each slot is one transactional id, held by a succession of processes. Transactions commit, abort,
//! time out, or lose their producer to a crash or to fencing.
//!
//! Invariant: a transaction is recorded as failed only if it must never become visible.

mod counter;
mod process;

use super::World;
use super::driver::DELIVERY_MS_MAX;
use super::options::{RETRY_BACKOFF, producer_options};
use crate::history::Kind;
use counter::Counter;
use process::{Client, Outcome};
use purlin_client_core::producer::TransactionVersion;
use purlin_client_core::{Error, ProducerOptions, TransactionOptions, TransactionalProducer};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Transactional ids that are in use at one time.
pub(super) const SLOTS: u32 = 4;

/// The transaction timeout of the first slot. A transaction that this slot abandons blocks readers
/// for this long.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of the other slots, whose transactions outlast faults and a slow machine.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// The least time between two transactions that are left to time out.
const TIME_OUT_EVERY: Duration = Duration::from_secs(15);

/// How long the cluster may take to create its internal topics.
const WARM_UP_MAX: Duration = Duration::from_secs(30);

/// The state that outlives the processes of one transactional id.
struct Slot {
    world: Arc<World>,
    number: u32,
    /// A part of the transactional id. Raising it switches the slot to a new id, so that nobody
    /// fences the last producer of the old one.
    generation: u32,
    /// The group offset that the slot's transactions commit, from which their outcome can be read.
    counter: Counter,
    /// When a transaction may next be left to time out. Only the first slot does that.
    time_out_at: Option<Instant>,
}

/// Has the cluster create its internal topics before any fault. Fails if it has no transactions.
pub(super) async fn warm_up(world: &World) -> Result<(), Error> {
    let until = Instant::now() + WARM_UP_MAX;
    let attempt = || async {
        init(world, "first", TransactionVersion::V2, TIMEOUT).await?;
        Counter::new(world, 0).read(world, true).await
    };
    loop {
        match attempt().await {
            Err(error) if !error.is_retriable() => return Err(error),
            Err(_) if Instant::now() < until => tokio::time::sleep(RETRY_BACKOFF).await,
            // Running out of time is no error here. If the cluster stays unavailable, the run
            // reports that this workload got nothing done.
            _ => return Ok(()),
        }
    }
}

/// Starts a transactional producer whose id ends in `name`.
pub(super) async fn init(
    world: &World,
    name: &str,
    version_max: TransactionVersion,
    timeout: Duration,
) -> Result<TransactionalProducer, Error> {
    let mut options = TransactionOptions::new(format!("{}-txn-{name}", world.name));
    options.timeout_ms = timeout.as_millis() as u64;
    options.version_max = version_max;
    options.producer = ProducerOptions { linger_ms: 0, ..producer_options(DELIVERY_MS_MAX) };
    TransactionalProducer::init(world.cluster("torture-txn").await?, options).await
}

/// Runs one slot until the run is over.
pub(super) async fn run(world: Arc<World>, number: u32) {
    let mut slot = Slot {
        counter: Counter::new(&world, number),
        world,
        number,
        generation: 0,
        time_out_at: (number == 0).then(|| Instant::now() + TIME_OUT_EVERY / 2),
    };
    let mut in_doubt: Option<Outcome> = None;
    while !slot.world.is_over() {
        let Ok(client) = Client::start(&slot).await else {
            tokio::time::sleep(RETRY_BACKOFF).await;
            continue;
        };
        if let Some(outcome) = in_doubt.take() {
            slot.resolve(outcome).await;
        }
        in_doubt = client.run(&mut slot).await;
    }
    if let Some(outcome) = in_doubt {
        outcome.record(&slot);
    }
    // Ends a transaction that the last process left open. If that fails, its timeout does.
    let _ = slot.producer(TransactionVersion::V2).await;
}

impl Slot {
    /// A producer that fences the slot's earlier ones.
    async fn producer(&self, version: TransactionVersion) -> Result<TransactionalProducer, Error> {
        let timeout = if self.time_out_at.is_some() { TIMEOUT } else { LONG_TIMEOUT };
        init(&self.world, &format!("{}-{}", self.number, self.generation), version, timeout).await
    }

    /// Decides whether a commit with an unknown outcome took effect. As an application would, it
    /// reads the group offset that the transaction included. The transaction's producer must
    /// already be fenced. If records and offsets did not commit atomically, the checker then sees a
    /// lost write or an aborted read.
    async fn resolve(&mut self, mut outcome: Outcome) {
        if let Some(count) = outcome.count
            && let Ok(stored) = self.counter.read(&self.world, true).await
        {
            outcome.kind = if stored == Some(count) { Kind::Ok } else { Kind::Fail };
            outcome.error = outcome.error.map(|error| format!("decided by its offset: {error}"));
        }
        outcome.record(self);
    }
}
