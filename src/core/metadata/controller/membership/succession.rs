//! The controller hands its role to another voter: by an operator's order, because it is drained, or
//! before it stops or is removed. [`choose`] and [`should_yield`] decide and are pure.
//!
//! Invariant: only a stopping controller chooses a drained voter, so the role never goes back and forth.

use super::vote_move::Objection;
use super::{View, cluster_view};
use crate::Error;
use crate::controller::proposer::Proposer;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS, MEMBERSHIP_CHANGE_MS_MAX};
use crate::raft::{Voter, node_id, raft_id};
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome};
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::Feature;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

/// Milliseconds between two handovers that a drained controller begins by itself.
pub(crate) const YIELD_PAUSE_MS: u64 = 30_000;

const CALL_MAX: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);

/// Which voters may succeed the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SuccessorCriteria {
    /// The operator has named this one.
    Node(u64),
    /// Any voter that is not drained.
    Any,
    /// The controller stops. A drained voter will do, but the others must be a quorum without it.
    Survivor,
}

/// Whether the controller should give up its role without an operator's order.
pub(crate) fn should_yield(view: &View) -> bool {
    let votes = view.voters.iter().any(|voters| voters.contains(&view.own));
    !votes || (view.is_draining(view.own) && !Mutant::DrainedControllerStays.is_active())
}

/// The successor: the fit voter that lacks the fewest entries. `supports` says whether another voter
/// responds, and would count in an election.
pub(crate) fn choose(
    view: &View,
    wanted: SuccessorCriteria,
    supports: impl Fn(u64) -> bool,
) -> Result<u64, Objection> {
    let [voters] = view.voters.as_slice() else { return Err(Objection::Changing) };
    let takes_drained =
        wanted == SuccessorCriteria::Survivor || Mutant::DrainedControllersAlternate.is_active();
    let check = |id: u64| {
        let node = view.nodes.get(&id).ok_or(Objection::Unknown(id))?;
        match voters.contains(&id) {
            false => Err(Objection::NoVote(id)),
            _ if Mutant::UnfitSuccessorChosen.is_active() => Ok(id),
            _ if !node.alive || node.diverged || node.removed => Err(Objection::Down(id)),
            _ if node.draining && !takes_drained => Err(Objection::Drained(id)),
            _ if !view.is_promotable(id) => Err(Objection::Behind(id)),
            _ if !supports(id) => Err(Objection::Down(id)),
            _ => Ok(id),
        }
    };
    let rank =
        |id: &u64| (view.is_draining(*id), view.members.get(id).and_then(|member| member.lag), *id);
    let successor = match wanted {
        SuccessorCriteria::Node(id) => check(id)?,
        _ if voters.iter().eq([&view.own]) => return Err(Objection::OnlyVoter(view.own)),
        _ => {
            let others = voters.iter().copied().filter(|id| *id != view.own);
            others.filter(|id| check(*id).is_ok()).min_by_key(rank).ok_or(Objection::NoSuccessor)?
        }
    };
    let counts = |id: u64| match wanted {
        SuccessorCriteria::Survivor => id != view.own && supports(id) && view.is_promotable(id),
        _ => id == view.own || supports(id),
    };
    let has_quorum = 2 * voters.iter().filter(|id| counts(**id)).count() > voters.len();
    has_quorum.then_some(successor).ok_or(Objection::NoQuorum)
}

/// Moves the controller's role away from this node. Every move holds the proposer's membership
/// lock.
#[derive(Debug)]
pub(crate) struct Succession {
    proposer: Arc<Proposer>,
    voter: Arc<Voter>,
    /// This node's `purlin.metadata.voters`.
    own_voters: usize,
    /// When this node last gave up the role unasked.
    yielded: Mutex<Option<Instant>>,
}

impl Succession {
    pub(crate) fn new(proposer: Arc<Proposer>, voter: Arc<Voter>, own_voters: usize) -> Self {
        Self { proposer, voter, own_voters, yielded: Mutex::default() }
    }

    pub(super) fn view(&self) -> View {
        cluster_view(&self.proposer, self.proposer.publisher.image().state(), self.own_voters)
    }

    /// Takes the membership lock for an operator's order, and returns the view to validate it
    /// against.
    pub(super) async fn begin_order(&self) -> Result<(MutexGuard<'_, ()>, View), Error> {
        let within = Duration::from_millis(MEMBERSHIP_CHANGE_MS_MAX);
        let turn = timeout(within, self.proposer.membership_turn.lock()).await;
        let turn = turn.map_err(|_| Error::Overloaded)?;
        // A deposed controller would validate the order against outdated voters.
        self.proposer.confirm_leadership(Duration::ZERO, CALL_MAX).await?;
        // A new controller would mistake the members that have yet to respond for lagging ones.
        let deadline = Instant::now() + CALL_MAX;
        loop {
            let view = self.view();
            let is_alive = |id: &u64| view.nodes.get(id).is_some_and(|node| node.alive);
            let is_informed =
                view.members.iter().all(|(id, member)| member.lag.is_some() || !is_alive(id));
            if is_informed || Instant::now() >= deadline {
                return Ok((turn, view));
            }
            sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    }

    /// Chooses among the voters that respond now. Proposals go on meanwhile.
    pub(super) async fn find(
        &self,
        view: &View,
        wanted: SuccessorCriteria,
    ) -> Result<u64, Objection> {
        let version = self.proposer.publisher.image().state().metadata_version();
        if !version.supports(Feature::LeaderTransfer) {
            return Err(Objection::NoSuccessor);
        }
        let favourite = choose(view, wanted, |_| true)?;
        let supporters = self.voter.supporters(favourite).await;
        choose(view, wanted, |id| supporters.contains(&id))
    }

    /// Returns the next controller, if one is known soon. After a failure it may be any voter.
    pub(super) async fn pass_to(&self, successor: u64) -> Option<u64> {
        purlin_base::info!(successor, "handing over the controller's role");
        self.voter.transfer_to(successor).await
    }

    /// Gives up the role if this node should, and can. The caller holds the membership lock.
    pub(super) async fn yield_if_due(&self, view: &View) {
        // A failed transfer costs an election, which this node may win again.
        let pause = Duration::from_millis(YIELD_PAUSE_MS);
        let is_resting = self.yielded.lock().is_some_and(|at| at.elapsed() < pause);
        if should_yield(view)
            && !is_resting
            && let Ok(successor) = self.find(view, SuccessorCriteria::Any).await
        {
            *self.yielded.lock() = Some(Instant::now());
            self.pass_to(successor).await;
        }
    }

    /// Gives up the role if a voter can take it. Returns whether another node has it now.
    pub(crate) async fn transfer_leadership(&self, wanted: SuccessorCriteria) -> bool {
        let Ok(_turn) = timeout(CALL_MAX, self.proposer.membership_turn.lock()).await else {
            return false;
        };
        let view = self.view();
        let Ok(successor) = self.find(&view, wanted).await else { return false };
        self.pass_to(successor).await.is_some_and(|next| next != view.own)
    }

    /// Checks an operator's order on the controller, and carries it out.
    pub(crate) async fn serve(
        &self,
        order: ControllerMove,
        is_dry_run: bool,
    ) -> Result<ControllerOutcome, Error> {
        let from = self.proposer.node_id;
        let (_turn, view) = self.begin_order().await?;
        if order.to == Some(from) {
            return Ok(ControllerOutcome::Unchanged(from));
        }
        let wanted =
            order.to.map_or(SuccessorCriteria::Any, |to| SuccessorCriteria::Node(raft_id(to)));
        let successor = match self.find(&view, wanted).await {
            Ok(successor) => successor,
            Err(objection) => return Ok(ControllerOutcome::Failed(objection.to_string())),
        };
        let next = if is_dry_run { Some(successor) } else { self.pass_to(successor).await };
        let is_done = |to: &NodeId| *to != from && order.to.is_none_or(|wanted| wanted == *to);
        Ok(match next.map(node_id).filter(is_done) {
            Some(to) => ControllerOutcome::Moved { from, to },
            None => ControllerOutcome::Failed(Objection::NoTakeover(successor).to_string()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::Node;
    use super::super::tests::view;
    use super::*;
    use crate::controller::membership::MEMBERSHIP_LAG_ENTRIES_MAX;

    fn node(view: &mut View, id: u64) -> &mut Node {
        view.nodes.get_mut(&id).expect("there")
    }

    fn set_lag(view: &mut View, id: u64, lag: u64) {
        view.members.get_mut(&id).expect("there").lag = Some(lag);
    }

    #[test]
    fn the_successor_is_the_fit_voter_that_lacks_the_fewest_entries() {
        let mut five = view(5, &[1, 2, 3], 3);
        assert_eq!(choose(&five, SuccessorCriteria::Any, |_| true), Ok(2));
        assert_eq!(choose(&five, SuccessorCriteria::Any, |id| id != 2), Ok(3));
        assert_eq!(choose(&five, SuccessorCriteria::Any, |_| false), Err(Objection::NoSuccessor));
        set_lag(&mut five, 2, 1);
        assert_eq!(choose(&five, SuccessorCriteria::Any, |_| true), Ok(3));
        assert_eq!(choose(&five, SuccessorCriteria::Node(2), |_| true), Ok(2));
        assert_eq!(
            choose(&view(2, &[1], 1), SuccessorCriteria::Any, |_| true),
            Err(Objection::OnlyVoter(1))
        );
    }

    #[test]
    fn each_refusal_of_a_named_successor_has_its_own_reason() {
        let after = |change: fn(&mut View)| {
            let mut five = view(5, &[1, 2, 3], 3);
            change(&mut five);
            choose(&five, SuccessorCriteria::Node(2), |_| true).err()
        };
        assert_eq!(after(|_| {}), None);
        assert_eq!(after(|view| node(view, 2).alive = false), Some(Objection::Down(2)));
        assert_eq!(after(|view| node(view, 2).diverged = true), Some(Objection::Down(2)));
        assert_eq!(after(|view| node(view, 2).draining = true), Some(Objection::Drained(2)));
        assert_eq!(after(|view| view.voters.push([1].into())), Some(Objection::Changing));
        let behind = after(|view| set_lag(view, 2, MEMBERSHIP_LAG_ENTRIES_MAX + 1));
        assert_eq!(behind, Some(Objection::Behind(2)));

        let six = view(6, &[1, 2, 3, 4, 5], 5);
        assert_eq!(choose(&six, SuccessorCriteria::Node(9), |_| true), Err(Objection::Unknown(9)));
        assert_eq!(choose(&six, SuccessorCriteria::Node(6), |_| true), Err(Objection::NoVote(6)));
        assert_eq!(choose(&six, SuccessorCriteria::Node(2), |id| id != 2), Err(Objection::Down(2)));
        assert_eq!(
            choose(&six, SuccessorCriteria::Node(2), |id| id == 2),
            Err(Objection::NoQuorum)
        );
        assert_eq!(choose(&six, SuccessorCriteria::Node(2), |id| id <= 3), Ok(2));
    }

    #[test]
    fn only_a_stopping_controller_takes_a_drained_voter_and_only_if_a_quorum_remains() {
        let mut three = view(3, &[1, 2, 3], 3);
        node(&mut three, 2).draining = true;
        assert_eq!(choose(&three, SuccessorCriteria::Survivor, |_| true), Ok(3));
        node(&mut three, 3).draining = true;
        assert_eq!(choose(&three, SuccessorCriteria::Any, |_| true), Err(Objection::NoSuccessor));
        assert_eq!(choose(&three, SuccessorCriteria::Survivor, |_| true), Ok(2));
        node(&mut three, 3).alive = false;
        assert_eq!(choose(&three, SuccessorCriteria::Survivor, |_| true), Err(Objection::NoQuorum));
    }

    #[test]
    fn a_controller_yields_if_it_is_drained_or_has_no_vote() {
        let mut four = view(4, &[1, 2, 3], 3);
        node(&mut four, 2).draining = true;
        assert!(!should_yield(&four));
        assert!(should_yield(&View { own: 2, ..four.clone() }));
        assert!(should_yield(&View { own: 4, ..four }));
    }
}
