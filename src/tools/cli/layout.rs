//! Reads the cluster's brokers and replica placement for planning, and carries out planned moves.

use super::moves::wait_for_moves;
use crate::limits::REASSIGNMENTS_PER_REQUEST_MAX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{NodeId, PartitionIndex};
use purlin_client_core::Admin;
use purlin_client_core::admin::{Move, Resource};
use purlin_metadata::state::Reassignment;
use purlin_metadata::state::configs::DRAIN;
use purlin_metadata::state::plan::{Layout, LayoutBroker, LayoutPartition};
use purlin_settings::broker::{CORDONED_LOG_DIRS, MAINTENANCE};
use purlin_terminal::failure::Failure;

/// Builds the layout from the cluster's brokers, topics and ongoing reassignments.
pub(super) async fn layout(admin: &Admin) -> Result<Layout, Failure> {
    let cluster = admin.describe_cluster().await?;
    // A move may end or begin around the listing of topics, so the moves (partition reassignments)
    // are read both before and after it.
    let moving_before = admin.moving().await?;
    let topics = admin.all_topics().await?;
    let moving = admin.moving().await?;
    let mut brokers = Vec::new();
    for broker in &cluster.brokers {
        brokers.push(LayoutBroker {
            id: broker.id,
            rack: broker.rack.clone(),
            active: !broker.fenced,
            draining: !broker.fenced && takes_no_replicas(admin, broker.id).await,
        });
    }
    let mut partitions = Vec::new();
    for topic in topics.topics.values() {
        for (number, info) in (0_i32..).zip(&topic.partitions) {
            let key = (topic.name.clone(), number);
            let mut replicas = info.replicas.clone();
            if let Some(reassignment) = moving.get(&key).or_else(|| moving_before.get(&key)) {
                replicas.extend(
                    reassignment.adding.iter().filter(|node| !info.replicas.contains(node)),
                );
                replicas.retain(|node| !reassignment.removing.contains(node));
            }
            partitions.push(LayoutPartition {
                topic: topic.name.clone(),
                partition: PartitionIndex(number),
                replicas,
                isr: info.isr.clone(),
                leader: info.leader,
                reassigning: moving.contains_key(&key),
            });
        }
    }
    Ok(Layout { brokers, partitions })
}

/// Whether a node takes no new replicas, because it is drained, in maintenance, or has all its log
/// directories cordoned. It is false if the node's configs cannot be read.
async fn takes_no_replicas(admin: &Admin, node: NodeId) -> bool {
    let entries = admin.describe_configs(&Resource::Broker(Some(node)), false).await;
    let blocks_replicas = |entry: &purlin_client_core::admin::ConfigEntry| {
        let flags = [(DRAIN, "true"), (MAINTENANCE.name, "true"), (CORDONED_LOG_DIRS.name, "*")];
        flags.contains(&(&entry.name, entry.value.as_deref().unwrap_or_default()))
    };
    entries.is_ok_and(|entries| entries.iter().any(blocks_replicas))
}

/// Starts the planned moves and, if `wait` is set, waits until all are done. The moves continue if
/// the command ends first. `activity` is the label of the progress line.
pub(super) async fn execute_plan(
    admin: &Admin,
    activity: &str,
    plan: &[Reassignment],
    wait: bool,
) -> Result<(), Failure> {
    for chunk in plan.chunks(REASSIGNMENTS_PER_REQUEST_MAX) {
        let moves: Vec<Move> = chunk
            .iter()
            .map(|planned| Move {
                topic: planned.topic.clone(),
                partition: planned.partition.0,
                replicas: planned.replicas.clone(),
            })
            .collect();
        let change_failure = |error| {
            Failure::of_change(error, "purlin topic describe, for the replicas of each partition")
        };
        for outcome in admin.replicas().reassign_planned(&moves).await.map_err(change_failure)? {
            match outcome {
                // This error is ignored, because it means that the topic was deleted after the plan
                // was made.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                outcome => outcome.map_err(change_failure)?,
            }
        }
    }
    if !wait {
        return Ok(());
    }
    let pending =
        plan.iter().map(|planned| (planned.topic.clone(), planned.partition.0)).collect_tree();
    wait_for_moves(admin, activity, pending).await
}
