//! The torture workload `queue`. Its processes (simulated clients) send records in bursts and read
//! partitions of their choice, like Jepsen's `send`, `poll`, `assign` and `crash`. A key is the
//! number of a partition in the run's history.

use super::driver::{ClientError, InFlight, Reader, Seen, Sender};
use super::options::RETRY_BACKOFF;
use super::{Workload, World};
use crate::history::{Action, Assign, Key, Kind, Process, Step, Value};
use purlin_base::env::rng::Seeded;
use purlin_client_core::consumer::{Batch, Isolation};
use purlin_client_core::{ConsumerOptions, Error, StartAt};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The most records in one operation, unless the rate needs more. They are in flight together,
/// which exposes bugs in retries.
const BURST_MAX: u64 = 8;

/// How many bursts a process sends per second at high rates. It reads between them.
const BURSTS_PER_SECOND: u64 = 20;

/// The most bursts that a process sends in a row before it reads, even if it is behind its rate.
const SENDS_IN_A_ROW_MAX: u32 = 5;

/// How long a process that is behind its rate waits for records.
const POLL_MIN: Duration = Duration::from_millis(5);

/// How long a process waits for records.
const POLL_MAX: Duration = Duration::from_millis(300);

/// How far behind its rate a process may be and still catch up.
const CATCH_UP_MAX: Duration = Duration::from_millis(200);

/// A read stops once it has this many records.
const POLL_RECORDS_MAX: usize = 2_000;

/// The length to which values are padded, so that segments fill sooner.
const VALUE_BYTES: usize = 100;

/// One process with its clients.
struct Client {
    /// The state that all workloads of the run share.
    world: Arc<World>,
    process: Process,
    rng: Seeded,
    sender: Sender,
    reader: Reader,
}

/// Runs one process after another until the run is over.
pub(super) async fn run(world: Arc<World>) {
    while !world.is_over() {
        let process = world.new_process();
        match Client::start(world.clone(), process).await {
            Ok(client) => client.run().await,
            // The client did not start, so there is nothing to record.
            Err(_) => tokio::time::sleep(RETRY_BACKOFF).await,
        }
    }
}

impl Client {
    async fn start(world: Arc<World>, process: Process) -> Result<Self, ClientError> {
        let sender = Sender::start(&world).await?;
        let reader = Reader::new(&world)?;
        Ok(Self { rng: world.new_rng(process), world, process, sender, reader })
    }

    async fn run(mut self) {
        // Each process sends an equal share of the rate.
        let per_second = (self.world.load.rate / u64::from(self.world.load.clients).max(1)).max(1);
        let burst_max = BURST_MAX.max(2 * per_second / BURSTS_PER_SECOND);
        let mut send_at = Instant::now();
        let mut sends_in_a_row = 0;
        self.assign().await;
        while !self.world.is_over() {
            match self.rng.below(300) {
                0 => {
                    self.record_entry(Kind::Invoke, Action::Crash, None);
                    return;
                }
                1..=4 => self.assign().await,
                _ => {
                    let time_to_next_send = send_at.saturating_duration_since(Instant::now());
                    if time_to_next_send.is_zero() && sends_in_a_row < SENDS_IN_A_ROW_MAX {
                        sends_in_a_row += 1;
                        let count = self.send(burst_max).await;
                        let due = send_at + Duration::from_micros(1_000_000 * count / per_second);
                        // If a fault has blocked its sends, the process makes up for at most
                        // `CATCH_UP_MAX` of the lost time.
                        send_at = due.max(Instant::now() - CATCH_UP_MAX);
                    } else {
                        sends_in_a_row = 0;
                        self.poll(time_to_next_send.clamp(POLL_MIN, POLL_MAX)).await;
                    }
                }
            }
        }
    }

    fn record_entry(&self, kind: Kind, action: Action, error: Option<String>) {
        self.world.recorder.record_entry(self.process, kind, action, error);
    }

    /// Assigns a new random set of keys, usually starting near their ends.
    async fn assign(&mut self) {
        let start = if self.rng.chance(10) { StartAt::Earliest } else { StartAt::Tail(500) };
        let keys = self.world.keys().into_iter();
        let keys: Vec<Key> = keys.filter(|_| self.rng.chance(50)).collect();
        let from_start = start == StartAt::Earliest;
        // The history's checker expects a reader to continue where it was in each key that it
        // keeps. This reader starts anew in all keys, so an empty assignment is recorded first.
        let empty_assignment = Action::Assign(Assign { keys: Vec::new(), from_start: false });
        self.world.recorder.record_completed(self.process, empty_assignment);
        let action = Action::Assign(Assign { keys: keys.clone(), from_start });
        self.record_entry(Kind::Invoke, action.clone(), None);
        let error = self.reader.assign(&self.world, &keys, start).await.err();
        self.world.recorder.end(self.process, action, error);
    }

    /// Sends a burst of records, and returns their number.
    async fn send(&mut self, burst_max: u64) -> u64 {
        let all = self.world.keys().len() as u64;
        // A burst uses at most two keys, so that several records of one key are in flight together.
        let chosen_keys = [self.rng.below(all), self.rng.below(all)];
        let count = 1 + self.rng.below(burst_max);
        let records: Vec<(Key, Value)> = (0..count)
            .map(|_| {
                let pick = usize::from(self.rng.chance(50));
                let key = Key(u32::try_from(chosen_keys[pick]).unwrap_or_default());
                (key, self.world.next_value(key))
            })
            .collect();
        if send(&self.world, self.process, &self.sender, records).await {
            self.world.mark_succeeded(Workload::Queue);
        }
        count
    }

    /// Reads the available records, and waits up to `timeout` for the first.
    async fn poll(&mut self, timeout: Duration) {
        self.record_entry(Kind::Invoke, Action::Steps(vec![Step::Poll(Seen::new())]), None);
        let mut seen = Seen::new();
        let mut error = None;
        let mut left = POLL_RECORDS_MAX;
        while left > 0 && (seen.is_empty() || self.reader.has_ready()) {
            match self.reader.read(&self.world, timeout, &mut seen).await {
                Ok(0) => break,
                Ok(count) => left = left.saturating_sub(count),
                Err(why) => {
                    error = Some(why);
                    break;
                }
            }
        }
        let has_failed = error.is_some();
        self.world.recorder.end(self.process, Action::Steps(vec![Step::Poll(seen)]), error);
        if has_failed {
            // The reader gets a new assignment, because the error may have lost its position.
            self.assign().await;
        }
    }
}

/// The consumer options that the readers share.
pub(super) fn consumer_options() -> ConsumerOptions {
    ConsumerOptions {
        isolation: Isolation::ReadCommitted,
        fetch_wait_ms_max: 200,
        patience_ms: 5_000,
        ..ConsumerOptions::default()
    }
}

/// Sends a burst, and notes in the history which of its records were acknowledged. The other
/// records may or may not be stored. The burst counts as a definite failure only if `sender`
/// refused to queue every record. Returns whether any record was acknowledged.
pub(super) async fn send(
    world: &World,
    process: Process,
    sender: &Sender,
    records: Vec<(Key, Value)>,
) -> bool {
    let step = |(key, value): &(Key, Value)| Step::Send { key: *key, value: *value, offset: None };
    let steps: Vec<Step> = records.iter().map(step).collect();
    world.recorder.record_entry(process, Kind::Invoke, Action::Steps(steps.clone()), None);
    let mut in_flight: Vec<((Key, Value), InFlight)> = Vec::new();
    let mut error: Option<ClientError> = None;
    for (key, value) in records {
        let (topic, partition) = world.topic_partition(key);
        match sender.send(topic, partition, format!("{value:<VALUE_BYTES$}")).await {
            Ok(delivery) => in_flight.push(((key, value), delivery)),
            Err(why) => error = Some(why),
        }
    }
    let was_any_sent = !in_flight.is_empty();
    let mut stored = Vec::new();
    for ((key, value), delivery) in in_flight {
        match delivery.wait().await {
            Ok(offset) => stored.push(Step::Send { key, value, offset }),
            Err(why) => error = Some(why),
        }
    }
    let (kind, steps) = match (stored.is_empty(), was_any_sent) {
        (false, _) => (Kind::Ok, stored),
        (true, true) => (Kind::Info, steps),
        (true, false) => (Kind::Fail, steps),
    };
    world.recorder.record_entry(process, kind, Action::Steps(steps), error);
    kind == Kind::Ok
}

/// Adds the records of a batch to `seen`, and returns their number.
pub(super) fn append_records(world: &World, batch: Batch, seen: &mut Seen) -> Result<usize, Error> {
    let (topic, partition) = batch.place();
    let Some(key) = world.key(&topic, partition) else { return Ok(0) };
    let rows = seen.entry(key).or_default();
    let before = rows.len();
    for record in batch {
        let record = record?;
        rows.push((record.offset.0, value_of(record.value.as_deref())));
    }
    Ok(rows.len() - before)
}

/// Parses a record's value as the number that its writer sent.
pub(super) fn value_of(bytes: Option<&[u8]>) -> Value {
    let text = bytes.and_then(|bytes| std::str::from_utf8(bytes).ok());
    // Bytes that are not a number become 0. No client sends 0, so the checker reports them as a
    // record that nobody wrote.
    text.and_then(|text| text.trim_end().parse().ok()).unwrap_or_default()
}
