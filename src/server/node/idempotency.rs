//! Expires the idempotency keys of HTTP writes, and divides their memory among the partitions.
//!
//! Every node runs this, since any node's port may write to its partitions.

use super::maintenance::sleep;
use super::running::Services;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::env::sync::Mutex;
use crate::handles::Handles;
use crate::log::Keys;
use crate::settings::broker::HTTP_IDEMPOTENCY_MS;
use crate::types::memory::Pool;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Keys that every partition may have.
const KEYS_MIN: usize = 64;

/// The result of the last round.
#[derive(Debug, Default)]
pub(super) struct State(Mutex<Usage>);

#[derive(Debug, Default)]
struct Usage {
    keys: usize,
    full_partitions: Vec<String>,
}

impl State {
    pub(super) fn bytes(&self) -> usize {
        self.0.lock().keys * Keys::BYTES_EACH
    }

    /// The partitions that refuse new keys.
    pub(super) fn full_partitions(&self) -> Vec<String> {
        self.0.lock().full_partitions.clone()
    }
}

/// Runs until the shutdown.
pub(super) async fn watch(services: Arc<Services>, mut shutdown: Shutdown) {
    let mut has_limit = false;
    while sleep(INTERVAL, &mut shutdown).await {
        let has_keys =
            !services.reconciler.shared.key_index().is_empty() || services.memory.keys.bytes() > 0;
        if has_keys || !has_limit {
            let services = Arc::clone(&services);
            spawn::blocking("idempotency keys", move || sweep(&services)).await;
            has_limit = true;
        }
    }
}

pub(super) fn lifetime_ms(node: &Handles) -> i64 {
    let image = node.metadata.image();
    image.in_force(None, node.node, &node.statics(), |all| HTTP_IDEMPOTENCY_MS.get(all))
}

fn sweep(services: &Services) {
    let (node, lifetime_ms) = (&services.reconciler, lifetime_ms(services));
    let partitions = node.table.all();
    let mut usage = Usage::default();
    let mut counts = Vec::with_capacity(partitions.len());
    for partition in &partitions {
        let (count, was_full) = partition.expire_keys(lifetime_ms);
        usage.keys += count;
        usage.full_partitions.extend(was_full.then(|| partition.topic_partition().to_string()));
        counts.push(count);
    }
    let allowed = node.config.memory_budget().share(Pool::IDEMPOTENCY_KEYS) / Keys::BYTES_EACH;
    // While some memory is free, the largest table may take all of it.
    let largest = counts.iter().max().unwrap_or(&0) + allowed.saturating_sub(usage.keys);
    node.shared.limit_keys(super::memory::fair_limit(counts, allowed).min(largest).max(KEYS_MIN));
    *services.memory.keys.0.lock() = usage;
}
