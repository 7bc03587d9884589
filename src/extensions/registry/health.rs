//! The schema registry's metrics and its findings, which are the problems that it adds to the
//! node's health report.

use super::Registry;
use crate::state::limits::STORE_BYTES_MAX;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_base::metrics::Page;
use purlin_metadata::state::configs::validation::Validation;

impl Registry {
    /// The memory of the schemas if this node leads the registry, and otherwise 0. May wait for the
    /// disk.
    pub fn memory_bytes(&self) -> usize {
        self.schemas.stats().map_or(0, |stats| stats.bytes)
    }

    /// The registry's health findings on this node. May wait for the disk.
    pub fn findings(&self) -> Vec<Finding> {
        let mut all = Vec::new();
        let mut add = |code: codes::Code, message: String| all.push(code.finding(message));
        let image = self.host.metadata.image();
        let failure = self.status.recent_failure();
        let cause = match self.schemas.load_failure() {
            Some(record) => Some(format!("it cannot load {record}")),
            None if self.forwarder.has_topic() && self.forwarder.leader().is_none() => {
                Some("its topic has no leader; start the nodes that hold it".to_owned())
            }
            None => failure.map(|message| format!("its last call failed: {message}")),
        };
        if let Some(cause) = cause {
            let message = format!("the schema registry does not work: {cause}");
            add(codes::SCHEMA_REGISTRY_UNAVAILABLE, message);
        }
        if self.schemas.stats().is_some_and(|stats| stats.bytes > STORE_BYTES_MAX / 10 * 9) {
            let message = "the schema registry is over 90% full; hard-delete unused versions";
            add(codes::SCHEMA_REGISTRY_FULL, message.to_owned());
        }
        if !self.forwarder.has_topic()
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

    /// Adds the registry's metrics to `out`. May wait for the disk.
    pub fn export_metrics(&self, out: &mut Page) {
        self.status.export_metrics(out);
        let stats = self.schemas.stats();
        let help = "Whether this node leads the schema registry.";
        out.flag("purlin_registry_leader", help, stats.is_some());
        let stats = stats.unwrap_or_default();
        out.gauge("purlin_registry_subjects", "Subjects, on the leader.", stats.subjects);
        out.gauge("purlin_registry_versions", "Schema versions, on the leader.", stats.versions);
        out.gauge("purlin_registry_bytes", "Size of the registry, on the leader.", stats.bytes);
        let help = "How long the leader took to load the registry.";
        out.gauge("purlin_registry_load_seconds", help, stats.load_ms as f64 / 1000.0);
    }
}
