//! Runs many seeds of the simulated cluster. This binary also has the model checker and the
//! search for planted bugs.
//!
//! `PURLIN_TEST_SEED` sets the first seed and `PURLIN_SIMULATION_SEEDS` the count. With
//! `PURLIN_SIMULATION_SKIP` set, even to nothing, only the first seed runs and prints its trace.

mod model;
mod model_check;
mod mutants;
mod ownership;
mod panics;
mod simulation;
mod state_runs;
mod sweep;

use purlin_test_support::seed;
use simulation::plan::{Mode, Plan};
use simulation::state::swarm::Focus;
use simulation::{Outcome, run};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs `work` with the bug that `PURLIN_TEST_MUTANT` names, if any.
fn planted<T>(work: impl FnOnce() -> T) -> T {
    match std::env::var("PURLIN_TEST_MUTANT") {
        Ok(name) => mutants::catchers::named(&name).with(work),
        Err(_) => work(),
    }
}

/// What is wrong with a run, if anything; a panic of the code under test counts.
fn wrong(seed: u64, mode: Mode, skip: &BTreeSet<usize>) -> (Option<String>, Option<Outcome>) {
    match panics::caught(|| planted(|| run(seed, mode, skip, false))) {
        Ok(outcome) => (outcome.violation.as_ref().map(ToString::to_string), Some(outcome)),
        Err(panic) => (Some(panic), None),
    }
}

/// Leaves out faults as long as something is still wrong.
fn shrink(seed: u64, mode: Mode) -> BTreeSet<usize> {
    let mut skip = BTreeSet::new();
    for at in 0..Plan::draw(seed, mode).faults.len() {
        skip.insert(at);
        if wrong(seed, mode, &skip).0.is_none() {
            skip.remove(&at);
        }
    }
    skip
}

fn fail(test: &str, seed: u64, mode: Mode, what: &str) -> ! {
    let skip = shrink(seed, mode);
    let plan = Plan::draw(seed, mode);
    let kept: Vec<String> = plan
        .faults
        .iter()
        .enumerate()
        .filter(|(at, _)| !skip.contains(at))
        .map(|(at, fault)| format!("  {at}: at {} ms {:?}", fault.at_ms, fault.kind))
        .collect();
    let skipped: Vec<String> = skip.iter().map(ToString::to_string).collect();
    let focus = match mode {
        Mode::State(Focus { with, without }) => {
            format!("PURLIN_SIMULATION_WITH={with:?} PURLIN_SIMULATION_WITHOUT={without:?} ")
        }
        _ => String::new(),
    };
    panic!(
        "seed {seed}: {what}\nwith these faults alone:\n{}\nagain: {focus}PURLIN_TEST_SEED={seed} \
         PURLIN_SIMULATION_SKIP={} cargo test --test simulation {test} -- --include-ignored --nocapture",
        kept.join("\n"),
        skipped.join(",")
    )
}

/// With `PURLIN_SIMULATION_SKIP` set, runs one seed and prints its trace and the nodes' logs.
fn replay(mode: Mode) -> bool {
    let Ok(skip) = std::env::var("PURLIN_SIMULATION_SKIP") else { return false };
    let seed = seed::get(1);
    let skip = skip.split(',').filter_map(|at| at.parse().ok()).collect();
    println!("{:#?}", Plan::draw(seed, mode));
    let logs = tracing_subscriber::fmt().without_time().with_ansi(false).with_test_writer();
    let logs = logs.with_max_level(tracing::Level::DEBUG).finish();
    let outcome = tracing::subscriber::with_default(logs, || {
        planted(|| simulation::replay(seed, mode, &skip))
    });
    assert!(outcome.violation.is_none(), "{}", outcome.violation.expect("just seen"));
    true
}

/// Runs seeds on every core; the first that fails ends the test.
fn seeds(test: &str, mode: Mode, count: u64) {
    if replay(mode) {
        return;
    }
    let from = seed::get(1);
    let count = number("PURLIN_SIMULATION_SEEDS").unwrap_or(count);
    let begun = Instant::now();
    let (next, stop) = (AtomicU64::new(from), AtomicBool::new(false));
    let (runs, events, simulated_ms, records) =
        (AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0), AtomicU64::new(0));
    let failed = std::sync::Mutex::new(None);
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= from + count {
                        break;
                    }
                    let (what, outcome) = wrong(seed, mode, &BTreeSet::new());
                    if let Some(what) = what {
                        stop.store(true, Ordering::Relaxed);
                        failed.lock().expect("no panic under it").get_or_insert((seed, what));
                        break;
                    }
                    let outcome = outcome.expect("nothing was wrong");
                    runs.fetch_add(1, Ordering::Relaxed);
                    events.fetch_add(outcome.events, Ordering::Relaxed);
                    records.fetch_add(outcome.acknowledged as u64, Ordering::Relaxed);
                    let ms = u64::try_from(outcome.simulated_ms).expect("time grows");
                    simulated_ms.fetch_add(ms, Ordering::Relaxed);
                }
            });
        }
    });
    let runs = runs.into_inner();
    println!(
        "{mode:?}: {runs} seeds from {from} in {:.1} s: {:.0} a second; {} events, {} s simulated, \
         {} records acknowledged",
        begun.elapsed().as_secs_f64(),
        runs as f64 / begun.elapsed().as_secs_f64(),
        events.into_inner(),
        simulated_ms.into_inner() / 1_000,
        records.into_inner()
    );
    if let Some((seed, what)) = failed.into_inner().expect("no panic under it") {
        fail(test, seed, mode, &what);
    }
    assert!(runs > 0 && runs == count, "{runs} of {count} seeds ran");
}

#[test]
#[ignore = "tests/tier long"]
fn nothing_acknowledged_is_lost_whatever_goes_wrong() {
    seeds("nothing_acknowledged_is_lost_whatever_goes_wrong", Mode::Mixed, 500);
}

#[test]
#[ignore = "tests/tier long"]
fn nothing_acknowledged_is_lost_when_all_nodes_lose_power_at_once() {
    let test = "nothing_acknowledged_is_lost_when_all_nodes_lose_power_at_once";
    seeds(test, Mode::PowerLoss, 250);
}

#[test]
#[ignore = "tests/tier long"]
fn nothing_acknowledged_is_lost_with_one_bad_disk() {
    seeds("nothing_acknowledged_is_lost_with_one_bad_disk", Mode::BadNode, 300);
}

#[test]
fn a_calm_cluster_takes_everything() {
    seeds("a_calm_cluster_takes_everything", Mode::Calm, 100);
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    use simulation::state::swarm::Feature::*;
    let state = Mode::State(Focus::only(&[Transactions, GroupOffsets, Compaction, Crashes]));
    let tiered = Mode::State(Focus::only(&[Tiering, BucketOutages, LostObjects, ClusterCopies]));
    let routine = Mode::State(Focus::only(&[Routine, Replacements, Sleeps]));
    let modes = [Mode::Mixed, Mode::Mixed, Mode::PowerLoss, Mode::BadNode, state, tiered, routine];
    for (seed, mode) in (11..).zip(modes) {
        let first = run(seed, mode, &BTreeSet::new(), true);
        let second = run(seed, mode, &BTreeSet::new(), true);
        assert!(first.trace == second.trace, "seed {seed}: two runs differ");
        assert!(first.trace.len() > 10_000, "the trace of seed {seed} says nothing");
    }
}
