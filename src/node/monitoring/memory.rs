//! Watches the node's memory, and reports which pools and clients use it.
//!
//! The memory budget is divided into pools, each with a share. Buffers and caches never exceed
//! their shares. Stored state (producers, groups, transactional ids and schemas) may exceed its
//! share until there is a [`shortage`]. From then on, the clients and partitions that hold the most
//! cannot add to it.
//!
//! A *trim* returns the allocator's free pages to the operating system.

use crate::background::producers::{fair_limit, producer_bytes};
use crate::endpoints::http::Gateway;
use crate::replicas::audit::Auditor;
use crate::replicas::reconcile::Reconciler;
use crate::tasks::sleep;
use purlin_admin_api::findings::{self as codes, listing};
use purlin_admin_api::health::Finding;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{memory, spawn, usage};
use purlin_base::metrics::Page;
use purlin_base::types::memory::Pool;
use purlin_base::types::text::printable;
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_broker::kafka::Pools;
use purlin_coordinator::admission::Shortage;
use purlin_registry::Registry;
use purlin_tiering::Tiering;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Bytes by which a node may grow before it looks for free memory to give back.
const TRIM_AFTER_GROWTH_BYTES: u64 = 16 * 1024 * 1024;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two sweeps, which age the caches and may return free pages to the system.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// A node that used more CPU than this since the last sweep is busy, and will need its free pages.
const IDLE_CPU_MS_PER_SWEEP_MAX: u64 = 6_000;

/// The longest time between two returns of free pages, even on a busy node that does not grow.
const TRIM_INTERVAL_MAX: Duration = Duration::from_secs(300);

/// The producers that a partition may track even when memory is short.
const PRODUCERS_MIN: usize = 1024;

/// A partition with too many producers forgets those that were idle this long. A forgotten
/// producer's retry would not be recognised as a duplicate, but clients give up retrying after 2 to
/// 5 minutes by default.
const PRODUCER_IDLE_MS: i64 = 15 * 60_000;

/// Limits the stored state of partitions and coordinators when memory is short.
#[derive(Debug)]
pub(crate) struct MemoryMonitor {
    handles: Arc<Handles>,
    reconciler: Arc<Reconciler>,
    registry: Arc<Registry>,
    /// The partitions that refuse new producers.
    at_producer_limit: Mutex<Vec<String>>,
    /// The memory use of the idempotency keys of HTTP writes, and the partitions that take no more.
    pub(crate) keys: Arc<crate::background::idempotency::State>,
}

impl MemoryMonitor {
    pub(crate) fn new(
        handles: Arc<Handles>,
        reconciler: Arc<Reconciler>,
        registry: Arc<Registry>,
    ) -> Self {
        Self {
            handles,
            reconciler,
            registry,
            at_producer_limit: Mutex::default(),
            keys: Arc::default(),
        }
    }

    /// Returns free memory to the system and limits stored state, until the shutdown.
    pub(crate) async fn watch(self: Arc<Self>, mut shutdown: Shutdown) {
        let half_budget = self.reconciler.config.memory_budget().bytes() / 2;
        let mut baseline_bytes = 0;
        let mut trimmed = Instant::now();
        let mut was_high = false;
        let mut swept = Instant::now();
        let mut swept_cpu_ms = 0;
        // If the node was growing at the last trim, the next sweep trims again. The growth may have
        // continued after that trim, but by too little to trigger another.
        let mut was_growing = false;
        while sleep(CHECK_INTERVAL, &mut shutdown).await {
            let usage::Usage { resident_bytes: mut resident, cpu_ms } = own_usage();
            let has_grown = resident > baseline_bytes + TRIM_AFTER_GROWTH_BYTES;
            let mut should_trim = resident > half_budget && has_grown;
            if swept.elapsed() >= SWEEP_INTERVAL {
                forget_deleted_topics(&self.handles.metadata);
                let logs = Arc::clone(&self.reconciler.shared);
                spawn::blocking("memory", move || logs.age_caches()).await;
                let is_due = cpu_ms < swept_cpu_ms + IDLE_CPU_MS_PER_SWEEP_MAX
                    || trimmed.elapsed() >= TRIM_INTERVAL_MAX;
                should_trim = is_due || has_grown || was_growing || resident > half_budget;
                (swept, swept_cpu_ms) = (Instant::now(), cpu_ms);
            }
            if should_trim {
                spawn::blocking("memory", memory::trim_all).await;
                resident = own_usage().resident_bytes;
                (baseline_bytes, trimmed, was_growing) = (resident, Instant::now(), has_grown);
            }
            baseline_bytes = baseline_bytes.min(resident);
            let is_high = resident > half_budget;
            if std::mem::replace(&mut was_high, is_high) || is_high {
                let monitor = Arc::clone(&self);
                spawn::blocking("memory", move || monitor.update_state_limits(resident)).await;
            }
        }
    }

    fn coordinator_bytes(&self) -> usize {
        self.handles.coordinators.memory_bytes() + self.registry.memory_bytes()
    }

    /// Sets or lifts the limits on coordinator state and on producers, given the process's resident
    /// bytes.
    fn update_state_limits(&self, resident: u64) {
        let budget = self.reconciler.config.memory_budget();
        let partitions = self.reconciler.table.all();
        if producer_bytes(&self.handles.table) > budget.share(Pool::PRODUCERS) {
            partitions.iter().for_each(|partition| partition.reclaim().pack_producers());
        }
        let (counts, bytes): (Vec<_>, Vec<_>) = partitions
            .iter()
            .map(|partition| partition.inspect_log(|log| log.producer_state().memory()))
            .unzip();
        let coordinators = self.coordinator_bytes();
        let producers = bytes.iter().sum::<usize>();
        let anonymous =
            usage::anonymous_bytes().map_or(resident, |anonymous| anonymous.min(resident));
        let shortage =
            shortage(budget.bytes(), resident, anonymous, (coordinators + producers) as u64);
        let shortage_of =
            |pool, held| if held > budget.share(pool) { shortage } else { Shortage::None };
        self.handles
            .coordinators
            .admission()
            .set_shortage(shortage_of(Pool::COORDINATORS, coordinators));

        let limit = if shortage_of(Pool::PRODUCERS, producers) == Shortage::None {
            usize::MAX
        } else {
            let bytes_per_producer = producers.div_ceil(counts.iter().sum::<usize>().max(1));
            fair_limit(counts.clone(), budget.share(Pool::PRODUCERS) / bytes_per_producer)
                .max(PRODUCERS_MIN)
        };
        self.reconciler.shared.limit_producers(limit);
        let mut at_producer_limit = Vec::new();
        for (partition, count) in partitions.iter().zip(counts).filter(|entry| entry.1 >= limit) {
            partition.reclaim().forget_producers(PRODUCER_IDLE_MS);
            at_producer_limit.push(format!("{} ({count})", partition.topic_partition()));
        }
        *self.at_producer_limit.lock() = at_producer_limit;
    }

    /// The users or addresses that have lately created much coordinator state: the name, the bytes,
    /// and whether one of its requests was refused lately.
    fn heavy_owners(&self) -> Vec<(String, usize, bool)> {
        self.handles.coordinators.admission().heavy_owners(self.reconciler.clock.monotonic_ms())
    }

    /// The health findings that name the clients and partitions which may add no more state.
    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> + use<> {
        let owners = self
            .heavy_owners()
            .into_iter()
            .filter(|owner| owner.2)
            .map(|owner| printable(&owner.0));
        let refused = [
            (
                "clients that may add no more groups, members, offsets, transactional ids or schemas",
                owners.collect(),
            ),
            ("partitions that take no more producers", self.at_producer_limit.lock().clone()),
        ];
        let advice =
            "have the applications reuse them, delete unused ones, or raise purlin.memory.bytes";
        let keys = listing(
            codes::MEMORY_SHORT,
            "partitions that take no more idempotency keys",
            self.keys.full_partitions(),
            "send more records with each key, or lower purlin.http.idempotency.ms",
        );
        refused
            .into_iter()
            .filter_map(move |(what, items)| listing(codes::MEMORY_SHORT, what, items, advice))
            .chain(keys)
    }
}

/// The components that use the memory pools. The metrics read each pool's usage from them.
#[derive(Debug)]
pub(crate) struct PoolGauges {
    pub(crate) monitor: Arc<MemoryMonitor>,
    /// Compares the logs of a partition's replicas.
    pub(crate) auditor: Arc<Auditor>,
    pub(crate) pools: Arc<Pools>,
    pub(crate) activity: Arc<purlin_broker::kafka::Activity>,
    pub(crate) http: Arc<Gateway>,
    /// Delivers records to share groups.
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) tiering: Arc<Tiering>,
}

impl PoolGauges {
    /// Exports the memory of each pool. It takes every partition's lock.
    pub(crate) fn export(&self, out: &mut Page) {
        let monitor = &self.monitor;
        let logs = &monitor.reconciler;
        let budget = monitor.reconciler.config.memory_budget();
        let (audit_bytes, is_compacting) = self.auditor.sessions.memory();
        let state = [
            (Pool::COORDINATORS, monitor.coordinator_bytes()),
            (Pool::PRODUCERS, producer_bytes(&monitor.handles.table)),
            (Pool::AUDIT, audit_bytes),
        ];
        let derived = [self.pools.memory(), logs.shared.memory(), state]
            .concat()
            .into_iter()
            .chain(self.http.memory())
            .chain([(
                Pool::LISTINGS,
                self.http.listing_bytes() + monitor.registry.response_bytes(),
            )])
            .chain([(Pool::IDEMPOTENCY_KEYS, monitor.keys.bytes())])
            .chain([(Pool::ACTIVITY, self.activity.bytes())])
            .chain(self.delivery.memory());
        let mut pools =
            Vec::from_iter(derived.map(|(pool, held)| (pool, held, budget.share(pool))));
        let keys = crate::background::cleaner::keys_bytes_max(
            &monitor.reconciler,
            &monitor.handles.metadata,
        );
        pools.push((Pool::COMPACTION, if is_compacting { keys } else { 0 }, keys));
        pools.extend(self.tiering.memory());

        out.gauge(
            "purlin_memory_budget_bytes",
            "The value of purlin.memory.bytes in force.",
            budget.bytes(),
        );
        let rows = pools.iter().map(|pool| ([pool.0.name.to_owned()], pool.1));
        out.gauges(
            "purlin_memory_held_bytes",
            "Memory that a pool uses or has granted.",
            ["pool"],
            rows,
        );
        let rows = pools.iter().map(|pool| ([pool.0.name.to_owned()], pool.2));
        out.gauges("purlin_memory_share_bytes", "A pool's part of the budget.", ["pool"], rows);
        let rows = monitor.heavy_owners().into_iter().map(|owner| ([owner.0], owner.1));
        let help = "Groups, transactional ids and schemas that a user or address created lately, from 1 MiB on.";
        out.gauges("purlin_memory_created_bytes", help, ["owner"], rows);
        let help = "Stalled connections that were closed because others needed their memory.";
        out.counter("purlin_memory_evictions", help, self.pools.evictions());
    }
}

/// Drops the counters of deleted topics, which are otherwise kept for the node's whole run.
pub(super) fn forget_deleted_topics(metadata: &purlin_metadata::Handle) {
    if let Some(recorder) = purlin_base::metrics::current() {
        let image = metadata.image();
        recorder.retain_topics(|topic| image.topic_by_name(topic).is_some());
    }
}

fn own_usage() -> usage::Usage {
    usage::of(None).unwrap_or_default()
}

/// Classifies the memory pressure. `anonymous` is the resident memory that no file backs, and
/// `stored` is the size of the stored state. `resident > budget / 2` is a shortage only if `stored`
/// is large too, because buffers and caches alone reach that on a busy node.
fn shortage(budget: u64, resident: u64, anonymous: u64, stored: u64) -> Shortage {
    if anonymous > budget / 8 * 7 {
        Shortage::Exhausted
    } else if resident > budget / 2 && stored > budget / 8 * 3 {
        Shortage::Short
    } else {
        Shortage::None
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn full_buffers_beside_modest_state_are_no_shortage() {
        use super::Shortage::{Exhausted, None, Short};
        let cases = [(180, 40), (90, 80), (110, 80), (200, 40)];
        let found =
            cases.map(|(resident, stored)| super::shortage(192, resident, resident - 20, stored));
        assert_eq!(found, [None, None, Short, Exhausted]);
    }
}
