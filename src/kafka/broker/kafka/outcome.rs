//! What a handler returns to its connection: an encoded response, a later one, or none.

use super::activity::Trace;
use super::output::DeferredRecords;
use bytes::Bytes;
use futures::future::BoxFuture;
use purlin_base::env::budget::Lease;
use purlin_storage::Part;

/// The bytes of one response, with its length prefix.
#[derive(Debug, Default)]
pub(super) struct ResponseFrame {
    /// The encoded pieces, in order. Record bytes are shared, not copied.
    pub(super) chunks: Vec<Bytes>,
    /// The records of a Fetch response that are not in `chunks`. Each entry says at which position
    /// between the chunks its records are written.
    pub(super) deferred: Vec<DeferredRecords>,
    /// The memory reserved for a large response, which is held until the response is written.
    pub(super) lease: Option<Lease>,
    /// Whether the connection closes after this response.
    pub(super) is_last: bool,
    /// The request's trace, which is held until the response is written.
    pub(super) trace: Trace,
}

impl ResponseFrame {
    pub(super) fn bytes(&self) -> usize {
        let deferred = self.deferred.iter().flat_map(|deferred| &deferred.parts).map(Part::bytes);
        self.chunks.iter().map(Bytes::len).chain(deferred).sum()
    }
}

/// What became of one request.
pub(super) enum Outcome {
    /// The response is ready.
    ResponseFrame(ResponseFrame),
    /// The response comes later; the next request may be handled now.
    Later(BoxFuture<'static, ResponseFrame>),
    /// The request has no response (`acks=0`).
    Nothing,
    /// The connection must close, after the responses to earlier requests.
    Close(String),
}
