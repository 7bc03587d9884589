//! The metadata of a stopped node as the source of a forced recovery.
//!
//! In a forced recovery, a majority of the voters is lost for good. One remaining node, the
//! survivor, becomes the only voter and continues from the metadata that it has.

use super::super::peers::{Peers, RaftCall};
use super::super::state::{Delta, State};
use super::super::wire;
use super::inspect::Inspection;
use super::salvage::Salvage;
use super::store::{self, AppliedState, Owner};
use super::{Error, machine, poll, rules};
use crate::limits::recovery::FORCED_CALL_MS_MAX;
use crate::messages::consensus::VoteResponse;
use crate::messages::types::{LogId, Members, Membership, Peer, Vote, node_id, raft_id};
use openraft::LogIdOptionExt as _;
use purlin_base::env::disk::Disk;
use purlin_base::ordered::{CollectTree as _, Tree};
use purlin_base::types::{ClusterId, NodeId};
use purlin_storage::checkpoint::MetaProperties;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How many Raft indexes a forced recovery skips. Broker epochs are Raft indexes, and the lost
/// majority may have used later ones than the survivor knows. The gap keeps new epochs above those.
const FORCED_INDEX_GAP: u64 = 1 << 24;

/// The metadata that was read from the files of the surviving node.
#[derive(Debug)]
pub struct Survivor {
    node: NodeId,
    /// The metadata after applying every entry that was found, committed or not.
    applied: AppliedState,
    /// The term of the node's stored vote.
    term: u64,
    /// Evidence that some of its metadata is corrupt or missing.
    pub faults: Vec<String>,
}

/// How a running node's metadata compares with the survivor's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogComparison {
    Newer,
    NotNewer,
    /// It has a storage fault, and does not vote.
    Abstains,
}

impl Survivor {
    /// Reads the files and changes none. Entries that are not known to be committed count too: the
    /// lost majority may have committed them.
    pub fn read(
        disk: &dyn Disk,
        raft_dir: &Path,
        state_dir: &Path,
        identity: &MetaProperties,
    ) -> Result<Self, String> {
        let owner = Owner { cluster_id: identity.cluster_id, node_id: identity.node_id };
        Self::salvage_and_apply(disk, raft_dir, state_dir, owner).map_err(|error| error.to_string())
    }

    /// Does the work of `read`: salvages the usable snapshot and entries, and applies the entries.
    fn salvage_and_apply(
        disk: &dyn Disk,
        dir: &Path,
        state_dir: &Path,
        owner: Owner,
    ) -> Result<Self, Error> {
        let mut inspection = Inspection::of(disk, dir, owner)?;
        let stored = store::peek(state_dir, owner).map_err(Error::io(state_dir))?;
        let stored = stored.map_err(Error::foreign(state_dir, owner))?;
        inspection.compare(stored.as_ref(), raft_id(owner.node_id));
        let Salvage { base: mut applied, entries, vote } =
            Salvage::collect(disk, dir, &inspection, stored.as_ref()).map_err(Error::io(dir))?;
        for entry in entries.into_values() {
            machine::apply_entry(&mut applied, entry, &mut Delta::default());
        }
        Ok(Self {
            node: owner.node_id,
            applied,
            term: vote.leader_id.term,
            faults: inspection.faults,
        })
    }

    pub fn state(&self) -> &State {
        &self.applied.state
    }

    /// The term and index of the last entry. The greater pair is the newer metadata.
    pub fn position(&self) -> (u64, u64) {
        self.applied.last.map_or((0, 0), |last| (last.leader_id.term, last.index))
    }

    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.applied.membership.voter_ids().map(node_id).collect_tree()
    }

    /// Whether the nodes for which `counts` is true are a quorum of the survivor's voters.
    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        let voters = self.applied.membership.membership().get_joint_config();
        rules::is_quorum(voters, |id| counts(node_id(id)))
    }

    /// Compares a running node's log with this one. Changes nothing there.
    pub async fn compare(
        &self,
        peers: &dyn Peers,
        node: NodeId,
        address: &str,
    ) -> Result<LogComparison, purlin_rpc::Error> {
        // This special vote request only asks where the node's log ends, and casts no vote.
        let call = RaftCall::Vote(wire::pack(&poll::request()));
        let within = Duration::from_millis(FORCED_CALL_MS_MAX);
        let response: VoteResponse = wire::unpack(&peers.raft(node, address, call, within).await?)?;
        Ok(if response.vote == poll::abstention() {
            LogComparison::Abstains
        } else if response.last_log_id > self.applied.last {
            LogComparison::Newer
        } else {
            LogComparison::NotNewer
        })
    }

    /// Writes the Raft directory from which the recovered cluster starts. It holds `state`, and
    /// this node is the only voter of `cluster_id`.
    pub fn write_generation(
        &self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        cluster_id: ClusterId,
        state: State,
    ) -> io::Result<()> {
        let local_id = raft_id(self.node);
        let vote = Vote::new(self.term + 1, local_id);
        let last =
            Some(LogId::new(vote.leader_id, self.applied.last.next_index() + FORCED_INDEX_GAP));
        let rpc = state.node(self.node).map(|node| node.rpc.clone()).unwrap_or_default();
        let members = BTreeMap::of([(local_id, Peer { rpc })]);
        let membership = Membership::new(last, Members::from(members));
        let base = AppliedState { last, membership, state };
        let owner = Owner { cluster_id, node_id: self.node };
        Salvage { base, entries: BTreeMap::new(), vote }.install(disk, dir, owner)
    }
}
