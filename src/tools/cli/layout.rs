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
    // A move may end or begin around the listing of topics, so moves are read on both sides of it.
    let earlier = admin.moving().await?;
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
        for (number, one) in (0_i32..).zip(&topic.partitions) {
            let key = (topic.name.clone(), number);
            let mut replicas = one.replicas.clone();
            if let Some(way) = moving.get(&key).or_else(|| earlier.get(&key)) {
                replicas.extend(way.adding.iter().filter(|node| !one.replicas.contains(node)));
                replicas.retain(|node| !way.removing.contains(node));
            }
            partitions.push(LayoutPartition {
                topic: topic.name.clone(),
                partition: PartitionIndex(number),
                replicas,
                isr: one.isr.clone(),
                leader: one.leader,
                reassigning: moving.contains_key(&key),
            });
        }
    }
    Ok(Layout { brokers, partitions })
}

/// Whether a node is drained, in maintenance or cordoned. It is false if the node's configs cannot
/// be read.
async fn takes_no_replicas(admin: &Admin, node: NodeId) -> bool {
    let entries = admin.describe_configs(&Resource::Broker(Some(node)), false).await;
    let drains = |entry: &purlin_client_core::admin::ConfigEntry| {
        let flags = [(DRAIN, "true"), (MAINTENANCE.name, "true"), (CORDONED_LOG_DIRS.name, "*")];
        flags.contains(&(&entry.name, entry.value.as_deref().unwrap_or_default()))
    };
    entries.is_ok_and(|entries| entries.iter().any(drains))
}

/// Starts the planned moves and, if `wait` is set, waits until all are done. The moves continue if
/// the command ends first.
pub(super) async fn carry_out(
    admin: &Admin,
    what: &str,
    plan: &[Reassignment],
    wait: bool,
) -> Result<(), Failure> {
    for part in plan.chunks(REASSIGNMENTS_PER_REQUEST_MAX) {
        let moves: Vec<Move> = part
            .iter()
            .map(|one| Move {
                topic: one.topic.clone(),
                partition: one.partition.0,
                replicas: one.replicas.clone(),
            })
            .collect();
        let undecided = |error| {
            Failure::of_change(error, "purlin topic describe, for the replicas of each partition")
        };
        for outcome in admin.replicas().reassign_planned(&moves).await.map_err(undecided)? {
            match outcome {
                // The topic was deleted after the plan was made.
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
                outcome => outcome.map_err(undecided)?,
            }
        }
    }
    if !wait {
        return Ok(());
    }
    let open = plan.iter().map(|one| (one.topic.clone(), one.partition.0)).collect_tree();
    wait_for_moves(admin, what, open).await
}
