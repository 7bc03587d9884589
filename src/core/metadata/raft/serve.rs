//! The server side of Raft calls between the members of the metadata quorum. It checks each call
//! before openraft sees it. A member's cold start is the time from its start until it has led or
//! caught up with a leader. Two members hold different histories if their logs contradict each
//! other in applied entries.
//!
//! A snapshot arrives in pieces. They are gathered in memory, up to a limit, and validated as a
//! whole, so an interrupted or corrupt transfer changes nothing.

use super::super::peers::RaftCall;
use super::super::wire;
use super::rules::AppendPolicy;
use super::voter::Voter;
use super::{cold_start, poll, progress, snapshots, vote_check};
use crate::limits::{METADATA_SNAPSHOT_BYTES_MAX, RAFT_SNAPSHOT_IDLE_MS};
use crate::messages::consensus::{
    AppendRequest, AppendResponse, Mismatch, Piece, Position, SnapshotPieceResponse, VoteRequest,
    VoteResponse,
};
use crate::messages::types::{Entry, SnapshotMeta};
use openraft::EntryPayload;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::ClusterId;
use purlin_rpc::{Declined, Payload};
use std::fmt;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::time::Instant;

/// Responds to the calls of other members.
#[derive(Debug)]
pub(crate) struct Service {
    /// This node's member of the Raft group, whether or not it has a vote.
    voter: Arc<Voter>,
    cluster_id: ClusterId,
    /// The snapshot that is arriving.
    snapshot_buffer: Mutex<SnapshotBuffer>,
    /// An undecodable append is logged only once, because the controller resends it many times a
    /// second.
    log_undecodable_once: Once,
}

/// Collects the pieces of the snapshot that is being received.
#[derive(Debug, Default)]
struct SnapshotBuffer(Option<IncomingSnapshot>);

#[derive(Debug)]
struct IncomingSnapshot {
    meta: SnapshotMeta,
    bytes: Vec<u8>,
    /// When the latest piece arrived.
    last_piece_at: Instant,
}

fn declined(what: impl fmt::Display) -> Declined {
    Declined(what.to_string())
}

impl Service {
    pub(crate) fn new(voter: Arc<Voter>, cluster_id: ClusterId) -> Self {
        Self {
            voter,
            cluster_id,
            snapshot_buffer: Mutex::default(),
            log_undecodable_once: Once::new(),
        }
    }

    /// Responds to one call. An error means that nothing was acknowledged.
    pub(crate) async fn serve(&self, call: RaftCall) -> Result<Payload, Declined> {
        match call {
            RaftCall::Append(request) => {
                self.snapshot_buffer.lock().drop_stale();
                let request = wire::unpack(&request).inspect_err(|error| {
                    self.log_undecodable_once.call_once(|| {
                        purlin_base::error!(%error, "cannot decode metadata from the controller; upgrade this node");
                    });
                })?;
                Ok(wire::pack(&self.append(request).await?))
            }
            RaftCall::Vote(request) => Ok(wire::pack(&self.vote(wire::unpack(&request)?).await?)),
            RaftCall::Snapshot(request) => {
                Ok(wire::pack(&self.receive_piece(wire::unpack(&request)?).await?))
            }
        }
    }

    /// Declines calls while the disk is stalled, because they would pile up in openraft's queue.
    fn require_working_disk(&self) -> Result<(), Declined> {
        match self.voter.log().is_stalled() {
            true => Err(declined("this node's metadata writes are stalled")),
            false => Ok(()),
        }
    }

    async fn append(&self, mut request: AppendRequest) -> Result<AppendResponse, Declined> {
        let voter = &self.voter;
        let sender = request.vote;
        let committed = request.leader_commit;
        if !voter.log().is_stalled() && voter.is_foreign_leader(sender).await {
            return Err(declined("the sender holds another history"));
        }
        voter.note_leader_contact(sender);
        self.require_working_disk()?;
        let voters = voter.voters();
        // A member whose disk may have lost entries or a vote, as after a restore, may take only
        // some of a leader's entries. The policy says how many it takes from this sender.
        let append_policy = voter.trust_status().append_policy(sender, &voters);
        if let AppendPolicy::Deposed(vote) = append_policy {
            return Ok(AppendResponse::HigherVote(vote));
        }
        let ids = request.entries.iter().map(|entry| entry.log_id);
        voter
            .check_history(sender, ids.chain(request.prev_log_id).chain(committed))
            .map_err(Declined)?;
        voter.check_earlier_leader(sender, committed).await.map_err(Declined)?;
        let local_vote = voter.log().vote();
        if sender < local_vote {
            // The stale leader is refused here, because openraft would refuse its entries but
            // accept its commit index, which nothing has checked.
            return Ok(AppendResponse::HigherVote(local_vote));
        }
        let is_membership_change =
            |entry: &Entry| matches!(entry.payload, EntryPayload::Membership(_));
        let count = append_policy.count(
            request.entries.iter().map(|entry| (entry.log_id, is_membership_change(entry))),
            committed,
        );
        let is_partial = count < request.entries.len() || append_policy == AppendPolicy::Committed;
        request.entries.truncate(count);
        let last = request.entries.last().map(|entry| entry.log_id);
        let response = voter.raft.append_entries(request).await.map_err(declined)?;
        if last.is_some() {
            voter.note_leader_contact(sender);
        }
        let is_success = response == AppendResponse::Success;
        if is_success && vote_check::ends_cold_start(voter.log().last(), committed) {
            voter.cold_start.end();
        }
        match (is_partial && is_success, last) {
            (false, _) => Ok(response),
            (true, Some(_)) => Ok(AppendResponse::PartialSuccess(last)),
            (true, None) => {
                Err(declined("this node has not heard the other voters since its start"))
            }
        }
    }

    /// Handles a vote request. Four special requests for term 0 are only queries, and change
    /// nothing. One is the pre-vote, two ask about this member's cold start, and one asks whether
    /// it would vote for a candidate with a shorter log.
    async fn vote(&self, mut request: VoteRequest) -> Result<VoteResponse, Declined> {
        let voter = &self.voter;
        // This query asks for the member's vote and the end of its log.
        if request == poll::request() {
            return Ok(voter.report());
        }
        // This one asks whether the member's cold start is over, and for its latest membership.
        if request == cold_start::request() {
            return Ok(VoteResponse::new(
                voter.log().vote(),
                *voter.membership().log_id(),
                voter.cold_start.is_over(),
            ));
        }
        // This one asks whether the member is in a cold start that follows a clean stop.
        if request == cold_start::clean_stop_probe() {
            let is_clean = voter.cold_start.stop().is_some();
            return Ok(VoteResponse::new(voter.log().vote(), voter.log().last(), is_clean));
        }
        if voter.is_faulty() || !voter.trust_status().may_vote_for(request.last_log_id) {
            return Err(declined("this node does not vote until it has caught up"));
        }
        // A member whose own log says that it is a learner may vote for a candidate with a shorter
        // log, so that it does not block an election in which the candidate still counts it as a
        // voter. This is called a waiver, and `own_membership` is `Some` if it applies.
        let own_membership = voter
            .own_membership()
            .await
            .filter(|own_membership| own_membership.waives_log_for(request.last_log_id));
        if request == poll::waiver_request(request.last_log_id) {
            let required_entry =
                own_membership.and_then(|own_membership| own_membership.required_entry());
            return Ok(VoteResponse::new(
                voter.log().vote(),
                required_entry,
                own_membership.is_some(),
            ));
        }
        if voter.is_known_as_diverged(request.vote.leader_id.node_id) {
            return Err(declined("the candidate holds another history"));
        }
        if let Some(own_membership) = own_membership {
            request.last_log_id = own_membership.last;
        }
        let response = voter.raft.vote(request).await.map_err(declined)?;
        if response.vote_granted {
            voter.note_leader_contact(response.vote);
        }
        Ok(response)
    }

    async fn receive_piece(&self, piece: Piece) -> Result<SnapshotPieceResponse, Declined> {
        self.voter.note_leader_contact(piece.vote);
        self.require_working_disk()?;
        self.voter
            .check_history(piece.vote, piece.meta.last_log_id.into_iter())
            .map_err(Declined)?;
        let vote = self.voter.log().vote();
        if piece.vote < vote {
            return Ok(SnapshotPieceResponse::Taken(vote));
        }
        let sender = piece.vote;
        let done = piece.done;
        if let Some(mismatch) = self.snapshot_buffer.lock().add(piece)? {
            return Ok(SnapshotPieceResponse::Mismatch(mismatch));
        }
        if !done {
            return Ok(SnapshotPieceResponse::Taken(vote));
        }
        let Some(IncomingSnapshot { meta, bytes, .. }) = self.snapshot_buffer.lock().0.take()
        else {
            return Err(declined("the snapshot was taken by another call"));
        };
        let cluster_id = self.cluster_id;
        let voter = Arc::clone(&self.voter);
        let last = meta.last_log_id;
        let checked = spawn::blocking("snapshot check", move || {
            let state = snapshots::decode(cluster_id, &bytes)?;
            voter.check_snapshot(last, &state)?;
            voter.log().progress().note_snapshot(progress::last_served_epochs(&state));
            Ok::<_, String>(bytes)
        });
        let bytes = match checked.await {
            Some(Ok(bytes)) => bytes,
            Some(Err(what)) => return Err(declined(format!("the snapshot can't be used: {what}"))),
            None => return Err(declined("the snapshot could not be checked")),
        };
        let installed =
            self.voter.raft.install_full_snapshot(sender, meta.with_payload(bytes)).await;
        Ok(SnapshotPieceResponse::Taken(installed.map_err(declined)?))
    }
}

impl SnapshotBuffer {
    /// Frees the memory of a transfer that its sender has abandoned.
    fn drop_stale(&mut self) {
        let idle = Duration::from_millis(RAFT_SNAPSHOT_IDLE_MS);
        if self.0.as_ref().is_some_and(|incoming| incoming.last_piece_at.elapsed() > idle) {
            self.0 = None;
        }
    }

    /// Adds a piece, and tolerates a repeated one. After a gap, it returns the offset that it
    /// expects.
    fn add(&mut self, piece: Piece) -> Result<Option<Mismatch>, Declined> {
        let offset = usize::try_from(piece.offset).unwrap_or(usize::MAX);
        let end = offset.saturating_add(piece.data.len());
        if end > METADATA_SNAPSHOT_BYTES_MAX {
            self.0 = None;
            return Err(declined(format!(
                "a snapshot of more than {METADATA_SNAPSHOT_BYTES_MAX} bytes"
            )));
        }
        if offset == 0 {
            let meta = piece.meta.clone();
            let bytes = Vec::new();
            self.0 = Some(IncomingSnapshot { meta, bytes, last_piece_at: Instant::now() });
        }
        let incoming_snapshot =
            self.0.as_mut().filter(|incoming_snapshot| incoming_snapshot.meta == piece.meta);
        let length =
            incoming_snapshot.as_ref().map_or(0, |incoming_snapshot| incoming_snapshot.bytes.len());
        if let Some(incoming_snapshot) = incoming_snapshot {
            if length == offset {
                incoming_snapshot.bytes.extend_from_slice(&piece.data);
                incoming_snapshot.last_piece_at = Instant::now();
                return Ok(None);
            }
            let is_duplicate = incoming_snapshot.bytes.get(offset..end) == Some(&piece.data[..]);
            if is_duplicate && (!piece.done || end == length) {
                return Ok(None);
            }
        }
        let position = |offset| Position { snapshot_id: piece.meta.snapshot_id.clone(), offset };
        Ok(Some(Mismatch { expect: position(length as u64), got: position(piece.offset) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::types::{Membership, Vote, log_id};

    fn piece(index: u64, offset: u64, data: &[u8], done: bool) -> Piece {
        let meta = SnapshotMeta::new(Some(log_id(1, 1, index)), Membership::default());
        let vote = Vote::new_committed(1, 1);
        Piece { vote, meta, offset, data: data.to_vec(), done }
    }

    fn bytes(snapshot_buffer: &SnapshotBuffer) -> &[u8] {
        &snapshot_buffer.0.as_ref().expect("something arrived").bytes
    }

    #[test]
    fn pieces_are_put_together_and_what_does_not_follow_is_not_taken() {
        let mut snapshot_buffer = SnapshotBuffer::default();
        let mismatch = snapshot_buffer.add(piece(5, 3, b"def", false)).expect("answered");
        assert_eq!(mismatch.expect("nothing came before").expect.offset, 0);
        assert_eq!(snapshot_buffer.add(piece(5, 0, b"abc", false)).expect("taken"), None);
        assert_eq!(snapshot_buffer.add(piece(5, 3, b"def", false)).expect("taken"), None);
        assert_eq!(snapshot_buffer.add(piece(5, 3, b"def", false)).expect("made twice"), None);
        assert_eq!(bytes(&snapshot_buffer), b"abcdef");
        let gap = snapshot_buffer.add(piece(5, 9, b"jkl", true)).expect("answered");
        assert_eq!(gap.expect("a gap").expect.offset, 6);
        let other = snapshot_buffer.add(piece(5, 3, b"xyz", false)).expect("answered");
        assert!(other.is_some(), "other bytes in the same place");
        let other = snapshot_buffer.add(piece(6, 6, b"ghi", true)).expect("answered");
        assert!(other.is_some(), "another snapshot");
        let early = snapshot_buffer.add(piece(5, 0, b"abc", false)).expect("taken");
        assert_eq!((early, bytes(&snapshot_buffer)), (None, &b"abc"[..]), "begun anew");
    }

    #[test]
    fn no_piece_makes_the_buffer_larger_than_a_snapshot_may_be() {
        let mut snapshot_buffer = SnapshotBuffer::default();
        assert_eq!(snapshot_buffer.add(piece(5, 0, b"abc", false)).expect("taken"), None);
        let beyond = METADATA_SNAPSHOT_BYTES_MAX as u64;
        assert!(snapshot_buffer.add(piece(5, beyond, b"x", false)).is_err());
        assert!(snapshot_buffer.0.is_none(), "and the rest is dropped");
        assert!(snapshot_buffer.add(piece(5, u64::MAX, b"x", false)).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_transfer_that_nobody_goes_on_with_is_dropped() {
        let mut snapshot_buffer = SnapshotBuffer::default();
        snapshot_buffer.add(piece(5, 0, b"abc", false)).expect("taken");
        snapshot_buffer.drop_stale();
        assert!(snapshot_buffer.0.is_some());
        tokio::time::advance(Duration::from_millis(RAFT_SNAPSHOT_IDLE_MS + 1)).await;
        snapshot_buffer.drop_stale();
        assert!(snapshot_buffer.0.is_none());
    }
}
