//! Metrics and health findings.

use super::Registry;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics::Page;
use purlin_coordinator::limits::registry::STORE_BYTES_MAX;
use purlin_coordinator::schemas::{Error, code};
use purlin_metadata::state::configs::validation::Validation;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// How long a failed request keeps the health finding, unless another one succeeds.
const FAILURE_SHOWN_MS: u64 = 30_000;

const REQUEST_OUTCOMES: [&str; 3] = ["ok", "client_error", "server_error"];
const BATCH_OUTCOMES: [&str; 3] = ["accepted", "rejected", "postponed"];

/// What this node has seen of the registry.
#[derive(Debug, Default)]
pub(super) struct Status {
    requests: [AtomicU64; 3],
    /// By [`BATCH_OUTCOMES`].
    pub(super) batches: [AtomicU64; 3],
    /// The last call to the leader, if it failed.
    failure: Mutex<Option<(Instant, String)>>,
}

impl Status {
    pub(super) fn count(&self, error: Option<&Error>) {
        let outcome = error.map_or(0, |error| if error.status() < 500 { 1 } else { 2 });
        self.requests[outcome].fetch_add(1, Relaxed);
    }

    /// Records the end of a call to the leader.
    pub(super) fn note(&self, error: Option<&Error>) {
        let failure = error.filter(|error| (code::STORE..=code::NO_LEADER).contains(&error.code));
        *self.failure.lock() = failure.map(|error| (Instant::now(), error.message.clone()));
    }
}

impl Registry {
    /// The size of the schemas, on their leader. May wait for the disk.
    pub fn memory_bytes(&self) -> usize {
        self.schemas.figures().map_or(0, |figures| figures.bytes)
    }

    /// May wait for the disk.
    pub fn findings(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        let mut add = |code: codes::Code, message: String| all.push(code.finding(message));
        let image = self.host.metadata.image();
        let shown = Duration::from_millis(FAILURE_SHOWN_MS);
        let failure = self.status.failure.lock().clone().filter(|(at, _)| at.elapsed() < shown);
        let cause = match self.schemas.load_failure() {
            Some(record) => Some(format!("it cannot load {record}")),
            None if self.has_topic() && self.leader().is_none() => {
                Some("its topic has no leader; start the nodes that hold it".to_owned())
            }
            None => failure.map(|(_, message)| format!("its last call failed: {message}")),
        };
        if let Some(cause) = cause {
            let message = format!("the schema registry does not work: {cause}");
            add(codes::SCHEMA_REGISTRY_UNAVAILABLE, message);
        }
        if self.schemas.figures().is_some_and(|figures| figures.bytes > STORE_BYTES_MAX / 10 * 9) {
            let message = "the schema registry is over 90% full; hard-delete unused versions";
            add(codes::SCHEMA_REGISTRY_FULL, message.to_owned());
        }
        if !self.has_topic()
            && image.controller() == Some(self.host.node)
            && let Some(topic) =
                image.topics().find(|topic| Validation::of(image.state(), &topic.name).is_some())
        {
            let message = format!(
                "topic {} validates schemas, but none is registered, so it rejects records; start \
                 a node with --schema-registry, and register one",
                topic.name
            );
            add(codes::SCHEMAS_MISSING, message);
        }
        all
    }

    /// May wait for the disk.
    pub fn export_metrics(&self, out: &mut Page) {
        let rows = |names: [&str; 3], counts: &[AtomicU64; 3]| -> Vec<([String; 1], u64)> {
            let rows = names.iter().zip(counts);
            rows.map(|(name, count)| ([(*name).to_owned()], count.load(Relaxed))).collect()
        };
        let requests = rows(REQUEST_OUTCOMES, &self.status.requests);
        let help = "Requests to the schema registry that this node received.";
        out.counters("purlin_registry_requests", help, ["outcome"], requests);
        let batches = rows(BATCH_OUTCOMES, &self.status.batches);
        let help = "Batches for topics that validate schemas.";
        out.counters("purlin_schema_validation_batches", help, ["outcome"], batches);
        let figures = self.schemas.figures();
        let help = "Whether this node leads the schema registry.";
        out.flag("purlin_registry_leader", help, figures.is_some());
        let figures = figures.unwrap_or_default();
        out.gauge("purlin_registry_subjects", "Subjects, on the leader.", figures.subjects);
        out.gauge("purlin_registry_versions", "Schema versions, on the leader.", figures.versions);
        out.gauge("purlin_registry_bytes", "Size of the registry, on the leader.", figures.bytes);
        let help = "How long the leader took to load the registry.";
        out.gauge("purlin_registry_load_seconds", help, figures.load_ms as f64 / 1000.0);
    }
}
