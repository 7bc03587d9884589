//! Runs of the `State` mode: fixed seeds, or with `PURLIN_SIMULATION_SECONDS` a soak of fresh ones.
//!
//! `PURLIN_SIMULATION_WITH` and `PURLIN_SIMULATION_WITHOUT` list features that every run has, or
//! lacks. `PURLIN_SIMULATION_THREADS` limits the cores that are used.

use crate::simulation::plan::Mode;
use crate::simulation::state::rare::Rare;
use crate::simulation::state::routine::promise::Replication;
use crate::simulation::state::swarm::{Feature, Features, Focus};
use crate::{fail, number, replay, seed, wrong};
use purlin_base::types::mutant::Mutant;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Every feature may be drawn, but the cluster is finalised.
const AT_LATEST_VERSION: Focus =
    Focus { with: Features::of(&[]), without: Features::of(&[Feature::PreviousVersion]) };

/// What the runs so far have reached and found.
#[derive(Default)]
struct Tally {
    runs: u64,
    simulated_ms: i64,
    /// For each state, how often it was reached, and in how many runs.
    reached: BTreeMap<Rare, (u64, u64)>,
    failures: BTreeMap<u64, String>,
}

impl Tally {
    fn print(&self, first: u64, took: Duration) {
        let (runs, failed, simulated) = (self.runs, self.failures.len(), self.simulated_ms / 1_000);
        println!(
            "{runs} seeds from {first} in {took:.0?}: {simulated} s simulated, {failed} failed"
        );
        println!("| State | Times | Runs |\n|---|---|---|");
        for (rare, text) in Rare::ALL {
            let (times, runs) = self.reached.get(rare).copied().unwrap_or_default();
            println!("| {text} | {times} | {runs} |");
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn every_replica_shows_one_history() {
    explore("every_replica_shows_one_history", "", 30);
}

#[test]
#[ignore = "tests/tier long"]
fn routine_costs_no_record_no_wait_and_no_alarm() {
    explore("routine_costs_no_record_no_wait_and_no_alarm", "Routine", 12);
}

/// Runs consecutive seeds with just these features beside `Routine` and `AnyReplication`, and
/// returns the states that they reached.
fn with_every_pair(features: &[Feature], rounds: u64) -> BTreeSet<Rare> {
    let mode = Mode::State(Focus::only(
        &[&[Feature::Routine, Feature::AnyReplication], features].concat(),
    ));
    let mut reached = BTreeSet::new();
    for seed in 1..=rounds * Replication::ALL.len() as u64 {
        let (what, outcome) = wrong(seed, mode, &BTreeSet::new());
        if let Some(what) = what {
            // The soak's test takes a focus from the environment, so it can replay the run.
            fail("routine_costs", seed, mode, &what);
        }
        reached.extend(outcome.into_iter().flat_map(|outcome| outcome.counts.into_keys()));
    }
    reached
}

#[test]
#[ignore = "tests/tier long"]
fn every_pair_keeps_its_promise_through_stops_and_with_slow_followers() {
    use Feature::*;
    let reached = with_every_pair(&[ClusterStops], 3);
    assert!(reached.is_superset(&[Rare::ServedWithoutOne, Rare::RightlyUnavailable].into()));
    let reached = with_every_pair(&[SlowFollowers, Restarts, Drains, Moves], 1);
    assert!(reached.contains(&Rare::FarBehind));
}

#[test]
#[ignore = "tests/tier long"]
fn routine_runs_notice_lost_records_and_stalls() {
    use Feature::*;
    let cases: [(Mutant, &[Feature], &[&str]); 2] = [
        (Mutant::TimeoutMovesLeader, &[Routine, SlowFollowers, Moves], &["Diverged", "Lost"]),
        (Mutant::CleanStopIgnored, &[Routine, ClusterStops], &["Stall"]),
    ];
    for (bug, features, expected) in cases {
        let failure = |seed| wrong(seed, Mode::State(Focus::only(features)), &BTreeSet::new()).0;
        let is_expected = |what: String| expected.iter().any(|kind| what.contains(kind));
        let seed = (1..100).find(|seed| bug.with(|| failure(*seed)).is_some_and(is_expected));
        let seed = seed.unwrap_or_else(|| panic!("no run with {bug} ends in {expected:?}"));
        assert_eq!(failure(seed), None, "seed {seed}");
    }
}

/// Runs so many seeds, which all have the features named in `always`.
fn explore(test: &str, always: &str, seeds: u64) {
    let listed = |name| std::env::var(name).unwrap_or_default();
    let with = Features::parse(&format!("{always},{}", listed("PURLIN_SIMULATION_WITH")));
    let without = Features::parse(&listed("PURLIN_SIMULATION_WITHOUT"));
    let mode = Mode::State(Focus { with, without });
    if replay(mode) {
        return;
    }
    let soak = number("PURLIN_SIMULATION_SECONDS").map(Duration::from_secs);
    let fresh = || u64::from(purlin_base::env::rng::positive_i32().unsigned_abs()) * 1_000;
    let first = seed::get(if soak.is_some() { fresh() } else { 1 });
    let count =
        number("PURLIN_SIMULATION_SEEDS").unwrap_or(if soak.is_some() { u64::MAX } else { seeds });
    let cores = std::thread::available_parallelism().map_or(2, |cores| cores.get() as u64);
    let (began, next, tally) = (Instant::now(), AtomicU64::new(0), Mutex::new(Tally::default()));
    let work = || {
        while soak.is_none_or(|span| began.elapsed() < span) {
            let Some(at) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|at| *at < count)
            else {
                break;
            };
            let (what, outcome) = wrong(first + at, mode, &BTreeSet::new());
            let mut tally = tally.lock().expect("no panic under it");
            tally.runs += 1;
            if let Some(what) = what {
                println!("seed {}: {what}", first + at);
                tally.failures.insert(first + at, what);
            }
            let Some(outcome) = outcome else { continue };
            tally.simulated_ms += outcome.simulated_ms;
            for (rare, times) in outcome.counts {
                let reached = tally.reached.entry(rare).or_default();
                *reached = (reached.0 + times, reached.1 + 1);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..number("PURLIN_SIMULATION_THREADS").unwrap_or(cores) {
            scope.spawn(work);
        }
    });
    let tally = tally.into_inner().expect("no panic under it");
    tally.print(first, began.elapsed());
    if let Some((seed, what)) = tally.failures.first_key_value() {
        fail(test, *seed, mode, what);
    }
    assert!(tally.reached.contains_key(&Rare::Acknowledged), "no run wrote anything");
}

/// Found by soaks of routine work.
#[test]
#[ignore = "tests/tier long"]
fn routine_seeds_that_once_failed_pass() {
    let mode = Mode::State(Focus { with: Features::parse("Routine"), ..AT_LATEST_VERSION });
    for (seed, case) in [
        (1_157_400_149_029, "a marker is written again after its producer has expired"),
        (1_157_400_149_172, "a new replica begins above the producer's batches"),
        (1_987_517_265_531, "both of two replicas stop without a quorum, and the follower returns"),
    ] {
        assert_eq!(wrong(seed, mode, &BTreeSet::new()).0, None, "seed {seed}: {case}");
    }
}

/// Found by soaks with every feature.
#[test]
#[ignore = "tests/tier long"]
fn seeds_with_every_feature_pass() {
    for (seed, case) in [
        (1_308_238_426_837, "a follower hears of the first eviction before the first upload"),
        (1_308_238_426_889, "a divergent open transaction ends just at the leader's log start"),
        (1_495_060_964_502, "the only complete log has a hole among its deleted records"),
        (1_495_060_965_264, "a torn write takes the record of a log start"),
        (1_495_060_964_891, "a sealed segment and the epochs' file are unreadable"),
        (1_495_060_965_844, "a hole at the log end hides the epochs of committed records"),
        (
            1_495_060_965_715,
            "the bucket loses a manifest, and keeps an orphan that lists too little",
        ),
        (1_746_846_237_362, "a late first fetch passes for a loss, and then the leader is corrupt"),
        (1_426_566_704_276, "all records are deleted before the first upload"),
        (1_166_320_248_799, "a follower appends to a segment file that was deleted"),
        (1_426_566_709_078, "the last batch of a compacted log has a corrupt base offset"),
        (1_166_320_250_693, "a new leader's high watermark is within a range that was compacted"),
        (1_052_360_212_799, "a repair leaves out a marker below the log start"),
        (1_052_360_214_134, "a paused controller holds creations of a topic around its deletion"),
        (1_914_240_302_574, "two replicas create the log late, and copy up to the leader's hole"),
        (451_696_680_841, "a follower truncates a corrupt range before a scrub has located it"),
    ] {
        let (what, _) = wrong(seed, Mode::State(AT_LATEST_VERSION), &BTreeSet::new());
        assert_eq!(what, None, "seed {seed}: {case}");
    }
}

/// Found by soaks. A change to the draws turns them into ordinary seeds.
#[test]
fn seeds_that_once_failed_pass() {
    let found = [
        (279_953_315_274, "restored segments are older than the cleaner's checkpoint"),
        (279_953_315_411, "a corrupt compacted range lies below the leader's log start"),
        (279_953_315_419, "a topic is recreated while a node with a corrupt topic id is down"),
        (990_454_649_166, "a power loss takes the record of a log start, whose segments are gone"),
        (1_275_779_299_907, "a divergent snapshot is longer than the logs that retention emptied"),
        (
            958_519_368_945,
            "a truncation replays producers across a corrupt batch, which is then deleted",
        ),
        (123_438_557_677, "a replica that lost an uncommitted tail leads just after it rejoined"),
        (266_988_167_368, "aborted records stay cached after a repair from a compacted peer"),
        (1_755_888_485_420, "aborted records stay cached after a replay has skipped them"),
        (
            675_180_538_143,
            "two replicas crash before they create the log, and the third is corrupt",
        ),
        (1_520_600_127_111, "a replay writes beyond the end of a file on a full disk"),
        (849_312_726_747, "a log that is one hole keeps an assumed epoch after its repair"),
        (
            794_134_543_264,
            "a late registration of the previous process makes a node register again",
        ),
        (380_210_474_395, "a batch that reaches across the log start has a corrupt epoch"),
        (380_210_475_277, "a follower truncates into a segment file that was deleted"),
        (2_097_849_301_067, "an old snapshot shows a transaction whose marker was compacted"),
    ];
    let without = Features::parse(
        "PreviousVersion,Tiering,PlannedStops,StoppedCopy,LateRequests,CachedDefault",
    );
    for (seed, case) in found {
        let (what, _) =
            wrong(seed, Mode::State(Focus { without, ..Focus::default() }), &BTreeSet::new());
        assert_eq!(what, None, "seed {seed}: {case}");
    }
}
