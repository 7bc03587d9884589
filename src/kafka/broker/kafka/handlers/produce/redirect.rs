//! Delays the refusal of a write during a planned change of leader, until the successor leads.
//!
//! The Produce response then names that leader (KIP-951), so the client retries once and without a
//! backoff. The old leader pauses its writes for a limited time during such a handover. The refusal
//! is sent at the latest when that pause ends, or when the request times out.

use super::{Row, TopicRows};
use crate::kafka::broker::Broker;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, TopicPartition};
use purlin_metadata::Handle;
use tokio::time::{Instant, timeout_at};

/// A refused write to a partition that is being handed over.
pub(super) struct Redirect {
    name: TopicPartition,
    /// The leader epoch that is being handed over. The successor leads in a later one.
    sealed_epoch: LeaderEpoch,
    /// When the old leader's pause of writes ends.
    until: Instant,
}

impl Redirect {
    /// Finds the writes of a produce request that were refused because of a handover. `topics` has
    /// one row for each partition, with that partition's result so far.
    pub(super) fn find_in(broker: &Broker, topics: &[TopicRows]) -> Vec<Self> {
        let mut redirects = Vec::new();
        for topic in topics {
            for (index, row) in &topic.rows {
                if let (Row::Failed(failure), Some(target)) = (row, &topic.target)
                    && failure.code == ErrorCode::NotLeaderOrFollower
                {
                    let name = TopicPartition::new(target.name.clone(), *index);
                    redirects.extend(Self::of(broker, name));
                }
            }
        }
        redirects
    }

    /// The redirect for a partition, or `None` if its writes are not paused for a handover.
    fn of(broker: &Broker, name: TopicPartition) -> Option<Self> {
        let (sealed_epoch, left) =
            broker.context.partitions.get(&name)?.handover().handover_pause()?;
        Some(Self { name, sealed_epoch, until: Instant::now() + left })
    }

    /// Waits until the successor accepts writes, the pause is over, or the request's `deadline`.
    pub(super) async fn wait(self, metadata: &Handle, deadline: Instant) {
        let until = self.until.min(deadline);
        loop {
            let image = metadata.image();
            let (Some(now), count) = (image.partition(&self.name), image.applied_count()) else {
                return;
            };
            if now.leader_epoch > self.sealed_epoch {
                if let Some(leader) = now.leader {
                    let _ =
                        timeout_at(until, metadata.handover().wait_for_successor(leader, count))
                            .await;
                }
                return;
            }
            if !metadata
                .wait_applied_beyond(count, until.saturating_duration_since(Instant::now()))
                .await
            {
                return;
            }
        }
    }
}
