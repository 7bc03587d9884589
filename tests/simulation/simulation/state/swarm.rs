//! What a seed of the `State` mode stands for: a random subset of features and faults, with limits
//! so small that segments roll, compaction runs and tombstones expire many times in a few seconds.

use super::super::node::WALL_MS;
use super::super::plan::{Fault, FaultKind, Plan, running_version};
use super::super::storage::{FileFault, Harm, Moment, Target};
use super::reference::Policy;
use super::routine::chores::DAY_MS;
use super::routine::promise::Replication;
use purlin_base::env::rng::Seeded;
use purlin_base::types::pauses::PAUSES_CONFIG;

pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The pause of [`Feature::Restored`] begins with the run, and ends before its faults do.
const PAUSE_MS: i64 = 2_000;

macro_rules! features {
    ($($name:ident $percent:literal,)*) => {
        /// A part of the workload, or a kind of fault, that a run has or lacks.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature { $($name,)* }

        /// Each feature, and the share of runs that have it.
        const FEATURES: &[(Feature, u64)] = &[$((Feature::$name, $percent),)*];
    };
}

features! {
    Compaction 65,
    Retention 25,
    DeleteRecords 35,
    Transactions 50,
    GroupOffsets 30,
    Recreation 15,
    Moves 25,
    FollowerReads 50,
    Bursts 40,
    IdlePeriod 35,
    Crashes 60,
    Outages 35,
    Failovers 30,
    Network 40,
    LateMarkers 30,
    Corruption 55,
    ReadErrors 20,
    OldCopies 25,
    SlowOrFullDisk 15,
    WrongClock 15,
    OtherSettings 15,
    Interruptions 30,
    Composed 60,
    // A cluster that runs this code, but is not finalised since the last release.
    PreviousVersion 25,
    LateReturns 20,
    BootClock 10,
    StaleEpoch 10,
    // Topics that are not compacted have a tier. The next three apply only with it.
    Tiering 20,
    BucketOutages 50,
    LostObjects 60,
    ClusterCopies 60,
    // SIGTERM among the other faults.
    PlannedStops 35,
    StoppedCopy 10,
    // Planned work replaces all faults. The features below it apply only with it.
    Routine 0,
    Restarts 40,
    ClusterStops 55,
    Drains 30,
    Replacements 20,
    ConfigChanges 40,
    Deploys 25,
    Sleeps 30,
    Pauses 30,
    Ageing 20,
    // The next two apply without `Routine` too. Requests of transactions arrive in later ones.
    LateRequests 40,
    // `write.caching` is the cluster's default, and only the data topics turn it off.
    CachedDefault 15,
    // These two apply only with `Routine`. Data topics have any replication factor and minimum ISR.
    AnyReplication 75,
    // Followers are in sync but far behind while leaders change.
    SlowFollowers 35,
    // Retention by time has a pause, as in a restored topic.
    Restored 35,
}

/// The faults that are not drawn by [`Nemesis`], and that a routine run lacks as well.
const AMBIENT_FAULTS: Features = {
    use Feature::*;
    Features::of(&[
        Network,
        LateMarkers,
        LateRequests,
        OtherSettings,
        BucketOutages,
        LostObjects,
        ClusterCopies,
    ])
};

/// A set of features.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(u64);

impl Features {
    pub const ALL: Self = Self(u64::MAX);

    pub const fn of(mut features: &[Feature]) -> Self {
        let mut bits = 0;
        while let [first, rest @ ..] = features {
            bits |= 1 << *first as u32;
            features = rest;
        }
        Self(bits)
    }

    /// Parses names with commas between them, or `all`.
    pub fn parse(text: &str) -> Self {
        if text == "all" {
            return Self::ALL;
        }
        let named = |name: &str| {
            let mut all = FEATURES.iter().map(|(feature, _)| *feature);
            all.find(|feature| format!("{feature:?}") == name)
                .unwrap_or_else(|| panic!("{name} is none of {:?}", Self::ALL))
        };
        Self::of(&text.split(',').filter(|name| !name.is_empty()).map(named).collect::<Vec<_>>())
    }

    pub fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u32) != 0
    }
}

impl std::fmt::Debug for Features {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let present = FEATURES.iter().filter(|(feature, _)| self.has(*feature));
        let names: Vec<_> = present.map(|(feature, _)| format!("{feature:?}")).collect();
        out.write_str(&names.join(","))
    }
}

/// Narrows the swarm. `with` takes precedence over `without`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Focus {
    pub with: Features,
    pub without: Features,
}

impl Focus {
    pub const fn only(features: &[Feature]) -> Self {
        Self { with: Features::of(features), without: Features::ALL }
    }
}

/// One topic of a run.
#[derive(Debug, Clone)]
pub struct Topic {
    pub name: &'static str,
    pub partitions: i32,
    pub replication: Replication,
    pub configs: Vec<(&'static str, String)>,
    pub policy: Policy,
    pub takes_deletions: bool,
    pub is_recreated: bool,
    pub is_tiered: bool,
}

impl Topic {
    pub fn is_internal(&self) -> bool {
        self.name.starts_with("__")
    }
}

/// Background work that a power loss can interrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    Recovery,
    Repair,
    Compaction,
    Retention,
}

/// What follows once the cluster has healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finale {
    Nothing,
    /// The others must serve without this node.
    Lose(i32),
    /// What readers saw must be on disk, not only in caches.
    PowerLoss,
}

/// The features and limits of one run.
#[derive(Debug, Clone)]
pub struct Swarm {
    pub features: Features,
    /// Data topics first.
    pub topics: Vec<Topic>,
    pub keys: u64,
    /// How often the hot keys change. A wrong value of an earlier key is never overwritten.
    pub keys_move_ms: i64,
    pub writers: u64,
    pub transactors: u64,
    /// The longest pause between a client's requests.
    pub pause_ms: u64,
    pub idle_ms: std::ops::Range<i64>,
    /// For each node, how often a tick runs the cleaner. Replicas thus compact at different times.
    pub cleaner_percent: Vec<u64>,
    pub cleaner_keys_bytes: usize,
    pub scrub_percent: u64,
    pub checkpoint_percent: u64,
    pub inspect_percent: u64,
    /// The static settings of the good nodes, and those of the bad one.
    pub settings: [Vec<(&'static str, String)>; 2],
    pub finale: Finale,
}

pub(super) fn pick<T: Copy>(rng: &mut Seeded, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}

pub(super) fn between(rng: &mut Seeded, from: i64, upto: i64) -> i64 {
    from + rng.below((upto - from) as u64) as i64
}

impl Swarm {
    pub fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    pub fn data_topics(&self) -> usize {
        self.topics.iter().filter(|topic| !topic.is_internal()).count()
    }

    fn draw(rng: &mut Seeded, plan: &Plan, features: Features) -> Self {
        let tombstone_ms = pick(rng, &[150, 400, 900]);
        let idle_from = between(rng, 500, plan.calm_from_ms);
        let idle_for = if features.has(Feature::IdlePeriod) { between(rng, 800, 3_000) } else { 0 };
        let mut good = vec![
            ("log.retention.ms", "-1".to_owned()),
            ("log.cleaner.delete.retention.ms", tombstone_ms.to_string()),
        ];
        if features.has(Feature::Tiering) {
            good.extend(
                [
                    ("purlin.remote.url", "s3://simulated/tier"),
                    ("purlin.remote.upload.interval.ms", pick(rng, &["100", "1500"])),
                    ("purlin.remote.sweep.interval.ms", pick(rng, &["700", "3000"])),
                    ("purlin.remote.delete.grace.ms", pick(rng, &["0", "2000", "86400000"])),
                    ("log.retention.check.interval.ms", "500"),
                ]
                .map(|(name, value)| (name, value.to_owned())),
            );
        }
        let mut bad = good.clone();
        if features.has(Feature::OtherSettings) {
            let differences = [
                ("log.retention.ms", "300"),
                ("log.retention.bytes", "600"),
                ("log.cleanup.policy", "compact"),
                ("log.cleaner.delete.retention.ms", "0"),
            ];
            let (name, value) = pick(rng, &differences);
            bad.push((name, value.to_owned()));
        }
        let lost = between(rng, 1, 4) as i32;
        let mut swarm = Self {
            features,
            topics: Vec::new(),
            keys: pick(rng, &[3, 6, 16]),
            keys_move_ms: pick(rng, &[300, 1_000, i64::MAX]),
            writers: 1 + rng.below(2),
            transactors: if features.has(Feature::Transactions) { 1 + rng.below(2) } else { 0 },
            pause_ms: pick(rng, &[60, 150, 300]),
            idle_ms: idle_from..idle_from + idle_for,
            cleaner_percent: (0..plan.nodes).map(|_| pick(rng, &[3, 30, 100, 100])).collect(),
            cleaner_keys_bytes: pick(rng, &[200, 1 << 20, 1 << 20]),
            scrub_percent: pick(rng, &[0, 20, 70]),
            checkpoint_percent: pick(rng, &[3, 30]),
            inspect_percent: pick(rng, &[0, 30, 80]),
            settings: [good, bad],
            finale: pick(rng, &[Finale::Nothing, Finale::Lose(lost), Finale::PowerLoss]),
        };
        if features.has(Feature::Routine) {
            swarm.finale = Finale::Nothing;
        }
        swarm.draw_topics(rng, tombstone_ms);
        if features.has(Feature::Routine) && features.has(Feature::AnyReplication) {
            swarm.vary_replication(plan.seed);
        }
        swarm
    }

    /// Any six seeds in a row give the first topic each pair.
    fn vary_replication(&mut self, seed: u64) {
        let pairs = Replication::ALL.len() as u64;
        let data_topics = self.topics.iter_mut().filter(|topic| !topic.is_internal());
        for (topic, choice) in data_topics.zip([seed, seed / pairs]) {
            topic.replication = Replication::ALL[(choice % pairs) as usize];
            topic.configs.push(("min.insync.replicas", topic.replication.insync_min.to_string()));
        }
    }

    fn draw_topics(&mut self, rng: &mut Seeded, tombstone_ms: i64) {
        let count = if rng.chance(30) { 2 } else { 1 };
        let segment_bytes = pick(rng, &[400, 700, 1_500]);
        let common = vec![
            ("segment.bytes", segment_bytes.to_string()),
            ("segment.ms", pick(rng, &[300, 1_000, 600_000]).to_string()),
            ("index.interval.bytes", "200".to_owned()),
            ("min.cleanable.dirty.ratio", pick(rng, &["0.01", "0.01", "0.4"]).to_owned()),
        ];
        for (at, name) in ["t", "u"].into_iter().enumerate().take(count) {
            let mut wants = |feature| self.has(feature) && (at == 0 || rng.chance(50));
            let compacts = wants(Feature::Compaction) && !(at == 0 && self.has(Feature::Tiering));
            let (expires, takes_deletions) =
                (wants(Feature::Retention), wants(Feature::DeleteRecords));
            let mut configs = common.clone();
            if self.has(Feature::CachedDefault) {
                configs.push(("write.caching", "false".to_owned()));
            }
            let mut policy = Policy {
                compaction: compacts.then_some(tombstone_ms),
                retention: None,
                paused_until: None,
                duplicates: false,
            };
            if compacts {
                let both = expires || takes_deletions;
                configs.push((
                    "cleanup.policy",
                    if both { "compact,delete" } else { "compact" }.into(),
                ));
            }
            if expires {
                // The longest never elapses in a run, except on a wrong clock.
                let retention_ms = pick(rng, &[0, 700, 1_500, 120_000]);
                let ages = self.has(Feature::Routine) && self.has(Feature::Ageing);
                let retention_ms = if ages { 7 * DAY_MS } else { retention_ms };
                policy.retention = Some(retention_ms);
                let is_paused = self.has(Feature::Restored) && !self.has(Feature::PreviousVersion);
                if is_paused && retention_ms > 0 {
                    policy.paused_until = Some(PAUSE_MS);
                    configs.push((PAUSES_CONFIG, format!("{WALL_MS}-{}:", WALL_MS + PAUSE_MS)));
                }
                configs.push(match retention_ms {
                    0 => ("retention.bytes", "1500".to_owned()),
                    _ => ("retention.ms", retention_ms.to_string()),
                });
            }
            let is_tiered = self.has(Feature::Tiering) && !compacts;
            if is_tiered {
                configs.extend([
                    ("remote.storage.enable", "true".to_owned()),
                    ("local.retention.bytes", pick(rng, &["1", "1400"]).to_owned()),
                ]);
            }
            let partitions = if count == 1 && rng.chance(35) { 2 } else { 1 };
            let is_recreated = self.has(Feature::Recreation) && at + 1 == count;
            self.topics.push(Topic {
                name,
                partitions,
                replication: Replication::DEFAULT,
                configs,
                policy,
                takes_deletions,
                is_recreated,
                is_tiered,
            });
        }
        for (name, feature) in
            [(OFFSETS_TOPIC, Feature::GroupOffsets), (TRANSACTIONS_TOPIC, Feature::Transactions)]
        {
            if self.has(feature) {
                let mut configs = common.clone();
                configs.push(("cleanup.policy", "compact".to_owned()));
                self.topics.push(Topic {
                    name,
                    partitions: 1,
                    replication: Replication::DEFAULT,
                    configs,
                    policy: Policy::default(),
                    takes_deletions: false,
                    is_recreated: false,
                    is_tiered: false,
                });
            }
        }
    }
}

/// Draws the faults of one run. Storage, clock and settings go wrong on one node only.
pub(super) struct Nemesis<'a> {
    pub rng: &'a mut Seeded,
    pub plan: &'a mut Plan,
    pub swarm: &'a Swarm,
    pub bad: i32,
}

impl Plan {
    pub(in super::super) fn draw_state(&mut self, rng: &mut Seeded, focus: Focus) {
        // A generator of their own keeps the last features from changing the other draws of a seed.
        let mut own = Seeded::new(self.seed ^ 0x1a7e);
        let drawn = FEATURES.iter().filter(|(feature, percent)| {
            let is_last = *feature as u32 > Feature::PreviousVersion as u32;
            let rng = if is_last { &mut own } else { &mut *rng };
            // These two follow an unused draw, on which the recorded seeds depend.
            if matches!(feature, Feature::Routine | Feature::Restored) {
                rng.below(100);
            }
            let is_drawn = rng.chance(*percent);
            focus.with.has(*feature) || (is_drawn && !focus.without.has(*feature))
        });
        let mut features = Features::of(&drawn.map(|(feature, _)| *feature).collect::<Vec<_>>());
        if features.has(Feature::Routine) {
            features.0 &= !AMBIENT_FAULTS.0;
        }
        self.nodes = if features.has(Feature::Moves) { 4 } else { 3 };
        self.version = running_version(features.has(Feature::PreviousVersion));
        (self.partitions, self.producers, self.insync_min) = (0, 0, 2);
        self.calm_from_ms = pick(rng, &[2_500, 4_000, 6_000]);
        if features.has(Feature::Tiering) {
            // A leader looks at its tier twice a second.
            self.calm_from_ms += 3_000;
        }
        if !features.has(Feature::Network) {
            (self.loss_percent, self.repeat_percent) = (0, 0);
        }
        // Node 1 is the first leader of the first partition.
        let bad =
            if rng.chance(40) { 1 } else { between(rng, 1, i64::from(self.nodes) + 1) as i32 };
        self.bad_node = Some(bad);
        let swarm = Swarm::draw(rng, self, features);
        Nemesis { rng, plan: self, swarm: &swarm, bad }.draw();
        self.swarm = Some(swarm);
    }
}

impl Nemesis<'_> {
    fn draw(&mut self) {
        if self.swarm.has(Feature::Routine) {
            return self.draw_chores();
        }
        type Draw<'a> = fn(&mut Nemesis<'a>, i64);
        let kinds: [(Feature, u64, Draw<'_>); 12] = [
            (Feature::Crashes, 3, Self::crash),
            (Feature::Outages, 2, Self::outage),
            (Feature::Failovers, 3, Self::failover),
            (Feature::Network, 3, Self::network),
            (Feature::Corruption, 3, Self::corruption),
            (Feature::ReadErrors, 2, Self::read_error),
            (Feature::OldCopies, 1, Self::old_copy),
            (Feature::SlowOrFullDisk, 2, Self::disk_trouble),
            (Feature::WrongClock, 1, Self::wrong_clock),
            (Feature::Interruptions, 3, Self::interruption),
            (Feature::Moves, 2, Self::move_away_and_back),
            (Feature::Recreation, 2, Self::recreation),
        ];
        for (feature, most, draw) in kinds {
            for _ in 0..if self.swarm.has(feature) { 1 + self.rng.below(most) } else { 0 } {
                let at_ms = between(self.rng, 300, self.plan.calm_from_ms - 100);
                draw(self, at_ms);
            }
        }
        if self.swarm.has(Feature::Composed) {
            self.compose();
        }
        if self.swarm.has(Feature::StaleEpoch) {
            self.stale_epoch();
        }
        if self.swarm.has(Feature::BootClock) {
            self.boot_clock();
        }
        if self.swarm.has(Feature::LateReturns) {
            self.late_return();
        }
        if self.swarm.has(Feature::PlannedStops) {
            self.plan.draw_planned_stops(self.rng);
        }
        if self.swarm.has(Feature::StoppedCopy) {
            if self.rng.chance(50) { self.stopped_copy() } else { self.restarted_copy() }
        }
    }

    pub(super) fn add(&mut self, at_ms: i64, kind: FaultKind) {
        self.plan.faults.push(Fault { at_ms: at_ms.min(self.plan.calm_from_ms - 1), kind });
    }

    fn node(&mut self) -> i32 {
        between(self.rng, 1, i64::from(self.plan.nodes) + 1) as i32
    }

    fn partition(&mut self) -> (&'static str, i32) {
        let any = self.rng.below(self.swarm.topics.len() as u64) as usize;
        let topic = &self.swarm.topics[if self.rng.chance(50) { 0 } else { any }];
        (topic.name, self.rng.below(topic.partitions as u64) as i32)
    }

    fn add_file_fault(&mut self, at_ms: i64, target: Target, harm: Harm, moment: Moment) {
        let (topic, partition) = self.partition();
        let file_fault = FileFault { node: self.bad, target, harm, moment };
        self.add(at_ms, FaultKind::FileFaultIn { log: format!("{topic}-{partition}"), file_fault });
    }

    fn stopped(&mut self) -> Moment {
        use Moment::*;
        pick(self.rng, &[QuickRestart, QuickRestart, CleanStop, KillAll, KillDuringBoot])
    }

    fn crash(&mut self, at_ms: i64) {
        let (node, back_after_ms) = (self.node(), between(self.rng, 20, 1_500));
        let kind = match self.rng.below(5) {
            0 | 1 => FaultKind::Kill { node, back_after_ms },
            2 | 3 => FaultKind::PowerCut { node, changes: self.rng.below(12), back_after_ms },
            _ => FaultKind::PowerCutAll { back_after_ms: back_after_ms / 4 },
        };
        self.add(at_ms, kind);
    }

    /// The nodes stop in two steps, and start together.
    fn outage(&mut self, at_ms: i64) {
        let gap_ms = between(self.rng, 50, 900);
        let lone = if self.rng.chance(50) { self.bad } else { self.node() };
        let is_last = self.rng.chance(50);
        for node in (1..=self.plan.nodes).filter(|node| (*node == lone) != is_last) {
            let back_after_ms = gap_ms + between(self.rng, 20, 300);
            self.add(at_ms, FaultKind::Kill { node, back_after_ms });
        }
        if self.swarm.has(Feature::Corruption) && self.rng.chance(60) {
            let harm = pick(self.rng, &[Harm::BitFlip, Harm::ZeroedBlock, Harm::Truncation]);
            let moment = pick(self.rng, &[Moment::CleanStop, Moment::KillAll]);
            self.add_file_fault(at_ms + gap_ms, Target::Tail, harm, moment);
        } else {
            self.add(at_ms + gap_ms, FaultKind::PowerCutAll { back_after_ms: 100 });
        }
    }

    /// A leader fails while its followers have different log ends, so that one must truncate.
    fn failover(&mut self, at_ms: i64) {
        let (topic, partition) = self.partition();
        let after_ms = between(self.rng, 3, 40);
        self.add(at_ms, FaultKind::UnevenFailover { topic, partition, after_ms });
        let later_ms = at_ms + between(self.rng, 150, 900);
        if self.swarm.has(Feature::Corruption) && self.rng.chance(50) {
            let moment = pick(self.rng, &[Moment::QuickRestart, Moment::KillAll]);
            self.add_file_fault(later_ms, Target::Files(".wal"), Harm::Truncation, moment);
        } else if self.rng.chance(50) {
            self.add(later_ms, FaultKind::PreferredLeaders);
        }
    }

    fn network(&mut self, at_ms: i64) {
        let (node, for_ms) = (self.node(), between(self.rng, 100, 1_500));
        let other = 1 + node % self.plan.nodes;
        let kind = match self.rng.below(7) {
            0 => FaultKind::Pause { node, for_ms: 400 + for_ms },
            1 => FaultKind::Cut { from: node, to: other, for_ms },
            2 | 3 => FaultKind::Isolate { node, for_ms },
            4 => FaultKind::SlowMetadata { node, for_ms },
            5 => FaultKind::ControllerChanges,
            _ => FaultKind::PreferredLeaders,
        };
        self.add(at_ms, kind);
    }

    fn target(&mut self) -> Target {
        use Target::*;
        let index = if self.swarm.has(Feature::Transactions) { ".txnindex" } else { ".index" };
        let segments = [FirstSegment, FirstSegment, MiddleSegment, LastSegment, Tail];
        let others = [AnyKind, AnyKind, AnyFile, AnyFile, Files(index), PartitionDirectory];
        if self.rng.chance(45) { pick(self.rng, &segments) } else { pick(self.rng, &others) }
    }

    fn corruption(&mut self, at_ms: i64) {
        use Harm::*;
        let target = self.target();
        let harm = pick(self.rng, &[BitFlip, BitFlip, ZeroedBlock, Truncation, Deletion]);
        let moment = if self.rng.chance(45) { Moment::Running } else { self.stopped() };
        self.add_file_fault(at_ms, target, harm, moment);
    }

    fn read_error(&mut self, at_ms: i64) {
        let target = self.target();
        let moment = if self.rng.chance(70) { Moment::Running } else { self.stopped() };
        self.add_file_fault(at_ms, target, Harm::BadSector, moment);
    }

    fn old_copy(&mut self, at_ms: i64) {
        use Target::*;
        let copied_ms = between(self.rng, 100, at_ms / 2 + 101);
        self.add(copied_ms, FaultKind::Backup { node: self.bad });
        let target =
            pick(self.rng, &[Everything, Everything, PartitionDirectory, AnyKind, AnyFile]);
        let moment = self.stopped();
        let at_ms = between(self.rng, at_ms, self.plan.calm_from_ms);
        self.add_file_fault(at_ms, target, Harm::OlderVersion, moment);
    }

    fn disk_trouble(&mut self, at_ms: i64) {
        let (node, for_ms) = (self.bad, between(self.rng, 100, 1_500));
        let kind = match self.rng.below(3) {
            0 => FaultKind::SyncFails { node },
            1 => FaultKind::DiskFull { node, for_ms },
            _ => FaultKind::SyncHangs { node, for_ms },
        };
        self.add(at_ms, kind);
    }

    /// Less than the hour by which a record's timestamp may be ahead of the broker's clock.
    fn wrong_clock(&mut self, at_ms: i64) {
        let by_ms = pick(self.rng, &[1_800_000, 1_800_000, -1_800_000]);
        self.add(at_ms, FaultKind::ClockJump { node: self.bad, by_ms });
    }

    /// After an outage, the bad node starts with a wrong clock while another is down.
    fn boot_clock(&mut self) {
        let at_ms = between(self.rng, 300, self.plan.calm_from_ms - 2_000);
        let (node, by_ms) = (self.bad, pick(self.rng, &[-30, -30, 30]) * 86_400_000);
        self.add(at_ms, FaultKind::Kill { node: 1 + node % 3, back_after_ms: 2_000 });
        self.add(at_ms + 200, FaultKind::PowerCutAll { back_after_ms: 100 });
        self.add(at_ms + 201, FaultKind::ClockJump { node, by_ms });
        self.add(at_ms + 1_900, FaultKind::ClockJump { node, by_ms: -by_ms });
    }

    /// A node that goes down stays down, for less than the five minutes of an election's wait.
    fn late_return(&mut self) {
        let for_ms = pick(self.rng, &[30_000, 30_000, 30_000, 30_000, 30_000, 90_000, 280_000]);
        if self.rng.chance(50) {
            return self.sole_witness(for_ms);
        }
        let (node, at_ms) = (self.node(), between(self.rng, 0, self.plan.calm_from_ms));
        self.add(at_ms, FaultKind::Late { node, for_ms });
    }

    fn interruption(&mut self, at_ms: i64) {
        use Work::*;
        let work = pick(self.rng, &[Recovery, Repair, Repair, Compaction, Compaction, Retention]);
        let node = if work == Repair { self.bad } else { self.node() };
        let changes = self.rng.below(if work == Recovery { 60 } else { 25 });
        self.add(
            if work == Repair { 0 } else { at_ms },
            FaultKind::Interrupt { node, work, changes },
        );
    }

    fn move_away_and_back(&mut self, at_ms: i64) {
        let (topic, partition) = self.partition();
        let back_ms = at_ms + between(self.rng, 100, 1_500);
        for at_ms in [at_ms, back_ms] {
            let spare = self.node();
            let mut replicas: Vec<i32> = (1..=4).filter(|node| *node != spare).collect();
            replicas.rotate_left(self.rng.below(3) as usize);
            self.add(at_ms, FaultKind::Move { topic, partition, replicas });
        }
    }

    fn recreation(&mut self, at_ms: i64) {
        let topic = self.swarm.topics[self.swarm.data_topics() - 1].name;
        self.add(at_ms, FaultKind::DeleteTopic { topic });
    }
}
