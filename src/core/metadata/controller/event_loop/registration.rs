//! Carries out what `ownership::Registrations` decides about a broker's request to register.
//!
//! The holder is the process that is currently registered under the requested node id. It serves on
//! a lease, which its heartbeats renew.
//!
//! A *probe* asks the holder's address which process answers there. A *job* is a proposal, probe or
//! pause that runs in the background, and whose result returns to the controller's event loop.

use super::{JobResult, Registered, Reply, TermState};
use crate::Error;
use crate::controller::proposer::Proposer;
use crate::limits::CONTROLLER_QUEUE_MAX;
use crate::ownership::{Decision, Holder, Presence, Probe, Process};
use crate::state::{Broker, Command, Refusal, RefusalKind, RegisterBroker, Response};
use purlin_base::types::NodeId;
use purlin_rpc::ProbeResponse;
use std::sync::Arc;
use std::time::Duration;

/// The pause before a registration that has to wait is decided again.
const PAUSE: Duration = Duration::from_millis(50);

/// How long the controller waits for a registration's commit. It is long because the entry may
/// still commit after its caller has given up, and the id's holder must get no new lease while that
/// is possible.
const COMMIT_MAX: Duration = Duration::from_secs(600);

/// A request to register that has no response yet.
pub(super) struct PendingRegistration {
    command: RegisterBroker,
    reply: Reply<Registered>,
}

impl TermState {
    /// Registers a broker, unless another process with its id is still running.
    pub(super) fn register(&mut self, command: RegisterBroker, reply: Reply<Registered>) {
        if self.jobs.len() >= CONTROLLER_QUEUE_MAX {
            drop(reply.send(Err(Error::Overloaded)));
            return;
        }
        self.decide(Box::new(PendingRegistration { command, reply }), None);
    }

    /// Admits, refuses or postpones the request. `probe` is the result of probing the holder's
    /// address, if that has just been done.
    pub(super) fn decide(&mut self, request: Box<PendingRegistration>, probe: Option<Probe>) {
        let node = request.command.node_id;
        let applicant = Process { node, incarnation: request.command.incarnation };
        let image = Arc::clone(&self.image);
        let broker = image.broker(node);
        let holder = broker.map(|broker| Holder {
            incarnation: broker.incarnation,
            has_session: self.has_session(node),
        });
        let registered = || broker.expect("invariant: only a holder is probed, or refuses others");
        match self.registrations.decide(applicant, holder, probe) {
            Decision::Admit => {
                let proposer = Arc::clone(&self.proposer);
                let PendingRegistration { command, reply } = *request;
                self.jobs.push(Box::pin(async move {
                    drop(reply.send(write_registration(&proposer, command).await));
                    JobResult::Registered(node)
                }));
            }
            Decision::Probe => self.probe_holder(registered(), request),
            // The request is dropped once its caller has given up, which is the only limit on the
            // wait.
            Decision::Wait if request.reply.is_closed() => {}
            Decision::Wait => self.jobs.push(Box::pin(async move {
                tokio::time::sleep(PAUSE).await;
                JobResult::Undecided(request, None)
            })),
            Decision::Refuse => {
                let refusal = duplicate_broker_refusal(node, &registered().rpc);
                drop(request.reply.send(Ok((Err(refusal), image.applied_count()))));
            }
        }
    }

    /// Whether the broker's heartbeat session has not yet expired. The result is always false in
    /// two cases: the controller has no transport to other nodes, and so keeps no sessions; or the
    /// cluster has only one broker, whose earlier process has no lease that could matter.
    fn has_session(&self, node: NodeId) -> bool {
        let ages = self.liveness.ages_ms(self.now_ms());
        self.peers.disconnections().is_some()
            && self.image.brokers().nth(1).is_some()
            && ages.iter().any(|(id, age_ms)| *id == node && *age_ms < self.session_ms)
    }

    fn probe_holder(&mut self, broker: &Broker, request: Box<PendingRegistration>) {
        let probing = self.probe_address(broker);
        let registered = (self.proposer.cluster_id, broker.id);
        let holder = broker.incarnation;
        self.jobs.push(Box::pin(async move {
            let found = match probing.await {
                ProbeResponse::Responds(found)
                    if (found.cluster_id, found.node_id) == registered =>
                {
                    Presence::Responds(found.incarnation)
                }
                ProbeResponse::Responds(_) | ProbeResponse::Refused => Presence::Absent,
                ProbeResponse::Unknown => Presence::Unknown,
            };
            JobResult::Undecided(request, Some(Probe { holder, found }))
        }));
    }
}

fn duplicate_broker_refusal(node_id: NodeId, rpc: &str) -> Refusal {
    Refusal::new(
        RefusalKind::DuplicateBroker,
        format!(
            "another process serves as node {node_id} at {rpc}; stop it first, or give this one a \
             data directory and an id of its own (purlin node join)"
        ),
    )
}

async fn write_registration(
    proposer: &Proposer,
    command: RegisterBroker,
) -> Result<Registered, Error> {
    let written = proposer.write(Command::RegisterBroker(command), COMMIT_MAX).await?;
    match written.response {
        // The applied count is 0, so that the broker does not wait to apply this entry: its binary
        // is too old to apply the log.
        Response::RegisterBroker(Err(refusal))
            if refusal.kind == RefusalKind::UnsupportedVersion =>
        {
            Ok((Err(refusal), 0))
        }
        Response::RegisterBroker(outcome) => Ok((outcome, written.applied_count)),
        other => unreachable!("invariant: RegisterBroker is answered in kind, not {other:?}"),
    }
}
