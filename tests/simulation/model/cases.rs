//! The configurations that are checked. Each lets a few things happen a few times.

use super::actions::Action;
use super::sights::Sight;
use super::storage::Value;
use purlin_base::types::NodeId;
use purlin_base::types::version::MetadataVersion;

/// Each replication factor with each minimum ISR.
const PAIRS: [(i32, usize); 6] = [(3, 2), (3, 1), (3, 3), (2, 1), (2, 2), (1, 1)];

/// How large the steps of a run are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// Each message and each flush is a step, which finds races.
    Fine,
    /// As `Fine`, but one step may also complete everything that is under way.
    Mixed,
    /// Everything under way completes after each step, which finds long chains of faults.
    Coarse,
}

/// What one configuration allows, and how often.
#[derive(Debug, Clone)]
pub struct Config {
    pub name: String,
    pub pace: Pace,
    pub version: MetadataVersion,
    /// Whether the latest version may be finalised during the run.
    pub upgrades: bool,
    pub nodes: i32,
    /// Whether these nodes are the voters. Otherwise the controller runs elsewhere, and never fails.
    pub are_voters: bool,
    pub replicas: Vec<i32>,
    /// `None` leaves `min.insync.replicas` to its default.
    pub insync_min: Option<usize>,
    pub write_caching: bool,
    pub unclean: bool,
    /// Whether clients write with `acks=1`.
    pub acks_one: bool,
    pub values_max: Value,
    pub crashes_max: u8,
    /// Fences of a broker whose process lives.
    pub fences_max: u8,
    pub shrinks_max: u8,
    pub losses_max: u8,
    pub repeats_max: u8,
    pub stops_max: u8,
    /// Whether the first restart waits until all nodes are down.
    pub shuts_down: bool,
    /// Replicas that step aside, and are reopened.
    pub failures_max: u8,
    pub preferred_max: u8,
    /// How often time passes for seals, handovers and stops.
    pub elapses_max: u8,
    pub leader_epoch_max: i32,
    pub partition_epoch_max: i32,
    /// Whether one node's disk may be rolled back, or lose its tail.
    pub has_bad_disk: bool,
    /// Where a reassignment may take the partition.
    pub target: Option<Vec<i32>>,
    /// The steps before the search begins.
    pub prelude: Vec<Action>,
    /// What the random walks must reach.
    pub sights: Vec<Sight>,
}

impl Config {
    /// What a new cluster of three nodes runs, with a few faults of each kind.
    pub fn small(name: &str) -> Self {
        Self {
            pace: Pace::Fine,
            values_max: 2,
            crashes_max: 2,
            fences_max: 1,
            shrinks_max: 1,
            losses_max: 1,
            repeats_max: 1,
            leader_epoch_max: 4,
            partition_epoch_max: 9,
            sights: vec![Sight::TwoCommits, Sight::Failover],
            ..Self::calm(name)
        }
    }

    /// The same without any fault.
    fn calm(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            pace: Pace::Mixed,
            version: MetadataVersion::LATEST,
            upgrades: false,
            nodes: 3,
            are_voters: false,
            replicas: vec![1, 2, 3],
            insync_min: None,
            write_caching: false,
            unclean: false,
            acks_one: false,
            values_max: 4,
            crashes_max: 0,
            fences_max: 0,
            shrinks_max: 0,
            losses_max: 0,
            repeats_max: 0,
            stops_max: 0,
            shuts_down: false,
            failures_max: 0,
            preferred_max: 0,
            elapses_max: 0,
            leader_epoch_max: 12,
            partition_epoch_max: 30,
            has_bad_disk: false,
            target: None,
            prelude: Vec::new(),
            sights: Vec::new(),
        }
    }

    fn pair(kind: &str, (factor, insync_min): (i32, usize)) -> Self {
        Self {
            nodes: factor,
            replicas: (1..=factor).collect(),
            insync_min: Some(insync_min),
            ..Self::calm(&format!("{kind}-{factor}-{insync_min}"))
        }
    }

    /// The steps of one random walk.
    pub fn depth(&self) -> usize {
        match self.pace {
            Pace::Fine => 100,
            Pace::Mixed => 120,
            Pace::Coarse => 40,
        }
    }

    /// How many of this configuration's steps cost about as much as so many fine ones.
    pub fn share_of(&self, states: usize) -> usize {
        match self.pace {
            Pace::Fine => states,
            Pace::Mixed => states * 2 / 3,
            Pace::Coarse => states / 3,
        }
    }
}

/// Every configuration that is checked.
pub fn configs() -> Vec<Config> {
    let mut all = races();
    all.extend(PAIRS.map(faults));
    all.extend(PAIRS.map(shutdown));
    let replicated = PAIRS.into_iter().filter(|(factor, _)| *factor > 1);
    all.extend(replicated.clone().map(stop_orders));
    all.extend(replicated.clone().map(bad_disk));
    all.extend(replicated.clone().map(reopening));
    all.extend(replicated.map(handovers));
    all.extend([stale_epoch(), stopped_copy(), lone_witness(), moves(), late_joiner()]);
    all.extend([(3, 2), (3, 1)].map(upgrade));
    all
}

/// Single messages against crashes and fences.
pub fn races() -> Vec<Config> {
    let small = Config::small;
    let crashes = Config { crashes_max: 3, fences_max: 0, repeats_max: 0, ..small("crashes") };
    let version = MetadataVersion::PREVIOUS;
    vec![
        Config {
            sights: vec![Sight::TwoCommits, Sight::Failover, Sight::TallyOutcome],
            ..small("defaults")
        },
        Config { insync_min: Some(1), fences_max: 2, ..small("minimum-1") },
        Config { crashes_max: 0, fences_max: 3, shrinks_max: 2, ..small("fences") },
        crashes.clone(),
        Config { write_caching: true, crashes_max: 1, ..small("caching") },
        Config { unclean: true, crashes_max: 3, ..small("unclean") },
        Config {
            nodes: 4,
            target: Some(vec![2, 3, 4]),
            partition_epoch_max: 12,
            crashes_max: 1,
            ..small("reassignment")
        },
        Config { version, ..small("previous") },
        Config { version, name: "previous-crashes".to_owned(), ..crashes },
    ]
}

/// Crashes, fences and lag among planned stops.
fn faults(pair: (i32, usize)) -> Config {
    let mut sights = vec![Sight::TwoCommits, Sight::Failover];
    sights.extend((pair.0 > 1).then_some(Sight::RecoveryElection));
    Config {
        acks_one: true,
        crashes_max: 3,
        fences_max: 1,
        shrinks_max: 2,
        losses_max: 1,
        stops_max: 2,
        elapses_max: 2,
        sights,
        ..Config::pair("faults", pair)
    }
}

/// Three voters stop by plan, in any order or together, and start again.
fn shutdown(pair: (i32, usize)) -> Config {
    let mut sights = vec![Sight::UnconfirmedStop];
    if pair.0 > 1 {
        sights.push(Sight::CleanStopReported);
    }
    sights.extend((pair.0 > 1 && pair.1 == 1).then_some(Sight::Retained));
    sights.extend((pair == (2, 1)).then_some(Sight::Released));
    Config {
        nodes: 3,
        are_voters: true,
        acks_one: true,
        values_max: 3,
        stops_max: 4,
        shuts_down: true,
        elapses_max: 4,
        sights,
        ..Config::pair("shutdown", pair)
    }
}

/// The same in large steps, which try the orders of stops and starts.
fn stop_orders(pair: (i32, usize)) -> Config {
    // Each of two replicas that must both be in sync waits for the one that led last.
    let sights = if pair == (2, 2) { Sight::CleanStopReported } else { Sight::ResumedWithoutOne };
    Config {
        name: format!("orders-{}-{}", pair.0, pair.1),
        pace: Pace::Coarse,
        values_max: 2,
        stops_max: 6,
        sights: vec![sights],
        ..shutdown(pair)
    }
}

fn bad_disk(pair: (i32, usize)) -> Config {
    let mut sights = vec![Sight::RollbackNoticed, Sight::BadWitnessOutvoted];
    // With three witnesses, a loss needs both of the good ones to stay away.
    sights.extend((pair.1 < 3).then_some(Sight::RiskRecorded));
    Config {
        pace: Pace::Coarse,
        has_bad_disk: true,
        crashes_max: 5,
        fences_max: 1,
        stops_max: 3,
        elapses_max: 2,
        sights,
        ..Config::pair("bad-disk", pair)
    }
}

/// Replicas step aside. Only with a bad disk as well can an election do without the longest log.
fn reopening(pair: (i32, usize)) -> Config {
    let mut prelude = vec![Action::Produce(NodeId(1))];
    prelude.extend((2..=pair.0).map(|id| Action::Fetch(NodeId(id))));
    Config {
        pace: Pace::Coarse,
        has_bad_disk: true,
        crashes_max: 3,
        failures_max: 3,
        prelude,
        sights: vec![Sight::ReopenedElected],
        ..Config::pair("reopening", pair)
    }
}

/// Node 2 leads and has acknowledged a record. Node 1 is preferred.
fn handovers(pair: (i32, usize)) -> Config {
    let one = NodeId(1);
    let mut prelude = vec![Action::Fence(one), Action::Unfence(one), Action::Settle];
    prelude.extend([Action::Fetch(one), Action::Settle, Action::Produce(NodeId(2))]);
    Config {
        acks_one: true,
        fences_max: 1,
        stops_max: 2,
        preferred_max: 2,
        elapses_max: 4,
        prelude,
        sights: vec![Sight::HandedOver, Sight::HandoverGivenUp],
        ..Config::pair("handover", pair)
    }
}

fn moves() -> Config {
    Config {
        nodes: 4,
        target: Some(vec![2, 3, 4]),
        acks_one: true,
        stops_max: 1,
        elapses_max: 4,
        sights: vec![Sight::HandedOver],
        ..Config::calm("handover-move")
    }
}

/// Node 1 has acknowledged a record alone, and begins to stop just as node 2 returns.
fn late_joiner() -> Config {
    let [one, two] = [1, 2].map(NodeId);
    let mut prelude = vec![Action::Stop(two), Action::Settle, Action::Produce(one)];
    prelude.extend([Action::Restart(two), Action::Settle, Action::Stop(one)]);
    Config {
        name: "handover-joiner".to_owned(),
        acks_one: true,
        stops_max: 2,
        elapses_max: 1,
        prelude,
        ..Config::pair("handover", (2, 2))
    }
}

/// A disk image of node 2 has an epoch that was never committed. Node 3 leads with an older record.
fn stale_epoch() -> Config {
    let [one, two, three] = [1, 2, 3].map(NodeId);
    let mut prelude = vec![Action::Produce(one), Action::Fetch(three), Action::Fence(one)];
    prelude.extend([Action::Produce(two), Action::Copy(two)]);
    prelude.extend([Action::Fence(two), Action::Unfence(two)]);
    Config {
        pace: Pace::Coarse,
        has_bad_disk: true,
        values_max: 2,
        crashes_max: 3,
        fences_max: 2,
        prelude,
        sights: vec![Sight::CommitRecorded, Sight::BadWitnessOutvoted],
        ..Config::calm("stale-epoch")
    }
}

/// Node 2 was copied while it was stopped. Later it and node 1 have committed a record without node 3.
fn stopped_copy() -> Config {
    let [one, two, three] = [1, 2, 3].map(NodeId);
    let mut prelude = vec![Action::Stop(two), Action::Copy(two), Action::Restart(two)];
    prelude.extend([Action::Fetch(two), Action::Stop(three)]);
    prelude.extend([Action::Produce(one), Action::Fetch(two)]);
    Config {
        pace: Pace::Coarse,
        has_bad_disk: true,
        values_max: 1,
        crashes_max: 2,
        stops_max: 5,
        prelude,
        sights: vec![Sight::RollbackNoticed, Sight::BadWitnessOutvoted],
        ..Config::calm("stopped-copy")
    }
}

/// Node 2 has every committed record, but has left the ISR. Node 1 is the only witness.
fn lone_witness() -> Config {
    let [one, two] = [1, 2].map(NodeId);
    let crash = |node| Action::Crash { node, kept: 0, is_checkpointed: false };
    let mut prelude = vec![Action::Produce(one), Action::Fetch(two)];
    prelude.extend([crash(two), Action::Miss(two), crash(one)]);
    Config {
        name: "lone-witness".to_owned(),
        prelude,
        sights: vec![Sight::BadWitnessOutvoted],
        ..bad_disk((2, 1))
    }
}

/// The previous metadata version runs, and may be finalised at any step.
fn upgrade(pair: (i32, usize)) -> Config {
    Config {
        name: format!("upgrade-{}-{}", pair.0, pair.1),
        version: MetadataVersion::PREVIOUS,
        upgrades: true,
        sights: vec![Sight::UpgradedWithoutLeader, Sight::RecoveryElection],
        ..faults(pair)
    }
}
