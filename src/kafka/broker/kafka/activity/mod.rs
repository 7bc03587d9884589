//! What a node remembers of its clients' recent requests: who loads it, and what was slow. It is
//! always on, and kept in memory.
//!
//! ```text
//! connection: meter ─ trace ─┬─ partitions, topics, groups ─→ live ────┐ each second
//!          (one per request) ├─ its client's counters ──────→ clients ─┴→ history ─┐
//!                            ├─ its stages, if it was slow ─→ slowest ─────────────┴→ report
//!                            └─ its wait for the replicas ──→ suspects ─→ a finding
//! ```
//!
//! Invariants:
//! - All of it fits the pool `activity`, except that a connected client's entry is a part of its
//!   connection's memory.
//! - A produce or fetch that is not slow hashes no name, and takes no lock that all threads share.
//! - Times are milliseconds since the `Activity` was created. Only this module and `trace` read a
//!   clock.

mod clients;
mod counts;
mod history;
mod key;
mod live;
mod meter;
mod report;
mod slowest;
mod stages;
mod suspects;
mod trace;

pub(super) use counts::Counts;
pub(super) use meter::Meter;
pub(super) use report::{Reader, Report};
pub(super) use trace::Trace;

use clients::Clients;
use history::History;
use live::Live;
use purlin_admin_api::health::Finding;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{coalesced_timer, spawn};
use purlin_base::types::memory::{MemoryBudget, Pool};
use purlin_base::types::text::printable;
use purlin_metadata::Image;
use slowest::{Floors, Slow, Slowest};
use std::time::{Duration, Instant};
use suspects::Suspects;

/// How often the counters are moved into the history.
const TICK: Duration = Duration::from_secs(1);
/// With more rows than fit these bytes, a tick takes long enough to delay other tasks.
const INLINE_TICK_BYTES_MAX: usize = 1024 * 1024;

/// One node's recent load, clients and slow requests.
#[derive(Debug)]
pub struct Activity {
    origin: Instant,
    live: Live,
    clients: Mutex<Clients>,
    /// Its lock is taken before that of `clients`.
    history: Mutex<History>,
    slowest: Mutex<Slowest>,
    floors: Floors,
    suspects: Mutex<Suspects>,
}

impl Default for Activity {
    fn default() -> Self {
        Self::new(MemoryBudget::default())
    }
}

impl Activity {
    pub fn new(budget: MemoryBudget) -> Self {
        let eighth = budget.share(Pool::ACTIVITY) / 8;
        Self {
            origin: Instant::now(),
            live: Live::new(2 * eighth),
            clients: Mutex::new(Clients::new(eighth)),
            history: Mutex::new(History::new(4 * eighth)),
            slowest: Mutex::new(Slowest::new(eighth)),
            floors: Floors::default(),
            suspects: Mutex::default(),
        }
    }

    /// The bytes that are in use in the pool `activity`.
    pub fn bytes(&self) -> usize {
        let history = self.history.lock().bytes();
        let clients = self.clients.lock().departed_bytes();
        let slowest = self.slowest.lock().bytes();
        history + clients + slowest + self.live.bytes()
    }

    /// The finding `replica_slow`, if one replica keeps delaying the writes that this node leads.
    pub fn finding(&self) -> Option<Finding> {
        self.suspects.lock().finding(self.now_ms())
    }

    /// Keeps the history, and logs slow requests. It never returns.
    pub(super) async fn run(&self, metadata: &purlin_metadata::Handle) {
        let mut ticks = coalesced_timer::interval(TICK);
        loop {
            ticks.tick().await;
            let image = metadata.image();
            let is_large = self.bytes() > INLINE_TICK_BYTES_MAX;
            spawn::in_place_if(is_large, || drop(self.collect(&image)));
            let now_ms = self.now_ms();
            let epochs = image.brokers().map(|broker| (broker.id, broker.epoch));
            self.suspects.lock().note_registrations(now_ms, epochs);
            let due = self.slowest.lock().tick(now_ms);
            if let Some(request) = due {
                log(&request, &image);
            }
        }
    }

    /// Moves all counters into the history, and returns the history as it is then.
    fn collect(&self, image: &Image) -> History {
        let mut history = self.history.lock();
        let now_ms = self.now_ms();
        let mut rows = self.live.take(image);
        self.clients.lock().collect(now_ms, &mut rows);
        history.push(now_ms, rows);
        history.clone()
    }

    fn now_ms(&self) -> u64 {
        self.ms_at(Instant::now())
    }

    fn ms_at(&self, time: Instant) -> u64 {
        time.saturating_duration_since(self.origin).as_millis() as u64
    }
}

fn log(request: &Slow, image: &Image) {
    let partition = request
        .partition
        .and_then(|id| Some(format!("{}-{}", image.topic_by_id(id.topic_id)?.name, id.partition)));
    let client = &request.client;
    purlin_base::info!(
        api = request.api.name(),
        total_ms = request.stages.total().as_millis() as u64,
        stages = %request.stages,
        waited_for = request.waited_for.map(|replica| replica.to_string()),
        partition,
        client_id = client.client_id.as_deref().map(printable),
        user = printable(&client.user),
        host = client.host.as_str(),
        error = request.error.map(|code| code.name()),
        "slow request; `purlin cluster slow` lists the others"
    );
}

#[cfg(test)]
mod tests;
