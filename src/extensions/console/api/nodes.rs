//! The web console's API for nodes and the metadata quorum.
//!
//! `Facts` holds what the console has gathered from the cluster: its brokers, topics and quorum,
//! and each node's health report. A *finding* is one problem in such a report.

use super::call::{Call, to_json};
use crate::error::Error;
use crate::fan_out::{self, DiskUsage};
use crate::session::Session;
use futures::future::join_all;
use purlin_admin_api::findings::READ_ONLY;
use purlin_admin_api::health::is_ready;
use purlin_base::types::NodeId;
use purlin_client_core::admin::health::Facts;
use purlin_client_core::admin::{self, ClusterBroker, ConfigEntry, QuorumMember};
use purlin_metadata::state::configs::{DRAIN, VERSION};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "describe the cluster")?;
    let session = call.session().await?;
    let facts = session.facts().await?;
    let brokers = &facts.cluster.brokers;
    let configs = join_all(brokers.iter().map(|broker| configs(call, &session, &facts, broker.id)));
    let (configs, disks) = tokio::join!(configs, session.disks());
    let nodes: Vec<Value> = brokers
        .iter()
        .zip(configs)
        .map(|(broker, configs)| node(&facts, &disks, broker, &configs))
        .collect();
    to_json(&json!({ "nodes": nodes, "quorum": quorum(&facts) }))
}

/// A node's configs. The list is empty if the node does not respond, or the caller may not see
/// them.
async fn configs(
    call: &Call<'_>,
    session: &Session,
    facts: &Facts,
    id: NodeId,
) -> Vec<ConfigEntry> {
    if facts.unreachable.contains(&id)
        || !call.permissions.allows(Operation::DescribeConfigs, Resource::CLUSTER)
    {
        return Vec::new();
    }
    let resource = admin::Resource::Broker(Some(id));
    fan_out::within_node_timeout(session.admin.describe_configs(&resource, false))
        .await
        .unwrap_or_default()
}

/// The JSON object that describes one node in the list.
fn node(
    facts: &Facts,
    disks: &DiskUsage,
    broker: &ClusterBroker,
    configs: &[ConfigEntry],
) -> Value {
    let id = broker.id;
    let config = |name: &str| configs.iter().find(|entry| entry.name == name)?.value.as_deref();
    let report = facts.reports.get(&id);
    let findings = report.map_or(&[][..], |report| &report.findings);
    let state = match () {
        () if facts.unreachable.contains(&id) && broker.fenced => "down",
        () if facts.unreachable.contains(&id) => "unreachable",
        () if findings.iter().any(|finding| finding.code == READ_ONLY.name) => "read-only",
        () if broker.fenced => "fenced",
        () if !is_ready(findings) => "unready",
        () if facts.healing.maintenance.contains(&id) => "maintenance",
        () if config(DRAIN) == Some("true") => "draining",
        () => "active",
    };
    let partitions = || facts.topics.topics.values().flat_map(|topic| &topic.partitions);
    let activity = report.and_then(|report| report.activity.as_ref());
    let disk = disks.nodes.get(&id);
    json!({
        "id": id,
        "address": broker.address.to_string(),
        "rack": broker.rack,
        "state": state,
        "controller": facts.quorum.as_ref().is_some_and(|quorum| quorum.leader == Some(id)),
        "version": config(VERSION),
        "leaders": partitions().filter(|partition| partition.leader == Some(id) && !partition.is_read_only()).count(),
        "replicas": partitions().filter(|partition| partition.replicas.contains(&id)).count(),
        "log_bytes": disk.map(|disk| disk.log_bytes),
        "disk_total_bytes": disk.and_then(|disk| disk.total_bytes),
        "disk_free_bytes": disk.and_then(|disk| disk.free_bytes),
        "uptime_ms": activity.map(|activity| activity.uptime_ms),
        "connections": activity.map(|activity| activity.connections),
        "findings": findings,
        "samples": activity.map_or(&[][..], |activity| &activity.samples),
    })
}

fn quorum(facts: &Facts) -> Option<Value> {
    let quorum = facts.quorum.as_ref()?;
    let member = |quorum_member: &QuorumMember, role: &str| {
        json!({
            "id": quorum_member.id,
            "role": if quorum.leader == Some(quorum_member.id) { "leader" } else { role },
            "reachable": !facts.unreachable.contains(&quorum_member.id),
            "log_end": quorum_member.log_end,
            "lag": quorum_member.log_end.map(|end| (quorum.high_watermark - end).max(0)),
            "heard_at_ms": quorum_member.heard_at_ms,
        })
    };
    let voters = quorum.voters.iter().map(|quorum_member| member(quorum_member, "voter"));
    let learners = quorum.learners.iter().map(|quorum_member| member(quorum_member, "learner"));
    Some(json!({
        "leader": quorum.leader,
        "term": quorum.term,
        "high_watermark": quorum.high_watermark,
        "metadata_version": facts.reports.values().map(|report| report.finalized).max(),
        "members": voters.chain(learners).collect::<Vec<_>>(),
    }))
}
