//! The controller: what the leader of the Raft group does besides replicating entries.
//!
//! ```text
//!  ControllerClient (any node)
//!         | ControlCall
//!         v
//!      Service --+--> event loop: sessions, registration ------+
//!                +--> validator: topics, configs, removals ----+--> Proposer --> Raft log
//!                +--> recovery: leaderless partitions ---------+       |
//!                +--> rebalancer: replica moves ---------------+       +--> handover drains the
//!                +--> membership: voters, the next controller               old leaders first
//! ```
//!
//! Every decision is a Raft proposal, so a controller that was deposed without knowing it changes
//! nothing. Whatever it keeps in memory, such as sessions, may be lost in a failover.

mod client;
mod event_loop;
mod fencing_reasons;
pub(crate) mod handover;
mod links;
pub(super) mod membership;
pub(crate) mod proposer;
mod quorum;
mod rebalancer;
mod recovery;
mod service;
mod unconfirmed_brokers;
mod validator;

pub use crate::messages::control::{
    Admission, Admitted, BrokerHeartbeatResponse, Heartbeat, Quorum, Replica as QuorumReplica,
};

pub use rebalancer::LocalNode;

pub(super) use crate::messages::control::{ControlCall, ControlResponse, Failure};
pub(super) use client::ControllerClient;
pub(super) use rebalancer::Rebalancer;
pub(super) use service::Service;

use super::state::Refusal;
use super::{Error, wire};
use purlin_base::types::NodeId;
use purlin_rpc::Payload;

/// Encodes the call with which a node that has no id yet asks any member to admit it.
#[must_use]
pub fn admission_call(admission: &Admission) -> Payload {
    wire::pack(&ControlCall::Admit(admission.clone()))
}

/// Decodes the response to [`admission_call`].
///
/// # Errors
/// See [`Error`]; the inner result is the cluster's refusal, which names a remedy.
pub fn admission_response(response: &Payload) -> Result<Result<Admitted, Refusal>, Error> {
    match wire::unpack(response) {
        Ok(ControlResponse::Admitted(outcome)) => Ok(outcome),
        Ok(ControlResponse::Failed(failure)) => Err(failure.into_error(NodeId::NONE)),
        Ok(other) => Err(Error::Unknown(format!("an unexpected response: {other:?}"))),
        Err(error) => Err(Error::Unknown(error.to_string())),
    }
}
