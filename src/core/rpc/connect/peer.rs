//! Calls to one node over one connection, which is made again when it is lost.
//!
//! A connection's *class* says whether it carries Raft, control or bulk (replication) calls. An
//! *incarnation* identifies one run of a node's process. A *route* says which other node, if any,
//! relays the connection.
//!
//! Invariants:
//! - One attempt to connect runs at a time, and failed attempts back off.
//! - A call is retried only if it was never sent, so this module delivers no call twice.

use super::dial::{dial_with_route, member_hello, probe};
use super::relay::{self, Relay, RelayRequest};
use crate::connection_table::{CLOSED_LOCALLY, ConnectionSlot, ConnectionTable};
use crate::handshake::{Class, Hello, Identity};
use crate::limits::{
    RPC_BACKOFF_MS_MAX, RPC_BACKOFF_MS_MIN, RPC_CALLS_PER_CONNECTION_MAX, RPC_DEADLINE_MS_MAX,
};
use crate::service::{
    Call, CallResponse, ClusterRequest, ClusterResponse, RaftRequest, RaftResponse, ReplicaRequest,
    ReplicaResponse, Ticket, WireRequest, WireResponse, context_until,
};
use crate::tls::Socket;
use crate::transport::{CloseSignal, Transport};
use crate::{
    Error, LocalIdentity, Payload, ProbeResponse, Service, bulk, frame_bytes_max, replica,
};
use futures::FutureExt as _;
use purlin_base::env::backoff::Backoff;
use purlin_base::env::sync::Mutex;
use purlin_base::env::{rng, spawn};
use purlin_base::types::{IncarnationId, NodeId, TimestampMs};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tarpc::client::RpcError;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The client side of a connection: tarpc's own, or the lighter one for bulk calls.
#[derive(Debug)]
pub(crate) enum Channel<Req, Resp> {
    /// tarpc's client, for Raft and control calls.
    Tarpc(tarpc::client::Channel<Req, Resp>),
    Bulk(bulk::Client<Req, Resp>),
}

/// An open connection.
#[derive(Debug)]
struct Link<Req, Resp> {
    channel: Channel<Req, Resp>,
    close_signal: CloseSignal,
    /// When the connection was opened.
    opened_at: Instant,
}

type DialResult<Req, Resp> = Result<Arc<Link<Req, Resp>>, Error>;

/// Holds the connection of one class to one node, and opens it again when it is lost.
#[derive(Debug)]
pub(crate) struct Slot<Req, Resp> {
    pub(crate) node: NodeId,
    pub(crate) address: String,
    class: Class,
    local: Arc<LocalIdentity>,
    connection_table: Arc<ConnectionTable>,
    /// The routes through other nodes. With `None`, the connection is always direct.
    relay: Option<Arc<Relay>>,
    state: Mutex<State<Req, Resp>>,
    /// Wakes calls that wait for the next attempt to connect.
    backoff_reset: Notify,
    /// Interrupts a running attempt to connect when the route changes, so that it starts again.
    rerouted: Notify,
}

#[derive(Debug)]
struct State<Req, Resp> {
    phase: Phase<Req, Resp>,
    backoff: Backoff,
    /// The earliest time for the next attempt to connect.
    not_before: Instant,
}

#[derive(Debug)]
enum Phase<Req, Resp> {
    /// There is no connection, and no attempt to connect.
    Idle,
    /// An attempt to connect is running, and this receives its result.
    Dialling(watch::Receiver<Option<DialResult<Req, Resp>>>),
    Open(Arc<Link<Req, Resp>>),
}

/// What a call does to get its connection.
enum ConnectStep<Req, Resp> {
    Use(Arc<Link<Req, Resp>>),
    /// Wait for the result of the attempt to connect that is running.
    Await(watch::Receiver<Option<DialResult<Req, Resp>>>),
    /// Back off until this time, and then ask again.
    Pause(Instant),
}

impl<Req: WireRequest, Resp: WireResponse> Slot<Req, Resp> {
    pub(crate) fn new(
        node: NodeId,
        address: &str,
        class: Class,
        (local, connection_table, relay): DialContext<'_>,
    ) -> Arc<Self> {
        let state = State {
            phase: Phase::Idle,
            backoff: Backoff::between(RPC_BACKOFF_MS_MIN, RPC_BACKOFF_MS_MAX),
            not_before: Instant::now(),
        };
        Arc::new(Self {
            node,
            address: address.to_owned(),
            class,
            local: Arc::clone(local),
            connection_table: Arc::clone(connection_table),
            relay: relay.cloned(),
            state: Mutex::new(state),
            backoff_reset: Notify::new(),
            rerouted: Notify::new(),
        })
    }

    /// Closes the connection, if there is one.
    pub(crate) fn close(&self) {
        if let Phase::Open(link) = &self.state.lock().phase {
            link.close_signal.set(CLOSED_LOCALLY.to_owned());
        }
    }

    /// Resets the backoff, because the node is known to be up.
    pub(crate) fn reset_backoff(&self) {
        let mut state = self.state.lock();
        state.backoff.reset();
        state.not_before = Instant::now();
        drop(state);
        self.backoff_reset.notify_waiters();
    }

    /// Closes the connection after a change of route, so that the next call connects again at once.
    pub(crate) fn reroute(&self) {
        let mut state = self.state.lock();
        if let Phase::Open(link) = &state.phase {
            link.close_signal.set(CLOSED_LOCALLY.to_owned());
            state.phase = Phase::Idle;
        }
        drop(state);
        self.rerouted.notify_waiters();
        self.reset_backoff();
    }

    /// The node that a new connection would go through, if any.
    fn via(&self) -> Option<NodeId> {
        self.relay.as_ref()?.via(self.node)
    }

    /// The open connection, or a new one.
    async fn link(self: &Arc<Self>) -> DialResult<Req, Resp> {
        loop {
            let backoff_reset = self.backoff_reset.notified();
            match self.next_connect_step() {
                ConnectStep::Use(link) => return Ok(link),
                ConnectStep::Await(mut outcome) => {
                    // All waiting calls share one attempt to connect.
                    return match outcome
                        .wait_for(Option::is_some)
                        .await
                        .map(|result| result.clone())
                    {
                        Ok(Some(dialled)) => dialled,
                        _ => Err(self.unreachable_error("the attempt to connect was given up")),
                    };
                }
                ConnectStep::Pause(until) => tokio::select! {
                    () = sleep_until(until) => {}
                    () = backoff_reset => {}
                },
            }
        }
    }

    /// Decides how a call gets its connection, and starts an attempt to connect if one is due.
    fn next_connect_step(self: &Arc<Self>) -> ConnectStep<Req, Resp> {
        let mut state = self.state.lock();
        match &state.phase {
            Phase::Open(link) if link.close_signal.reason().is_none() => {
                return ConnectStep::Use(Arc::clone(link));
            }
            Phase::Open(link) => {
                // A connection that ended soon after it opened counts as a failed attempt.
                // Otherwise a peer that closes each connection at once would be redialled without
                // any backoff.
                let lasted = link.opened_at.elapsed() >= Duration::from_millis(RPC_BACKOFF_MS_MAX);
                state.phase = Phase::Idle;
                if lasted {
                    state.backoff.reset();
                    state.not_before = Instant::now();
                } else {
                    state.note_failed_attempt();
                }
            }
            Phase::Dialling(outcome) => return ConnectStep::Await(outcome.clone()),
            Phase::Idle => {}
        }
        if state.not_before > Instant::now() {
            return ConnectStep::Pause(state.not_before);
        }
        let (sender, outcome) = watch::channel(None);
        state.phase = Phase::Dialling(outcome.clone());
        drop(state);
        // The attempt has its own task, so that it goes on when the call that began it gives up.
        let slot = Arc::clone(self);
        spawn::spawn("rpc connect", async move {
            let (via, dialled) = loop {
                let rerouted = slot.rerouted.notified();
                let via = slot.via();
                tokio::select! {
                    dialled = slot.open(via.is_some()) => break (via, dialled),
                    () = rerouted => {}
                }
            };
            slot.record_dial_result(&dialled);
            if slot.via() != via {
                slot.reroute();
            }
            sender.send_replace(Some(dialled));
        });
        ConnectStep::Await(outcome)
    }

    fn record_dial_result(&self, dialled: &DialResult<Req, Resp>) {
        let mut state = self.state.lock();
        match dialled {
            Ok(link) => state.phase = Phase::Open(Arc::clone(link)),
            Err(error) => {
                purlin_base::debug!(node = %self.node, class = ?self.class, %error, "cannot connect");
                state.phase = Phase::Idle;
                state.note_failed_attempt();
            }
        }
    }

    async fn open(&self, is_relayed: bool) -> DialResult<Req, Resp> {
        let versions = self.connection_table.versions();
        let hello = Hello { versions, ..member_hello(&self.local, Some(self.node)) };
        let trust = self.connection_table.trust.as_deref();
        let relay = self.relay.as_deref().filter(|_| is_relayed);
        let relay_route = relay.map(|relay| (relay, RelayRequest::new(self.node, self.class)));
        let (socket, welcome) =
            dial_with_route(&self.address, self.class, &hello, trust, relay_route).await?;
        let close_signal = CloseSignal::default();
        let incarnation = welcome.identity.incarnation;
        let slot = claim(
            &self.connection_table,
            self.node,
            incarnation,
            &self.address,
            self.class,
            &close_signal,
        )
        .await;
        let slot = slot.map_err(|reason| Error::Refused {
            address: self.address.clone(),
            reason: format!("two processes are node {}: {reason}", self.node),
        })?;
        let channel = start_client(socket, self.class, close_signal.clone(), Some(slot));
        Ok(Arc::new(Link { channel, close_signal, opened_at: Instant::now() }))
    }

    fn unreachable_error(&self, reason: &str) -> Error {
        Error::Unreachable { address: self.address.clone(), reason: reason.to_owned() }
    }

    /// Makes a call.
    async fn call(
        self: &Arc<Self>,
        payload: Payload,
        deadline: Duration,
        to_request: fn(Call) -> Req,
        from_response: fn(Resp) -> Option<CallResponse>,
    ) -> Result<Payload, Error> {
        check_size(&payload, self.class)?;
        let until = Instant::now() + deadline.min(Duration::from_millis(RPC_DEADLINE_MS_MAX));
        let mut retried = false;
        loop {
            let link = match self.next_connect_step() {
                ConnectStep::Use(link) => link,
                _ => Box::pin(timeout_at(until, self.link()))
                    .await
                    .map_err(|_| self.unreachable_error("no connection before the deadline"))??,
            };
            let outcome =
                call_over(&link.channel, &self.address, &payload, until, to_request, from_response)
                    .await;
            match outcome {
                // The connection was lost unnoticed, and this call was never sent, so a retry is
                // safe.
                Err(Error::Unreachable { .. }) if !retried && Instant::now() < until => {
                    link.close_signal.set("its calls go nowhere".to_owned());
                    retried = true;
                }
                outcome => return outcome,
            }
        }
    }
}

impl<Req, Resp> State<Req, Resp> {
    /// Records a failed attempt to connect, which postpones the next one.
    fn note_failed_attempt(&mut self) {
        let pause_ms = self.backoff.step().as_millis() as u64;
        // Jitter shortens the pause by up to a quarter, so that nodes do not all reconnect at once.
        let jitter_ms = rng::positive_i32().unsigned_abs() as u64 % (pause_ms / 4 + 1);
        self.not_before = Instant::now() + Duration::from_millis(pause_ms - jitter_ms);
    }
}

/// The slots of one class of connection, by node.
#[derive(Debug)]
pub(crate) struct PeerSlots<Req, Resp>(Mutex<BTreeMap<NodeId, Arc<Slot<Req, Resp>>>>);

impl<Req, Resp> Default for PeerSlots<Req, Resp> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

/// What a slot needs to connect: the identity, the connection table and the routes. Without routes
/// it always connects directly.
pub(crate) type DialContext<'a> =
    (&'a Arc<LocalIdentity>, &'a Arc<ConnectionTable>, Option<&'a Arc<Relay>>);

impl<Req: WireRequest, Resp: WireResponse> PeerSlots<Req, Resp> {
    /// Returns the node's slot. If the node's address has changed, a new slot replaces the old one,
    /// whose connection is closed.
    pub(crate) fn of(
        &self,
        node: NodeId,
        address: &str,
        class: Class,
        dial_context: DialContext<'_>,
    ) -> Arc<Slot<Req, Resp>> {
        let mut slots = self.0.lock();
        if let Some(slot) = slots.get(&node) {
            if slot.address == address {
                return Arc::clone(slot);
            }
            slot.close();
        }
        let slot = Slot::new(node, address, class, dial_context);
        slots.insert(node, Arc::clone(&slot));
        slot
    }

    pub(crate) fn reset_backoff(&self, node: NodeId) {
        let slots = self.0.lock();
        if let Some(slot) = slots.get(&node) {
            slot.reset_backoff();
        }
    }

    pub(crate) fn reroute(&self, node: NodeId) {
        let slots = self.0.lock();
        if let Some(slot) = slots.get(&node) {
            slot.reroute();
        }
    }

    pub(crate) fn forget(&self, node: NodeId) {
        let mut slots = self.0.lock();
        if let Some(slot) = slots.remove(&node) {
            slot.close();
        }
    }
}

/// Fails if the payload exceeds the frame limit of the other side.
pub(crate) fn check_size(payload: &Payload, class: Class) -> Result<(), Error> {
    // The margin is for the frame's header.
    let bytes = payload.length();
    let bytes_max = frame_bytes_max(class) - 1024;
    if bytes > bytes_max { Err(Error::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

/// The text by which a refusal for a duplicate node id is recognised. The refusal's numeric code is
/// not enough, because two other kinds of refusal have the same code. Every release uses these
/// words.
const DUPLICATE: &str = "another process with that id responds at";

/// Whether a connection was refused because two live processes have one node id.
pub fn is_duplicate(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if reason.contains(DUPLICATE))
}

/// Registers a connection in the table of live incarnations. If another incarnation holds the node
/// id, that incarnation is probed. If it responds, the new connection is refused as a duplicate,
/// and otherwise the old incarnation is evicted.
pub(crate) async fn claim(
    connection_table: &Arc<ConnectionTable>,
    node: NodeId,
    incarnation: IncarnationId,
    rpc: &str,
    class: Class,
    close_signal: &CloseSignal,
) -> Result<ConnectionSlot, String> {
    // The registration is tried several times, because another incarnation may register during the
    // probe.
    for _ in 0..3 {
        let competitor =
            match connection_table.claim(node, incarnation, rpc, class, close_signal.clone()) {
                Ok(slot) => return Ok(slot),
                Err(competitor) => competitor,
            };
        match probe(&competitor.rpc, connection_table.trust.as_deref()).await {
            ProbeResponse::Responds(identity)
                if identity.incarnation == competitor.incarnation && identity.node_id == node =>
            {
                return Err(format!("{DUPLICATE} {}", competitor.rpc));
            }
            _ => connection_table.evict(node, Some(competitor.incarnation)),
        }
    }
    Err("several processes claim that id at once".to_owned())
}

/// Starts the client side of a connection on the current runtime.
pub(crate) fn start_client<Req: WireRequest, Resp: WireResponse>(
    socket: Socket,
    class: Class,
    close_signal: CloseSignal,
    slot: Option<ConnectionSlot>,
) -> Channel<Req, Resp> {
    let transport = Transport::new(socket, frame_bytes_max(class), close_signal.clone());
    let (client, dispatch) = if class == Class::Bulk {
        let transport = transport.with_frame_semaphore(
            slot.as_ref().map(ConnectionSlot::frame_semaphore).unwrap_or_default(),
        );
        let (client, dispatch) = bulk::Client::new(transport, close_signal.clone());
        (Channel::Bulk(client), dispatch.boxed())
    } else {
        let mut config = tarpc::client::Config::default();
        config.max_in_flight_requests = RPC_CALLS_PER_CONNECTION_MAX;
        config.pending_request_buffer = RPC_CALLS_PER_CONNECTION_MAX;
        let new = tarpc::client::new(config, transport);
        (Channel::Tarpc(new.client), new.dispatch.map(drop).boxed())
    };
    spawn::spawn("rpc connection", async move {
        tokio::select! {
            // There is no error to handle, because the transport reports a broken connection as the
            // end of its stream.
            () = dispatch => {}
            () = close_signal.wait() => {}
        }
        // If no reason is recorded yet, this node has dropped its last handle.
        close_signal.set(CLOSED_LOCALLY.to_owned());
        purlin_base::debug!(?class, reason = close_signal.reason(), "a connection to a node ended");
        if let Some(slot) = slot {
            slot.release_and_report(&close_signal);
        }
    });
    client
}

/// One attempt at a call.
pub(crate) async fn call_over<Req: WireRequest, Resp: WireResponse>(
    channel: &Channel<Req, Resp>,
    address: &str,
    payload: &Payload,
    until: Instant,
    to_request: fn(Call) -> Req,
    from_response: fn(Resp) -> Option<CallResponse>,
) -> Result<Payload, Error> {
    // This ticket is unrelated to relaying. It records whether the call was handed to the
    // connection, and `withdraw` succeeds only if it was not.
    let ticket = Ticket::default();
    let call = to_request(Call { payload: payload.clone(), ticket: ticket.clone() });
    let context = context_until(until.into_std());
    let to_error = |ticket: &Ticket, reason: &str| {
        let address = address.to_owned();
        let reason = reason.to_owned();
        if ticket.withdraw() {
            Error::Unreachable { address, reason }
        } else {
            Error::Unknown { address, reason }
        }
    };
    let outcome = match channel {
        // Boxed, so that the bulk calls' futures stay small.
        Channel::Tarpc(channel) => Box::pin(timeout_at(until, channel.call(context, call))).await,
        Channel::Bulk(client) => Ok(client.call(context, call).await),
    };
    match outcome {
        Ok(Ok(response)) => match from_response(response) {
            Some(Ok(payload)) => Ok(payload),
            Some(Err(declined)) => {
                Err(Error::Declined { address: address.to_owned(), reason: declined.0 })
            }
            None => Err(to_error(&ticket, "it sent an unexpected response")),
        },
        Ok(Err(RpcError::Server(error))) => {
            Err(Error::Declined { address: address.to_owned(), reason: error.detail })
        }
        Ok(Err(RpcError::DeadlineExceeded)) | Err(_) => {
            Err(to_error(&ticket, "the deadline passed"))
        }
        Ok(Err(_)) => Err(to_error(&ticket, "the connection was lost")),
    }
}

/// Raft calls to one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct RaftPeer(pub(crate) Arc<Slot<RaftRequest, RaftResponse>>);

/// Control calls to one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ControlPeer(pub(crate) Arc<Slot<ClusterRequest, ClusterResponse>>);

/// Replica calls to one node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct BulkPeer(pub(crate) Arc<Slot<ReplicaRequest, ReplicaResponse>>);

/// Makes a call and extracts the matching variant of the response.
macro_rules! call {
    ($slot:expr, $payload:expr, $deadline:expr, $request:ident, $response:ident, $call:ident) => {
        $slot
            .call(
                $payload,
                $deadline,
                |call| $request::$call { call },
                |response| match response {
                    $response::$call(reply) => Some(reply),
                    _ => None,
                },
            )
            .await
    };
}

impl RaftPeer {
    /// Sends entries or a heartbeat.
    ///
    /// # Errors
    /// See [`Error`]; a deadline that passed after the call was sent is [`Error::Unknown`].
    pub async fn append_entries(
        &self,
        request: Payload,
        deadline: Duration,
    ) -> Result<Payload, Error> {
        call!(self.0, request, deadline, RaftRequest, RaftResponse, AppendEntries)
    }

    /// Asks for a vote.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn vote(&self, request: Payload, deadline: Duration) -> Result<Payload, Error> {
        call!(self.0, request, deadline, RaftRequest, RaftResponse, Vote)
    }

    /// Sends a piece of a snapshot.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn install_snapshot(
        &self,
        request: Payload,
        deadline: Duration,
    ) -> Result<Payload, Error> {
        call!(self.0, request, deadline, RaftRequest, RaftResponse, InstallSnapshot)
    }
}

impl ControlPeer {
    /// Waits for a connection without sending a call. If this fails, the caller can safely send its
    /// call to another node, because this node has not received it.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`], and never [`Error::Unknown`].
    pub async fn connect(&self, deadline: Duration) -> Result<(), Error> {
        match timeout_at(Instant::now() + deadline, self.0.link()).await {
            Ok(link) => link.map(|_| ()),
            Err(_) => Err(self.0.unreachable_error("no connection before the deadline")),
        }
    }

    /// Makes a control call.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn control(&self, request: Payload, deadline: Duration) -> Result<Payload, Error> {
        call!(self.0, request, deadline, ClusterRequest, ClusterResponse, Control)
    }

    /// Reads the node's wall clock.
    pub async fn clock(&self, deadline: Duration) -> Result<TimestampMs, Error> {
        let nothing = Payload::encode(&());
        call!(self.0, nothing, deadline, ClusterRequest, ClusterResponse, Clock)?.decode()
    }

    /// Checks that the node can be reached, and exchanges the routes for relaying with it.
    pub async fn ping(&self, request: Payload, deadline: Duration) -> Result<Payload, Error> {
        call!(self.0, request, deadline, ClusterRequest, ClusterResponse, Ping)
    }

    /// Gets a ticket for one relayed connection.
    pub(crate) async fn ticket(
        &self,
        relay_request: RelayRequest,
        deadline: Duration,
    ) -> Result<relay::Ticket, Error> {
        let relay_request = Payload::encode(&relay_request);
        call!(self.0, relay_request, deadline, ClusterRequest, ClusterResponse, Ticket)?.decode()
    }

    /// Makes a call to the node's handler of one feature, which `service` selects.
    pub(crate) async fn service(
        &self,
        service: Service,
        request: Payload,
        deadline: Duration,
    ) -> Result<Payload, Error> {
        macro_rules! by_service {
            ($($call:ident)*) => {
                match service {
                    $(Service::$call => {
                        call!(self.0, request, deadline, ClusterRequest, ClusterResponse, $call)
                    })*
                }
            };
        }
        by_service!(Audit Bucket ClusterCopy Delivery Lag Login Registry Transaction)
    }

    /// Asks the node for its identity. Unlike a probe, this uses the pooled connection.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn identify(&self, deadline: Duration) -> Result<Identity, Error> {
        let nothing = Payload::encode(&());
        call!(self.0, nothing, deadline, ClusterRequest, ClusterResponse, Identify)?.decode()
    }

    /// Asks to be let in again, as a member that may have lost its registration.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn admit(&self, request: Payload, deadline: Duration) -> Result<Payload, Error> {
        call!(self.0, request, deadline, ClusterRequest, ClusterResponse, Admit)
    }
}

impl BulkPeer {
    /// Fetches records.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn fetch(
        &self,
        request: &replica::FetchRequest,
        deadline: Duration,
    ) -> Result<replica::FetchResponse, Error> {
        let reply =
            call!(self.0, request.encode(), deadline, ReplicaRequest, ReplicaResponse, Fetch)?;
        replica::FetchResponse::decode(reply)
    }

    /// Reports to a leader how far this follower has flushed its logs.
    ///
    /// # Errors
    /// As [`RaftPeer::append_entries`].
    pub async fn report(
        &self,
        report: &replica::Report,
        deadline: Duration,
    ) -> Result<replica::ReportResponse, Error> {
        let report = Payload::encode(report);
        call!(self.0, report, deadline, ReplicaRequest, ReplicaResponse, Report)?.decode()
    }

    /// Reads batches from another replica, to repair a range that this replica cannot read. A peer
    /// that cannot supply them declines.
    pub async fn read_range(
        &self,
        request: &replica::RangeRequest,
        deadline: Duration,
    ) -> Result<bytes::Bytes, Error> {
        let request = Payload::encode(request);
        let reply = call!(self.0, request, deadline, ReplicaRequest, ReplicaResponse, ReadRange)?;
        Ok(reply.into_raw().concat().into())
    }
}
