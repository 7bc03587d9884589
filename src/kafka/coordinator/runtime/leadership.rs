//! Starts and ends shards as leaderships come and go, and notifies them of topics that change. A
//! shard is a coordinator's state machine for one internal partition that this node leads.

use super::Runtime;
use super::topics::change;
use crate::machine::Machine;
use purlin_base::env::coalesced_timer;
use purlin_base::env::shutdown::Shutdown;
use std::time::Duration;
use tokio::time::timeout;

/// The interval at which the node checks which partitions of an internal topic it leads.
const LEADERSHIP_CHECK_MS: u64 = 500;

impl<M: Machine> Runtime<M> {
    /// Starts and ends shards until the shutdown. A request starts its shard on demand, but without
    /// this loop a shard that gets no requests would never run its timers or background work.
    pub async fn run_shards(&self, mut shutdown: Shutdown) {
        let Some(mut updates) = self.local.metadata.subscribe() else { return };
        let interval = Duration::from_millis(LEADERSHIP_CHECK_MS);
        loop {
            tokio::select! {
                () = shutdown.wait() => break,
                next = updates.next() => {
                    let Some((image, delta)) = next else { break };
                    if let Some(change) = change(&image, &delta) {
                        for shard in self.all() {
                            shard.topics_changed(&change);
                        }
                    }
                }
                // A local partition takes up or gives up its leadership a little after the metadata
                // has changed, so the leaderships are also polled.
                () = coalesced_timer::sleep(interval) => {}
            }
            self.follow_leaderships();
            // This proposes more replicas for the internal topic if it needs them. The timeout
            // keeps the proposal from blocking this loop while there is no quorum.
            let _ = timeout(interval, self.raise_replication_factor()).await;
        }
        self.retain(|_, _| false);
    }
}
