//! Counts the outcomes of schema registry requests and of validated batches, for metrics and health
//! findings.
//!
//! The *leader* is the node that leads `__purlin_schemas`. Other nodes forward registry requests to
//! it.

use crate::state::{Error, code};
use purlin_base::env::sync::Mutex;
use purlin_base::metrics::Page;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How long the health check reports a failed call to the leader, unless a later call succeeds.
const FAILURE_SHOWN_MS: u64 = 30_000;

const REQUEST_OUTCOMES: [&str; 3] = ["ok", "client_error", "server_error"];
/// The results of checking a produced batch against its schemas. A batch is postponed if its
/// producer is told to retry.
const BATCH_OUTCOMES: [&str; 3] = ["accepted", "rejected", "postponed"];

/// What this node has seen of the registry.
#[derive(Debug, Default)]
pub(super) struct Status {
    /// The count of requests for each of `REQUEST_OUTCOMES`.
    requests: [AtomicU64; 3],
    /// The count of validated batches for each of [`BATCH_OUTCOMES`].
    pub(super) batches: [AtomicU64; 3],
    /// The time and the error message of the last call to the leader, if it failed.
    failure: Mutex<Option<(Instant, String)>>,
}

impl Status {
    /// Counts a request, which succeeded if `error` is `None`.
    pub(super) fn count(&self, error: Option<&Error>) {
        let outcome = error.map_or(0, |error| if error.status() < 500 { 1 } else { 2 });
        self.requests[outcome].fetch_add(1, Relaxed);
    }

    /// Remembers the error of a call to the leader if it shows that the registry is unavailable.
    /// Any other outcome clears the remembered error.
    pub(super) fn note(&self, error: Option<&Error>) {
        let failure = error.filter(|error| (code::STORE..=code::NO_LEADER).contains(&error.code));
        *self.failure.lock() = failure.map(|error| (Instant::now(), error.message.clone()));
    }

    /// Why the last call to the leader failed, unless that was long ago.
    pub(super) fn recent_failure(&self) -> Option<String> {
        let shown = Duration::from_millis(FAILURE_SHOWN_MS);
        let failure = self.failure.lock().clone().filter(|(at, _)| at.elapsed() < shown);
        failure.map(|(_, message)| message)
    }

    pub(super) fn export_metrics(&self, out: &mut Page) {
        let rows = |names: [&str; 3], counts: &[AtomicU64; 3]| -> Vec<([String; 1], u64)> {
            let rows = names.iter().zip(counts);
            rows.map(|(name, count)| ([(*name).to_owned()], count.load(Relaxed))).collect()
        };
        let requests = rows(REQUEST_OUTCOMES, &self.requests);
        let help = "Requests to the schema registry that this node received.";
        out.counters("purlin_registry_requests", help, ["outcome"], requests);
        let batches = rows(BATCH_OUTCOMES, &self.batches);
        let help = "Batches for topics that validate schemas.";
        out.counters("purlin_schema_validation_batches", help, ["outcome"], batches);
    }
}
