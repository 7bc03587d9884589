//! Tracks which log entries each member of the metadata Raft group is known to have stored durably,
//! or *held*. A member that later reports a shorter log was *rolled back*, for example by a
//! restored disk.
//!
//! The evidence needs no file of its own. A broker registers at every start, and its broker epoch
//! is the index of the registration's log entry. A broker is unfenced only after it has applied
//! that entry. So every unfencing in the log proves that the broker's node once held that committed
//! entry.

use super::super::state::proposal::Proposal;
use super::super::state::{Command, State};
use crate::messages::consensus::VoteResponse;
use crate::messages::types::{Entry, LogId, Vote};
use openraft::EntryPayload;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;

/// The known progress of every member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Progress(BTreeMap<u64, Member>);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Member {
    /// The highest committed index that it has held.
    held: Option<u64>,
    /// The last entry that it acknowledged to this node, and in which leadership.
    acknowledged: Option<(Vote, LogId)>,
    /// Whether it was found rolled back, and has not caught up since.
    rolled_back: bool,
}

impl Progress {
    /// Takes the evidence from a log entry that unfences brokers.
    pub(super) fn note_entry(&mut self, entry: &Entry) {
        if let EntryPayload::Normal(proposal) = &entry.payload
            && let Proposal::Command(Command::ChangeFencing(command)) = proposal.inner()
        {
            for change in &command.changes {
                if !change.fenced && !change.in_controlled_shutdown {
                    self.note_unfenced(change.node_id, change.broker_epoch);
                }
            }
        }
    }

    /// Takes the evidence from the applied state, which has each broker's last unfenced epoch.
    pub(super) fn note_state(&mut self, state: &State) {
        last_served_epochs(state).for_each(|(node, epoch)| self.note_unfenced(node, epoch));
    }

    /// Takes the evidence from a Raft snapshot, because this node never sees the entries that the
    /// snapshot replaces. `served_epochs` has each broker's last unfenced epoch.
    pub(super) fn note_snapshot(
        &mut self,
        served_epochs: impl Iterator<Item = (NodeId, BrokerEpoch)>,
    ) {
        if !Mutant::SnapshotStartsIgnored.is_active() {
            served_epochs.for_each(|(node, epoch)| self.note_unfenced(node, epoch));
        }
    }

    /// Records that `node` once held the entry whose index is its broker epoch.
    pub(super) fn note_unfenced(&mut self, node: NodeId, epoch: BrokerEpoch) {
        let (Ok(id), Ok(index)) = (u64::try_from(node.0), u64::try_from(epoch.0)) else { return };
        let member = self.0.entry(id).or_default();
        if Some(index) > member.held {
            member.held = Some(index);
            member.rolled_back = false;
        }
    }

    /// Records that a member acknowledged everything up to `last` to this node, which leads with
    /// `vote`.
    pub(super) fn note_ack(&mut self, id: u64, vote: Vote, last: LogId, committed: Option<LogId>) {
        let member = self.0.entry(id).or_default();
        member.rolled_back &= Some(last.index) < member.held;
        member.held = member.held.max(committed.map(|committed| committed.index.min(last.index)));
        if member.acknowledged < Some((vote, last)) {
            member.acknowledged = Some((vote, last));
        }
    }

    /// The last entry that a member acknowledged in this leadership.
    pub(super) fn acknowledged(&self, id: u64, vote: Vote) -> Option<LogId> {
        let (leadership, last) = self.0.get(&id)?.acknowledged?;
        (leadership == vote).then_some(last)
    }

    /// The highest committed index that a member has held. Read it before asking the member, or
    /// progress made after its response would look like a rollback.
    pub(super) fn held(&self, id: u64) -> Option<u64> {
        self.0.get(&id)?.held
    }

    /// Decides whether a member was rolled back, and remembers the answer. It was if the end of its
    /// log, `last`, is below the index that it once `held`.
    pub(super) fn detect_rollback(
        &mut self,
        id: u64,
        held: Option<u64>,
        last: Option<LogId>,
    ) -> bool {
        let last = last.map(|last| last.index);
        let rolled_back = last < held
            && !Mutant::RolledBackVoterVotes.is_active()
            && !Mutant::UndoneStartsIgnored.is_active();
        let was_rolled_back =
            std::mem::replace(&mut self.0.entry(id).or_default().rolled_back, rolled_back);
        if rolled_back && !was_rolled_back {
            purlin_base::error!(
                node = id,
                held,
                last,
                "a node's metadata was rolled back; its vote does not count until it has caught up"
            );
        }
        rolled_back
    }

    /// Turns a rolled-back member's granted vote into a refusal, unless `counts_rolled_back` is
    /// set.
    pub(super) fn discount_rolled_back_vote(
        &mut self,
        id: u64,
        held: Option<u64>,
        counts_rolled_back: bool,
        mut response: VoteResponse,
    ) -> VoteResponse {
        if self.detect_rollback(id, held, response.last_log_id) {
            response.vote_granted &= counts_rolled_back;
        }
        response
    }

    /// The members that were found rolled back, and have not caught up since.
    pub(super) fn rolled_back(&self) -> Vec<u64> {
        self.0.iter().filter(|(_, member)| member.rolled_back).map(|(id, _)| *id).collect()
    }
}

/// The broker epoch with which each broker was last unfenced.
pub(super) fn last_served_epochs(state: &State) -> impl Iterator<Item = (NodeId, BrokerEpoch)> {
    state.brokers().filter_map(|broker| {
        let serving = (!broker.fenced).then_some(broker.epoch);
        Some((broker.id, serving.or(state.last_served(broker.id))?))
    })
}

/// Called when member `id` rejects an append because it lacks the entry `previous`. If it had
/// acknowledged that entry, this returns a higher vote that ends the leader's term. Only a new term
/// resends the entry, because openraft, as configured, never lowers a member's progress within a
/// term.
pub(super) fn end_of_term(
    id: u64,
    leader: Vote,
    previous: Option<LogId>,
    acknowledged: Option<LogId>,
) -> Option<Vote> {
    let is_lost = previous <= acknowledged && !Mutant::LostAckIgnored.is_active();
    is_lost.then(|| Vote::new(leader.leader_id.term + 1, id))
}

/// Adjusts the vote of member `id` before openraft sees it. The member may have voted for this node
/// in a term that this node has forgotten, because it was rolled back. Such a vote is replaced by a
/// vote of the next term. openraft would otherwise adopt it, and resume as the candidate or leader
/// of the forgotten term. `sent` is the vote in this node's request, and `current` is its vote now.
pub(super) fn supersede_forgotten_vote(
    id: u64,
    member_vote: Vote,
    sent: Vote,
    current: Vote,
) -> Vote {
    let mutant = if sent.committed {
        Mutant::ForgottenLeadershipAdopted
    } else {
        Mutant::ForgottenVoteAdopted
    };
    let voted_for = member_vote.leader_id;
    match voted_for.node_id == sent.leader_id.node_id
        && voted_for > current.leader_id
        && !mutant.is_active()
    {
        true => Vote::new(voted_for.term + 1, id),
        false => member_vote,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_rolled_back_until_it_acknowledges_what_it_had_held() {
        let mut progress = Progress::default();
        let vote = Vote::new_committed(2, 1);
        let at = |index| LogId::new(vote.leader_id, index);
        progress.note_unfenced(NodeId(3), BrokerEpoch(10));
        assert!(progress.detect_rollback(3, progress.held(3), Some(at(4))));
        progress.note_ack(3, vote, at(9), Some(at(20)));
        assert_eq!(progress.rolled_back(), [3]);
        progress.note_ack(3, vote, at(20), Some(at(20)));
        assert!(progress.rolled_back().is_empty());
    }
}
