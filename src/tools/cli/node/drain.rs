//! `purlin node drain`: moves leadership away from a node, and keeps it away.
//!
//! A node has two "flags", drain and maintenance. Each is a broker config that keeps it from
//! leading.

use super::advice::Adviser;
use super::can_stop::{ForceFlag, StopGuard};
use super::join_first_names;
use crate::layout::layout;
use crate::moves::POLL_INTERVAL;
use purlin_base::types::NodeId;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_client_core::cluster::Snapshot;
use purlin_client_core::{Admin, Error};
use purlin_metadata::state::configs::DRAIN;
use purlin_settings::broker::MAINTENANCE;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::counted;
use serde_json::json;
use std::time::{Duration, Instant};

/// How long leaderships may take to move.
const LEADER_MOVE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long `clear_flag` waits for the node's configs, to learn whether its other flag is set.
const CONFIGS_TIMEOUT: Duration = Duration::from_secs(2);

/// Flags of `node drain`.
#[derive(Debug, clap::Args)]
pub(crate) struct DrainArgs {
    /// The node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Let the node lead again
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    force: ForceFlag,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: DrainArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let node = NodeId(args.node);
    require_node(&admin, node).await?;
    if args.undo {
        let text = if clear_flag(&admin, node, DRAIN).await? {
            format!("node {node} may lead again")
        } else {
            format!(
                "node {node} leads nothing while it is in maintenance; to end that: purlin node \
                 maintenance {node} --undo"
            )
        };
        return args.cluster.output.done(&json!({ "node": node, "draining": false }), &text);
    }
    // Unless the user forces the change, it is refused if the cluster cannot spare the node.
    StopGuard::from(args.force).require(&admin, &[node]).await?;
    set_flag(&admin, node, DRAIN).await?;
    let still_led = wait_for_leader_moves(&admin, node).await?;
    let result = json!({ "node": node, "draining": true, "still_leads": still_led });
    if still_led.is_empty() {
        return args.cluster.output.done(
            &result,
            &format!("node {node} leads nothing; to undo: purlin node drain {node} --undo"),
        );
    }
    args.cluster.output.one(&result, |_| Ok(String::new()))?;
    let layout = layout(&admin).await?;
    // This status lists the nodes in maintenance, on which the advice in the error depends.
    let healing = admin.health().healing().await;
    Err(Failure::new(
        format!(
            "node {node} goes on leading {}, which no other replica can take over: {}",
            counted(still_led.len(), "partition"),
            join_first_names(&still_led)
        ),
        Adviser::new(&layout, &healing.maintenance, node).on_drain(),
    ))
}

/// Fails unless the cluster has the node.
pub(super) async fn require_node(admin: &Admin, node: NodeId) -> Result<(), Failure> {
    let cluster = admin.describe_cluster().await?;
    if cluster.brokers.iter().any(|broker| broker.id == node) {
        return Ok(());
    }
    let ids: Vec<String> = cluster.brokers.iter().map(|broker| broker.id.to_string()).collect();
    let cause = format!("the cluster has no node {node}; it has {}", ids.join(", "));
    Err(Failure::new(cause, "purlin node list"))
}

/// Sets one of the flags that keep a node from leading.
pub(super) async fn set_flag(admin: &Admin, node: NodeId, flag: &str) -> Result<(), Failure> {
    let change = [ConfigChange::Set(flag.to_owned(), "true".to_owned())];
    let resource = Resource::Broker(Some(node));
    admin
        .alter_configs(&resource, &change, false)
        .await
        .map_err(|error| change_failure(error, node))
}

/// Clears the drain or maintenance flag, and returns whether the node may lead now.
pub(super) async fn clear_flag(admin: &Admin, node: NodeId, flag: &str) -> Result<bool, Failure> {
    let resource = Resource::Broker(Some(node));
    let change = [ConfigChange::Delete(flag.to_owned())];
    admin
        .alter_configs(&resource, &change, false)
        .await
        .map_err(|error| change_failure(error, node))?;
    // A preferred election gives the node its leaderships back now, instead of at the controller's
    // next periodic check.
    admin.elect_preferred(None).await.map_err(|error| change_failure(error, node))?;
    // The node's configs show whether its other flag is set. A failure to read them, as when the
    // node is down, is ignored, because it only affects the message.
    let configs =
        tokio::time::timeout(CONFIGS_TIMEOUT, admin.describe_configs(&resource, false)).await;
    let configs = configs.ok().and_then(Result::ok).unwrap_or_default();
    let other = if flag == DRAIN { MAINTENANCE.name } else { DRAIN };
    Ok(!configs.iter().any(|entry| entry.name == other && entry.value.as_deref() == Some("true")))
}

/// Converts the error of a change to the node, whose outcome may be unknown.
fn change_failure(error: Error, node: NodeId) -> Failure {
    Failure::of_change(error, &format!("purlin node list, for the state of node {node}"))
}

/// Waits, for at most `LEADER_MOVE_TIMEOUT`, until the node leads nothing that another could lead.
/// Returns the partitions that it still leads.
pub(super) async fn wait_for_leader_moves(
    admin: &Admin,
    node: NodeId,
) -> Result<Vec<String>, Failure> {
    let line = StatusLine::new();
    let started_at = Instant::now();
    loop {
        let (movable, still_led) = led_partitions(&admin.all_topics().await?, node);
        if movable == 0 || started_at.elapsed() > LEADER_MOVE_TIMEOUT {
            line.finish();
            return Ok(still_led);
        }
        line.show(&format!("node {node} still leads {}", counted(movable, "partition")));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns how many of the partitions that the node leads have another in-sync replica, and the
/// names of all that it leads.
fn led_partitions(topics: &Snapshot, node: NodeId) -> (usize, Vec<String>) {
    let mut movable = 0;
    let mut names = Vec::new();
    for topic in topics.topics.values() {
        for (number, partition) in topic.partitions.iter().enumerate() {
            if partition.leader == Some(node) {
                movable += usize::from(partition.isr.len() > 1);
                names.push(format!("{}-{number}", topic.name));
            }
        }
    }
    (movable, names)
}
