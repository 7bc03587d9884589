//! The web console's API for the cluster's health. It lists the *reasons* for the status, each with
//! the operator's next step. A *finding* is a problem that one node reports about itself.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_admin_api::health::{Finding, Impact};
use purlin_base::types::NodeId;
use purlin_client_core::admin::health::{self, Advice, Cause, Health};
use purlin_security::access::{Operation, Resource};
use serde::Serialize;
use serde_json::json;

#[derive(Serialize)]
struct Reason {
    message: String,
    #[serde(flatten)]
    advice: Advice,
}

/// Responds with the cluster's health, or with this node's own findings if the cluster is
/// unreachable.
pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "describe the cluster")?;
    // The facts are the data that is gathered from the cluster to judge its health.
    match async { call.session().await?.facts().await }.await {
        Ok(facts) => of_cluster(&health::evaluate(&facts)),
        Err(Error::Unavailable(cause)) => of_this_node(call, cause).await,
        Err(error) => Err(error),
    }
}

fn of_cluster(health: &Health) -> Result<String, Error> {
    let causes = health.reasons.iter().chain(&health.warnings);
    let mut reasons: Vec<Reason> = causes
        .map(|reason| Reason { message: reason.text.clone(), advice: reason.cause.advice() })
        .collect();
    let notices =
        health.findings.iter().filter(|node_finding| node_finding.finding.impact == Impact::Notice);
    reasons
        .extend(notices.map(|node_finding| of_finding(node_finding.node, &node_finding.finding)));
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
            "readable": health::readable_partitions(health),
            "writable": health::writable_partitions(health),
            "under_replicated": health.under_replicated.len(),
        },
    }))
}

/// What this node knows by itself, when no Kafka port responds.
async fn of_this_node(call: &Call<'_>, cause: String) -> Result<String, Error> {
    let node = call.local.node;
    let mut reasons = vec![Reason {
        message: format!("only this node's own findings are known: {cause}"),
        advice: Advice {
            code: "cluster_unreachable".to_owned(),
            severity: "impaired",
            node: Some(node),
            next: Some("Check that this node can reach the advertised Kafka addresses.".to_owned()),
            command: None,
        },
    }];
    reasons.extend(
        call.console
            .host
            .findings()
            .await
            .iter()
            .map(|node_finding| of_finding(node, node_finding)),
    );
    to_json(&json!({ "status": "unknown", "reasons": reasons, "works": [], "cluster": null }))
}

fn of_finding(node: NodeId, finding: &Finding) -> Reason {
    let advice = Cause::Finding(node, finding.clone()).advice();
    Reason { message: health::sentence(node, finding), advice }
}
