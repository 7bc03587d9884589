//! The health findings about racks, which the controller reports.
//!
//! Only a rack that is down degrades the cluster. A risky placement of replicas or voters may be
//! the operator's choice, so it is only a warning. *Self-healing* is the controller's automatic
//! repair, such as replacing the replicas of dead nodes.

use super::super::super::State;
use super::super::super::election::insync_min_of;
use super::super::super::stop_cost::{Cost, NodeAvailability, StopCostBuilder, StopImpact};
use super::super::super::sweep::shared_config;
use super::Racks;
use crate::limits::rebalance::BLOCKED_EXAMPLES_MAX;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_admin_api::rebalance::{DownState, HealingStatus, Progress};
use purlin_base::types::NodeId;

/// With fewer racks than this, one rack holds at least half of the voters.
const QUORUM_RACKS_MIN: usize = 3;

/// The findings about racks. It takes one pass over the partitions, and none in a cluster with
/// fewer than two racks.
#[must_use]
pub fn rack_findings(state: &State, voters: &[NodeId], healing: &HealingStatus) -> Vec<Finding> {
    let racks = Racks::of(state);
    let mut all = Vec::from_iter(missing_rack_finding(&racks));
    if racks.members.len() > 1 {
        all.extend(down_rack_findings(state, &racks, healing));
        all.extend(shared_rack_findings(&healing.racks));
        all.extend(critical_rack_findings(state, &racks, voters));
    }
    all
}

fn describe_nodes(ids: &[NodeId]) -> String {
    let names: Vec<String> = ids.iter().map(NodeId::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, names.join(", "))
}

fn describe_partition_count(count: usize) -> String {
    format!("{count} {}", if count == 1 { "partition" } else { "partitions" })
}

fn missing_rack_finding(racks: &Racks<'_>) -> Option<Finding> {
    (!racks.members.is_empty() && !racks.unassigned.is_empty()).then(|| {
        codes::RACK_MISSING.finding(format!(
            "no rack is set on {}, so replicas that share a rack are not moved apart; add \
             `rack = \"NAME\"` to the config file or DIR/node.toml of each, and restart it",
            describe_nodes(&racks.unassigned)
        ))
    })
}

fn down_rack_findings(state: &State, racks: &Racks<'_>, healing: &HealingStatus) -> Vec<Finding> {
    let is_fenced = |id: &NodeId| state.broker(*id).is_some_and(|broker| broker.fenced);
    // A rack is not reported once self-healing has replaced all its nodes, because they hold
    // nothing any more.
    let is_replaced = |id: &NodeId| {
        healing
            .down
            .iter()
            .any(|down_node| down_node.node == *id && down_node.state == DownState::Replaced)
    };
    let down = racks
        .members
        .iter()
        .filter(|(_, ids)| ids.iter().all(is_fenced) && !ids.iter().all(is_replaced));
    down.map(|(rack, ids)| {
        codes::RACK_DOWN.finding(format!(
            "rack {rack} is down ({}); check its power and network",
            describe_nodes(ids)
        ))
    })
    .collect()
}

/// The findings about partitions with several replicas in one rack, by the state of their repair.
fn shared_rack_findings(progress: &Progress) -> Vec<Finding> {
    let Progress { moving, queued, blocked } = progress;
    let mut all = Vec::new();
    if moving + queued > 0 {
        all.push(codes::RACK_REPAIRING.finding(format!(
            "replicas that share a rack are being moved apart: {moving} moving, {queued} queued"
        )));
    }
    for blocked in blocked {
        all.push(codes::RACK_SHARED.finding(format!("replicas share a rack in {blocked}")));
    }
    all
}

/// The racks whose loss would stop writes or the quorum, even with all other nodes up and in sync.
fn critical_rack_findings(state: &State, racks: &Racks<'_>, voters: &[NodeId]) -> Vec<Finding> {
    let availability = NodeAvailability::of(state);
    // Each builder adds up which partitions would be affected if one rack's nodes stopped.
    let mut stops: Vec<StopCostBuilder<'_>> =
        racks.members.values().map(|ids| StopCostBuilder::new(ids, availability.clone())).collect();
    for topic in state.topics() {
        let configured_min_isr = shared_config(state, &topic.name).insync_replicas_min;
        let mut exposed = Vec::new();
        for (_, partition) in topic.partitions() {
            // A partition counts only if two of its replicas share a rack. One whose minimum ISR
            // needs every replica is skipped, because no layout would help it.
            let target = partition.target();
            if target.len() > insync_min_of(configured_min_isr, target.len())
                && target.iter().any(|id| racks.count_in_rack_of(&target, *id) > 1)
            {
                exposed.push(partition);
            }
        }
        if !exposed.is_empty() {
            for stop in &mut stops {
                stop.add_topic(topic.name.as_str(), configured_min_isr, exposed.iter().copied());
            }
        }
    }
    let has_few_racks = racks.members.len() < QUORUM_RACKS_MIN;
    let mut all = Vec::new();
    for (rack, stop) in racks.members.keys().zip(stops) {
        let cost = stop.cost(voters);
        let mut report = |what: &str, remedy: &str| {
            let remedy =
                if has_few_racks { "to survive that, add nodes in a third rack" } else { remedy };
            all.push(
                codes::RACK_CRITICAL
                    .finding(format!("losing rack {rack} would stop {what}; {remedy}")),
            );
        };
        if cost.unavoidable(StopImpact::Quorum).is_some() {
            report("the metadata quorum, and with it all writes", quorum_remedy(voters));
        }
        if let Some(writes) = cost.unavoidable(StopImpact::Writes) {
            report(
                &describe_stopped_writes(writes),
                "spread their replicas over the racks, or lower min.insync.replicas",
            );
        }
    }
    all
}

/// The advice for a quorum that would not survive the loss of one rack.
fn quorum_remedy(voters: &[NodeId]) -> &'static str {
    match voters.len() {
        ..QUORUM_RACKS_MIN => "run `purlin quorum set-voters 3`",
        QUORUM_RACKS_MIN => "a vote moves by itself once a node in a third rack is up and in sync",
        _ => "start or add nodes in the other racks, or run `purlin quorum set-voters 3`",
    }
}

/// Describes the writes that losing a rack would stop, with some of their topics.
fn describe_stopped_writes(cost: &Cost) -> String {
    // Users' own topics come before the internal ones.
    let (internal, user_topics): (Vec<&str>, Vec<&str>) =
        cost.topics.iter().map(String::as_str).partition(|name| name.starts_with("__"));
    let names: Vec<&str> =
        user_topics.into_iter().chain(internal).take(BLOCKED_EXAMPLES_MAX).collect();
    let more = match cost.topic_count - names.len() {
        0 => String::new(),
        more => format!(" and {more} more topics"),
    };
    format!("writes to {} of {}{more}", describe_partition_count(cost.partitions), names.join(", "))
}
