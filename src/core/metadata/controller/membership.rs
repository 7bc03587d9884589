//! Decides which nodes are voters and learners of the Raft group.
//!
//! [`next_change`] decides and is pure; [`maintain`] carries its decisions out, one at a time,
//! while this node leads. [`withdraw_vote`] prepares the removal of a node, `vote_move` serves an
//! operator who chooses a voter, and `succession` chooses the next controller.
//!
//! The number of voters stays odd. Only a live member that has nearly caught up becomes a voter. A
//! dead or silent voter loses its vote only to a successor. A node loses its vote before it is
//! removed, and does not remain a learner afterwards.
//!
//! A node is silent if it has not been heard from for many broker session timeouts. It is dead once
//! it has been down for longer than the node timeout, after which its replicas are rebuilt
//! elsewhere.
//!
//! A `Mutant` is a deliberate bug that tests switch on, to check that they detect it.

pub(crate) mod succession;
pub(crate) mod vote_move;

use super::super::controller::proposer::Proposer;
use super::super::raft::{Peer, node_id, raft_id};
use super::super::state::State;
use super::super::state::configs::voters;
use super::validator::Validator;
use crate::limits::MEMBERSHIP_CHANGE_MS_MAX;
use crate::limits::quorum::REMOVAL_NOTICE_MS_MAX;
use crate::state::events::{Cause, Draft, node_list};
use openraft::ChangeMembers;
use purlin_admin_api::events::{SubjectKind, kind};
use purlin_base::env::coalesced_timer;
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::{MutexGuard, watch};

/// Milliseconds between two checks of the Raft group's membership.
pub(crate) const MEMBERSHIP_CHECK_MS: u64 = 200;
/// Entries that a learner may lack when it is made a voter.
pub(crate) const MEMBERSHIP_LAG_ENTRIES_MAX: u64 = 128;

/// A change of the membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// A node becomes a learner.
    Add(u64, Peer),
    /// A member has a new address.
    Move(u64, Peer),
    /// These members become the voters, and the other voters become learners.
    Voters(BTreeSet<u64>),
    /// Learners leave.
    Remove(BTreeSet<u64>),
}

/// A node that was admitted to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// Where it is reached, as `host:port`.
    pub(crate) rpc: String,
    /// Whether it was removed for good.
    pub(crate) removed: bool,
    /// Whether its broker is registered and not fenced.
    pub(crate) alive: bool,
    /// Whether it is silent, or has been down for longer than the node timeout.
    pub(crate) dead: bool,
    /// Whether it has reported that it applied entries which the cluster has lost. The metadata may
    /// still show it alive.
    pub(crate) diverged: bool,
    /// Whether an operator has drained it, or put it in maintenance.
    pub(crate) draining: bool,
    pub(crate) rack: Option<String>,
}

/// A member of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) peer: Peer,
    /// How many log entries it lacks, or `None` if the leader does not know.
    pub(crate) lag: Option<u64>,
}

/// The input of every membership decision, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct View {
    /// The id of this node, which leads.
    pub(crate) local_id: u64,
    /// The desired number of voters.
    pub(crate) target: usize,
    /// The nodes that were ever admitted.
    pub(crate) nodes: BTreeMap<u64, Node>,
    /// The voters and learners.
    pub(crate) members: BTreeMap<u64, Member>,
    /// The voters: one set, or two while a change of them is under way.
    pub(crate) voters: Vec<BTreeSet<u64>>,
}

/// The largest odd number up to `count`.
fn round_down_to_odd(count: usize) -> usize {
    if count % 2 == 1 { count } else { count.saturating_sub(1) }
}

impl View {
    fn is_removed(&self, id: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.removed)
    }

    /// Whether a member can be given a vote.
    fn is_promotable(&self, id: u64) -> bool {
        let is_fit = |node: &Node| node.alive && !node.removed && !node.diverged;
        let alive = self.nodes.get(&id).is_some_and(is_fit);
        let lag = self.members.get(&id).and_then(|member| member.lag);
        (alive && lag.is_some_and(|lag| lag <= MEMBERSHIP_LAG_ENTRIES_MAX))
            || Mutant::UnfitLearnerPromoted.is_active()
    }

    fn is_draining(&self, id: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.draining)
    }

    /// Whether a member is a healthy, undrained learner, which could take over a vote.
    fn is_spare(&self, voters: &BTreeSet<u64>, id: u64) -> bool {
        !voters.contains(&id) && self.is_promotable(id) && !self.is_draining(id)
    }

    /// The node's rack. Nodes without a rack count as one rack, because they may well share one.
    fn rack(&self, id: u64) -> Option<&str> {
        self.nodes.get(&id)?.rack.as_deref()
    }

    /// How many of the `voters` are in the rack of node `id`.
    fn votes_in_rack<'a>(&self, voters: impl IntoIterator<Item = &'a u64>, id: u64) -> usize {
        voters.into_iter().filter(|voter| self.rack(**voter) == self.rack(id)).count()
    }

    /// Finds a voter that should pass its vote to a learner, because the learner's rack has at
    /// least two votes fewer. Returns the voter and the learner. The leader is never chosen,
    /// because a rack with at least two votes always has another voter to give one up.
    fn vote_move_to_balance_racks(&self, voters: &BTreeSet<u64>) -> Option<(u64, u64)> {
        let votes = |id: &u64| (self.votes_in_rack(voters, *id), *id);
        let (most, from) = voters.iter().filter(|id| **id != self.local_id).map(votes).max()?;
        let spares = self.members.keys().filter(|id| self.is_spare(voters, **id));
        let (fewest, to) = spares.map(votes).min()?;
        (most >= fewest + 2).then_some((from, to))
    }

    /// Counts these nodes as dead, unless they have returned since they were found silent.
    pub(crate) fn with_silent_as_dead(mut self, silent: impl IntoIterator<Item = u64>) -> Self {
        for id in silent {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.dead |= !node.alive;
            }
        }
        self
    }
}

/// The voters after one of them has passed its vote on.
fn with_vote_moved(voters: &BTreeSet<u64>, from: u64, to: u64) -> BTreeSet<u64> {
    voters.iter().map(|id| if *id == from { to } else { *id }).collect_tree()
}

/// The next membership change, or `None` if the membership is as it should be.
pub(crate) fn next_change(view: &View) -> Option<Change> {
    let last = view.voters.last()?;
    if view.voters.len() > 1 {
        // A leader failed in the middle of a joint consensus, which must be completed first.
        return Some(Change::Voters(last.clone()));
    }
    for (id, node) in view.nodes.iter().filter(|(_, node)| !node.removed) {
        match view.members.get(id) {
            None => return Some(Change::Add(*id, Peer { rpc: node.rpc.clone() })),
            Some(member) if member.peer.rpc != node.rpc => {
                return Some(Change::Move(*id, Peer { rpc: node.rpc.clone() }));
            }
            Some(_) => {}
        }
    }
    let wanted = wanted_voters(view, last);
    if wanted != *last {
        return Some(Change::Voters(wanted));
    }
    if let Some(spread) = spread_over_racks(view, last) {
        return Some(Change::Voters(spread));
    }
    let leaving: BTreeSet<u64> = view
        .members
        .keys()
        .filter(|id| view.is_removed(**id) && !last.contains(id))
        .copied()
        .collect_tree();
    (!leaving.is_empty()).then_some(Change::Remove(leaving))
}

/// Chooses the members that should vote: an odd number, up to the target. It ranks the live voters
/// first, then learners from the racks with the fewest votes, and then the dead voters. Among racks
/// with equally many votes, the rack of a dead voter is preferred.
fn wanted_voters(view: &View, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
    let staying = voters.iter().copied().filter(|id| !view.is_removed(*id));
    let is_dead =
        |id: &u64| *id != view.local_id && view.nodes.get(id).is_some_and(|node| node.dead);
    let (dead, mut ranked): (Vec<u64>, Vec<u64>) = staying.partition(is_dead);
    // If there are too many voters, those that are down lose their vote first, and the leader last.
    ranked.sort_dyn_by_key(|id| (*id != view.local_id, !view.is_promotable(*id), *id));
    while ranked.len() < view.target {
        let candidates = view.members.keys().copied();
        let candidates = candidates
            .filter(|id| !voters.contains(id) && !ranked.contains(id) && view.is_promotable(*id));
        let best = candidates.min_by_key(|id| {
            let replaces_no_dead_voter = view.votes_in_rack(&dead, *id) == 0;
            (view.is_draining(*id), view.votes_in_rack(&ranked, *id), replaces_no_dead_voter)
        });
        let Some(best) = best else { break };
        ranked.push(best);
    }
    if !Mutant::VoteDroppedWithoutSuccessor.is_active() {
        ranked.extend(dead);
    }
    let count = round_down_to_odd(ranked.len().min(view.target.max(1)));
    if count == 0 {
        // Every member was removed, so nobody could take over the group.
        return voters.clone();
    }
    ranked.truncate(count);
    ranked.into_iter().collect_tree()
}

/// The voters that take over from a node that is about to be removed, or `None` while too few of
/// them are up to form a quorum.
fn voters_after_removal(mut view: View, leaving: u64) -> Option<BTreeSet<u64>> {
    view.nodes.get_mut(&leaving)?.removed = true;
    let last = view.voters.last()?;
    if view.voters.len() > 1 {
        // An unfinished change comes first.
        return Some(last.clone());
    }
    let wanted = wanted_voters(&view, last);
    let live_count =
        wanted.iter().filter(|id| **id == view.local_id || view.is_promotable(**id)).count();
    (!wanted.contains(&leaving) && live_count > wanted.len() / 2).then_some(wanted)
}

/// Moves one vote to a rack that has at least two fewer, for example after that rack's only node
/// has returned. It does so only while all voters are healthy, and never with the leader's vote.
fn spread_over_racks(view: &View, voters: &BTreeSet<u64>) -> Option<BTreeSet<u64>> {
    let all_healthy = voters.iter().all(|id| view.is_promotable(*id));
    if !all_healthy || Mutant::VotesStayInOneRack.is_active() {
        return None;
    }
    view.vote_move_to_balance_racks(voters).map(|(from, to)| with_vote_moved(voters, from, to))
}

/// Builds the view from this leader's Raft metrics and the applied state.
fn view(proposer: &Proposer, state: &State, target: usize) -> View {
    let metrics = proposer.raft.report();
    let last = proposer.log.last().map_or(0, |log_id| log_id.index);
    let local_id = raft_id(proposer.node_id);
    let membership = metrics.membership_config.membership();
    let replication = metrics.replication.unwrap_or_default();
    let members = membership.nodes().map(|(id, peer)| {
        let matched = replication.get(id).copied().flatten();
        let lag = matched.map(|log_id| last.saturating_sub(log_id.index));
        (*id, Member { peer: peer.clone(), lag: if *id == local_id { Some(0) } else { lag } })
    });
    let diverged = state.diverged_nodes();
    let nodes = state.nodes().map(|node| {
        let broker = state.broker(node.id);
        let alive = broker.is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown);
        let observed = Node {
            rpc: node.rpc.clone(),
            removed: node.removed,
            alive,
            dead: state.is_dead(node.id),
            diverged: diverged.contains(&node.id),
            draining: state.broker_flags(node.id).is_draining(),
            rack: broker.and_then(|broker| broker.rack.clone()),
        };
        (raft_id(node.id), observed)
    });
    View {
        local_id,
        target,
        nodes: nodes.collect_tree(),
        members: members.collect_tree(),
        voters: membership.get_joint_config().clone(),
    }
}

/// As [`view`], with the cluster's desired number of voters. `configured_voters` is this node's
/// setting.
pub(super) fn cluster_view(proposer: &Proposer, state: &State, configured_voters: usize) -> View {
    let observed = view(proposer, state, configured_voters);
    let present = round_down_to_odd(observed.voters.last().map_or(0, BTreeSet::len));
    View { target: voters::target(state, configured_voters, present), ..observed }
}

/// Adjusts the membership until the future is dropped. The `silent` nodes should not vote.
pub(super) async fn maintain(
    proposer: &Proposer,
    validator: &Validator,
    silent: watch::Receiver<BTreeSet<NodeId>>,
) {
    loop {
        // The desired number of voters is stored before the membership lock is taken. Storing it
        // takes the validator's lock, which a node's removal holds while it waits for the
        // membership lock.
        validator.ensure_voters_stored(proposer).await;
        let membership_guard = proposer.membership_lock.lock().await;
        let image = proposer.publisher.image();
        let view = cluster_view(proposer, image.state(), validator.configured_voters)
            .with_silent_as_dead(silent.borrow().iter().copied().map(raft_id));
        match next_change(&view) {
            Some(Change::Remove(ids)) if !ids.contains(&raft_id(proposer.node_id)) => {
                await_removal_replicated(proposer, &ids).await;
                commit_change(proposer, Change::Remove(ids)).await;
            }
            Some(change) => {
                commit_change(proposer, change).await;
            }
            None => {
                // This gives up the controller role, if this node should and can.
                validator.succession.resign_if_due(&view).await;
                drop(membership_guard);
                coalesced_timer::sleep(Duration::from_millis(MEMBERSHIP_CHECK_MS)).await;
            }
        }
    }
}

/// Waits a limited time for removed learners to receive the entry that removes them, which commits
/// without them. They stop when they apply it, and nodes of a secure cluster delete their keys.
async fn await_removal_replicated(proposer: &Proposer, ids: &BTreeSet<u64>) {
    let end = proposer.log.last().map(|log_id| log_id.index);
    let has_received = |id: &u64| {
        let replication = proposer.raft.report().replication.unwrap_or_default();
        replication.get(id).copied().flatten().map(|log_id| log_id.index) >= end
    };
    for _ in 0..REMOVAL_NOTICE_MS_MAX / MEMBERSHIP_CHECK_MS {
        let is_received = ids.iter().all(has_received);
        // Wait once more, because the commit index reaches the learner after the entry.
        tokio::time::sleep(Duration::from_millis(MEMBERSHIP_CHECK_MS)).await;
        if is_received {
            return;
        }
    }
}

/// Takes a node's vote away while it still runs. A node stops as soon as it is removed. If the
/// remaining voters needed it for a majority, they could then not even commit the change that
/// replaces it. If the node is the leader, it goes on leading without a vote.
///
/// The node stays without a vote until the guard is dropped. `None` if no others took over in time.
pub(super) async fn withdraw_vote(proposer: &Proposer, node: NodeId) -> Option<MutexGuard<'_, ()>> {
    let withdrawing = async {
        let membership_guard = proposer.membership_lock.lock().await;
        let target = proposer.raft.membership().voter_ids().count();
        loop {
            let view = view(proposer, proposer.publisher.image().state(), target);
            if !view.voters.iter().any(|voters| voters.contains(&raft_id(node))) {
                return membership_guard;
            }
            match voters_after_removal(view, raft_id(node)) {
                Some(voters) => {
                    commit_change(proposer, Change::Voters(voters)).await;
                }
                None => tokio::time::sleep(Duration::from_millis(MEMBERSHIP_CHECK_MS)).await,
            }
        }
    };
    tokio::time::timeout(Duration::from_millis(MEMBERSHIP_CHANGE_MS_MAX), withdrawing).await.ok()
}

/// The voters, or during a change those from before it.
fn voter_list(proposer: &Proposer) -> Vec<NodeId> {
    let membership = proposer.raft.membership();
    membership.get_joint_config().iter().take(1).flatten().copied().map(node_id).collect()
}

/// Records a committed change of the voters in the history.
fn record_voters(proposer: &Proposer, earlier: &[NodeId], later: &BTreeSet<u64>) {
    let later: Vec<NodeId> = later.iter().copied().map(node_id).collect();
    if earlier == later.as_slice() {
        return;
    }
    let image = proposer.publisher.image();
    let state = image.state();
    let reason = match earlier.iter().find(|id| !later.contains(id)) {
        None => "the quorum had fewer voters than it should".to_owned(),
        Some(id) if state.broker(*id).is_none() => format!("node {id} was removed"),
        Some(id) if !state.is_active(*id) => format!("node {id} is down"),
        Some(id) if state.broker_flags(*id).is_draining() => format!("node {id} is drained"),
        Some(_) => "the number of voters, or their spread over the racks, required it".to_owned(),
    };
    let draft = Draft::new(kind::VOTERS_CHANGED, SubjectKind::Cluster, "");
    let draft = draft.was(Some(node_list(earlier))).became(Some(node_list(&later)));
    proposer.journal.record(Cause::current().unless_explained(reason), draft);
}

/// Returns whether the change was committed. After `false`, it may still commit later.
async fn commit_change(proposer: &Proposer, change: Change) -> bool {
    purlin_base::info!(?change, "changing the members of the metadata quorum");
    let earlier_voters = voter_list(proposer);
    let changing = async {
        let edit = match change.clone() {
            Change::Voters(voters) => return proposer.raft.change_voters(&voters).await,
            Change::Add(id, peer) => ChangeMembers::AddNodes(BTreeMap::of([(id, peer)])),
            // The new address is safe to use, because each connection's handshake checks the node's
            // id.
            Change::Move(id, peer) => ChangeMembers::SetNodes(BTreeMap::of([(id, peer)])),
            Change::Remove(ids) => ChangeMembers::RemoveNodes(ids),
        };
        let changed = proposer.raft.change_membership(edit, true).await;
        changed.map(drop).map_err(|error| error.to_string())
    };
    let within = Duration::from_millis(MEMBERSHIP_CHANGE_MS_MAX);
    let failure = match tokio::time::timeout(within, changing).await {
        Ok(Ok(())) => {
            if let Change::Voters(voters) = &change {
                record_voters(proposer, &earlier_voters, voters);
            }
            return true;
        }
        Ok(Err(error)) => error,
        Err(_) => format!("nothing heard in {MEMBERSHIP_CHANGE_MS_MAX} ms"),
    };
    // Another change may still be in progress, or too few voters respond. Both conditions are
    // temporary.
    purlin_base::info!(?change, failure, "the members were not changed; trying again");
    tokio::time::sleep(Duration::from_millis(MEMBERSHIP_CHECK_MS)).await;
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 to `count`, all alive and caught up; `voters` of them vote.
    pub(super) fn view(count: u64, voters: &[u64], target: usize) -> View {
        let peer = |id: u64| Peer { rpc: format!("host{id}:1") };
        let node = |id: u64| Node {
            rpc: peer(id).rpc,
            removed: false,
            alive: true,
            dead: false,
            diverged: false,
            draining: false,
            rack: None,
        };
        View {
            local_id: voters[0],
            target,
            nodes: (1..=count).map(|id| (id, node(id))).collect(),
            members: (1..=count).map(|id| (id, Member { peer: peer(id), lag: Some(0) })).collect(),
            voters: vec![voters.iter().copied().collect()],
        }
    }

    fn voters(ids: &[u64]) -> Option<Change> {
        Some(Change::Voters(ids.iter().copied().collect()))
    }

    #[test]
    fn the_number_of_voters_grows_to_the_target_and_stays_odd() {
        assert_eq!(next_change(&view(1, &[1], 3)), None);
        assert_eq!(next_change(&view(2, &[1], 3)), None, "two would be worse than one");
        assert_eq!(next_change(&view(3, &[1], 3)), voters(&[1, 2, 3]));
        assert_eq!(next_change(&view(5, &[1, 2, 3], 3)), None);
        assert_eq!(next_change(&view(4, &[1, 2, 3], 5)), None);
        assert_eq!(next_change(&view(5, &[1, 2, 3], 5)), voters(&[1, 2, 3, 4, 5]));
        assert_eq!(next_change(&view(5, &[1], 5)), voters(&[1, 2, 3, 4, 5]));
        assert_eq!(next_change(&view(5, &[3, 4, 5], 1)), voters(&[3]), "the leader stays");
    }

    #[test]
    fn new_nodes_become_learners_and_those_that_are_dead_or_lag_are_not_promoted() {
        let mut joined = view(3, &[1], 3);
        joined.members.remove(&3);
        let added = Change::Add(3, Peer { rpc: "host3:1".to_owned() });
        assert_eq!(next_change(&joined), Some(added));
        let mut dead = view(4, &[1], 3);
        dead.nodes.get_mut(&2).expect("there").alive = false;
        assert_eq!(next_change(&dead), voters(&[1, 3, 4]));
        dead.members.get_mut(&4).expect("there").lag = Some(MEMBERSHIP_LAG_ENTRIES_MAX + 1);
        assert_eq!(next_change(&dead), None);
        dead.members.get_mut(&4).expect("there").lag = None;
        assert_eq!(next_change(&dead), None);
        let mut voter_down = view(4, &[1, 2, 3], 3);
        voter_down.nodes.get_mut(&2).expect("there").alive = false;
        assert_eq!(next_change(&voter_down), None, "it will be back");
    }

    #[test]
    fn a_diverged_node_is_not_promoted() {
        let mut view = view(4, &[1], 3);
        view.nodes.get_mut(&2).expect("there").diverged = true;
        assert_eq!(next_change(&view), voters(&[1, 3, 4]));
    }

    #[test]
    fn a_vote_moves_to_a_rack_that_has_two_fewer() {
        let with_racks = |voting: &[u64]| {
            let mut view = view(4, voting, 3);
            for (node, rack) in view.nodes.values_mut().zip(["a", "b", "c", "a"]) {
                node.rack = Some(rack.to_owned());
            }
            view
        };
        assert_eq!(next_change(&with_racks(&[1, 2, 4])), voters(&[1, 2, 3]));
        assert_eq!(next_change(&with_racks(&[4, 1, 2])), voters(&[2, 3, 4]), "the leader stays");
        assert_eq!(next_change(&with_racks(&[1, 2, 3])), None);
        let mut voter_down = with_racks(&[1, 2, 4]);
        voter_down.nodes.get_mut(&2).expect("there").alive = false;
        assert_eq!(next_change(&voter_down), None);
    }

    #[test]
    fn a_removed_voter_gives_way_to_a_learner_and_then_leaves() {
        let mut removed = view(4, &[1, 2, 3], 3);
        removed.nodes.get_mut(&2).expect("there").removed = true;
        assert_eq!(next_change(&removed), voters(&[1, 3, 4]));
        removed.voters = vec![BTreeSet::from([1, 3, 4])];
        assert_eq!(next_change(&removed), Some(Change::Remove(BTreeSet::from([2]))));
        removed.members.remove(&2);
        assert_eq!(next_change(&removed), None);
        // Nobody to take its place: the leader alone is better than two.
        let mut removed = view(3, &[1, 2, 3], 3);
        removed.nodes.get_mut(&2).expect("there").removed = true;
        assert_eq!(next_change(&removed), voters(&[1]));
        // The leader itself.
        let mut removed = view(4, &[1, 2, 3], 3);
        removed.nodes.get_mut(&1).expect("there").removed = true;
        assert_eq!(next_change(&removed), voters(&[2, 3, 4]));
        let mut last = view(1, &[1], 3);
        last.nodes.get_mut(&1).expect("there").removed = true;
        assert_eq!(next_change(&last), None);
    }

    #[test]
    fn a_leaving_voter_is_succeeded_only_by_a_quorum_that_is_up() {
        let after = |mut view: View, down: &[u64], leaving| {
            view.nodes.iter_mut().for_each(|(id, node)| node.alive = !down.contains(id));
            voters_after_removal(view, leaving).map(Vec::from_iter)
        };
        assert_eq!(after(view(2, &[1], 1), &[], 1), Some(vec![2]));
        assert_eq!(after(view(2, &[1], 1), &[2], 1), None);
        assert_eq!(after(view(3, &[1, 2, 3], 3), &[2], 1), Some(vec![3]));
        assert_eq!(after(view(3, &[1, 2, 3], 3), &[2], 3), Some(vec![1]));
        assert_eq!(after(view(3, &[1, 2, 3], 3), &[2, 3], 1), None);
        assert_eq!(after(view(4, &[1, 2, 3], 3), &[2], 1), Some(vec![2, 3, 4]));
    }

    fn with_dead(mut view: View, ids: &[u64]) -> View {
        for node in view.nodes.iter_mut().filter(|(id, _)| ids.contains(id)).map(|(_, node)| node) {
            (node.alive, node.dead) = (false, true);
        }
        view
    }

    #[test]
    fn a_dead_voter_gives_way_only_to_a_successor_and_stays_a_learner() {
        assert_eq!(next_change(&with_dead(view(5, &[1, 2, 3], 3), &[2])), voters(&[1, 3, 4]));
        assert_eq!(next_change(&with_dead(view(5, &[1, 2, 3], 3), &[2, 4])), voters(&[1, 3, 5]));
        assert_eq!(next_change(&with_dead(view(5, &[1, 3, 4], 3), &[2])), None);
        assert_eq!(next_change(&view(5, &[1, 3, 4], 3)), None, "its return changes nothing");
        assert_eq!(next_change(&with_dead(view(3, &[1, 2, 3], 3), &[2])), None);
        assert_eq!(next_change(&with_dead(view(5, &[1, 2, 3, 4, 5], 5), &[2])), None);
        let two_dead = with_dead(view(6, &[1, 2, 3, 4, 5], 5), &[2, 3]);
        assert_eq!(next_change(&two_dead), voters(&[1, 2, 4, 5, 6]));
    }

    #[test]
    fn a_vote_goes_to_the_rack_with_the_fewest_and_last_to_a_drained_node() {
        let mut racked = with_dead(view(6, &[1, 2, 3], 3), &[3]);
        for (id, node) in &mut racked.nodes {
            node.rack = Some((id % 3).to_string());
        }
        assert_eq!(next_change(&racked), voters(&[1, 2, 6]));
        racked.nodes.get_mut(&6).expect("there").draining = true;
        assert_eq!(next_change(&racked), voters(&[1, 2, 4]));
    }

    /// One letter for each node, and `-` for a node without a rack.
    pub(super) fn in_racks(mut view: View, racks: &str) -> View {
        for (node, rack) in view.nodes.values_mut().zip(racks.chars()) {
            node.rack = (rack != '-').then(|| rack.to_string());
        }
        view
    }

    /// Exactly these nodes are silent. Returns the voters once nothing changes any more.
    pub(super) fn settle(view: &mut View, silent: &[u64]) -> Vec<u64> {
        view.nodes.iter_mut().for_each(|(id, node)| node.alive = !silent.contains(id));
        for _ in 0..10 {
            match next_change(&view.clone().with_silent_as_dead(silent.iter().copied())) {
                Some(Change::Voters(voters)) => view.voters = vec![voters],
                Some(other) => panic!("{other:?}"),
                None => return view.voters[0].iter().copied().collect(),
            }
        }
        panic!("the votes keep moving: {view:?}")
    }

    #[test]
    fn a_silent_voter_is_succeeded_in_its_own_rack_unless_it_has_returned() {
        let mut racked = in_racks(view(5, &[1, 2, 3], 3), "abcdc");
        assert_eq!(next_change(&racked.clone().with_silent_as_dead([3])), None);
        assert_eq!(settle(&mut racked, &[3]), [1, 2, 5]);
    }

    #[test]
    fn voters_that_are_killed_in_turn_pass_their_votes_on_and_the_quorum_keeps_its_size() {
        let mut five = view(5, &[1, 2, 3], 3);
        assert_eq!(settle(&mut five, &[2]), [1, 3, 4]);
        assert_eq!(settle(&mut five, &[2, 3]), [1, 4, 5]);
        assert_eq!(settle(&mut five, &[2, 3, 4]), [1, 4, 5]);
        assert_eq!(settle(&mut five, &[]), [1, 4, 5], "a node that flaps does not get it back");

        let mut six = view(6, &[1, 2, 3, 4, 5], 5);
        assert_eq!(settle(&mut six, &[2, 6]), [1, 2, 3, 4, 5]);
        assert_eq!(settle(&mut six, &[2, 3, 6]), [1, 2, 3, 4, 5]);
        assert_eq!(settle(&mut six, &[2]), [1, 3, 4, 5, 6]);
    }

    #[test]
    fn the_votes_of_a_rack_that_is_down_go_elsewhere_and_return_with_it() {
        let mut three = in_racks(view(6, &[1, 2, 3], 3), "abcabc");
        assert_eq!(settle(&mut three, &[3, 6]), [1, 2, 4]);
        assert_eq!(settle(&mut three, &[3]), [1, 2, 6]);

        let mut five = in_racks(view(9, &[1, 2, 3, 4, 6], 5), "abcabcabc");
        assert_eq!(settle(&mut five, &[3, 6, 9]), [1, 2, 4, 5, 7]);
        assert_eq!(settle(&mut five, &[]), [1, 2, 3, 4, 5]);
    }

    #[test]
    fn votes_spread_from_any_layout_and_the_controller_keeps_its_own() {
        for (racks, before, after) in [
            ("aaabbbccc", &[1, 2, 3, 4, 5][..], &[1_u64, 2, 4, 5, 7][..]),
            ("aaabc", &[3, 1, 2], &[3, 4, 5]),
            ("aabb", &[1, 2, 3], &[1, 2, 3]),
            ("---ab", &[1, 2, 3], &[1, 4, 5]),
            ("abc-", &[1, 2, 3], &[1, 2, 3]),
            ("-----", &[1, 2, 3], &[1, 2, 3]),
        ] {
            let mut view = in_racks(view(racks.len() as u64, before, before.len()), racks);
            assert_eq!(settle(&mut view, &[]), after, "{racks}");
        }
    }

    #[test]
    fn an_unfinished_change_is_finished_and_addresses_follow_registrations() {
        let mut joint = view(3, &[1], 3);
        joint.voters = vec![BTreeSet::from([1]), BTreeSet::from([1, 2, 3])];
        assert_eq!(next_change(&joint), voters(&[1, 2, 3]));
        let mut moved = view(3, &[1, 2, 3], 3);
        moved.nodes.get_mut(&2).expect("there").rpc = "elsewhere:1".to_owned();
        let change = Change::Move(2, Peer { rpc: "elsewhere:1".to_owned() });
        assert_eq!(next_change(&moved), Some(change));
    }
}
