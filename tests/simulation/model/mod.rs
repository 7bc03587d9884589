//! The protocol of one partition as a stateright model. The production state machines decide: the
//! replica's rules and seal on every node, and the metadata's rules, recovery elections and
//! handovers on the controller. They run over small logs that forget what was not flushed, and a
//! network that loses, repeats and reorders.
//!
//! Bounded by [`Config`]: each configuration lets a few things happen a few times.

pub mod actions;
pub mod cases;
mod check;
mod node;
mod planned;
mod recovery;
mod replication;
mod sights;
pub mod storage;
pub mod world;

use actions::Action;
use cases::{Config, Pace};
use purlin_base::env::rng::Seeded;
use purlin_base::types::invariant::{Invariant, Violation};
use purlin_base::types::mutant::Mutant;
use stateright::{Checker, Chooser, HasDiscoveries, Model, Path, Property};
use std::panic::{AssertUnwindSafe, catch_unwind};
use world::World;

/// The name of the property that all invariants hold.
const CATALOGUE: &str = "the catalogue";

/// One configuration, with a known bug put back or none.
#[derive(Debug, Clone)]
pub struct Cluster {
    config: Config,
    bug: Option<Mutant>,
    start: World,
    /// Whether this is for a random walk, which goes on where a search would stop.
    walks: bool,
}

impl Cluster {
    pub fn new(config: Config, bug: Option<Mutant>) -> Self {
        Self { start: actions::begin(&config), config, bug, walks: false }
    }

    /// Visits about this many states, breadth first.
    pub fn search(self, states: usize) -> impl Checker<Self> {
        let checker = self.checker().finish_when(HasDiscoveries::AnyFailures);
        checker.target_state_count(states).spawn_bfs().join()
    }

    /// Takes random walks that cost about as much as so many fine steps. They depend on the seed alone.
    pub fn walk(self, states: usize, seed: u64, fault_percent: u64) -> impl Checker<Self> {
        let depth = self.config.depth();
        let states = self.config.share_of(states);
        let walk = Walk { fault_percent, pace: self.config.pace };
        let checker = Self { walks: true, ..self }.checker();
        let checker = checker.finish_when(HasDiscoveries::AnyFailures).target_max_depth(depth);
        checker.target_state_count(states).spawn_simulation(seed, walk).join()
    }

    fn under<T>(&self, work: impl FnOnce() -> T) -> T {
        match self.bug {
            Some(bug) => bug.with(work),
            None => work(),
        }
    }
}

/// The broken invariant that a checker has found, and the way to it.
pub fn counterexample(checker: &impl Checker<Cluster>) -> Option<(Violation, Path<World, Action>)> {
    let path = checker.discovery(CATALOGUE)?;
    Some((path.last_state().violation.clone().expect("a violation"), path))
}

impl Model for Cluster {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.start.clone()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        self.under(|| actions::possible(world, &self.config, actions));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.steps += u32::from(self.walks);
        // The real code's own assertions count as well.
        let acted = catch_unwind(AssertUnwindSafe(|| {
            self.under(|| actions::act(&mut next, &self.config, action))
        }));
        match acted {
            Ok(()) => Some(next),
            Err(panic) => {
                let what = panic
                    .downcast_ref::<String>()
                    .cloned()
                    .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
                    .unwrap_or_default();
                let named = Invariant::ALL.iter().find(|one| what.contains(one.name()));
                let invariant = named.copied().unwrap_or(Invariant::OffsetOrder);
                next = world.clone();
                next.violation = Some(Violation { invariant, what });
                Some(next)
            }
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn holds(_: &Cluster, world: &World) -> bool {
            world.violation.is_none()
        }
        let sights = self.config.sights.iter().map(|sight| sight.property());
        sights.chain([Property::always(CATALOGUE, holds)]).collect()
    }
}

/// Chooses by seed, and takes a fault only every few times that one comes up.
#[derive(Debug, Clone)]
struct Walk {
    /// In how many of a hundred cases a fault is taken.
    fault_percent: u64,
    pace: Pace,
}

impl Chooser<Cluster> for Walk {
    type State = Seeded;

    fn new_state(&self, seed: u64) -> Seeded {
        Seeded::new(seed)
    }

    fn choose_initial_state(&self, _: &mut Seeded, _: &[World]) -> usize {
        0
    }

    fn choose_action(&self, rng: &mut Seeded, _: &World, actions: &[Action]) -> usize {
        let count = actions.len() as u64;
        for _ in 0..8 {
            let pick = usize::try_from(rng.below(count)).expect("small");
            if !actions[pick].is_fault(self.pace) || rng.chance(self.fault_percent) {
                return pick;
            }
        }
        usize::try_from(rng.below(count)).expect("small")
    }
}
