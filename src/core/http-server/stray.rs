//! Detects bytes that follow a request that has neither a length nor chunks.
//!
//! Such a request has no body, so hyper takes them for the start of the next request, and its
//! handler would never learn that the client has sent more.

use axum::extract::Request;
use axum::http::{Method, header};
use purlin_base::env::sync::Mutex;
use std::sync::Arc;

/// Where in a request head the bytes end that a connection has received since it last wrote.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum End {
    #[default]
    InLine,
    AfterLine,
    /// After the empty line that ends a head, and any further ones.
    AfterHead,
    Beyond,
}

#[derive(Clone, Default)]
pub(super) struct Tail(Arc<Mutex<End>>);

impl Tail {
    pub(super) fn note(&self, received: &[u8]) {
        let mut end = self.0.lock();
        for byte in received {
            *end = match (*end, byte) {
                (End::Beyond, _) => return,
                (End::InLine, b'\n') | (End::AfterLine, b'\r') => End::AfterLine,
                (End::AfterLine, b'\n') | (End::AfterHead, b'\r' | b'\n') => End::AfterHead,
                (End::AfterHead, _) => End::Beyond,
                _ => End::InLine,
            };
        }
    }

    /// What follows a response is the next request.
    pub(super) fn note_response(&self) {
        *self.0.lock() = End::default();
    }

    pub(super) fn mark(&self, request: &mut Request) {
        let has = |name| request.headers().contains_key(name);
        if request.method() == Method::POST
            && !has(header::CONTENT_LENGTH)
            && !has(header::TRANSFER_ENCODING)
        {
            request.extensions_mut().insert(NoLength(self.clone()));
        }
    }
}

/// An extension of each `POST` that has neither a length nor chunks.
#[derive(Clone)]
pub struct NoLength(Tail);

impl NoLength {
    /// Whether the connection has by now received more than this request's head. Among pipelined
    /// requests that cannot be told, so it counts as true.
    pub fn has_stray_bytes(&self) -> bool {
        let Self(Tail(end)) = self;
        *end.lock() != End::AfterHead
    }
}
