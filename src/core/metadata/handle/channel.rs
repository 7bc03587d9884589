//! This node's calls to the controller, and the wait until their entries are applied here.
//!
//! A node has diverged if it has applied metadata entries that the rest of the cluster has lost.

use crate::Error;
use crate::controller::{ControlCall, ControlResponse, ControllerClient};
use crate::limits::METADATA_PROPOSALS_MAX;
use crate::raft::Voter;
use crate::state::Response;
use purlin_base::types::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Bounds the calls in flight, and refuses all of them once this node has diverged.
pub(super) struct ControllerChannel {
    client: ControllerClient,
    /// This node's part in the Raft group, which knows whether the node has diverged.
    voter: Arc<Voter>,
    /// Limits the calls to the controller that are in flight.
    calls: Semaphore,
}

impl ControllerChannel {
    pub(super) fn new(client: ControllerClient, voter: Arc<Voter>) -> Self {
        Self { client, voter, calls: Semaphore::new(METADATA_PROPOSALS_MAX) }
    }

    /// Tells the controller that this node has diverged, which is the only call that such a node
    /// may send it. Returns whether the controller accepted it.
    pub(super) async fn send_divergence(&self, within: Duration) -> bool {
        let call = ControlCall::Diverged(self.client.proposer.node_id);
        self.client.send_request(call, within).await.is_ok()
    }

    /// Whether another node confirms in time that its partition replicas reflect the first
    /// `applied_count` metadata entries.
    pub(super) async fn query_reconciled(
        &self,
        node: NodeId,
        applied_count: u64,
        within: Duration,
    ) -> bool {
        let Ok(_permit) = self.calls.try_acquire() else { return false };
        self.client.query_reconciled(node, applied_count, within).await
    }

    /// Makes a call that proposes an entry, and waits until the entry is applied here.
    pub(super) async fn commit(
        &self,
        call: ControlCall,
        within: Duration,
    ) -> Result<Response, Error> {
        let deadline = Instant::now() + within;
        match self.send_request(call, within).await? {
            ControlResponse::Proposed { response, applied_count } => {
                self.wait_applied(applied_count, deadline).await?;
                Ok(response)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    pub(super) async fn send_request(
        &self,
        call: ControlCall,
        within: Duration,
    ) -> Result<ControlResponse, Error> {
        if let Some(reason) = self.voter.divergence() {
            return Err(Error::Failed(reason));
        }
        // Heartbeats need no permit: they come one at a time, and a backlog must not get the node
        // fenced.
        let needs_permit = !matches!(call, ControlCall::Heartbeat(_));
        let permit = needs_permit.then(|| self.calls.try_acquire()).transpose();
        let _permit = permit.map_err(|_| Error::Overloaded)?;
        self.client.send_request(call, within).await
    }

    /// Waits until `applied_count` entries are applied here.
    pub(super) async fn wait_applied(
        &self,
        applied_count: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let began = Instant::now();
        let applied = self.client.proposer.publisher.wait_applied(applied_count);
        tokio::time::timeout_at(deadline, applied).await.map_err(|_| {
            let waited_ms = began.elapsed().as_millis();
            Error::Timeout(u64::try_from(waited_ms).unwrap_or(u64::MAX))
        })
    }
}

pub(super) fn unexpected_response(response: &ControlResponse) -> Error {
    Error::Unknown(format!("unexpected response from the controller: {response:?}"))
}
