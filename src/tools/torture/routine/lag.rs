//! Changes leaders during a routine torture run, while followers are far behind but still in the
//! ISR. The lag comes from slowing replication and then writing a burst with `acks=1`.
//!
//! In a routine run, a simulated `Operator` does everyday maintenance tasks, called *chores*. A
//! `Service` says which requests must succeed meanwhile, and `probe_during_fault` tells the checker
//! which `Service` applies from then on.

use super::{Chore, Operator, Service, StopReason};
use crate::workload::REPLICAS;
use crate::workload::applications::burst;
use std::io;
use std::time::{Duration, Instant};
use tokio::time::sleep_until;

/// The rate at which a slow follower receives from each leader. Heartbeats need far less.
const BYTES_PER_SECOND: u32 = 25_000;

/// The longest slowdown, however long the burst takes. Followers must catch up before they leave
/// the ISR, and before a stopping leader gives up waiting for them. Both happen after 30 s.
const SLOW_MAX: Duration = Duration::from_secs(25);

impl Operator<'_> {
    /// Slows followers, does the chore, and waits until the slowdown ends.
    pub(super) async fn work_with_lag(&mut self, chore: Chore) -> Result<(), StopReason> {
        let order = self.shuffled_node_numbers();
        let id = self.id(order[0]);
        let topic = self.world.topics().remove(0);
        if chore == Chore::LaggingElect {
            // The reassignment makes all partitions of the topic prefer one node, but their leaders
            // stay.
            self.reassign(&topic, REPLICAS).await?;
        }
        // Sometimes only one follower is slowed, to test that a stopping leader hands over to a
        // fast one.
        let has_fast_follower = chore == Chore::LaggingStop && self.rng.chance(50);
        let until = self.slow_down(if has_fast_follower { &order[1..2] } else { &order }).await?;
        match chore {
            Chore::LaggingElect => {
                self.retry_command(&format!("partition elect {topic}"), until).await?;
                self.command(&format!("topic alter {topic} --unpin")).await?;
            }
            Chore::LaggingDrain => {
                self.retry_command(&format!("node drain {id}"), until).await?;
                self.command(&format!("node drain {id} --undo")).await?;
            }
            Chore::LaggingMove => self.move_with_lag(until).await?,
            _ => {
                // No writes are required during the restart, because a stopping leader acknowledges
                // only what is committed, even with `acks=1`.
                self.probe_during_fault(Service::None);
                self.stop(&order[..1]).await?;
                self.start(&order[..1]).await?;
                self.test_cluster.all_ready().await?;
            }
        }
        self.wait_for_slowdown_end(until).await;
        Ok(())
    }

    /// Waits until the followers are fast again, which restores the full service.
    async fn wait_for_slowdown_end(&mut self, until: Instant) {
        sleep_until(until.into()).await;
        if self.service != Service::Full {
            self.probe_during_fault(Service::Full);
        }
    }

    /// Slows these nodes' replication, and writes more than they can copy. Returns the time at
    /// which the slowdown ends.
    async fn slow_down(&mut self, numbers: &[usize]) -> Result<Instant, StopReason> {
        let lag = self.routine.follower_lag;
        (self.progress)(&format!("  {numbers:?} copy slowly for {} s", lag.as_secs()));
        self.probe_during_fault(Service::Appends);
        let latest = Instant::now() + SLOW_MAX;
        self.slow_until(numbers, latest)?;
        burst(&self.world, u64::from(BYTES_PER_SECOND) * lag.as_secs()).await;
        let until = latest.min(Instant::now() + lag);
        self.slow_until(numbers, until)?;
        Ok(until)
    }

    fn slow_until(&self, numbers: &[usize], until: Instant) -> io::Result<()> {
        let slow =
            |number: &usize| self.test_cluster.links.slow_peers(*number, BYTES_PER_SECOND, until);
        numbers.iter().try_for_each(slow)
    }

    /// Runs a command that may fail while followers are slow, but must succeed afterwards.
    async fn retry_command(&mut self, command: &str, until: Instant) -> Result<(), StopReason> {
        if let Err(refusal) = self.attempt(command).await {
            self.report_refusal(&refusal);
            self.wait_for_slowdown_end(until).await;
            // The run's simulated applications make progress only when records are committed, so
            // this waits until the followers have caught up.
            self.wait_served().await;
            self.command(command).await?;
        }
        Ok(())
    }

    /// Moves one topic to a single node, which takes its partitions from the other leaders.
    async fn move_with_lag(&mut self, until: Instant) -> Result<(), StopReason> {
        let mut pairs = self.world.pair_topics();
        // Each of these topics tests one pair of replication factor and minimum ISR. The move sets
        // an explicit factor, so the topic that must keep the default factor is excluded.
        pairs.retain(|(_, pair)| self.world.is_chosen(*pair));
        let (topic, _) = self.pick(pairs);
        let target = self.random_ids(1);
        self.retry_command(&format!("partition reassign {topic} --to {target}"), until).await?;
        self.command(&format!("topic alter {topic} --unpin")).await.map(drop)
    }
}
