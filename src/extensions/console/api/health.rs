//! The web console's API for the cluster's health. It lists the *reasons* for the status, each with
//! the operator's next step. A *finding* is a problem that one node reports about itself.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_admin_api::health::{Finding, Impact};
use purlin_base::types::NodeId;
use purlin_client_core::admin::health::{self, Advice, Cause, Facts};
use purlin_security::access::{Operation, Resource};
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Serialize)]
struct Reason {
    message: String,
    /// A topic that has the problem, if it is one of partitions.
    topic: Option<String>,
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
        Ok(facts) => {
            // Every page asks for the health, so the charts keep a node that dies under any of them.
            call.console.traffic.record(&facts);
            of_cluster(&facts)
        }
        Err(Error::Unavailable(cause)) => of_this_node(call, cause).await,
        Err(error) => Err(error),
    }
}

/// Responds with each node's recent traffic, also from before it died or restarted.
pub(super) async fn traffic(call: &Call<'_>) -> Result<String, Error> {
    call.params(&[])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "describe the cluster")?;
    let facts = call.session().await?.facts().await?;
    call.console.traffic.record(&facts);
    let nodes = facts.cluster.brokers.iter().map(|broker| {
        json!({
            "id": broker.id,
            "responds": !facts.unreachable.contains(&broker.id),
            "samples": call.console.traffic.of(broker.id),
        })
    });
    to_json(&json!({ "nodes": nodes.collect::<Vec<_>>() }))
}

/// The address to which each responding node's admin port is bound.
fn admin_ports(facts: &Facts) -> Vec<Value> {
    let ports = facts.reports.iter().filter_map(|(node, report)| {
        let bound = report.activity.as_ref()?.admin?;
        Some(json!({ "node": node, "host": bound.ip(), "port": bound.port() }))
    });
    ports.collect()
}

fn of_cluster(facts: &Facts) -> Result<String, Error> {
    let health = &health::evaluate(facts);
    let mut reasons = Vec::new();
    for reason in health.reasons.iter().chain(&health.warnings) {
        let advice = reason.cause.advice();
        let partitions = health.partitions_with(&advice.code).iter();
        let topics = partitions.filter_map(|name| Some(health::split_name(name)?.0));
        let topic = topics.min_by_key(|topic| topic.starts_with('_')).map(str::to_owned);
        reasons.push(Reason { message: reason.text.clone(), topic, advice });
    }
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
        "admin_ports": admin_ports(facts),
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
        topic: None,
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
    to_json(&json!({
        "status": "unknown",
        "reasons": reasons,
        "works": [],
        "admin_ports": [],
        "cluster": null,
    }))
}

fn of_finding(node: NodeId, finding: &Finding) -> Reason {
    let advice = Cause::Finding(node, finding.clone()).advice();
    Reason { message: health::sentence(node, finding), topic: None, advice }
}
