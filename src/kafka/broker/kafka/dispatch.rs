//! Routes a request frame to its handler through the API table.
//!
//! Invariants:
//! - A request with an unsupported API or version, or a malformed body, closes the connection,
//!   because no response could be trusted to parse. The exception is ApiVersions, whose response to
//!   a version that is too new tells the client what to use instead (KIP-511).
//! - Only ApiVersions is dispatched before authentication.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::access::{Access, Restrictions};
use super::activity::Meter;
use super::broker::Broker;
use super::call::Call;
use super::connection::Service;
use super::events::Conduct;
use super::metrics::Metrics;
use super::outcome::Outcome;
use super::produce_targets::Targets;
use super::read_only::{self, Referrals};
use super::tap::TappedConnection;
use super::throttle::{MuteDeadline, Quotas};
use super::{apis, handlers};
use crate::delivery;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use purlin_base::protocol::messages::served;
use purlin_base::protocol::{ApiKey, DecodeError, Reader, RequestHeader, Str};
use purlin_replication::partition::late;
use purlin_security::access::{Principal, Session, TokenGroups};
use purlin_storage::Cursors;

/// A connection's latest login.
#[derive(Debug)]
struct AuthenticatedSession {
    session: Arc<Session>,
    /// The access checks that apply to the session, or `None` if it may do everything.
    restrictions: Option<Arc<Restrictions>>,
}

/// The requests of one connection.
#[derive(Debug)]
pub(super) struct Requests {
    broker: Arc<Broker>,
    client_host: Str,
    /// The other nodes to which the client was referred while this node has no metadata quorum.
    referrals: Arc<Referrals>,
    /// Ends the connection's share sessions when it closes.
    shares: Arc<delivery::Connection>,
    /// The cache of the topics that the connection produces to.
    targets: Arc<Targets>,
    /// What the connection's earlier requests say about its client: a tool, or a consumer.
    conduct: Arc<Conduct>,
    /// Counts the connection's requests for its client.
    meter: Arc<Meter>,
    /// The log positions at which the connection's last fetches ended.
    cursors: OnceLock<Arc<Cursors>>,
    /// Detects a transactional request that arrives on this connection after its producer has given
    /// up on it, and has gone on over a new connection.
    connection: Arc<late::Connection>,
    /// Whether any request so far had a flexible version (KIP-482).
    has_used_flexible: AtomicBool,
    /// Counts this connection as a producer's, from its first Produce on.
    producer_count_guard: OnceLock<Arc<()>>,
    /// The session until [`Self::authenticate`] is called.
    anonymous_session: Arc<Session>,
    authenticated: Mutex<Option<AuthenticatedSession>>,
    /// The time until which a quota keeps further requests from being read.
    mute: Arc<MuteDeadline>,
    /// The fault injector of `purlin dev --chaos`, which sees requests and may drop responses.
    tap: Option<Box<dyn TappedConnection>>,
}

impl Requests {
    /// Creates the state of a new connection, which is not authenticated yet.
    pub(super) fn new(broker: Arc<Broker>, peer: SocketAddr, listener: Arc<str>) -> Self {
        let address = peer.ip().to_canonical();
        Self {
            client_host: Str::from(format!("/{address}")),
            referrals: Arc::new(Referrals::new(&broker)),
            shares: Arc::default(),
            targets: Arc::default(),
            conduct: Arc::default(),
            meter: Meter::new(Arc::clone(&broker.hooks.activity), peer),
            cursors: OnceLock::new(),
            connection: Arc::default(),
            has_used_flexible: AtomicBool::new(false),
            producer_count_guard: OnceLock::new(),
            broker,
            anonymous_session: Arc::new(Session::new(Principal::anonymous(), address, listener)),
            authenticated: Mutex::default(),
            mute: Arc::default(),
            tap: None,
        }
    }

    /// Attaches the node's fault injector to this connection, if the node has one.
    pub(super) fn with_fault_injector(mut self, shutdown: &Shutdown) -> Self {
        self.tap = self.broker.hooks.tap.clone().map(|tap| tap.connect(shutdown.clone()));
        self
    }

    /// Notes a login. When a connection logs in again, it keeps its first principal, but takes the
    /// access groups that the new login's token names.
    pub(super) fn authenticate(&self, principal: Principal, groups: TokenGroups) {
        let mut authenticated = self.authenticated.lock();
        let first = authenticated.as_ref().map(|login| login.session.principal.clone());
        let principal = first.unwrap_or(principal);
        let session =
            Arc::new(Session { principal, groups, ..Session::clone(&self.anonymous_session) });
        let restrictions = Restrictions::of(&self.broker.policy, &session, &self.broker.context);
        *authenticated = Some(AuthenticatedSession { session, restrictions });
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

    fn holds_locks(&self) -> bool {
        self.shares.has_locks()
    }

    fn muted_for(&self) -> Option<Duration> {
        self.mute.remaining()
    }

    fn waited_for_memory(&self, time: Duration) {
        self.meter.waited_for_memory(time);
    }

    async fn call(&self, frame: Bytes) -> Outcome {
        let metrics = &self.broker.context.metrics;
        Metrics::add(&metrics.requests, 1);
        // `interest` is set if the fault injector wants to act on this request's outcome.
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
        let (header, reader) =
            decode_header(frame).map_err(|error| format!("request header: {error}"))?;
        let key = header.api_key;
        let call = self.build_call(header, frame_bytes);
        let api = served(key).ok_or_else(|| format!("API {key} is not served"))?;
        if !api.versions.contains(&call.version) {
            if key == ApiKey::ApiVersions {
                return Ok(Outcome::ResponseFrame(handlers::api_versions::refuse_version(&call)));
            }
            return Err(format!("{key} version {} is not served", call.version));
        }
        // The request waits while the node's clock settles after a jump, because that clock stamps
        // records and commits, and checks producers' timestamps.
        while self.broker.context.clock.is_settling() {
            Box::pin(tokio::time::sleep(CLOCK_POLL)).await;
        }
        self.check_state(key, &call)?;
        if key == ApiKey::Produce {
            self.producer_count_guard.get_or_init(|| self.broker.hooks.sockets.count_producer());
        }
        let handler = async {
            let mut handling = apis::route(key, &self.broker, &call, reader)?;
            if !matches!(key, ApiKey::Produce | ApiKey::Fetch) {
                handling = call.trace.watch(handling);
            }
            Ok::<_, String>(handling.await)
        };
        let outcome = call.quotas.timed(handler).await;
        call.trace.handled(matches!(outcome, Err(_) | Ok(Outcome::Close(_))));
        let outcome = outcome?;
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
        if Arc::ptr_eq(&call.session, &self.anonymous_session) {
            return Err(format!("{key} was sent before authentication"));
        }
        if call.access.is_restricted() && self.broker.context.metadata.has_outdated_access() {
            // The connection is closed instead of checking outdated ACLs, because clients retry
            // after a disconnect, but give up on an authorisation error.
            return Err("this node's ACLs may be outdated until it reaches the quorum".to_owned());
        }
        if key == ApiKey::InitProducerId && read_only::is_without_quorum(&self.broker) {
            // The connection is closed, because after an error response the client would retry on
            // this same connection for ever.
            return Err("a producer id needs the metadata quorum".to_owned());
        }
        Ok(())
    }

    /// Notes and returns whether this request or an earlier one has a flexible version (KIP-482).
    /// librdkafka and Java begin each connection with one. The result is taken as a sign that the
    /// client can be asked to repeat a transactional request, which KafkaJS cannot.
    fn record_flexible_version(&self, header: &RequestHeader) -> bool {
        let has_used_flexible = self.has_used_flexible.load(Relaxed)
            || served(header.api_key).is_some_and(|api| header.api_version >= api.flexible_from);
        self.has_used_flexible.store(has_used_flexible, Relaxed);
        has_used_flexible
    }

    /// Gathers what a handler needs to know about one request and its connection.
    fn build_call(&self, header: RequestHeader, frame_bytes: usize) -> Call {
        let can_retry = self.record_flexible_version(&header);
        let received_at = Instant::now();
        let client_id = header.client_id.as_ref();
        let authenticated = self.authenticated.lock();
        let user = authenticated.as_ref().map(|login| &login.session.principal);
        let trace = self.meter.begin(header.api_key, user, client_id, received_at);
        let (session, access, quotas) = match &*authenticated {
            Some(AuthenticatedSession { session, restrictions }) => {
                let image = self.broker.context.metadata.image();
                let rules = image.state().access();
                let meters = &self.broker.meters;
                let quotas = Quotas::new(rules, meters, &self.mute, session, client_id, &trace);
                (Arc::clone(session), Access::new(restrictions.as_ref(), header.api_key), quotas)
            }
            None => (Arc::clone(&self.anonymous_session), Access::default(), Quotas::default()),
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
            conduct: Arc::clone(&self.conduct),
            cursors: (header.api_key == ApiKey::Fetch && self.tap.is_none())
                .then(|| Arc::clone(self.cursors.get_or_init(Arc::default))),
            connection: Arc::clone(&self.connection),
            can_retry,
            session,
            access,
            quotas,
            received_at,
            trace,
        }
    }
}

/// Decodes a frame's header. Only the reader refers to the frame afterwards, so once it is dropped,
/// the log can write offsets into the batches without copying them.
fn decode_header(frame: Bytes) -> Result<(RequestHeader, Reader), DecodeError> {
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
        let (header, mut reader) = decode_header(frame).expect("a header");
        let mut request: ProduceRequest =
            decode_request(&mut reader, header.api_version).expect("ours");
        drop(reader);
        let records = request.topic_data[0].partition_data[0].records.take().expect("records");
        assert!(records.try_into_mut().is_ok(), "somebody else holds the frame");
    }
}
