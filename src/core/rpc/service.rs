//! The services, as tarpc knows them, and the numbers of their calls on the wire.
//!
//! tarpc keeps track of calls, deadlines and cancellations. What is on the wire is ours
//! ([`super::frame`]): tarpc's own encoding of deadlines would let a peer panic the receiver, and
//! its encoding of bytes copies them.

use super::frame::{Frame, FrameError, Kind};
use super::handlers::Declined;
use super::relay::Relay;
use super::{Caller, ControlHandler, Identity, Payload, RaftHandler, ReplicaHandler, replica};
use crate::limits::RPC_DEADLINE_MS_MAX;
use bytes::Bytes;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tarpc::context::{self, Context};
use tarpc::{ClientMessage, Request, Response};

/// Whether a call was handed to the connection. The caller and the writer decide that atomically,
/// so that a call which is reported as never sent is never sent later.
#[derive(Debug, Clone, Default)]
pub(super) struct Ticket(Arc<AtomicU8>);

const WAITING: u8 = 0;
const SENT: u8 = 1;
const WITHDRAWN: u8 = 2;

impl Ticket {
    fn change(&self, to: u8) -> bool {
        self.0.compare_exchange(WAITING, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Takes the call back. True when it was not handed over, and never will be.
    pub(super) fn withdraw(&self) -> bool {
        self.change(WITHDRAWN)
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
    /// A step of a restore point, or a probe of the bucket.
    async fn bucket(call: Call) -> CallResponse;
    /// A step of a mirror, or its status.
    async fn mirror(call: Call) -> CallResponse;
    /// The node's wall clock.
    async fn clock(call: Call) -> CallResponse;
    /// A step of a replica audit.
    async fn audit(call: Call) -> CallResponse;
    /// A check of the link, and an exchange of routes.
    async fn ping(call: Call) -> CallResponse;
    /// A ticket for one relayed connection.
    async fn ticket(call: Call) -> CallResponse;
    /// Dead letters and figures of share groups.
    async fn delivery(call: Call) -> CallResponse;
    /// The administrator's login, for a node that has none.
    async fn login(call: Call) -> CallResponse;
    /// The ends and the next records of partitions, for the positions of groups.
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
    const NUMBERS: &[u8];
    fn into_parts(self) -> (u8, Call);
    fn from_parts(number: u8, call: Call) -> Option<Self>;
}

/// A service's responses on the wire.
pub(super) trait WireResponse: Sized + Send + 'static {
    fn into_parts(self) -> (u8, CallResponse);
    fn from_parts(number: u8, reply: CallResponse) -> Option<Self>;
}

macro_rules! numbered {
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

numbered!(ClusterRequest, ClusterResponse, {
    10 => Registry, 11 => Bucket, 12 => Mirror, 13 => Login, 14 => Lag,
    1 => Identify, 2 => Control, 3 => Admit, 4 => Transaction, 5 => Clock, 6 => Audit,
    7 => Ping, 8 => Ticket, 9 => Delivery,
});
numbered!(RaftRequest, RaftResponse, { 1 => AppendEntries, 2 => Vote, 3 => InstallSnapshot, });
numbered!(ReplicaRequest, ReplicaResponse, { 1 => Fetch, 2 => Report, 3 => ReadRange, });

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
                if !ticket.change(SENT) {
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
            // tarpc itself turned the call away: too many at once.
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
    // Nothing sets a trace context, and looking for one is costly.
    static EMPTY: LazyLock<Context> = LazyLock::new(context::current);
    let mut context = *EMPTY;
    context.deadline = deadline;
    context
}

/// Hands the calls of one connection to a handler.
#[derive(Debug)]
pub(super) struct Calls<H> {
    pub(super) handler: Arc<H>,
    pub(super) caller: Caller,
    pub(super) own: Arc<Identity>,
    pub(super) relay: Arc<Relay>,
}

impl<H> Clone for Calls<H> {
    fn clone(&self) -> Self {
        Self {
            handler: Arc::clone(&self.handler),
            caller: self.caller.clone(),
            own: Arc::clone(&self.own),
            relay: Arc::clone(&self.relay),
        }
    }
}

impl<H> Calls<H> {
    fn check_member(&self) -> Result<(), Declined> {
        let refusal = || Declined("a process without a node id may only ask for one".to_owned());
        self.caller.node.map(drop).ok_or_else(refusal)
    }
}

impl<C: ControlHandler> Cluster for Calls<C> {
    async fn identify(self, _: Context, _: Call) -> CallResponse {
        Ok(Payload::encode(&*self.own))
    }

    async fn control(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.control(self.caller, call.payload).await
    }

    async fn admit(self, _: Context, call: Call) -> CallResponse {
        self.handler.admit(self.caller, call.payload).await
    }

    async fn transaction(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.transaction(self.caller, call.payload).await
    }

    async fn mirror(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.mirror(self.caller, call.payload).await
    }

    async fn lag(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.lag(self.caller, call.payload).await
    }

    async fn login(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.login(self.caller, call.payload).await
    }

    async fn bucket(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.bucket(self.caller, call.payload).await
    }

    async fn registry(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.registry(self.caller, call.payload).await
    }

    async fn clock(self, _: Context, _: Call) -> CallResponse {
        self.check_member()?;
        let time = self.handler.wall_clock();
        Ok(Payload::encode(&time.ok_or_else(|| Declined("this node shows no clock".to_owned()))?))
    }

    async fn audit(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.audit(self.caller, call.payload).await
    }

    async fn delivery(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.delivery(self.caller, call.payload).await
    }

    async fn ping(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        self.handler.ping(self.caller, call.payload)
    }

    async fn ticket(self, _: Context, call: Call) -> CallResponse {
        self.check_member()?;
        Ok(Payload::encode(&self.relay.issue(call.payload.decode()?)?))
    }
}

impl<R: RaftHandler> Raft for Calls<R> {
    async fn append_entries(self, _: Context, call: Call) -> CallResponse {
        self.handler.append_entries(self.caller, call.payload).await
    }

    async fn vote(self, _: Context, call: Call) -> CallResponse {
        self.handler.vote(self.caller, call.payload).await
    }

    async fn install_snapshot(self, _: Context, call: Call) -> CallResponse {
        self.handler.install_snapshot(self.caller, call.payload).await
    }
}

impl<P: ReplicaHandler> Replica for Calls<P> {
    async fn fetch(self, _: Context, call: Call) -> CallResponse {
        let request = replica::FetchRequest::decode(&call.payload)?;
        Ok(self.handler.fetch(self.caller, request).await.encode())
    }

    async fn report(self, _: Context, call: Call) -> CallResponse {
        let report = replica::Report::decode(&call.payload)?;
        Ok(Payload::encode(&self.handler.report(self.caller, report).await))
    }

    async fn read_range(self, _: Context, call: Call) -> CallResponse {
        let read = self.handler.read_range(self.caller, call.payload.decode()?).await;
        let batches = read.map_err(|error| Declined(error.to_string()))?;
        Ok(Payload::encode(&()).with_raw(vec![batches]))
    }
}
