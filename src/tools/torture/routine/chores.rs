//! The chores of a routine torture run: maintenance tasks that a simulated operator performs as the
//! manual describes them, while client applications keep running. A *deployment* restarts the
//! applications one by one.
//!
//! A node's *number* is its place in the test cluster, which decides its address, and its *id* is
//! its node id. `probe_during_fault` declares whether clients may see an outage from then on.

use super::{Operator, Service, StopReason};
use crate::random_choice::remove_random;
use crate::test_cluster::Node;
use crate::workload::applications::Applications;
use clap::ValueEnum;
use futures::FutureExt as _;
use std::time::Duration;
use tokio::time::sleep;

/// How long the machine is suspended: longer than the timeouts of nodes, and shorter than those of clients.
const SUSPEND_DURATION: Duration = Duration::from_secs(15);

/// The config changes that the chore `configs` picks from. None of them deletes a record of the
/// run.
const TOPIC_CONFIGS: [(&str, &str); 5] = [
    ("max.message.bytes", "2000000"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.insync.replicas", "1"),
    ("retention.ms", "86400000"),
    ("segment.ms", "1000"),
];
const CLUSTER_CONFIGS: [(&str, &str); 3] = [
    ("log.retention.ms", "172800000"),
    ("message.max.bytes", "2000000"),
    ("min.insync.replicas", "1"),
];

/// A piece of planned work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Chore {
    /// The nodes restart in turn
    RollingRestart,
    /// The nodes stop one by one, and start in another order, one of them late
    StopInTurn,
    /// The same, but all stop at once
    StopAtOnce,
    /// The applications stop first, and then the nodes one by one
    StopIdle,
    /// One node is down for maintenance, while a topic is deleted and another node restarts
    Maintenance,
    /// All nodes are paused for 15 s, as on a machine that sleeps
    Suspend,
    /// A node is drained for a while
    Drain,
    /// A node joins, and another is removed
    Replace,
    /// The cluster shrinks to one node, and grows again
    Shrink,
    /// Replicas are reassigned, preferred leaders elected, and the cluster is rebalanced
    Moves,
    /// Configs of a topic and of the cluster are set and reset
    Configs,
    /// The CA is rotated; the cluster is secure for that
    Certificates,
    /// Preferred leaders are elected while followers are in sync but far behind
    LaggingElect,
    /// A topic is reassigned while they are
    LaggingMove,
    /// A node is drained while they are
    LaggingDrain,
    /// A node restarts while they are
    LaggingStop,
}

impl Chore {
    /// Its name in histories and on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("invariant: none is skipped").get_name().to_owned()
    }

    /// Whether it slows followers down.
    #[must_use]
    pub fn has_lag(self) -> bool {
        matches!(
            self,
            Self::LaggingElect | Self::LaggingMove | Self::LaggingDrain | Self::LaggingStop
        )
    }
}

impl Operator<'_> {
    pub(super) async fn perform(
        &mut self,
        chore: Chore,
        applications: &mut Applications,
    ) -> Result<(), StopReason> {
        let pause = Duration::from_millis(self.rng.below(1_000));
        // Not every chore redeploys the applications, so that long-lived clients are tested too.
        let deploys = self.rng.chance(60);
        let redeploy = async |applications: &mut Applications| {
            if deploys {
                applications.redeploy(pause).await;
            }
        };
        // The chores that return here skip the concurrent deployment. In particular, nothing may
        // deploy while no majority runs: a consumer could not leave its group, and the group would
        // then wait for that consumer's session to end.
        let work = match chore {
            Chore::StopInTurn | Chore::StopAtOnce | Chore::StopIdle => {
                return self.stop_cluster(chore, applications).await;
            }
            Chore::Maintenance => return self.maintain().await,
            Chore::Suspend => return self.suspend().await,
            Chore::Certificates => return self.rotate_ca(applications).await,
            Chore::LaggingElect | Chore::LaggingMove | Chore::LaggingDrain | Chore::LaggingStop => {
                return self.work_with_lag(chore).await;
            }
            Chore::RollingRestart => self.restart_in_turn().boxed_local(),
            Chore::Drain => self.drain().boxed_local(),
            Chore::Replace => self.replace().boxed_local(),
            Chore::Shrink => self.shrink().boxed_local(),
            Chore::Moves => self.move_replicas().boxed_local(),
            Chore::Configs => self.change_configs().boxed_local(),
        };
        let (result, ()) = tokio::join!(work, redeploy(applications));
        result
    }

    /// The numbers of all nodes, in a random order.
    pub(super) fn shuffled_node_numbers(&mut self) -> Vec<usize> {
        let mut numbers = self.test_cluster.numbers();
        (0..numbers.len()).map(|_| remove_random(&mut numbers, &mut self.rng)).collect()
    }

    pub(super) fn pick<T>(&mut self, mut from: Vec<T>) -> T {
        remove_random(&mut from, &mut self.rng)
    }

    pub(super) fn id(&mut self, number: usize) -> i32 {
        self.test_cluster.node(number).expect("invariant: the number of a member").id
    }

    /// The ids of `count` random nodes, as `--to` takes them.
    pub(super) fn random_ids(&mut self, count: usize) -> String {
        let numbers = self.shuffled_node_numbers().into_iter().take(count);
        numbers.map(|number| self.id(number).to_string()).collect::<Vec<_>>().join(",")
    }

    /// Moves a topic to `count` random nodes. That pins it, so the rebalancer leaves it there.
    pub(super) async fn reassign(&mut self, topic: &str, count: usize) -> Result<(), StopReason> {
        let ids = self.random_ids(count);
        self.command(&format!("partition reassign {topic} --to {ids}")).await.map(drop)
    }

    async fn restart_in_turn(&mut self) -> Result<(), StopReason> {
        for number in self.shuffled_node_numbers() {
            self.stop(&[number]).await?;
            self.start(&[number]).await?;
            self.test_cluster.all_ready().await?;
            self.wait_healthy().await?;
        }
        Ok(())
    }

    async fn stop_cluster(
        &mut self,
        chore: Chore,
        applications: &mut Applications,
    ) -> Result<(), StopReason> {
        self.probe_during_fault(Service::None);
        if chore == Chore::StopIdle {
            applications.stop().await;
        }
        let order = self.shuffled_node_numbers();
        for numbers in order.chunks(if chore == Chore::StopAtOnce { order.len() } else { 1 }) {
            self.stop(numbers).await?;
        }
        // Only one node starts late, because with more a partition could lack a majority of its
        // replicas.
        let order = self.shuffled_node_numbers();
        let (late, early) = order.split_at(1);
        for number in early {
            sleep(Duration::from_millis(self.rng.below(1_500))).await;
            self.start(&[*number]).await?;
        }
        if chore == Chore::StopIdle {
            applications.start();
        }
        self.start_late(late).await
    }

    /// Waits until the majority that has just started serves, and then starts the `late` nodes.
    async fn start_late(&mut self, late: &[usize]) -> Result<(), StopReason> {
        self.probe_during_fault(Service::Full);
        self.wait_served().await;
        self.start(late).await?;
        Ok(self.test_cluster.all_ready().await?)
    }

    async fn maintain(&mut self) -> Result<(), StopReason> {
        let order = self.shuffled_node_numbers();
        let away = order[0];
        let other = order[1];
        let id = self.id(away);
        let topic = format!("{}-retired", self.world.name());
        self.command(&format!("topic create {topic} -p 1")).await?;
        self.command(&format!("node maintenance {id}")).await?;
        self.stop(&[away]).await?;
        self.command(&format!("topic delete {topic}")).await?;
        self.wait_served().await;
        self.probe_during_fault(Service::None);
        self.stop(&[other]).await?;
        self.start(&[other]).await?;
        self.start_late(&[away]).await?;
        self.command(&format!("node maintenance {id} --undo")).await.map(drop)
    }

    async fn suspend(&mut self) -> Result<(), StopReason> {
        self.probe_during_fault(Service::None);
        self.test_cluster.nodes.iter_mut().try_for_each(Node::pause)?;
        sleep(SUSPEND_DURATION).await;
        self.test_cluster.nodes.iter_mut().try_for_each(Node::resume)?;
        self.probe_during_fault(Service::Full);
        self.wait_healthy().await
    }

    async fn drain(&mut self) -> Result<(), StopReason> {
        let number = self.pick(self.test_cluster.numbers());
        let id = self.id(number);
        self.command(&format!("node drain {id}")).await?;
        self.wait_served().await;
        self.command(&format!("node drain {id} --undo")).await.map(drop)
    }

    /// Adds a node at the first free address.
    async fn add(&mut self) -> Result<(), StopReason> {
        let taken = self.test_cluster.numbers();
        let free = (1..=taken.len()).find(|number| !taken.contains(number));
        let number = free.unwrap_or(taken.len() + 1);
        (self.progress)(&format!("  join [{number}]"));
        self.test_cluster.add(number).await?;
        self.test_cluster.nodes.iter().for_each(|node| self.logs.follow(node.log()));
        self.wait_healthy().await
    }

    /// Removes a node from the cluster, and returns whether that worked.
    async fn remove(&mut self, number: usize) -> Result<bool, StopReason> {
        let id = self.id(number);
        if self.command(&format!("node remove {id}")).await?.is_none() {
            self.command(&format!("node drain {id} --undo")).await?;
            return Ok(false);
        }
        self.wait_ended(&[number], "did not end after its removal").await?;
        if let Some(node) = self.test_cluster.node(number) {
            std::fs::remove_dir_all(&node.data)?;
        }
        self.test_cluster.nodes.retain(|node| node.number != number);
        self.settle().await?;
        Ok(true)
    }

    async fn replace(&mut self) -> Result<(), StopReason> {
        let old = self.pick(self.test_cluster.numbers());
        self.add().await?;
        self.remove(old).await.map(drop)
    }

    async fn shrink(&mut self) -> Result<(), StopReason> {
        let mut leaving = self.shuffled_node_numbers();
        let size = leaving.len();
        // The node that stays must be at one of the clients' bootstrap addresses.
        let stays = leaving.iter().position(|number| *number <= self.world.bootstrap.len());
        leaving.remove(stays.unwrap_or_default());
        for number in leaving {
            if !self.remove(number).await? {
                break;
            }
        }
        let fewest = self.test_cluster.nodes.len();
        while self.test_cluster.nodes.len() < size {
            self.add().await?;
        }
        self.expect_factors(fewest).await?;
        self.raise_other_factors().await
    }

    async fn move_replicas(&mut self) -> Result<(), StopReason> {
        for topic in self.world.topics() {
            // The topic is first reduced to two replicas, so that replicas move even in a cluster
            // of three nodes.
            for count in [2, 3] {
                self.reassign(&topic, count).await?;
            }
            self.command("partition elect --all").await?;
            self.command(&format!("topic alter {topic} --unpin")).await?;
        }
        // Each of these topics tests one pair of a replication factor and a minimum ISR size, so it
        // is moved to as many nodes as its factor says.
        for (topic, pair) in self.world.pair_topics() {
            self.reassign(&topic, pair.factor).await?;
            self.command(&format!("topic alter {topic} --unpin")).await?;
        }
        self.command("cluster rebalance").await.map(drop)
    }

    async fn change_configs(&mut self) -> Result<(), StopReason> {
        let topic = self.pick(self.world.topics());
        let (topic_config, value) = self.pick(TOPIC_CONFIGS.to_vec());
        self.command(&format!("topic alter {topic} --config {topic_config}={value}")).await?;
        let (cluster_config, value) = self.pick(CLUSTER_CONFIGS.to_vec());
        self.command(&format!("cluster config set {cluster_config}={value}")).await?;
        self.wait_served().await;
        self.command(&format!("topic alter {topic} --delete-config {topic_config}")).await?;
        self.command(&format!("cluster config unset {cluster_config}")).await.map(drop)
    }

    async fn rotate_ca(&mut self, applications: &mut Applications) -> Result<(), StopReason> {
        self.command("node ca rotate").await?;
        let Some(both_cas) = self.command("node ca show --pem").await? else { return Ok(()) };
        self.world.set_security(self.test_cluster.trust(both_cas.as_bytes())?);
        applications.redeploy(Duration::ZERO).await;
        self.wait_served().await;
        self.command("node ca rotate --finish").await.map(drop)
    }
}
