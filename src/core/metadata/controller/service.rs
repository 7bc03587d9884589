//! The server side of control calls, the requests between nodes about metadata. It routes each call
//! to the part of the controller that handles it.
//!
//! A node that does not lead refuses the controller's calls, and names the controller if it can.

use super::super::controller::proposer::Proposer;
use super::super::messages::consensus::History;
use super::super::peers::Peers;
use super::super::raft::{Contacts, Voter, node_id};
use super::super::session_lease::confirmation_age_ms_max;
use super::super::state::handover::preparation::{HandoverRequest, Readiness};
use super::super::state::proposal::Extension;
use super::super::state::{AdmitNode, Command, ElectionKind, RegisterBroker, Response};
use super::super::{Cause, ControllerOptions, Error};
use super::event_loop::{EventLoop, Message, Reply};
use super::handover::{self, Handovers};
use super::membership::succession::Succession;
use super::membership::vote_move;
use super::quorum;
use super::rebalancer::Rebalancer;
use super::recovery::RecoveryElector;
use super::validator::Validator;
use crate::limits::{
    CLOCK_DIFFERENCE_MS_MAX, CONTROL_CALL_MS_MAX, CONTROLLER_QUEUE_MAX,
    METADATA_PROPOSAL_TIMEOUT_MS,
};
use crate::messages::control::{
    Admission, Admitted, BrokerHeartbeatResponse, ControlCall, ControlResponse, Failure, Heartbeat,
};
use purlin_base::env::clock::Clock;
use purlin_base::env::spawn;
use purlin_base::types::{IncarnationId, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Responds to control calls on this node.
#[derive(Debug)]
pub(crate) struct Service {
    /// This node's Raft member, through which entries are proposed.
    proposer: Arc<Proposer>,
    /// The Raft member's state that its RPC service and background tasks share.
    voter: Arc<Voter>,
    /// What is known of the other members from their calls and responses.
    contacts: Arc<Contacts>,
    clock: Arc<dyn Clock>,
    /// The queue of the controller's task, which handles registrations and heartbeats.
    event_loop: mpsc::Sender<Message>,
    /// The controller tells a broker that it is not fenced only if a majority has confirmed its
    /// leadership within this time.
    confirmation_age_max: Duration,
    /// Validates commands one at a time, so that each sees the effect of those before it.
    validator: Arc<Validator>,
    /// Elects leaders from the replicas' reports on their logs, and serves unclean elections.
    elector: Arc<RecoveryElector>,
    /// Moves replicas to even out the nodes.
    pub(crate) rebalancer: Arc<Rebalancer>,
}

impl Service {
    /// Starts the controller's task, which acts while this node leads the group and ends with
    /// openraft.
    pub(crate) fn start(
        proposer: Arc<Proposer>,
        voter: Arc<Voter>,
        contacts: Arc<Contacts>,
        clock: Arc<dyn Clock>,
        peers: Arc<dyn Peers>,
        options: ControllerOptions,
    ) -> Self {
        let (event_loop, messages) = mpsc::channel(CONTROLLER_QUEUE_MAX);
        let elector =
            RecoveryElector::start(Arc::clone(&proposer), Arc::clone(&peers), Arc::clone(&clock));
        let rebalancer =
            Rebalancer::new(Arc::clone(&proposer), Arc::clone(&peers), Arc::clone(&contacts));
        let succession = Succession::new(Arc::clone(&proposer), Arc::clone(&voter), options.voters);
        let validator = Arc::new(Validator::new(options.voters, succession));
        let task = EventLoop {
            proposer: Arc::clone(&proposer),
            rebalancer: Arc::clone(&rebalancer),
            validator: Arc::clone(&validator),
            contacts: Arc::clone(&contacts),
            peers,
            options,
            messages,
            has_been_controller: false,
        };
        spawn::spawn("controller", task.run());
        let confirmation_age_max =
            Duration::from_millis(confirmation_age_ms_max(options.session_timeout_ms));
        Self {
            proposer,
            voter,
            contacts,
            clock,
            event_loop,
            confirmation_age_max,
            validator,
            elector,
            rebalancer,
        }
    }

    /// The part that drains a partition's leader before a planned change of leader.
    fn handovers(&self) -> &Handovers {
        &self.proposer.handovers
    }

    /// The part that moves the controller's role away from this node.
    pub(crate) fn succession(&self) -> &Succession {
        &self.validator.succession
    }

    /// Reports that a broker's connections were closed or reset, so that the controller probes it.
    pub(crate) fn suspect(&self, node_id: NodeId, incarnation: IncarnationId) {
        // If the queue is full, the hint is dropped, and the session's expiry fences the broker.
        let _ = self.event_loop.try_send(Message::Suspected(node_id, incarnation));
    }

    /// Responds to a call. Most calls fail unless this node is the controller.
    pub(crate) async fn respond(&self, call: ControlCall) -> ControlResponse {
        let (cause, call) = match call {
            ControlCall::Caused(cause, call) => (cause, *call),
            call => (Cause::default(), call),
        };
        let mut failure = match cause.scope(self.dispatch(call)).await {
            Ok(response) => return response,
            Err(error) => Failure::of(&error),
        };
        // The caller may not know the controller's current address.
        if let Failure::NotController { controller: Some(controller), address } = &mut failure {
            *address = self.proposer.address(*controller);
        }
        ControlResponse::Failed(failure)
    }

    async fn dispatch(&self, call: ControlCall) -> Result<ControlResponse, Error> {
        match call {
            ControlCall::Propose(command) => {
                let written = match command {
                    Command::ElectLeaders(elect) if elect.kind == ElectionKind::Unclean => {
                        self.elector.force(elect).await?
                    }
                    Command::ElectLeaders(elect) => {
                        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
                        handover::elect_preferred(&self.proposer, elect, within).await?
                    }
                    command => {
                        self.validator.propose(&self.proposer, command, self.clock.now()).await?
                    }
                };
                let response = written.response;
                let applied_count = written.applied_count;
                Ok(ControlResponse::Proposed { response, applied_count })
            }
            ControlCall::SetNamedConfigs(updates) => {
                self.write(Extension::SetNamedConfigs(updates)).await
            }
            ControlCall::PassOn(_)
            | ControlCall::MoveVote { .. }
            | ControlCall::MoveController { .. }
                if !self.proposer.leads() =>
            {
                Err(self.proposer.not_controller())
            }
            ControlCall::Digest if !self.proposer.leads() => Err(self.proposer.not_controller()),
            ControlCall::Digest => {
                let image = self.proposer.publisher.image();
                let applied_count = image.applied_count();
                let digest = image.digest().await?;
                Ok(ControlResponse::Digest { applied_count, digest })
            }
            ControlCall::ReportLogs(reports) => {
                self.elector.report(reports).map(|()| ControlResponse::LogsReported)
            }
            // Leadership is checked before the change is validated. A follower may still have an
            // older metadata version, and would then report an unsupported feature instead of
            // naming the controller.
            ControlCall::Rebalance(_) if !self.proposer.leads() => {
                Err(self.proposer.not_controller())
            }
            ControlCall::Rebalance(change) => {
                let written = self.rebalancer.propose(change).await?;
                let response = written.response;
                let applied_count = written.applied_count;
                Ok(ControlResponse::Proposed { response, applied_count })
            }
            ControlCall::ReplicaSizes => {
                Ok(ControlResponse::ReplicaSizes(self.rebalancer.local_sizes().await))
            }
            ControlCall::HighWatermarks(partitions) => Ok(ControlResponse::HighWatermarks(
                self.rebalancer.local_high_watermarks(partitions).await,
            )),
            // `Approach`, `Collect`, `HandOver` and `PassOn` are steps of a planned change of a
            // partition's leader. `ControlCall` describes each.
            ControlCall::Approach { applied_count, transfers } => {
                let serving =
                    self.handovers().serve(applied_count, HandoverRequest::Approach, &transfers);
                Ok(ControlResponse::Approaching(serving.await))
            }
            ControlCall::Collect { applied_count, registration, transfers } => {
                let request = HandoverRequest::Collect(registration);
                let serving = self.handovers().serve(applied_count, request, &transfers);
                Ok(ControlResponse::Approaching(serving.await))
            }
            ControlCall::HandOver { applied_count, mut transfers } => {
                let serving =
                    self.handovers().serve(applied_count, HandoverRequest::Drain, &transfers);
                let mut responses = serving.await.into_iter();
                transfers.retain(|_| responses.next() != Some(Readiness::Ready));
                Ok(ControlResponse::HandingOver(transfers))
            }
            ControlCall::PassOn(transfers) => {
                let written = handover::pass_on(&self.proposer, &transfers).await?;
                let applied_count = written.applied_count;
                Ok(ControlResponse::Proposed { response: written.response, applied_count })
            }
            ControlCall::Stopping(node, epoch) => {
                self.handovers().note_stop(node, epoch).await;
                Ok(ControlResponse::StopNoted)
            }
            ControlCall::History(applied) => {
                Ok(ControlResponse::History(History::of(&self.voter, applied).await))
            }
            ControlCall::Quorum => {
                let quorum = quorum::describe(&self.proposer, &self.contacts, self.clock.now());
                quorum.map(ControlResponse::Quorum).ok_or_else(|| self.proposer.not_controller())
            }
            ControlCall::MoveVote { order, is_dry_run } => {
                let serving =
                    vote_move::serve(&self.proposer, self.succession(), order, is_dry_run);
                Box::pin(serving).await.map(ControlResponse::VoteMoved)
            }
            ControlCall::MoveController { order, is_dry_run } => {
                let serving = self.succession().serve(order, is_dry_run);
                Box::pin(serving).await.map(ControlResponse::ControllerMoved)
            }
            // The controller announces that it gives up its role.
            ControlCall::Release(release) => {
                self.proposer.journal.note_release(node_id(release.leader.leader_id.node_id));
                self.voter.note_release(release);
                Ok(ControlResponse::ReleaseNoted)
            }
            ControlCall::Heartbeat(heartbeat) => {
                self.heartbeat(heartbeat).await.map(ControlResponse::Heartbeat)
            }
            ControlCall::Register(command) => {
                self.warn_if_clocks_differ(&command);
                let message_for = |reply| Message::Register(Box::new(command), reply);
                let (outcome, applied_count) = self.call_event_loop(message_for).await?;
                Ok(ControlResponse::Registered { outcome, applied_count })
            }
            ControlCall::Admit(admission) => self.admit(admission).await,
            // The response waits until this node's replicas reflect the first `applied_count`
            // metadata entries.
            ControlCall::TakenUp { applied_count } => {
                let reconciled = self.proposer.publisher.wait_reconciled(applied_count);
                let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
                let waited = tokio::time::timeout(within, reconciled).await;
                waited.map_err(|_| Error::Timeout(CONTROL_CALL_MS_MAX))?;
                Ok(ControlResponse::TakenUp)
            }
            // The other calls each carry an `Extension`, a command that was added after metadata
            // version 1. These need no validation here.
            call => match call.into_extension().filter(|_| self.proposer.leads()) {
                Some(entry) => self.write(entry).await,
                None => Err(self.proposer.not_controller()),
            },
        }
    }

    async fn heartbeat(&self, heartbeat: Heartbeat) -> Result<BrokerHeartbeatResponse, Error> {
        // The leadership check below is skipped for this node's own heartbeats, because
        // `Handle::heartbeat` makes it.
        let is_remote = heartbeat.node_id != self.proposer.node_id;
        let leaving = heartbeat.wants_shutdown;
        let response = self.call_event_loop(|reply| Message::Heartbeat(heartbeat, reply)).await?;
        // Before it answers "not fenced", the controller confirms with a majority that it still
        // leads. If it is cut off from the majority, a new controller may have fenced this broker,
        // which would go on serving as if it were not fenced. A stopping broker that has handed
        // over its partitions needs no such check.
        if let BrokerHeartbeatResponse::Known { fenced: false, may_stop } = response
            && is_remote
            && !(leaving && may_stop)
        {
            let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
            self.proposer.confirm_leadership(self.confirmation_age_max, within).await?;
        }
        Ok(response)
    }

    async fn write(&self, entry: Extension) -> Result<ControlResponse, Error> {
        let written =
            self.proposer.write(entry, Duration::from_millis(CONTROL_CALL_MS_MAX)).await?;
        let response = written.response;
        let applied_count = written.applied_count;
        Ok(ControlResponse::Proposed { response, applied_count })
    }

    fn warn_if_clocks_differ(&self, command: &RegisterBroker) {
        let ahead_ms = command.now.0.saturating_sub(self.clock.now().0);
        if ahead_ms.saturating_abs() > CLOCK_DIFFERENCE_MS_MAX {
            purlin_base::warn!(
                node = %command.node_id, ahead_ms,
                "the clock of a node differs from this one's; set the clocks, for instance with NTP"
            );
        }
    }

    async fn call_event_loop<T>(
        &self,
        message_for: impl FnOnce(Reply<T>) -> Message,
    ) -> Result<T, Error> {
        if self.proposer.is_stopped() {
            return Err(Error::Stopped);
        }
        if !self.proposer.leads() {
            return Err(self.proposer.not_controller());
        }
        let (reply, response) = oneshot::channel();
        self.event_loop.try_send(message_for(reply)).map_err(|_| Error::Overloaded)?;
        let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
        match tokio::time::timeout(within, response).await {
            Ok(Ok(response)) => response,
            // The term ended before the controller's task responded.
            Ok(Err(_)) => Err(Error::Unknown("the controller changed".to_owned())),
            Err(_) => Err(Error::Timeout(CONTROL_CALL_MS_MAX)),
        }
    }

    /// Gives a joining node its id, by committing an `AdmitNode` entry.
    async fn admit(&self, admission: Admission) -> Result<ControlResponse, Error> {
        let Admission { directory, wanted, rpc } = admission;
        let now = self.clock.now();
        let command = Command::AdmitNode(AdmitNode { directory, wanted, rpc, now });
        let within = Duration::from_millis(CONTROL_CALL_MS_MAX);
        let written = self.proposer.write(command, within).await?;
        let cluster_id = self.proposer.cluster_id;
        match written.response {
            Response::AdmitNode(outcome) => Ok(ControlResponse::Admitted(
                outcome.map(|node_id| Admitted { node_id, cluster_id }),
            )),
            other => unreachable!("invariant: AdmitNode is answered in kind, not {other:?}"),
        }
    }
}
