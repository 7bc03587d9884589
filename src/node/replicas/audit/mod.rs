//! The replica audit: a partition's replicas compare digests of what a consumer would see, to find
//! one that has silently diverged.
//!
//! The names in parentheses are submodules. A partition's leader runs each audit (`compare`), in
//! the background or for `cluster verify` (`requests`). Each in-sync replica pauses its cleaner
//! (`sessions`) and hashes its log step by step (`replica`, `digest`). `tally` decides who is in
//! the minority.
//!
//! Invariants:
//! - A log is discarded only if a majority of all replicas agrees on every compared range, and the
//!   difference showed twice within one leader epoch.
//! - Partitions are read on the data runtime's blocking pool.

mod background;
mod compare;
mod digest;
mod messages;
mod replica;
mod requests;
mod sessions;
mod tally;

pub(crate) use sessions::Sessions;

use super::counts::Count;
use super::reconcile::Reconciler;
use crate::limits::audit::CALL_MS;
use compare::Pacer;
use messages::{Addressed, AuditId, Call, CallResult};
use purlin_admin_api::audit::{Outcome, Status};
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::{NodeId, PartitionId, TopicPartition};
use purlin_broker::handles::Handles;
use purlin_replication::partition::inspect::AuditReadError;
use purlin_rpc::{Declined, Payload, Request};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tracing::Instrument as _;

/// Milliseconds for which the health report lists a replica that differed from the majority.
const OUTVOTED_NOTICE_MS: i64 = 24 * 3_600_000;

/// This node's part in audits, as a leader and as a replica.
#[derive(Debug)]
pub(crate) struct Auditor {
    /// The component that opens and closes this node's replicas. It supplies the node's id, clock
    /// and config.
    reconciler: Arc<Reconciler>,
    /// The node's metadata and its connections to other nodes.
    host: Arc<Handles>,
    /// The audits for which a replica on this node has paused its cleaner.
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) counts: Counts,
    /// The audits that `cluster verify` has requested.
    requested_audits: requests::RunningAudits,
    /// What audits found wrong, with at most one entry for each partition of this node.
    issues: Mutex<BTreeMap<PartitionId, ReplicaIssue>>,
    /// The counter that numbers the audits which this node leads.
    next_audit_number: AtomicU64,
}

/// Counters for `/metrics`.
#[derive(Debug, Default)]
pub(crate) struct Counts {
    /// The bytes read to compare replicas.
    pub(crate) bytes: Count,
    /// How often the background audit has gone through all partitions that this node leads.
    pub(crate) passes: Count,
    /// The audits led by this node that reached a result, whether or not the replicas differed.
    pub(crate) partitions: Count,
    /// The audits led by this node that could not compare everything.
    pub(crate) incomplete: Count,
    /// The replicas on this node that differed from the majority.
    pub(crate) diverged: Count,
}

/// What an audit found wrong with a replica on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaIssue {
    /// The replicas differ, without a majority.
    Disputed,
    /// The replica differed from the majority, and was told to copy its log again at this monotonic
    /// time.
    Outvoted { at_ms: i64 },
}

impl Auditor {
    pub(crate) fn new(reconciler: Arc<Reconciler>, host: Arc<Handles>) -> Self {
        Self {
            sessions: Arc::new(Sessions::new(
                Arc::clone(&reconciler.clock),
                reconciler.config.memory_budget().share(purlin_base::types::memory::Pool::AUDIT),
            )),
            reconciler,
            host,
            counts: Counts::default(),
            requested_audits: requests::RunningAudits::default(),
            issues: Mutex::default(),
            next_audit_number: AtomicU64::new(0),
        }
    }

    /// Serves a leader's call.
    pub(crate) async fn serve_peer(self: &Arc<Self>, call: &Payload) -> Result<Payload, Declined> {
        let Addressed(id, call, reply) = call.decode()?;
        Ok(reply.with(&self.serve_from_local_replica(id, call).await))
    }

    /// The issues that still apply. Takes no partition's lock.
    pub(crate) fn issues(&self) -> Vec<(TopicPartition, ReplicaIssue)> {
        let image = self.host.metadata.image();
        let now_ms = self.reconciler.clock.monotonic_ms();
        let mut current = Vec::new();
        self.lock_issues().retain(|id, issue| {
            let Some(topic) = image.topic_by_id(id.topic_id) else { return false };
            let replicas = topic
                .partition(id.partition)
                .map_or(&[][..], |partition_state| &partition_state.replicas);
            let applies = replicas.contains(&self.reconciler.node)
                && match issue {
                    ReplicaIssue::Disputed => replicas.len() > 1,
                    ReplicaIssue::Outvoted { at_ms } => now_ms - *at_ms < OUTVOTED_NOTICE_MS,
                };
            current.extend(
                applies.then(|| (TopicPartition::new(topic.name.clone(), id.partition), *issue)),
            );
            applies
        });
        current
    }

    fn lock_issues(&self) -> MutexGuard<'_, BTreeMap<PartitionId, ReplicaIssue>> {
        self.issues.lock()
    }

    /// Audits a partition at the rate that `pacer` allows. `is_requested` is false for a background
    /// audit. Returns `None` if this node does not lead it, or lost the leadership before there was
    /// a result.
    async fn audit(
        self: &Arc<Self>,
        PartitionId { topic_id: topic, partition }: PartitionId,
        is_requested: bool,
        pacer: Pacer<'_>,
    ) -> Option<Outcome> {
        let current_leadership = || {
            let image = self.host.metadata.image();
            let topic = image.topic_by_id(topic)?;
            let partition_state = topic.partition(partition)?.clone();
            let name = TopicPartition::new(topic.name.clone(), partition);
            (partition_state.leader == Some(self.reconciler.node))
                .then_some((name, partition_state))
        };
        let (name, partition_state) = current_leadership()?;
        let number = self.next_audit_number.fetch_add(1, Ordering::Relaxed);
        let leader_epoch = partition_state.leader_epoch;
        let id = AuditId { topic, partition, leader_epoch, is_requested, number };
        let span =
            tracing::debug_span!(target: purlin_base::log_target!(), "audit", partition = %name);
        let outcome = compare::run(self, id, &partition_state, pacer).instrument(span).await;
        let detail = outcome.detail.as_deref();
        let diverged = &outcome.diverged;
        match outcome.status {
            Status::Unreplicated => {}
            Status::Consistent => self.counts.partitions.add_one(),
            Status::Incomplete => {
                self.counts.incomplete.add_one();
                purlin_base::debug!(partition = %name, detail, "the audit is incomplete");
                current_leadership().filter(|(_, now)| now.leader_epoch == leader_epoch)?;
            }
            Status::Diverged | Status::Disputed => {
                self.counts.partitions.add_one();
                purlin_base::error!(partition = %name, detail, ?diverged, "replicas differ");
            }
        }
        Some(outcome)
    }

    /// Sends one call of an audit to the replica on `node`, which may be this node.
    async fn call(self: &Arc<Self>, node: NodeId, id: AuditId, call: Call) -> CallResult {
        let deadline = Duration::from_millis(CALL_MS);
        let no_response =
            |cause: String| AuditReadError::Unavailable(format!("does not respond ({cause})"));
        if node == self.reconciler.node {
            let result =
                tokio::time::timeout(deadline, self.serve_from_local_replica(id, call)).await;
            return result.map_err(|error| no_response(error.to_string()))?;
        }
        let response =
            self.host.peers.call(node, Request::new(|reply| Addressed(id, call, reply))).await;
        response.map_err(|error| no_response(error.to_string()))?
    }

    /// Serves one call of an audit from this node's replica.
    async fn serve_from_local_replica(self: &Arc<Self>, id: AuditId, call: Call) -> CallResult {
        let this = Arc::clone(self);
        let step = spawn::blocking("audit step", move || this.respond(id, call));
        let result = spawn::run_on(self.host.peers.data(), "audit step", step).await.flatten();
        result.unwrap_or_else(|| Err(AuditReadError::Unavailable("is stopping".to_owned())))
    }
}
