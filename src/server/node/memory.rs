//! Watches the node's memory, and shows who holds it.
//!
//! Buffers and caches never exceed their shares. Stored state may, until half of the budget is
//! resident. From then on its largest holders cannot add to it.

use super::admin::Vitals;
use super::health::partitions::listing;
use super::maintenance::sleep;
use crate::env::shutdown::Shutdown;
use crate::env::{memory, spawn, usage};
use crate::limits::MEMORY_GROWTH_BYTES_MAX;
use crate::metrics::Page;
use crate::types::health::{Finding, Impact};
use crate::types::memory::Pool;
use crate::types::text::printable;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two returns of free pages to the system, unless memory is short.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// About what a log keeps for one producer.
const PRODUCER_BYTES: usize = 400;

/// Producers that every partition may have.
const PRODUCERS_MIN: usize = 1024;

/// A partition with too many producers forgets those that were idle this long. Clients give up
/// retrying after 2 to 5 minutes by default.
const PRODUCER_IDLE_MS: i64 = 15 * 60_000;

#[derive(Debug, Default)]
pub(super) struct State {
    /// The partitions that refuse new producers.
    crowded: Mutex<Vec<String>>,
}

impl State {
    fn crowded(&self) -> MutexGuard<'_, Vec<String>> {
        self.crowded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn resident_bytes() -> u64 {
    usage::of(None).map_or(0, |usage| usage.resident_bytes)
}

/// Runs until the shutdown.
pub(super) async fn watch(vitals: Arc<Vitals>, mut shutdown: Shutdown) {
    let half = vitals.reconciler.config.memory_budget().bytes() / 2;
    let (mut settled, mut trimmed, mut was_short) = (0, Instant::now(), false);
    // A burst may go on after its trim, by too little to start another.
    let mut was_growing = false;
    while sleep(CHECK_INTERVAL, &mut shutdown).await {
        let mut resident = resident_bytes();
        let has_grown = resident > settled + MEMORY_GROWTH_BYTES_MAX;
        let is_due = trimmed.elapsed() >= TRIM_INTERVAL;
        if (is_due && (has_grown || was_growing)) || (resident > half && (has_grown || is_due)) {
            spawn::blocking("memory", memory::give_back).await;
            resident = resident_bytes();
            (settled, trimmed, was_growing) = (resident, Instant::now(), has_grown);
        }
        settled = settled.min(resident);
        let is_short = resident > half;
        if std::mem::replace(&mut was_short, is_short) || is_short {
            let vitals = Arc::clone(&vitals);
            spawn::blocking("memory", move || limit_state(&vitals, is_short)).await;
        }
    }
}

fn coordinator_bytes(vitals: &Vitals) -> usize {
    vitals.coordinators.memory_bytes()
        + vitals.registry.get().map_or(0, |it| it.registry.memory_bytes())
}

fn limit_state(vitals: &Vitals, is_short: bool) {
    let budget = vitals.reconciler.config.memory_budget();
    let share = |pool| if is_short { budget.share(pool) } else { usize::MAX };
    vitals
        .coordinators
        .admission()
        .set_short(coordinator_bytes(vitals) > share(Pool::COORDINATORS));

    let partitions = vitals.reconciler.table.all();
    let counts = Vec::from_iter(partitions.iter().map(|it| it.producer_count()));
    let limit =
        fair_limit(counts.clone(), share(Pool::PRODUCERS) / PRODUCER_BYTES).max(PRODUCERS_MIN);
    vitals.reconciler.shared.limit_producers(limit);
    let mut crowded = Vec::new();
    for (partition, count) in partitions.iter().zip(counts).filter(|it| it.1 >= limit) {
        partition.forget_producers(PRODUCER_IDLE_MS);
        crowded.push(format!("{} ({count})", partition.topic_partition()));
    }
    *vitals.memory.crowded() = crowded;
}

/// The highest limit on each count that keeps their sum within `total`.
fn fair_limit(mut counts: Vec<usize>, mut total: usize) -> usize {
    counts.sort_unstable();
    for (place, count) in counts.iter().enumerate() {
        let even = total / (counts.len() - place);
        if *count > even {
            return even;
        }
        total -= count;
    }
    usize::MAX
}

fn heavy_owners(vitals: &Vitals) -> Vec<(String, usize, bool)> {
    vitals.coordinators.admission().heavy_owners(vitals.reconciler.clock.monotonic_ms())
}

pub(super) fn findings(vitals: &Vitals) -> impl Iterator<Item = Finding> + use<> {
    let owners = heavy_owners(vitals).into_iter().filter(|it| it.2).map(|it| printable(&it.0));
    let refused = [
        (
            "clients that may add no more groups, members, offsets, transactional ids or schemas",
            owners.collect(),
        ),
        ("partitions that take no more producers", vitals.memory.crowded().clone()),
    ];
    let next = "have the applications reuse them, delete unused ones, or raise purlin.memory.bytes";
    refused
        .into_iter()
        .filter_map(move |(what, items)| listing("memory_short", Impact::Notice, what, items, next))
}

/// Takes every partition's lock.
pub(super) fn metrics(out: &mut Page, vitals: &Vitals) {
    let (logs, budget) = (&vitals.reconciler, vitals.reconciler.config.memory_budget());
    let producers: usize = logs.table.all().iter().map(|it| it.producer_count()).sum();
    let (audit_bytes, is_compacting) = vitals.auditor.sessions.memory();
    let state = [
        (Pool::COORDINATORS, coordinator_bytes(vitals)),
        (Pool::PRODUCERS, producers * PRODUCER_BYTES),
        (Pool::AUDIT, audit_bytes),
    ];
    let derived = [vitals.pools.memory(), logs.shared.memory(), state]
        .concat()
        .into_iter()
        .chain(vitals.delivery.memory());
    let mut pools = Vec::from_iter(derived.map(|(pool, held)| (pool, held, budget.share(pool))));
    let keys = super::cleaner::keys_bytes_max(vitals);
    pools.push((Pool::COMPACTION, if is_compacting { keys } else { 0 }, keys));
    pools.extend(vitals.tiering.memory());

    out.gauge(
        "purlin_memory_budget_bytes",
        "The value of purlin.memory.bytes in force.",
        budget.bytes(),
    );
    let rows = pools.iter().map(|it| ([it.0.name.to_owned()], it.1));
    out.gauges(
        "purlin_memory_held_bytes",
        "Memory that a pool uses or has granted.",
        ["pool"],
        rows,
    );
    let rows = pools.iter().map(|it| ([it.0.name.to_owned()], it.2));
    out.gauges("purlin_memory_share_bytes", "A pool's part of the budget.", ["pool"], rows);
    let rows = heavy_owners(vitals).into_iter().map(|it| ([it.0], it.1));
    let help = "Groups, transactional ids and schemas that a user or address created lately, from 1 MiB on.";
    out.gauges("purlin_memory_created_bytes", help, ["owner"], rows);
    let help = "Stalled connections that were closed because others needed their memory.";
    out.counter("purlin_memory_evictions", help, vitals.pools.evictions());
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_largest_holders_are_limited() {
        assert_eq!(super::fair_limit(vec![500, 10, 90, 0], 100), 45);
        assert_eq!(super::fair_limit(vec![10, 90], 100), usize::MAX);
    }
}
