//! `purlin node maintenance`: moves leadership away from a node, and keeps the cluster from
//! rebuilding the node's replicas elsewhere while it is down.

use super::can_stop::{ForceFlag, StopGuard};
use super::{drain, join_first_names};
use purlin_base::types::NodeId;
use purlin_settings::broker::MAINTENANCE;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::progress::note;
use purlin_terminal::text::counted;
use serde_json::json;

/// Flags of `node maintenance`.
#[derive(Debug, clap::Args)]
pub(crate) struct MaintenanceArgs {
    /// The node, which may be down already
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// End the maintenance
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    force: ForceFlag,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: MaintenanceArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let node = NodeId(args.node);
    drain::require_node(&admin, node).await?;
    if args.undo {
        let may_lead = drain::clear_flag(&admin, node, MAINTENANCE.name).await?;
        let mut text = format!("node {node} is out of maintenance");
        if !may_lead {
            text += &format!(", but still drained; to end that: purlin node drain {node} --undo");
        }
        return args.cluster.output.done(&json!({ "node": node, "maintenance": false }), &text);
    }
    // The guard refuses the maintenance if it is not safe to stop the node.
    let guard = StopGuard::from(args.force);
    guard.require(&admin, &[node]).await?;
    let was_marked = admin.health().healing().await.maintenance.contains(&node);
    drain::set_flag(&admin, node, MAINTENANCE.name).await?;
    if !was_marked && let Some(refusal) = guard.concurrent_maintenance(&admin, node).await {
        drain::clear_flag(&admin, node, MAINTENANCE.name).await?;
        return Err(refusal);
    }
    let still_led = drain::wait_for_leader_moves(&admin, node).await?;
    if !still_led.is_empty() {
        note(&format!(
            "node {node} still leads {} with no other replica in sync, offline while it is down: {}",
            counted(still_led.len(), "partition"),
            join_first_names(&still_led)
        ));
    }
    let result = json!({ "node": node, "maintenance": true, "still_leads": still_led });
    let text =
        format!("node {node} is in maintenance; to end it: purlin node maintenance {node} --undo");
    args.cluster.output.done(&result, &text)
}
