//! The HTTP port's metrics. Labels are the names of routes and statuses, never a client's text.

use axum::http::StatusCode;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics::Page;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

#[derive(Default)]
pub(crate) struct Metrics {
    /// The number of responses, by route and status code.
    requests: Mutex<BTreeMap<(&'static str, u16), u64>>,
    /// The number of connections that were refused at the connection limit.
    refusals: AtomicU64,
    last_refusal: Mutex<Option<Instant>>,
    /// The number of stalled clients that were disconnected to free their memory.
    evictions: AtomicU64,
}

impl Metrics {
    /// Counts one response.
    pub(crate) fn responded(&self, route: &'static str, status: StatusCode) {
        *self.requests.lock().entry((route, status.as_u16())).or_default() += 1;
    }

    /// Counts a connection that was refused because the port was at its connection limit.
    pub(crate) fn refused(&self) {
        self.refusals.fetch_add(1, Relaxed);
        *self.last_refusal.lock() = Some(Instant::now());
    }

    pub(crate) fn last_refusal(&self) -> Option<Instant> {
        *self.last_refusal.lock()
    }

    /// Counts a stalled client that was disconnected to free its memory.
    pub(crate) fn evicted(&self) {
        self.evictions.fetch_add(1, Relaxed);
    }

    pub(crate) fn export(&self, out: &mut Page) {
        let rows = self.requests.lock().clone().into_iter();
        let rows =
            rows.map(|((route, status), count)| ([route.to_owned(), status.to_string()], count));
        out.counters(
            "purlin_http_requests",
            "Responses of the HTTP port.",
            ["route", "status"],
            rows,
        );
        let help = "HTTP connections that were refused because all others were in use.";
        out.counter("purlin_http_connections_refused", help, self.refusals.load(Relaxed));
        let help =
            "Stalled HTTP clients that were disconnected because others needed their memory.";
        out.counter("purlin_http_evictions", help, self.evictions.load(Relaxed));
    }
}
