//! The client side of control calls: finds the controller, and retries across failovers.
//!
//! A call that may have taken effect is repeated only if it is idempotent.

use super::super::controller::proposer::Proposer;
use super::super::peers::Peers;
use super::super::raft::{Contacts, node_id, raft_id};
use super::super::{Error, wire};
use super::service::Service;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS};
use crate::messages::control::{ControlCall, ControlResponse, Failure};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Sends this node's calls to the controller, which may be this node.
#[derive(Debug)]
pub(crate) struct ControllerClient {
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) service: Arc<Service>,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) contacts: Arc<Contacts>,
}

/// A node to call. Without an `address`, the one in this node's metadata is used.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    node: NodeId,
    address: Option<String>,
}

/// Why one attempt failed, which decides whether it may be repeated.
enum Miss {
    /// The node can't be reached. Nothing was sent.
    Unreached(Error),
    /// The call had no effect. The node that got it may have named the controller.
    Again(Error, Option<Target>),
    /// The call may have taken effect.
    Unclear(Error),
    /// Another attempt would fail in the same way.
    Final(Error),
}

impl ControllerClient {
    /// Sends the call until the controller responds or the time is up.
    pub(crate) async fn send_request(
        &self,
        call: ControlCall,
        within: Duration,
    ) -> Result<ControlResponse, Error> {
        let deadline = Instant::now() + within;
        let repeatable = !matches!(
            call,
            ControlCall::Propose(_)
                | ControlCall::Rebalance(_)
                | ControlCall::MoveVote { .. }
                | ControlCall::MoveController { .. }
        );
        // A diverged node knows only the controller of its own history, which may be itself.
        let is_diverged = matches!(call, ControlCall::Diverged(_));
        let mut named: Option<Target> = None;
        let mut last = None;
        // Set when the known controller is unreachable, so that the next attempt asks another node.
        let mut around = false;
        for tries in 0.. {
            if self.proposer.is_stopped() {
                return Err(Error::Stopped);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let known = if around || is_diverged { None } else { self.proposer.controller() };
            let node = known.or_else(|| self.somebody(tries));
            let target = named.take().or(node.map(|node| Target { node, address: None }));
            let miss = match target {
                None => Miss::Unreached(self.proposer.not_controller()),
                Some(target) => match self.send_once(&target, &call, left, repeatable).await {
                    Ok(response) => return Ok(response),
                    Err(miss) => miss,
                },
            };
            around = matches!(miss, Miss::Unreached(_)) && !around;
            match miss {
                Miss::Unreached(error) => last = Some(error),
                Miss::Again(error, elsewhere) => {
                    named = elsewhere.filter(|target| self.differs_from_known(target));
                    last = Some(error);
                }
                Miss::Unclear(error) if repeatable => last = Some(error),
                Miss::Unclear(error) | Miss::Final(error) => return Err(error),
            }
            tokio::time::sleep(Duration::from_millis(CONTROL_RETRY_MS).min(left)).await;
        }
        Err(last.unwrap_or_else(|| timeout(within)))
    }

    /// Whether the target differs from the controller and address that this node already knows.
    fn differs_from_known(&self, target: &Target) -> bool {
        let address = self.proposer.address(target.node);
        self.proposer.controller() != Some(target.node)
            || (target.address.is_some() && target.address != address)
    }

    /// Asks `node` once to wait until its replicas reflect `applied_count` entries. Returns whether
    /// they do.
    pub(crate) async fn query_taken_up(
        &self,
        node: NodeId,
        applied_count: u64,
        within: Duration,
    ) -> bool {
        let call = ControlCall::TakenUp { applied_count };
        let target = Target { node, address: None };
        let response = self.send_once(&target, &call, within, true).await;
        matches!(response, Ok(ControlResponse::TakenUp))
    }

    async fn send_once(
        &self,
        target: &Target,
        call: &ControlCall,
        left: Duration,
        repeatable: bool,
    ) -> Result<ControlResponse, Miss> {
        let one_call = Duration::from_millis(CONTROL_CALL_MS_MAX);
        // A proposal can't be made again once it was sent, so it gets all the time there is.
        let time_limit = if repeatable { left.min(one_call) } else { left };
        let response = if target.node == self.proposer.node_id {
            match tokio::time::timeout(time_limit, self.service.respond(call.clone())).await {
                Ok(response) => response,
                Err(_) => return Err(Miss::Unclear(timeout(time_limit))),
            }
        } else {
            self.send_to_other(target, call, time_limit, repeatable).await?
        };
        match response {
            ControlResponse::Failed(failure) => Err(self.classify_failure(target.node, failure)),
            response => Ok(response),
        }
    }

    async fn send_to_other(
        &self,
        target: &Target,
        call: &ControlCall,
        time_limit: Duration,
        repeatable: bool,
    ) -> Result<ControlResponse, Miss> {
        let unreached = || Miss::Unreached(self.proposer.not_controller());
        let node = target.node;
        let address = target.address.clone().or_else(|| self.proposer.address(node));
        let address = self.contacts.address(raft_id(node), &address.ok_or_else(unreached)?);
        // While nothing was sent, another controller may still be asked instead.
        let connecting = self.peers.connect(node, &address, time_limit);
        let connected = tokio::select! {
            connected = connecting => connected,
            () = self.another_than(node) => {
                return Err(Miss::Again(self.proposer.not_controller(), None));
            }
        };
        if let Err(error) = connected {
            self.contacts.failed(raft_id(node), &address, &error);
            purlin_base::debug!(%node, %error, "the controller can't be reached");
            return Err(unreached());
        }
        let payload = wire::pack(call);
        let response = tokio::select! {
            response = self.peers.control(node, &address, payload, time_limit) => response,
            // A paused controller would hold the call until its deadline.
            () = self.another_than(node), if repeatable => {
                return Err(Miss::Again(self.proposer.not_controller(), None));
            }
        };
        match response {
            Ok(reply) => wire::unpack(&reply).map_err(|error| Miss::Unclear(unknown(&error))),
            Err(error) if error.is_certainly_not_done() => {
                purlin_base::debug!(%node, %error, "the controller can't be reached");
                Err(unreached())
            }
            Err(error) => Err(Miss::Unclear(unknown(&error))),
        }
    }

    /// Picks another node for each attempt. If this node's address has changed, no leader can reach
    /// it, so it has to ask the others who the controller is.
    fn somebody(&self, tries: usize) -> Option<NodeId> {
        let membership = self.proposer.raft.membership();
        let members = membership.nodes().map(|(id, _)| node_id(*id));
        let image = self.proposer.publisher.image();
        let mut all: Vec<NodeId> =
            members.chain(image.state().brokers().map(|broker| broker.id)).collect();
        all.sort_dyn();
        all.dedup();
        all.retain(|node| *node != self.proposer.node_id);
        all.get(tries.checked_rem(all.len())?).copied()
    }

    /// Waits until somebody else leads the group.
    async fn another_than(&self, node: NodeId) {
        let mut roles = self.proposer.raft.role_changes();
        let before = self.proposer.raft.roles().current_leader;
        loop {
            let leader = self.proposer.raft.roles().current_leader;
            if leader.is_some_and(|leader| leader != raft_id(node) && Some(leader) != before) {
                return;
            }
            if roles.changed().await.is_err() {
                return;
            }
        }
    }

    fn classify_failure(&self, node: NodeId, failure: Failure) -> Miss {
        let here = self.proposer.node_id;
        match failure {
            Failure::NotController { controller, ref address } => {
                let address = address.clone();
                let named = controller.map(|node| Target { node, address });
                Miss::Again(failure.into_error(here), named)
            }
            // This node's own shutdown is final. After another node's, a new controller is elected.
            Failure::Stopped if self.proposer.is_stopped() => Miss::Final(Error::Stopped),
            Failure::Stopped => Miss::Again(failure.into_error(here), None),
            // The failure is that node's, so the caller must not take this node for broken.
            Failure::Broken(what) if node != here => Miss::Unclear(Error::Unknown(what)),
            Failure::Overloaded | Failure::TooLarge { .. } | Failure::Broken(_) => {
                Miss::Final(failure.into_error(here))
            }
            Failure::Timeout(_) | Failure::Unknown(_) => Miss::Unclear(failure.into_error(here)),
        }
    }
}

fn timeout(within: Duration) -> Error {
    Error::Timeout(u64::try_from(within.as_millis()).unwrap_or(u64::MAX))
}

fn unknown(error: &purlin_rpc::Error) -> Error {
    Error::Unknown(error.to_string())
}
