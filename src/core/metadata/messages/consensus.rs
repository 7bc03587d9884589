//! The messages that members of the Raft group send each other (docs/contributing/FORMAT.md).
//!
//! These are not openraft's messages, whose layout changes between its releases. The order of
//! fields and variants is the format.
//!
//! As in openraft, a `Vote` is a term together with the candidate or leader chosen in it. In a
//! request it is the sender's, and in a response the receiver's.

use super::types::{Entry, LogId, SnapshotMeta, Vote};
use purlin_base::types::{BrokerEpoch, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Entries from the leader, or its heartbeat.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    pub(crate) vote: Vote,
    pub(crate) prev_log_id: Option<LogId>,
    pub(crate) entries: Vec<Entry>,
    pub(crate) leader_commit: Option<LogId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    /// The member has all of the entries, durably.
    Success,
    /// The member has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The member's log lacks the entry `prev_log_id`.
    Conflict,
    /// The member rejects the sender as leader, because it has this higher vote.
    HigherVote(Vote),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub(crate) vote: Vote,
    pub(crate) last_log_id: Option<LogId>,
}

impl VoteRequest {
    pub(crate) fn new(vote: Vote, last_log_id: Option<LogId>) -> Self {
        Self { vote, last_log_id }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteResponse {
    pub(crate) vote: Vote,
    pub(crate) vote_granted: bool,
    pub(crate) last_log_id: Option<LogId>,
}

impl VoteResponse {
    pub(crate) fn new(vote: Vote, last_log_id: Option<LogId>, vote_granted: bool) -> Self {
        Self { vote, vote_granted, last_log_id }
    }
}

/// A piece of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    /// The byte offset of `data` in the snapshot.
    pub(crate) offset: u64,
    pub(crate) data: Vec<u8>,
    /// Whether it is the last one.
    pub(crate) done: bool,
}

/// The response to a [`Piece`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotPieceResponse {
    /// The receiver's vote. The receiver has accepted the piece, unless this vote is higher than
    /// the sender's.
    Taken(Vote),
    /// The piece does not follow the previous one, so the sender must begin again.
    Mismatch(Mismatch),
}

/// Where the receiver expected the next piece of a snapshot to begin, and where it began.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mismatch {
    pub(crate) expect: Position,
    pub(crate) got: Position,
}

/// A byte offset in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) snapshot_id: String,
    pub(crate) offset: u64,
}

/// A summary of a member's log, from which another member can tell whether their logs have forked.
/// The order of fields is part of the wire format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// The id of the last entry in the member's log.
    pub(crate) last: Option<LogId>,
    /// The id of the last entry that the member has applied.
    pub(crate) applied: Option<LogId>,
    /// The asking member names the index that it has last applied. This is the id of the responding
    /// member's entry at that index, or `None` if it has no such entry, as after a purge.
    pub(crate) counterpart: Option<LogId>,
    /// The broker epoch of each registered node. An epoch is the log index of the registration, so
    /// it can reveal a fork even after that entry is purged.
    pub(crate) epochs: BTreeMap<NodeId, BrokerEpoch>,
}

/// A leader's announcement that it has given up its role. The order of fields is part of the wire
/// format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Release {
    /// The vote that identifies the leadership that has ended.
    pub(crate) leader: Vote,
    /// The Raft id of the member that should lead next.
    pub(crate) successor: u64,
}

/// These tests pin the bytes that openraft 0.9.26 gives its own types, as release 0.1.4 sends and
/// stores them. If a test fails, the releases no longer understand each other.
#[cfg(test)]
mod tests {
    use super::super::super::state::{AllocateProducerIds, Command};
    use super::super::super::wire;
    use super::super::types::{Members, Membership, Peer, log_id};
    use super::*;
    use openraft::EntryPayload;
    use serde::de::DeserializeOwned;
    use std::fmt::Debug;

    #[track_caller]
    fn assert_bytes<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, hex: &str) {
        let packed = wire::pack(value);
        let found = Vec::from_iter(packed.raw().concat().iter().map(|byte| format!("{byte:02x}")));
        assert_eq!(found.concat(), format!("01{hex}"));
        assert_eq!(&wire::unpack::<T>(&packed).expect("whole"), value);
    }

    fn leader() -> Vote {
        Vote::new_committed(300, 2)
    }

    fn members() -> Members {
        let nodes = BTreeMap::from_iter((1..=4).map(|id| (id, Peer { rpc: format!("h:{id}") })));
        Members::new(vec![[1, 2].into(), [2, 3].into()], nodes).expect("each voter is a node")
    }

    #[test]
    fn golden_bytes_of_appends() {
        let command = AllocateProducerIds { node_id: NodeId(3), broker_epoch: BrokerEpoch(9) };
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Command::AllocateProducerIds(command).into()),
            EntryPayload::Membership(members()),
        ];
        let entry = |(index, payload)| Entry { log_id: log_id(300, 2, index), payload };
        let heartbeat = AppendRequest {
            vote: leader(),
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        assert_bytes(&heartbeat, "fb2c010201000000");
        let append = AppendRequest {
            vote: leader(),
            prev_log_id: Some(log_id(5, 1, 8)),
            entries: (9..).zip(payloads).map(entry).collect(),
            leader_commit: Some(log_id(5, 1, 7)),
        };
        assert_bytes(
            &append,
            "fb2c0102010105010803fb2c01020900fb2c01020a01060612fb2c01020b020202010202\
             0203040103683a310203683a320303683a330403683a3401050107",
        );
        assert_bytes(&AppendResponse::Success, "00");
        assert_bytes(&AppendResponse::PartialSuccess(Some(log_id(5, 1, 8))), "0101050108");
        assert_bytes(&AppendResponse::Conflict, "02");
        assert_bytes(&AppendResponse::HigherVote(leader()), "03fb2c010201");
    }

    #[test]
    fn golden_bytes_of_votes() {
        let last = Some(log_id(5, 1, 8));
        assert_bytes(&VoteRequest::new(Vote::new(6, 3), last), "06030001050108");
        assert_bytes(&VoteResponse::new(Vote::new(6, 3), last, true), "0603000101050108");
        assert_bytes(&VoteResponse::new(leader(), None, false), "fb2c0102010000");
    }

    #[test]
    fn golden_bytes_of_snapshots() {
        let membership = Membership::new(Some(log_id(4, 3, 2)), members());
        let meta = SnapshotMeta::new(Some(log_id(5, 1, 8)), membership);
        assert_bytes(
            &Piece { vote: leader(), meta, offset: 1 << 20, data: vec![7, 255], done: true },
            "fb2c010201010501080104030202020102020203040103683a310203683a320303683a33\
             0403683a3405382d352d31fc000010000207ff01",
        );
        assert_bytes(&SnapshotPieceResponse::Taken(leader()), "00fb2c010201");
        let at = |offset| Position { snapshot_id: "8-5-1".to_owned(), offset };
        let mismatch = SnapshotPieceResponse::Mismatch(Mismatch { expect: at(0), got: at(9) });
        assert_bytes(&mismatch, "0105382d352d310005382d352d3109");
    }

    #[test]
    fn votes_and_entries_are_ordered_by_term_and_then_by_node() {
        let votes = [Vote::new(1, 9), Vote::new(2, 1), Vote::new_committed(2, 1), Vote::new(2, 2)];
        assert!(votes.is_sorted_by(|lower, higher| lower < higher));
        let ids = [log_id(1, 9, 9), log_id(2, 1, 7), log_id(2, 1, 8), log_id(2, 2, 1)];
        assert!(ids.is_sorted_by(|lower, higher| lower < higher));
    }
}
