//! `purlin node remove`.

use super::drain;
use crate::cli::connect::Connect;
use crate::cli::failure::Failure;
use crate::cli::layout::{LOOK_EVERY, carry_out, layout};
use crate::cli::output::Output;
use crate::cli::progress::{StatusLine, note};
use crate::cli::text::counted;
use crate::client::Admin;
use crate::metadata::state::plan::plan_weighted_removal;
use crate::types::NodeId;
use serde_json::json;

/// Rounds of planning: topics may come while the first plan is carried out.
const ROUNDS_MAX: usize = 10;

/// Flags of `node remove`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RemoveArgs {
    /// The node
    #[arg(value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: i32,
    /// Show which replicas would move where, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
    #[command(flatten)]
    output: Output,
}

pub(super) async fn run(args: RemoveArgs) -> Result<(), Failure> {
    let admin = Admin::new(args.connect.cluster_to_change().await?);
    let node = NodeId(args.node);
    drain::require(&admin, node).await?;
    let plan = plan(&admin, node, "nothing was changed").await?;
    let moves = plan
        .iter()
        .map(|one| json!({ "topic": one.topic, "partition": one.partition.0, "to": one.replicas }));
    let result =
        json!({ "node": node, "removed": !args.dry_run, "moves": moves.collect::<Vec<_>>() });
    if args.dry_run {
        let mut text = String::new();
        for one in &plan {
            let ids =
                |ids: &[NodeId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            let to = one.replicas.as_deref().map_or_else(String::new, ids);
            text += &format!("{}-{} -> {to}\n", one.topic, one.partition);
        }
        return args.output.one(&result, |_| Ok(text));
    }
    // From here on nothing new is put there, and it leads only what it alone can lead.
    drain::begin(&admin, node).await?;
    let so_far = format!(
        "it is drained, and the replicas that were moved stay where they are; to let it lead again: \
         purlin node drain {node} --undo"
    );
    for rounds in 1.. {
        // Planned again after the drain: a rebalance may have moved replicas since the first look.
        let plan = self::plan(&admin, node, &so_far).await?;
        if plan.is_empty() && !wait_for_departures(&admin, node).await? {
            break;
        }
        if rounds > ROUNDS_MAX {
            return Err(Failure::new(
                format!("node {node} gets new replicas as fast as they are moved away"),
                format!("purlin node remove {node}, again"),
            ));
        }
        carry_out(&admin, &format!("moving replicas off node {node}"), &plan, true).await?;
    }
    let unregistered = admin.unregister(node).await;
    unregistered.map_err(|error| Failure::of_change(error, "purlin node list"))?;
    let text = format!(
        "node {node} is removed: if its process still runs, it ends by itself; its data directory \
         can be deleted, and its id is not given out again"
    );
    if args.connect.security()?.credentials().is_some() {
        note(
            "a running secure node deletes its keys and its admin.properties; if others may get its \
             disk, follow \"Locking out a lost disk\" in docs/securing/SECURITY.md",
        );
    }
    args.output.done(&result, &text)
}

/// Waits for moves that others began off the node. Returns whether there were any.
async fn wait_for_departures(admin: &Admin, node: NodeId) -> Result<bool, Failure> {
    let line = StatusLine::new();
    let mut waited = false;
    loop {
        let leaving = admin.moving().await?.values().filter(|m| m.removing.contains(&node)).count();
        if leaving == 0 {
            line.finish();
            return Ok(waited);
        }
        waited = true;
        line.show(&format!("{} still moving off node {node}", counted(leaving, "replica")));
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// What has to move off the node. A refusal says `so_far`: what was done already.
async fn plan(
    admin: &Admin,
    node: NodeId,
    so_far: &str,
) -> Result<Vec<crate::metadata::state::Reassignment>, Failure> {
    let layout = layout(admin).await?;
    plan_weighted_removal(&layout, &admin.healing().await.weights, node).map_err(|refusals| {
        let mut reasons: Vec<String> =
            refusals.into_iter().map(|refusal| refusal.message).collect();
        reasons.dedup();
        Failure::new(
            format!("node {node} cannot be removed: {} ({so_far})", super::name_some(&reasons)),
            "purlin cluster health",
        )
    })
}
