//! The client side of Raft calls between members.
//!
//! This module sets each call's deadline itself. The deadlines that openraft suggests are so short
//! that calls to a distant member, or to one whose disk syncs slowly, would time out.
//!
//! openraft assumes that no member loses entries. A member that lacks entries which it once held is
//! *rolled back*. This module hides such a loss from openraft, and withholds that member's vote.

use super::super::messages::control::ControlCall;
use super::super::peers::{Peers, RaftCall};
use super::super::{Links, RaftTiming, wire};
use super::disk_full::DiskFullRetry;
use super::log_store::LogView;
use super::progress;
use crate::limits::{RAFT_APPEND_MS_MAX, RAFT_SNAPSHOT_PIECE_BYTES, RAFT_SNAPSHOT_PIECE_MS_MAX};
use crate::messages::consensus::{
    AppendRequest, AppendResponse, Piece, Release, SnapshotPieceResponse, VoteRequest, VoteResponse,
};
use crate::messages::types::{Peer, Snapshot, SnapshotMeta, TypeConfig, Vote, node_id};
use openraft::LogIdOptionExt as _;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse,
};
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::Mutex;
use purlin_base::types::version::Feature;
use purlin_base::types::{NodeId, TimestampMs};
use purlin_rpc::Payload;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Pause before a member that could not be reached is called again, in milliseconds.
const RAFT_BACKOFF_MS: u64 = 100;
/// Calls for one piece of a snapshot, before the transfer begins again.
const PIECE_ATTEMPTS_MAX: u32 = 5;

/// What is known of other members from their calls and responses.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    /// When each member last responded to this leader, by the wall clock.
    last_contacts: Mutex<BTreeMap<u64, Contact>>,
    /// The addresses that members gave in the handshakes of their own connections. If followers
    /// restart at new addresses, Raft's membership still has the old ones. To commit the change,
    /// the leader must first reach those followers, which it does at these addresses.
    advertised_addresses: Mutex<BTreeMap<u64, AdvertisedAddress>>,
    /// Which network links between nodes are broken, as far as this node knows.
    links: Mutex<Arc<Links>>,
    /// The voters whose heartbeats this member missed when it was last the controller.
    voters_with_missed_heartbeats: Mutex<Vec<NodeId>>,
    /// The last leader that this member followed, and for how long that leader must be silent
    /// before an election.
    last_leader: Mutex<Option<(NodeId, Duration)>>,
}

/// Where a member says that it is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AdvertisedAddress {
    address: String,
    /// Whether to try this address next, because the last call to the address in Raft's membership
    /// failed.
    preferred: bool,
}

/// When one member was last heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contact {
    /// When it last responded to a call.
    pub(crate) last_response: TimestampMs,
    /// When it last had all of the leader's entries.
    pub(crate) caught_up: Option<TimestampMs>,
}

impl Contacts {
    fn note(&self, member: u64, now: TimestampMs, caught_up: bool) {
        let mut contacts = self.last_contacts.lock();
        let contact =
            contacts.entry(member).or_insert(Contact { last_response: now, caught_up: None });
        contact.last_response = now;
        if caught_up {
            contact.caught_up = Some(now);
        }
    }

    /// When `member` last responded, and when it last had all entries.
    pub(crate) fn of(&self, member: u64) -> Option<Contact> {
        self.last_contacts.lock().get(&member).copied()
    }

    /// Records the leader that this member follows, and for how long it must be silent before an
    /// election.
    pub(super) fn note_followed_leader(&self, leader: NodeId, silence: Duration) {
        *self.last_leader.lock() = Some((leader, silence));
    }

    /// Takes the previous controller, and a lower bound of the time for which it was silent. A
    /// second call returns `None`.
    pub(crate) fn take_predecessor(&self) -> Option<(NodeId, Duration)> {
        self.last_leader.lock().take()
    }

    pub(crate) fn set_missed(&self, voters: Vec<NodeId>) {
        *self.voters_with_missed_heartbeats.lock() = voters;
    }

    /// Whether this member missed the heartbeats of `voter` when it was last the controller.
    pub(crate) fn is_missed(&self, voter: NodeId) -> bool {
        self.voters_with_missed_heartbeats.lock().contains(&voter)
    }

    pub(crate) fn links(&self) -> Arc<Links> {
        Arc::clone(&self.links.lock())
    }

    pub(crate) fn set_links(&self, links: Links) {
        *self.links.lock() = Arc::new(links);
    }

    /// Records the address that a member gave when it called.
    pub(crate) fn note_address(&self, member: u64, address: &str) {
        let mut advertised_addresses = self.advertised_addresses.lock();
        if advertised_addresses.get(&member).is_none_or(|advertised| advertised.address != address)
        {
            advertised_addresses.insert(
                member,
                AdvertisedAddress { address: address.to_owned(), preferred: false },
            );
        }
    }

    /// Where to try to reach a member that the membership has at `member_address`.
    pub(crate) fn address(&self, member: u64, member_address: &str) -> String {
        let advertised_addresses = self.advertised_addresses.lock();
        let advertised =
            advertised_addresses.get(&member).filter(|advertised| advertised.preferred);
        advertised
            .map_or_else(|| member_address.to_owned(), |advertised| advertised.address.clone())
    }

    /// Notes a failed call to `tried`. If the member was not there, the other address is next.
    pub(crate) fn note_failed_call(&self, member: u64, tried: &str, error: &purlin_rpc::Error) {
        use purlin_rpc::Error::{NotANode, OtherCluster, OtherNode, Unreachable};
        let absent = matches!(
            error,
            Unreachable { .. } | OtherNode { .. } | OtherCluster { .. } | NotANode { .. }
        );
        let mut advertised_addresses = self.advertised_addresses.lock();
        if let Some(advertised) = advertised_addresses.get_mut(&member).filter(|_| absent) {
            advertised.preferred = advertised.address != tried;
        }
    }
}

/// Makes connections to other members.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Arc<dyn Peers>,
    /// A read-only view of this member's Raft log, and of the other members' known progress.
    pub(super) log: LogView,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) timing: RaftTiming,
    /// Tells of the node's shutdown, which ends the wait for a call.
    pub(super) disk_retry: DiskFullRetry,
    pub(super) flags: Arc<NetworkFlags>,
}

/// Flags that the background tasks set and the connections read.
#[derive(Debug, Default)]
pub(super) struct NetworkFlags {
    /// Whether this member sends no appends, so that the others elect a new leader.
    pub(super) muted: AtomicBool,
    /// Most voters cannot connect to this member.
    pub(super) cut_off: AtomicBool,
    /// Whether the votes of rolled-back members count, because the election has no better
    /// candidate.
    pub(super) count_rolled_back: AtomicBool,
}

/// openraft's connection to one member.
#[derive(Debug)]
pub(super) struct Connection {
    target: u64,
    peer: Peer,
    network: Network,
}

/// The error for every failed call. It is always `Unreachable`, because openraft retries at once
/// after any other error, and so would spin.
type CallError = Unreachable<TypeConfig>;

impl Network {
    /// Calls a member that the membership lists at `member_address`. A shutdown ends the wait.
    pub(super) async fn call(
        &self,
        target: u64,
        member_address: &str,
        call: RaftCall,
        within: Duration,
    ) -> Result<Payload, purlin_rpc::Error> {
        let address = self.contacts.address(target, member_address);
        let response = tokio::select! {
            response = self.peers.raft(node_id(target), &address, call, within) => response,
            () = self.disk_retry.stopped() => {
                Err(purlin_rpc::Error::Unknown { address: address.clone(), reason: "this node is stopping".to_owned() })
            }
        };
        if let Err(error) = &response {
            self.contacts.note_failed_call(target, &address, error);
        }
        response
    }
}

impl Connection {
    async fn call<T: serde::de::DeserializeOwned>(
        &self,
        call: RaftCall,
        within: Duration,
    ) -> Result<T, CallError> {
        let response = self.network.call(self.target, &self.peer.rpc, call, within).await;
        response.and_then(|payload| wire::unpack(&payload)).map_err(|error| CallError::new(&error))
    }

    /// Returns the vote to show openraft. The call carried the vote `sent`, and the member
    /// responded with `member_vote`. That may be a vote for this node in a term that this node has
    /// forgotten, because this node was rolled back. The vote is then replaced by one of the next
    /// term, so that openraft does not resume the forgotten term.
    fn sanitized_vote(&self, member_vote: Vote, sent: Vote) -> Vote {
        progress::supersede_forgotten_vote(self.target, member_vote, sent, self.network.log.vote())
    }

    async fn append(&self, request: AppendRequest) -> Result<AppendResult<TypeConfig>, CallError> {
        let Network { log, timing, flags, .. } = &self.network;
        if flags.muted.load(Ordering::Relaxed) {
            return Err(CallError::from_string("this node cannot work as the controller"));
        }
        let AppendRequest { vote, prev_log_id: previous, leader_commit, .. } = request;
        let last = request.entries.last().map(|entry| entry.log_id);
        if last.is_none() && log.unreadable() == Some(previous.next_index()) {
            // The entries to send are unreadable. The call is made to fail, because only then does
            // openraft allow them to be purged.
            return Err(CallError::from_string("the next entries are unreadable"));
        }
        let within = last.map_or(timing.overdue(), |_| Duration::from_millis(RAFT_APPEND_MS_MAX));
        let own_last = log.last();
        // The member's last acknowledgement is read before the call. Calls overtake each other, so
        // an acknowledgement that arrives during this call could make an ordinary conflict look as
        // if the member had lost entries.
        let acknowledged = log.progress().acknowledged(self.target, vote);
        let sent = last.or(previous);
        let result = match self.call(RaftCall::Append(wire::pack(&request)), within).await? {
            AppendResponse::Success => Ok(sent),
            AppendResponse::PartialSuccess(matched) if (previous..=sent).contains(&matched) => {
                Ok(matched)
            }
            AppendResponse::PartialSuccess(_) => {
                return Err(CallError::from_string("it acknowledged an entry that was not sent"));
            }
            AppendResponse::HigherVote(member_vote) => {
                Err(AppendError::HigherVote(self.sanitized_vote(member_vote, vote)))
            }
            AppendResponse::Conflict => {
                // If the member lacks an entry that it had acknowledged, a made-up higher vote ends
                // this term. openraft sends such an entry again only in a new term.
                if let Some(next) = progress::end_of_term(self.target, vote, previous, acknowledged)
                {
                    purlin_base::error!(
                        node = self.target,
                        "a node's metadata was rolled back; starting a new term to replicate it again"
                    );
                    return Ok(Err(AppendError::HigherVote(next)));
                }
                let log_id = previous.ok_or_else(|| CallError::from_string("it lacks no entry"))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
        };
        let matched = result.as_ref().ok().copied().flatten();
        if let Some(matched) = matched {
            log.progress().note_ack(self.target, vote, matched, leader_commit);
        }
        self.network.contacts.note(self.target, self.network.clock.now(), matched == own_last);
        Ok(result)
    }

    /// Sends a snapshot in pieces. Returns the member's vote once it has all, or has a higher vote.
    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, CallError> {
        let meta = SnapshotMeta::from(snapshot.meta);
        let mut rest = snapshot.snapshot.as_slice();
        let mut offset = 0;
        loop {
            let (data, remainder) = rest.split_at(rest.len().min(RAFT_SNAPSHOT_PIECE_BYTES));
            let done = remainder.is_empty();
            let piece = Piece { vote, meta: meta.clone(), offset, data: data.to_vec(), done };
            let member_vote = self.sanitized_vote(self.send_piece(&piece).await?, vote);
            if member_vote > vote {
                return Ok(member_vote);
            }
            if done {
                if let Some(last) = meta.last_log_id {
                    self.network.log.progress().note_ack(self.target, vote, last, Some(last));
                }
                return Ok(member_vote);
            }
            offset += data.len() as u64;
            rest = remainder;
        }
    }

    /// Repeats a failed call, because an error makes openraft begin the whole snapshot again.
    async fn send_piece(&self, piece: &Piece) -> Result<Vote, CallError> {
        let call = RaftCall::Snapshot(wire::pack(piece));
        let within = Duration::from_millis(RAFT_SNAPSHOT_PIECE_MS_MAX);
        let mut response = self.call(call.clone(), within).await;
        for _ in 1..PIECE_ATTEMPTS_MAX {
            if response.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(RAFT_BACKOFF_MS)).await;
            response = self.call(call.clone(), within).await;
        }
        let response = response?;
        self.network.contacts.note(self.target, self.network.clock.now(), false);
        match response {
            SnapshotPieceResponse::Taken(vote) => Ok(vote),
            SnapshotPieceResponse::Mismatch(_) => {
                Err(CallError::from_string("it lacks earlier pieces"))
            }
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Connection {
        Connection { target, peer: node.clone(), network: self.clone() }
    }
}

/// The trait's default methods send one append at a time, and make no call for a pre-vote.
impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let AppendEntriesRequest { vote, prev_log_id, entries, leader_commit } = rpc;
        // The commit index is raised to the one that the log store knows, because openraft sends
        // none until a new leader has committed an entry. Members need it sooner, to detect a
        // forked log and to catch up after a start.
        let leader_commit = leader_commit.max(self.network.log.committed_if_vote_is(vote));
        Ok(self.append(AppendRequest { vote, prev_log_id, entries, leader_commit }).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            member_vote = self.send_snapshot(vote, snapshot) => Ok(SnapshotResponse::new(member_vote?)),
        }
    }

    async fn vote(
        &mut self,
        rpc: openraft::raft::VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<openraft::raft::VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let Network { log, flags, .. } = &self.network;
        // This is the highest committed index that the member is known to have held. A log that
        // ends below it was rolled back.
        let held = log.progress().held(self.target);
        // Like an append, a vote waits for the other member's disk.
        let within = Duration::from_millis(RAFT_APPEND_MS_MAX);
        let call = RaftCall::Vote(wire::pack(&VoteRequest::new(rpc.vote, rpc.last_log_id)));
        let response = self.call(call, within).await?;
        let counts_rolled_back = flags.count_rolled_back.load(Ordering::Relaxed);
        let VoteResponse { vote, vote_granted, last_log_id } = log
            .progress()
            .discount_rolled_back_vote(self.target, held, counts_rolled_back, response);
        let vote = self.sanitized_vote(vote, rpc.vote);
        Ok(openraft::raft::VoteResponse { vote, vote_granted, last_log_id })
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let Network { peers, log, contacts, timing, .. } = &self.network;
        let version = log.image().map(|image| image.state().metadata_version());
        // `Release` tells the member that the leader is handing over. It is sent only if the
        // metadata version supports it, because openraft also calls this method for a removed
        // leader, whose peers may run the previous release of Purlin.
        if version.is_some_and(|version| version.supports(Feature::LeaderTransfer)) {
            let release = Release::new(*request.from_leader(), *request.to_node_id());
            let call = wire::pack(&ControlCall::Release(release));
            let address = contacts.address(self.target, &self.peer.rpc);
            let sent = peers.control(node_id(self.target), &address, call, timing.overdue()).await;
            sent.map_err(|error| CallError::new(&error))?;
        }
        Ok(Ok(()))
    }

    /// Retries at a short, fixed interval, because a killed process is often back within moments.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(Duration::from_millis(RAFT_BACKOFF_MS))))
    }
}
