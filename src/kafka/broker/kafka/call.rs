//! The context of one request: who sent it, on which connection, and how its response is encoded.

use super::access::Access;
use super::activity::Trace;
use super::outcome::ResponseFrame;
use super::output::DeferredRecords;
use super::produce_targets::Targets;
use super::read_only::Referrals;
use super::throttle::Quotas;
use crate::delivery;
use purlin_base::env::budget::Lease;
use purlin_base::metrics;
use purlin_base::protocol::{ErrorCode, Message as _, Request, ResponseHeader, Str, Writer};
use purlin_replication::partition::late;
use purlin_security::access::Session;
use purlin_storage::{Cursors, Part};
use std::sync::Arc;
use std::time::Instant;

/// One request, apart from its body.
#[derive(Debug, Clone)]
pub(crate) struct Call {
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
    /// Tracks the other nodes to which this connection's client has been sent, such as a follower
    /// to read from. It also has the connection's state while this node has no metadata quorum and
    /// only serves reads.
    pub(super) referrals: Arc<Referrals>,
    /// Ends the connection's share sessions when it closes.
    pub(super) shares: Arc<delivery::Connection>,
    /// The connection's cache of the topics that it produces to, with their authorisation.
    pub(super) targets: Arc<Targets>,
    /// What the connection's earlier requests say about its client: a tool, or a consumer.
    pub(super) conduct: Arc<super::events::Conduct>,
    /// The log positions at which this connection's reads of older records continue. Only a Fetch
    /// has them, and only without a tap (the fault injector of `purlin dev --chaos`), because
    /// records that a tap inspects cannot be sent in parts.
    pub(super) cursors: Option<Arc<Cursors>>,
    /// Identifies the connection, so that a transactional request can be refused if it arrives
    /// late, on a connection that its producer has since replaced.
    pub(super) connection: Arc<late::Connection>,
    /// Whether the client can be asked to repeat a transactional request. KafkaJS passes such an
    /// error to the application.
    pub(super) can_retry: bool,
    /// The principal, address and listener.
    pub(super) session: Arc<Session>,
    /// Decides what this request is authorised to do.
    pub(super) access: Access,
    /// The quotas that apply to this request.
    pub(super) quotas: Quotas,
    pub(super) received_at: Instant,
    /// Notes the request's traffic and waits.
    pub(super) trace: Trace,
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

    /// The connection of a transactional request. A request is *late* if the client has already
    /// abandoned its connection. To find that out, the node may ask the client to repeat the
    /// request. A client that cannot be asked (see `can_retry`) counts as still using this
    /// connection, unless it has used a newer one.
    pub(super) fn producer_connection(&self) -> &Arc<late::Connection> {
        if !self.can_retry {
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

    /// As [`Self::response_with_lease`]. `remaining_parts` has one list for each records field of
    /// the response, in order, with the parts that are sent after that field's own bytes. It is
    /// empty if no field has such parts.
    pub(super) fn response_in_parts<R: Request>(
        &self,
        response: &R::Response,
        lease: Option<Lease>,
        remaining_parts: Vec<Vec<Part>>,
    ) -> ResponseFrame {
        let mut writer = Writer::framed();
        if !remaining_parts.is_empty() {
            writer.defer(
                remaining_parts.iter().map(|parts| parts.iter().map(Part::bytes).sum()).collect(),
            );
        }
        ResponseHeader::new(self.correlation_id).encode(&mut writer, R::KEY, self.version);
        response.encode(&mut writer, self.version);
        writer.errors().iter().for_each(|code| metrics::request_error(R::KEY, *code));
        let now = Instant::now();
        metrics::request(R::KEY, now - self.received_at);
        self.trace.responded(now, writer.errors().first().copied());
        let deferred = DeferredRecords::at(writer.deferred_positions(), remaining_parts);
        // The connection is closed after REBOOTSTRAP_REQUIRED. Otherwise the Java client 4.4 would
        // keep it as the connection to its coordinator, and wait on it for ever.
        let is_last = writer.errors().contains(&ErrorCode::RebootstrapRequired);
        let trace = self.trace.clone();
        ResponseFrame { chunks: writer.into_chunks(), deferred, lease, is_last, trace }
    }
}
