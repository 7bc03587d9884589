//! A routine torture run: instead of injecting faults, a simulated operator performs maintenance
//! tasks (chores), while client applications run and are redeployed. `check::routine` checks the
//! resulting history. A key is the number of a partition in that history. Extra topics test other
//! settings, each with its own *pair* of a replication factor and a minimum ISR. An application is
//! *served* when it makes progress. When the CLI refuses a command, it may suggest other commands,
//! its *advice*.
//!
//! Invariants:
//! - Each chore begins on a healthy cluster of the original size, with all applications served.
//! - The history says when a majority and the applications ran, and which partitions had to accept
//!   writes.
//!
//! The operator never breaks anything, and never follows advice that gives up records.

mod advice;
mod chores;
mod factors;
mod lag;
mod watch;
mod write_availability;

pub use chores::Chore;

use super::check::routine::{Event, REBALANCE_MAX, are_all_flows_served, are_all_keys_written};
use super::check::{DOWN, NOT_STOPPED};
use super::history::{Key, Op};
use super::random_choice::remove_random;
use super::test_cluster::{Error, TestCluster};
use super::workload::applications::{Applications, leader_acks_keys};
use super::workload::state::CommandRunner;
use super::workload::{World, retry_until};
use purlin_base::env::rng::Seeded;
use purlin_base::env::shutdown::Shutdown;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use watch::{Health, Logs};
use write_availability::WriteAvailability;

/// How long the cluster may take to be healthy after a step.
const HEALTHY_WAIT_MAX: Duration = Duration::from_secs(120);

const POLL_EVERY: Duration = Duration::from_millis(500);

/// How often a command is tried while its refusals give new advice.
const ATTEMPTS_MAX: usize = 6;

/// What a routine run does.
#[derive(Debug, Clone)]
pub struct Routine {
    /// The chores, of which there is at least one. Each is done once before any is repeated.
    pub chores: Vec<Chore>,
    /// Whether the run continues past its time until each chore was done.
    pub must_do_all: bool,
    /// How long a writer may wait while a majority runs.
    pub stall_max: Duration,
    /// How long followers are behind in the chores that slow them down.
    pub follower_lag: Duration,
}

impl Routine {
    /// Whether any of the chores slows followers down.
    pub(super) fn has_lag(&self) -> bool {
        self.chores.iter().any(|chore| chore.has_lag())
    }
}

/// The level of service that the cluster must provide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Service {
    /// No operation has to succeed.
    None,
    /// Only writes with `acks=1`, because commits wait for slow followers.
    Appends,
    /// Every operation that each topic's running replicas allow.
    Full,
}

/// Performs the chores of a routine run.
pub(super) struct Operator<'a> {
    test_cluster: &'a mut TestCluster,
    /// What all clients of the run share, including the recorder of the history.
    world: Arc<World>,
    /// Runs `purlin` commands.
    tools: CommandRunner,
    routine: &'a Routine,
    rng: Seeded,
    /// Runs `purlin cluster health`.
    health: Health,
    /// How far each node's log output has been read.
    logs: Logs,
    /// The level of service that the cluster must provide now.
    service: Service,
    /// Knows where the replicas are and which nodes are stopped, and so which partitions must
    /// accept writes.
    availability: WriteAvailability,
    /// Receives the lines of progress output.
    progress: &'a mut dyn FnMut(&str),
}

/// Why the operator stops working.
enum StopReason {
    /// The test harness itself has failed.
    TestCluster(Error),
    /// The cluster stays unhealthy, so further chores would not be routine work.
    Unhealthy(String),
}

impl<E: Into<Error>> From<E> for StopReason {
    fn from(error: E) -> Self {
        Self::TestCluster(error.into())
    }
}

impl<'a> Operator<'a> {
    pub(super) fn new(
        test_cluster: &'a mut TestCluster,
        world: Arc<World>,
        (routine, tools): &'a (Routine, CommandRunner),
        seed: u64,
        progress: &'a mut dyn FnMut(&str),
    ) -> Self {
        let mut logs = Logs::default();
        test_cluster.nodes.iter().for_each(|node| logs.follow(node.log()));
        let health = Health::new(world.clone(), tools.clone(), "health");
        let tools = tools.clone();
        let rng = Seeded::new(seed);
        let availability = WriteAvailability::default();
        Self {
            test_cluster,
            world,
            tools,
            routine,
            rng,
            health,
            logs,
            service: Service::None,
            availability,
            progress,
        }
    }

    pub(super) async fn run(mut self, until: Instant, stop: &Shutdown) -> Result<(), Error> {
        let mut applications = Applications::new(self.world.clone());
        let monitor = Health::new(self.world.clone(), self.tools.clone(), "monitor");
        let result = tokio::select! {
            result = self.perform_chores(&mut applications, until, stop) => result,
            never = monitor.sample() => match never {},
        };
        self.probe_during_fault(Service::None);
        applications.stop().await;
        self.logs.read(&self.world)?;
        match result {
            Err(StopReason::TestCluster(error)) => return Err(error),
            Err(StopReason::Unhealthy(why)) => {
                self.record_stuck(format!("the cluster stays unhealthy: {why}"))
            }
            Ok(()) => {}
        }
        Ok(())
    }

    /// Performs chores in random order until the run ends.
    async fn perform_chores(
        &mut self,
        applications: &mut Applications,
        until: Instant,
        stop: &Shutdown,
    ) -> Result<(), StopReason> {
        self.wait_healthy().await?;
        applications.start();
        self.probe_during_fault(Service::Full);
        self.settle().await?;
        self.expect_factors(self.test_cluster.nodes.len()).await?;
        let mut undrawn = Vec::new();
        for round in 0_usize.. {
            let has_chores_left = self.routine.must_do_all && round < self.routine.chores.len();
            let is_late = Instant::now() >= until && !has_chores_left;
            if is_late || stop.has_begun() || self.world.recorder.is_full() {
                break;
            }
            if undrawn.is_empty() {
                undrawn.clone_from(&self.routine.chores);
            }
            let chore = remove_random(&mut undrawn, &mut self.rng);
            let name = chore.name();
            (self.progress)(&name);
            self.world.recorder.fault(&name, "a chore", true);
            self.perform(chore, applications).await?;
            self.restore_pairs().await?;
            self.settle().await?;
            self.world.recorder.fault(&name, "a chore", false);
        }
        Ok(())
    }

    /// Waits until the applications make progress and the cluster is healthy, and records new
    /// warnings from the nodes' logs.
    async fn settle(&mut self) -> Result<(), StopReason> {
        self.wait_served().await;
        self.wait_healthy().await?;
        Ok(self.logs.read(&self.world)?)
    }

    /// Records which service the cluster must provide from now on, so that the checker counts its
    /// stalls.
    fn probe_during_fault(&mut self, service: Service) {
        self.service = service;
        self.world.observe(&match service {
            Service::Full => Event::Open {
                keys: self.application_key_count(),
                stall_ms_max: self.stall_ms_max(),
            },
            Service::None | Service::Appends => Event::Closed,
        });
        self.record_required_keys();
    }

    /// Records in the history which partitions must accept writes from now on.
    fn record_required_keys(&self) {
        let keys = self.required_keys().iter().map(|key| key.0).collect();
        self.world.observe(&Event::Owed { keys, stall_ms_max: self.stall_ms_max() });
    }

    /// The partitions that must accept writes now, in addition to the applications' partitions,
    /// which [`Event::Open`] covers.
    fn required_keys(&self) -> Vec<Key> {
        match self.service {
            Service::None => Vec::new(),
            Service::Appends => leader_acks_keys(&self.world),
            Service::Full => {
                let pair_partitions = self.world.pair_partitions().into_iter();
                pair_partitions
                    .filter(|partition| self.availability.must_accept_writes(partition))
                    .map(|partition| partition.key)
                    .collect()
            }
        }
    }

    fn stall_ms_max(&self) -> u64 {
        u64::try_from(self.routine.stall_max.as_millis()).unwrap_or(u64::MAX)
    }

    /// The number of partitions in the applications' topics.
    fn application_key_count(&self) -> u32 {
        self.world.load.topics * self.world.load.partitions
    }

    /// Waits until every application has made progress, or the history shows a stall.
    async fn wait_served(&self) {
        let recorder = &self.world.recorder;
        let begun = Instant::now();
        let from = recorder.with_ops(<[Op]>::len);
        let required_keys = self.required_keys();
        let is_served = |ops: &[Op]| {
            are_all_flows_served(ops, self.application_key_count())
                && are_all_keys_written(ops, &required_keys)
        };
        while begun.elapsed() <= self.routine.stall_max + REBALANCE_MAX
            && !recorder.with_ops(|ops| is_served(&ops[from..]))
        {
            sleep(POLL_EVERY).await;
        }
    }

    async fn wait_healthy(&mut self) -> Result<(), StopReason> {
        let begun = Instant::now();
        loop {
            let why = match self.health.query().await {
                // The cluster is healthy, but its quorum would not yet survive the failure of one
                // voter. The wait goes on, because a node that joins becomes a voter a moment
                // later.
                Ok(0) if self.test_cluster.nodes.len() >= 3 => "no voter may fail".to_owned(),
                Ok(_) => return Ok(()),
                Err(why) => why,
            };
            if begun.elapsed() > HEALTHY_WAIT_MAX {
                return Err(StopReason::Unhealthy(why));
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Records that the operator cannot complete a step.
    fn record_stuck(&mut self, what: String) {
        (self.progress)(&format!("  stuck: {what}"));
        self.world.observe(&Event::Stuck(what));
    }

    /// Runs a command once. Returns its output, or its refusal.
    async fn attempt(&mut self, command: &str) -> Result<String, String> {
        (self.progress)(&format!("  purlin {command}"));
        let words: Vec<&str> = command.split(' ').collect();
        let command_output = self.tools.run_on_cluster("command", &words, None).await;
        match command_output.code {
            Some(0) => Ok(command_output.stdout),
            Some(_) => Err(command_output.stderr),
            None => Err(format!("it did not finish\n{}", command_output.stderr)),
        }
    }

    /// Runs a command, and again after doing what each refusal advises. Returns its output, or
    /// reports that the advice does not help.
    async fn command(&mut self, command: &str) -> Result<Option<String>, StopReason> {
        let mut followed = BTreeSet::new();
        let mut refusal = String::new();
        for _ in 0..ATTEMPTS_MAX {
            refusal = match self.attempt(command).await {
                Ok(output) => return Ok(Some(output)),
                Err(refusal) => refusal,
            };
            self.report_refusal(&refusal);
            // Advice may have the placeholder `N` for a replication factor. Only the refusal to
            // remove a node gives such advice, so `N` becomes the number of nodes that would
            // remain.
            let advice = advice::commands(&refusal, self.test_cluster.nodes.len() - 1);
            if advice.is_empty() || !followed.insert(advice.clone()) {
                break;
            }
            for step in advice.iter().filter(|step| *step != command) {
                if step.starts_with("cluster health") {
                    self.wait_healthy().await?;
                    continue;
                }
                match self.attempt(step).await {
                    // The advice was the same command, with a flag.
                    Ok(output) if step.starts_with(&format!("{command} -")) => {
                        return Ok(Some(output));
                    }
                    Ok(_) => {}
                    Err(refusal) => self.report_refusal(&refusal),
                }
            }
        }
        self.record_stuck(format!("no advice helps `purlin {command}`: {}", one_line(&refusal)));
        Ok(None)
    }

    fn report_refusal(&mut self, refusal: &str) {
        (self.progress)(&format!("    {}", one_line(refusal)));
    }

    /// Sends SIGTERM to these nodes at once, and waits for them.
    async fn stop(&mut self, numbers: &[usize]) -> Result<(), StopReason> {
        if self.availability.are_all_running() {
            let replicas = self.pair_replicas().await?;
            self.availability.set_replicas(replicas, self.test_cluster.nodes.len());
        }
        let ids = self.ids(numbers);
        self.availability.stop(&ids);
        self.record_required_keys();
        (self.progress)(&format!("  stop {numbers:?}"));
        for node in self.test_cluster.nodes.iter_mut().filter(|node| numbers.contains(&node.number))
        {
            node.terminate()?;
        }
        Ok(self.wait_ended(numbers, NOT_STOPPED).await?)
    }

    /// Waits for these nodes to exit. A node that does not end cleanly is recorded as down, with
    /// `failure_text`.
    async fn wait_ended(&mut self, numbers: &[usize], failure_text: &str) -> Result<(), Error> {
        for node in self.test_cluster.nodes.iter_mut().filter(|node| numbers.contains(&node.number))
        {
            if !node.wait().await? {
                self.world.recorder.fault(DOWN, node.describe_exit(failure_text), true);
            }
        }
        Ok(())
    }

    async fn start(&mut self, numbers: &[usize]) -> Result<(), Error> {
        (self.progress)(&format!("  start {numbers:?}"));
        self.test_cluster.launch(numbers).await?;
        let ids = self.ids(numbers);
        self.availability.start(&ids);
        self.record_required_keys();
        Ok(())
    }

    /// The replicas' node ids for each partition of the topics that test other replication factors
    /// and minimum ISRs.
    async fn pair_replicas(&self) -> Result<BTreeMap<Key, Vec<i32>>, StopReason> {
        let until = Instant::now() + HEALTHY_WAIT_MAX;
        let replicas = retry_until(until, POLL_EVERY, || self.world.pair_replicas()).await;
        replicas.map_err(|error| StopReason::Unhealthy(error.to_string()))
    }

    /// Converts the test cluster's numbers of nodes to their node ids.
    fn ids(&mut self, numbers: &[usize]) -> Vec<i32> {
        numbers.iter().map(|number| self.id(*number)).collect()
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
