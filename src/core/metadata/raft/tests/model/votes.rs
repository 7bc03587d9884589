//! The controller's rules on who votes and who succeeds it, on top of the model's Raft.
//!
//! The other shapes change their voters to a fixed set. Here every change comes from the production
//! functions, and the checks below judge it without them. The steps and the walks are separate from
//! those of `search`, so that its traces and seeds keep their meaning.

use super::super::Dice;
use super::action::{Action, Kind};
use super::disk::{Fact, Members, SLOTS, Set, last_members};
use super::world::{Role, Shape, World};
use crate::controller::membership::succession::{self, SuccessorCriteria};
use crate::controller::membership::{
    self, Change, MEMBERSHIP_LAG_ENTRIES_MAX, Member, Node, View, vote_move,
};
use crate::liveness::{Silence, VoterTimeout};
use crate::raft::vote_check::ColdStartQuorum;
use crate::raft::{Peer, transfer};
use crate::state::configs::voters;
use crate::state::tests::Script;
use crate::state::tests::versions::upgraded;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::MetadataVersion;
use purlin_settings::limits::BROKER_SESSION_TIMEOUT_MS;
use std::collections::BTreeSet;

const NODES: Set = Set::first(5);
const RACKS: [&str; SLOTS] = ["", "a", "b", "c", "a", "c"];
/// Each node's `purlin.metadata.voters`.
const SETTINGS: [usize; SLOTS] = [0, 1, 3, 5, 3, 3];
/// The model's logs are short, so a member that lacks more entries than this counts as behind.
const LAG_MAX: u64 = 2;
const MINUTE_MS: u64 = 60_000;
const BOOT_MS: u64 = 5 * MINUTE_MS;

#[derive(Debug, Clone, Copy)]
enum Step {
    Raft(Action),
    /// A minute passes.
    Pass,
    /// A node enters maintenance, or leaves it.
    Mark(u64),
    /// The cluster stores a number of voters.
    Store(usize),
    /// A leader writes its next change, and does not send it yet.
    Decide(u64),
    /// A leader writes and sends its changes, until it has none or cannot commit one.
    Steer(u64),
    /// A leader gives up its role, if it should and can.
    Yield(u64),
    /// An operator asks a leader to move a vote.
    Move {
        leader: u64,
        from: u64,
        to: u64,
    },
}

impl Step {
    fn parse(text: &str) -> Self {
        let mut parts = text.split(':');
        let name = parts.next().expect("a name");
        let numbers: Vec<u64> = parts.map(|part| part.parse().expect("a number")).collect();
        match (name, numbers.as_slice()) {
            ("Pass", []) => Self::Pass,
            ("Mark", &[node]) => Self::Mark(node),
            ("Store", &[count]) => Self::Store(count as usize),
            ("Decide", &[leader]) => Self::Decide(leader),
            ("Steer", &[leader]) => Self::Steer(leader),
            ("Yield", &[leader]) => Self::Yield(leader),
            ("Move", &[leader, from, to]) => Self::Move { leader, from, to },
            _ => Self::Raft(Action::parse(text).expect("an action")),
        }
    }

    /// Storage faults are left to `search`.
    fn draw(dice: &mut Dice) -> Self {
        const KINDS: &[Kind] = &[
            Kind::Start,
            Kind::Start,
            Kind::Crash,
            Kind::Stop,
            Kind::Partition,
            Kind::Reconnect,
            Kind::TimeOut,
            Kind::Wait,
            Kind::Elect,
            Kind::Append,
            Kind::Commit,
            Kind::Work,
            Kind::Fence,
        ];
        let [node, from, to] = [(); 3].map(|()| 1 + dice.below(5));
        let kind = match dice.below(100) {
            0 => return Self::Mark(node),
            1 => return Self::Store(if node == 5 { 5 } else { 3 }),
            2..6 => return Self::Pass,
            6..12 => return Self::Decide(node),
            12..30 => return Self::Steer(node),
            30..36 => return Self::Move { leader: node, from, to },
            36..38 => return Self::Yield(node),
            38..60 => Kind::Fence,
            60..70 => Kind::Work,
            _ => KINDS[dice.below(KINDS.len() as u64) as usize],
        };
        let arguments = kind.arguments(NODES);
        let argument = arguments.start + dice.below(arguments.len() as u64) as u8;
        Self::Raft(Action { kind, node, argument })
    }
}

/// What a leader keeps in memory.
#[derive(Debug, Clone, Copy)]
struct Term {
    began_ms: u64,
    is_after_outage: bool,
    heard_ms: [Option<u64>; SLOTS],
}

struct Cluster {
    world: World,
    now_ms: u64,
    /// Holds the stored number of voters, which the judge has in `stored`.
    metadata: Script,
    stored: Option<usize>,
    terms: [Option<Term>; SLOTS],
    /// The running nodes that have known a leader since their start.
    warm: Set,
    /// The nodes that are down, and whose clean stop a leader has seen.
    stopped: Set,
    maintenance: Set,
    /// How often a voter that was down has lost its vote to a learner.
    replacements: u32,
    violation: Option<&'static str>,
}

fn set_of(ids: &BTreeSet<u64>) -> Set {
    NODES.filter(|id| ids.contains(&id))
}

fn votes_in_rack(voters: Set, id: u64) -> u32 {
    voters.filter(|voter| RACKS[voter as usize] == RACKS[id as usize]).count()
}

impl Cluster {
    /// Node 1 leads the voters 1 to 3, and knows that all nodes have its log.
    fn new() -> Self {
        let shape = Shape {
            name: "votes",
            nodes: NODES,
            voters: Set::first(3),
            successors: Set::first(3),
            version: MetadataVersion::LATEST,
            required_quorum: ColdStartQuorum::default(),
        };
        let mut this = Self {
            world: World::new(shape),
            now_ms: 0,
            metadata: upgraded(),
            stored: None,
            terms: [None; SLOTS],
            warm: NODES,
            stopped: Set::default(),
            maintenance: Set::default(),
            replacements: 0,
            violation: None,
        };
        this.world.work(1);
        this.exchange_heartbeats();
        this
    }

    fn violation(&self) -> Option<&'static str> {
        self.violation.or(self.world.checker.violation.map(|(_, how)| how))
    }

    fn voters(&self) -> Vec<u64> {
        last_members(&self.world.checker.committed).1.voting().into_iter().collect()
    }

    /// A leader changes the members only once its last change is committed.
    fn may_change(&self, id: u64) -> bool {
        let disk = self.world.disk(id);
        self.world.leads(id) && last_members(&disk.log).0 < disk.applied
    }

    fn allows(&self, step: Step) -> bool {
        match step {
            Step::Raft(action) => self.world.allows(action),
            Step::Pass | Step::Mark(_) | Step::Store(_) => true,
            Step::Decide(leader)
            | Step::Steer(leader)
            | Step::Yield(leader)
            | Step::Move { leader, .. } => self.may_change(leader),
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Raft(action) => {
                let node = Set::of(action.node);
                let leaders = self.world.reach(action.node).filter(|id| self.world.leads(id));
                match action.kind {
                    Kind::Stop if leaders.count() > 0 => self.stopped = self.stopped.or(node),
                    Kind::Start => self.stopped = self.stopped.minus(node),
                    _ => {}
                }
                self.world.take(action);
            }
            Step::Pass => self.now_ms += MINUTE_MS,
            Step::Mark(id) => self.maintenance = Set(self.maintenance.0 ^ Set::of(id).0),
            Step::Store(count) => {
                self.metadata.apply(voters::store(count));
                self.stored = Some(count);
            }
            Step::Decide(id) => {
                self.decide(id);
            }
            Step::Steer(id) => {
                for _ in 0..8 {
                    if !self.may_change(id) || !self.decide(id) {
                        break;
                    }
                    self.world.broadcast(id);
                }
            }
            Step::Yield(id) => {
                if !(succession::should_resign(&self.view(id)) && self.hand_over(id)) {
                    self.violation = self.violation.or(self.check_stay(id));
                }
            }
            Step::Move { leader, from, to } => self.move_vote(leader, from, to),
        }
        self.exchange_heartbeats();
    }

    fn exchange_heartbeats(&mut self) {
        for id in NODES {
            let fresh = Term {
                began_ms: self.now_ms,
                is_after_outage: !self.warm.has(id),
                heard_ms: [None; SLOTS],
            };
            let mut term = self.terms[id as usize].unwrap_or(fresh);
            for node in self.world.reach(id) {
                term.heard_ms[node as usize] = Some(self.now_ms);
            }
            self.terms[id as usize] = self.world.leads(id).then_some(term);
        }
        self.warm = self.world.running.filter(|id| !self.world.process(id).is_cold);
    }

    fn term(&self, leader: u64) -> Term {
        self.terms[leader as usize].expect("it leads")
    }

    fn quiet_ms(&self, leader: u64, id: u64) -> u64 {
        let term = self.term(leader);
        self.now_ms - term.heard_ms[id as usize].unwrap_or(term.began_ms)
    }

    fn serving(&self, leader: u64) -> Set {
        self.world.disk(leader).brokers().serving
    }

    /// The entries that a member lacks, if it has acknowledged any to this leader.
    fn lag(&self, leader: u64, id: u64) -> Option<u64> {
        let Role::Leader(matched) = self.world.process(leader).role else { return None };
        let end = self.world.disk(leader).log.len();
        let held = if id == leader { end } else { matched[id as usize] };
        (held > 0).then(|| (end - held) as u64)
    }

    /// What the controller's shell would gather.
    fn view(&self, leader: u64) -> View {
        let members = self.world.disk(leader).members();
        let serving = self.serving(leader);
        let node = |id: u64| Node {
            rpc: String::new(),
            removed: false,
            alive: serving.has(id),
            dead: false,
            diverged: false,
            draining: self.maintenance.has(id),
            rack: Some(RACKS[id as usize].to_owned()),
        };
        let member = |id: u64| Member {
            peer: Peer::default(),
            lag: self.lag(leader, id).map(|lag| lag * MEMBERSHIP_LAG_ENTRIES_MAX / LAG_MAX),
        };
        let term = self.term(leader);
        let voter_timeout = VoterTimeout::new(BROKER_SESSION_TIMEOUT_MS, term.is_after_outage);
        let silent = NODES.minus(serving).filter(|id| {
            let silence = Silence {
                quiet_ms: self.quiet_ms(leader, id),
                stop_requested: term.heard_ms[id as usize].map(|_| self.stopped.has(id)),
                in_controlled_shutdown: self.stopped.has(id),
            };
            voter_timeout.is_over(self.now_ms - term.began_ms, silence, self.maintenance.has(id))
        });
        let present = members.successors.unwrap_or(members.voters).count() as usize;
        let view = View {
            local_id: leader,
            target: voters::target(&self.metadata.state, SETTINGS[leader as usize], present),
            nodes: NODES.into_iter().map(|id| (id, node(id))).collect(),
            members: NODES.into_iter().map(|id| (id, member(id))).collect(),
            voters: members.joint_config(),
        };
        view.with_silent_as_dead(silent)
    }

    /// Returns whether the leader wrote a change.
    fn decide(&mut self, leader: u64) -> bool {
        let members = self.world.disk(leader).members();
        let new = match membership::next_change(&self.view(leader)) {
            Some(Change::Voters(voters)) => set_of(&voters),
            Some(other) => panic!("all nodes are members, and stay: {other:?}"),
            None => {
                self.violation = self.violation.or(self.check_rest(leader, members.voters));
                return false;
            }
        };
        let next = if let Some(successors) = members.successors {
            assert_eq!(new, successors, "a joint change is finished, never reverted");
            Members { voters: new, successors: None, ..members }
        } else {
            let old = members.voters;
            let fault = self.check_change(leader, old, new).or(self.check_losers(leader, old, new));
            self.violation = self.violation.or(fault);
            let down = old.minus(new).minus(self.serving(leader));
            self.replacements += u32::from(down.count() > 0 && new.count() == old.count());
            Members { successors: Some(new), ..members }
        };
        self.world.write(leader, Fact::Members(next));
        true
    }

    /// Returns whether the leader found a successor.
    fn hand_over(&mut self, leader: u64) -> bool {
        let vote = self.world.disk(leader).vote;
        let mut supporters = Set::default();
        for id in self.world.reached_voters(leader) {
            if transfer::is_supporter(vote, self.world.query(leader, id)) {
                supporters = supporters.or(Set::of(id));
            }
        }
        let chosen =
            succession::choose(&self.view(leader), SuccessorCriteria::Any, |id| supporters.has(id));
        let Ok(successor) = chosen else { return false };
        self.violation = self.violation.or(self.check_successor(leader, successor));
        self.world.transfer(leader, successor);
        true
    }

    fn move_vote(&mut self, leader: u64, from: u64, to: u64) {
        let members = self.world.disk(leader).members();
        let Ok(voters) = vote_move::plan(&self.view(leader), from, to) else { return };
        let new = set_of(&voters);
        if new == members.voters {
            return;
        }
        if from == leader {
            // The operator's node repeats the order to the next leader.
            self.hand_over(leader);
            return;
        }
        let is_undone = self.fit(leader).minus(self.maintenance).has(from)
            && votes_in_rack(new, to) >= votes_in_rack(new, from) + 2;
        let undone = is_undone.then_some("the controller will undo an operator's move");
        self.violation =
            self.violation.or(self.check_change(leader, members.voters, new)).or(undone);
        self.world.write(leader, Fact::Members(Members { successors: Some(new), ..members }));
    }
}

/// The properties. They call none of the rules.
impl Cluster {
    fn fit(&self, leader: u64) -> Set {
        self.serving(leader).filter(|id| self.lag(leader, id).is_some_and(|lag| lag <= LAG_MAX))
    }

    /// The nodes that have been down for a minute, and that nothing excuses.
    fn overdue(&self, leader: u64) -> Set {
        let term = self.term(leader);
        let is_booting = term.is_after_outage && self.now_ms < term.began_ms + BOOT_MS;
        let down = NODES.minus(self.serving(leader)).minus(self.stopped).minus(self.maintenance);
        down.filter(|id| {
            self.quiet_ms(leader, id) >= MINUTE_MS
                && (term.heard_ms[id as usize].is_some() || !is_booting)
        })
    }

    fn check_change(&self, leader: u64, old: Set, new: Set) -> Option<&'static str> {
        let before = old.count() as usize;
        let after = new.count() as usize;
        if new.minus(old).minus(self.fit(leader)).count() > 0 {
            Some("a vote goes to a learner that is down or behind")
        } else if after < before.min(self.stored.unwrap_or(before)) {
            Some("the number of voters falls below the target")
        } else if self.stored.is_some_and(|stored| after > stored.max(before)) {
            Some("the number of voters rises above the target")
        } else {
            None
        }
    }

    fn check_losers(&self, leader: u64, old: Set, new: Set) -> Option<&'static str> {
        let excused = old.minus(new).minus(self.serving(leader)).minus(self.overdue(leader));
        (new.count() >= old.count() && excused.count() > 0)
            .then_some("a voter loses its vote although it stopped cleanly, is exempt or may boot")
    }

    /// The other voters that follow a leader, and that it reaches.
    fn followers(&self, leader: u64) -> Set {
        let vote = self.world.disk(leader).vote;
        self.world.reached_voters(leader).filter(|id| self.world.disk(id).vote == vote)
    }

    fn check_successor(&self, leader: u64, successor: u64) -> Option<&'static str> {
        if !self.followers(leader).and(self.fit(leader)).has(successor) {
            Some("the role goes to a node that is down, behind or no voter")
        } else {
            self.maintenance.has(successor).then_some("the role goes to a drained voter")
        }
    }

    /// Judges a leader that keeps its role.
    fn check_stay(&self, leader: u64) -> Option<&'static str> {
        let members = self.world.disk(leader).members();
        let followers = self.followers(leader);
        let can_move = members.successors.is_none()
            && members.is_quorum(followers.or(Set::of(leader)))
            && followers.and(self.fit(leader)).minus(self.maintenance).count() > 0;
        (self.maintenance.has(leader) && can_move).then_some("a drained controller keeps its role")
    }

    /// Judges a leader that sees nothing to change.
    fn check_rest(&self, leader: u64, voters: Set) -> Option<&'static str> {
        let fit = self.fit(leader);
        let learners = fit.minus(voters);
        let possible = (voters.or(learners).count() as usize - 1) | 1;
        let most = voters.into_iter().map(|id| votes_in_rack(voters, id)).max()?;
        let better =
            learners.minus(self.maintenance).filter(|id| votes_in_rack(voters, id) + 2 <= most);
        if self.stored.is_some_and(|stored| voters.count() as usize != stored.min(possible)) {
            Some("the number of voters differs from the target, although enough nodes are up")
        } else if learners.count() > 0 && voters.and(self.overdue(leader)).count() > 0 {
            Some("a voter has been silent for a minute, and keeps its vote")
        } else if voters.minus(fit).count() == 0 && better.count() > 0 {
            Some("the votes stay uneven over the racks")
        } else {
            None
        }
    }
}

/// A history, the voters at its end, and the planted bug with which it breaks a property.
struct Case {
    steps: &'static str,
    voters: &'static [u64],
    bug: Option<Mutant>,
}

const CASES: &[Case] = &[
    Case { steps: "Steer:1", voters: &[1, 2, 3], bug: Some(Mutant::OwnSettingShrinksQuorum) },
    Case {
        steps: "Store:5 Steer:1",
        voters: &[1, 2, 3, 4, 5],
        bug: Some(Mutant::StoredVotersIgnored),
    },
    Case {
        steps: "Crash:3 Fence:1:3 Steer:1 Pass Steer:1",
        voters: &[1, 2, 5],
        bug: Some(Mutant::SilentVoterKept),
    },
    Case {
        steps: "Stop:3 Fence:1:3 Pass Steer:1",
        voters: &[1, 2, 3],
        bug: Some(Mutant::StoppedVoterReplaced),
    },
    Case {
        steps: "Mark:3 Crash:3 Fence:1:3 Pass Steer:1",
        voters: &[1, 2, 3],
        bug: Some(Mutant::ExemptVoterReplaced),
    },
    // Node 3 boots late after a clean stop of all, which no leader has recorded.
    Case {
        steps: "Outage:1:1 Start:1 Start:2 Start:4 Start:5 TimeOut:1:1 Elect:1 Work:1 Fence:1:3 \
                Pass Steer:1",
        voters: &[1, 2, 3],
        bug: Some(Mutant::LateVoterReplaced),
    },
    // It never returns from a crash of all.
    Case {
        steps: "Outage:1 Start:1 Start:2 Start:4 Start:5 TimeOut:1:1 Elect:1 Work:1 Fence:1:3 \
                Pass Pass Pass Pass Pass Steer:1",
        voters: &[1, 2, 5],
        bug: Some(Mutant::SilentVoterKept),
    },
    // The learner in the same rack is cut off, and falls behind.
    Case {
        steps: "Partition:1:16 Commit:1 Commit:1 Crash:3 Fence:1:3 Pass Steer:1",
        voters: &[1, 2, 4],
        bug: Some(Mutant::UnfitLearnerPromoted),
    },
    Case {
        steps: "Crash:3 Crash:4 Crash:5 Fence:1:3 Fence:1:4 Fence:1:5 Pass Steer:1",
        voters: &[1, 2, 3],
        bug: Some(Mutant::VoteDroppedWithoutSuccessor),
    },
    // Rack c is down, and one of its nodes returns.
    Case {
        steps: "Crash:3 Crash:5 Fence:1:3 Fence:1:5 Pass Steer:1 Start:5 TimeOut:5 Work:1 Steer:1",
        voters: &[1, 2, 5],
        bug: Some(Mutant::VotesStayInOneRack),
    },
    Case {
        steps: "Move:1:3:4 Move:1:3:5 Work:1 Steer:1 Pass Steer:1",
        voters: &[1, 2, 5],
        bug: Some(Mutant::MoveCrowdsRack),
    },
    // The controller's own vote moves once its role has.
    Case { steps: "Move:1:1:4 Work:2 Move:2:1:4 Work:2 Steer:2", voters: &[2, 3, 4], bug: None },
    // The leader crashes in the middle of a move. The next one finishes it.
    Case {
        steps: "Move:1:3:5 Append:1:2 Crash:1 Elect:2 Work:2 Steer:2",
        voters: &[1, 2, 5],
        bug: None,
    },
    // The demoted voter and an older copy of another start first, and look like a quorum.
    Case {
        steps: "Copy:2 Crash:3 Fence:1:3 Pass Steer:1 Commit:1 Outage:1 Restore:2 Start:2 Start:3 \
                TimeOut:2:1 Elect:2 Elect:3 Heal:1",
        voters: &[1, 2, 5],
        bug: None,
    },
];

/// Takes the steps up to the first violation. Each of them must be possible.
fn replay(steps: &str) -> Cluster {
    let mut cluster = Cluster::new();
    for step in steps.split_whitespace().map(Step::parse) {
        if cluster.violation().is_none() {
            assert!(cluster.allows(step), "{step:?} is impossible in: {steps}");
            cluster.take(step);
        }
    }
    cluster
}

#[test]
fn traces_break_a_rule_on_votes_only_with_their_bug() {
    for Case { steps, voters, bug } in CASES {
        let cluster = replay(steps);
        assert_eq!(cluster.violation(), None, "{steps}\n{}", cluster.world.summary());
        assert_eq!(cluster.voters(), *voters, "{steps}\n{}", cluster.world.summary());
        if let Some(bug) = bug {
            assert!(bug.with(|| replay(steps)).violation().is_some(), "the model misses {bug}");
        }
    }
}

#[test]
fn traces_break_a_rule_on_the_controllers_role_only_with_their_bug() {
    for (steps, leader, bug) in [
        ("Yield:1 Mark:1 Yield:1", 2, Mutant::DrainedControllerStays),
        ("Mark:1 Crash:2 Yield:1", 3, Mutant::UnfitSuccessorChosen),
        ("Mark:1 Mark:2 Mark:3 Yield:1", 1, Mutant::DrainedControllersAlternate),
    ] {
        let cluster = replay(steps);
        assert_eq!(cluster.violation(), None, "{steps}");
        assert!(cluster.world.leads(leader), "{steps}\n{}", cluster.world.summary());
        assert!(bug.with(|| replay(steps)).violation().is_some(), "the model misses {bug}");
    }
}

#[test]
fn the_votes_keep_their_rules_in_random_histories() {
    const WALKS: u32 = 200;
    const STEPS: usize = 50;
    let seed = purlin_base::testing::seed::get(1);
    let mut dice = Dice(seed);
    let mut replacements = 0;
    for _ in 0..WALKS {
        let mut cluster = Cluster::new();
        let mut steps = Vec::new();
        while steps.len() < STEPS {
            let step = Step::draw(&mut dice);
            if cluster.allows(step) {
                cluster.take(step);
                steps.push(step);
                assert_eq!(cluster.violation(), None, "PURLIN_TEST_SEED={seed}: {steps:?}");
            }
        }
        replacements += cluster.replacements;
    }
    assert!(replacements > 0, "no walk has replaced a voter; PURLIN_TEST_SEED={seed}");
}
