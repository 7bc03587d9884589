//! Writes to every partition during a fault, so that a period without acknowledgements shows the
//! checker that the cluster stalled, and not that clients were idle. A `Key` is the number of one
//! of the run's partitions.

use super::World;
use super::final_phase::write_one;
use crate::history::Key;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Pause between two writes to a partition.
const PROBE_EVERY: Duration = Duration::from_millis(500);

/// Writes one record to each partition in `keys`, and returns those that acknowledged nothing
/// within `limit`.
pub(crate) async fn unwritable(world: &World, keys: &[Key], limit: Duration) -> Vec<Key> {
    let until = Instant::now() + limit;
    let written = futures::future::join_all(keys.iter().map(|key| write_one(world, *key, until)));
    keys.iter().zip(written.await).filter(|(_, written)| !written).map(|(key, _)| *key).collect()
}

/// Writes to every partition for the duration `hold`, and then until each has acknowledged a write
/// or stalled for `stall`. Partitions that finish early are still written to while the others catch
/// up, so that the checker does not see a false stall.
pub(crate) async fn probe(world: &World, hold: Duration, stall: Duration) {
    let until = Instant::now() + hold;
    let keys = world.keys();
    let pending = &AtomicUsize::new(keys.len());
    let probe_key = |key| async move {
        while write_one(world, key, Instant::now() + stall).await && Instant::now() < until {
            tokio::time::sleep(PROBE_EVERY).await;
        }
        pending.fetch_sub(1, Ordering::Relaxed);
        while pending.load(Ordering::Relaxed) > 0 {
            write_one(world, key, Instant::now() + PROBE_EVERY).await;
            tokio::time::sleep(PROBE_EVERY).await;
        }
    };
    futures::future::join_all(keys.into_iter().map(probe_key)).await;
}
