//! The controller's health findings and metrics about rebalancing: dead nodes whose replicas are
//! rebuilt elsewhere, disks that have passed their usage threshold ("crowded"), and racks.
//!
//! A crowded disk *sheds* replicas by moving them to other nodes.

use crate::vitals::Vitals;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_admin_api::rebalance::{DownNode, DownState, FullDisk, HealingStatus, Progress};
use purlin_base::metrics::Page;
use purlin_metadata::state::rebalance;

/// The findings about nodes that are down, and about crowded disks.
pub(crate) fn findings(metadata: &purlin_metadata::Handle) -> Vec<Finding> {
    let HealingStatus { down, disks, .. } = metadata.rebalance().healing_status();
    let mut findings = Vec::new();
    let mut add = |code: codes::Code, message: String| findings.push(code.finding(message));
    // Nodes that are active again are left out. The rebalancer's status lags behind the metadata,
    // and a node that has just returned must not make the cluster look degraded.
    let image = metadata.image();
    let paused = down
        .iter()
        .filter(|entry| entry.state == DownState::Paused && !image.state().is_active(entry.node));
    let paused: Vec<String> = paused.map(|entry| entry.node.to_string()).collect();
    if !paused.is_empty() {
        let message = format!(
            "nodes {} went down together, so none is replaced; start them, or run `purlin node \
             remove` for those that are lost",
            paused.join(", ")
        );
        add(codes::REPLACEMENT_PAUSED, message);
    }
    for DownNode { node, progress, .. } in &down {
        let Progress { moving, queued, blocked } = progress;
        if moving + queued > 0 {
            let message = format!(
                "node {node} is being replaced: {moving} replicas are being copied, {queued} wait"
            );
            add(codes::NODE_REPLACING, message);
        }
        for blocked in blocked {
            let message = format!("node {node} cannot be replaced in {blocked}");
            add(codes::REPLACEMENT_BLOCKED, message);
        }
    }
    for FullDisk { node, threshold_percent, sheds, progress, .. } in &disks {
        let disk = format!("the disk of node {node} has passed {threshold_percent}%");
        if !sheds {
            let message = format!(
                "{disk}; free space, or set purlin.rebalance.disk.threshold.percent to move \
                 replicas away"
            );
            add(codes::DISK_CROWDED, message);
        } else if progress.moving > 0 {
            let message = format!("{disk}; replicas moving away: {}", progress.moving);
            add(codes::DISK_SHEDDING, message);
        } else if progress.blocked.is_empty() {
            add(codes::DISK_CROWDED, format!("{disk}; new replicas avoid it"));
        } else {
            for blocked in &progress.blocked {
                add(codes::DISK_CROWDED, format!("{disk} and cannot shed {blocked}"));
            }
        }
    }
    findings
}

/// The findings about racks. Only the controller reports them, and computing them visits every
/// partition.
pub(crate) fn rack_findings(metadata: &purlin_metadata::Handle, vitals: &Vitals) -> Vec<Finding> {
    let status = metadata.status();
    // An isolated node's metadata may be out of date.
    if status.controller != Some(status.node_id) || !vitals.is_serving() || metadata.is_isolated() {
        return Vec::new();
    }
    // During a change of voters, the list has both the old voters and the new, so it is not used.
    let voters = if status.is_changing_voters { Vec::new() } else { status.voters };
    let image = metadata.image();
    rebalance::rack_findings(image.state(), &voters, &metadata.rebalance().healing_status())
}

pub(crate) fn metrics(out: &mut Page, metadata: &purlin_metadata::Handle) {
    let HealingStatus { maintenance, down, disks, .. } = metadata.rebalance().healing_status();
    let help = "Brokers of the cluster that are marked for maintenance.";
    out.gauge("purlin_brokers_maintenance", help, maintenance.len());
    let states = [
        ("waiting", DownState::Waiting),
        ("paused", DownState::Paused),
        ("replacing", DownState::Replacing),
        ("replaced", DownState::Replaced),
    ];
    let count = |state| down.iter().filter(|node| node.state == state).count();
    let rows = states.map(|(name, state)| ([name.to_owned()], count(state)));
    let help = "Brokers that are down, by the stage of their replacement; on the controller.";
    out.gauges("purlin_replacement_brokers", help, ["state"], rows);
    let sum =
        |part: fn(&Progress) -> usize| down.iter().map(|node| part(&node.progress)).sum::<usize>();
    let rows = [
        ("moving", sum(|progress| progress.moving)),
        ("queued", sum(|progress| progress.queued)),
        ("blocked", sum(Progress::blocked_replicas)),
    ];
    let help = "Replicas on dead brokers that are not rebuilt yet; on the controller.";
    let rows = rows.map(|(name, count)| ([name.to_owned()], count));
    out.gauges("purlin_replacement_replicas", help, ["state"], rows);
    let help = "Disks that have passed their threshold; on the controller.";
    out.gauge("purlin_disks_crowded", help, disks.len());
    let moving: usize = disks.iter().map(|disk| disk.progress.moving).sum();
    let help = "Replicas that are moving off such disks; on the controller.";
    out.gauge("purlin_replicas_shedding", help, moving);
}
