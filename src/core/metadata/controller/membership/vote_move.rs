//! Moves a vote from one node to another at an operator's request. [`plan`] decides and is pure.
//!
//! A *vote* is a node's seat as a voter in the metadata quorum. The operator's choice is stored
//! only in the Raft membership. The controller replaces a working voter only to spread the votes
//! over the racks, so a move lasts unless it makes the racks uneven. Such a move is refused.

use super::succession::{Succession, SuccessorCriteria};
use super::{Change, View, commit_change, with_vote_moved};
use crate::Error;
use crate::controller::proposer::Proposer;
use crate::limits::MEMBERSHIP_CHANGE_MS_MAX;
use crate::raft::{node_id, raft_id};
use purlin_admin_api::quorum::{MoveOutcome, VoteMove};
use purlin_base::types::mutant::Mutant;
use std::collections::BTreeSet;

/// Why a vote, or the controller's role, is not moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MoveRefusal {
    #[error("there is no node {0}; `purlin quorum` shows the nodes")]
    Unknown(u64),
    /// Another change of the voters is in progress.
    #[error("the voters are changing; repeat the command in a moment")]
    Changing,
    #[error("node {0} has no vote; `purlin quorum` shows the voters")]
    NoVote(u64),
    #[error("node {0} votes already; `purlin quorum` shows the learners")]
    AlreadyVoter(u64),
    #[error("node {0} was removed from the cluster; `purlin quorum` shows the learners")]
    Removed(u64),
    #[error("node {0} is down or not ready; start it, or see `purlin cluster health`")]
    Down(u64),
    #[error(
        "node {0} is drained or in maintenance; end that with `purlin node drain {0} --undo` or \
         `purlin node maintenance {0} --undo`"
    )]
    Drained(u64),
    /// The learner has not caught up with the metadata log.
    #[error("node {0} has not caught up; repeat the command once `purlin quorum` shows no lag")]
    Behind(u64),
    #[error(
        "no other voter is up, caught up and not drained, to take over as the controller; see \
         `purlin quorum` and `purlin cluster health`"
    )]
    NoSuccessor,
    #[error("too few voters respond to elect another controller; see `purlin cluster health`")]
    NoQuorum,
    /// The controller offered its role to this node, which did not become the controller.
    #[error("node {0} did not take over; `purlin quorum` shows the controller")]
    NoTakeover(u64),
    #[error(
        "node {0} is the only voter; to move its role and its vote, run `purlin quorum move-vote \
         --from {0} --to NODE`"
    )]
    OnlyVoter(u64),
    #[error(
        "the votes would be uneven over the racks, and the controller would undo the move; choose \
         node {0} instead"
    )]
    /// The move would make the racks' votes uneven, but a move to this learner would last.
    BetterRack(u64),
    #[error(
        "the votes would be uneven over the racks, and node {0} would get its vote back; add a \
         node to its rack, or run `purlin node drain {0}` first"
    )]
    /// The move would make the racks' votes uneven, and no other learner could take this voter's
    /// vote for good.
    LastOfRack(u64),
}

/// The voters after the move. They are the present ones if the vote has moved already.
pub(crate) fn plan(view: &View, from: u64, to: u64) -> Result<BTreeSet<u64>, MoveRefusal> {
    view.nodes.get(&from).ok_or(MoveRefusal::Unknown(from))?;
    let successor = view.nodes.get(&to).ok_or(MoveRefusal::Unknown(to))?;
    let [voters] = view.voters.as_slice() else { return Err(MoveRefusal::Changing) };
    match (voters.contains(&from), voters.contains(&to)) {
        (false, true) => Ok(voters.clone()),
        (false, false) => Err(MoveRefusal::NoVote(from)),
        (true, true) => Err(MoveRefusal::AlreadyVoter(to)),
        _ if successor.removed => Err(MoveRefusal::Removed(to)),
        _ if !successor.alive || successor.diverged => Err(MoveRefusal::Down(to)),
        _ if successor.draining => Err(MoveRefusal::Drained(to)),
        _ if !view.is_promotable(to) => Err(MoveRefusal::Behind(to)),
        _ if would_be_reverted(view, voters, from, to) => {
            let is_better = |id: &u64| {
                view.is_spare(voters, *id) && !would_be_reverted(view, voters, from, *id)
            };
            let better = view.members.keys().copied().find(is_better);
            Err(better.map_or(MoveRefusal::LastOfRack(from), MoveRefusal::BetterRack))
        }
        _ => Ok(with_vote_moved(voters, from, to)),
    }
}

/// Whether the controller would undo the move, because it makes the racks' votes uneven and a
/// learner could even them out.
fn would_be_reverted(view: &View, voters: &BTreeSet<u64>, from: u64, to: u64) -> bool {
    view.rack(from) != view.rack(to)
        && view.votes_in_rack(voters, to) >= view.votes_in_rack(voters, from)
        && view.vote_move_to_balance_racks(&with_vote_moved(voters, from, to)).is_some()
        && !Mutant::MoveCrowdsRack.is_active()
}

/// Checks a move on the controller, and commits it. `succession` hands the controller's role to
/// another node where that is needed.
pub(crate) async fn serve(
    proposer: &Proposer,
    succession: &Succession,
    order: VoteMove,
    is_dry_run: bool,
) -> Result<MoveOutcome, Error> {
    let refused = |refusal: MoveRefusal| Ok(MoveOutcome::Refused(refusal.to_string()));
    let (_membership_guard, view) = succession.begin_operator_request().await?;
    let voters = match plan(&view, raft_id(order.from), raft_id(order.to)) {
        Ok(voters) => voters,
        Err(refusal) => return refused(refusal),
    };
    let ids = voters.iter().copied().map(node_id).collect();
    if view.voters.last() == Some(&voters) {
        return Ok(MoveOutcome::Unchanged(ids));
    }
    let moves_own_vote = order.from == proposer.node_id;
    // A controller that is to lose its own vote hands over its role first. If it is the only voter,
    // it has no successor yet, so it hands over after the vote has moved.
    if moves_own_vote && voters.len() > 1 {
        let successor = match succession.find(&view, SuccessorCriteria::Any).await {
            Ok(successor) => successor,
            Err(refusal) => return refused(refusal),
        };
        if !is_dry_run {
            return match succession.transfer_role_to(successor).await {
                // The caller then asks the new controller.
                Some(next) if next != view.local_id => Err(proposer.not_controller()),
                _ => refused(MoveRefusal::NoTakeover(successor)),
            };
        }
    }
    if !is_dry_run && !commit_change(proposer, Change::Voters(voters)).await {
        return Err(Error::Timeout(MEMBERSHIP_CHANGE_MS_MAX));
    }
    // The former only voter now hands over its role. A failure is ignored, because a controller
    // without a vote keeps trying to resign by itself.
    if moves_own_vote
        && !is_dry_run
        && let Ok(successor) = succession.find(&succession.view(), SuccessorCriteria::Any).await
    {
        succession.transfer_role_to(successor).await;
    }
    Ok(MoveOutcome::Moved(ids))
}

#[cfg(test)]
mod tests {
    use super::super::Node;
    use super::super::tests::{in_racks, settle, view};
    use super::*;
    use crate::controller::membership::MEMBERSHIP_LAG_ENTRIES_MAX;

    fn node(view: &mut View, id: u64) -> &mut Node {
        view.nodes.get_mut(&id).expect("there")
    }

    #[test]
    fn a_vote_moves_to_a_fit_learner_and_repeating_that_changes_nothing() {
        let mut five = view(5, &[1, 2, 3], 3);
        let moved = BTreeSet::from([1, 2, 5]);
        assert_eq!(plan(&five, 3, 5), Ok(moved.clone()));
        node(&mut five, 3).alive = false;
        assert_eq!(plan(&five, 3, 5), Ok(moved.clone()), "the old voter need not run");
        five.voters = vec![moved.clone()];
        assert_eq!(plan(&five, 3, 5), Ok(moved));
    }

    #[test]
    fn each_refusal_has_its_own_reason() {
        let after = |change: fn(&mut View)| {
            let mut five = view(5, &[1, 2, 3], 3);
            change(&mut five);
            plan(&five, 3, 4).err()
        };
        assert_eq!(after(|view| node(view, 4).removed = true), Some(MoveRefusal::Removed(4)));
        assert_eq!(after(|view| node(view, 4).alive = false), Some(MoveRefusal::Down(4)));
        assert_eq!(after(|view| node(view, 4).diverged = true), Some(MoveRefusal::Down(4)));
        assert_eq!(after(|view| node(view, 4).draining = true), Some(MoveRefusal::Drained(4)));
        assert_eq!(after(|view| view.local_id = 3), None);
        assert_eq!(after(|view| view.voters.push([1].into())), Some(MoveRefusal::Changing));

        let mut five = view(5, &[1, 2, 3], 3);
        assert_eq!(plan(&five, 9, 2), Err(MoveRefusal::Unknown(9)));
        assert_eq!(plan(&five, 2, 9), Err(MoveRefusal::Unknown(9)));
        assert_eq!(plan(&five, 2, 3), Err(MoveRefusal::AlreadyVoter(3)));
        assert_eq!(plan(&five, 4, 5), Err(MoveRefusal::NoVote(4)));
        assert_eq!(plan(&view(2, &[1], 1), 1, 2), Ok(BTreeSet::from([2])));
        for lag in [None, Some(MEMBERSHIP_LAG_ENTRIES_MAX + 1)] {
            five.members.get_mut(&4).expect("there").lag = lag;
            assert_eq!(plan(&five, 3, 4), Err(MoveRefusal::Behind(4)));
        }
    }

    #[test]
    fn a_move_that_crowds_a_rack_is_refused_and_the_advice_works() {
        let mut racked = in_racks(view(5, &[1, 2, 3], 3), "abcac");
        assert_eq!(plan(&racked, 3, 4), Err(MoveRefusal::BetterRack(5)));
        assert!(plan(&racked, 3, 5).is_ok());
        assert_eq!(plan(&racked, 2, 4), Err(MoveRefusal::LastOfRack(2)));
        node(&mut racked, 2).draining = true;
        assert!(plan(&racked, 2, 4).is_ok());
    }

    #[test]
    fn the_controller_undoes_exactly_the_moves_that_are_refused_for_their_racks() {
        for (racks, voters) in [
            ("abcabc", &[1_u64, 2, 3][..]),
            ("aabbb", &[1, 2, 3]),
            ("abcd--", &[1, 2, 3]),
            ("abcabcabc", &[1, 2, 3, 4, 5]),
        ] {
            let count = racks.len() as u64;
            let before = in_racks(view(count, voters, voters.len()), racks);
            for &from in &voters[1..] {
                for to in voters.len() as u64 + 1..=count {
                    let moved = with_vote_moved(&before.voters[0], from, to);
                    let mut after = View { voters: vec![moved.clone()], ..before.clone() };
                    let stays = settle(&mut after, &[]) == Vec::from_iter(moved);
                    assert_eq!(plan(&before, from, to).is_ok(), stays, "{racks}: {from} to {to}");
                }
            }
        }
    }
}
