//! The cluster's health: what is degraded, and what still works. `purlin cluster health` and the
//! console both show it.
//!
//! Each node sends a *report* about itself, in which each problem is a *finding*. A *reason* is one
//! sentence of the result about something that is wrong with the cluster.

use super::{Admin, ClusterBroker, ClusterInfo, Moves, QuorumInfo};
use crate::Error;
use crate::cluster::{PartitionInfo, Snapshot};
use crate::requests::{TOPIC_RESOURCE, describe_configs};
use futures::future::BoxFuture;
use purlin_admin_api::findings::{Code, FENCED, MIRROR_FENCED};
use purlin_admin_api::health::{Finding, Impact, Report};
use purlin_admin_api::rebalance::{DownState, HealingStatus};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::protocol::ErrorCode;
use purlin_base::types::NodeId;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

mod advice;
#[cfg(any(test, feature = "testing"))]
pub mod samples;
#[cfg(test)]
mod tests;

pub use advice::Advice;

const TOPICS_PER_REQUEST: usize = 500;
/// The most partitions that a reason lists by name.
const LISTED_NAMES_MAX: usize = 5;
/// The replication factor that a warning suggests, given enough nodes.
const REPLICAS_ADVISED: usize = 3;

/// How long one node, or the controller, may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The overall result.
#[derive(Default, Serialize)]
pub struct Health {
    /// Whether there are no `reasons`.
    pub healthy: bool,
    /// `healthy`; `degraded` while all partitions can be read and written; `impaired` while some
    /// cannot, or the metadata cannot change.
    pub status: &'static str,
    /// The cluster's id.
    pub cluster: String,
    pub controller: Option<i32>,
    pub brokers: usize,
    pub topics: usize,
    pub partitions: usize,
    /// Nodes that the controller has fenced, and so keeps from leading.
    pub fenced: Vec<i32>,
    /// Nodes that do not respond to this client, whether fenced or not.
    pub unreachable: Vec<i32>,
    /// Partitions with replicas that are out of sync. A replica that a reassignment is adding in
    /// place of another does not count. Without a controller, a replica that is down does.
    pub under_replicated: Vec<String>,
    /// Partitions with fewer living replicas in sync than `min.insync.replicas`: `acks=all` is not
    /// answered with success.
    pub below_min_isr: Vec<String>,
    /// Partitions whose writes with `acks=all` wait. Either their leader reports that, or an
    /// in-sync replica is down while there is no controller to take it out of the ISR.
    pub(crate) stalled: Vec<String>,
    /// Partitions whose leader cannot read some of their records from tiered storage.
    pub(crate) unreadable: Vec<String>,
    /// Partitions with an in-sync replica on a hung or full disk: `acks=all` fails.
    pub(crate) disk_blocked: Vec<String>,
    /// Partitions that a replica serves in read-only mode, with only the records that it knows to
    /// be committed.
    pub(crate) read_only: Vec<String>,
    /// Partitions without a leader: neither read nor written.
    pub(crate) offline: Vec<String>,
    /// Partitions whose leader does not respond to this client.
    pub(crate) leader_unreachable: Vec<String>,
    /// Partitions with one replica, in a cluster of several nodes.
    pub(crate) single_replica: Vec<String>,
    /// The metadata quorum, or `None` if no node describes it.
    pub quorum: Option<Quorum>,
    /// Nodes that are in maintenance or being replaced, and disks that are filling up. A node that
    /// is down is replaced by copying its replicas to other nodes.
    pub healing: HealingStatus,
    /// What the nodes report about themselves.
    pub findings: Vec<NodeFinding>,
    /// All that is degraded, in sentences.
    pub reasons: Vec<Reason>,
    /// Risks of the cluster as a whole. They do not affect the status.
    pub warnings: Vec<Reason>,
    /// What to do about the reasons and warnings.
    pub cures: Vec<Advice>,
    /// All that still works, in sentences.
    pub works: Vec<String>,
}

/// The codes of the problems for which [`Health`] lists the partitions.
pub const PARTITION_PROBLEMS: &[&str] = &[
    "offline",
    "leader_unreachable",
    "read_only",
    "below_min_isr",
    "stalled",
    "disk_blocked",
    "under_replicated",
    "single_replica",
];

impl Health {
    /// The partitions that have the problem with this [`Advice::code`], each as `TOPIC-NUMBER`.
    pub fn partitions_with(&self, code: &str) -> &[String] {
        match code {
            "offline" => &self.offline,
            "leader_unreachable" => &self.leader_unreachable,
            "read_only" => &self.read_only,
            "below_min_isr" => &self.below_min_isr,
            "stalled" => &self.stalled,
            "disk_blocked" => &self.disk_blocked,
            "under_replicated" => &self.under_replicated,
            "single_replica" => &self.single_replica,
            _ => &[],
        }
    }
}

/// The topic and the number in a partition's name.
pub fn split_name(name: &str) -> Option<(&str, i32)> {
    let (topic, number) = name.rsplit_once('-')?;
    Some((topic, number.parse().ok()?))
}

/// One sentence about a problem. Its JSON form is the text alone.
#[derive(Serialize)]
#[serde(transparent)]
pub struct Reason {
    pub text: String,
    #[serde(skip)]
    pub cause: Cause,
}

/// The kind of a [`Reason`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    NoController,
    NodeDown(NodeId),
    /// The node is down, and cannot rejoin because its metadata history has diverged.
    NodeDiverged(NodeId),
    NodeFenced(NodeId),
    NodeUnreachable(NodeId),
    /// The node reports this problem about itself.
    Finding(NodeId, Finding),
    /// Some partitions have no leader.
    Offline,
    LeaderUnreachable,
    ReadOnly,
    BelowMinIsr,
    Stalled,
    /// Some partitions have an in-sync replica on a hung or full disk.
    DiskBlocked,
    UnderReplicated,
    /// A metadata voter is down, but a majority remains.
    VoterMissing,
    /// Some partitions have one replica, although the cluster has several nodes.
    SingleReplica,
    /// The node is down, and its replicas have been moved to other nodes.
    NodeReplaced(NodeId),
    /// The node is in maintenance, so it is not replaced while it is down.
    Maintenance(NodeId),
}

/// A finding, and the node that reports it.
#[derive(Serialize)]
pub struct NodeFinding {
    pub node: NodeId,
    #[serde(flatten)]
    pub finding: Finding,
}

/// The finding's message, prefixed with its node unless it concerns the whole cluster.
pub fn sentence(node: NodeId, finding: &Finding) -> String {
    if Code::named(&finding.code).is_some_and(|code| code.is_cluster_wide) {
        return finding.message.clone();
    }
    format!("node {node}: {}", finding.message)
}

/// The voters of the metadata quorum.
#[derive(Serialize)]
pub struct Quorum {
    pub(crate) voters: Vec<i32>,
    /// The voters that respond and are not fenced.
    pub(crate) alive: Vec<i32>,
    /// How many voters must be alive.
    pub(crate) majority: usize,
    /// How many more voters may fail without losing the quorum.
    pub(crate) may_fail: usize,
}

/// The raw responses from which `evaluate` derives the cluster's health.
pub struct Facts {
    pub cluster: ClusterInfo,
    pub topics: Snapshot,
    /// The reassignments in progress.
    pub moves: Moves,
    /// Nodes that were not heard from.
    pub unreachable: BTreeSet<NodeId>,
    pub quorum: Option<QuorumInfo>,
    /// `min.insync.replicas` by topic. It is requested only for topics with a replica that is out
    /// of sync or unreachable, and is missing if no broker reports it.
    pub min_isr: BTreeMap<String, usize>,
    /// What each node reports about itself.
    pub reports: BTreeMap<NodeId, Report>,
    pub healing: HealingStatus,
}

/// Assesses the cluster's health.
#[derive(Debug, Clone, Copy)]
pub struct HealthCheck<'a> {
    admin: &'a Admin,
}

impl<'a> HealthCheck<'a> {
    pub(super) fn new(admin: &'a Admin) -> Self {
        Self { admin }
    }

    /// Asks every node, and assesses the cluster.
    pub fn assess(self) -> BoxFuture<'a, Result<Health, Error>> {
        Box::pin(self.assess_unboxed())
    }

    async fn assess_unboxed(self) -> Result<Health, Error> {
        let facts = self.facts().await?;
        // A principal without Describe on the cluster gets no quorum and no reports, which must not
        // look like an outage.
        if facts.quorum.is_none()
            && facts.reports.is_empty()
            && let Ok(Err(error)) =
                tokio::time::timeout(RESPONSE_TIMEOUT, self.admin.describe_quorum()).await
            && error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
        {
            return Err(error);
        }
        Ok(evaluate(&facts))
    }

    /// Asks the nodes for everything that `evaluate` needs.
    pub async fn facts(self) -> Result<Facts, Error> {
        // Topics are listed first, because that refreshes the client's metadata. If the client was
        // using a node that is cut off from the quorum, it then switches to a node of the majority.
        let (topics, moves) = self.admin.replicas().topics_and_moves().await?;
        let cluster = self.admin.describe_cluster().await?;
        let requested =
            cluster.brokers.iter().filter(|broker| !is_superseded(broker, &cluster.brokers));
        let reports = self.admin.nodes().reports(&requested.cloned().collect::<Vec<_>>()).await;
        let ids = cluster.brokers.iter().map(|broker| broker.id);
        let unreachable: BTreeSet<NodeId> =
            ids.filter(|id| !reports.contains_key(id)).collect_tree();
        let reports =
            reports.into_iter().filter_map(|(id, report)| Some((id, report?))).collect_tree();
        let min_isr = self.min_isr(&topics, &unreachable).await;
        let quorum = tokio::time::timeout(RESPONSE_TIMEOUT, self.admin.describe_quorum());
        let (quorum, healing) = tokio::join!(quorum, self.healing());
        let quorum = quorum.ok().and_then(Result::ok);
        Ok(Facts { cluster, topics, moves, unreachable, quorum, min_isr, reports, healing })
    }

    /// Returns the status of node replacements, which is empty if no broker responds in time.
    pub async fn healing(self) -> HealingStatus {
        let status = tokio::time::timeout(RESPONSE_TIMEOUT, self.admin.rebalancer().status()).await;
        status.ok().and_then(Result::ok).map(|status| status.healing).unwrap_or_default()
    }

    /// `min.insync.replicas` of the topics that have a replica which is out of sync or unreachable.
    async fn min_isr(
        self,
        topics: &Snapshot,
        unreachable: &BTreeSet<NodeId>,
    ) -> BTreeMap<String, usize> {
        let lacks_replicas = |partition: &PartitionInfo| {
            partition.isr.len() < partition.replicas.len()
                || partition.isr.iter().any(|id| unreachable.contains(id))
        };
        let affected =
            topics.topics.values().filter(|topic| topic.partitions.iter().any(lacks_replicas));
        let names: Vec<&str> = affected.map(|topic| topic.name.as_str()).collect();
        let mut minimums = BTreeMap::new();
        for names in names.chunks(TOPICS_PER_REQUEST) {
            let request = describe_configs(TOPIC_RESOURCE, names, Some(&["min.insync.replicas"]));
            let Ok(response) = self.admin.cluster.ask_any(&request).await else { break };
            minimums.extend(response.results.iter().filter_map(|result| {
                let minimum: usize = result.configs.first()?.value.as_ref()?.parse().ok()?;
                Some((result.resource_name.to_string(), minimum))
            }));
        }
        minimums
    }
}

/// Whether a live node has taken over this fenced one's address, and would respond in its place.
pub fn is_superseded(broker: &ClusterBroker, all: &[ClusterBroker]) -> bool {
    broker.fenced && all.iter().any(|other| !other.fenced && other.address == broker.address)
}

/// Which requests a partition can serve now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    All,
    /// Only reads work: `acks=all` waits for a dead replica that nobody can take out of the ISR.
    Stalled,
    /// Only reads work: too few live replicas are in sync for `acks=all`.
    BelowMinIsr,
    /// Only the records that one replica knows to be committed can be read.
    ReadOnly,
    /// Nothing works: the leader does not respond to this client.
    LeaderUnreachable,
    /// Nothing works: the partition has no leader.
    Offline,
}

/// Decides which requests a partition can serve. `down_nodes` are the nodes that are fenced or do
/// not answer. `can_elect` is whether the metadata can change, so that the ISR can shrink.
fn partition_access(
    partition: &PartitionInfo,
    insync_needed: usize,
    unreachable: &BTreeSet<NodeId>,
    down_nodes: &BTreeSet<NodeId>,
    can_elect: bool,
) -> Access {
    let Some(leader) = partition.leader else { return Access::Offline };
    if unreachable.contains(&leader) {
        return Access::LeaderUnreachable;
    }
    if partition.is_read_only() {
        return Access::ReadOnly;
    }
    let alive = partition.isr.iter().filter(|id| !down_nodes.contains(id)).count();
    if alive < insync_needed {
        return Access::BelowMinIsr;
    }
    if alive < partition.isr.len() && !can_elect {
        return Access::Stalled;
    }
    Access::All
}

/// Derives the cluster's health from the responses, without further requests.
pub fn evaluate(facts: &Facts) -> Health {
    let Facts { cluster, topics, moves, unreachable, quorum, min_isr, reports, healing } = facts;
    let mut findings = Vec::new();
    for (&node, report) in reports {
        let node_findings = report.findings.iter().cloned();
        findings.extend(node_findings.map(|finding| NodeFinding { node, finding }));
    }
    let with_impact = |impact: Impact| -> BTreeSet<NodeId> {
        findings
            .iter()
            .filter(|reported| reported.finding.impact == impact)
            .map(|reported| reported.node)
            .collect_tree()
    };
    let unwritable = with_impact(Impact::Unwritable);
    let impaired_nodes = with_impact(Impact::Impaired);
    let fenced: Vec<NodeId> =
        cluster.brokers.iter().filter(|broker| broker.fenced).map(|broker| broker.id).collect();
    let down_nodes: BTreeSet<NodeId> = fenced.iter().chain(unreachable).copied().collect_tree();
    // Brokers keep naming the last controller when there is none, so the quorum is asked.
    let controller = quorum.as_ref().and_then(|quorum| quorum.leader);
    let quorum = quorum.as_ref().map(|quorum| summarize_quorum(quorum, &down_nodes));
    let mut health = Health {
        cluster: cluster.id.clone(),
        controller: controller.map(|node| node.0),
        brokers: cluster.brokers.len(),
        topics: topics.topics.len(),
        fenced: fenced.iter().map(|node| node.0).collect(),
        unreachable: unreachable.iter().map(|node| node.0).collect(),
        quorum,
        healing: healing.clone(),
        findings,
        ..Health::default()
    };
    let can_elect = can_change_metadata(&health);
    let unreadable = partitions_with_reporter(reports, |report| &report.unreadable);
    let stalled_writes = partitions_with_reporter(reports, |report| &report.stalled);
    for topic in topics.topics.values() {
        let minimum = min_isr.get(&topic.name).copied().unwrap_or(1);
        let partitions = topic.partitions.iter().zip(moves.replication(topic));
        for (number, (partition, replication)) in partitions.enumerate() {
            let name = || format!("{}-{number}", topic.name);
            health.partitions += 1;
            // Only a controller takes a dead replica out of the ISR.
            let lost_a_copy = !can_elect
                && replication.replicas > 1
                && partition.isr.iter().any(|id| down_nodes.contains(id));
            if replication.is_under_replicated || lost_a_copy {
                health.under_replicated.push(name());
            }
            if replication.replicas == 1 && health.brokers > 1 {
                health.single_replica.push(name());
            }
            // A partition with fewer replicas than the minimum needs all its replicas in sync.
            let needed = minimum.min(replication.insync_needed_max);
            let access = partition_access(partition, needed, unreachable, &down_nodes, can_elect);
            let has_leader = !matches!(access, Access::Offline | Access::LeaderUnreachable);
            if has_leader
                && !unreadable.is_empty()
                && unreadable.contains(&(partition.leader, &name()))
            {
                health.unreadable.push(name());
            }
            match access {
                Access::All if partition.isr.iter().any(|id| unwritable.contains(id)) => {
                    health.disk_blocked.push(name());
                }
                Access::All
                    if stalled_writes.is_empty()
                        || !stalled_writes.contains(&(partition.leader, &name())) => {}
                Access::All | Access::Stalled => health.stalled.push(name()),
                Access::BelowMinIsr => health.below_min_isr.push(name()),
                Access::LeaderUnreachable => health.leader_unreachable.push(name()),
                Access::ReadOnly => health.read_only.push(name()),
                Access::Offline => health.offline.push(name()),
            }
        }
    }
    // Nodes whose metadata history has diverged get their own text. Such a node may hold the only
    // copy of some data, and the usual text for a node that is down could lead the operator to
    // remove it.
    let diverged =
        reports.values().flat_map(|report| report.diverged.iter().copied()).collect_tree();
    health.reasons = collect_reasons(&health, facts, &diverged);
    health.warnings.extend(single_replica_warning(&health));
    health.warnings.extend(absence_warnings(&health, &diverged));
    health.cures = advice::of(&health);
    health.works = describe_what_works(&health);
    health.healthy = health.reasons.is_empty();
    let impaired = !can_elect
        || !impaired_nodes.is_empty()
        || writable_partitions(&health) < health.partitions;
    health.status = match (health.healthy, impaired) {
        (true, _) => "healthy",
        (false, false) => "degraded",
        (false, true) => "impaired",
    };
    health
}

/// Pairs each partition that `list` selects from a report with the node that reported it. Callers
/// count only the report of the current leader, because a former leader with stale metadata keeps
/// reporting the partition.
fn partitions_with_reporter(
    reports: &BTreeMap<NodeId, Report>,
    list: fn(&Report) -> &[String],
) -> BTreeSet<(Option<NodeId>, &String)> {
    reports
        .iter()
        .flat_map(|(&node, report)| list(report).iter().map(move |name| (Some(node), name)))
        .collect_tree()
}

fn summarize_quorum(quorum: &QuorumInfo, down_nodes: &BTreeSet<NodeId>) -> Quorum {
    let voters: Vec<i32> = quorum.voters.iter().map(|member| member.id.0).collect();
    let alive: Vec<i32> = quorum
        .voters
        .iter()
        .filter(|member| !down_nodes.contains(&member.id))
        .map(|member| member.id.0)
        .collect();
    let majority = voters.len() / 2 + 1;
    let may_fail = alive.len().saturating_sub(majority);
    Quorum { voters, alive, majority, may_fail }
}

/// Whether the metadata can change. Only the controller can describe the quorum, so no response
/// means that there is no controller.
pub fn can_change_metadata(health: &Health) -> bool {
    let majority = |quorum: &Quorum| quorum.alive.len() >= quorum.majority;
    health.controller.is_some() && health.quorum.as_ref().is_some_and(majority)
}

/// Why the metadata cannot change, if it cannot.
fn no_controller_reason(health: &Health) -> Option<String> {
    if can_change_metadata(health) {
        return None;
    }
    let responding = health.brokers.saturating_sub(health.unreachable.len());
    let cause = match &health.quorum {
        // The text blames missing voters as soon as two nodes are unreachable. The voters are
        // unknown here, and even a large cluster may have only three.
        None if responding > 1 && health.unreachable.len() < 2 => format!(
            "the metadata quorum does not respond, although {responding} of {} nodes do",
            health.brokers
        ),
        None => {
            "the metadata quorum does not respond, most likely because a majority of its voters \
                 is missing"
                .to_owned()
        }
        Some(quorum) if quorum.alive.len() < quorum.majority => format!(
            "{} of {} metadata voters respond; a quorum needs {}",
            quorum.alive.len(),
            quorum.voters.len(),
            quorum.majority
        ),
        Some(_) => "the metadata quorum has no leader".to_owned(),
    };
    Some(format!(
        "no controller: {cause}; nothing can be created, changed or elected until there is one"
    ))
}

/// What is wrong, the worst first.
fn collect_reasons(health: &Health, facts: &Facts, diverged: &BTreeSet<NodeId>) -> Vec<Reason> {
    let mut reasons = Vec::new();
    let mut add = |cause: Cause, text: String| reasons.push(Reason { text, cause });
    if let Some(text) = no_controller_reason(health) {
        add(Cause::NoController, text);
    }
    for broker in &facts.cluster.brokers {
        let id = broker.id;
        let address = &broker.address;
        let suffix = match down_state(health, id) {
            _ if diverged.contains(&id) => "; it holds another history, and cannot rejoin",
            Some(DownState::Replaced) if broker.fenced => continue,
            Some(DownState::Waiting) if is_replaceable(facts, id) => {
                "; it is replaced if it stays down"
            }
            Some(DownState::Waiting) => "; restart it, because other nodes cannot replace it",
            Some(DownState::Paused) => "; it is not replaced while so many nodes are down",
            _ => "",
        };
        match (broker.fenced, health.unreachable.contains(&id.0)) {
            (true, true) => add(
                if diverged.contains(&id) { Cause::NodeDiverged(id) } else { Cause::NodeDown(id) },
                format!("node {id} is down: fenced, and no response at {address}{suffix}"),
            ),
            (true, false) => add(
                Cause::NodeFenced(id),
                format!("node {id} is fenced: it misses heartbeats or lags in metadata"),
            ),
            (false, true) => {
                add(Cause::NodeUnreachable(id), format!("node {id} does not respond at {address}"));
            }
            (false, false) => {}
        }
    }
    let mut seen_texts = BTreeSet::new();
    for NodeFinding { node, finding } in &health.findings {
        let text = sentence(*node, finding);
        let fenced = finding.code == FENCED.name && health.fenced.contains(&node.0);
        let counted = Code::named(&finding.code).is_some_and(|code| code.is_counted)
            && !health.under_replicated.is_empty();
        if !fenced
            && !counted
            && finding.impact != Impact::Notice
            && seen_texts.insert(text.clone())
        {
            add(Cause::Finding(*node, finding.clone()), text);
        }
    }
    let mut count = |cause, names: &[String], what: &str| {
        if !names.is_empty() {
            add(cause, describe_partitions(names, health.partitions, what));
        }
    };
    count(Cause::Offline, &health.offline, "are offline (no leader: neither read nor written)");
    count(
        Cause::LeaderUnreachable,
        &health.leader_unreachable,
        "have a leader that does not respond (no reads or writes)",
    );
    count(
        Cause::ReadOnly,
        &health.read_only,
        "are read-only (newer records may exist on other replicas)",
    );
    count(
        Cause::BelowMinIsr,
        &health.below_min_isr,
        "have fewer living replicas in sync than min.insync.replicas (reads work, acks=all does not)",
    );
    count(
        Cause::Stalled,
        &health.stalled,
        match can_change_metadata(health) {
            true => "have writes that do not commit (reads work, acks=all waits)",
            false => {
                "wait for a replica in sync that is down, and no controller takes it out of the ISR \
                 (reads work, acks=all does not)"
            }
        },
    );
    count(
        Cause::DiskBlocked,
        &health.disk_blocked,
        "have an in-sync replica on a hung or full disk (acks=all fails)",
    );
    count(Cause::UnderReplicated, &health.under_replicated, "are under-replicated");
    if let Some(quorum) = &health.quorum
        && quorum.alive.len() < quorum.voters.len()
        && quorum.alive.len() >= quorum.majority
    {
        let text = format!(
            "{} of {} metadata voters respond; the quorum survives {} more failures",
            quorum.alive.len(),
            quorum.voters.len(),
            quorum.may_fail
        );
        add(Cause::VoterMissing, text);
    }
    reasons
}

/// Whether each of a node's replicas has a leader to copy from, and a live node to copy to.
fn is_replaceable(facts: &Facts, node: NodeId) -> bool {
    let partitions = facts.topics.topics.values().flat_map(|topic| &topic.partitions);
    partitions.filter(|partition| partition.replicas.contains(&node)).all(|partition| {
        let is_spare =
            |broker: &ClusterBroker| !broker.fenced && !partition.replicas.contains(&broker.id);
        partition.leader.is_some_and(|leader| leader != node)
            && facts.cluster.brokers.iter().any(is_spare)
    })
}

/// How far the replacement of a node that is down has come.
fn down_state(health: &Health, node: NodeId) -> Option<DownState> {
    health.healing.down.iter().find(|status| status.node == node).map(|status| status.state)
}

/// Warnings about nodes that were replaced or are in maintenance.
fn absence_warnings(health: &Health, diverged: &BTreeSet<NodeId>) -> Vec<Reason> {
    let fenced = health.fenced.iter().map(|id| NodeId(*id)).filter(|id| !diverged.contains(id));
    let replaced = fenced.filter(|id| down_state(health, *id) == Some(DownState::Replaced));
    let replaced = replaced.map(|id| Reason {
        text: format!(
            "node {id} is down and holds no replicas any more; it is used again if it returns, or \
             run `purlin node remove {id}`"
        ),
        cause: Cause::NodeReplaced(id),
    });
    let maintenance = health.healing.maintenance.iter().map(|id| Reason {
        text: format!(
            "node {id} is in maintenance, and is not replaced while it is down; to end that, run \
             `purlin node maintenance {id} --undo`"
        ),
        cause: Cause::Maintenance(*id),
    });
    replaced.chain(maintenance).collect()
}

fn single_replica_warning(health: &Health) -> Option<Reason> {
    if health.single_replica.is_empty() {
        return None;
    }
    let what = "have a single replica (unavailable while its node is down)";
    let text = format!(
        "{}; run `purlin topic alter TOPIC --replication-factor {}`",
        describe_partitions(&health.single_replica, health.partitions, what),
        health.brokers.min(REPLICAS_ADVISED)
    );
    Some(Reason { text, cause: Cause::SingleReplica })
}

/// The sentence "N of `all` partitions `what`", followed by the first few names.
fn describe_partitions(names: &[String], all: usize, what: &str) -> String {
    // Users' own topics come before the internal ones.
    let mut names = names.to_vec();
    names.sort_dyn_by_key(|name| name.starts_with('_'));
    format!("{} of {all} partitions {what}: {}", names.len(), join_first_names(&names))
}

/// Joins the first few names, and says how many more there are.
pub fn join_first_names(names: &[String]) -> String {
    let shown: Vec<&str> = names.iter().take(LISTED_NAMES_MAX).map(String::as_str).collect();
    let more = names.len().saturating_sub(LISTED_NAMES_MAX);
    let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("{}{rest}", shown.join(", "))
}

/// The number of partitions that can be read.
pub fn readable_partitions(health: &Health) -> usize {
    health.partitions - health.offline.len() - health.leader_unreachable.len()
}

/// The number of partitions that take writes with `acks=all`.
pub fn writable_partitions(health: &Health) -> usize {
    readable_partitions(health)
        - health.read_only.len()
        - health.below_min_isr.len()
        - health.stalled.len()
        - health.disk_blocked.len()
}

/// What can be relied on now.
fn describe_what_works(health: &Health) -> Vec<String> {
    let all = health.partitions;
    let read = readable_partitions(health) - health.unreadable.len();
    let written = writable_partitions(health);
    let mut works = Vec::new();
    if all > 0 {
        works.push(format!("reads: {read} of {all} partitions"));
        let is_fenced =
            health.findings.iter().any(|reported| reported.finding.code == MIRROR_FENCED.name);
        let except = if is_fenced { ", except in the topics that a mirror has fenced" } else { "" };
        works.push(format!("writes with acks=all: {written} of {all} partitions{except}"));
    }
    if can_change_metadata(health) {
        let may_fail = health.quorum.as_ref().map_or(0, |quorum| quorum.may_fail);
        let tolerance = match may_fail {
            0 => "one more voter failure loses the quorum".to_owned(),
            1 => "the quorum survives 1 voter failure".to_owned(),
            n => format!("the quorum survives {n} voter failures"),
        };
        works.push(format!("metadata changes and failover ({tolerance})"));
    }
    works
}
