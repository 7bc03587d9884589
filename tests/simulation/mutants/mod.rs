//! Switches on each planted bug that `catchers.txt` leaves to a script, the model checker or the
//! simulation, and searches until one finds it. A bug that survives fails the test: either the
//! tools are blind there, or the guard is not needed. `tests/simulation/mutants/run` covers the other rows too.
//!
//! `PURLIN_MUTANT=NAME` tries one bug; `PURLIN_MUTANT_ROUNDS` sets how long to search.

pub mod catchers;
mod scripts;

use crate::model::cases::{self, Config};
use crate::model::{Cluster, counterexample};
use crate::simulation;
use crate::simulation::plan::Mode;
use crate::simulation::state::swarm::{Features, Focus};
use crate::{panics, wrong};
use catchers::Catcher;
use purlin_base::types::mutant::Mutant;
use stateright::Checker as _;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// States of each configuration of the model that one round walks through.
const STATES: usize = 12_000;
/// Seeds of the simulation that one round runs.
const SEEDS: u64 = 60;
const ROUNDS: u64 = 12;

/// What found a bug.
struct Catch {
    by: String,
    after: String,
}

/// What a panic of the code under test says.
const ASSERTION: &str = "an assertion of the code";

fn script(mutant: Mutant) -> Option<Catch> {
    let failed = |script: &fn() -> purlin_base::types::invariant::Check| {
        let outcome = panics::caught(|| mutant.with(script));
        match outcome {
            Ok(check) => check.err().map(|violation| violation.invariant.to_string()),
            Err(_) => Some(ASSERTION.to_owned()),
        }
    };
    scripts::ALL.iter().zip(1..).find_map(|((name, script), count)| {
        let by = failed(script)?;
        Some(Catch { by: format!("script, {name}: {by}"), after: format!("{count} scripts") })
    })
}

fn walk(bug: Mutant, configs: &[Config], round: u64) -> Option<Catch> {
    let mut walked = 0;
    configs.iter().find_map(|config| {
        let cluster = Cluster::new(config.clone(), Some(bug));
        let checker = cluster.walk(STATES, round * 1_000, 10 + 10 * (round % 3));
        walked += checker.state_count();
        let (violation, path) = counterexample(&checker)?;
        Some(Catch {
            by: format!("model, {}: {}", config.name, violation.invariant),
            after: format!(
                "{walked} states of round {round}, in {} steps",
                path.into_actions().len()
            ),
        })
    })
}

fn walk_case(bug: Mutant, name: &str, first: Option<u64>, rounds: u64) -> Option<Catch> {
    let mut configs = cases::configs();
    configs.retain(|config| config.name == name);
    assert!(!configs.is_empty(), "the model has no configuration {name}");
    first.into_iter().chain(0..rounds).find_map(|round| walk(bug, &configs, round))
}

fn simulate(mutant: Mutant, seeds: impl IntoIterator<Item = u64>) -> Option<Catch> {
    for seed in seeds {
        let mode = if seed % 3 == 0 { Mode::PowerLoss } else { Mode::Mixed };
        let run = || simulation::run(seed, mode, &BTreeSet::new(), false);
        let by = match panics::caught(|| mutant.with(run)) {
            Ok(outcome) => match outcome.violation {
                Some(violation) => violation.invariant.to_string(),
                None => continue,
            },
            Err(_) => ASSERTION.to_owned(),
        };
        return Some(Catch {
            by: format!("simulation, {mode:?}: {by}"),
            after: format!("seed {seed}"),
        });
    }
    None
}

/// Searches runs of the `State` mode. A seed counts only if it passes without the bug.
fn simulate_state(bug: Mutant, with: Features, first: Option<u64>, rounds: u64) -> Option<Catch> {
    let mode = Mode::State(Focus { with, without: Features::ALL });
    let failure = |seed| wrong(seed, mode, &BTreeSet::new()).0;
    first.into_iter().chain(1..=rounds * SEEDS).find_map(|seed| {
        let what = bug.with(|| failure(seed)).filter(|_| failure(seed).is_none())?;
        let kind = what.split(": ").nth(1).unwrap_or(ASSERTION);
        Some(Catch { by: format!("simulation, {with:?}: {kind}"), after: format!("seed {seed}") })
    })
}

fn hunt(mutant: Mutant, first: Option<u64>, rounds: u64) -> Option<Catch> {
    let search = |round| {
        walk(mutant, &cases::races(), round)
            .or_else(|| simulate(mutant, round * SEEDS..(round + 1) * SEEDS))
    };
    script(mutant).or_else(|| simulate(mutant, first)).or_else(|| (0..rounds).find_map(search))
}

#[test]
fn the_scripts_hold_as_long_as_nothing_is_broken() {
    for (name, script) in scripts::ALL {
        assert_eq!(script(), Ok(()), "{name}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn every_known_bug_is_found() {
    let wanted = std::env::var("PURLIN_MUTANT").ok();
    let rounds = std::env::var("PURLIN_MUTANT_ROUNDS").ok().and_then(|text| text.parse().ok());
    let rounds = rounds.unwrap_or(ROUNDS);
    let mut mutants = catchers::table();
    mutants.retain(|(bug, catcher)| {
        matches!(catcher, Catcher::Search(..) | Catcher::Model(..) | Catcher::State(..))
            && wanted.as_ref().is_none_or(|name| name == bug.name())
    });
    assert!(!mutants.is_empty(), "catchers.txt leaves no bug of that name to this search");
    let (next, survivors) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    println!("| mutant | caught by | after |\n|---|---|---|");
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some((bug, catcher)) = mutants.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let mutant = bug.name();
                    let catch = match *catcher {
                        Catcher::Search(mutant, first) => hunt(mutant, first, rounds),
                        Catcher::Model(case, first) => walk_case(*bug, case, first, rounds),
                        Catcher::State(features, first) => {
                            simulate_state(*bug, features, first, rounds)
                        }
                        Catcher::Fails(_) | Catcher::Shows(_) => continue,
                    };
                    match catch {
                        Some(Catch { by, after }) => println!("| {mutant} | {by} | {after} |"),
                        None => {
                            println!("| {mutant} | nobody | {rounds} rounds |");
                            survivors.lock().expect("no panic under it").push(mutant);
                        }
                    }
                }
            });
        }
    });
    let survivors = survivors.into_inner().expect("no panic under it");
    assert!(
        survivors.is_empty(),
        "nothing found {survivors:?}; again: PURLIN_MUTANT=NAME cargo test --test simulation mutants -- --include-ignored"
    );
}
