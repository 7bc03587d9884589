//! The nemesis, which injects faults into the cluster and heals them.
//!
//! It works in rounds: one or two faults begin, last for a while and end, and the cluster gets a
//! short rest. The seed decides which faults occur. Their timing, and which nodes run at that time,
//! depend on the machine. Each fault has its own random generator, so that a fault that takes
//! another course does not change the later ones.
//!
//! Invariants:
//! - Each fault is in the history with its beginning and its end.
//! - A fault that may cost a replica its records for good comes alone, while all others are in sync; a
//!   cluster is not held to keep what it was left no copy of.
//! - After [`Nemesis::mend`] nothing is broken any more.
//!
//! The nemesis never breaks what is not part of the run.

mod absence;
mod bucket;
mod composed;
mod corrupt;
mod death;
mod divergence;
mod health;
mod kinds;
mod links;
mod minority;
mod network;
mod rollback;
mod scenario;
mod targets;

pub use kinds::FaultKind;
pub use scenario::Scenario;
pub use targets::Who;

use super::chance::take;
use super::check::{ALL, DOWN, UNSYNCED};
use super::child::Running;
use super::disk::{Cut, Fault as DiskFault, On};
use super::note::State;
use super::recorder::Recorder;
use super::routine::{Operator, Routine};
use super::site::{Error, Node, Site};
use super::workload::state::Tools;
use super::workload::{self, World};
use purlin_base::env::rng::Seeded;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_client_core::admin::Move;
use purlin_client_core::cluster::PartitionInfo;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long replicas may take to be in sync again when nothing is broken.
const SYNC_MAX: Duration = Duration::from_secs(60);

/// How long a sync takes on a slow disk.
const SLOW_SYNC: Duration = Duration::from_millis(50);

/// Bytes that a full disk has room for.
const FULL_DISK_BYTES: u64 = 1;

/// `errno` of a sync that fails: EIO.
const IO_ERROR: i32 = 5;

/// A fault that is in effect.
#[derive(Debug)]
struct Broken {
    kind: FaultKind,
    what: String,
    nodes: Vec<usize>,
}

/// Injects and heals the faults of a run.
#[derive(Debug)]
pub(super) struct Nemesis {
    pub(super) site: Site,
    world: Arc<World>,
    recorder: Arc<Recorder>,
    seed: u64,
    /// The random generator of the next or current fault.
    chance: Seeded,
    plan: Plan,
    /// The drained nodes, whose drain has yet to be undone.
    drained: Vec<usize>,
    /// Patterns of broken links that were not drawn yet.
    patterns: Vec<links::Pattern>,
    bucket: bucket::BucketFaults,
    /// Records that must outlive the current scenario.
    canary: Option<workload::canary::Canary>,
}

/// The faults that a run may inject.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    /// The single faults. [`FaultKind::lacks`] must report no missing requirement for them.
    pub(super) kinds: Vec<FaultKind>,
    pub(super) scenarios: Vec<Scenario>,
    /// Planned work instead of faults, and what runs its commands.
    pub(super) routine: Option<(Routine, Tools)>,
    pub(super) whom: Vec<Who>,
    /// How long a fault lasts, about.
    pub(super) interval: Duration,
    /// Ends the faults early when it begins.
    pub(super) stop: Shutdown,
}

/// The index of the node whose storage, clock and settings go wrong in composed faults.
pub(super) fn victim_index(seed: u64, nodes: usize) -> usize {
    usize::try_from(seed % nodes as u64).unwrap_or_default()
}

impl Nemesis {
    pub(super) fn new(site: Site, world: Arc<World>, seed: u64, plan: Plan) -> Self {
        let recorder = Arc::clone(&world.recorder);
        Self {
            site,
            world,
            recorder,
            seed,
            chance: Seeded::new(seed),
            plan,
            drained: Vec::new(),
            patterns: Vec::new(),
            bucket: bucket::BucketFaults::default(),
            canary: None,
        }
    }

    pub(super) fn has_faults(&self) -> bool {
        !self.plan.kinds.is_empty()
            || !self.plan.scenarios.is_empty()
            || self.plan.routine.is_some()
    }

    /// Injects and heals faults until `until`. `progress` receives a message for each.
    pub(super) async fn run(
        &mut self,
        until: Instant,
        progress: &mut impl FnMut(&str),
    ) -> Result<(), Error> {
        if let Some(routine) = &self.plan.routine {
            let operator =
                Operator::new(&mut self.site, self.world.clone(), routine, self.seed, progress);
            return Box::pin(operator.run(until, &self.plan.stop)).await;
        }
        if self.plan.kinds.contains(&FaultKind::Membership) {
            // A node that joins is wiped even if its removal fails, so it must not be given replicas.
            self.operate(&["cluster", "rebalance", "--auto", "off"]).await?;
        }
        let mut deck = Vec::new();
        for round in 0_u64.. {
            if Instant::now() >= until || self.is_over() {
                break;
            }
            self.chance = self.chance_of(round, 0);
            let count = if self.chance.chance(35) { 2 } else { 1 };
            self.pause(until, 30).await;
            if let Some(scenario) = self.pick_scenario(&mut deck) {
                self.compose(scenario, until, progress).await?;
                continue;
            }
            self.overlap_bucket_fault(progress);
            let mut broken = Vec::new();
            for index in 0..count {
                self.chance = self.chance_of(round, 1 + index);
                let Some(kind) = self.pick(&broken) else { break };
                if Instant::now() >= until || self.is_over() {
                    break;
                }
                if !broken.is_empty() {
                    // The first fault gets time to take effect before the second begins.
                    self.pause(until, 50).await;
                }
                let begun = self.begin(kind).await?;
                progress(&format!("{}: {}", kind.name(), begun.what));
                broken.push(begun);
            }
            self.pause(until, 100).await;
            let mut ended = Vec::new();
            for one in broken {
                if !ended.is_empty() {
                    self.pause(until, 30).await;
                }
                self.end(&one).await?;
                ended.push(one);
            }
            self.look_for_the_fallen().await?;
            // A node may become ready only after all faults of the round have ended.
            self.site.all_ready().await?;
            self.heal_bucket();
            self.undo_drains().await?;
            workload::query_settled(&self.world).await;
            for one in ended {
                if one.kind.is_costly() {
                    self.in_sync().await;
                }
                self.recorder.fault(one.kind.name(), one.what, false);
            }
        }
        Ok(())
    }

    /// The random generator for one fault of one round.
    fn chance_of(&self, round: u64, index: u64) -> Seeded {
        let number = 4 * round + index;
        Seeded::new(self.seed.wrapping_add(number.wrapping_mul(0xd134_2543_de82_ef95)))
    }

    /// Whether the run ends before its time.
    fn is_over(&self) -> bool {
        self.plan.stop.has_begun() || self.recorder.is_full()
    }

    /// Waits for about `percent` percent of the fault interval, but not past `until`.
    async fn pause(&mut self, until: Instant, percent: u64) {
        let interval = self.plan.interval;
        let most_ms = u64::try_from(interval.as_millis()).unwrap_or(u64::MAX) * percent / 100;
        let wait = Duration::from_millis(most_ms / 2 + self.chance.below(most_ms + 1));
        let wait = wait.min(until.saturating_duration_since(Instant::now()));
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = self.plan.stop.wait() => {}
        }
    }

    /// The scenario of this round, if it has one. Each is drawn once before any is repeated.
    fn pick_scenario(&mut self, deck: &mut Vec<Scenario>) -> Option<Scenario> {
        let scenarios = self.plan.scenarios.len() as u64;
        if self.chance.below(scenarios + self.plan.kinds.len() as u64) >= scenarios {
            return None;
        }
        if deck.is_empty() {
            deck.clone_from(&self.plan.scenarios);
        }
        Some(take(deck, &mut self.chance))
    }

    fn pick(&mut self, broken: &[Broken]) -> Option<FaultKind> {
        let is_alone = |kind: &FaultKind| kind.is_costly();
        if broken.iter().any(|one| is_alone(&one.kind)) {
            return None;
        }
        let free = self.plan.kinds.iter().copied().filter(|kind| {
            let is_new = broken.iter().all(|one| one.kind != *kind);
            // Two network faults would share one set of rules, so they never overlap.
            let is_apart =
                !kind.needs_network() || broken.iter().all(|one| !one.kind.needs_network());
            is_new && is_apart && (broken.is_empty() || !is_alone(kind))
        });
        let free: Vec<FaultKind> = free.collect();
        let index = usize::try_from(self.chance.below(free.len() as u64)).ok()?;
        free.get(index).copied()
    }

    async fn begin(&mut self, kind: FaultKind) -> Result<Broken, Error> {
        if kind.is_costly() && !self.in_sync().await {
            // The fault could destroy the only copy of some records.
            return Ok(Broken {
                kind,
                what: "left out: replicas are missing".to_owned(),
                nodes: Vec::new(),
            });
        }
        let (nodes, who) = self.targets(kind).await;
        if nodes.is_empty() {
            return Ok(Broken { kind, what: "left out: no node runs".to_owned(), nodes });
        }
        let one = nodes.first().copied().unwrap_or(1);
        let names =
            |nodes: &[usize]| nodes.iter().map(usize::to_string).collect::<Vec<_>>().join(", ");
        let what = match kind {
            kind if kind.splits() || kind == FaultKind::OneWay => {
                let Some(what) = self.split(kind, one).await? else {
                    let what = "left out: whoever leads is the controller".to_owned();
                    return Ok(Broken { kind, what, nodes });
                };
                what
            }
            FaultKind::Membership => format!("node {} joins", self.site.nodes.len() + 1),
            FaultKind::Moves => "leaders and replicas".to_owned(),
            _ => format!("{who}: {}", names(&nodes)),
        };
        // These may be refused or reduced to a kill, so they are recorded only afterwards.
        let is_sure = !matches!(kind, FaultKind::Corrupt | FaultKind::Drain | FaultKind::Wipe);
        if is_sure {
            self.recorder.fault(kind.name(), &what, true);
        }
        let done = self.strike(kind, &nodes).await?;
        let Some(kind) = done else {
            return Ok(Broken { kind, what: "left out: it was refused".to_owned(), nodes });
        };
        if !is_sure {
            self.recorder.fault(kind.name(), &what, true);
        }
        Ok(Broken { kind, what, nodes })
    }

    /// Injects the fault. Returns the kind that took place, which may be a plain kill instead, or
    /// `None` if the cluster refused.
    async fn strike(
        &mut self,
        kind: FaultKind,
        nodes: &[usize],
    ) -> Result<Option<FaultKind>, Error> {
        let one = nodes.first().copied().unwrap_or(1);
        match kind {
            FaultKind::Kill => self.site.kill(nodes).await?,
            FaultKind::Stop => self.site.on_nodes(nodes, Node::terminate)?,
            FaultKind::Pause => self.site.on_nodes(nodes, Node::pause)?,
            FaultKind::Clients => {
                for number in nodes {
                    self.site.links.drop_packets_of_clients(*number)?;
                }
            }
            FaultKind::Slow => {
                nodes.iter().try_for_each(|node| self.site.links.slow_down(*node, 200))?;
            }
            FaultKind::Lossy => {
                nodes.iter().try_for_each(|node| self.site.links.lose_packets(*node, 20))?;
            }
            FaultKind::DiskFull => {
                self.site.on_disks(nodes, |disk| disk.set_capacity(Some(FULL_DISK_BYTES)))
            }
            FaultKind::DiskSlow => self.slow_disks(nodes, SLOW_SYNC),
            FaultKind::SyncError => {
                // Only partition data fails, because a node exits if it cannot sync its metadata.
                let on = On::Sync;
                let skip = 0;
                let times = u64::MAX;
                let errno = IO_ERROR;
                self.site.on_disks(nodes, |disk| {
                    for path_part in ["logs/torture-", ".wal"].map(str::to_owned) {
                        disk.inject(DiskFault { on, path_part, skip, times, errno });
                    }
                });
            }
            FaultKind::Power => {
                // Slow syncs leave more unsynced data at the cut, on some disks more than on
                // others.
                let alone = self.chance.chance(60);
                let is_slow =
                    |number: &usize| if alone { *number == one } else { self.chance.chance(50) };
                let slow: Vec<usize> = nodes.iter().copied().filter(is_slow).collect();
                self.slow_disks(&slow, SLOW_SYNC);
                tokio::time::sleep(4 * SLOW_SYNC).await;
                let seed = self.chance.next_u64();
                let cut = |number: usize| match seed % 3 {
                    0 => Cut::Everything,
                    _ => Cut::Seeded(seed.wrapping_add(number as u64)),
                };
                self.site.cut_power(nodes, cut).await?;
                self.slow_disks(nodes, Duration::ZERO);
            }
            FaultKind::Corrupt => {
                self.site.kill(nodes).await?;
                // A replica may have fallen behind in the last moment.
                if !self.others_have_all(nodes).await {
                    return Ok(Some(FaultKind::Kill));
                }
                for number in nodes {
                    if let Some(node) = self.site.node(*number) {
                        corrupt::inject(&node.data, &mut self.chance)?;
                    }
                }
            }
            FaultKind::Clock => {
                let most = 3_600;
                let seconds = i64::try_from(self.chance.below(2 * most)).unwrap_or_default();
                self.site.set_clock(one, seconds - i64::try_from(most).unwrap_or_default())?;
            }
            FaultKind::Membership => self.site.add(self.site.nodes.len() + 1).await?,
            FaultKind::Drain => {
                self.drained.push(one);
                if !self.force(&["node", "drain", &self.id_of(one)]).await? {
                    return Ok(None);
                }
            }
            FaultKind::Wipe => {
                let is_survived = self.group_outlives(one).await;
                self.site.kill(&[one]).await?;
                if !is_survived {
                    return Ok(Some(FaultKind::Kill));
                }
                if let Some(node) = self.site.node(one) {
                    std::fs::remove_dir_all(&node.data)?;
                }
            }
            FaultKind::Moves => self.move_some().await,
            // `begin` has already split the network.
            _ => {}
        }
        Ok(Some(kind))
    }

    async fn end(&mut self, broken: &Broken) -> Result<(), Error> {
        let Broken { kind, what, nodes } = broken;
        match *kind {
            FaultKind::Kill | FaultKind::Stop | FaultKind::Power | FaultKind::Corrupt => {
                self.launch(nodes).await?;
            }
            FaultKind::Pause => self.site.on_nodes(nodes, |node| {
                if node.state == State::Paused { node.resume() } else { Ok(()) }
            })?,
            FaultKind::SyncError => {
                // What was never synced is gone with the page cache, as after a real failure.
                self.site.cut_power(nodes, |_| Cut::Everything).await?;
                self.launch(nodes).await?;
            }
            FaultKind::DiskFull => self.site.on_disks(nodes, |disk| disk.set_capacity(None)),
            FaultKind::DiskSlow => self.slow_disks(nodes, Duration::ZERO),
            FaultKind::Clock => {
                for number in nodes {
                    self.site.set_clock(*number, 0)?;
                }
            }
            FaultKind::Wipe => {
                for number in nodes {
                    let old = self.node_id(*number);
                    self.site.replace(*number).await?;
                    if let Some(run) = workload::state::Run::of(&self.world) {
                        run.replace_node(old, self.node_id(*number));
                    }
                    self.operate(&["node", "remove", &old.to_string()]).await?;
                }
            }
            FaultKind::Membership if what.ends_with("joins") => self.remove_last().await?,
            kind if kind.needs_network() => self.site.links.heal()?,
            _ => {}
        }
        Ok(())
    }

    /// Starts nodes that are down, and records a finding for any that had not stopped in time.
    async fn launch(&mut self, numbers: &[usize]) -> Result<(), Error> {
        for stuck in self.site.launch(numbers).await? {
            self.recorder.fault(DOWN, stuck, true);
        }
        Ok(())
    }

    fn slow_disks(&mut self, nodes: &[usize], delay: Duration) {
        self.site.on_disks(nodes, |disk| disk.slow_syncs(delay));
    }

    fn id_of(&self, number: usize) -> String {
        self.node_id(number).to_string()
    }

    fn node_id(&self, number: usize) -> NodeId {
        let node = self.site.nodes.iter().find(|node| node.number == number);
        NodeId(node.map_or(0, |node| node.id))
    }

    async fn admin(&self) -> Option<Admin> {
        self.world.admin("torture-nemesis").await.ok()
    }

    /// Runs a `purlin` command against the cluster, as an operator would. Returns whether it
    /// succeeded, which it need not during a fault.
    async fn operate(&self, words: &[&str]) -> Result<bool, Error> {
        self.operate_into(words, Stdio::null()).await
    }

    /// Runs a command with `--force`, if the binary has that flag, because the command would
    /// otherwise refuse during another fault.
    async fn force(&self, words: &[&str]) -> Result<bool, Error> {
        let mut forced = words.to_vec();
        forced.extend(["--force", "--help"]);
        let has_flag = self.operate(&forced).await?;
        forced.truncate(words.len() + usize::from(has_flag));
        self.operate(&forced).await
    }

    async fn operate_into(&self, words: &[&str], stdout: Stdio) -> Result<bool, Error> {
        let mut command = Command::new(self.site.binary());
        command.args(words).args(["-b", &self.site.addresses().join(",")]);
        command.envs(self.site.command_config().map(|path| ("PURLIN_COMMAND_CONFIG", path)));
        command.stdin(Stdio::null()).stdout(stdout).stderr(Stdio::null());
        let mut running = Running(command.spawn()?);
        let begun = Instant::now();
        while begun.elapsed() < SYNC_MAX {
            if let Some(status) = running.0.try_wait()? {
                return Ok(status.success());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(false)
    }

    /// Undoes the drains. The cluster must be reachable.
    async fn undo_drains(&mut self) -> Result<(), Error> {
        for number in std::mem::take(&mut self.drained) {
            self.operate(&["node", "drain", "--undo", &self.id_of(number)]).await?;
        }
        Ok(())
    }

    /// Takes the node that joined last out again.
    async fn remove_last(&mut self) -> Result<(), Error> {
        let Some(last) = self.site.nodes.last() else { return Ok(()) };
        let number = last.number;
        let data = last.data.clone();
        self.force(&["node", "remove", &self.id_of(number)]).await?;
        // The node is killed even if its removal failed, and the others must cope.
        self.site.kill(&[number]).await?;
        self.site.nodes.retain(|node| node.number != number);
        // The next node with this number must start with an empty directory.
        Ok(std::fs::remove_dir_all(data)?)
    }

    /// Moves replicas of some partitions elsewhere, and leaderships back. Refusals are fine.
    async fn move_some(&mut self) {
        let Some(admin) = self.admin().await else { return };
        let Ok(topics) = admin.all_topics().await else { return };
        let ids: Vec<NodeId> = self.site.nodes.iter().map(|node| NodeId(node.id)).collect();
        let mut moves = Vec::new();
        for (name, topic) in topics.topics.iter().filter(|(name, _)| name.starts_with("torture-")) {
            for (number, partition) in (0..).zip(&topic.partitions) {
                if !self.chance.chance(30) {
                    continue;
                }
                let first =
                    usize::try_from(self.chance.below(ids.len() as u64)).unwrap_or_default();
                let replicas = ids.iter().cycle().skip(first).take(partition.replicas.len());
                moves.push(Move {
                    topic: name.to_string(),
                    partition: number,
                    replicas: Some(replicas.copied().collect()),
                });
            }
        }
        let _ = admin.reassign(&moves).await;
        let _ = admin.elect_preferred(None).await;
    }

    /// Waits until every replica is in sync. Returns false after `SYNC_MAX`.
    async fn in_sync(&self) -> bool {
        let until = Instant::now() + SYNC_MAX;
        while Instant::now() < until {
            let is_whole =
                |one: &PartitionInfo| one.leader.is_some() && one.isr.len() == one.replicas.len();
            if self.every_partition(is_whole).await {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// Whether each partition has an in-sync replica outside these nodes, which are down.
    async fn others_have_all(&self, numbers: &[usize]) -> bool {
        let hit: Vec<NodeId> = self
            .site
            .nodes
            .iter()
            .filter(|node| numbers.contains(&node.number))
            .map(|node| NodeId(node.id))
            .collect();
        self.every_partition(|one| one.isr.iter().any(|node| !hit.contains(node))).await
    }

    /// Whether a majority of the metadata voters still runs if this node never returns. A node that
    /// was lost earlier may still be a voter, because its removal is slow or has failed.
    async fn group_outlives(&self, number: usize) -> bool {
        let Some(admin) = self.admin().await else { return false };
        let Ok(quorum) = admin.describe_quorum().await else { return false };
        let stays = |id: NodeId| {
            let mut nodes = self.site.nodes.iter();
            nodes.any(|node| node.id == id.0 && node.number != number && node.state == State::Up)
        };
        let staying = quorum.voters.iter().filter(|voter| stays(voter.id)).count();
        staying > quorum.voters.len() / 2
    }

    /// Whether `is_so` holds for every partition. False if the metadata cannot be read.
    async fn every_partition(&self, is_so: impl Fn(&PartitionInfo) -> bool) -> bool {
        let Some(admin) = self.admin().await else { return false };
        let Ok(topics) = admin.all_topics().await else { return false };
        topics.topics.values().flat_map(|topic| &topic.partitions).all(is_so)
    }

    /// Records a finding for each node that exited by itself, and restarts it.
    async fn look_for_the_fallen(&mut self) -> Result<(), Error> {
        let mut fallen = Vec::new();
        for node in &mut self.site.nodes {
            if node.state != State::Down && !node.runs()? {
                self.recorder.fault(DOWN, node.last_words("ended by itself"), true);
                node.kill()?;
                fallen.push(node.number);
            }
        }
        self.launch(&fallen).await
    }

    /// Mends everything: the network, the disks, clocks, processes.
    pub(super) async fn mend(&mut self) -> Result<(), Error> {
        self.lift_all().await?;
        self.recorder.fault(ALL, "all faults are healed", false);
        Ok(())
    }

    async fn lift_all(&mut self) -> Result<(), Error> {
        self.look_for_the_fallen().await?;
        self.heal_bucket();
        self.site.links.heal()?;
        let numbers = self.site.numbers();
        for number in &numbers {
            self.site.set_clock(*number, 0)?;
            if let Some(disk) = self.site.disk(*number) {
                disk.set_capacity(None);
                disk.slow_syncs(Duration::ZERO);
                disk.hang_syncs(false);
                disk.lift_faults();
            }
            if let Some(node) = self.site.node(*number).filter(|node| node.state == State::Paused) {
                node.resume()?;
            }
        }
        self.launch(&numbers).await
    }

    /// Waits until every process is ready again and every replica in sync, after [`Self::mend`].
    pub(super) async fn all_ready(&mut self) -> Result<(), Error> {
        self.site.all_ready().await?;
        self.undo_drains().await?;
        if !self.in_sync().await {
            let what =
                format!("replicas are not in sync {SYNC_MAX:?} after all faults were healed");
            self.recorder.fault(UNSYNCED, what, true);
        }
        Ok(())
    }

    /// Looks for processes that ended by themselves.
    pub(super) async fn look_again(&mut self) -> Result<(), Error> {
        self.look_for_the_fallen().await?;
        self.site.all_ready().await
    }
}
