//! Replication factors: one that nobody chose follows the cluster, and the others wait for the operator.

use super::{HEALTHY_MAX, Halt, LOOK_EVERY, Operator};
use crate::check::routine::Event;
use crate::workload::pairs::Lane;
use crate::workload::{REPLICAS, patiently};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a healthy cluster may take to add replicas, and to finish the moves that follow a join.
const SETTLED_MAX: Duration = Duration::from_secs(60);

impl Operator<'_> {
    /// Reports a topic of `pairs` that does not get the number of replicas that is due. The cluster has
    /// had as few as `fewest` nodes since the operator last set the factors.
    pub(super) async fn expect_factors(&mut self, fewest: usize) -> Result<(), Halt> {
        let due = |lane: &Lane| match self.world.is_chosen(lane.pair) {
            true => lane.pair.factor.min(fewest),
            false => lane.pair.factor,
        };
        let begun = Instant::now();
        loop {
            let replicas = self.lane_replicas().await?;
            let count = |lane: &Lane| replicas.get(&lane.key).map_or(0, Vec::len);
            let wrong = self.world.lanes().into_iter().find(|lane| count(lane) != due(lane));
            let Some(lane) = wrong else { return Ok(()) };
            if begun.elapsed() > SETTLED_MAX {
                self.world.observe(&Event::Factor {
                    topic: self.world.place(lane.key).0,
                    is_chosen: self.world.is_chosen(lane.pair),
                    found: count(&lane),
                    due: due(&lane),
                });
                return Ok(());
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Gives each topic of `pairs` its replication factor again. Chores change it, and so does advice.
    pub(super) async fn restore_pairs(&mut self) -> Result<(), Halt> {
        let replicas = self.lane_replicas().await?;
        let mut changed = BTreeMap::new();
        for lane in self.world.lanes() {
            if replicas.get(&lane.key).is_some_and(|ids| ids.len() != lane.pair.factor) {
                changed.insert(self.world.place(lane.key).0, lane.pair.factor);
            }
        }
        for (topic, factor) in changed {
            self.command(&format!("topic alter {topic} --replication-factor {factor}")).await?;
        }
        Ok(())
    }

    /// Raises the factors of the topics that have no pair. `--all` would choose one for every topic.
    pub(super) async fn raise_other_factors(&mut self) -> Result<(), Halt> {
        let until = Instant::now() + HEALTHY_MAX;
        let topics = patiently(until, LOOK_EVERY, || self.world.other_topics()).await;
        for topic in topics.map_err(|error| Halt::Unhealthy(error.to_string()))? {
            self.command(&format!("topic alter {topic} --replication-factor {REPLICAS}")).await?;
        }
        Ok(())
    }
}
