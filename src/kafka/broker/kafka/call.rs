//! The context of one request: who sent it, on which connection, and how its response is encoded.

use super::access::Access;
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
    /// The connection's state in read-only mode.
    pub(super) referrals: Arc<Referrals>,
    /// Ends the connection's share sessions when it closes.
    pub(super) shares: Arc<delivery::Connection>,
    pub(super) targets: Arc<Targets>,
    /// The positions at which this connection's reads of older records continue. Only a fetch has
    /// them, and not under a tap, because records that a tap inspects cannot be sent in parts.
    pub(super) cursors: Option<Arc<Cursors>>,
    /// Distinguishes a transactional producer's late requests from its new ones.
    pub(super) connection: Arc<late::Connection>,
    /// Whether the client can be asked to repeat a transactional request. KafkaJS passes such an
    /// error to the application.
    pub(super) can_retry: bool,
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

    /// As [`Self::response_with_lease`]. `remaining_parts` has what follows each of the response's
    /// fields of records, in their order, or is empty.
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
        metrics::request(R::KEY, self.received_at.elapsed());
        let deferred = DeferredRecords::at(writer.deferred_positions(), remaining_parts);
        // Java 4.4 would keep a refused connection to its coordinator, and wait on it for ever.
        let is_last = writer.errors().contains(&ErrorCode::RebootstrapRequired);
        ResponseFrame { chunks: writer.into_chunks(), deferred, lease, is_last }
    }
}
