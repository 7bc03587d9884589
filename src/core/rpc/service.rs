//! The rpc services between nodes, as tarpc knows them, and the numbers of their calls on the wire.
//!
//! tarpc keeps track of calls, deadlines and cancellations, but the wire format is this crate's
//! ([`super::frame`]). tarpc's own encoding of deadlines would let a peer panic the receiver, and
//! its encoding of bytes copies them.

use super::Payload;
use super::frame::{Frame, FrameError, Kind};
use super::handlers::Declined;
use crate::limits::RPC_DEADLINE_MS_MAX;
use bytes::Bytes;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tarpc::context::{self, Context};
use tarpc::{ClientMessage, Request, Response};

/// The feature whose handler gets a call. Each variant stands for the method of the same name in
/// the `Cluster` service below.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Audit,
    Bucket,
    ClusterCopy,
    Delivery,
    Lag,
    Login,
    Registry,
    Transaction,
}

/// Whether a call was handed to the connection. The caller and the connection's writer decide that
/// atomically, so that a call which is reported as never sent is never sent later.
#[derive(Debug, Clone, Default)]
pub(super) struct Ticket(Arc<AtomicU8>);

/// The state of a `Ticket` whose call is still queued. It then becomes `SENT` or `WITHDRAWN`.
const WAITING: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

impl Ticket {
    /// Moves the state from `WAITING` to `to`. Returns false if the call was already sent or
    /// withdrawn.
    fn try_leave_waiting(&self, to: u8) -> bool {
        self.0.compare_exchange(WAITING, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Takes the call back. True when it was not handed over, and never will be.
    pub(super) fn withdraw(&self) -> bool {
        self.try_leave_waiting(WITHDRAWN)
    }
}

/// A call: its payload, and whether it was sent.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) payload: Payload,
    pub(super) ticket: Ticket,
}

/// The response to a call, or the handler's refusal.
pub(super) type CallResponse = Result<Payload, Declined>;

/// The control calls, which any two nodes may exchange.
#[tarpc::service(derive = [])]
pub(super) trait Cluster {
    /// Returns the called node's identity.
    async fn identify(call: Call) -> CallResponse;
    /// Registration, heartbeats, forwarded proposals.
    async fn control(call: Call) -> CallResponse;
    /// Admits a process that has no node id.
    async fn admit(call: Call) -> CallResponse;
    /// Verification of transactional writes, and markers.
    async fn transaction(call: Call) -> CallResponse;
    /// A request to the schema registry's leader.
    async fn registry(call: Call) -> CallResponse;
    /// A step in creating a restore point (a moment to restore to), or a probe of the bucket.
    async fn bucket(call: Call) -> CallResponse;
    /// A step in copying topics from another cluster, or the status of that copy.
    async fn cluster_copy(call: Call) -> CallResponse;
    /// The node's wall clock.
    async fn clock(call: Call) -> CallResponse;
    /// A step of an audit, which compares the logs of a partition's replicas.
    async fn audit(call: Call) -> CallResponse;
    /// Checks that the node can be reached, and exchanges the routes by which nodes relay
    /// connections for peers that cannot reach each other.
    async fn ping(call: Call) -> CallResponse;
    /// Issues a one-time token with which the called node relays a connection. It is unrelated to
    /// the `Ticket` type above.
    async fn ticket(call: Call) -> CallResponse;
    /// A call about the dead-letter records or the statistics of share groups.
    async fn delivery(call: Call) -> CallResponse;
    /// Asks for the administrator's password. The caller is a node whose stored login is missing or
    /// outdated.
    async fn login(call: Call) -> CallResponse;
    /// The end offsets and next records of partitions, for the positions and lag of consumer
    /// groups.
    async fn lag(call: Call) -> CallResponse;
}

/// The calls between members of the metadata quorum.
#[tarpc::service(derive = [])]
pub(super) trait Raft {
    /// Entries, or a heartbeat.
    async fn append_entries(call: Call) -> CallResponse;
    /// A vote.
    async fn vote(call: Call) -> CallResponse;
    /// A piece of a snapshot.
    async fn install_snapshot(call: Call) -> CallResponse;
}

/// The calls of partition replication.
#[tarpc::service(derive = [])]
pub(super) trait Replica {
    /// A follower's fetch.
    async fn fetch(call: Call) -> CallResponse;
    /// A follower's report of what it has flushed.
    async fn report(call: Call) -> CallResponse;
    /// Batches for a repair, from any replica.
    async fn read_range(call: Call) -> CallResponse;
}

/// A service's requests on the wire.
pub(super) trait WireRequest: tarpc::RequestName + Sized + Send + 'static {
    /// The wire numbers of all calls of the service.
    const NUMBERS: &[u8];
    fn into_parts(self) -> (u8, Call);
    fn from_parts(number: u8, call: Call) -> Option<Self>;
}

/// A service's responses on the wire.
pub(super) trait WireResponse: Sized + Send + 'static {
    fn into_parts(self) -> (u8, CallResponse);
    fn from_parts(number: u8, reply: CallResponse) -> Option<Self>;
}

/// Implements `WireRequest` and `WireResponse` for a service, from the wire number of each call.
macro_rules! impl_wire_numbers {
    ($request:ident, $response:ident, { $($number:literal => $call:ident,)* }) => {
        impl WireRequest for $request {
            const NUMBERS: &[u8] = &[$($number),*];
            fn into_parts(self) -> (u8, Call) {
                match self { $(Self::$call { call } => ($number, call),)* }
            }
            fn from_parts(number: u8, call: Call) -> Option<Self> {
                match number { $($number => Some(Self::$call { call }),)* _ => None }
            }
        }
        impl WireResponse for $response {
            fn into_parts(self) -> (u8, CallResponse) {
                match self { $(Self::$call(reply) => ($number, reply),)* }
            }
            fn from_parts(number: u8, reply: CallResponse) -> Option<Self> {
                match number { $($number => Some(Self::$call(reply)),)* _ => None }
            }
        }
    };
}

impl_wire_numbers!(ClusterRequest, ClusterResponse, {
    10 => Registry, 11 => Bucket, 12 => ClusterCopy, 13 => Login, 14 => Lag,
    1 => Identify, 2 => Control, 3 => Admit, 4 => Transaction, 5 => Clock, 6 => Audit,
    7 => Ping, 8 => Ticket, 9 => Delivery,
});
impl_wire_numbers!(RaftRequest, RaftResponse, { 1 => AppendEntries, 2 => Vote, 3 => InstallSnapshot, });
impl_wire_numbers!(ReplicaRequest, ReplicaResponse, { 1 => Fetch, 2 => Report, 3 => ReadRange, });

/// What a connection writes.
pub(super) trait Outgoing {
    /// Returns `None` if the call was withdrawn.
    fn into_frame(self) -> Option<Frame>;
}

/// What a connection reads.
pub(super) trait Incoming: Sized {
    fn from_frame(frame: Frame) -> Result<Self, FrameError>;

    /// Whether the frame requests a call that this binary lacks.
    fn is_unknown_call(_: &Frame) -> bool {
        false
    }
}

impl<R: WireRequest> Outgoing for ClientMessage<R> {
    fn into_frame(self) -> Option<Frame> {
        match self {
            Self::Request(Request { context, id, message }) => {
                let (call, Call { payload, ticket }) = message.into_parts();
                if !ticket.try_leave_waiting(SENT) {
                    return None;
                }
                let left = context.deadline.saturating_duration_since(Instant::now());
                let deadline_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
                let (head, raw) = payload.into_parts();
                Some(Frame { kind: Kind::Request, call, id, deadline_ms, head, raw })
            }
            Self::Cancel { request_id, .. } => Some(Frame {
                kind: Kind::Cancel,
                call: 0,
                id: request_id,
                deadline_ms: 0,
                head: Bytes::new(),
                raw: Vec::new(),
            }),
            // tarpc has no other messages.
            _ => None,
        }
    }
}

impl<R: WireRequest> Incoming for ClientMessage<R> {
    fn is_unknown_call(frame: &Frame) -> bool {
        frame.kind == Kind::Request && !R::NUMBERS.contains(&frame.call)
    }

    fn from_frame(frame: Frame) -> Result<Self, FrameError> {
        match frame.kind {
            Kind::Request => {
                let payload = Payload::from_parts(frame.head, frame.raw);
                let call = Call { payload, ticket: Ticket::default() };
                let message = R::from_parts(frame.call, call)
                    .ok_or(FrameError::Malformed("its service has no such call"))?;
                let wait_ms = u64::from(frame.deadline_ms).min(RPC_DEADLINE_MS_MAX);
                Ok(Self::Request(Request {
                    context: context_until(Instant::now() + Duration::from_millis(wait_ms)),
                    id: frame.id,
                    message,
                }))
            }
            Kind::Cancel => {
                Ok(Self::Cancel { trace_context: Default::default(), request_id: frame.id })
            }
            _ => Err(FrameError::Malformed("only requests go this way")),
        }
    }
}

impl<R: WireResponse> Outgoing for Response<R> {
    fn into_frame(self) -> Option<Frame> {
        let (call, reply) = match self.message {
            Ok(response) => response.into_parts(),
            // tarpc itself refused the call, because too many were in flight.
            Err(error) => (0, Err(Declined(error.to_string()))),
        };
        let (kind, (head, raw)) = match reply {
            Ok(payload) => (Kind::CallResponse, payload.into_parts()),
            Err(Declined(reason)) => (Kind::Declined, (Bytes::from(reason), Vec::new())),
        };
        Some(Frame { kind, call, id: self.request_id, deadline_ms: 0, head, raw })
    }
}

impl<R: WireResponse> Incoming for Response<R> {
    fn from_frame(frame: Frame) -> Result<Self, FrameError> {
        let unknown = FrameError::Malformed("its service has no such call");
        let message = match frame.kind {
            Kind::CallResponse => {
                let payload = Payload::from_parts(frame.head, frame.raw);
                Ok(R::from_parts(frame.call, Ok(payload)).ok_or(unknown)?)
            }
            Kind::Declined => {
                let detail = String::from_utf8_lossy(&frame.head).into_owned();
                Err(tarpc::ServerError::new(std::io::ErrorKind::Other, detail))
            }
            _ => return Err(FrameError::Malformed("only responses go this way")),
        };
        Ok(Self { request_id: frame.id, message })
    }
}

/// A call's context with its own deadline.
pub(super) fn context_until(deadline: Instant) -> Context {
    // One empty context is reused, because nothing sets a trace context and looking for one is
    // costly.
    static EMPTY: LazyLock<Context> = LazyLock::new(context::current);
    let mut context = *EMPTY;
    context.deadline = deadline;
    context
}
