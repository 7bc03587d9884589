//! The two searches: breadth first with stateright, and seeded random walks.
//!
//! A fork and its aftermath lie dozens of steps deep. So a walk goes on from a state that an earlier
//! walk has found, and keeps each state of a new kind for later walks.

use super::super::Dice;
use super::action::{Action, Kind};
use super::checker::{Rare, Violation, holds};
use super::disk::last_members;
use super::world::{Role, Shape, World};
use crate::messages::types::Vote;
use stateright::{Checker as _, Model, Property};
use std::collections::BTreeMap;

const WALK_STEPS: usize = 12;
const TRACE_STEPS_MAX: usize = 70;
const KEPT_STATES_MAX: usize = 30_000;
const INVARIANTS: &str = "the invariants";

/// A state, and the steps that lead to it.
#[derive(Debug, Clone)]
pub(super) struct Trace {
    pub(super) world: World,
    pub(super) steps: Vec<Action>,
}

impl Trace {
    /// Takes those steps that are possible, up to the first violation.
    pub(super) fn replay(shape: Shape, steps: &[Action]) -> Self {
        let mut trace = Self { world: World::new(shape), steps: Vec::new() };
        for step in steps {
            if trace.world.checker.violation.is_none() && trace.world.allows(*step) {
                trace.take(*step);
            }
        }
        trace
    }

    fn take(&mut self, step: Action) {
        self.world.take(step);
        self.steps.push(step);
    }

    /// Leaves out every step without which the outcome is still `wanted`.
    pub(super) fn minimised(mut self, wanted: impl Fn(&World) -> bool) -> Self {
        loop {
            let before = self.steps.len();
            for width in [4, 2, 1] {
                for index in (0..self.steps.len()).rev() {
                    let Some(rest) = self.steps.get(index + width..) else { continue };
                    let shorter =
                        Self::replay(self.world.shape, &[&self.steps[..index], rest].concat());
                    if wanted(&shorter.world) {
                        self = shorter;
                    }
                }
            }
            if self.steps.len() == before {
                return self;
            }
        }
    }

    /// The shape and the steps, as `traces.txt` has them.
    pub(super) fn line(&self) -> String {
        let steps: Vec<String> = self.steps.iter().map(Action::to_string).collect();
        format!("{} {}", self.world.shape.name, steps.join(" "))
    }

    /// Every step, with the nodes after it.
    pub(super) fn story(&self) -> String {
        let mut world = World::new(self.world.shape);
        let mut story = String::new();
        for step in &self.steps {
            world.take(*step);
            story += &format!("  {step}\n{}", world.summary());
        }
        story
    }
}

/// All that can follow one state.
struct Futures(World);

impl Model for Futures {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.0.clone()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        for &(kind, _) in Kind::WEIGHTS {
            for node in kind.nodes(world.shape.nodes) {
                let all = kind.arguments(world.shape.nodes).map(|argument| Action {
                    kind,
                    node,
                    argument,
                });
                actions.extend(all.filter(|action| world.allows(*action)));
            }
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        let mut next = world.clone();
        next.take(action);
        (!action.kind.is_final() || next.checker.violation.is_some()).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = Rare::properties();
        properties.push(Property::always(INVARIANTS, |_, world: &World| {
            world.checker.violation.is_none()
        }));
        properties
    }
}

/// Searches breadth first from the end of `start`. Returns the number of states, and a trace that
/// breaks an invariant.
pub(super) fn breadth_first(start: &Trace, depth: usize) -> (usize, Option<Trace>) {
    // stateright counts the first state, and does not check those at the limit.
    let checker =
        Futures(start.world.clone()).checker().target_max_depth(depth + 2).spawn_bfs().join();
    let broken = checker.discovery(INVARIANTS).map(|path| {
        Trace::replay(start.world.shape, &[start.steps.clone(), path.into_actions()].concat())
    });
    (checker.unique_state_count(), broken)
}

fn bits(flags: &[bool]) -> u32 {
    flags.iter().fold(0, |bits: u32, is_set| bits << 1 | u32::from(*is_set))
}

/// How far a run has come. Before a fork, that is what its fault has put at stake, or would.
fn stage_of(world: &World) -> u32 {
    let checker = &world.checker;
    let nodes = world.shape.nodes;
    if checker.is_forked() {
        let has_other = |id| !holds(&checker.committed, world.disk(id).applied_entries());
        return bits(&[
            true,
            nodes.into_iter().any(has_other),
            checker.has_seen(Rare::DivergenceRecorded),
        ]);
    }
    let suspect = match (&world.image, checker.fault) {
        (Some((id, image)), _) => Some((*id, image)),
        (None, fault) => fault.map(|fault| (fault.node, world.disk(fault.node))),
    };
    let is_deposed =
        |id| world.leads(id) && checker.leaderships.last() != Some(&world.disk(id).vote);
    let has_deposed_leader = nodes.into_iter().any(is_deposed);
    let Some((suspect, disk)) = suspect else { return u32::from(has_deposed_leader) };
    let end = checker.committed[checker.committed.len() - 1].id;
    let holders = nodes.filter(|id| match id == suspect {
        true => disk.includes(end),
        false => world.disk(id).includes(end),
    });
    let is_forgotten =
        |vote: &Vote| vote.leader_id.node_id == suspect && vote.leader_id > disk.vote.leader_id;
    bits(&[
        true,
        checker.fault.is_some(),
        disk.is_corrupt,
        !last_members(&checker.committed).1.is_quorum(holders),
        checker.leaderships.iter().any(is_forgotten),
        has_deposed_leader,
    ])
}

/// The kind of a state: its stage, and the condition of its nodes in any order.
fn kind_of(world: &World) -> (u32, Vec<u32>) {
    let checker = &world.checker;
    let end = checker.committed[checker.committed.len() - 1].id;
    let mut nodes = Vec::new();
    for id in world.shape.nodes {
        let disk = world.disk(id);
        let process = world.process(id);
        let is_running = world.running.has(id);
        nodes.push(bits(&[
            checker.fault.is_some_and(|fault| fault.node == id),
            world.image.as_ref().is_some_and(|(owner, _)| *owner == id),
            !disk.includes(end),
            disk.members().voters == world.shape.voters,
            is_running,
            is_running && world.reach(id).count() == 1,
            is_running && matches!(process.role, Role::Leader(_)),
            is_running && process.is_cold,
            is_running && process.trust_status.trust.is_pending(),
        ]));
    }
    nodes.sort_unstable();
    (stage_of(world), nodes)
}

/// Random walks in one shape.
pub(super) struct Walks {
    dice: Dice,
    /// The kept states by how far their run has come. Each stage gets an equal share of the walks.
    stages: BTreeMap<u32, Vec<Trace>>,
    /// The position in its stage of each kind of state.
    kinds: BTreeMap<(u32, Vec<u32>), usize>,
    pub(super) steps: u64,
    /// The first trace to each rare state, by its position in [`Rare::ALL`].
    pub(super) rare: BTreeMap<usize, Trace>,
    pub(super) violations: BTreeMap<Violation, Trace>,
    seen: u32,
}

impl Walks {
    pub(super) fn new(shape: Shape, seed: u64) -> Self {
        let mut walks = Self {
            dice: Dice(seed),
            stages: BTreeMap::new(),
            kinds: BTreeMap::new(),
            steps: 0,
            rare: BTreeMap::new(),
            violations: BTreeMap::new(),
            seen: 0,
        };
        walks.note(&Trace::replay(shape, &[]));
        walks
    }

    /// Records what a trace has reached, and keeps it for later walks if it is of a new kind.
    pub(super) fn note(&mut self, trace: &Trace) {
        let checker = &trace.world.checker;
        if let Some(violation) = checker.violation {
            self.violations.entry(violation).or_insert_with(|| trace.clone());
            return;
        }
        if checker.seen & !self.seen != 0 {
            self.seen |= checker.seen;
            for (position, _) in
                Rare::ALL.iter().enumerate().filter(|(_, rare)| checker.has_seen(**rare))
            {
                self.rare.entry(position).or_insert_with(|| trace.clone());
            }
        }
        let is_over = trace.steps.last().is_some_and(|step| step.kind.is_final());
        if is_over || trace.steps.len() > TRACE_STEPS_MAX {
            return;
        }
        let kind = kind_of(&trace.world);
        let stage = self.stages.entry(kind.0).or_default();
        match self.kinds.get(&kind) {
            // States of one kind still differ, so a kept one is sometimes replaced by a longer one.
            Some(&position) => {
                let slack = if position > 0 && self.dice.below(4) == 0 { 6 } else { 0 };
                if trace.steps.len() < stage[position].steps.len() + slack {
                    stage[position] = trace.clone();
                }
            }
            None if self.kinds.len() < KEPT_STATES_MAX || stage.is_empty() => {
                self.kinds.insert(kind, stage.len());
                stage.push(trace.clone());
            }
            None => {}
        }
    }

    /// A kept state.
    pub(super) fn pick(&mut self) -> Trace {
        let stage = self.dice.below(self.stages.len() as u64) as usize;
        let stage = self.stages.values().nth(stage).expect("a stage");
        stage[self.dice.below(stage.len() as u64) as usize].clone()
    }

    pub(super) fn walk(&mut self) {
        let mut trace = self.pick();
        for _ in 0..WALK_STEPS {
            let step = self.choose(&trace.world);
            trace.take(step);
            self.steps += 1;
            self.note(&trace);
            if step.kind.is_final() || trace.world.checker.violation.is_some() {
                return;
            }
        }
    }

    fn choose(&mut self, world: &World) -> Action {
        let nodes = world.shape.nodes;
        let total: u64 = Kind::WEIGHTS.iter().map(|(_, weight)| weight).sum();
        loop {
            let mut drawn = self.dice.below(total);
            let mut position = 0;
            while drawn >= Kind::WEIGHTS[position].1 {
                drawn -= Kind::WEIGHTS[position].1;
                position += 1;
            }
            let kind = Kind::WEIGHTS[position].0;
            let node = 1 + self.dice.below(u64::from(kind.nodes(nodes).count()));
            let arguments = kind.arguments(nodes);
            let argument = arguments.start + self.dice.below(arguments.len() as u64) as u8;
            let action = Action { kind, node, argument };
            if world.allows(action) {
                return action;
            }
        }
    }
}
