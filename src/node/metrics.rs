//! The numbers that `/metrics` shows, in Prometheus's text format.
//!
//! Base units, low cardinality: what exists per partition is summed per topic.

use super::admin::Vitals;
use crate::env::{spawn, usage};
use crate::kafka;
use crate::types::NodeId;
use crate::types::health::{Finding, Impact, is_ready};
use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::time::Instant;

/// Collects samples and writes them as text.
#[derive(Debug, Default)]
struct Exposition(String);

impl Exposition {
    /// Begins a metric. Its samples follow.
    fn begin(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        if !labels.is_empty() {
            let pairs: Vec<String> = labels
                .iter()
                .map(|(label, text)| {
                    let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
                    format!("{label}=\"{text}\"")
                })
                .collect();
            let _ = write!(self.0, "{{{}}}", pairs.join(","));
        }
        let _ = writeln!(self.0, " {value}");
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.begin(name, "counter", help);
        self.sample(name, &[], value);
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.begin(name, "gauge", help);
        self.sample(name, &[], value);
    }
}

/// Everything, as text.
pub(super) fn render(vitals: &Vitals, findings: &[Finding]) -> String {
    let mut out = Exposition::default();
    process(&mut out, vitals.started);
    clients(&mut out, &vitals.kafka);
    health(&mut out, findings);
    // A hung disk can hold partition locks, and the scrape must still report it.
    if !vitals.conditions.is_disk_hung() {
        partitions(&mut out, vitals);
        follower_lag(&mut out, vitals);
        integrity(&mut out, vitals);
    }
    compaction(&mut out, vitals);
    groups(&mut out, vitals);
    replication(&mut out, vitals);
    metadata(&mut out, vitals);
    out.0
}

/// The metrics of a node that has not loaded its metadata yet.
pub(super) fn render_starting(started: Instant, findings: &[Finding]) -> String {
    let mut out = Exposition::default();
    process(&mut out, started);
    health(&mut out, findings);
    out.0
}

fn process(out: &mut Exposition, started: Instant) {
    out.begin("purlin_build_info", "gauge", "The release that runs.");
    out.sample("purlin_build_info", &[("version", env!("CARGO_PKG_VERSION"))], 1);
    let uptime = started.elapsed().as_secs_f64();
    out.gauge("purlin_uptime_seconds", "Time since the start of the process.", uptime);
    out.counter(
        "purlin_panics_caught_total",
        "Panics that ended a task. Anything above zero is a bug.",
        spawn::panics_caught(),
    );
    if let Some(bytes) = usage::of(None).map(|usage| usage.resident_bytes) {
        out.gauge("process_resident_memory_bytes", "Resident memory of the process.", bytes);
    }
}

fn health(out: &mut Exposition, findings: &[Finding]) {
    out.gauge("purlin_ready", "Whether /readyz reports ready.", u8::from(is_ready(findings)));
    let healthy = findings.iter().all(|finding| finding.impact == Impact::Notice);
    out.gauge("purlin_healthy", "Whether the node has no problem.", u8::from(healthy));
    out.begin("purlin_health_finding", "gauge", "Current problems of this node, by code.");
    for finding in findings {
        out.sample("purlin_health_finding", &[("code", &finding.code)], 1);
    }
}

fn integrity(out: &mut Exposition, vitals: &Vitals) {
    let counts = vitals.reconciler.shared.integrity();
    out.counter("purlin_scrub_bytes_total", "Bytes verified by the scrub.", counts.scrubbed_bytes);
    out.counter("purlin_scrub_passes_total", "Completed scrubs of all logs.", counts.scrub_passes);
    out.counter("purlin_corrupt_ranges_total", "Corrupt ranges found.", counts.corrupt_ranges);
    out.counter("purlin_repaired_ranges_total", "Ranges repaired.", counts.repaired_ranges);
    let bytes: u64 = counts.quarantined.iter().map(|file| file.bytes).sum();
    out.gauge("purlin_quarantine_bytes", "Size of the quarantine directory.", bytes);
}

fn clients(out: &mut Exposition, kafka: &kafka::Metrics) {
    let get = kafka::Metrics::get;
    out.gauge(
        "purlin_kafka_connections",
        "Client connections that are open.",
        get(&kafka.connections_open),
    );
    out.counter(
        "purlin_kafka_connections_refused_total",
        "Client connections refused because a cap was reached.",
        get(&kafka.connections_refused),
    );
    out.counter("purlin_kafka_requests_total", "Requests handled.", get(&kafka.requests));
    out.counter(
        "purlin_kafka_requests_rejected_total",
        "Connections closed because a request made no sense.",
        get(&kafka.requests_rejected),
    );
    out.counter(
        "purlin_kafka_produce_bytes_total",
        "Bytes of record batches taken in.",
        get(&kafka.produce_bytes),
    );
    out.counter(
        "purlin_kafka_fetch_bytes_total",
        "Bytes of record batches handed out.",
        get(&kafka.fetch_bytes),
    );
    out.gauge(
        "purlin_kafka_fetch_sessions",
        "Fetch sessions that are remembered.",
        get(&kafka.fetch_sessions),
    );
}

fn partitions(out: &mut Exposition, vitals: &Vitals) {
    let all = vitals.reconciler.table.all();
    let count = |what: &dyn Fn(&crate::partition::Partition) -> bool| {
        all.iter().filter(|partition| what(partition)).count()
    };
    out.gauge("purlin_partitions", "Partition replicas on this node.", all.len());
    out.gauge(
        "purlin_partitions_led",
        "Partitions that this node leads.",
        count(&|partition| partition.is_leader()),
    );
    out.gauge(
        "purlin_partitions_under_replicated",
        "Led partitions with fewer in-sync replicas than replicas.",
        count(&|partition| partition.is_under_replicated()),
    );
    let failed = vitals.reconciler.open_failures() + count(&|p| p.failure().is_some());
    out.gauge(
        "purlin_partitions_failed",
        "Partition replicas that are stopped because their storage failed.",
        failed,
    );
    let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
    for partition in &all {
        let topic = partition.topic_partition().topic.to_string();
        *sizes.entry(topic).or_default() += partition.size_bytes();
    }
    out.begin("purlin_log_size_bytes", "gauge", "Bytes of segment files on this node, by topic.");
    for (topic, bytes) in &sizes {
        out.sample("purlin_log_size_bytes", &[("topic", topic)], bytes);
    }
}

/// How far the groups are behind that this node coordinates.
fn groups(out: &mut Exposition, vitals: &Vitals) {
    out.begin(
        "purlin_group_lag_records",
        "gauge",
        "Records between what a group has committed and the end, by group and topic; on its coordinator.",
    );
    for ((group, topic), lag) in vitals.lags.get() {
        out.sample("purlin_group_lag_records", &[("group", &group), ("topic", &topic)], lag);
    }
}

/// What the background cleaner has done.
fn compaction(out: &mut Exposition, vitals: &Vitals) {
    let counts = &vitals.reconciler.petitions.counts;
    out.counter(
        "purlin_compaction_rounds_total",
        "Logs that were compacted, each round counted.",
        counts.cleaner_rounds.get(),
    );
    out.counter(
        "purlin_compaction_failures_total",
        "Rounds of compaction that failed; the log says why.",
        counts.cleaner_failures.get(),
    );
    out.counter(
        "purlin_compaction_bytes_total",
        "Bytes that compaction read or wrote.",
        counts.cleaner_bytes.get(),
    );
    out.counter(
        "purlin_compaction_records_removed_total",
        "Records that compaction removed.",
        counts.cleaner_records_removed.get(),
    );
}

/// What this node is to its cluster, and how far its copies are.
fn replication(out: &mut Exposition, vitals: &Vitals) {
    let standing = vitals.broker.standing().borrow().clone();
    out.gauge(
        "purlin_broker_fenced",
        "Whether the controller keeps this node from leading.",
        u8::from(!standing.unfenced),
    );
    out.gauge("purlin_broker_epoch", "The registration of this node.", vitals.broker.epoch().0);
    let counts = &vitals.reconciler.petitions.counts;
    out.counter(
        "purlin_isr_shrinks_total",
        "ISRs that this node, as leader, made smaller.",
        counts.isr_shrinks.get(),
    );
    out.counter(
        "purlin_isr_expands_total",
        "ISRs that this node, as leader, made larger.",
        counts.isr_expands.get(),
    );
    out.counter(
        "purlin_isr_refused_total",
        "ISR changes that the controller refused.",
        counts.isr_refused.get(),
    );
    out.counter(
        "purlin_leader_elections_total",
        "Leaderships of partitions that began on this node.",
        counts.leaderships.get(),
    );
    let image = vitals.metadata.image();
    let offline = image.topics().flat_map(|topic| topic.partitions());
    let is_lost = |leader| vitals.is_without_quorum() && !vitals.is_alive(leader);
    let offline = offline.filter(|(_, partition)| partition.leader.is_none_or(is_lost)).count();
    out.gauge("purlin_partitions_offline", "Partitions of the cluster without a leader.", offline);
}

fn follower_lag(out: &mut Exposition, vitals: &Vitals) {
    let mut lags: BTreeMap<NodeId, i64> = BTreeMap::new();
    for partition in vitals.reconciler.table.all() {
        for (follower, lag) in partition.follower_lags() {
            *lags.entry(follower).or_default() += lag;
        }
    }
    out.begin(
        "purlin_replica_lag_offsets",
        "gauge",
        "Offsets that a follower is behind the partitions that this node leads, all together.",
    );
    for (follower, lag) in &lags {
        out.sample("purlin_replica_lag_offsets", &[("follower", &follower.to_string())], lag);
    }
    out.gauge(
        "purlin_partitions_catching_up",
        "Partitions that this node copies, and is far behind in.",
        vitals.reconciler.fetchers.behind_count(),
    );
}

fn metadata(out: &mut Exposition, vitals: &Vitals) {
    let status = vitals.metadata.status();
    out.gauge(
        "purlin_metadata_is_controller",
        "Whether this node leads the metadata group.",
        u8::from(status.controller == Some(status.node_id)),
    );
    out.gauge("purlin_metadata_term", "Term of the metadata group.", status.term);
    out.gauge("purlin_metadata_voters", "Voting nodes of the metadata group.", status.voters.len());
    if let Some(index) = status.last_applied_index {
        out.gauge("purlin_metadata_applied_index", "Last metadata entry applied here.", index);
    }
    let image = vitals.metadata.image();
    let version = image.state().metadata_version();
    out.gauge("purlin_metadata_version", "The finalised metadata version.", version);
    out.gauge("purlin_topics", "Topics of the cluster.", image.state().topic_count());
    out.gauge(
        "purlin_brokers_alive",
        "Brokers that are not fenced; without a quorum, those that this node reaches.",
        image.brokers().filter(|broker| vitals.is_alive(broker.id)).count(),
    );
    out.gauge(
        "purlin_read_only",
        "Whether this node serves reads without a quorum.",
        u8::from(vitals.is_read_only()),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_written_as_prometheus_reads_them() {
        let mut out = Exposition::default();
        out.counter("a_total", "All of a.", 3);
        out.begin("b", "gauge", "By topic.");
        out.sample("b", &[("topic", "x\"y\\z")], 1.5);
        let expected = "# HELP a_total All of a.\n# TYPE a_total counter\na_total 3\n\
                        # HELP b By topic.\n# TYPE b gauge\nb{topic=\"x\\\"y\\\\z\"} 1.5\n";
        assert_eq!(out.0, expected);
    }
}
