//! The transaction state machine for one partition of `__transaction_state` (KIP-98, KIP-360,
//! KIP-890).
//!
//! ```text
//! Empty, Complete* ─add→ Ongoing ─end, time-out, init→ Prepare* ─markers replicated→ Complete*
//! ```
//!
//! The machine is pure. Its state for one partition is a *shard*, and a *step* is its handling of
//! one request or of the timers that are due. A step changes the state at once; the runtime holds
//! back responses and markers until the step's records are committed.
//!
//! Invariants:
//! - A `Prepare*` record is the decision. That transactional id then does not change until the
//!   markers are written, and every load of the shard sends the markers again.
//! - A partition is recorded before any batch of the transaction is appended to it.
//! - No producer is given epoch 32767, so one more bump is always possible for fencing.
//!
//! The state machine never reads a clock, draws a random number, waits, or does I/O.

mod api;
mod connections;
pub mod record;
#[cfg(test)]
mod tests;
mod transitions;

pub use api::Filter;
pub use api::Operation;
pub use api::Producer;
pub use api::Response;
pub(crate) use api::{Completion, Request};

use super::machine::{Access, Entry, Machine, Now, Output, ReplayError, Ticket, Topics};
use crate::limits::GROUP_STEP_BYTES;
use crate::limits::txn::{PARTITIONS_MAX, SHARD_BYTES_MAX};
use connections::Connections;
use purlin_base::protocol::Str;
use purlin_base::types::TimestampMs;
use purlin_base::types::mutant::Mutant;
use purlin_metadata::state;
use purlin_metadata::state::configs::defaults;
use purlin_replication::partition::late::Moment;
use purlin_settings::broker::{TRANSACTION_MAX_TIMEOUT_MS, TRANSACTIONAL_ID_EXPIRATION_MS};
use purlin_settings::{ReadOnly, SingleLayer, Source};
use record::{Record, State, Transaction};
use std::collections::{BTreeMap, BTreeSet};

/// Time-outs and expiries handled in one step, and so written in one batch.
const TIMERS_PER_STEP_MAX: usize = 256;
/// The longest time until an id is checked again, if its expiry timer fired but it could not be
/// deleted yet.
const EXPIRY_RECHECK_MS: i64 = 60_000;

/// Kafka's name for the topic of transaction states.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// Settings and bounds of a shard.
#[derive(Debug, Clone, Copy)]
pub(super) struct Config {
    /// `transaction.max.timeout.ms`.
    pub(super) timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`.
    pub(super) expiration_ms: i64,
    /// The most partitions in one transaction.
    pub(super) partitions_max: usize,
    /// The shard's estimated memory at which new transactional ids are rejected.
    pub(super) bytes_max: usize,
}

impl Config {
    pub(super) fn of(node: &dyn Source<ReadOnly>) -> Self {
        Self {
            timeout_ms_max: TRANSACTION_MAX_TIMEOUT_MS.get(node),
            expiration_ms: TRANSACTIONAL_ID_EXPIRATION_MS.get(node),
            partitions_max: PARTITIONS_MAX,
            bytes_max: SHARD_BYTES_MAX,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self::of(&SingleLayer(None))
    }
}

/// The transactional ids of one shard.
#[derive(Debug)]
pub(super) struct TxnShard {
    config: Config,
    ids: BTreeMap<Str, TxnEntry>,
    /// Time-outs and expiries, on the monotonic clock.
    timers: BTreeSet<(i64, Str)>,
    /// Estimated memory.
    bytes: usize,
    /// The largest `transactional.id.expiration.ms` of any node. No id expires sooner. It is `None`
    /// while the wall clock is not trusted, and then no id expires.
    expiration_ms_min: Option<i64>,
    /// The earliest that the true current time can be. A load computes the ages of transactions
    /// from this, because a wall clock that is ahead would make them time out early.
    earliest: Option<TimestampMs>,
    /// When this node began to coordinate.
    since: Moment,
}

#[derive(Debug)]
struct TxnEntry {
    /// The state in the id's latest record.
    stored: Transaction,
    /// When the transaction times out or the unused id expires, on the monotonic clock.
    due_ms: Option<i64>,
    /// When this shard wrote or loaded it, on the monotonic clock.
    touched_ms: i64,
    /// What is known of the producer's connections, by which delayed requests are refused.
    connections: Connections,
}

/// The time and the output of one step. `bytes` is the size of the records in that output.
struct Step {
    now: Now,
    output: Output<TxnShard>,
    bytes: usize,
}

impl Step {
    fn new(now: Now) -> Self {
        Self { now, output: Output::default(), bytes: 0 }
    }
}

/// Estimates the memory of an id and its transaction.
fn estimate_bytes(id: &str, transaction: &Transaction) -> usize {
    let partitions = transaction.partitions.iter().map(|name| 48 + name.topic.as_str().len());
    288 + id.len() + partitions.sum::<usize>()
}

impl TxnShard {
    /// Whether the shard is nearly full, or `None` if it has the id already.
    pub(super) fn is_nearly_full_for_new_id(&self, id: &str) -> Option<bool> {
        (!self.ids.contains_key(id)).then_some(self.bytes > self.config.bytes_max / 4 * 3)
    }

    /// Estimates the memory of an id and its transaction.
    pub(super) fn id_bytes(&self, id: &str) -> Option<usize> {
        self.ids.get(id).map(|txn_entry| estimate_bytes(id, &txn_entry.stored))
    }

    pub(super) fn new(config: Config, since: Moment) -> Self {
        let (ids, timers) = Default::default();
        Self { config, ids, timers, bytes: 0, expiration_ms_min: Some(0), earliest: None, since }
    }

    /// The number of transactions that are ongoing or wait for their markers.
    pub(super) fn open_count(&self) -> usize {
        let states = self.ids.values().map(|txn_entry| txn_entry.stored.state);
        states.filter(|state| *state == State::Ongoing || state.is_prepared()).count()
    }

    fn get(&self, id: &str) -> Option<&Transaction> {
        self.ids.get(id).map(|txn_entry| &txn_entry.stored)
    }

    fn apply(&mut self, Record { id, value }: Record) {
        let mut connections = Connections::default();
        if let Some(old) = self.ids.remove(&id) {
            connections = old.connections;
            if value.as_ref().is_none_or(|new| new.producer() != old.stored.producer()) {
                connections.begin_epoch();
            }
            self.bytes -= estimate_bytes(&id, &old.stored);
            if let Some(due_ms) = old.due_ms {
                self.timers.remove(&(due_ms, id.clone()));
            }
        }
        if let Some(stored) = value {
            self.bytes += estimate_bytes(&id, &stored);
            self.ids.insert(id, TxnEntry { stored, due_ms: None, touched_ms: 0, connections });
        }
    }

    /// Stores a new state of `id`, or deletes the id.
    fn write(&mut self, step: &mut Step, id: &Str, value: Option<Transaction>) {
        let now_ms = step.now.monotonic_ms;
        let value = value.map(|value| Transaction { updated: step.now.time, ..value });
        // The id is detached, so that it does not keep its request's frame alive.
        let record = Record { id: id.detach(), value };
        let encoded = record.encode();
        step.bytes += encoded.key.len() + encoded.value.as_ref().map_or(0, |value| value.len());
        step.output.records.push(encoded);
        let open =
            self.ids.get(id.as_str()).filter(|txn_entry| txn_entry.stored.state == State::Ongoing);
        let timeout_at_ms = open.and_then(|txn_entry| txn_entry.due_ms);
        self.apply(record);
        self.schedule(step, id, |stored, limit_ms| match timeout_at_ms {
            Some(due_ms) if stored.state == State::Ongoing => due_ms - now_ms,
            _ => limit_ms,
        });
    }

    /// Schedules the next event for `id`. A prepared transaction gets its markers, an ongoing one a
    /// time-out timer, and any other an expiry timer. `left_ms` is given the full time-out or
    /// expiration, and returns how much of it remains.
    fn schedule(&mut self, step: &mut Step, id: &str, left_ms: impl Fn(&Transaction, i64) -> i64) {
        let Some((id, TxnEntry { stored, .. })) = self.ids.get_key_value(id) else { return };
        let id = id.clone();
        if stored.state.is_prepared() {
            return step.output.effects.push(Completion {
                id,
                producer: Producer { id: stored.producer_id, epoch: stored.epoch },
                commit: stored.state == State::PrepareCommit,
                bumps_epoch: stored.version >= transitions::TRANSACTION_VERSION_2,
                partitions: stored.partitions.iter().cloned().collect(),
                exceeded_timeout_ms: None,
            });
        }
        let limit_ms = match stored.state {
            State::Ongoing => i64::from(stored.timeout_ms),
            _ => self.config.expiration_ms,
        };
        let due_ms = step.now.monotonic_ms.saturating_add(left_ms(stored, limit_ms));
        if let Some(txn_entry) = self.ids.get_mut(&id) {
            (txn_entry.due_ms, txn_entry.touched_ms) = (Some(due_ms), step.now.monotonic_ms);
        }
        self.timers.insert((due_ms, id));
    }

    /// Aborts a transaction that has outlasted its timeout.
    fn time_out(&mut self, step: &mut Step, id: &Str, open: Transaction) {
        let timeout_ms = open.timeout_ms;
        self.fence(step, id, open, true);
        if let Some(abort) = step.output.effects.last_mut() {
            abort.exceeded_timeout_ms = Some(timeout_ms);
        }
    }

    /// Deletes an unused id whose timer has fired, or sets the timer again. The timer may have
    /// fired too early. It was computed from this node's `transactional.id.expiration.ms`, while
    /// another node may have a longer one, and from this node's wall clock, which may have been
    /// ahead.
    fn expire(&mut self, step: &mut Step, (due_ms, id): (i64, Str)) {
        self.timers.remove(&(due_ms, id.clone()));
        let Some(txn_entry) = self.ids.get_mut(&id) else { return };
        let Now { monotonic_ms, time } = step.now;
        let unused_ms =
            time.since(txn_entry.stored.updated).0.max(monotonic_ms - txn_entry.touched_ms);
        let local_expiration_ms = self.config.expiration_ms;
        let left_ms = self
            .expiration_ms_min
            .map_or(local_expiration_ms, |ms| ms.max(local_expiration_ms) - unused_ms);
        if left_ms <= 0 {
            return self.write(step, &id, None);
        }
        let due_ms = monotonic_ms.saturating_add(left_ms.min(EXPIRY_RECHECK_MS));
        txn_entry.due_ms = Some(due_ms);
        self.timers.insert((due_ms, id));
    }

    fn list(&self, now: Now, filter: &Filter) -> Response {
        let Filter { states, producer_ids, older_than_ms } = filter;
        let matching = self.ids.iter().filter(|(_, TxnEntry { stored, .. })| {
            states.as_ref().is_none_or(|states| states.contains(&stored.state))
                && (producer_ids.is_empty() || producer_ids.contains(&stored.producer_id))
                && older_than_ms.is_none_or(|ms| now.time.0.saturating_sub(stored.started.0) > ms)
        });
        let row = |(id, txn_entry): (&Str, &TxnEntry)| {
            (id.clone(), txn_entry.stored.producer_id, txn_entry.stored.state)
        };
        Response::Listed(matching.map(row).collect())
    }

    /// Injects the failover bugs of the active `Mutant`, if any, for tests to detect.
    fn inject_load_bugs(&mut self, step: &mut Step, id: &Str) {
        let Some(open) = self.get(id).filter(|stored| stored.state == State::Ongoing) else {
            return;
        };
        if Mutant::FailoverAbortsSilently.is_active() {
            let aborted = Transaction { state: State::PrepareAbort, version: 0, ..open.clone() };
            self.write(step, id, Some(aborted));
        } else if Mutant::FailoverForgetsPartitions.is_active() {
            self.write(step, id, Some(Transaction { partitions: BTreeSet::new(), ..open.clone() }));
        }
    }
}

impl Machine for TxnShard {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    type Request = Request;
    type Response = Response;
    type Effect = Completion;

    fn replay(&mut self, entry: Entry) -> Result<(), ReplayError> {
        if let Entry::Record { key, value, .. } = entry
            && let Some(record) = Record::decode(key, value)?
        {
            self.apply(record);
        }
        Ok(())
    }

    fn limit_ages(&mut self, earliest: Option<TimestampMs>) {
        self.earliest = earliest;
    }

    fn loaded(&mut self, now: Now, _: &dyn Topics) -> Output<Self> {
        let mut step = Step::new(now);
        let earliest = self.earliest;
        let left_ms = |stored: &Transaction, limit_ms: i64| {
            let since =
                if stored.state == State::Ongoing { stored.started } else { stored.updated };
            // A negative age counts as 0, because the previous coordinator's clock may have been
            // ahead of this node's.
            let age_ms = earliest.map_or(0, |time| time.0.saturating_sub(since.0).max(0));
            limit_ms.saturating_sub(age_ms)
        };
        for txn_entry in self.ids.values_mut() {
            txn_entry.connections = Connections::after_failover(self.since);
        }
        for id in self.ids.keys().cloned().collect::<Vec<_>>() {
            self.schedule(&mut step, &id, left_ms);
            self.inject_load_bugs(&mut step, &id);
        }
        step.output
    }

    fn handle(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        ticket: Ticket,
        request: Request,
    ) -> Output<Self> {
        let mut step = Step::new(now);
        let response = match request {
            Request::Id { id, operation, fresh, sender } => {
                let txn_entry = self.ids.get_mut(&id).zip(sender);
                let screened = txn_entry.map_or(Ok(()), |(txn_entry, sender)| {
                    txn_entry.connections.screen(&txn_entry.stored, &operation, sender)
                });
                let is_init = matches!(operation, Operation::Init { .. });
                let response = match screened {
                    Ok(()) => self.operate(&mut step, topics, &id, operation, fresh),
                    Err(why) => Ok(Response::Late(why)),
                };
                if let (true, Ok(Response::Done(_)), Some((txn_entry, sender))) =
                    (is_init, &response, self.ids.get_mut(&id).zip(sender))
                {
                    txn_entry.connections.record_init(sender);
                }
                response.unwrap_or_else(Response::Failed)
            }
            Request::List(filter) => self.list(now, &filter),
            Request::MarkersWritten(id) => {
                self.complete(&mut step, &id);
                return step.output;
            }
        };
        step.output.responses.push((ticket, response));
        step.output
    }

    fn tick(&mut self, now: Now, _: &dyn Topics) -> Output<Self> {
        let mut step = Step::new(now);
        for _ in 0..TIMERS_PER_STEP_MAX {
            let due = self.timers.first().filter(|(due_ms, _)| *due_ms <= now.monotonic_ms);
            let due = due.filter(|_| step.bytes < GROUP_STEP_BYTES);
            let Some((due_ms, id)) = due.cloned() else { break };
            match self.get(&id).filter(|stored| stored.state == State::Ongoing).cloned() {
                Some(open) => self.time_out(&mut step, &id, open),
                None => self.expire(&mut step, (due_ms, id)),
            }
        }
        step.output
    }

    fn due_at_ms(&self) -> Option<i64> {
        self.timers.first().map(|(due_ms, _)| *due_ms)
    }

    fn limit_expiry(&mut self, cluster: &state::State, is_clock_trusted: bool) {
        let longest = || defaults::largest_published(cluster, TRANSACTIONAL_ID_EXPIRATION_MS);
        self.expiration_ms_min = is_clock_trusted.then(longest);
    }

    fn memory_bytes(&self) -> usize {
        self.bytes
    }

    fn access(request: &Request) -> Access {
        let is_read = matches!(
            request,
            Request::List(_)
                | Request::Id { operation: Operation::Verify { .. } | Operation::Describe, .. }
        );
        // Every response needs proof that this node still leads. A deposed coordinator's state may
        // be stale. If it wrongly told a producer that it is fenced, Flink's `KafkaCommitter`
        // would log the error and never retry the commit, so the open transaction would time out
        // with its records. If it confirmed that a partition is in a transaction that has since
        // ended, the partition's leader would append a batch that no marker ever ends.
        Access { is_read, must_be_current: true }
    }
}
