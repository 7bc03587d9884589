//! Requests for planned handovers: of partition leaders, of a vote (a node's place among the voters
//! of the metadata quorum), and of the controller's role.
//!
//! The controller validates and commits each move, so a node can only ask for one.

use super::Handle;
use super::channel::ControllerChannel;
use crate::Error;
use crate::controller::Service;
use crate::controller::handover::CALL_WAIT;
use crate::controller::membership::succession::SuccessorCriteria;
use crate::controller::proposer::Proposer;
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use crate::messages::control::{ControlCall, ControlResponse};
use crate::state::events::Cause;
use crate::state::handover::Transfer;
use crate::state::handover::stop::Collection;
use futures::future::BoxFuture;
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome, MoveOutcome, VoteMove};
use purlin_base::types::NodeId;
use purlin_base::types::version::Feature;
use std::fmt;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CONTROL_CALL_TIMEOUT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);

/// The part of a [`Handle`] that requests planned handovers.
#[derive(Clone, Copy)]
pub struct HandoverClient<'a> {
    proposer: &'a Proposer,
    channel: &'a ControllerChannel,
    service: &'a Service,
}

impl fmt::Debug for HandoverClient<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HandoverClient").finish_non_exhaustive()
    }
}

impl Handle {
    /// Planned handovers of partition leaders, votes and the role of controller.
    #[must_use]
    pub fn handover(&self) -> HandoverClient<'_> {
        HandoverClient {
            proposer: &self.0.proposer,
            channel: &self.0.channel,
            service: &self.0.control_service,
        }
    }
}

impl<'a> HandoverClient<'a> {
    /// Has the controller move partitions that this stopping node leads. The metadata shows the
    /// result.
    pub fn pass_on(self, transfers: Vec<Transfer>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) =
                self.channel.commit(ControlCall::PassOn(transfers), CONTROL_CALL_TIMEOUT).await
            {
                purlin_base::debug!(%error, "leaderships were not passed on");
                sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
            }
        })
    }

    /// Waits briefly until `node`, a partition's new leader, has applied `applied_count` metadata
    /// entries to its replicas. Writes that wait for the same node share one call to it.
    pub fn wait_for_successor(self, node: NodeId, applied_count: u64) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let confirmed_count = self.proposer.handovers.reconciled_count_of(node);
            let mut confirmed_count = confirmed_count.lock().await;
            if *confirmed_count < applied_count
                && self.channel.query_reconciled(node, applied_count, CALL_WAIT).await
            {
                *confirmed_count = applied_count;
            }
        })
    }

    /// Has the partition leaders in `collection` pause their writes until this node has their last
    /// records. This is the last step before the node stops. It needs those records because, after
    /// a restart, it may be elected while those leaders are down.
    pub fn collect_last_records(self, collection: Collection) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.proposer.handovers.collect_last_records(collection).await })
    }

    /// Has the controller hand its role to another voter, and waits until that one is elected.
    ///
    /// # Errors
    /// See [`Error`]. An order that names its successor may be repeated after any of them.
    pub async fn move_controller(
        self,
        order: ControllerMove,
        is_dry_run: bool,
    ) -> Result<ControllerOutcome, Error> {
        if order.to.is_some_and(|to| to.0 < 0) {
            return Ok(ControllerOutcome::Failed("a node id is never negative".to_owned()));
        }
        // The metadata version is checked here, because a controller of the previous release could
        // not decode the call.
        let version = self.proposer.publisher.image().state().metadata_version();
        if let Err(message) = version.require(Feature::LeaderTransfer, "moving the controller") {
            return Ok(ControllerOutcome::Failed(message));
        }
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        match self
            .channel
            .send_request(ControlCall::MoveController { order, is_dry_run }, within)
            .await?
        {
            ControlResponse::ControllerMoved(outcome) => Ok(outcome),
            other => Err(Error::Unknown(format!("an unexpected response: {other:?}"))),
        }
    }

    /// Hands over the controller's role before a stop, if this node has it. The other voters would
    /// otherwise have to wait for this node's leader lease to end before they elect a controller.
    pub fn resign(self) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let succession = self.service.succession();
            if self.proposer.leads() {
                // A failure is ignored: the node stops anyway, and the other voters then elect a
                // controller.
                let cause = Cause::rule("the controller was stopped on purpose");
                let transfer = succession.transfer_leadership(SuccessorCriteria::Survivor);
                let _ = timeout(CONTROL_CALL_TIMEOUT, cause.scope(transfer)).await;
            }
        })
    }

    /// Has the controller move a vote, and waits until that is committed.
    ///
    /// # Errors
    /// See [`Error`]. The call may be repeated after any of them.
    pub async fn move_vote(self, order: VoteMove, is_dry_run: bool) -> Result<MoveOutcome, Error> {
        if order.from.0 < 0 || order.to.0 < 0 {
            return Ok(MoveOutcome::Refused("a node id is never negative".to_owned()));
        }
        // The metadata version is checked here, because an older controller could not decode the
        // call.
        let version = self.proposer.publisher.image().state().metadata_version();
        if let Err(message) = version.require(Feature::StoredVoters, "moving a vote") {
            return Ok(MoveOutcome::Refused(message));
        }
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        match self.channel.send_request(ControlCall::MoveVote { order, is_dry_run }, within).await?
        {
            ControlResponse::VoteMoved(outcome) => Ok(outcome),
            other => Err(Error::Unknown(format!("an unexpected response: {other:?}"))),
        }
    }
}
