//! Routes a request frame to its handler through the API table, and encodes the response.
//!
//! Invariants:
//! - A request with an unsupported API or version, or a malformed body, closes the connection,
//!   because no response could be trusted to parse. The exception is ApiVersions, whose response to
//!   a version that is too new tells the client what to use instead (KIP-511).
//! - Only ApiVersions is dispatched before authentication.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::access::{Access, Restrictions};
use super::budget::Lease;
use super::connection::{Outcome, ResponseFrame, Service};
use super::context::Context;
use super::fetch_session::SessionCache;
use super::metrics::Metrics;
use super::output::Deferred;
use super::producer_ids::ProducerIds;
use super::read_only::{self, Referrals};
use super::tap::TappedConnection;
use super::throttle::{self, Mute, Quotas};
use super::{apis, handlers};
use crate::delivery;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn::Handover;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use purlin_base::protocol::messages::served;
use purlin_base::protocol::{
    ApiKey, DecodeError, ErrorCode, Message as _, Reader, Request, RequestHeader, ResponseHeader,
    Str, Writer,
};
use purlin_replication::partition::late;
use purlin_security::access::{Meters, Policy, Principal, Session, TokenGroups};
use purlin_storage::{Cursors, Part};

/// What all connections share.
#[derive(Debug)]
pub(super) struct Broker {
    /// The node's metadata, partitions, coordinators and settings.
    pub(super) context: Context,
    pub(super) hooks: super::Hooks,
    /// The incremental fetch sessions (KIP-227).
    pub(super) sessions: SessionCache,

    /// Ids for idempotent producers.
    pub(super) producer_ids: ProducerIds,
    /// Topics that are being created because a Metadata request named them.
    pub(super) auto_creations: handlers::AutoCreations,
    pub(super) policy: Arc<Policy>,
    pub(super) appends: Handover,
    meters: Arc<Meters>,
}

impl Broker {
    /// Creates the state that all connections share.
    pub(super) fn new(context: Context, hooks: super::Hooks) -> Self {
        Self {
            policy: Arc::new(context.config.access_policy()),
            context,
            hooks,
            sessions: SessionCache::default(),

            producer_ids: ProducerIds::default(),
            appends: Handover::default(),
            auto_creations: handlers::AutoCreations::default(),
            meters: Arc::default(),
        }
    }

    /// Waits for the address's connection quota. False if the new connection must be closed.
    pub(super) async fn admit_connection(&self, peer: IpAddr) -> bool {
        let rules = Arc::clone(self.context.metadata.image().state().access());
        let Some(delay) = throttle::connection_delay(&rules, &self.meters, peer) else {
            purlin_base::debug!(%peer, "closing a connection beyond connection_creation_rate");
            return false;
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        true
    }
}

/// One request, apart from its body.
#[derive(Debug, Clone)]
pub(super) struct Call {
    /// The API version of the request, which the response must use too.
    pub(super) version: i16,
    /// The response echoes this, so that the client can match it to the request.
    pub(super) correlation_id: i32,
    /// What the client calls itself.
    pub(super) client_id: Option<Str>,
    /// Where the client connects from, as Kafka prints it: `/10.0.0.1`.
    pub(super) client_host: Str,
    /// Size of the whole request.
    pub(super) frame_bytes: usize,
    /// The connection's state in read-only mode.
    pub(super) referrals: Arc<Referrals>,
    /// Ends the connection's share sessions when it closes.
    pub(super) shares: Arc<delivery::Connection>,
    pub(super) targets: Arc<handlers::produce::Targets>,
    /// The positions at which this connection's reads of older records continue. Only a fetch has
    /// them, and not under a tap, because records that a tap inspects cannot be sent in parts.
    pub(super) cursors: Option<Arc<Cursors>>,
    /// Distinguishes a transactional producer's late requests from its new ones.
    pub(super) connection: Arc<late::Connection>,
    /// Whether the client can be asked to repeat a transactional request. KafkaJS passes such an
    /// error to the application.
    pub(super) can_repeat: bool,
    /// The principal, address and listener.
    pub(super) session: Arc<Session>,
    pub(super) access: Access,
    pub(super) quotas: Quotas,
    pub(super) received_at: Instant,
}

impl Call {
    /// The name to which shared resources are accounted: the principal, or `otherwise` for an
    /// anonymous client.
    pub(super) fn owner<'a>(&'a self, otherwise: &'a str) -> &'a str {
        if self.session.principal.is_anonymous() {
            otherwise
        } else {
            self.session.principal.as_str()
        }
    }

    /// The connection of a transactional request. A client that cannot prove that it is alive by
    /// repeating the request counts as alive, unless it has used a newer connection.
    pub(super) fn producer_connection(&self) -> &Arc<late::Connection> {
        if !self.can_repeat {
            self.connection.confirm();
        }
        &self.connection
    }

    /// Encodes the response to this call, and records its metrics.
    pub(super) fn response<R: Request>(&self, response: &R::Response) -> ResponseFrame {
        self.response_with_lease::<R>(response, None)
    }

    /// As [`Self::response`], with the lease that reserves the memory of its records.
    pub(super) fn response_with_lease<R: Request>(
        &self,
        response: &R::Response,
        lease: Option<Lease>,
    ) -> ResponseFrame {
        self.response_in_parts::<R>(response, lease, Vec::new())
    }

    /// As [`Self::response_with_lease`]. `rests` has what follows each of the response's fields of
    /// records, in their order, or is empty.
    pub(super) fn response_in_parts<R: Request>(
        &self,
        response: &R::Response,
        lease: Option<Lease>,
        rests: Vec<Vec<Part>>,
    ) -> ResponseFrame {
        let mut writer = Writer::framed();
        if !rests.is_empty() {
            writer.defer(rests.iter().map(|parts| parts.iter().map(Part::bytes).sum()).collect());
        }
        ResponseHeader::new(self.correlation_id).encode(&mut writer, R::KEY, self.version);
        response.encode(&mut writer, self.version);
        writer.errors().iter().for_each(|code| metrics::request_error(R::KEY, *code));
        metrics::request(R::KEY, self.received_at.elapsed());
        let deferred = Deferred::at(writer.deferred_positions(), rests);
        // Java 4.4 would keep a refused connection to its coordinator, and wait on it for ever.
        let is_last = writer.errors().contains(&ErrorCode::RebootstrapRequired);
        ResponseFrame { chunks: writer.into_chunks(), deferred, lease, is_last }
    }
}

/// A connection's latest login.
#[derive(Debug)]
struct Authenticated {
    session: Arc<Session>,
    restrictions: Option<Arc<Restrictions>>,
}

/// The requests of one connection.
#[derive(Debug)]
pub(super) struct Requests {
    broker: Arc<Broker>,
    client_host: Str,
    referrals: Arc<Referrals>,
    shares: Arc<delivery::Connection>,
    targets: Arc<handlers::produce::Targets>,
    cursors: OnceLock<Arc<Cursors>>,
    connection: Arc<late::Connection>,
    is_flexible: AtomicBool,
    /// Counts this connection as a producer's, from its first Produce on.
    as_producer: OnceLock<Arc<()>>,
    /// The session until [`Self::authenticate`] is called.
    unauthenticated: Arc<Session>,
    authenticated: Mutex<Option<Authenticated>>,
    mute: Arc<Mute>,
    tap: Option<Box<dyn TappedConnection>>,
}

impl Requests {
    /// Creates the state of a new connection, which is not authenticated yet.
    pub(super) fn new(broker: Arc<Broker>, peer: IpAddr, listener: Arc<str>) -> Self {
        let address = peer.to_canonical();
        Self {
            client_host: Str::from(format!("/{address}")),
            referrals: Arc::new(Referrals::new(&broker)),
            shares: Arc::default(),
            targets: Arc::default(),
            cursors: OnceLock::new(),
            connection: Arc::default(),
            is_flexible: AtomicBool::new(false),
            as_producer: OnceLock::new(),
            broker,
            unauthenticated: Arc::new(Session::new(Principal::anonymous(), address, listener)),
            authenticated: Mutex::default(),
            mute: Arc::default(),
            tap: None,
        }
    }

    /// Connects the node's tap, if it has one.
    pub(super) fn tapped(mut self, shutdown: &Shutdown) -> Self {
        self.tap = self.broker.hooks.tap.clone().map(|tap| tap.connect(shutdown.clone()));
        self
    }

    /// Notes a login. A connection keeps its first principal, and has the groups of its last token.
    pub(super) fn authenticate(&self, principal: Principal, groups: TokenGroups) {
        let mut authenticated = self.authenticated.lock();
        let first = authenticated.as_ref().map(|login| login.session.principal.clone());
        let principal = first.unwrap_or(principal);
        let session =
            Arc::new(Session { principal, groups, ..Session::clone(&self.unauthenticated) });
        let restrictions = Restrictions::of(&self.broker.policy, &session, &self.broker.context);
        *authenticated = Some(Authenticated { session, restrictions });
    }
}

impl Service for Requests {
    fn opened(&self, socket: &Arc<tokio::net::tcp::OwnedWriteHalf>) {
        self.broker.hooks.sockets.add(socket);
    }

    /// True for Produce, because a producer with acks=0 may close its connection right after
    /// sending.
    fn outlives_peer(&self, frame: &[u8]) -> bool {
        frame.starts_with(&ApiKey::Produce.to_i16().to_be_bytes())
    }

    fn is_at_work(&self) -> bool {
        self.shares.has_locks()
    }

    fn muted_for(&self) -> Option<Duration> {
        self.mute.remaining()
    }

    async fn call(&self, frame: Bytes) -> Outcome {
        let metrics = &self.broker.context.metrics;
        Metrics::add(&metrics.requests, 1);
        let interest = self.tap.as_ref().and_then(|tap| tap.request(&frame));
        let outcome = self.dispatch(frame).await.unwrap_or_else(Outcome::Close);
        if matches!(outcome, Outcome::Close(_)) {
            Metrics::add(&metrics.requests_rejected, 1);
        }
        match interest {
            Some(interest) => Box::pin(interest.apply(outcome)).await,
            None => outcome,
        }
    }
}

/// How often a request checks whether the clock has settled after a jump.
const CLOCK_POLL: Duration = Duration::from_millis(5);

impl Requests {
    /// Runs the handler of one frame. An error is the reason to close the connection.
    async fn dispatch(&self, frame: Bytes) -> Result<Outcome, String> {
        let frame_bytes = frame.len();
        let (header, reader) = begin(frame).map_err(|error| format!("request header: {error}"))?;
        let key = header.api_key;
        let call = self.call_of(header, frame_bytes);
        let api = served(key).ok_or_else(|| format!("API {key} is not served"))?;
        if !api.versions.contains(&call.version) {
            if key == ApiKey::ApiVersions {
                return Ok(Outcome::ResponseFrame(handlers::api_versions::refuse_version(&call)));
            }
            return Err(format!("{key} version {} is not served", call.version));
        }
        // Records and commits are stamped, and timestamps are checked, by the node's clock.
        while self.broker.context.clock.is_settling() {
            Box::pin(tokio::time::sleep(CLOCK_POLL)).await;
        }
        self.check_state(key, &call)?;
        if key == ApiKey::Produce {
            self.as_producer.get_or_init(|| self.broker.hooks.sockets.count_producer());
        }
        let handler =
            async { Ok::<_, String>(apis::route(key, &self.broker, &call, reader)?.await) };
        let outcome = call.quotas.timed(handler).await?;
        if self.connection.is_superseded() {
            return Err(format!("{key} came late: its transactional producer has reconnected"));
        }
        if matches!(outcome, Outcome::Nothing | Outcome::Close(_)) {
            metrics::request(key, call.received_at.elapsed());
        }
        Ok(outcome)
    }

    /// Whether the connection and the node can serve this API now.
    fn check_state(&self, key: ApiKey, call: &Call) -> Result<(), String> {
        if key == ApiKey::ApiVersions {
            return Ok(());
        }
        if Arc::ptr_eq(&call.session, &self.unauthenticated) {
            return Err(format!("{key} was sent before authentication"));
        }
        if call.access.is_restricted() && self.broker.context.metadata.has_outdated_access() {
            // Clients retry after a disconnect, but give up on an authorisation error.
            return Err("this node's ACLs may be outdated until it reaches the quorum".to_owned());
        }
        if key == ApiKey::InitProducerId && read_only::is_without_quorum(&self.broker) {
            // After an error the client would retry on this connection for ever.
            return Err("a producer id needs the metadata quorum".to_owned());
        }
        Ok(())
    }

    /// Whether this request or an earlier one has a flexible version (KIP-482). librdkafka and Java
    /// begin each connection with one.
    fn note_version(&self, header: &RequestHeader) -> bool {
        let is_flexible = self.is_flexible.load(Relaxed)
            || served(header.api_key).is_some_and(|api| header.api_version >= api.flexible_from);
        self.is_flexible.store(is_flexible, Relaxed);
        is_flexible
    }

    fn call_of(&self, header: RequestHeader, frame_bytes: usize) -> Call {
        let can_repeat = self.note_version(&header);
        let (session, access, quotas) = match &*self.authenticated.lock() {
            Some(Authenticated { session, restrictions }) => {
                let image = self.broker.context.metadata.image();
                let rules = image.state().access();
                let client_id = header.client_id.as_ref();
                let quotas =
                    Quotas::new(rules, &self.broker.meters, &self.mute, session, client_id);
                (Arc::clone(session), Access::new(restrictions.as_ref(), header.api_key), quotas)
            }
            None => (Arc::clone(&self.unauthenticated), Access::default(), Quotas::default()),
        };
        Call {
            version: header.api_version,
            correlation_id: header.correlation_id,
            client_id: header.client_id,
            client_host: self.client_host.clone(),
            frame_bytes,
            referrals: Arc::clone(&self.referrals),
            shares: Arc::clone(&self.shares),
            targets: Arc::clone(&self.targets),
            cursors: (header.api_key == ApiKey::Fetch && self.tap.is_none())
                .then(|| Arc::clone(self.cursors.get_or_init(Arc::default))),
            connection: Arc::clone(&self.connection),
            can_repeat,
            session,
            access,
            quotas,
            received_at: Instant::now(),
        }
    }
}

/// Decodes a frame's header. Only the reader refers to the frame afterwards, so once it is dropped,
/// the log can write offsets into the batches without copying them.
fn begin(frame: Bytes) -> Result<(RequestHeader, Reader), DecodeError> {
    let mut reader = Reader::new(frame);
    let header = RequestHeader::decode(&mut reader)?;
    let client_id = header.client_id.as_ref().map(Str::detach);
    Ok((RequestHeader { client_id, unknown_tagged_fields: Default::default(), ..header }, reader))
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::header::{decode_request, encode_request};
    use purlin_base::protocol::messages::produce::{
        PartitionProduceData, ProduceRequest, TopicProduceData,
    };

    /// Else each batch is copied before it is stamped (found by reading, 2026-12).
    #[test]
    fn the_records_of_a_request_are_the_last_to_hold_it() {
        let data = PartitionProduceData {
            records: Some(Bytes::from(vec![7; 100_000])),
            ..Default::default()
        };
        let topic = TopicProduceData { partition_data: vec![data], ..Default::default() };
        let request = ProduceRequest { topic_data: vec![topic], ..Default::default() };
        let chunks = encode_request(&request, 13, 1, Some(&Str::from("a client")));
        let frame = Bytes::from(chunks.concat()).slice(4..);
        let (header, mut reader) = begin(frame).expect("a header");
        let mut request: ProduceRequest =
            decode_request(&mut reader, header.api_version).expect("ours");
        drop(reader);
        let records = request.topic_data[0].partition_data[0].records.take().expect("records");
        assert!(records.try_into_mut().is_ok(), "somebody else holds the frame");
    }
}
