//! The planned work of a routine run. Each chore starts and ends with a whole, healthy cluster, so
//! shrinking can drop any of them.

use super::super::super::plan::FaultKind;
use super::super::swarm::{Feature, Nemesis, between, pick};
use super::operator::Action::{self, *};
use purlin_base::env::rng::Seeded;
use purlin_base::types::NodeId;

const HOUR_MS: i64 = 3_600_000;
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// How long followers are slow. The longest outlasts both a stop and `replica.lag.time.max.ms`.
const LAGS_MS: [i64; 5] = [8_000, 20_000, 20_000, 20_000, 45_000];

const LEADER_MOVERS: [Feature; 6] = {
    use Feature::*;
    [Restarts, ClusterStops, Drains, Replacements, Moves, Deploys]
};

/// None of these changes what the reference model allows, or what a partition promises.
const CONFIGS: [(&str, &str); 6] = [
    ("segment.bytes", "900"),
    ("segment.ms", "500"),
    ("write.caching", "true"),
    ("max.message.bytes", "100000"),
    ("message.timestamp.type", "LogAppendTime"),
    ("compression.type", "lz4"),
];

/// One piece of planned work. Its details are drawn when its turn comes, from the members of that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chore {
    kind: Feature,
    seed: u64,
    has_slow_followers: bool,
}

impl Nemesis<'_> {
    /// Draws a chore for each such feature of the run, in a random order.
    pub(in super::super) fn draw_chores(&mut self) {
        use Feature::*;
        let kinds = [
            Restarts,
            ClusterStops,
            Drains,
            Replacements,
            Moves,
            ConfigChanges,
            Recreation,
            Deploys,
            Sleeps,
            Pauses,
            Ageing,
        ];
        self.plan.calm_from_ms = 600;
        let kinds: Vec<_> = kinds.into_iter().filter(|kind| self.swarm.has(*kind)).collect();
        // Each lag makes a run much longer, so only one chore has one.
        let mut movers = kinds.clone();
        movers.retain(|kind| self.swarm.has(SlowFollowers) && LEADER_MOVERS.contains(kind));
        let lagging = (!movers.is_empty()).then(|| pick(self.rng, &movers));
        for kind in kinds {
            let has_slow_followers = lagging == Some(kind);
            let (at_ms, seed) = (between(self.rng, 400, 500), self.rng.next_u64());
            self.add(at_ms, FaultKind::Chore(Chore { kind, seed, has_slow_followers }));
        }
    }
}

impl Chore {
    /// The operator's steps. `fresh` is the id that a new node would get.
    pub(super) fn actions(self, mut members: Vec<NodeId>, fresh: NodeId) -> Vec<Action> {
        let rng = &mut Seeded::new(self.seed);
        shuffle(rng, &mut members);
        let node = members[0];
        let everyone = [&members[..], &[fresh]].concat();
        let mut actions = match self.kind {
            Feature::Restarts => members.iter().flat_map(|id| restart(rng, *id)).collect(),
            Feature::ClusterStops => cluster_stop(rng, members),
            Feature::Drains => {
                let work = if rng.chance(50) { restart(rng, node) } else { vec![Visit] };
                [vec![Drain(node, true)], work, vec![Drain(node, false), PreferLeaders]].concat()
            }
            Feature::Replacements => vec![
                Admit(fresh),
                Start(fresh),
                AwaitHealth,
                Drain(node, rng.chance(50)),
                Evacuate(node),
                Remove(node),
            ],
            Feature::Moves => (0..2)
                .flat_map(|_| {
                    shuffle(rng, &mut members);
                    [Move(members[..3].to_vec()), AwaitHealth, PreferLeaders]
                })
                .collect(),
            Feature::ConfigChanges => {
                (0..2).map(|_| pick(rng, &CONFIGS)).map(|(name, to)| Configure(name, to)).collect()
            }
            Feature::Recreation => vec![Terminate(node), AwaitExit(node), Recreate, Start(node)],
            Feature::Deploys => vec![Deploy, Terminate(node), AwaitExit(node), Deploy, Start(node)],
            Feature::Sleeps => vec![Sleep(pick(rng, &[60_000, 8 * HOUR_MS, 8 * HOUR_MS]))],
            Feature::Pauses => vec![Pause(pick(rng, &[15_000, 15_000, 120_000]))],
            Feature::Ageing => (0..6).flat_map(|_| idle_days(between(rng, 3, 7))).collect(),
            other => unreachable!("{other:?} is no chore"),
        };
        actions.extend([AwaitHealth, Visit, Wait(between(rng, 0, 300))]);
        if self.has_slow_followers {
            self.add_lag(rng, &mut actions, everyone);
        }
        actions
    }

    /// Slows down one node or all, just before a step that changes leaders.
    fn add_lag(self, rng: &mut Seeded, actions: &mut Vec<Action>, everyone: Vec<NodeId>) {
        let moves_leaders = |at: &usize| {
            matches!(
                actions[*at],
                Terminate(_) | Drain(_, true) | Evacuate(_) | Move(_) | PreferLeaders
            )
        };
        let mut steps: Vec<usize> = (0..actions.len()).filter(moves_leaders).collect();
        // The burst needs every node.
        if self.kind == Feature::ClusterStops {
            steps.truncate(1);
        }
        let nodes = if rng.chance(60) { everyone } else { vec![pick(rng, &everyone)] };
        let at = pick(rng, &steps);
        actions.splice(at..at, [SlowDown(nodes, pick(rng, &LAGS_MS)), CountLagging]);
        actions.extend([AwaitSpeed, AwaitHealth, Visit, EndLag]);
    }
}

fn shuffle(rng: &mut Seeded, nodes: &mut [NodeId]) {
    for at in (1..nodes.len()).rev() {
        nodes.swap(at, rng.below(at as u64 + 1) as usize);
    }
}

fn restart(rng: &mut Seeded, id: NodeId) -> Vec<Action> {
    vec![Terminate(id), AwaitExit(id), Wait(between(rng, 0, 300)), Start(id), AwaitHealth]
}

/// The nodes stop in turn or at once. All but one start, and must serve before the last returns.
fn cluster_stop(rng: &mut Seeded, mut members: Vec<NodeId>) -> Vec<Action> {
    let mut actions = if rng.chance(40) { vec![StopClients] } else { Vec::new() };
    let is_in_turn = rng.chance(60);
    for id in &members {
        actions.push(Terminate(*id));
        if is_in_turn {
            actions.extend([AwaitExit(*id), Wait(between(rng, 0, 300))]);
        }
    }
    actions.extend(members.iter().copied().map(AwaitExit));
    shuffle(rng, &mut members);
    for id in &members[1..] {
        actions.extend([Start(*id), Wait(between(rng, 0, 200))]);
    }
    actions.extend([ResumeClients, Visit]);
    if rng.chance(30) {
        actions.extend([Terminate(members[1]), AwaitExit(members[1]), Start(members[1]), Visit]);
    }
    actions.push(Start(members[0]));
    actions
}

/// No client retries a batch for days, so they finish their requests first.
fn idle_days(days: i64) -> [Action; 5] {
    [StopClients, Age(days * DAY_MS), ResumeClients, Visit, Wait(250)]
}
