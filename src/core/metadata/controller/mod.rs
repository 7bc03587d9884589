//! The controller: what the leader of the Raft group does besides committing entries.
//!
//! `messages` are the calls; `ControllerClient` makes them from any node, `Service` answers them on the
//! one that leads, and behind it `shell` is the task that acts: sessions and fencing,
//! registrations, preferred leaders. `membership` decides who belongs to the Raft group, who
//! votes and who leads next; `quorum` describes it. `rebalancer` moves replicas to even out the
//! nodes. `handover` drains leaders before a planned change.
//!
//! Invariants: all that the controller decides is a proposal, so one that was deposed without
//! knowing it decides nothing; what it keeps in memory (sessions, contacts) may be lost with it.

mod client;
mod handover;
mod links;
pub(super) mod membership;
mod messages;
mod quorum;
mod rebalancer;
mod recovery;
mod roll_call;
mod service;
mod shell;
mod validator;

pub use messages::{
    Admission, Admitted, BrokerHeartbeatResponse, Heartbeat, Quorum, Replica as QuorumReplica,
};

pub use rebalancer::LocalNode;

pub(super) use client::ControllerClient;
pub(super) use handover::Handovers;
pub(super) use messages::{ControlCall, ControlResponse, Failure};
pub(super) use service::Service;

use super::state::Refusal;
use super::{Error, wire};
use purlin_base::types::NodeId;
use purlin_rpc::Payload;

/// The control call by which a node that is not in the cluster yet asks to be let in, for any
/// member's `serve_control`.
#[must_use]
pub fn admission_call(admission: &Admission) -> Payload {
    wire::pack(&ControlCall::Admit(admission.clone()))
}

/// What was answered to [`admission_call`].
///
/// # Errors
/// See [`Error`]; the inner result is the cluster's refusal, with the way out.
pub fn admission_response(response: &Payload) -> Result<Result<Admitted, Refusal>, Error> {
    match wire::unpack(response) {
        Ok(ControlResponse::Admitted(outcome)) => Ok(outcome),
        Ok(ControlResponse::Failed(failure)) => Err(failure.into_error(NodeId::NONE)),
        Ok(other) => Err(Error::Unknown(format!("an unexpected response: {other:?}"))),
        Err(error) => Err(Error::Unknown(error.to_string())),
    }
}
