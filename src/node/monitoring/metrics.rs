//! What `/metrics` shows: the recorded counters, and gauges that are computed for each scrape.
//!
//! Metrics use base units (seconds and bytes). Values of partitions are summed per topic, to keep
//! the number of series low. A *finding* is one item of the node's health report.

use super::memory::{PoolGauges, forget_deleted_topics};
use crate::background::lag::{GroupLag, Lags};
use crate::endpoints::http::Gateway;
use crate::extensions::Extensions;
use crate::membership::broker::Broker;
use crate::replicas::audit::Auditor;
use crate::replicas::outage::QuorumMonitor;
use crate::replicas::reconcile::Reconciler;
use crate::vitals::Vitals;
use purlin_admin_api::health::{Finding, Impact, is_ready};
use purlin_admin_api::queues::QueueFigures;
use purlin_base::env::{spawn, usage};
use purlin_base::metrics::{self, Page, largest};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::NodeId;
use purlin_broker::delivery::Delivery;
use purlin_broker::delivery::state::Totals;
use purlin_broker::handles::Handles;
use purlin_broker::kafka;
use purlin_metadata::state::Partition;
use purlin_storage::WalStats;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// Reads the gauges of the node's services for a scrape.
#[derive(Debug)]
pub(crate) struct Exporter {
    /// The node's start time and its conditions, such as a hung disk.
    pub(crate) vitals: Arc<Vitals>,
    pub(crate) handles: Arc<Handles>,
    pub(crate) kafka: Arc<kafka::Metrics>,
    /// Owns this node's partition replicas, and keeps them in line with the metadata.
    pub(crate) reconciler: Arc<Reconciler>,
    pub(crate) broker: Arc<Broker>,
    pub(crate) quorum: Arc<QuorumMonitor>,
    /// Compares the replicas of partitions.
    pub(crate) auditor: Arc<Auditor>,
    /// The last measured lag of the groups that this node coordinates.
    pub(crate) lags: Arc<Lags>,
    /// The share-partitions that this node leads, and its share sessions.
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) http: Arc<Gateway>,
    /// The usage of the node's memory pools.
    pub(crate) memory: PoolGauges,
    pub(crate) extensions: Extensions,
}

impl Exporter {
    /// Renders all metrics as text.
    pub(crate) fn render(&self, findings: &[Finding]) -> String {
        let mut out = Page::default();
        export_process(&mut out, self.vitals.started);
        export_clients(&mut out, &self.kafka);
        self.extensions.mirrors.export_metrics(&mut out);
        export_health(&mut out, findings);
        // These metrics are skipped while the disk hangs, because partition locks may then be held
        // indefinitely, and the scrape must still report the hang.
        if !self.vitals.conditions.is_disk_hung() {
            export_partitions(&mut out, &self.reconciler, &self.handles.metadata);
            export_follower_lag(&mut out, &self.reconciler);
            export_integrity(&mut out, &self.reconciler);
            export_storage(&mut out, &self.reconciler);
            self.memory.export(&mut out);
            self.http.export_metrics(&mut out);
            self.extensions.registry.export_metrics(&mut out);
            let open = self.handles.coordinators.open_transactions();
            out.gauge(
                "purlin_transactions_open",
                "Open transactions that this node coordinates.",
                open,
            );
        }
        if let Some(recorder) = metrics::current() {
            forget_deleted_topics(&self.handles.metadata);
            recorder.export(&mut out);
        }
        export_compaction(&mut out, &self.reconciler);
        export_audit(&mut out, &self.auditor);
        export_groups(&mut out, &self.lags);
        export_share_groups(&mut out, &self.delivery);
        self.extensions.tiering.export_metrics(&mut out);
        export_replication(
            &mut out,
            &self.broker,
            &self.reconciler,
            &self.quorum,
            &self.handles.metadata,
        );
        export_metadata(&mut out, &self.handles.metadata, &self.quorum);
        crate::background::rebalance::metrics(&mut out, &self.handles.metadata);
        out.finish()
    }
}

/// The metrics of a node that has not loaded its metadata yet.
pub(crate) fn render_starting(started: Instant, findings: &[Finding]) -> String {
    let mut out = Page::default();
    export_process(&mut out, started);
    export_health(&mut out, findings);
    out.finish()
}

fn export_process(out: &mut Page, started: Instant) {
    let version = [env!("CARGO_PKG_VERSION").to_owned()];
    out.gauges(
        "purlin_build_info",
        "Always 1; the label names the release.",
        ["version"],
        [(version, 1)],
    );
    let uptime = started.elapsed().as_secs_f64();
    out.gauge("purlin_uptime_seconds", "Time since the start of the process.", uptime);
    out.counter(
        "purlin_panics_caught",
        "Panics that ended a task. Anything above zero is a bug.",
        spawn::panics_caught(),
    );
    if let Some(usage) = usage::of(None) {
        let bytes = usage.resident_bytes;
        let seconds = usage.cpu_ms as f64 / 1000.0;
        out.gauge("process_resident_memory_bytes", "Resident memory of the process.", bytes);
        out.seconds("process_cpu_seconds", "User and system CPU time of the process.", seconds);
    }
    if let Some((open, limit)) = usage::descriptors() {
        out.gauge("process_open_fds", "Open file descriptors.", open);
        out.gauge("process_max_fds", "The limit of open file descriptors.", limit);
    }
    let files = purlin_base::env::file_cache::FileCache::global();
    let help = "Descriptors that partitions hold. They yield to client connections.";
    out.gauge("purlin_log_files_open", help, files.open_count() as u64);
    let help = "Files of partitions that were reopened after the descriptor limit had closed them.";
    out.counter("purlin_log_file_reopens", help, files.reopens());
}

fn export_storage(out: &mut Page, reconciler: &Reconciler) {
    if let Ok(space) = reconciler.disk.space(&reconciler.logs_dir) {
        out.gauge("purlin_disk_size_bytes", "Size of the data disk.", space.total_bytes);
        out.gauge("purlin_disk_free_bytes", "Free space of the data disk.", space.available_bytes);
    }
    let WalStats { bytes, rejections, .. } = reconciler.shared.wal_stats();
    out.gauge("purlin_wal_bytes", "Size of the write-ahead log's files.", bytes);
    let help = "Writes that the write-ahead log could not take, because it was full or failed.";
    out.counter("purlin_wal_rejections", help, rejections);
}

fn export_health(out: &mut Page, findings: &[Finding]) {
    out.flag("purlin_ready", "Whether /readyz reports ready.", is_ready(findings));
    let healthy = findings.iter().all(|finding| finding.impact == Impact::Notice);
    out.flag("purlin_healthy", "Whether /healthz returns 200.", healthy);
    let codes: BTreeSet<&str> = findings.iter().map(|finding| finding.code.as_str()).collect_tree();
    let rows = codes.into_iter().map(|code| ([code.to_owned()], 1));
    out.gauges("purlin_health_finding", "1 for each current finding of this node.", ["code"], rows);
}

/// What the scrub, which verifies stored logs in the background, has found and what was repaired.
fn export_integrity(out: &mut Page, reconciler: &Reconciler) {
    let counts = reconciler.shared.integrity();
    out.counter("purlin_scrub_bytes", "Bytes verified by the scrub.", counts.scrubbed_bytes);
    out.counter("purlin_scrub_passes", "Completed scrubs of all logs.", counts.scrub_passes);
    out.counter("purlin_corrupt_ranges", "Corrupt ranges found.", counts.corrupt_ranges);
    out.counter("purlin_repaired_ranges", "Corrupt ranges repaired.", counts.repaired_ranges);
    let bytes: u64 = counts.quarantined.iter().map(|file| file.bytes).sum();
    out.gauge("purlin_quarantine_bytes", "Size of the quarantine directory.", bytes);
}

fn export_clients(out: &mut Page, kafka: &kafka::Metrics) {
    let get = kafka::Metrics::get;
    out.gauge(
        "purlin_kafka_connections",
        "Client connections that are open.",
        get(&kafka.connections_open),
    );
    out.counter(
        "purlin_kafka_connections_refused",
        "Client connections refused because a limit was reached.",
        get(&kafka.connections_refused),
    );
    out.counter("purlin_kafka_requests", "Requests handled.", get(&kafka.requests));
    out.counter(
        "purlin_kafka_requests_rejected",
        "Connections closed because of a malformed request.",
        get(&kafka.requests_rejected),
    );
    out.counter(
        "purlin_kafka_produce_bytes",
        "Bytes of record batches from clients.",
        get(&kafka.produce_bytes),
    );
    out.counter(
        "purlin_kafka_fetch_bytes",
        "Bytes of record batches to clients.",
        get(&kafka.fetch_bytes),
    );
    out.gauge(
        "purlin_kafka_fetch_sessions",
        "Fetch sessions that this node holds.",
        get(&kafka.fetch_sessions),
    );
}

fn export_partitions(out: &mut Page, reconciler: &Reconciler, metadata: &purlin_metadata::Handle) {
    let replicas = reconciler.table.all();
    let count = |predicate: &dyn Fn(&purlin_replication::partition::Partition) -> bool| {
        replicas.iter().filter(|partition| predicate(partition)).count()
    };
    out.gauge("purlin_partitions", "Partition replicas on this node.", replicas.len());
    out.gauge(
        "purlin_partitions_led",
        "Partitions that this node leads.",
        count(&|partition| partition.is_leader()),
    );
    let image = metadata.image();
    let partition_state =
        image.topics().flat_map(|topic| topic.partitions()).map(|(_, partition)| partition);
    let led = partition_state.filter(|partition| partition.leader == Some(reconciler.node));
    out.gauge(
        "purlin_partitions_under_replicated",
        "Led partitions with a replica that is out of sync, other than one that a move adds in place of another.",
        led.filter(|partition| partition.is_under_replicated()).count(),
    );
    let failed = reconciler.open_failures() + count(&|partition| partition.failure().is_some());
    out.gauge(
        "purlin_partitions_failed",
        "Partition replicas that are stopped because their storage failed.",
        failed,
    );
    let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
    for partition in &replicas {
        let topic = partition.topic_partition().topic.to_string();
        *sizes.entry(topic).or_default() += partition.size_bytes();
    }
    let rows = largest(sizes).into_iter().map(|(topic, bytes)| ([topic], bytes));
    let help = "Bytes of segment files on this node, by topic.";
    out.gauges("purlin_log_size_bytes", help, ["topic"], rows);
}

/// The lag of the groups that this node coordinates.
fn export_groups(out: &mut Page, lags: &Lags) {
    let readings = lags.readings();
    let rows = |figure: fn(&GroupLag) -> Option<i64>| {
        let rows = readings
            .iter()
            .filter_map(|reading| Some(((&*reading.group, &*reading.topic), figure(reading)?)));
        largest(rows)
            .into_iter()
            .map(|((group, topic), value)| ([group, topic].map(str::to_owned), value))
    };
    let in_seconds = |(labels, ms): ([String; 2], i64)| (labels, ms as f64 / 1000.0);
    let labels = ["group", "topic"];
    // `largest` keeps only the series with the highest values, so the times are negated to keep
    // those with the least time left.
    let left = rows(|reading| Some(-reading.retention_risk?.left_ms?))
        .map(|(labels, ms)| in_seconds((labels, -ms)));
    let help = "Offsets that a group has yet to read; on its coordinator.";
    out.gauges("purlin_group_lag_records", help, labels, rows(|reading| reading.position.lag));
    let help = "The age of the oldest of a group's next records; 0 with nothing to read.";
    out.gauges(
        "purlin_group_lag_seconds",
        help,
        labels,
        rows(|reading| reading.position.age_ms).map(in_seconds),
    );
    let help = "Offsets that were deleted before a group had committed them.";
    out.gauges(
        "purlin_group_deleted_unread_offsets",
        help,
        labels,
        rows(|reading| reading.position.deleted_unread),
    );
    let help =
        "Until retention overtakes an active group; only in the last quarter of the retention.";
    out.gauges("purlin_group_retention_left_seconds", help, labels, left);
}

/// The share-partitions that this node leads, by group and topic.
fn export_share_groups(out: &mut Page, delivery: &Delivery) {
    let queues = delivery.figures();
    out.gauge("purlin_share_sessions", "Open share sessions.", delivery.session_count());
    out.gauge(
        "purlin_share_partitions",
        "Pairs of share group and partition led here.",
        queues.len(),
    );
    let rows = |value: fn(&QueueFigures) -> u64, join: fn(u64, u64) -> u64| {
        let mut rows: BTreeMap<[String; 2], u64> = BTreeMap::new();
        for queue in &queues {
            let row = rows.entry([queue.group.clone(), queue.topic.clone()]).or_default();
            *row = join(*row, value(queue));
        }
        largest(rows)
    };
    let sums = |value| rows(value, u64::saturating_add);
    let labels = ["group", "topic"];
    let help = "Records that a share group has not finished; on their leaders.";
    out.gauges("purlin_share_backlog_records", help, labels, sums(|queue| queue.backlog));
    let help = "Records that a worker holds.";
    out.gauges("purlin_share_in_flight_records", help, labels, sums(|queue| queue.in_flight));
    let help = "Records that wait for their next delivery.";
    out.gauges("purlin_share_backing_off_records", help, labels, sums(|queue| queue.backing_off));
    let help = "Records that wait for their delivery time.";
    out.gauges("purlin_share_delayed_records", help, labels, sums(|queue| queue.waits.delayed));
    let help = "Records that wait for an earlier one of their key.";
    out.gauges(
        "purlin_share_behind_key_records",
        help,
        labels,
        sums(|queue| queue.waits.behind_key),
    );
    let help = "Records whose dead letter is not written yet.";
    out.gauges(
        "purlin_share_dead_letters_waiting",
        help,
        labels,
        sums(|queue| queue.dead_letters_waiting),
    );
    let ages = rows(|queue| queue.oldest_age_ms.unwrap_or(0), u64::max);
    let ages = ages.into_iter().map(|(row, ms)| (row, ms as f64 / 1000.0));
    let help = "Age of the oldest unfinished record, by its timestamp.";
    out.gauges("purlin_share_oldest_record_age_seconds", help, labels, ages);
    let totals = delivery.totals();
    let counts = |value: fn(&Totals) -> u64| {
        largest(totals.iter().map(|(row, totals)| (row.clone(), value(totals))))
    };
    let help = "Records that workers have accepted.";
    out.counters("purlin_share_accepted_records", help, labels, counts(|totals| totals.accepted));
    let help = "Deliveries of a record after its first.";
    out.counters("purlin_share_redeliveries", help, labels, counts(|totals| totals.redelivered));
    let help = "Unfinished offsets that retention, compaction or DeleteRecords removed.";
    out.counters("purlin_share_expired_records", help, labels, counts(|totals| totals.expired));
    let help = "Dead letters that were written.";
    out.counters("purlin_share_dead_letters", help, labels, counts(|totals| totals.dead_lettered));
}

/// What the background cleaner has done.
fn export_compaction(out: &mut Page, reconciler: &Reconciler) {
    let counts = &reconciler.controller_requests.counts;
    out.counter(
        "purlin_compaction_rounds",
        "Rounds of compaction, each of one log.",
        counts.cleaner_rounds.get(),
    );
    out.counter(
        "purlin_compaction_failures",
        "Rounds of compaction that failed; the log says why.",
        counts.cleaner_failures.get(),
    );
    out.counter(
        "purlin_compaction_bytes",
        "Bytes that compaction read or wrote.",
        counts.cleaner_bytes.get(),
    );
    out.counter(
        "purlin_compaction_records_removed",
        "Records that compaction removed.",
        counts.cleaner_records_removed.get(),
    );
}

fn export_audit(out: &mut Page, auditor: &Auditor) {
    let counts = &auditor.counts;
    out.counter("purlin_audit_bytes", "Bytes read to compare replicas.", counts.bytes.get());
    let help = "Completed background audits of all partitions that this node leads.";
    out.counter("purlin_audit_passes", help, counts.passes.get());
    let help = "Audits led by this node that found the replicas equal or different.";
    out.counter("purlin_audit_partitions", help, counts.partitions.get());
    let help = "Audits led by this node that could not compare everything.";
    out.counter("purlin_audit_incomplete", help, counts.incomplete.get());
    let help = "Replicas on this node that differed from the majority.";
    out.counter("purlin_diverged_replicas", help, counts.diverged.get());
}

/// The broker's registration, its ISR changes, and the partitions that are offline or short of
/// in-sync replicas.
fn export_replication(
    out: &mut Page,
    broker: &Broker,
    reconciler: &Reconciler,
    quorum: &QuorumMonitor,
    metadata: &purlin_metadata::Handle,
) {
    let status = broker.status().borrow().clone();
    out.flag(
        "purlin_broker_fenced",
        "Whether the controller keeps this node from leading.",
        !status.unfenced,
    );
    out.gauge("purlin_broker_epoch", "The registration of this node.", broker.epoch().0);
    let counts = &reconciler.controller_requests.counts;
    out.counter(
        "purlin_isr_shrinks",
        "ISRs that this node, as leader, made smaller.",
        counts.isr_shrinks.get(),
    );
    out.counter(
        "purlin_isr_expands",
        "ISRs that this node, as leader, made larger.",
        counts.isr_expands.get(),
    );
    out.counter(
        "purlin_isr_refused",
        "ISR changes that the controller refused.",
        counts.isr_refused.get(),
    );
    out.counter(
        "purlin_leader_elections",
        "Times that this node became a partition's leader.",
        counts.leaderships.get(),
    );
    let image = metadata.image();
    let offline = image.topics().flat_map(|topic| topic.partitions());
    let is_lost = |leader| quorum.is_without_quorum() && !quorum.is_alive(leader);
    let offline = offline.filter(|(_, partition)| partition.leader.is_none_or(is_lost)).count();
    out.gauge("purlin_partitions_offline", "Partitions of the cluster without a leader.", offline);
    let led = |partition: &Partition| partition.leader == Some(reconciler.node);
    let below = image
        .topics()
        .flat_map(|topic| topic.partitions().map(move |(_, partition)| (topic, partition)));
    let below = below.filter(|(topic, partition)| {
        led(partition) && partition.isr.len() < image.insync_replicas_min(topic, partition)
    });
    out.gauge(
        "purlin_partitions_under_min_isr",
        "Led partitions with fewer in-sync replicas than min.insync.replicas.",
        below.count(),
    );
}

fn export_follower_lag(out: &mut Page, reconciler: &Reconciler) {
    let mut lags: BTreeMap<NodeId, i64> = BTreeMap::new();
    for partition in reconciler.table.all() {
        for (follower, lag) in partition.followers().lags() {
            *lags.entry(follower).or_default() += lag;
        }
    }
    out.gauges(
        "purlin_replica_lag_offsets",
        "How far a follower is behind, summed over the partitions that this node leads.",
        ["follower"],
        lags.into_iter().map(|(follower, lag)| ([follower.to_string()], lag)),
    );
    out.gauge(
        "purlin_partitions_catching_up",
        "Replicas on this node that are far behind their leaders.",
        reconciler.fetchers.behind_count(),
    );
}

fn export_metadata(out: &mut Page, metadata: &purlin_metadata::Handle, quorum: &QuorumMonitor) {
    let status = metadata.status();
    out.flag(
        "purlin_metadata_is_controller",
        "Whether this node leads the metadata quorum.",
        status.controller == Some(status.node_id),
    );
    out.flag(
        "purlin_metadata_has_quorum",
        "Whether a controller responds.",
        !quorum.is_without_quorum(),
    );
    out.gauge("purlin_metadata_term", "Term of the metadata quorum.", status.term);
    out.gauge(
        "purlin_metadata_voters",
        "Voting nodes of the metadata quorum.",
        status.voters.len(),
    );
    if let Some(index) = status.last_applied_index {
        out.gauge("purlin_metadata_applied_index", "Last metadata entry applied here.", index);
    }
    let image = metadata.image();
    let version = i64::from(image.state().metadata_version().0);
    out.gauge("purlin_metadata_version", "The finalised metadata version.", version);
    out.gauge("purlin_topics", "Topics of the cluster.", image.state().topic_count());
    out.gauge("purlin_brokers", "Registered brokers, alive or not.", image.brokers().count());
    out.gauge(
        "purlin_brokers_alive",
        "Brokers that are not fenced; without a quorum, those that this node reaches.",
        image.brokers().filter(|broker| quorum.is_alive(broker.id)).count(),
    );
    out.flag(
        "purlin_read_only",
        "Whether this node serves reads without a quorum.",
        quorum.is_read_only(),
    );
}
