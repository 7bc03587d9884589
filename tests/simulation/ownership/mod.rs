//! Checks who owns a node id, with the decisions of `metadata::ownership`.
//!
//! Restarts, lost messages and changes of controller are not limited in number, and yet each scenario
//! has finitely many states. `cargo test` searches the nearest ones, and `PURLIN_OWNERSHIP_EXHAUSTIVE=1`
//! all of them, in about half a minute.

mod world;

use purlin_base::types::mutant::Mutant;
use stateright::{Checker, HasDiscoveries, Model, Path, Property};
use std::time::Instant;
use world::Address::{Home, New, Peer, Seed};
use world::{Action, BARRED_AT_HOME, BARRED_WITHOUT_COPY, COPY_SERVES, Scenario, TWO_SERVE, World};

const STAGING: Scenario = Scenario {
    name: "a copy restarts beside its original",
    directories: &[&[Home], &[New]],
    neighbours: &[],
    requested: &[],
};

const TAKEOVER: Scenario = Scenario {
    name: "a copy may be given its original's address",
    directories: &[&[Home], &[New, Home]],
    neighbours: &[],
    requested: &[],
};

const ORIGINAL_DOWN: Scenario = Scenario {
    name: "only another node runs twice",
    directories: &[&[New]],
    neighbours: &[&[Peer], &[Seed]],
    requested: &[Peer, Seed],
};

const MOVES: Scenario = Scenario {
    name: "nodes move, and swap addresses",
    directories: &[&[Home, Peer]],
    neighbours: &[&[Home, Peer]],
    requested: &[Peer],
};

const REPLACEMENT: Scenario = Scenario {
    name: "an image replaces a dead machine, while a peer moves",
    directories: &[&[New]],
    neighbours: &[&[Peer, Seed]],
    requested: &[Peer, Seed],
};

/// The steps of a scenario's short search.
const SHORT_STEPS_MAX: usize = 60_000;

const SAFE: &str = "no violation";
const CAN_START: &str = "the node starts once the faults end";
const SERVES_ELSEWHERE: &str = "a directory serves at a new address";
const BARRED: &str = "a directory is barred";

struct Ownership {
    scenario: &'static Scenario,
    bug: Option<Mutant>,
}

impl Ownership {
    /// Beside a duplicate, only a directory that stays at its own address must be able to start.
    fn can_start(&self, world: &World) -> bool {
        let must_start = !self.scenario.has_copies() || self.scenario.directories[0] == [Home];
        !must_start || world.can_start(self.scenario)
    }
}

impl Model for Ownership {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self.scenario)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.violation.is_none() {
            world.actions(self.scenario, actions);
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        match self.bug {
            Some(bug) => bug.with(|| next.act(self.scenario, action)),
            None => next.act(self.scenario, action),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(SAFE, |_, world: &World| world.violation.is_none()),
            Property::always(CAN_START, |model: &Self, world: &World| {
                model.bug.is_some() || model.can_start(world)
            }),
            Property::sometimes(SERVES_ELSEWHERE, |model: &Self, world: &World| {
                let last = model.scenario.directories.len() - 1;
                world.serves_at(last).is_some_and(|address| address != Home)
            }),
            Property::sometimes(BARRED, |_, world: &World| world.has_barred_directory()),
        ]
    }
}

/// Searches breadth first, until nothing is left or about `steps_max` steps were taken.
fn search(
    scenario: &'static Scenario,
    bug: Option<Mutant>,
    steps_max: usize,
) -> impl Checker<Ownership> {
    let checker = Ownership { scenario, bug }.checker().target_state_count(steps_max);
    checker.finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
}

/// The first violation that a search found, and a shortest way to it.
fn violation(checker: &impl Checker<Ownership>) -> Option<(&'static str, Vec<Action>)> {
    let path = checker.discovery(SAFE)?;
    Some((path.last_state().violation?, path.into_actions()))
}

#[test]
fn one_process_owns_an_id_however_often_copies_restart() {
    let is_exhaustive = crate::number("PURLIN_OWNERSHIP_EXHAUSTIVE") == Some(1);
    let steps_max = if is_exhaustive { usize::MAX } else { SHORT_STEPS_MAX };
    for scenario in [&STAGING, &TAKEOVER, &ORIGINAL_DOWN, &MOVES, &REPLACEMENT] {
        let name = scenario.name;
        let begun = Instant::now();
        let checker = search(scenario, None, steps_max);
        let states = checker.unique_state_count();
        let steps = checker.state_count();
        let extent = if steps < steps_max { "all" } else { "the first" };
        println!("{name}: {extent} {states} states, by {steps} steps in {:.1?}", begun.elapsed());
        assert_eq!(violation(&checker), None, "{name}");
        let stuck = checker.discovery(CAN_START).map(Path::into_actions);
        assert_eq!(stuck, None, "{name}: the node cannot start");
        assert!(checker.discovery(SERVES_ELSEWHERE).is_some(), "{name}: nothing moves");
        assert_eq!(checker.discovery(BARRED).is_some(), scenario.has_copies(), "{name}");
    }
}

#[test]
fn every_planted_ownership_bug_is_found() {
    let rows = [
        (Mutant::CopyUnchecked, &STAGING, COPY_SERVES),
        (Mutant::CopyNotRecorded, &STAGING, COPY_SERVES),
        (Mutant::AddressStoredEarly, &STAGING, COPY_SERVES),
        (Mutant::StoredAddressBarred, &STAGING, BARRED_AT_HOME),
        (Mutant::OnlyOwnIdCompared, &ORIGINAL_DOWN, COPY_SERVES),
        (Mutant::RestartTakenForCopy, &REPLACEMENT, BARRED_WITHOUT_COPY),
        (Mutant::HolderNotProbed, &STAGING, TWO_SERVE),
        (Mutant::SilentHolderReplaced, &STAGING, TWO_SERVE),
        (Mutant::StaleProbeTrusted, &STAGING, TWO_SERVE),
        (Mutant::RegistrationsOverlap, &STAGING, TWO_SERVE),
        (Mutant::ReplacedSessionRenewed, &STAGING, TWO_SERVE),
    ];
    let mut missed = Vec::new();
    for (bug, scenario, expected) in rows {
        let found = violation(&search(scenario, Some(bug), usize::MAX));
        println!("{}: {found:?}", bug.name());
        if found.is_none_or(|(what, _)| what != expected) {
            missed.push(bug);
        }
    }
    assert_eq!(missed, []);
}
