//! Detects bytes that follow the head of a request without `Content-Length` or chunked encoding.
//!
//! Such a request has no body, so hyper takes those bytes for the start of the next request. The
//! first request's handler would never learn that the client has sent more.

use axum::extract::Request;
use axum::http::{Method, header};
use purlin_base::env::sync::Mutex;
use std::sync::Arc;

/// How far the input since the last response has got through a request head.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum HeadPosition {
    /// Within a line of the head, or before its first byte.
    #[default]
    InLine,
    /// Just after the end of a line, where an empty line would end the head.
    AfterLine,
    /// After the empty line that ends a head, and any further ones.
    AfterHead,
    /// Other bytes have followed the head.
    Beyond,
}

/// Follows a connection's input, to detect bytes after the end of a request head.
#[derive(Clone, Default)]
pub(super) struct InputTracker(Arc<Mutex<HeadPosition>>);

impl InputTracker {
    /// Advances the position over bytes that were just read from the connection.
    pub(super) fn note(&self, received: &[u8]) {
        let mut position = self.0.lock();
        for byte in received {
            *position = match (*position, byte) {
                (HeadPosition::Beyond, _) => return,
                (HeadPosition::InLine, b'\n') | (HeadPosition::AfterLine, b'\r') => {
                    HeadPosition::AfterLine
                }
                (HeadPosition::AfterLine, b'\n') | (HeadPosition::AfterHead, b'\r' | b'\n') => {
                    HeadPosition::AfterHead
                }
                (HeadPosition::AfterHead, _) => HeadPosition::Beyond,
                _ => HeadPosition::InLine,
            };
        }
    }

    /// Resets the position, because the input after a response is the next request.
    pub(super) fn note_response(&self) {
        *self.0.lock() = HeadPosition::default();
    }

    /// Adds the `NoLength` extension to a `POST` that has neither a length nor chunks.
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
pub struct NoLength(InputTracker);

impl NoLength {
    /// Whether the connection has by now received more than this request's head. For pipelined
    /// requests this is unknown, and the result is true.
    pub fn has_stray_bytes(&self) -> bool {
        let Self(InputTracker(position)) = self;
        *position.lock() != HeadPosition::AfterHead
    }
}
