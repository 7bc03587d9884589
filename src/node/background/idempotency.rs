//! Expires the idempotency keys of HTTP writes, and divides their memory among the partitions.
//!
//! Every node runs this, even one without an HTTP port, since the HTTP port of any other node may
//! write to its partitions.

use super::producers::{fair_limit, producer_bytes};
use crate::tasks::sleep;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::memory::Pool;
use purlin_broker::handles::Handles;
use purlin_settings::broker::HTTP_IDEMPOTENCY_MS;
use purlin_storage::{Keys, SharedResources};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// The number of keys that a partition may always have.
const KEYS_MIN: usize = 64;

/// The node's memory budget divided by this number is the most keys that one partition may have.
/// This bounds the memory for taking a snapshot of the partition, which unpacks all its keys.
const BUDGET_BYTES_PER_KEY: u64 = 2 * 1024;

/// The keys' memory and the partitions that are full, as of the last sweep.
#[derive(Debug, Default)]
pub(crate) struct State(Mutex<Usage>);

#[derive(Debug, Default)]
struct Usage {
    /// The memory that the keys and the node's index of them take.
    bytes: usize,
    /// The names of the partitions that refuse new keys.
    full_partitions: Vec<String>,
}

impl State {
    pub(crate) fn bytes(&self) -> usize {
        self.0.lock().bytes
    }

    /// The partitions that refuse new keys.
    pub(crate) fn full_partitions(&self) -> Vec<String> {
        self.0.lock().full_partitions.clone()
    }
}

/// Expires keys and recomputes the partitions' key limit every second, until the shutdown.
pub(crate) async fn watch(
    node: Arc<Handles>,
    logs: Arc<SharedResources>,
    keys: Arc<State>,
    mut shutdown: Shutdown,
) {
    let mut has_limit = false;
    while sleep(INTERVAL, &mut shutdown).await {
        let has_keys = !logs.key_index().is_empty() || keys.bytes() > 0;
        if has_keys || !has_limit {
            let node = Arc::clone(&node);
            let logs = Arc::clone(&logs);
            let keys = Arc::clone(&keys);
            spawn::blocking("idempotency keys", move || sweep(&node, &logs, &keys)).await;
            has_limit = true;
        }
    }
}

/// How long an idempotency key is remembered, by the setting that is in force on this node.
pub(crate) fn lifetime_ms(node: &Handles) -> i64 {
    let image = node.metadata.image();
    image.in_force(None, node.node, &node.statics(), |layers| HTTP_IDEMPOTENCY_MS.get(layers))
}

/// Removes expired keys, sets the most keys that a partition may have, and records the usage in
/// `keys`.
fn sweep(node: &Handles, logs: &SharedResources, keys: &State) {
    let lifetime_ms = lifetime_ms(node);
    let partitions = node.table.all();
    let mut usage = Usage::default();
    let mut counts = Vec::with_capacity(partitions.len());
    for partition in &partitions {
        let (count, was_full) = partition.reclaim().expire_keys(lifetime_ms);
        usage.full_partitions.extend(was_full.then(|| partition.topic_partition().to_string()));
        counts.push(count);
    }
    let total = counts.iter().sum::<usize>();
    usage.bytes = total * Keys::BYTES_EACH + logs.key_index().bytes();
    let budget = node.config.memory_budget();
    // Idempotency keys are stored as producer state, so they may use the unused part of the
    // producers' share of the memory budget, in addition to their own share.
    let spare = budget.share(Pool::PRODUCERS).saturating_sub(producer_bytes(&node.table));
    let bytes_max = budget.share(Pool::IDEMPOTENCY_KEYS).saturating_add(spare);
    // The number of keys that fit is scaled from the measured usage if there is any, because the
    // node's key index takes less memory per key when requests write to many partitions.
    let allowed = match total {
        0 => bytes_max / (Keys::BYTES_EACH + Keys::INDEX_BYTES_EACH),
        _ => (bytes_max as f64 / usage.bytes as f64 * total as f64) as usize,
    };
    // While some memory is free, the partition with the most keys may take all of it.
    let largest = counts.iter().max().unwrap_or(&0) + allowed.saturating_sub(total);
    let partition_max =
        usize::try_from(budget.bytes() / BUDGET_BYTES_PER_KEY).unwrap_or(usize::MAX);
    let limit = fair_limit(counts, allowed).min(largest).min(partition_max);
    logs.limit_keys(limit.max(KEYS_MIN));
    *keys.0.lock() = usage;
}
