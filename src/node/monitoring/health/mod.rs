//! The node's one health assessment, behind `/readyz`, metrics and the report that tools request.

pub(crate) mod activity;
mod audit;
mod catalog;
pub(crate) mod disk_monitor;
mod disk_state;
pub(crate) mod expiry;
mod groups;
mod links;
pub(crate) mod metadata_check;
mod mirror_sites;
mod mirrors;
pub(crate) mod partitions;
mod queues;
mod remote;
mod sync_speed;
mod throttles;
mod transactions;

use super::services::Services;
use crate::vitals::DiskFault;
use futures::future::BoxFuture;
use purlin_admin_api::audit::{Reply, Request};
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::{Finding, NodeVersions, QuorumView, Report};
use purlin_base::env::descriptors::Shares;
use purlin_base::env::{running, spawn};
use purlin_base::types::BrokerEpoch;
use purlin_broker::kafka::{CommittedAt, Metrics, Reporter};
use purlin_metadata::state::configs::voters;
use purlin_metadata::state::{State, features, migration};
use purlin_settings::broker::METADATA_COLD_START_QUORUM;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds that a health report waits for partition locks.
const PARTITION_SCAN_MS_MAX: u64 = 1_000;

/// The finding of a node that is starting or stopping.
pub(crate) fn not_serving(message: &str) -> Finding {
    codes::NOT_SERVING.finding(message)
}

/// Why no controller responds, as far as this node can tell.
fn no_quorum(services: &Services) -> String {
    if let Some(other) = services.metadata.conflicting().first() {
        return format!(
            "no controller responds; this node and node {other} hold different histories; start the \
             other voters, or see \"A forked history\" in docs/operating/RECOVERY.md"
        );
    }
    let awaited: Vec<_> =
        services.metadata.awaited().iter().map(|id| format!("node {id}")).collect();
    if !awaited.is_empty() {
        return format!(
            "no controller responds; the quorum waits for {}, which may have newer metadata; start them, \
             or accept the risk: start the voters once with --set {METADATA_COLD_START_QUORUM}=majority",
            awaited.join(" and ")
        );
    }
    let tried = match services.broker.peers.tried() {
        tried if tried.is_empty() => tried,
        tried => format!(" ({tried})"),
    };
    if services.quorum.reaches_most_voters() {
        return format!(
            "no controller responds{tried}; waiting for the quorum: most voters are running; if \
             this lasts, check their disks and the network, and start any that are down"
        );
    }
    // The message names the voters, because `node list` needs the controller.
    let voters: Vec<_> =
        services.metadata.status().voters.iter().map(|id| format!("node {id}")).collect();
    let voters =
        if voters.is_empty() { String::new() } else { format!(" ({})", voters.join(", ")) };
    format!(
        "no controller responds{tried}; waiting for the quorum: start a majority of the \
         voters{voters} and check the network between them, or run `purlin node recover` if they \
         are lost for good"
    )
}

/// The findings about the node as a whole, which alone decide readiness. Never blocks.
pub(crate) fn node_findings(services: &Services) -> Vec<Finding> {
    let mut all = Vec::new();
    let is_registered = services.broker.epoch() != BrokerEpoch::NONE;
    if !services.vitals.is_serving() {
        all.push(not_serving(match (services.vitals.is_starting(), is_registered) {
            (true, false) => "starting: waiting for a controller to register this node",
            (true, true) => "starting: opening partitions and catching up with the metadata",
            (false, _) => "stopping",
        }));
    }
    let mut add = |code: codes::Code, message: &str| all.push(code.finding(message));
    let found = *services.vitals.conditions.lock();
    match found.disk {
        Some(DiskFault::Hung) => add(
            codes::DISK_HUNG,
            "a disk operation exceeded purlin.disk.timeout.ms; check the device",
        ),
        Some(DiskFault::Full) => add(
            codes::DISK_FULL,
            "the disk is full; delete topics, shorten retention, or enlarge it",
        ),
        None => {}
    }
    if let (None, Some(ms)) = (found.disk, found.slow_sync_ms) {
        add(
            codes::DISK_SLOW,
            &format!(
                "its syncs take {ms} ms, so it is avoided where faster nodes suffice; check the device"
            ),
        );
    }
    if services.reconciler.shared.wal_stats().is_unread {
        add(
            codes::WAL_UNREADABLE,
            "it cannot read its write-ahead log, so no replica opens; the node's log names the file",
        );
    }
    let status = services.broker.status().borrow().clone();
    if let Some(reason) = services.metadata.status().failure {
        let message = format!("the metadata quorum member failed: {reason}; restart the node");
        add(codes::METADATA_FAILED, &message);
    } else if services.quorum.is_without_quorum() && !services.quorum.is_locked_out() {
        add(codes::NO_CONTROLLER, &no_quorum(services));
    } else if !is_registered {
        // `not_serving` has the reason.
    } else if !status.unfenced {
        add(codes::FENCED, "fenced by the controller");
    } else if services.metadata.is_isolated() {
        add(codes::NO_CONTROLLER, "no controller has confirmed this node's session");
    }
    if services.quorum.is_read_only() {
        let message = "read-only: serving the records known to be committed; newer ones may exist";
        add(codes::READ_ONLY, message);
    }
    let faults = services.metadata.faults();
    if found.disk.is_none() && (faults.sync_overdue.is_some() || faults.disk_full) {
        let message =
            "a metadata write is blocked; check disk latency, free space and the open file limit";
        add(codes::METADATA_WRITE_BLOCKED, message);
    }
    if faults.recovering {
        let message = "it lost metadata and does not vote until it has caught up; start all voters";
        add(codes::METADATA_RECOVERING, message);
    }
    if !faults.rolled_back.is_empty() {
        let nodes: Vec<String> = faults.rolled_back.iter().map(|id| format!("node {id}")).collect();
        let message =
            format!("{} returned with older metadata and must catch up", nodes.join(", "));
        add(codes::PEER_ROLLED_BACK, &message);
    }
    let descriptors = Shares::current().clients();
    let image = services.metadata.image();
    let statics = services.reconciler.statics();
    let configs = image.config_layers(None, services.reconciler.node, &statics);
    let limit = descriptors.min(configs.connection_limits().0);
    if Metrics::get(&services.kafka.connections_open) >= limit as u64 {
        let message = format!(
            "new clients are refused at {limit} connections; raise max.connections or the open file limit"
        );
        add(codes::CONNECTIONS_EXHAUSTED, &message);
    }
    let applied = services.metadata.image().applied_count();
    if found.stalled_at == Some(applied) {
        let message = format!(
            "metadata is stalled after {applied} entries; check the node's disk, network, release and log"
        );
        add(codes::METADATA_STALLED, &message);
    }
    // The controller may be the one that is wrong, so this must not make its peers unready.
    if found.diverged {
        add(
            codes::METADATA_MISMATCH,
            "its metadata digest differs from the controller's; see docs/operating/UPGRADING.md",
        );
    }
    all
}

/// All findings, including those about single partitions.
pub(crate) async fn findings(services: &Arc<Services>) -> Vec<Finding> {
    assess(services).await.0
}

/// All findings, and the partitions whose writes wait.
async fn assess(services: &Arc<Services>) -> (Vec<Finding>, Vec<String>) {
    let mut all = node_findings(services);
    let mut stalled = Vec::new();
    all.extend(links::findings(services));
    let diverged = services.metadata.image().state().diverged_nodes();
    if !diverged.is_empty() {
        all.push(codes::HISTORY_FORKED.finding(State::divergence_advice(&diverged)));
    }
    if services.vitals.is_serving() {
        all.extend(expiry::findings(
            &*services.reconciler,
            &services.metadata.image(),
            &services.clock,
        ));
        all.extend(audit::findings(&services.auditor));
        let node = services.node;
        all.extend(services.metadata.image().state().is_cordoned(node).then(|| {
            codes::NODE_CORDONED.finding(format!(
                "it is cordoned, so a topic that needs a replica here cannot be created; to end that, \
                 run `purlin cluster config unset cordoned.log.dirs --node {node}`"
            ))
        }));
        all.extend(groups::findings(&services.lags));
        all.extend(queues::findings(services));
        all.extend(mirrors::findings(&services.mirrors));
        all.extend(mirror_sites::findings(&services.metadata.image()));
        all.extend(super::memory::findings(services));
        all.extend(services.http.finding());
        all.extend(catalog::findings(services));
        all.extend(remote::findings(services));
        all.extend(crate::network::advertise::findings(&services.handles));
        all.extend(services.broker.seeds.finding(&services.broker));
        all.extend(crate::background::rebalance::findings(&services.metadata));
    }
    if services.vitals.conditions.is_disk_hung() {
        return (all, stalled);
    }
    let scan = async {
        let turn = Arc::clone(&services.vitals.conditions.scan).lock_owned().await;
        let services = Arc::clone(services);
        let scan = move || {
            let _turn = turn;
            let (waiting, names) = partitions::stalls(&services.reconciler, &services.metadata);
            let found = [
                partitions::findings(&services.reconciler, &services.metadata),
                transactions::findings(&services),
                throttles::findings(&services.reconciler, &services.metadata),
                crate::background::rebalance::rack_findings(&services.metadata, &services.vitals),
                waiting,
            ];
            (found.concat(), names)
        };
        spawn::blocking("health", scan).await
    };
    match running::timeout(Duration::from_millis(PARTITION_SCAN_MS_MAX), scan).await {
        Some(Some((found, names))) => {
            all.extend(found);
            stalled = names;
        }
        _ => all.push(
            codes::PARTITIONS_BLOCKED
                .finding("its partitions could not be inspected in time; check disk latency"),
        ),
    }
    (all, stalled)
}

impl Reporter for Services {
    fn report(self: Arc<Self>) -> BoxFuture<'static, Report> {
        Box::pin(report(self))
    }

    fn ages_ms(self: Arc<Self>, offsets: Vec<CommittedAt>) -> BoxFuture<'static, Vec<Option<i64>>> {
        Box::pin(async move { self.lags.ages_ms(&self.handles, &offsets).await })
    }

    fn mirror(
        &self,
        session: Arc<purlin_security::access::Session>,
        request: &[u8],
    ) -> BoxFuture<'static, Vec<u8>> {
        purlin_mirror::commands::serve(&self.mirrors, session, request)
    }

    fn verify(&self, request: Request) -> BoxFuture<'static, Reply> {
        if matches!(request, Request::List { .. }) {
            self.catalog.shared.mark_unverified();
        }
        Box::pin(Arc::clone(&self.auditor).serve_command(Arc::clone(&self.tiering), request))
    }
}

/// The report for `cluster health`, `node list`, `quorum` and `cluster upgrade`.
async fn report(services: Arc<Services>) -> Report {
    let (findings, stalled) = assess(&services).await;
    let image = services.metadata.image();
    let state = image.state();
    let versions = state.nodes().filter(|node| !node.removed).map(|node| {
        let (min, max) = features::supported_by(state, node.id).map(|r| r.into_inner()).unzip();
        NodeVersions { node: node.id, min, max }
    });
    let unreadable = services
        .tiering
        .status()
        .partitions
        .into_iter()
        .filter(|partition| partition.unreadable.is_some());
    let status = services.metadata.status();
    let quorum = QuorumView {
        voters: status.voters,
        learners: status.learners,
        is_controller: status.controller == Some(status.node_id),
        log_end: status.last_log_index.map_or(0, |index| index + 1),
        voters_target: voters::stored(state),
    };
    Report {
        findings,
        applied_count: image.applied_count(),
        finalized: state.metadata_version(),
        versions: versions.collect(),
        activity: Some(activity::current(&services)),
        stalled,
        bucket_prefix: Some(image.bucket_prefix().to_string()),
        diverged: state.diverged_nodes(),
        quorum: Some(quorum),
        kept: migration::kept_values(state).iter().map(ToString::to_string).collect(),
        unreadable: unreadable.map(|partition| partition.name.to_string()).collect(),
    }
}
