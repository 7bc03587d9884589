//! Planned changes of leader: which leaders must first drain their logs, and to which successors.
//!
//! An in-sync follower can still lack records that were acknowledged with `acks=1`. So the leader
//! *seals* its log (it stops appending) and *drains* it (the successor fetches up to the seal).
//!
//! To find these transfers, the controller applies a command to a copy of the state, and compares
//! the leaders. So no command needs a rule of its own, and one that moves a leader only as a side
//! effect is covered too.
//!
//! A transfer is *approved* once its successor has reached the seal. `preparation` decides the
//! calls to the leaders, and `approved_transfers` lists the approved transfers in the Raft entry.
//! `incumbent` keeps every other running leader in place. `stop` is the sequence of a controlled
//! shutdown.

mod approved_transfers;
mod incumbent;
pub mod preparation;
pub mod stop;

pub use approved_transfers::{ApprovedTransfers, Transfer};
pub use stop::inheritable_transfers;

use super::election::BrokerStatuses;
use super::links::LeaderMove;
use super::proposal::{Extension, Proposal};
use super::{Command, Delta, Response, State, TopicChange, sweep};
use crate::limits::recovery::BATCH_PARTITIONS_MAX;
use purlin_base::types::NodeId;

/// The leaderships that pass from one node to another between two states. Those of fenced nodes are
/// left out.
#[must_use]
pub fn transfers(before: &State, after: &State, delta: &Delta) -> Vec<Transfer> {
    let mut transfers = Vec::new();
    for (id, change) in &delta.topics {
        let TopicChange::Changed(changed) = change else { continue };
        let Some((old, new)) = before.topic_by_id(*id).zip(after.topic_by_id(*id)) else {
            continue;
        };
        transfers.extend(changed.iter().filter_map(|index| {
            Transfer::of(*id, *index, old.partition(*index)?, new.partition(*index)?.leader?)
        }));
    }
    transfers.retain(|transfer| after.broker(transfer.leader).is_some_and(|broker| !broker.fenced));
    transfers
}

/// The transfers that a change would make if every successor were ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct DueTransfers {
    /// The transfers that happen only if they are drained.
    pub optional: Vec<Transfer>,
    /// The transfers of stopping leaders, which happen even if they are not drained.
    pub forced: Vec<Transfer>,
}

/// A change that may move leaders, on its way to the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedChange(pub(crate) Proposal);

impl From<Command> for PlannedChange {
    fn from(command: Command) -> Self {
        Self(command.into())
    }
}

impl PlannedChange {
    /// Builds a change that retries postponed leader moves. An earlier change left them undone
    /// because their transfers were not approved. They concern leaders on brokers that should not
    /// lead (`State::is_avoided`), and leaders that a reassignment removes. Each `attempt` tries
    /// another of the possible successors.
    #[must_use]
    pub fn postponed(state: &State, attempt: usize) -> Option<Self> {
        state.can_hand_over().then_some(())?;
        let statuses = BrokerStatuses::of(state);
        let mut moves = Vec::new();
        for topic in state.topics() {
            for (index, current) in topic.partitions() {
                let is_avoided = |id: NodeId| statuses.get(id).draining;
                if !current
                    .leader
                    .is_some_and(|id| is_avoided(id) || current.removing.contains(&id))
                {
                    continue;
                }
                let mut next = current.clone();
                let config = sweep::shared_config(state, &topic.name);
                sweep::election(&config, &statuses).settle(&mut next, current, &[]);
                let Some(best) = next.leader.filter(|_| next.leader != current.leader) else {
                    continue;
                };
                next.isr.retain(|id| is_avoided(*id) == is_avoided(best));
                let successor = next.isr.get(attempt % next.isr.len().max(1));
                moves.extend(successor.map(|id| LeaderMove::new(topic.id, index, current, *id)));
            }
        }
        // One entry holds a limited number of moves. Each attempt starts at another position, so
        // that partitions whose moves keep failing do not crowd out the rest.
        let skipped = attempt.wrapping_mul(BATCH_PARTITIONS_MAX).checked_rem(moves.len())?;
        moves.rotate_left(skipped);
        moves.truncate(BATCH_PARTITIONS_MAX);
        Some(Self(Extension::MoveLeaders(moves).into()))
    }

    /// Builds the change for the moves that a stopping leader requests. It has drained them itself,
    /// so they are all approved.
    #[must_use]
    pub fn for_stopping_leader(state: &State, transfers: &[Transfer]) -> (Self, ApprovedTransfers) {
        let moves = transfers.iter().filter_map(|transfer| {
            let Transfer { topic_id, partition, leader_epoch, successor, .. } = *transfer;
            let current = state.topic_by_id(topic_id)?.partition(partition)?;
            (current.leader_epoch == leader_epoch)
                .then(|| LeaderMove::new(topic_id, partition, current, successor))
        });
        (Self(Extension::MoveLeaders(moves.collect()).into()), transfers.iter().copied().collect())
    }

    /// The transfers that this change would make if it were applied at the Raft log index `index`.
    /// A failover has none, because a failed leader cannot drain.
    #[must_use]
    pub fn dry_run(&self, state: &State, index: u64) -> DueTransfers {
        if !self.0.may_transfer() || !state.can_hand_over() {
            return DueTransfers::default();
        }
        let mut after = state.clone();
        let mut delta = Delta::default();
        self.0.clone().apply(&mut after, index, &mut delta);
        let can_stay = |transfer: &Transfer| after.is_active(transfer.leader);
        let (optional, forced) = transfers(state, &after, &delta).into_iter().partition(can_stay);
        DueTransfers { optional, forced }
    }

    /// Applies the entry that the controller writes for this change.
    pub fn apply(
        self,
        approved_transfers: ApprovedTransfers,
        state: &mut State,
        index: u64,
        delta: &mut Delta,
    ) -> Response {
        self.0.with_approved_transfers(state, approved_transfers).apply(state, index, delta)
    }
}

impl State {
    /// Whether the cluster has more than one broker, so that a leader can have a successor. Raft
    /// entries then carry [`ApprovedTransfers`].
    pub(crate) fn can_hand_over(&self) -> bool {
        self.broker_count() > 1
    }
}

impl Proposal {
    /// Whether this can take a partition from a leader that still serves it.
    pub(crate) fn may_transfer(&self) -> bool {
        matches!(
            self,
            Self::Command(
                Command::ChangeFencing(_)
                    | Command::AlterConfigs(_)
                    | Command::AlterPartitions(_)
                    | Command::ElectLeaders(_)
                    | Command::AlterReassignments(_)
            ) | Self::Extension(
                Extension::SetConfigs(_) | Extension::Rebalance(_) | Extension::MoveLeaders(_)
            )
        )
    }

    /// Wraps the proposal with its approved transfers, if it can cause an election. Registrations
    /// and replica failures are wrapped too, because their elections would otherwise move leaders
    /// whose transfers were never approved.
    pub(crate) fn with_approved_transfers(
        self,
        state: &State,
        approved_transfers: ApprovedTransfers,
    ) -> Self {
        let elects = self.may_transfer()
            || matches!(
                self,
                Self::Command(Command::RegisterBroker(_) | Command::ReplicasFailed(_))
            );
        if elects && state.can_hand_over() {
            // `Cleared` is a proposal together with the transfers that it is allowed to make.
            Extension::Cleared(approved_transfers, Box::new(self)).into()
        } else {
            self
        }
    }

    /// The proposal without its origin and its approved transfers.
    pub(crate) fn inner(&self) -> &Self {
        match self {
            Self::Extension(Extension::Cleared(_, proposal) | Extension::Caused(_, proposal)) => {
                proposal.inner()
            }
            other => other,
        }
    }
}
