//! Assesses the node's health, for `/readyz`, for metrics and for the report that tools request. A
//! *finding* is one health problem, with a code and a message.

pub(crate) mod activity;
mod audit;
pub(crate) mod disk_monitor;
mod disk_state;
pub(crate) mod expiry;
mod groups;
mod links;
pub(crate) mod metadata_check;
pub(crate) mod partitions;
mod queues;
pub(crate) mod readiness;
mod sync_speed;
mod throttles;
mod transactions;

use super::memory::MemoryMonitor;
use crate::background::lag::Lags;
use crate::endpoints::http::Gateway;
use crate::extensions::Extensions;
use crate::membership::clock::CheckedClock;
use crate::replicas::audit::Auditor;
use futures::future::BoxFuture;
use purlin_admin_api::audit::{Reply, Request};
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::{Finding, NodeVersions, QuorumView, Report};
use purlin_base::env::{running, spawn};
use purlin_broker::delivery::Delivery;
use purlin_broker::handles::Handles;
use purlin_broker::kafka::{CommittedAt, Reporter};
use purlin_metadata::state::configs::voters;
use purlin_metadata::state::{features, migration};
use readiness::Readiness;
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds that a health report waits for partition locks.
const PARTITION_SCAN_MS_MAX: u64 = 1_000;

/// Collects the findings of the node's services.
#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) readiness: Arc<Readiness>,
    /// The handles of the node's metadata, partitions and coordinators.
    pub(crate) handles: Arc<Handles>,
    /// Knows which network links to other nodes are broken.
    pub(crate) links: Arc<crate::network::links::Monitor>,
    /// The wall clock, which knows whether the other nodes agree with it.
    pub(crate) clock: Arc<CheckedClock>,
    /// Compares the replicas of partitions, to find one that has silently diverged.
    pub(crate) auditor: Arc<Auditor>,
    /// The last measurement of consumer groups' lag.
    pub(crate) lags: Arc<Lags>,
    /// The service that delivers records to share groups.
    pub(crate) delivery: Arc<Delivery>,
    /// The HTTP port for clients.
    pub(crate) http: Arc<Gateway>,
    pub(crate) memory: Arc<MemoryMonitor>,
    /// The recent requests of clients, which show whether one replica keeps delaying writes.
    pub(crate) requests: Arc<purlin_broker::kafka::Activity>,
    /// The node's recent traffic, for the report.
    pub(crate) traffic: activity::History,
    /// The schema registry, mirrors, tiered storage and the catalog for restores.
    pub(crate) extensions: Extensions,
}

impl Health {
    /// All findings, including those about single partitions.
    pub(crate) async fn findings(self: &Arc<Self>) -> Vec<Finding> {
        self.findings_and_stalled_partitions().await.0
    }

    /// Returns all findings, and the names of the stalled partitions. A partition that this node
    /// leads is stalled if its writes have waited too long to commit.
    async fn findings_and_stalled_partitions(self: &Arc<Self>) -> (Vec<Finding>, Vec<String>) {
        let Readiness { vitals, metadata, reconciler, broker, .. } = &*self.readiness;
        let mut findings = self.readiness.findings();
        let mut stalled = Vec::new();
        findings.extend(links::findings(&self.links, broker, metadata));
        let diverged = metadata.image().state().diverged_nodes();
        if !diverged.is_empty() {
            findings.push(
                codes::HISTORY_FORKED.finding(purlin_metadata::state::divergence_advice(&diverged)),
            );
        }
        if vitals.is_serving() {
            findings.extend(expiry::findings(&**reconciler, &metadata.image(), &self.clock));
            findings.extend(audit::findings(&self.auditor));
            let node = reconciler.node;
            findings.extend(metadata.image().state().broker_flags(node).is_cordoned().then(|| {
            codes::NODE_CORDONED.finding(format!(
                "it is cordoned, so a topic that needs a replica here cannot be created; to end that, \
                 run `purlin cluster config unset cordoned.log.dirs --node {node}`"
            ))
        }));
            findings.extend(groups::findings(&self.lags));
            findings.extend(queues::findings(&self.delivery, reconciler, metadata));
            findings.extend(self.extensions.mirrors.findings());
            findings.extend(self.memory.findings());
            findings.extend(self.http.finding());
            findings.extend(self.requests.finding());
            findings.extend(self.extensions.catalog.findings());
            findings.extend(expiry::differing_urls(metadata.image().state()));
            findings.extend(crate::network::advertise::findings(&self.handles));
            findings.extend(broker.seeds.finding(broker));
            findings.extend(crate::background::rebalance::findings(metadata));
        }
        if vitals.conditions.is_disk_hung() {
            return (findings, stalled);
        }
        let scan = async {
            // Only one scan runs at a time. The blocking thread keeps the guard, so scans that hang
            // on a partition lock do not pile up after their timeouts.
            let scan_guard = Arc::clone(&vitals.conditions.scan).lock_owned().await;
            let health = Arc::clone(self);
            let scan = move || {
                let _scan_guard = scan_guard;
                let Readiness { vitals, metadata, reconciler, .. } = &*health.readiness;
                let (waiting, names) = partitions::stalls(reconciler, metadata);
                let scanned = [
                    partitions::findings(reconciler, metadata),
                    transactions::findings(reconciler, &health.handles.coordinators),
                    health.extensions.registry.findings(),
                    throttles::findings(reconciler, metadata),
                    crate::background::rebalance::rack_findings(metadata, vitals),
                    waiting,
                ];
                (scanned.concat(), names)
            };
            spawn::blocking("health", scan).await
        };
        match running::timeout(Duration::from_millis(PARTITION_SCAN_MS_MAX), scan).await {
            Some(Some((scanned, names))) => {
                findings.extend(scanned);
                stalled = names;
            }
            _ => findings.push(
                codes::PARTITIONS_BLOCKED
                    .finding("its partitions could not be inspected in time; check disk latency"),
            ),
        }
        (findings, stalled)
    }

    /// The report for `cluster health`, `node list`, `quorum` and `cluster upgrade`.
    async fn full_report(self: Arc<Self>) -> Report {
        let (findings, stalled) = self.findings_and_stalled_partitions().await;
        let image = self.handles.metadata.image();
        let state = image.state();
        let versions = state.nodes().filter(|node| !node.removed).map(|node| {
            let (min, max) =
                features::supported_by(state, node.id).map(|range| range.into_inner()).unzip();
            NodeVersions { node: node.id, min, max }
        });
        let unreadable = self.extensions.tiering.unreadable_partitions();
        let status = self.handles.metadata.status();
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
            activity: Some(self.traffic.current()),
            stalled,
            bucket_prefix: Some(image.bucket_prefix().to_string()),
            diverged: state.diverged_nodes(),
            quorum: Some(quorum),
            kept: migration::defaults_to_preserve(state).iter().map(ToString::to_string).collect(),
            unreadable,
        }
    }
}

impl Reporter for Health {
    fn report(self: Arc<Self>) -> BoxFuture<'static, Report> {
        Box::pin(self.full_report())
    }

    fn ages_ms(self: Arc<Self>, offsets: Vec<CommittedAt>) -> BoxFuture<'static, Vec<Option<i64>>> {
        Box::pin(async move { self.lags.ages_ms(&self.handles, &offsets).await })
    }

    fn extension_command(
        &self,
        session: Arc<purlin_security::access::Session>,
        request: &[u8],
    ) -> BoxFuture<'static, Vec<u8>> {
        self.extensions.mirrors.serve_command(session, request)
    }

    fn verify(&self, request: Request) -> BoxFuture<'static, Reply> {
        if matches!(request, Request::List { .. }) {
            self.extensions.catalog.mark_unverified();
        }
        Box::pin(
            Arc::clone(&self.auditor).serve_command(Arc::clone(&self.extensions.tiering), request),
        )
    }
}
