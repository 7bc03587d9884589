//! Computes the stop check of `purlin node can-stop` (whether some nodes can stop without harming
//! availability) in the command itself. This is for clusters whose nodes do not support the check,
//! as before a rolling upgrade from 0.1.4.
//!
//! The facts come from Kafka's requests, so they cover only the topics that the user may describe.

use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, PartitionEpoch};
use purlin_client_core::admin::{Moving, QuorumInfo};
use purlin_client_core::cluster::PartitionInfo;
use purlin_client_core::{Admin, Error};
use purlin_metadata::state::stop_cost::{
    Absence, NodeAvailability, StopCheckRequest, StopCheckResponse, StopCostBuilder,
};
use purlin_metadata::state::{LeaderRecoveryState, Partition};
use purlin_metadata::stop_check::{Description, LivenessCheck};

/// Computes the response that a newer cluster would give to `request`.
pub(super) async fn response(
    admin: &Admin,
    request: &StopCheckRequest,
) -> Result<StopCheckResponse, Error> {
    // The result of this request is not used. The request fails against Apache Kafka, and for a
    // user without rights, so that the check ends with that error. Otherwise the check would report
    // that the quorum is unknown.
    admin.rebalancer().status().await?;
    let mut running = admin.describe_cluster().await?.brokers;
    running.retain(|broker| !broker.fenced);
    let expected: Vec<NodeId> = running.iter().map(|broker| broker.id).collect();
    let describe = move || async move { description(&admin.describe_quorum().await.ok()?) };
    let Some(poll_result) = LivenessCheck::take(&expected, describe).await else {
        return Ok(StopCheckResponse::without_quorum());
    };
    // Any running node may answer the requests below, so all must have current metadata.
    for (node, report) in admin.nodes().reports(&running).await {
        if report.is_some_and(|report| report.applied_count < poll_result.quorum.applied_count) {
            return Ok(StopCheckResponse::Unknown(format!("node {node} is behind the controller")));
        }
    }

    let brokers = admin.describe_cluster().await?.brokers;
    let racks = brokers.iter().map(|broker| (broker.id, broker.rack.as_deref()));
    let nodes = match request.nodes(&racks.collect_tree()) {
        Ok(nodes) => nodes,
        Err(cause) => return Ok(StopCheckResponse::Invalid(cause)),
    };
    let mut node_states = NodeAvailability::default();
    for broker in &brokers {
        node_states.add(broker.id, broker.fenced.then_some(Absence::Down));
    }
    for node in admin.rebalancer().status().await?.healing.maintenance {
        node_states.add(node, Some(Absence::Maintenance));
    }

    let moves = admin.moving().await?;
    let topics = admin.all_topics().await?.topics;
    if admin.moving().await? != moves {
        return Ok(StopCheckResponse::Unknown("a move began or ended during the check".to_owned()));
    }
    let names: Vec<&str> = topics.keys().map(String::as_str).collect();
    let min_isrs = admin.nodes().configured_min_isr(&names).await?;
    let mut stop =
        StopCostBuilder::new(&nodes, request.availability(node_states, &poll_result.responded));
    for (name, topic) in &topics {
        let partitions: Vec<Partition> = (0_i32..)
            .zip(&topic.partitions)
            .map(|(number, info)| partition(info, moves.get(&(name.clone(), number))))
            .collect();
        stop.add_topic(name, min_isrs.get(name).copied(), partitions.iter());
    }
    let cost = stop.cost(&poll_result.quorum.voters);
    Ok(StopCheckResponse::Known { nodes, cost })
}

/// Converts the result of DescribeQuorum for the check of which nodes are alive. Returns `None` if
/// the quorum has no leader.
fn description(quorum: &QuorumInfo) -> Option<Description> {
    let members = quorum.voters.iter().chain(&quorum.learners);
    Some(Description {
        leader: quorum.leader?,
        term: u64::try_from(quorum.term).ok()?,
        applied_count: u64::try_from(quorum.high_watermark).ok()?,
        voters: quorum.voters.iter().map(|member| member.id).collect(),
        heard_at_ms: members
            .filter_map(|member| Some((member.id, member.heard_at_ms?)))
            .collect_tree(),
    })
}

/// Rebuilds a partition's metadata from its description and its running reassignment, if any.
fn partition(info: &PartitionInfo, moving: Option<&Moving>) -> Partition {
    Partition {
        replicas: info.replicas.clone(),
        isr: info.isr.clone(),
        elr: Vec::new(),
        leader: info.leader,
        leader_epoch: info.leader_epoch,
        partition_epoch: PartitionEpoch::ZERO,
        adding: moving.map(|moving| moving.adding.clone()).unwrap_or_default(),
        removing: moving.map(|moving| moving.removing.clone()).unwrap_or_default(),
        offline: info.offline.clone(),
        leader_last_known: None,
        recovery: LeaderRecoveryState::Recovered,
    }
}
