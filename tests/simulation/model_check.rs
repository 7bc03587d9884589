//! Checks the model of the protocol, within bounds, on one thread.
//!
//! The first round searches the races breadth first, and every configuration by random walks. With
//! `PURLIN_MODEL_SECONDS`, rounds of walks with new seeds follow until that time is over.
//!
//! `PURLIN_MODEL_STATES` sets the states of one configuration's walks in a round, `PURLIN_TEST_SEED`
//! the first seed, and `PURLIN_MODEL_FAULTS` how often in a hundred times a walk takes a fault that
//! it could take. `PURLIN_MODEL_CASE` selects the configurations whose names begin with it, and
//! `PURLIN_TEST_MUTANT` plants a bug.

use crate::model::cases::{Config, Pace, configs};
use crate::model::{Cluster, counterexample};
use crate::number;
use purlin_base::types::mutant::Mutant;
use stateright::{Checker, Expectation, Model as _};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const WALK_STATES: u64 = 12_000;
/// How often the walks of each round take a fault, in turn.
const FAULT_PERCENTS: [u64; 4] = [20, 10, 40, 5];

/// What the rounds have found in one configuration.
struct Case {
    cluster: Cluster,
    name: String,
    pace: Pace,
    /// The `sometimes` properties that no run has met yet.
    unseen: BTreeSet<&'static str>,
    states: usize,
    spent: Duration,
    failure: Option<String>,
}

impl Case {
    fn new(config: Config, bug: Option<Mutant>) -> Self {
        let name = config.name.clone();
        let pace = config.pace;
        let cluster = Cluster::new(config, bug);
        let properties = cluster.properties().into_iter();
        let wanted = properties.filter(|property| property.expectation == Expectation::Sometimes);
        let unseen = wanted.map(|property| property.name).collect();
        Self { cluster, name, pace, unseen, states: 0, spent: Duration::ZERO, failure: None }
    }

    /// Runs one checker, and keeps its counterexample with the settings that repeat it.
    fn check<C: Checker<Cluster>>(&mut self, settings: &str, run: impl FnOnce(Cluster) -> C) {
        if self.failure.is_some() {
            return;
        }
        let begun = Instant::now();
        let checker = run(self.cluster.clone());
        self.states += checker.state_count();
        self.spent += begun.elapsed();
        if !self.unseen.is_empty() {
            let discoveries = checker.discoveries();
            self.unseen.retain(|name| !discoveries.contains_key(name));
        }
        if let Some((violation, path)) = counterexample(&checker) {
            let steps = path.into_vec().into_iter();
            let steps = steps.map(|(world, action)| format!("{}\n  {action:?}\n", world.summary()));
            let failure = format!("PURLIN_MODEL_CASE={} {settings}: {violation}", self.name);
            println!("{failure}\nby\n{}", steps.collect::<String>());
            self.failure = Some(failure);
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn replication_keeps_the_catalogue_in_every_reachable_state_within_bounds() {
    let states =
        usize::try_from(number("PURLIN_MODEL_STATES").unwrap_or(WALK_STATES)).expect("fits");
    let deadline =
        Instant::now() + Duration::from_secs(number("PURLIN_MODEL_SECONDS").unwrap_or(0));
    let prefix = std::env::var("PURLIN_MODEL_CASE").unwrap_or_default();
    let bug =
        std::env::var("PURLIN_TEST_MUTANT").ok().map(|name| crate::mutants::catchers::named(&name));
    let chosen = configs().into_iter().filter(|config| config.name.starts_with(&prefix));
    let mut cases: Vec<Case> = chosen.map(|config| Case::new(config, bug)).collect();
    assert!(!cases.is_empty(), "no configuration begins with {prefix}");
    for case in cases.iter_mut().filter(|case| case.pace == Pace::Fine) {
        let settings = format!("PURLIN_MODEL_STATES={states}");
        case.check(&settings, |cluster| cluster.search(states));
    }
    let first_seed = crate::seed::get(1);
    for (round, percent) in (0..).zip(FAULT_PERCENTS.into_iter().cycle()) {
        let seed = first_seed.wrapping_add(round);
        let percent = number("PURLIN_MODEL_FAULTS").unwrap_or(percent);
        let settings = format!(
            "PURLIN_TEST_SEED={seed} PURLIN_MODEL_STATES={states} PURLIN_MODEL_FAULTS={percent}"
        );
        for case in cases.iter_mut().take_while(|_| round == 0 || Instant::now() < deadline) {
            case.check(&settings, |cluster| cluster.walk(states, seed, percent));
        }
        if Instant::now() >= deadline || cases.iter().all(|case| case.failure.is_some()) {
            break;
        }
    }
    let mut problems = Vec::new();
    for Case { name, unseen, states, spent, failure, .. } in cases {
        println!("{name:20} {states:>10} states in {spent:>6.1?}");
        let blind = (!unseen.is_empty()).then(|| format!("{name} never reaches {unseen:?}"));
        problems.extend(failure.or(blind));
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}
