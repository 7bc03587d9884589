//! Checks and restores replication factors. A default factor follows the size of the cluster, and
//! an explicit one changes only when the operator changes it.
//!
//! This is part of a routine torture run, which performs maintenance tasks (chores). A pair is a
//! combination of a replication factor and a minimum ISR, and the run has one topic for each pair.

use super::{HEALTHY_WAIT_MAX, Operator, POLL_EVERY, StopReason};
use crate::check::routine::Event;
use crate::workload::pairs::PairPartition;
use crate::workload::{REPLICAS, retry_until};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a healthy cluster may take to add replicas, and to finish the moves that follow a join.
const SETTLED_MAX: Duration = Duration::from_secs(60);

impl Operator<'_> {
    /// Waits until each pair's topic has the expected number of replicas, and reports a topic whose
    /// number is still wrong after `SETTLED_MAX`. `fewest` is the smallest number of nodes that the
    /// cluster has had since the factors were last set.
    pub(super) async fn expect_factors(&mut self, fewest: usize) -> Result<(), StopReason> {
        // An explicitly chosen factor is lowered when nodes leave, and does not grow again.
        let due = |partition: &PairPartition| match self.world.is_chosen(partition.pair) {
            true => partition.pair.factor.min(fewest),
            false => partition.pair.factor,
        };
        let begun = Instant::now();
        loop {
            let replicas = self.pair_replicas().await?;
            let count =
                |partition: &PairPartition| replicas.get(&partition.key).map_or(0, Vec::len);
            let wrong = self
                .world
                .pair_partitions()
                .into_iter()
                .find(|partition| count(partition) != due(partition));
            let Some(partition) = wrong else { return Ok(()) };
            if begun.elapsed() > SETTLED_MAX {
                self.world.observe(&Event::Factor {
                    topic: self.world.topic_partition(partition.key).0,
                    is_chosen: self.world.is_chosen(partition.pair),
                    found: count(&partition),
                    due: due(&partition),
                });
                return Ok(());
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Restores the replication factor of each pair's topic. Chores change it, and so do the
    /// commands that the CLI recommends when it refuses a chore.
    pub(super) async fn restore_pairs(&mut self) -> Result<(), StopReason> {
        let replicas = self.pair_replicas().await?;
        let mut changed = BTreeMap::new();
        for partition in self.world.pair_partitions() {
            if replicas.get(&partition.key).is_some_and(|ids| ids.len() != partition.pair.factor) {
                changed.insert(self.world.topic_partition(partition.key).0, partition.pair.factor);
            }
        }
        for (topic, factor) in changed {
            self.command(&format!("topic alter {topic} --replication-factor {factor}")).await?;
        }
        Ok(())
    }

    /// Raises the replication factor of each topic that has no pair. They are altered one by one,
    /// because `--all` would give every topic an explicit factor.
    pub(super) async fn raise_other_factors(&mut self) -> Result<(), StopReason> {
        let until = Instant::now() + HEALTHY_WAIT_MAX;
        let topics = retry_until(until, POLL_EVERY, || self.world.other_topics()).await;
        for topic in topics.map_err(|error| StopReason::Unhealthy(error.to_string()))? {
            self.command(&format!("topic alter {topic} --replication-factor {REPLICAS}")).await?;
        }
        Ok(())
    }
}
