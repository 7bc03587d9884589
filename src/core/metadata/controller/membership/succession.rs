//! The controller hands its role to another voter: at an operator's request, because it is drained,
//! or before it stops or is removed. [`choose`] and [`should_resign`] decide and are pure.
//!
//! Invariant: only a stopping controller chooses a drained voter, so the role never goes back and
//! forth.
//!
//! Here a node also counts as drained while an operator has put it in maintenance.
//!
//! The *membership lock* serializes changes to the Raft voters and handovers of the role. A `View`
//! is the controller's picture of the nodes, the voters and their lag.

use super::vote_move::MoveRefusal;
use super::{View, cluster_view};
use crate::controller::proposer::Proposer;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS, MEMBERSHIP_CHANGE_MS_MAX};
use crate::raft::{Voter, node_id, raft_id};
use crate::{Cause, Error};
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
pub(crate) const RESIGN_PAUSE_MS: u64 = 30_000;

/// The time limit of one call to the controller, which also bounds the short waits here.
const CALL_TIMEOUT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);

/// Which voters may succeed the controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SuccessorCriteria {
    /// The operator has named this one.
    Node(u64),
    /// Any voter that is not drained.
    Any,
    /// The controller is stopping. A drained voter may succeed it, but the other voters must form a
    /// quorum without the stopping node.
    Survivor,
}

/// Whether the controller should give up its role without an operator's request.
pub(crate) fn should_resign(view: &View) -> bool {
    let votes = view.voters.iter().any(|voters| voters.contains(&view.local_id));
    !votes || (view.is_draining(view.local_id) && !Mutant::DrainedControllerStays.is_active())
}

/// The successor: the eligible voter that lacks the fewest entries. `can_vote` says whether another
/// voter responds, and would count in an election.
pub(crate) fn choose(
    view: &View,
    criteria: SuccessorCriteria,
    can_vote: impl Fn(u64) -> bool,
) -> Result<u64, MoveRefusal> {
    let [voters] = view.voters.as_slice() else { return Err(MoveRefusal::Changing) };
    let allows_drained =
        criteria == SuccessorCriteria::Survivor || Mutant::DrainedControllersAlternate.is_active();
    let check = |id: u64| {
        let node = view.nodes.get(&id).ok_or(MoveRefusal::Unknown(id))?;
        match voters.contains(&id) {
            false => Err(MoveRefusal::NoVote(id)),
            _ if Mutant::UnfitSuccessorChosen.is_active() => Ok(id),
            _ if !node.alive || node.diverged || node.removed => Err(MoveRefusal::Down(id)),
            _ if node.draining && !allows_drained => Err(MoveRefusal::Drained(id)),
            _ if !view.is_promotable(id) => Err(MoveRefusal::Behind(id)),
            _ if !can_vote(id) => Err(MoveRefusal::Down(id)),
            _ => Ok(id),
        }
    };
    let rank =
        |id: &u64| (view.is_draining(*id), view.members.get(id).and_then(|member| member.lag), *id);
    let successor = match criteria {
        SuccessorCriteria::Node(id) => check(id)?,
        _ if voters.iter().eq([&view.local_id]) => {
            return Err(MoveRefusal::OnlyVoter(view.local_id));
        }
        _ => {
            let others = voters.iter().copied().filter(|id| *id != view.local_id);
            others
                .filter(|id| check(*id).is_ok())
                .min_by_key(rank)
                .ok_or(MoveRefusal::NoSuccessor)?
        }
    };
    let counts = |id: u64| match criteria {
        SuccessorCriteria::Survivor => {
            id != view.local_id && can_vote(id) && view.is_promotable(id)
        }
        _ => id == view.local_id || can_vote(id),
    };
    let has_quorum = 2 * voters.iter().filter(|id| counts(**id)).count() > voters.len();
    has_quorum.then_some(successor).ok_or(MoveRefusal::NoQuorum)
}

/// Moves the controller's role away from this node. Every move holds the proposer's membership
/// lock.
#[derive(Debug)]
pub(crate) struct Succession {
    proposer: Arc<Proposer>,
    voter: Arc<Voter>,
    /// This node's `purlin.metadata.voters`.
    configured_voters: usize,
    /// When this node last gave up the role without an operator's request.
    last_resigned_at: Mutex<Option<Instant>>,
}

impl Succession {
    pub(crate) fn new(
        proposer: Arc<Proposer>,
        voter: Arc<Voter>,
        configured_voters: usize,
    ) -> Self {
        Self { proposer, voter, configured_voters, last_resigned_at: Mutex::default() }
    }

    pub(super) fn view(&self) -> View {
        cluster_view(
            &self.proposer,
            self.proposer.publisher.image().state(),
            self.configured_voters,
        )
    }

    /// Takes the membership lock for an operator's request, and returns the view to validate it
    /// against.
    pub(super) async fn begin_operator_request(&self) -> Result<(MutexGuard<'_, ()>, View), Error> {
        let within = Duration::from_millis(MEMBERSHIP_CHANGE_MS_MAX);
        let membership_guard = timeout(within, self.proposer.membership_lock.lock()).await;
        let membership_guard = membership_guard.map_err(|_| Error::Overloaded)?;
        // Leadership is confirmed first, because a deposed controller would validate the request
        // against outdated voters.
        self.proposer.confirm_leadership(Duration::ZERO, CALL_TIMEOUT).await?;
        // This waits until the lag of every live member is known. A new controller would otherwise
        // mistake the members that have yet to respond for lagging ones.
        let deadline = Instant::now() + CALL_TIMEOUT;
        loop {
            let view = self.view();
            let is_alive = |id: &u64| view.nodes.get(id).is_some_and(|node| node.alive);
            let all_lags_known =
                view.members.iter().all(|(id, member)| member.lag.is_some() || !is_alive(id));
            if all_lags_known || Instant::now() >= deadline {
                return Ok((membership_guard, view));
            }
            sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
        }
    }

    /// Chooses a successor among the voters that respond now. Proposals continue meanwhile.
    pub(super) async fn find(
        &self,
        view: &View,
        criteria: SuccessorCriteria,
    ) -> Result<u64, MoveRefusal> {
        let version = self.proposer.publisher.image().state().metadata_version();
        if !version.supports(Feature::LeaderTransfer) {
            return Err(MoveRefusal::NoSuccessor);
        }
        let preferred = choose(view, criteria, |_| true)?;
        let supporters = self.voter.supporters(preferred).await;
        choose(view, criteria, |id| supporters.contains(&id))
    }

    /// Transfers the Raft leadership, and returns the next controller if one is elected in time. If
    /// the successor fails, that may be any voter.
    pub(super) async fn transfer_role_to(&self, successor: u64) -> Option<u64> {
        purlin_base::info!(successor, "handing over the controller's role");
        let next = self.voter.transfer_to(successor).await;
        if let Some(next) = next.map(node_id).filter(|next| *next != self.proposer.node_id) {
            self.proposer.journal.record_handover(next);
        }
        next
    }

    /// Gives up the role if this node should, and can. The caller holds the membership lock.
    pub(super) async fn resign_if_due(&self, view: &View) {
        // Attempts are spaced out, because a failed transfer costs an election, which this node may
        // win again.
        let pause = Duration::from_millis(RESIGN_PAUSE_MS);
        let resigned_recently = self.last_resigned_at.lock().is_some_and(|at| at.elapsed() < pause);
        if should_resign(view)
            && !resigned_recently
            && let Ok(successor) = self.find(view, SuccessorCriteria::Any).await
        {
            *self.last_resigned_at.lock() = Some(Instant::now());
            let cause = Cause::rule("the controller is drained, or has lost its vote");
            cause.scope(self.transfer_role_to(successor)).await;
        }
    }

    /// Gives up the role if a voter can take it. Returns whether another node has it now.
    pub(crate) async fn transfer_leadership(&self, criteria: SuccessorCriteria) -> bool {
        let Ok(_membership_guard) =
            timeout(CALL_TIMEOUT, self.proposer.membership_lock.lock()).await
        else {
            return false;
        };
        let view = self.view();
        let Ok(successor) = self.find(&view, criteria).await else { return false };
        self.transfer_role_to(successor).await.is_some_and(|next| next != view.local_id)
    }

    /// Serves an operator's request to move the controller's role. A dry run only names the
    /// successor.
    pub(crate) async fn serve(
        &self,
        order: ControllerMove,
        is_dry_run: bool,
    ) -> Result<ControllerOutcome, Error> {
        let from = self.proposer.node_id;
        let (_membership_guard, view) = self.begin_operator_request().await?;
        if order.to == Some(from) {
            return Ok(ControllerOutcome::Unchanged(from));
        }
        let criteria =
            order.to.map_or(SuccessorCriteria::Any, |to| SuccessorCriteria::Node(raft_id(to)));
        let successor = match self.find(&view, criteria).await {
            Ok(successor) => successor,
            Err(refusal) => return Ok(ControllerOutcome::Failed(refusal.to_string())),
        };
        let next =
            if is_dry_run { Some(successor) } else { self.transfer_role_to(successor).await };
        let is_done =
            |to: &NodeId| *to != from && order.to.is_none_or(|requested| requested == *to);
        Ok(match next.map(node_id).filter(is_done) {
            Some(to) => ControllerOutcome::Moved { from, to },
            None => ControllerOutcome::Failed(MoveRefusal::NoTakeover(successor).to_string()),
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
        assert_eq!(choose(&five, SuccessorCriteria::Any, |_| false), Err(MoveRefusal::NoSuccessor));
        set_lag(&mut five, 2, 1);
        assert_eq!(choose(&five, SuccessorCriteria::Any, |_| true), Ok(3));
        assert_eq!(choose(&five, SuccessorCriteria::Node(2), |_| true), Ok(2));
        assert_eq!(
            choose(&view(2, &[1], 1), SuccessorCriteria::Any, |_| true),
            Err(MoveRefusal::OnlyVoter(1))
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
        assert_eq!(after(|view| node(view, 2).alive = false), Some(MoveRefusal::Down(2)));
        assert_eq!(after(|view| node(view, 2).diverged = true), Some(MoveRefusal::Down(2)));
        assert_eq!(after(|view| node(view, 2).draining = true), Some(MoveRefusal::Drained(2)));
        assert_eq!(after(|view| view.voters.push([1].into())), Some(MoveRefusal::Changing));
        let behind = after(|view| set_lag(view, 2, MEMBERSHIP_LAG_ENTRIES_MAX + 1));
        assert_eq!(behind, Some(MoveRefusal::Behind(2)));

        let six = view(6, &[1, 2, 3, 4, 5], 5);
        assert_eq!(
            choose(&six, SuccessorCriteria::Node(9), |_| true),
            Err(MoveRefusal::Unknown(9))
        );
        assert_eq!(choose(&six, SuccessorCriteria::Node(6), |_| true), Err(MoveRefusal::NoVote(6)));
        assert_eq!(
            choose(&six, SuccessorCriteria::Node(2), |id| id != 2),
            Err(MoveRefusal::Down(2))
        );
        assert_eq!(
            choose(&six, SuccessorCriteria::Node(2), |id| id == 2),
            Err(MoveRefusal::NoQuorum)
        );
        assert_eq!(choose(&six, SuccessorCriteria::Node(2), |id| id <= 3), Ok(2));
    }

    #[test]
    fn only_a_stopping_controller_takes_a_drained_voter_and_only_if_a_quorum_remains() {
        let mut three = view(3, &[1, 2, 3], 3);
        node(&mut three, 2).draining = true;
        assert_eq!(choose(&three, SuccessorCriteria::Survivor, |_| true), Ok(3));
        node(&mut three, 3).draining = true;
        assert_eq!(choose(&three, SuccessorCriteria::Any, |_| true), Err(MoveRefusal::NoSuccessor));
        assert_eq!(choose(&three, SuccessorCriteria::Survivor, |_| true), Ok(2));
        node(&mut three, 3).alive = false;
        assert_eq!(
            choose(&three, SuccessorCriteria::Survivor, |_| true),
            Err(MoveRefusal::NoQuorum)
        );
    }

    #[test]
    fn a_controller_yields_if_it_is_drained_or_has_no_vote() {
        let mut four = view(4, &[1, 2, 3], 3);
        node(&mut four, 2).draining = true;
        assert!(!should_resign(&four));
        assert!(should_resign(&View { local_id: 2, ..four.clone() }));
        assert!(should_resign(&View { local_id: 4, ..four }));
    }
}
