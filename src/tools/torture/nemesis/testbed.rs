//! The cluster under test, with the operations and queries that all families of faults build on.
//!
//! A node's number is its position in the test cluster, from 1. A replacement keeps the number, but
//! has a new node id. A finding is a failure that is recorded in the run's history. A bucket fault
//! affects the object store of tiered storage.

use super::bucket::BucketFaults;
use super::{FaultKind, FaultTarget, Scenario};
use crate::check::DOWN;
use crate::child::ChildGuard;
use crate::disk::PowerCut;
use crate::note::State;
use crate::recorder::Recorder;
use crate::routine::Routine;
use crate::test_cluster::{Error, Node, TestCluster};
use crate::workload::state::CommandRunner;
use crate::workload::{self, World};
use purlin_base::env::rng::Seeded;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_client_core::cluster::PartitionInfo;
use std::collections::BTreeMap;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long replicas may take to be in sync again when nothing is broken.
pub(super) const IN_SYNC_WAIT_MAX: Duration = Duration::from_secs(60);

/// The capacity of a full disk, in bytes.
pub(super) const FULL_DISK_BYTES: u64 = 1;

/// `errno` of a sync that fails: EIO.
pub(super) const IO_ERROR: i32 = 5;

/// A fault during which the cluster must keep serving lasts at least this long, so that the cluster
/// has to react to it.
pub(super) const FAULT_DURATION_MIN: Duration = Duration::from_secs(10);

/// The chance that a bucket fault overlaps another fault, in percent.
const OVERLAP_CHANCE: u64 = 50;

/// The faults that a run may inject.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// The single faults. [`FaultKind::lacks`] must report no missing requirement for them.
    pub(crate) kinds: Vec<FaultKind>,
    /// The sequences of several faults that may be run.
    pub(crate) scenarios: Vec<Scenario>,
    /// Routine maintenance to perform instead of faults, and the runner for its commands.
    pub(crate) routine: Option<(Routine, CommandRunner)>,
    pub(crate) fault_targets: Vec<FaultTarget>,
    /// The approximate duration of a fault.
    pub(crate) interval: Duration,
    /// The signal that ends the faults early.
    pub(crate) stop: Shutdown,
}

/// The nodes of a run, its history, and the plan and random generator of its faults.
#[derive(Debug)]
pub(crate) struct Testbed {
    pub(crate) test_cluster: TestCluster,
    /// The state that the run's workloads share, which also creates clients.
    pub(super) world: Arc<World>,
    /// Writes the run's history.
    pub(super) recorder: Arc<Recorder>,
    /// The random generator of the next or current fault.
    pub(super) rng: Seeded,
    pub(super) plan: Plan,
    /// The bucket's faults. They are kept here, because one may overlap a fault of any other
    /// family.
    pub(super) bucket: BucketFaults,
}

impl Testbed {
    pub(super) fn new(test_cluster: TestCluster, world: Arc<World>, seed: u64, plan: Plan) -> Self {
        let recorder = Arc::clone(&world.recorder);
        Self {
            test_cluster,
            world,
            recorder,
            rng: Seeded::new(seed),
            plan,
            bucket: BucketFaults::default(),
        }
    }

    /// Whether the run must end early, because it was stopped or its history is full.
    pub(super) fn is_over(&self) -> bool {
        self.plan.stop.has_begun() || self.recorder.is_full()
    }

    /// Waits for a random time between 0.5 and 1.5 times `plan.interval * percent / 100`, but not
    /// past `until`.
    pub(super) async fn pause(&mut self, until: Instant, percent: u64) {
        let interval = self.plan.interval;
        let most_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX) * percent / 100;
        let wait = Duration::from_millis(most_ms / 2 + self.rng.below(most_ms + 1));
        let wait = wait.min(until.saturating_duration_since(Instant::now()));
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = self.plan.stop.wait() => {}
        }
    }

    /// Starts nodes that are down, and records a finding for any that had not stopped in time.
    pub(super) async fn launch(&mut self, numbers: &[usize]) -> Result<(), Error> {
        for stop_failure in self.test_cluster.launch(numbers).await? {
            self.recorder.fault(DOWN, stop_failure, true);
        }
        Ok(())
    }

    pub(super) fn slow_disks(&mut self, nodes: &[usize], delay: Duration) {
        self.test_cluster.on_disks(nodes, |disk| disk.slow_syncs(delay));
    }

    /// Kills the nodes. Half of the time they also lose unsynced writes, if their disks can
    /// simulate a power cut.
    pub(super) async fn crash(&mut self, nodes: &[usize]) -> Result<(), Error> {
        self.restart_exited_nodes().await?;
        if self.rng.chance(50) {
            return self.test_cluster.kill(nodes).await;
        }
        let seed = self.rng.next_u64();
        self.test_cluster
            .cut_power(nodes, |node| PowerCut::Seeded(seed.wrapping_add(node as u64)))
            .await
    }

    /// Crashes all nodes at a moment when every replica is in sync. Returns false if no such moment
    /// comes.
    pub(super) async fn crash_all_once_in_sync(&mut self) -> Result<bool, Error> {
        if !workload::write_all(&self.world, IN_SYNC_WAIT_MAX).await || !self.wait_in_sync().await {
            return Ok(false);
        }
        self.crash(&self.test_cluster.numbers()).await?;
        Ok(true)
    }

    /// Ends all bucket, network, clock and disk faults, and resumes or starts every node.
    pub(super) async fn heal_all(&mut self) -> Result<(), Error> {
        self.restart_exited_nodes().await?;
        self.bucket.heal(&self.test_cluster, &self.recorder);
        self.test_cluster.links.heal()?;
        let numbers = self.test_cluster.numbers();
        for number in &numbers {
            self.test_cluster.set_clock(*number, 0)?;
            if let Some(disk) = self.test_cluster.disk(*number) {
                disk.set_capacity(None);
                disk.slow_syncs(Duration::ZERO);
                disk.hang_syncs(false);
                disk.lift_faults();
            }
            if let Some(node) =
                self.test_cluster.node(*number).filter(|node| node.state == State::Paused)
            {
                node.resume()?;
            }
        }
        self.launch(&numbers).await
    }

    /// Records a finding for each node that exited by itself, and restarts it.
    pub(super) async fn restart_exited_nodes(&mut self) -> Result<(), Error> {
        let mut exited = Vec::new();
        for node in &mut self.test_cluster.nodes {
            if node.state != State::Down && !node.runs()? {
                self.recorder.fault(DOWN, node.describe_exit("ended by itself"), true);
                node.kill()?;
                exited.push(node.number);
            }
        }
        self.launch(&exited).await
    }

    /// In a run with bucket faults, may start one that lasts until [`BucketFaults::heal`].
    pub(super) fn overlap_bucket_fault(&mut self, progress: &mut impl FnMut(&str)) {
        if self.plan.scenarios.contains(&Scenario::Bucket) && self.rng.chance(OVERLAP_CHANCE) {
            let name = Scenario::Bucket.name();
            let what = self.bucket.start(&self.test_cluster, &self.recorder, &mut self.rng);
            self.recorder.fault(name, &what, true);
            progress(&format!("{name}, during the next fault: {what}"));
            self.bucket.set_overlapping(what);
        }
    }

    /// The node's id as text, for a command line.
    pub(super) fn node_id_text(&self, number: usize) -> String {
        self.node_id(number).to_string()
    }

    pub(super) fn node_id(&self, number: usize) -> NodeId {
        let node = self.test_cluster.nodes.iter().find(|node| node.number == number);
        NodeId(node.map_or(0, |node| node.id))
    }

    pub(super) fn nodes_except(&self, number: usize) -> Vec<usize> {
        self.test_cluster.numbers().into_iter().filter(|node| *node != number).collect()
    }

    pub(super) async fn admin(&self) -> Option<Admin> {
        self.world.admin("torture-nemesis").await.ok()
    }

    /// Runs a `purlin` command against the cluster, as an operator would. Returns whether it
    /// succeeded, which it need not during a fault.
    pub(super) async fn run_command(&self, words: &[&str]) -> Result<bool, Error> {
        self.run_command_with_stdout(words, Stdio::null()).await
    }

    /// Runs a command with `--force`, without which it would refuse to act while another fault has
    /// degraded the cluster. The flag is left out if the binary under test does not know it.
    pub(super) async fn run_forced(&self, words: &[&str]) -> Result<bool, Error> {
        let mut forced = words.to_vec();
        forced.extend(["--force", "--help"]);
        let has_flag = self.run_command(&forced).await?;
        forced.truncate(words.len() + usize::from(has_flag));
        self.run_command(&forced).await
    }

    pub(super) async fn run_command_with_stdout(
        &self,
        words: &[&str],
        stdout: Stdio,
    ) -> Result<bool, Error> {
        let mut command = Command::new(self.test_cluster.binary());
        command.args(words).args(["-b", &self.test_cluster.addresses().join(",")]);
        command
            .envs(self.test_cluster.command_config().map(|path| ("PURLIN_COMMAND_CONFIG", path)));
        command.stdin(Stdio::null()).stdout(stdout).stderr(Stdio::null());
        let mut running = ChildGuard(command.spawn()?);
        let begun = Instant::now();
        while begun.elapsed() < IN_SYNC_WAIT_MAX {
            if let Some(status) = running.0.try_wait()? {
                return Ok(status.success());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(false)
    }

    /// The numbers of the nodes that vote. It is empty if the quorum cannot be described.
    pub(super) async fn voters(&self) -> Vec<usize> {
        let Some(admin) = self.admin().await else { return Vec::new() };
        let quorum = admin.describe_quorum().await;
        let voters = quorum.map(|quorum| quorum.voters).unwrap_or_default();
        voters.iter().filter_map(|voter| self.test_cluster.number_of(voter.id.0)).collect()
    }

    /// The leader epoch of each partition of the workloads' main topics, by `topic-index`. The map
    /// is empty if no node responds.
    pub(super) async fn leader_epochs(&self) -> BTreeMap<String, i32> {
        let mut epochs = BTreeMap::new();
        let Some(admin) = self.admin().await else { return epochs };
        let Ok(topics) = admin.all_topics().await else { return epochs };
        for (name, topic) in
            topics.topics.iter().filter(|(name, _)| self.world.key(name, 0).is_some())
        {
            // Read-only partitions are skipped, because a node without a quorum shows old epochs.
            for (index, partition) in
                topic.partitions.iter().enumerate().filter(|(_, p)| !p.is_read_only())
            {
                epochs.insert(format!("{name}-{index}"), partition.leader_epoch.0);
            }
        }
        epochs.retain(|_, epoch| *epoch >= 0);
        epochs
    }

    /// Waits until every replica is in sync. Returns false after `IN_SYNC_WAIT_MAX`.
    pub(super) async fn wait_in_sync(&self) -> bool {
        let until = Instant::now() + IN_SYNC_WAIT_MAX;
        while Instant::now() < until {
            let is_fully_in_sync = |partition: &PartitionInfo| {
                partition.leader.is_some() && partition.isr.len() == partition.replicas.len()
            };
            if self.every_partition(is_fully_in_sync).await {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// Whether each partition has an in-sync replica outside these nodes, which are down.
    pub(super) async fn has_isr_outside(&self, numbers: &[usize]) -> bool {
        let down_ids: Vec<NodeId> = self
            .test_cluster
            .nodes
            .iter()
            .filter(|node| numbers.contains(&node.number))
            .map(|node| NodeId(node.id))
            .collect();
        self.every_partition(|partition| partition.isr.iter().any(|node| !down_ids.contains(node)))
            .await
    }

    /// Whether a majority of the metadata voters still runs if this node never returns. A node that
    /// was lost earlier may still be a voter, because its removal is slow or has failed.
    pub(super) async fn quorum_survives_without(&self, number: usize) -> bool {
        let Some(admin) = self.admin().await else { return false };
        let Ok(quorum) = admin.describe_quorum().await else { return false };
        let stays = |id: NodeId| {
            let mut nodes = self.test_cluster.nodes.iter();
            nodes.any(|node| node.id == id.0 && node.number != number && node.state == State::Up)
        };
        let staying = quorum.voters.iter().filter(|voter| stays(voter.id)).count();
        staying > quorum.voters.len() / 2
    }

    /// Whether `predicate` holds for every partition. False if the metadata cannot be read.
    pub(super) async fn every_partition(&self, predicate: impl Fn(&PartitionInfo) -> bool) -> bool {
        let Some(admin) = self.admin().await else { return false };
        let Ok(topics) = admin.all_topics().await else { return false };
        topics.topics.values().flat_map(|topic| &topic.partitions).all(predicate)
    }

    /// Kills, stops or pauses the nodes. Other kinds of fault send no signal.
    pub(super) async fn signal(&mut self, kind: FaultKind, nodes: &[usize]) -> Result<(), Error> {
        match kind {
            FaultKind::Kill => self.test_cluster.kill(nodes).await?,
            FaultKind::Stop => self.test_cluster.on_nodes(nodes, Node::terminate)?,
            FaultKind::Pause => self.test_cluster.on_nodes(nodes, Node::pause)?,
            _ => {}
        }
        Ok(())
    }
}
