//! Expires the idempotency keys of HTTP writes, and divides their memory among the partitions.
//!
//! Every node runs this, since any node's port may write to its partitions.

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

/// A partition may have one key for each this many bytes of the budget, because a snapshot unpacks them all.
const BUDGET_BYTES_PER_KEY: u64 = 2 * 1024;

/// The result of the last round.
#[derive(Debug, Default)]
pub(crate) struct State(Mutex<Usage>);

#[derive(Debug, Default)]
struct Usage {
    bytes: usize,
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

/// Runs until the shutdown.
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

pub(crate) fn lifetime_ms(node: &Handles) -> i64 {
    let image = node.metadata.image();
    image.in_force(None, node.node, &node.statics(), |layers| HTTP_IDEMPOTENCY_MS.get(layers))
}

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
    // Idempotency keys are stored as producer state, so they may use the rest of the producers'
    // pool.
    let spare = budget.share(Pool::PRODUCERS).saturating_sub(producer_bytes(&node.table));
    let bytes_max = budget.share(Pool::IDEMPOTENCY_KEYS).saturating_add(spare);
    // The index takes less for each key if requests write to many partitions.
    let allowed = match total {
        0 => bytes_max / (Keys::BYTES_EACH + Keys::INDEX_BYTES_EACH),
        _ => (bytes_max as f64 / usage.bytes as f64 * total as f64) as usize,
    };
    // While some memory is free, the largest table may take all of it.
    let largest = counts.iter().max().unwrap_or(&0) + allowed.saturating_sub(total);
    let partition_max =
        usize::try_from(budget.bytes() / BUDGET_BYTES_PER_KEY).unwrap_or(usize::MAX);
    let limit = fair_limit(counts, allowed).min(largest).min(partition_max);
    logs.limit_keys(limit.max(KEYS_MIN));
    *keys.0.lock() = usage;
}
