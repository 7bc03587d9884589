//! How members of the group reach each other: the calling side.
//!
//! What the payloads hold (docs/contributing/FORMAT.md): openraft's requests one way;
//! [`SnapshotAnswer`] and openraft's responses the other.
//!
//! Calls get their deadlines here (see `runtime`).
//!
//! Must never: let openraft see that a member has lost entries, or count that member's vote.

use super::super::peers::{Peers, RaftCall};
use super::super::{Links, RaftTiming, wire};
use super::log_store::LogView;
use super::progress;
use super::room::Room;
use super::types::{Peer, TypeConfig, Vote, node_id};
use crate::env::clock::Clock;
use crate::env::sync::Mutex;
use crate::limits::{RAFT_APPEND_MS_MAX, RAFT_BACKOFF_MS};
use crate::rpc::{self, Payload};
use crate::types::{NodeId, TimestampMs};
use openraft::LogIdOptionExt as _;
use openraft::error::{
    InstallSnapshotError, RPCError, RaftError, RemoteError, SnapshotMismatch, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The answer to a piece of a snapshot.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SnapshotAnswer {
    /// It was taken; with the vote of the other side.
    Taken(InstallSnapshotResponse<u64>),
    /// It does not follow what came before: begin again.
    Mismatch(SnapshotMismatch),
}

/// Examples of what travels, for the test of its bytes.
#[cfg(test)]
pub(in crate::metadata) mod samples {
    use super::super::types::LogId;
    use super::*;
    use openraft::CommittedLeaderId;

    pub(in crate::metadata) fn append() -> impl Serialize {
        let id = |index| LogId::new(CommittedLeaderId::new(5, 2), index);
        AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(5, 2),
            prev_log_id: Some(id(8)),
            entries: Vec::new(),
            leader_commit: Some(id(7)),
        }
    }

    pub(in crate::metadata) fn snapshot_answer() -> impl Serialize {
        SnapshotAnswer::Taken(InstallSnapshotResponse { vote: Vote::new_committed(5, 2) })
    }
}

/// What is known of other members from their calls and answers.
#[derive(Debug, Default)]
pub(in crate::metadata) struct Contacts {
    /// When members were last heard of, for people. Kept by the leader; the wall clock's time.
    heard: Mutex<BTreeMap<u64, Contact>>,
    /// Where members say that they are reached, in the handshakes of their own connections. A
    /// leader that lost its followers to new addresses finds them so: it can't commit those
    /// without them.
    ways: Mutex<BTreeMap<u64, Way>>,
    links: Mutex<Arc<Links>>,
    /// The voters whose heartbeats this member missed when it was last the controller.
    missed: Mutex<Vec<NodeId>>,
    /// The last leader that this member followed, and the silence that it waits before it stands.
    followed: Mutex<Option<(NodeId, Duration)>>,
}

/// Where a member says that it is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Way {
    address: String,
    /// Whether to go there rather than where the membership says: that failed last.
    preferred: bool,
}

/// When one member was last heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::metadata) struct Contact {
    /// It last answered a call.
    pub(in crate::metadata) answered: TimestampMs,
    /// It last had everything that the leader had.
    pub(in crate::metadata) caught_up: Option<TimestampMs>,
}

impl Contacts {
    fn note(&self, member: u64, now: TimestampMs, caught_up: bool) {
        let mut contacts = self.heard.lock();
        let contact = contacts.entry(member).or_insert(Contact { answered: now, caught_up: None });
        contact.answered = now;
        if caught_up {
            contact.caught_up = Some(now);
        }
    }

    /// When this member was last heard of.
    pub(in crate::metadata) fn of(&self, member: u64) -> Option<Contact> {
        self.heard.lock().get(&member).copied()
    }

    pub(super) fn follow(&self, leader: NodeId, silence: Duration) {
        *self.followed.lock() = Some((leader, silence));
    }

    /// The controller before this one, and how long it was silent at least. Given once per term.
    pub(in crate::metadata) fn take_predecessor(&self) -> Option<(NodeId, Duration)> {
        self.followed.lock().take()
    }

    pub(in crate::metadata) fn set_missed(&self, voters: Vec<NodeId>) {
        *self.missed.lock() = voters;
    }

    pub(in crate::metadata) fn is_missed(&self, voter: NodeId) -> bool {
        self.missed.lock().contains(&voter)
    }

    pub(in crate::metadata) fn links(&self) -> Arc<Links> {
        Arc::clone(&self.links.lock())
    }

    pub(in crate::metadata) fn set_links(&self, links: Links) {
        *self.links.lock() = Arc::new(links);
    }

    /// A member called, and says that it is reached there.
    pub(in crate::metadata) fn heard_from(&self, member: u64, address: &str) {
        let mut ways = self.ways.lock();
        if ways.get(&member).is_none_or(|way| way.address != address) {
            ways.insert(member, Way { address: address.to_owned(), preferred: false });
        }
    }

    /// Where to try to reach a member that the membership has at `known`.
    pub(in crate::metadata) fn address(&self, member: u64, known: &str) -> String {
        let ways = self.ways.lock();
        let way = ways.get(&member).filter(|way| way.preferred);
        way.map_or_else(|| known.to_owned(), |way| way.address.clone())
    }

    /// Notes a failed call to `tried`. If the member was not there, the other address is next.
    pub(in crate::metadata) fn failed(&self, member: u64, tried: &str, error: &rpc::Error) {
        use rpc::Error::{NotANode, OtherCluster, OtherNode, Unreachable};
        let absent = matches!(
            error,
            Unreachable { .. } | OtherNode { .. } | OtherCluster { .. } | NotANode { .. }
        );
        let mut ways = self.ways.lock();
        if let Some(way) = ways.get_mut(&member).filter(|_| absent) {
            way.preferred = way.address != tried;
        }
    }
}

/// Makes connections to other members.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) peers: Arc<dyn Peers>,
    pub(super) log: LogView,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) timing: RaftTiming,
    pub(super) room: Room,
    pub(super) switches: Arc<Switches>,
}

/// Decisions of the background tasks that connections obey.
#[derive(Debug, Default)]
pub(super) struct Switches {
    /// Send no appends, so that the others elect a new leader.
    pub(super) muted: AtomicBool,
    /// Most voters cannot connect to this member.
    pub(super) cut_off: AtomicBool,
    /// Count the votes of rolled-back members: the election has no better candidate.
    pub(super) count_rolled_back: AtomicBool,
}

/// The way to one member.
#[derive(Debug)]
pub(super) struct Connection {
    target: u64,
    peer: Peer,
    network: Network,
}

type CallError<E = openraft::error::Infallible> = RPCError<u64, Peer, RaftError<u64, E>>;
type Appended = AppendEntriesResponse<u64>;

/// The engine pauses only after `Unreachable`. After any other error it asks again at once, and
/// would spin when errors come quickly.
fn call_error<E: std::error::Error>(error: &rpc::Error) -> CallError<E> {
    RPCError::Unreachable(Unreachable::new(error))
}

#[expect(clippy::result_large_err, reason = "the engine's own error type")]
fn decode<T: serde::de::DeserializeOwned, E: std::error::Error>(
    answer: Result<Payload, rpc::Error>,
) -> Result<T, CallError<E>> {
    answer.and_then(|payload| wire::unpack(&payload)).map_err(|error| call_error(&error))
}

impl Network {
    /// Calls a member that the membership lists at `known`. A shutdown ends the wait.
    pub(super) async fn call(
        &self,
        target: u64,
        known: &str,
        call: RaftCall,
        within: Duration,
    ) -> Result<Payload, rpc::Error> {
        let address = self.contacts.address(target, known);
        let response = tokio::select! {
            response = self.peers.raft(node_id(target), &address, call, within) => response,
            () = self.room.stopped() => {
                Err(rpc::Error::Unknown { address: address.clone(), reason: "this node is stopping".to_owned() })
            }
        };
        if let Err(error) = &response {
            self.contacts.failed(target, &address, error);
        }
        response
    }
}

impl Connection {
    async fn call(&self, call: RaftCall, within: Duration) -> Result<Payload, rpc::Error> {
        self.network.call(self.target, &self.peer.rpc, call, within).await
    }

    /// The member's vote, in response to a call with the vote `sent`: see [`progress::disown`].
    fn screened(&self, theirs: Vote, sent: Vote) -> Vote {
        progress::disown(self.target, theirs, sent, self.network.log.vote())
    }

    fn withheld(&self, reason: &str) -> CallError {
        let (address, reason) = (self.peer.rpc.clone(), reason.to_owned());
        call_error(&rpc::Error::Unreachable { address, reason })
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Peer) -> Connection {
        Connection { target, peer: node.clone(), network: self.clone() }
    }
}

impl RaftNetwork<TypeConfig> for Connection {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<Appended, CallError> {
        let Network { log, timing, switches, .. } = &self.network;
        if switches.muted.load(Ordering::Relaxed) {
            return Err(self.withheld("this node cannot work as the controller"));
        }
        let last = rpc.entries.last().map(|entry| entry.log_id);
        if last.is_none() && log.unreadable() == Some(rpc.prev_log_id.next_index()) {
            // Only a failed call lets openraft purge the range.
            return Err(self.withheld("the next entries are unreadable"));
        }
        let within = last.map_or(timing.overdue(), |_| Duration::from_millis(RAFT_APPEND_MS_MAX));
        let own_last = log.last();
        let acknowledged = log.progress().acknowledged(self.target, rpc.vote);
        let mut response: Appended =
            decode(self.call(RaftCall::Append(wire::pack(&rpc)), within).await)?;
        if let Appended::HigherVote(vote) = &mut response {
            *vote = self.screened(*vote, rpc.vote);
        }
        if matches!(response, Appended::Conflict)
            && let Some(next) =
                progress::end_of_term(self.target, rpc.vote, rpc.prev_log_id, acknowledged)
        {
            purlin_base::error!(
                node = self.target,
                "a node's metadata was rolled back; starting a new term to replicate it again"
            );
            return Ok(Appended::HigherVote(next));
        }
        let matched = match response {
            Appended::Success => last.or(rpc.prev_log_id),
            Appended::PartialSuccess(matched) => matched,
            Appended::Conflict | Appended::HigherVote(_) => None,
        };
        if let Some(matched) = matched {
            log.progress().note_ack(self.target, rpc.vote, matched, rpc.leader_commit);
        }
        self.network.contacts.note(self.target, self.network.clock.now(), matched == own_last);
        Ok(response)
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, CallError<InstallSnapshotError>> {
        let call = RaftCall::Snapshot(wire::pack(&rpc));
        let answer = decode(self.call(call, option.hard_ttl()).await)?;
        self.network.contacts.note(self.target, self.network.clock.now(), false);
        match answer {
            SnapshotAnswer::Taken(mut response) => {
                response.vote = self.screened(response.vote, rpc.vote);
                let installed = rpc.done && response.vote <= rpc.vote;
                if let Some(last) = rpc.meta.last_log_id.filter(|_| installed) {
                    self.network.log.progress().note_ack(self.target, rpc.vote, last, Some(last));
                }
                Ok(response)
            }
            SnapshotAnswer::Mismatch(mismatch) => {
                let source = RaftError::APIError(InstallSnapshotError::SnapshotMismatch(mismatch));
                Err(RPCError::RemoteError(RemoteError::new(self.target, source)))
            }
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        _: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        let Network { log, switches, .. } = &self.network;
        let held = log.progress().held(self.target);
        // Like an append, a vote waits for the other member's disk.
        let within = Duration::from_millis(RAFT_APPEND_MS_MAX);
        let response = decode(self.call(RaftCall::Vote(wire::pack(&rpc)), within).await)?;
        let counts_rolled_back = switches.count_rolled_back.load(Ordering::Relaxed);
        let mut response =
            log.progress().screen_vote(self.target, held, counts_rolled_back, response);
        response.vote = self.screened(response.vote, rpc.vote);
        Ok(response)
    }

    /// A killed process is often back within moments, and waits for its leader.
    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(Duration::from_millis(RAFT_BACKOFF_MS)))
    }
}
