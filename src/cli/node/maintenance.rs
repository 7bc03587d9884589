//! `purlin node maintenance`.

use super::{drain, name_some};
use crate::cli::connect::Connect;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::progress::note;
use crate::cli::text::counted;
use crate::client::Admin;
use crate::client::admin::{ConfigChange, Resource};
use crate::types::NodeId;
use crate::types::rebalance::MAINTENANCE_CONFIG;
use serde_json::json;

/// Flags of `node maintenance`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct MaintenanceArgs {
    /// The node, which may be down already
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// End the maintenance
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    connect: Connect,
    #[command(flatten)]
    output: Output,
}

pub(super) async fn run(args: MaintenanceArgs) -> Result<(), Failure> {
    let admin = Admin::new(args.connect.cluster().await?);
    let node = NodeId(args.node);
    drain::require(&admin, node).await?;
    let undecided = |error| drain::undecided(error, node);
    let name = MAINTENANCE_CONFIG.to_owned();
    let change =
        if args.undo { ConfigChange::Delete(name) } else { ConfigChange::Set(name, "true".into()) };
    admin
        .alter_configs(&Resource::Broker(Some(node)), &[change], false)
        .await
        .map_err(undecided)?;
    if args.undo {
        admin.elect_preferred(None).await.map_err(undecided)?;
        let result = json!({ "node": node, "maintenance": false });
        return args.output.done(&result, &format!("node {node} is out of maintenance"));
    }
    let kept = drain::wait(&admin, node).await?;
    if !kept.is_empty() {
        note(&format!(
            "node {node} still leads {} with no other replica in sync, offline while it is down: {}",
            counted(kept.len(), "partition"),
            name_some(&kept)
        ));
    }
    let result = json!({ "node": node, "maintenance": true, "still_leads": kept });
    let text =
        format!("node {node} is in maintenance; to end it: purlin node maintenance {node} --undo");
    args.output.done(&result, &text)
}
