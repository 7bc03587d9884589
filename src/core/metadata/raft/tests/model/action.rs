//! The steps of the model: when each is possible, and what it does.

use super::disk::{Brokers, Corruption, Fact, Set};
use super::replication::Delivery;
use super::world::{Role, World};
use crate::limits::recovery::WAIT_FOR_ABSENT_NODE_MS;
use crate::raft::vote_check::WAIT_FOR_VOTER_MS;
use purlin_base::types::version::Feature;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

const CORRUPTIONS: [Corruption; 3] =
    [Corruption::Tail, Corruption::AllButSnapshot, Corruption::AllButStore];

/// What the number after an action's node stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Argument {
    /// One of so many variants.
    Variant(u8),
    Peer,
    /// A [`Set`]. Such an action concerns the whole cluster, and names node 1.
    Nodes,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident($weight:literal, $argument:expr),)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Kind {
            $($(#[$doc])* $name,)*
        }

        impl Kind {
            /// Each kind, and how often a walk tries it.
            pub(super) const WEIGHTS: &'static [(Self, u64)] = &[$((Self::$name, $weight),)*];

            fn argument(self) -> Argument {
                use Argument::{Nodes, Peer, Variant};
                match self {
                    $(Self::$name => $argument,)*
                }
            }
        }
    };
}

kinds! {
    Start(40, Variant(1)),
    Crash(5, Variant(1)),
    LosePower(1, Variant(1)),
    Stop(4, Variant(1)),
    /// All nodes crash, or stop cleanly.
    Outage(2, Variant(2)),
    Partition(7, Nodes),
    Reconnect(4, Variant(1)),
    Copy(5, Variant(1)),
    Restore(20, Variant(1)),
    Corrupt(2, Variant(3)),
    EndLease(4, Variant(1)),
    Verify(10, Variant(1)),
    /// The wait after a start ends: for this node, or for all that it reaches.
    TimeOut(20, Variant(2)),
    /// The next wait of a cold start ends.
    Wait(20, Variant(1)),
    Campaign(8, Variant(2)),
    RequestVote(60, Peer),
    RequestVoteUnanswered(8, Peer),
    Elect(30, Variant(2)),
    Append(30, Peer),
    AppendOne(6, Peer),
    AppendUnanswered(4, Peer),
    Heartbeat(8, Peer),
    Write(8, Variant(1)),
    /// A leader writes an entry, and broadcasts it.
    Commit(20, Variant(1)),
    Work(20, Variant(1)),
    Admit(8, Peer),
    Fence(20, Peer),
    /// A leader takes the next step to the new members: it only writes it, or broadcasts it too.
    ChangeMembers(30, Variant(2)),
    /// A leader hands its role to another voter, which may be unfit or out of reach.
    Transfer(8, Peer),
    Purge(3, Variant(1)),
    Report(60, Peer),
    Heal(1, Variant(1)),
    RestartCluster(4, Nodes),
}

impl Kind {
    pub(super) fn arguments(self, nodes: Set) -> Range<u8> {
        match self.argument() {
            Argument::Variant(count) => 0..count,
            Argument::Peer => 1..nodes.count() as u8 + 1,
            Argument::Nodes => 1..nodes.0 + 1,
        }
    }

    /// The nodes that can take a step of this kind.
    pub(super) fn nodes(self, nodes: Set) -> Set {
        let is_global = self.argument() == Argument::Nodes
            || matches!(self, Self::Outage | Self::Reconnect | Self::Heal);
        if is_global { Set::of(1) } else { nodes }
    }

    /// Whether it is a check of progress, which ends a run.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Heal | Self::RestartCluster)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Action {
    pub(super) kind: Kind,
    pub(super) node: u64,
    pub(super) argument: u8,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}:{}", self.kind, self.node)?;
        if self.argument == 0 { Ok(()) } else { write!(f, ":{}", self.argument) }
    }
}

impl Action {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(':');
        let name = parts.next()?;
        let (kind, _) = Kind::WEIGHTS.iter().find(|(kind, _)| format!("{kind:?}") == name)?;
        let node = parts.next()?.parse().ok()?;
        Some(Self { kind: *kind, node, argument: parts.next().unwrap_or("0").parse().ok()? })
    }
}

impl World {
    pub(super) fn allows(&self, Action { kind, node: id, argument }: Action) -> bool {
        let peer = u64::from(argument);
        let process = self.process(id);
        let is_intact = self.checker.fault.is_none();
        match kind {
            Kind::Start => !self.running.has(id),
            Kind::Outage => self.running.count() > 1,
            // The two sides are interchangeable.
            Kind::Partition => !Set(argument).has(1) && Set(argument) != self.side,
            Kind::Reconnect => self.side.count() > 0,
            Kind::Copy => is_intact && self.image.is_none(),
            Kind::Restore => self
                .image
                .as_ref()
                .is_some_and(|(owner, image)| *owner == id && image != self.disk(id)),
            // Without peers, the node refuses to start.
            Kind::Corrupt => {
                is_intact
                    && self.disk(id).corrupted(CORRUPTIONS[usize::from(argument)]).has_peers(id)
            }
            Kind::Heal => self.can_heal(),
            Kind::RestartCluster => self.can_return(Set(argument)),
            _ if !self.running.has(id) => false,
            Kind::Crash | Kind::LosePower | Kind::Stop => true,
            Kind::EndLease => process.has_lease,
            Kind::Verify => process.trust_status.trust.is_pending(),
            Kind::TimeOut => process.trust_status.trust.may_time_out(),
            Kind::Wait => {
                let longest = Duration::from_millis(WAIT_FOR_ABSENT_NODE_MS);
                process.is_cold && process.waited.is_some_and(|waited| waited < longest)
            }
            Kind::Campaign => self.may_campaign(id),
            Kind::Elect => {
                !self.leads(id)
                    && self.reach(id).count() * 2 > self.disk(id).members().voters.count()
            }
            Kind::RequestVote | Kind::RequestVoteUnanswered => {
                matches!(process.role, Role::Candidate { granted, .. } if !granted.has(peer))
                    && self.reached_voters(id).has(peer)
            }
            Kind::Purge => self.disk(id).purged < self.disk(id).applied,
            Kind::Report => self.can_report(id, peer),
            _ if !self.leads(id) => false,
            Kind::Append | Kind::AppendOne | Kind::AppendUnanswered | Kind::Heartbeat => {
                self.reached_members(id).has(peer)
            }
            Kind::Write | Kind::Commit | Kind::Work => true,
            Kind::Admit => self.reach(id).has(peer) && self.admission(id, peer).is_some(),
            Kind::Fence => {
                !self.reach(id).has(peer) && Brokers::of(&self.disk(id).log).serving.has(peer)
            }
            Kind::ChangeMembers => self.next_members(id).is_some(),
            Kind::Transfer => {
                self.shape.version.supports(Feature::LeaderTransfer)
                    && peer != id
                    && self.disk(id).members().voting().has(peer)
            }
        }
    }

    /// Takes a step that [`Self::allows`].
    pub(super) fn take(&mut self, Action { kind, node: id, argument }: Action) {
        let peer = u64::from(argument);
        let is_second = argument == 1;
        match kind {
            Kind::Start => self.start(id),
            Kind::Crash => self.crash(id),
            Kind::LosePower => self.lose_power(id),
            Kind::Stop => self.stop(id),
            Kind::Outage if is_second => self.running.into_iter().for_each(|id| self.stop(id)),
            Kind::Outage => self.running = Set::default(),
            Kind::Partition => self.side = Set(argument),
            Kind::Reconnect => self.side = Set::default(),
            Kind::Copy => self.image = Some((id, self.disk(id).clone())),
            Kind::Restore => {
                let (_, image) = self.image.take().expect("the step is allowed");
                self.replace_disk(id, image);
            }
            Kind::Corrupt => {
                self.replace_disk(id, self.disk(id).corrupted(CORRUPTIONS[usize::from(argument)]))
            }
            Kind::EndLease => self.process_mut(id).has_lease = false,
            Kind::Verify => self.verify(id),
            Kind::TimeOut if is_second => {
                self.reach(id).into_iter().for_each(|id| self.time_out(id))
            }
            Kind::TimeOut => self.time_out(id),
            Kind::Wait => {
                let waited = &mut self.process_mut(id).waited;
                let next = if *waited == Some(Duration::ZERO) {
                    WAIT_FOR_VOTER_MS
                } else {
                    WAIT_FOR_ABSENT_NODE_MS
                };
                *waited = Some(Duration::from_millis(next));
            }
            Kind::Campaign => self.start_election(id, is_second),
            Kind::RequestVote => self.request_vote(id, peer, false),
            Kind::RequestVoteUnanswered => self.request_vote(id, peer, true),
            Kind::Elect => self.elect(id, is_second),
            Kind::Append => self.replicate(id, peer, Delivery::Whole),
            Kind::AppendOne => self.replicate(id, peer, Delivery::OneEntry),
            Kind::AppendUnanswered => self.replicate(id, peer, Delivery::ResponseLost),
            Kind::Heartbeat => self.replicate(id, peer, Delivery::Heartbeat),
            Kind::Write => self.write(id, Fact::Other),
            Kind::Commit => {
                self.write(id, Fact::Other);
                self.broadcast(id);
            }
            Kind::Work => self.work(id),
            Kind::Admit => self.write(id, self.admission(id, peer).expect("the step is allowed")),
            Kind::Fence => {
                self.write(id, Fact::Fence(peer));
                self.broadcast(id);
            }
            Kind::ChangeMembers => {
                self.write(id, Fact::Members(self.next_members(id).expect("the step is allowed")));
                if is_second {
                    self.broadcast(id);
                }
            }
            Kind::Transfer => self.transfer(id, peer),
            Kind::Purge => {
                let disk = &mut self.node_mut(id).disk;
                disk.purged = disk.applied;
            }
            Kind::Report => self.report(id, peer),
            Kind::Heal => self.heal(),
            Kind::RestartCluster => self.restart_cluster(Set(argument)),
        }
    }
}
