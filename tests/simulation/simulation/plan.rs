//! What one seed stands for: the size of the cluster, the weather on the network, the load, and the
//! list of faults. All drawn before the run begins, so that faults can be left out one by one.

use super::state::routine::chores::Chore;
use super::state::swarm::{Focus, Swarm, Work};
use super::storage::FileFault;
use purlin_base::env::rng::Seeded;
use purlin_base::types::version::MetadataVersion;

/// What kind of run a seed is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Every kind of fault, in any order.
    Mixed,
    /// All nodes lose power at once, again and again, under load.
    PowerLoss,
    /// No faults at all: what fails here is wrong without any.
    Calm,
    /// Storage faults on one node, among crashes and network faults of all.
    BadNode,
    /// One storage fault under load, with node 1 as the leader.
    One(FileFault),
    /// A random subset of all features and faults, judged by the reference model.
    State(Focus),
}

/// One fault, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub at_ms: i64,
    pub kind: FaultKind,
}

/// What happens to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultKind {
    /// A node loses power in the middle of one of its next writes, and comes back later.
    PowerCut { node: i32, changes: u64, back_after_ms: i64 },
    /// A process is killed; its page cache stays.
    Kill { node: i32, back_after_ms: i64 },
    /// A process gets SIGTERM, and starts again so long after its exit.
    Terminate { node: i32, back_after_ms: i64 },
    /// The operator of a routine run takes on more work.
    Chore(Chore),
    /// Every node loses power at the same moment.
    PowerCutAll { back_after_ms: i64 },
    /// The node does not start again for so long.
    Late { node: i32, for_ms: i64 },
    /// A process stands still, and goes on as if nothing had happened.
    Pause { node: i32, for_ms: i64 },
    /// Nothing passes from one node to another; the way back stays open.
    Cut { from: i32, to: i32, for_ms: i64 },
    /// A node and the rest do not hear each other; `clients` stay with it.
    Isolate { node: i32, for_ms: i64 },
    /// Two halves that overlap in nobody.
    Split { side: Vec<i32>, for_ms: i64 },
    /// The next sync of a file fails for good.
    SyncFails { node: i32 },
    /// No flush completes for a while.
    SyncHangs { node: i32, for_ms: i64 },
    /// The disk is copied, for a later rollback.
    Backup { node: i32 },
    /// Files are corrupted, deleted or rolled back.
    FileFault(FileFault),
    /// The disk takes no more bytes for a while.
    DiskFull { node: i32, for_ms: i64 },
    /// The controller steps down.
    ControllerChanges,
    /// A node's applied metadata lags behind.
    SlowMetadata { node: i32, for_ms: i64 },
    /// The partition moves to other replicas.
    Reassign { partition: i32, replicas: Vec<i32> },
    /// The preferred replicas lead again.
    PreferredLeaders,
    /// The wall clock of a node jumps.
    ClockJump { node: i32, by_ms: i64 },
    /// As `FileFault`, in the partition directory of this name.
    FileFaultIn { log: String, file_fault: FileFault },
    /// The node loses power after so many changes to its disk in its next work of this kind.
    Interrupt { node: i32, work: Work, changes: u64 },
    /// As `Reassign`, for any topic.
    Move { topic: &'static str, partition: i32, replicas: Vec<i32> },
    /// The topic is deleted, and soon created again.
    DeleteTopic { topic: &'static str },
    /// The leader crashes while its successor has less than the other follower.
    UnevenFailover { topic: &'static str, partition: i32, after_ms: i64 },
    /// A client sends batches with `acks=0`.
    Writes { topic: &'static str, partition: i32, batches: u64 },
    /// A client deletes a part of the committed records.
    DeleteRecords { topic: &'static str, partition: i32 },
    /// The clients pause, so that replicas stay equal.
    Quiet { for_ms: i64 },
    /// The node compacts nothing for a while.
    CleanerStalls { node: i32, for_ms: i64 },
}

/// Everything that a seed decides before the run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub seed: u64,
    pub nodes: i32,
    pub partitions: i32,
    pub insync_min: i32,
    pub version: MetadataVersion,
    /// The one node whose files are damaged.
    pub bad_node: Option<i32>,
    pub segment_bytes: u32,
    pub producers: u32,
    pub batches_per_producer: u64,
    pub loss_percent: u64,
    pub repeat_percent: u64,
    pub delay_ms_max: u64,
    pub flush_ms_max: u64,
    /// Whether flushes alternate between the write-ahead log and the route of streams.
    pub has_streams: bool,
    pub faults: Vec<Fault>,
    /// Faults are over from here on.
    pub calm_from_ms: i64,
    pub swarm: Option<Swarm>,
}

/// One of the two metadata versions that run.
pub(super) fn running_version(is_previous: bool) -> MetadataVersion {
    if is_previous { MetadataVersion::PREVIOUS } else { MetadataVersion::LATEST }
}

impl Plan {
    pub fn draw(seed: u64, mode: Mode) -> Self {
        let mut rng = Seeded::new(seed);
        let nodes = if rng.chance(75) { 3 } else { 3 + small(rng.below(3)) };
        let partitions = 1 + small(rng.below(2));
        let calm_from_ms = 2_000;
        let mut plan = Self {
            seed,
            nodes,
            partitions,
            insync_min: if rng.chance(85) { 2 } else { 1 },
            version: running_version(seed % 4 == 3),
            bad_node: None,
            segment_bytes: 1_500,
            producers: 1 + u32::try_from(rng.below(2)).expect("small"),
            batches_per_producer: 6 + rng.below(14),
            loss_percent: [0, 0, 1, 5][usize::try_from(rng.below(4)).expect("small")],
            repeat_percent: [0, 0, 2, 5][usize::try_from(rng.below(4)).expect("small")],
            delay_ms_max: 1 + rng.below(12),
            flush_ms_max: 1 + rng.below(20),
            has_streams: matches!(mode, Mode::PowerLoss) && seed % 4 == 2,
            faults: Vec::new(),
            calm_from_ms,
            swarm: None,
        };
        match mode {
            Mode::Calm => {
                plan.loss_percent = 0;
                plan.repeat_percent = 0;
            }
            Mode::PowerLoss => {
                for _ in 0..1 + rng.below(3) {
                    let at_ms = 20 + big(rng.below(900));
                    let back_after_ms = 20 + big(rng.below(300));
                    plan.faults
                        .push(Fault { at_ms, kind: FaultKind::PowerCutAll { back_after_ms } });
                }
            }
            Mode::State(focus) => plan.draw_state(&mut rng, focus),
            Mode::BadNode => plan.draw_bad_node(&mut rng),
            Mode::One(file_fault) => {
                plan.set_bad_node(file_fault.node, 300);
                (plan.nodes, plan.partitions, plan.loss_percent) = (3, 1, 0);
                (plan.producers, plan.batches_per_producer, plan.calm_from_ms) = (2, 12, 1_200);
                plan.faults.push(Fault { at_ms: 800, kind: FaultKind::FileFault(file_fault) });
            }
            Mode::Mixed => {
                for _ in 0..1 + rng.below(6) {
                    let at_ms = big(rng.below(1_500));
                    let kind = plan.draw_fault(&mut rng);
                    plan.faults.push(Fault { at_ms, kind });
                }
            }
        }
        if matches!(mode, Mode::Mixed | Mode::BadNode) && matches!(seed % 5, 1 | 4) {
            plan.draw_planned_stops(&mut rng);
        }
        plan.faults.sort_by_key(|fault| fault.at_ms);
        plan
    }

    /// Some nodes get SIGTERM just before another fault, which interrupts their handover or stop.
    pub(super) fn draw_planned_stops(&mut self, rng: &mut Seeded) {
        for _ in 0..=rng.below(2) {
            let other = self.faults.get(rng.below(self.faults.len() as u64 + 1) as usize);
            let near_ms = other.map_or(self.calm_from_ms / 2, |fault| fault.at_ms);
            let (first, spread_ms) = (small(rng.below(5)), if rng.chance(70) { 60 } else { 600 });
            for rank in 0..if rng.chance(60) { 1 } else { self.nodes } {
                let (node, back_after_ms) = (1 + (first + rank) % self.nodes, big(rng.below(600)));
                let at_ms = (near_ms - big(rng.below(spread_ms))).max(0);
                self.faults
                    .push(Fault { at_ms, kind: FaultKind::Terminate { node, back_after_ms } });
            }
        }
    }

    fn set_bad_node(&mut self, node: i32, backup_at_ms: i64) {
        // Every acknowledged record has a second copy, and a log has several segments.
        (self.insync_min, self.segment_bytes) = (2, 600);
        self.bad_node = Some(node);
        self.faults.push(Fault { at_ms: backup_at_ms, kind: FaultKind::Backup { node } });
    }

    fn draw_bad_node(&mut self, rng: &mut Seeded) {
        let node = 1 + small(rng.below(3));
        self.set_bad_node(node, big(rng.below(700)));
        let all = FileFault::all(node);
        for _ in 0..1 + rng.below(2) {
            let file_fault = all[usize::try_from(rng.below(all.len() as u64)).expect("few")];
            let at_ms = 300 + big(rng.below(1_500));
            self.faults.push(Fault { at_ms, kind: FaultKind::FileFault(file_fault) });
        }
        for _ in 0..rng.below(4) {
            let kind = match self.draw_fault(rng) {
                // These would make a second disk bad, or move the second copy away.
                FaultKind::SyncFails { .. }
                | FaultKind::DiskFull { .. }
                | FaultKind::Reassign { .. } => FaultKind::SyncHangs { node, for_ms: 1_000 },
                other => other,
            };
            self.faults.push(Fault { at_ms: big(rng.below(1_500)), kind });
        }
    }

    fn draw_fault(&self, rng: &mut Seeded) -> FaultKind {
        let node = 1 + small(rng.below(u64::try_from(self.nodes).expect("few")));
        let other = 1 + node % self.nodes;
        let span = 100 + big(rng.below(1_400));
        match rng.below(21) {
            0..=3 => FaultKind::PowerCut { node, changes: rng.below(8), back_after_ms: span },
            4 | 5 => FaultKind::Kill { node, back_after_ms: span },
            6 => FaultKind::PowerCutAll { back_after_ms: 20 + span / 4 },
            7 | 8 => FaultKind::Pause { node, for_ms: 400 + span },
            9 => FaultKind::Cut { from: node, to: other, for_ms: span },
            10 | 11 => FaultKind::Isolate { node, for_ms: span },
            12 => FaultKind::Split { side: vec![node, other], for_ms: span },
            13 => FaultKind::SyncFails { node },
            14 => FaultKind::DiskFull { node, for_ms: span },
            15 => FaultKind::ControllerChanges,
            16 => FaultKind::SlowMetadata { node, for_ms: span },
            17 => {
                let mut replicas: Vec<i32> = (1..=self.nodes).collect();
                for at in (1..replicas.len()).rev() {
                    replicas.swap(at, usize::try_from(rng.below(at as u64 + 1)).expect("few"));
                }
                replicas.truncate(2 + usize::try_from(rng.below(2)).expect("few"));
                let partition = small(rng.below(u64::try_from(self.partitions).expect("few")));
                FaultKind::Reassign { partition, replicas }
            }
            18 => FaultKind::PreferredLeaders,
            19 => FaultKind::SyncHangs { node, for_ms: span },
            _ => FaultKind::ClockJump { node, by_ms: 3_600_000 * (1 - 2 * big(rng.below(2))) },
        }
    }
}

fn small(number: u64) -> i32 {
    i32::try_from(number).expect("a small number")
}

fn big(number: u64) -> i64 {
    i64::try_from(number).expect("a small number")
}
