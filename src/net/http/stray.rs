//! Bytes that follow a request without a length.
//!
//! Such a request has no body, so hyper takes them for the start of the next request, and its
//! handler would never learn that the client has sent more.

use axum::extract::Request;
use axum::http::{Method, header};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// The last four bytes that a connection has received.
#[derive(Clone, Default)]
pub(super) struct Tail(Arc<AtomicU32>);

impl Tail {
    pub(super) fn note(&self, received: &[u8]) {
        let last = &received[received.len().saturating_sub(4)..];
        let shift = |tail: u32, byte: &u8| (tail << 8) | u32::from(*byte);
        self.0.store(last.iter().fold(self.0.load(Relaxed), shift), Relaxed);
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
    /// Whether the connection has by now received more than the empty line that ends a head.
    pub fn has_stray_bytes(&self) -> bool {
        let Self(Tail(tail)) = self;
        !matches!(tail.load(Relaxed).to_be_bytes(), [.., b'\n', b'\n'] | [_, b'\n', b'\r', b'\n'])
    }
}
