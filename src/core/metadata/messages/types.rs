//! The types that the metadata Raft group gives openraft as parameters.
//!
//! Votes, log ids, entries and memberships are stored and sent in openraft's own encoding, which
//! the tests of the Raft messages pin.

use super::super::state::Response;
use super::super::state::proposal::Proposal;
use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The metadata group.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Response,
        NodeId = u64,
        Node = Peer,
        LeaderId = LeaderId,
);

/// A member of the group, as the membership keeps it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Peer {
    /// Where other nodes reach it, as `host:port`.
    pub(crate) rpc: String,
}

/// Identifies a leader, and is ordered by term and then by node id. Unlike in standard Raft, a
/// candidate with a higher node id can therefore replace a leader within the same term.
pub(crate) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type Entry = openraft::Entry<LeaderId, openraft::EntryPayload<Proposal, Members>>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type LogState = openraft::LogState<TypeConfig>;
/// The group's voters and learners.
pub(crate) type Members = openraft::Membership<u64, Peer>;
/// `Members`, with the id of the entry that set them.
pub(crate) type Membership = openraft::StoredMembership<LeaderId, Members>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Members, Vec<u8>>;
/// openraft's own description of a snapshot. `SnapshotMeta` is the form that is stored and sent.
pub(crate) type EngineSnapshotMeta = openraft::SnapshotMeta<LeaderId, Members>;
pub(crate) type Vote = openraft::Vote<LeaderId>;

/// The vote of a member that has never voted. Every other vote is higher.
pub(crate) const NO_VOTE: Vote =
    Vote { leader_id: LeaderId { term: 0, node_id: 0 }, committed: false };

/// What a snapshot covers, as it is stored and sent. openraft's own type is not used for that,
/// because it would write an empty `snapshot_id`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SnapshotMeta {
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) last_membership: Membership,
    pub(crate) snapshot_id: String,
}

impl SnapshotMeta {
    /// Names the snapshot after its last entry, which determines its content.
    pub(crate) fn new(last_log_id: Option<LogId>, last_membership: Membership) -> Self {
        let snapshot_id = last_log_id.map_or_else(
            || "empty".to_owned(),
            |last| format!("{}-{}-{}", last.index, last.leader_id.term, last.leader_id.node_id),
        );
        Self { last_log_id, last_membership, snapshot_id }
    }

    /// The snapshot with this payload, for openraft.
    pub(crate) fn with_payload(self, payload: Vec<u8>) -> Snapshot {
        let Self { last_log_id, last_membership, .. } = self;
        Snapshot { meta: EngineSnapshotMeta { last_log_id, last_membership }, snapshot: payload }
    }
}

impl From<EngineSnapshotMeta> for SnapshotMeta {
    fn from(meta: EngineSnapshotMeta) -> Self {
        Self::new(meta.last_log_id, meta.last_membership)
    }
}

/// The id of the entry at `index` that `node` wrote in `term`.
pub(crate) fn log_id(term: u64, node: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: node }, index)
}

/// The id that openraft uses for a node.
pub(crate) fn raft_id(node: NodeId) -> u64 {
    u64::try_from(node.0).expect("invariant: node ids are checked when they are given out")
}

/// The node that has this openraft id.
pub(crate) fn node_id(raft: u64) -> NodeId {
    NodeId(i32::try_from(raft).unwrap_or(i32::MAX))
}
