//! The cluster's health, with a next step for each reason.

use super::{Call, Error, to_json};
use crate::client::admin::health::{self, Cause, Health};
use crate::security::access::{Operation, Resource};
use crate::types::NodeId;
use crate::types::findings::TRANSACTION_HANGING;
use crate::types::health::{Finding, Impact};
use serde::Serialize;
use serde_json::json;

#[derive(Serialize)]
struct Reason {
    code: String,
    /// `warning`, `degraded` or `impaired`.
    severity: &'static str,
    node: Option<NodeId>,
    message: String,
    /// Absent where the message has it.
    next: Option<&'static str>,
    command: Option<&'static str>,
}

pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    call.may.require(Operation::Describe, Resource::CLUSTER, "describe the cluster")?;
    match async { call.session().await?.facts().await }.await {
        Ok(facts) => of_cluster(&health::judge(&facts)),
        Err(Error::Unavailable(cause)) => of_this_node(call, cause).await,
        Err(error) => Err(error),
    }
}

fn of_cluster(health: &Health) -> Result<String, Error> {
    let causes = health.reasons.iter().chain(&health.warnings);
    let mut reasons: Vec<Reason> =
        causes.map(|reason| explain(&reason.cause, reason.text.clone())).collect();
    let notices = health.findings.iter().filter(|one| one.finding.impact == Impact::Notice);
    reasons.extend(notices.map(|one| of_finding(one.node, &one.finding)));
    let down = health.fenced.iter().filter(|node| !health.unreachable.contains(node)).count()
        + health.unreachable.len();
    to_json(&json!({
        "status": health.status,
        "reasons": reasons,
        "works": health.works,
        "cluster": {
            "controller": health.controller,
            "quorum": health.quorum,
            "nodes": health.brokers,
            "nodes_up": health.brokers - down,
            "topics": health.topics,
            "partitions": health.partitions,
            "readable": health::read(health),
            "writable": health::written(health),
            "under_replicated": health.under_replicated.len(),
        },
    }))
}

/// What this node knows by itself, when no Kafka port responds.
async fn of_this_node(call: &Call<'_>, cause: String) -> Result<String, Error> {
    let node = call.local.node;
    let mut reasons = vec![Reason {
        code: "cluster_unreachable".to_owned(),
        severity: "impaired",
        node: Some(node),
        message: format!("only this node's own findings are known: {cause}"),
        next: Some("Check that this node can reach the advertised Kafka addresses."),
        command: None,
    }];
    reasons.extend(call.console.host.findings().await.iter().map(|one| of_finding(node, one)));
    to_json(&json!({ "status": "unknown", "reasons": reasons, "works": [], "cluster": null }))
}

fn of_finding(node: NodeId, finding: &Finding) -> Reason {
    Reason {
        code: finding.code.clone(),
        severity: match finding.impact {
            Impact::Notice => "warning",
            Impact::Degraded | Impact::Unready => "degraded",
            Impact::Impaired | Impact::Unwritable => "impaired",
        },
        node: Some(node),
        message: health::sentence(node, finding),
        next: None,
        command: (finding.code == TRANSACTION_HANGING.name).then_some("purlin txn list --hanging"),
    }
}

fn warning(code: &str, node: Option<NodeId>, message: String) -> Reason {
    Reason { code: code.to_owned(), severity: "warning", node, message, next: None, command: None }
}

fn explain(cause: &Cause, message: String) -> Reason {
    const NODES: Option<&str> = Some("purlin node list");
    let (code, severity, next, command) = match cause {
        Cause::Finding(node, finding) => return of_finding(*node, finding),
        Cause::NoController => (
            "no_controller",
            "impaired",
            "Start a majority of the voters. Each node's finding says what it waits for.",
            NODES,
        ),
        Cause::NodeDown(_) => (
            "node_down",
            "degraded",
            "Restart the node with its data directory, and it catches up. If it is gone for good, \
             join a new node and remove this one.",
            Some("purlin node start --data-dir DIR"),
        ),
        Cause::NodeFenced(_) => (
            "node_fenced",
            "degraded",
            "Check the node's log, its disk, and its connection to the controller.",
            NODES,
        ),
        Cause::NodeUnreachable(_) => (
            "node_unreachable",
            "degraded",
            "Check that the node runs, and that its advertised address is reachable.",
            NODES,
        ),
        Cause::Offline => (
            "offline",
            "impaired",
            "Start a node that holds one of their replicas.",
            Some("purlin topic describe TOPIC"),
        ),
        Cause::LeaderUnreachable => (
            "leader_unreachable",
            "impaired",
            "With a quorum, another replica takes over within seconds. Otherwise start the leader.",
            None,
        ),
        Cause::ReadOnly => {
            ("read_only", "impaired", "Start the missing nodes. Writes resume by themselves.", None)
        }
        Cause::BelowMinIsr => (
            "below_min_isr",
            "impaired",
            "Start the missing replicas. Lowering min.insync.replicas restores writes at the cost \
             of durability.",
            Some("purlin topic describe TOPIC"),
        ),
        Cause::Stalled => (
            "stalled",
            "impaired",
            "Check the nodes that the writes wait for, and the quorum.",
            None,
        ),
        Cause::DiskBlocked => {
            ("disk_blocked", "impaired", "Free space on that disk, or stop its node.", NODES)
        }
        Cause::UnderReplicated => (
            "under_replicated",
            "degraded",
            "Replicas rejoin once their node is back and has caught up. The replica map shows \
             which are missing.",
            None,
        ),
        Cause::VoterMissing => {
            ("voter_missing", "degraded", "Do not stop another voter until this one is back.", None)
        }
        Cause::SingleReplica => return warning("single_replica", None, message),
        Cause::NodeReplaced(node) => return warning("node_replaced", Some(*node), message),
        Cause::Maintenance(node) => return warning("maintenance", Some(*node), message),
    };
    let node = match cause {
        Cause::NodeDown(node) | Cause::NodeFenced(node) | Cause::NodeUnreachable(node) => {
            Some(*node)
        }
        _ => None,
    };
    Reason { code: code.to_owned(), severity, node, message, next: Some(next), command }
}
