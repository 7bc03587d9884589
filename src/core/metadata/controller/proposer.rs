//! Appends commands to the Raft log while this node leads, and waits until they are applied.
//!
//! An error says "not applied" only when that is certain. An entry that was truncated from this
//! log, or replaced by a snapshot, has an unknown outcome: another member may still hold it, and
//! commit it.
//!
//! Before a planned change of partition leaders, the old leaders drain: they pause writes until
//! their successors have caught up.

use super::handover::Handovers;
use crate::journal::Journal;
use crate::limits::{METADATA_PROPOSALS_MAX, METADATA_QUORUM_CHECK_MS};
use crate::publisher::Publisher;
use crate::raft::{self, LogView};
use crate::state::handover::ApprovedTransfers;
use crate::state::proposal::Proposal;
use crate::state::{Response, codec};
use crate::{Error, MetadataOptions};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{LinearizerOption, ServerState};
use purlin_base::types::{ClusterId, NodeId};
use purlin_rpc::limits::METADATA_ENTRY_BYTES_MAX;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};

/// The result of a proposal that was committed and applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProposalResult {
    pub(crate) response: Response,
    /// The number of applied entries up to and including this one.
    pub(crate) applied_count: u64,
}

/// Whether a proposal waits for the leaders that it replaces.
#[derive(Debug)]
pub(crate) enum HandoverMode {
    /// The proposal first waits for the partition leaders that it replaces to drain.
    Planned,
    /// The proposal does not wait. It replaces a running partition leader only if that leader has
    /// drained already.
    Immediate(ApprovedTransfers),
}

/// This node's Raft member, with the checks that every proposal passes.
pub(crate) struct Proposer {
    pub(crate) cluster_id: ClusterId,
    pub(crate) node_id: NodeId,
    pub(crate) raft: raft::Raft,
    /// A view of this node's Raft log, which also tells whether its writes are stalled.
    pub(crate) log: LogView,
    /// Holds the image of the applied metadata.
    pub(crate) publisher: Arc<Publisher>,
    /// Drains the partition leaders that a proposal replaces.
    pub(crate) handovers: Handovers,
    /// Attributes each proposal, and queues this node's other events.
    pub(crate) journal: Arc<Journal>,
    /// How long a leader may go without a quorum's responses before it stops acting as one.
    quorum_silence_ms_max: u64,
    /// Held while a change of the quorum's members is decided and made.
    pub(crate) membership_lock: Mutex<()>,
    /// Limits the proposals that are pending at once.
    proposal_permits: Semaphore,
    /// Set by `stop`, after which every proposal fails.
    stopped: AtomicBool,
    /// Set while the node migrates an older release's metadata. It then does not count as leading,
    /// so no duty of the controller runs.
    is_paused: AtomicBool,
}

impl fmt::Debug for Proposer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proposer").field("node_id", &self.node_id).finish_non_exhaustive()
    }
}

/// Refuses a command that no entry can hold.
pub(crate) fn check_size(command: &impl serde::Serialize) -> Result<(), Error> {
    let bytes = codec::encoded_bytes(command);
    if bytes > METADATA_ENTRY_BYTES_MAX {
        return Err(Error::TooLarge { bytes, bytes_max: METADATA_ENTRY_BYTES_MAX });
    }
    Ok(())
}

impl Proposer {
    pub(crate) fn new(
        options: &MetadataOptions,
        raft: raft::Raft,
        log: LogView,
        publisher: Arc<Publisher>,
        quorum_silence_ms_max: u64,
    ) -> Self {
        let proposal_permits = Semaphore::new(METADATA_PROPOSALS_MAX);
        let stopped = AtomicBool::new(false);
        let node_id = options.node_id;
        let journal = Journal::new(node_id, Arc::clone(&options.clock), Arc::clone(&publisher));
        Self {
            cluster_id: options.cluster_id,
            node_id,
            raft,
            log,
            handovers: Handovers::new(node_id, Arc::clone(&publisher), Arc::clone(&options.peers)),
            journal: Arc::new(journal),
            publisher,
            quorum_silence_ms_max,
            membership_lock: Mutex::default(),
            proposal_permits,
            stopped,
            is_paused: AtomicBool::new(false),
        }
    }

    /// Returns the proposer in the paused state, in which it does not lead until [`Self::resume`].
    pub(crate) fn paused(self) -> Self {
        Self { is_paused: AtomicBool::new(true), ..self }
    }

    pub(crate) fn resume(&self) {
        self.is_paused.store(false, Ordering::Release);
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::Acquire)
    }

    /// Makes every later proposal fail.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Who leads the group, as far as this node knows.
    pub(crate) fn controller(&self) -> Option<NodeId> {
        let leader = self.raft.roles().current_leader.map(raft::node_id);
        leader.filter(|leader| *leader != self.node_id || self.leads())
    }

    /// Whether this node leads the group, as far as it knows. openraft stays the leader when it
    /// hears no quorum or cannot write, although the others then elect another, so both are checked
    /// here.
    pub(crate) fn leads(&self) -> bool {
        let roles = self.raft.roles();
        let is_sole_voter = || roles.membership_config.membership().voter_ids().count() < 2;
        roles.state == ServerState::Leader
            && !self.is_paused()
            && (is_sole_voter() || (self.has_quorum_contact() && !self.log.is_stalled()))
    }

    /// Whether a majority responded to this leader lately, or it was elected too recently for any
    /// response.
    fn has_quorum_contact(&self) -> bool {
        let silence_max = Duration::from_millis(self.quorum_silence_ms_max);
        self.raft.time_since_quorum_ack().is_none_or(|silence| silence <= silence_max)
    }

    /// Confirms with a majority that this node led the group at most `age_max` ago. Callers share
    /// rounds of Raft heartbeats, so the number of rounds does not grow with the cluster.
    ///
    /// # Errors
    /// [`Error::NotController`] when it does not lead, or when no majority responds in time.
    pub(crate) async fn confirm_leadership(
        &self,
        age_max: Duration,
        within: Duration,
    ) -> Result<(), Error> {
        let recent = LinearizerOption::new(Some(age_max), true).with_wait_timeout(within);
        match tokio::time::timeout(within, self.raft.get_read_linearizer(recent)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Error::NotController { here: self.node_id, controller: None }),
        }
    }

    /// Where a node is reached, as far as this one knows.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        let membership = self.raft.membership();
        let member = membership.get_node(&raft::raft_id(node)).map(|peer| peer.rpc.clone());
        let image = self.publisher.image();
        member.or_else(|| image.broker(node).map(|broker| broker.rpc.clone()))
    }

    /// The error of a call that only the controller can serve.
    pub(crate) fn not_controller(&self) -> Error {
        let local_id = Some(self.node_id);
        let controller = self.controller().filter(|controller| Some(*controller) != local_id);
        Error::NotController { here: self.node_id, controller }
    }

    /// Commits and applies a command, if this node leads the group. Leaders that it replaces drain
    /// first, and the timeout `within` starts once they have.
    pub(crate) fn write(
        &self,
        command: impl Into<Proposal>,
        within: Duration,
    ) -> impl Future<Output = Result<ProposalResult, Error>> {
        self.commit(command.into(), HandoverMode::Planned, within)
    }

    /// As [`Self::write`], for a caller that decides by itself whether leaders drain.
    pub(crate) async fn commit(
        &self,
        command: Proposal,
        handover_mode: HandoverMode,
        within: Duration,
    ) -> Result<ProposalResult, Error> {
        if let Some(feature) = command.feature() {
            let version = self.publisher.image().state().metadata_version();
            version.require(feature, "this change").map_err(Error::Failed)?;
        }
        if self.is_stopped() {
            return Err(Error::Stopped);
        }
        check_size(&command)?;
        let _permit = self.proposal_permits.try_acquire().map_err(|_| Error::Overloaded)?;
        let (approved_transfers, _commit_lock) = match handover_mode {
            HandoverMode::Planned => Box::pin(self.handovers.prepare(self, &command)).await.unzip(),
            HandoverMode::Immediate(approved_transfers) => (Some(approved_transfers), None),
        };
        let command = command.with_approved_transfers(
            self.publisher.image().state(),
            approved_transfers.unwrap_or_default(),
        );
        let command = self.journal.attribute(command);
        check_size(&command)?;
        let is_replaced = || self.log.is_stalled() && !self.leads();
        if is_replaced() {
            return Err(self.not_controller());
        }
        let replaced = async {
            while !is_replaced() {
                tokio::time::sleep(Duration::from_millis(METADATA_QUORUM_CHECK_MS)).await;
            }
        };
        let write = async {
            self.raft.await_first_quorum().await;
            self.raft.client_write(command).await
        };
        let outcome = tokio::select! {
            outcome = tokio::time::timeout(within, write) => outcome,
            () = replaced => return Err(Error::Unknown("its disk is full or hung".to_owned())),
        };
        match outcome {
            Err(_) => Err(Error::Timeout(u64::try_from(within.as_millis()).unwrap_or(u64::MAX))),
            Ok(Ok(written)) => {
                let applied_count = written.log_id.index + 1;
                Ok(ProposalResult { response: written.data, applied_count })
            }
            Ok(Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)))) => {
                let what = "this node lost the group's leadership before it was committed";
                Err(Error::Unknown(what.to_owned()))
            }
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
                let controller = forward.leader_id.map(raft::node_id);
                Err(Error::NotController { here: self.node_id, controller })
            }
            Ok(Err(RaftError::APIError(error))) => Err(Error::Failed(error.to_string())),
            Ok(Err(RaftError::Fatal(_))) if self.is_stopped() => Err(Error::Stopped),
            Ok(Err(RaftError::Fatal(error))) => Err(Error::Failed(error.to_string())),
        }
    }
}
