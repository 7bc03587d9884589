//! Begins and ends shards as leaderships come and go, and notifies them of topics that change.

use super::Runtime;
use super::topics::change;
use crate::machine::Machine;
use purlin_base::env::pulse;
use purlin_base::env::shutdown::Shutdown;
use std::time::Duration;
use tokio::time::timeout;

/// Milliseconds between two looks at which partitions of the offsets topic this node leads.
const GROUP_OVERSIGHT_MS: u64 = 500;

impl<M: Machine> Runtime<M> {
    /// Runs until the shutdown. A request begins its shard by itself; this is for the timers and
    /// effects of shards that nobody asks.
    pub async fn oversee(&self, mut shutdown: Shutdown) {
        let Some(mut news) = self.local.metadata.subscribe() else { return };
        let interval = Duration::from_millis(GROUP_OVERSIGHT_MS);
        loop {
            tokio::select! {
                () = shutdown.wait() => break,
                next = news.next() => {
                    let Some((image, delta)) = next else { break };
                    if let Some(change) = change(&image, &delta) {
                        for shard in self.all() {
                            shard.topics_changed(&change);
                        }
                    }
                }
                // The partitions follow the metadata a little later.
                () = pulse::sleep(interval) => {}
            }
            self.follow_leaderships();
            // Without a quorum this would wait for long, and everything here with it.
            let _ = timeout(interval, self.raise_replication_factor()).await;
        }
        self.retain(|_, _| false);
    }
}
