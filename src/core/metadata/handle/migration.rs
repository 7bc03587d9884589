//! Migrates an older release's metadata, on this member of the metadata Raft group (decision 013).
//! The module can also ask an older cluster for its metadata version.
//!
//! A member that needs the migration starts paused. Invariant: a paused member votes and
//! replicates, but is no controller and proposes nothing except the migration's entry.

use super::Handle;
use crate::controller::proposer::{HandoverMode, Proposer};
use crate::controller::{ControlCall, ControlResponse, Failure};
use crate::limits::{CONTROL_CALL_MS_MAX, CONTROL_RETRY_MS, METADATA_PROPOSAL_TIMEOUT_MS};
use crate::state::handover::ApprovedTransfers;
use crate::state::{Command, Response, UpdateFeatures, features, migration};
use crate::{Error, Peers, wire};
use openraft::ServerState;
use purlin_base::types::NodeId;
use purlin_base::types::version::MetadataVersion;
use std::fmt;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time limit for one call to another node, and for catching up with the Raft log.
const CALL_TIMEOUT: Duration = Duration::from_millis(CONTROL_CALL_MS_MAX);

/// The longest wait for the snapshot that follows a migration.
const SNAPSHOT_MS_MAX: u64 = 30_000;

/// The part of a [`Handle`] that migrates an older release's metadata.
#[derive(Clone, Copy)]
pub struct Migration<'a> {
    proposer: &'a Proposer,
}

impl fmt::Debug for Migration<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Migration").finish_non_exhaustive()
    }
}

impl Handle {
    /// This member's steps in a migration.
    #[must_use]
    pub fn migration(&self) -> Migration<'_> {
        Migration { proposer: &self.0.proposer }
    }

    /// Returns once a durable snapshot holds everything that is applied now.
    ///
    /// # Errors
    /// [`Error::Timeout`], and [`Error::Failed`] when the group does not work any more.
    pub async fn take_snapshot(&self) -> Result<(), Error> {
        let last = self.image().applied_count().checked_sub(1);
        let snapshot_taken = async {
            // A trigger is ignored while an earlier snapshot is being built.
            while self.status().snapshot_index < last {
                self.trigger_snapshot().await?;
                sleep(Duration::from_millis(CONTROL_RETRY_MS)).await;
            }
            Ok::<(), Error>(())
        };
        let within = Duration::from_millis(SNAPSHOT_MS_MAX);
        timeout(within, snapshot_taken).await.map_err(|_| Error::Timeout(SNAPSHOT_MS_MAX))?
    }
}

impl Migration<'_> {
    /// Whether this member waits for [`Self::resume`] before it acts as the controller.
    #[must_use]
    pub fn is_paused(self) -> bool {
        self.proposer.is_paused()
    }

    /// Lets this member act as the controller whenever it leads.
    pub fn resume(self) {
        self.proposer.resume();
    }

    /// Whether this member leads, and has applied everything that was ever committed.
    pub async fn leads_with_whole_log(self) -> bool {
        let raft = &self.proposer.raft;
        let is_leader = raft.roles().state == ServerState::Leader;
        is_leader && matches!(timeout(CALL_TIMEOUT, raft.catch_up()).await, Ok(Ok(())))
    }

    /// Commits the migration's entry, if the state needs it. Repeating the call is harmless.
    ///
    /// # Errors
    /// See [`Error`]. Only the leader succeeds.
    pub async fn migrate(self) -> Result<(), Error> {
        let Some(entry) = migration::entry(self.proposer.publisher.image().state()) else {
            return Ok(());
        };
        let within = Duration::from_millis(METADATA_PROPOSAL_TIMEOUT_MS);
        let urgency = HandoverMode::Immediate(ApprovedTransfers::default());
        self.proposer.commit(entry, urgency, within).await.map(drop)
    }
}

/// Asks the cluster of a node of release 0.1.4 for its metadata version. `None` if no controller
/// responds.
///
/// That release has no call that returns the version. So this asks the controller to lower the
/// version, and reads the current one from the text of the refusal. A refusal writes nothing.
pub async fn query_version(
    peers: &dyn Peers,
    node: NodeId,
    address: &str,
) -> Option<MetadataVersion> {
    let mut reply = request_lowering(peers, node, address).await?;
    if let ControlResponse::Failed(Failure::NotController {
        controller: Some(controller),
        address: Some(address),
    }) = reply.clone()
    {
        reply = request_lowering(peers, controller, &address).await?;
    }
    let ControlResponse::Proposed { response: Response::UpdateFeatures(results), .. } = reply
    else {
        return None;
    };
    parse_version_from_refusal(&results.into_iter().next()?.err()?.message)
}

/// A request to lower the metadata version to 0, which is sent only for the text of its refusal.
fn lowering_request() -> UpdateFeatures {
    UpdateFeatures { validate_only: true, ..features::finalize(MetadataVersion(0)) }
}

async fn request_lowering(
    peers: &dyn Peers,
    node: NodeId,
    address: &str,
) -> Option<ControlResponse> {
    let call = wire::pack(&ControlCall::Propose(Command::UpdateFeatures(lowering_request())));
    wire::unpack(&peers.control(node, address, call, CALL_TIMEOUT).await.ok()?).ok()
}

/// Parses the current metadata version out of the refusal to lower it.
fn parse_version_from_refusal(refusal: &str) -> Option<MetadataVersion> {
    let level = refusal
        .strip_prefix("metadata version ")?
        .strip_suffix(" is final and cannot be lowered")?;
    level.parse().ok().map(MetadataVersion)
}

#[cfg(test)]
mod tests;
