//! The client side of control calls, which are a node's requests to the controller. It finds the
//! controller, and retries across failovers.
//!
//! A call that may have taken effect is repeated only if it is idempotent.

use super::super::controller::proposer::Proposer;
use super::super::peers::Peers;
use super::super::raft::{Contacts, node_id, raft_id};
use super::super::{Error, wire};
use super::service::Service;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS};
use crate::messages::control::{ControlCall, ControlResponse, Failure};
use crate::{Cause, journal};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Sends this node's calls to the controller, which may be this node.
#[derive(Debug)]
pub(crate) struct ControllerClient {
    /// This node's Raft member, which knows the current controller.
    pub(crate) proposer: Arc<Proposer>,
    /// Serves a call locally if this node is the target.
    pub(crate) service: Arc<Service>,
    /// The connections to the other nodes.
    pub(crate) peers: Arc<dyn Peers>,
    /// Chooses the address at which to reach a node, and records failures to connect.
    pub(crate) contacts: Arc<Contacts>,
}

/// A node to call. Without an `address`, the one in this node's metadata is used.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Target {
    node: NodeId,
    address: Option<String>,
}

/// Why one attempt failed, which decides whether it may be repeated.
enum AttemptError {
    /// The node can't be reached. Nothing was sent.
    Unreachable(Error),
    /// The call had no effect. The target, if any, is the controller that the called node named.
    Retryable(Error, Option<Target>),
    /// The call may have taken effect.
    Indeterminate(Error),
    /// Another attempt would fail in the same way.
    Fatal(Error),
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
        // A `Diverged` call comes from a node whose metadata log has diverged from the cluster's.
        // That node asks the others in turn, because the controller that it knows comes from the
        // diverged log, and may be the node itself.
        let is_diverged = matches!(call, ControlCall::Diverged(_));
        let call = match call.needs_cause() && journal::is_enabled(&self.proposer.publisher.image())
        {
            true => ControlCall::Caused(Cause::current().on(self.proposer.node_id), Box::new(call)),
            false => call,
        };
        let mut redirect: Option<Target> = None;
        let mut last_error = None;
        // Set when the known controller is unreachable, so that the next attempt asks another node.
        let mut bypass_controller = false;
        for attempt in 0.. {
            if self.proposer.is_stopped() {
                return Err(Error::Stopped);
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                break;
            }
            let known_controller =
                if bypass_controller || is_diverged { None } else { self.proposer.controller() };
            let node = known_controller.or_else(|| self.pick_other_node(attempt));
            let target = redirect.take().or(node.map(|node| Target { node, address: None }));
            let attempt_error = match target {
                None => AttemptError::Unreachable(self.proposer.not_controller()),
                Some(target) => match self.send_once(&target, &call, remaining, repeatable).await {
                    Ok(response) => return Ok(response),
                    Err(attempt_error) => attempt_error,
                },
            };
            bypass_controller =
                matches!(attempt_error, AttemptError::Unreachable(_)) && !bypass_controller;
            match attempt_error {
                AttemptError::Unreachable(error) => last_error = Some(error),
                AttemptError::Retryable(error, leader_hint) => {
                    redirect = leader_hint.filter(|target| self.differs_from_known(target));
                    last_error = Some(error);
                }
                AttemptError::Indeterminate(error) if repeatable => last_error = Some(error),
                AttemptError::Indeterminate(error) | AttemptError::Fatal(error) => {
                    return Err(error);
                }
            }
            tokio::time::sleep(Duration::from_millis(CONTROL_RETRY_MS).min(remaining)).await;
        }
        Err(last_error.unwrap_or_else(|| timeout_error(within)))
    }

    /// Whether the target differs from the controller and address that this node already knows.
    fn differs_from_known(&self, target: &Target) -> bool {
        let address = self.proposer.address(target.node);
        self.proposer.controller() != Some(target.node)
            || (target.address.is_some() && target.address != address)
    }

    /// Asks `node` once to wait until its partition replicas reflect the first `applied_count`
    /// entries of the metadata log. Returns whether they do.
    pub(crate) async fn query_reconciled(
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
        remaining: Duration,
        repeatable: bool,
    ) -> Result<ControlResponse, AttemptError> {
        let call_limit = Duration::from_millis(CONTROL_CALL_MS_MAX);
        // A proposal can't be made again once it was sent, so it gets all of the remaining time.
        let time_limit = if repeatable { remaining.min(call_limit) } else { remaining };
        let response = if target.node == self.proposer.node_id {
            match tokio::time::timeout(time_limit, self.service.respond(call.clone())).await {
                Ok(response) => response,
                Err(_) => return Err(AttemptError::Indeterminate(timeout_error(time_limit))),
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
    ) -> Result<ControlResponse, AttemptError> {
        let unreachable_error = || AttemptError::Unreachable(self.proposer.not_controller());
        let node = target.node;
        let address = target.address.clone().or_else(|| self.proposer.address(node));
        let address = self.contacts.address(raft_id(node), &address.ok_or_else(unreachable_error)?);
        // Connecting is abandoned if another node becomes the leader. That is safe for every call,
        // because nothing has been sent yet.
        let connecting = self.peers.connect(node, &address, time_limit);
        let connected = tokio::select! {
            connected = connecting => connected,
            () = self.wait_for_other_leader(node) => {
                return Err(AttemptError::Retryable(self.proposer.not_controller(), None));
            }
        };
        if let Err(error) = connected {
            self.contacts.note_failed_call(raft_id(node), &address, &error);
            purlin_base::debug!(%node, %error, "the controller can't be reached");
            return Err(unreachable_error());
        }
        let payload = wire::pack(call);
        let response = tokio::select! {
            response = self.peers.control(node, &address, payload, time_limit) => response,
            // A repeatable call is abandoned once another node leads, because a frozen controller
            // would leave it unanswered until its deadline.
            () = self.wait_for_other_leader(node), if repeatable => {
                return Err(AttemptError::Retryable(self.proposer.not_controller(), None));
            }
        };
        match response {
            Ok(reply) => wire::unpack(&reply)
                .map_err(|error| AttemptError::Indeterminate(unknown_outcome_error(&error))),
            Err(error) if error.is_certainly_not_done() => {
                purlin_base::debug!(%node, %error, "the controller can't be reached");
                Err(unreachable_error())
            }
            Err(error) => Err(AttemptError::Indeterminate(unknown_outcome_error(&error))),
        }
    }

    /// Picks a different node for each attempt, in turn. This is needed if this node's address has
    /// changed: no leader can then reach it, so it has to ask the others who the controller is.
    fn pick_other_node(&self, attempt: usize) -> Option<NodeId> {
        let membership = self.proposer.raft.membership();
        let members = membership.nodes().map(|(id, _)| node_id(*id));
        let image = self.proposer.publisher.image();
        let mut candidates: Vec<NodeId> =
            members.chain(image.state().brokers().map(|broker| broker.id)).collect();
        candidates.sort_dyn();
        candidates.dedup();
        candidates.retain(|node| *node != self.proposer.node_id);
        candidates.get(attempt.checked_rem(candidates.len())?).copied()
    }

    /// Waits until a node other than `node` becomes the Raft leader.
    async fn wait_for_other_leader(&self, node: NodeId) {
        let mut roles = self.proposer.raft.role_changes();
        let initial_leader = self.proposer.raft.roles().current_leader;
        loop {
            let leader = self.proposer.raft.roles().current_leader;
            if leader
                .is_some_and(|leader| leader != raft_id(node) && Some(leader) != initial_leader)
            {
                return;
            }
            if roles.changed().await.is_err() {
                return;
            }
        }
    }

    fn classify_failure(&self, node: NodeId, failure: Failure) -> AttemptError {
        let here = self.proposer.node_id;
        match failure {
            Failure::NotController { controller, ref address } => {
                let address = address.clone();
                let redirect = controller.map(|node| Target { node, address });
                AttemptError::Retryable(failure.into_error(here), redirect)
            }
            // This node's own shutdown ends the call. If another node has stopped, the call is
            // retried, because a new controller will be elected.
            Failure::Stopped if self.proposer.is_stopped() => AttemptError::Fatal(Error::Stopped),
            Failure::Stopped => AttemptError::Retryable(failure.into_error(here), None),
            // Another node's `Broken` is reported as an unknown outcome, so that the caller does
            // not conclude that this node has failed.
            Failure::Broken(what) if node != here => {
                AttemptError::Indeterminate(Error::Unknown(what))
            }
            Failure::Overloaded | Failure::TooLarge { .. } | Failure::Broken(_) => {
                AttemptError::Fatal(failure.into_error(here))
            }
            Failure::Timeout(_) | Failure::Unknown(_) => {
                AttemptError::Indeterminate(failure.into_error(here))
            }
        }
    }
}

fn timeout_error(within: Duration) -> Error {
    Error::Timeout(u64::try_from(within.as_millis()).unwrap_or(u64::MAX))
}

fn unknown_outcome_error(error: &purlin_rpc::Error) -> Error {
    Error::Unknown(error.to_string())
}
