//! `purlin node separate` and `purlin node confirm-move`, for a data directory that was copied.
//! `separate` makes the copy part of a new cluster, and `confirm-move` lets the copy replace its
//! original.
//!
//! A node that starts at a new address, and finds another live process with its node id, is
//! probably a copy. It is then *barred*: it refuses to start at a new address until `confirm-move`
//! lifts the bar.

use super::recover::{ClusterMove, DRY_RUN, Outcome, address, or_none, partition_table};
use purlin_base::types::NodeId;
use purlin_base::types::text::shell_word;
use purlin_node::recover::{Plan, StoppedNode, list};
use purlin_record_commands::log::lock_stopped_data_dir;
use purlin_settings::config::HostPort;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::Output;
use serde_json::json;
use std::path::PathBuf;

const START_ADVICE: &str = "Start the node with its own addresses, not with those of its original. The advertised \
    addresses are removed from node.toml; change them in your variables and config file too.";

/// Flags of `node separate`.
#[derive(Debug, clap::Args)]
pub(crate) struct SeparateArgs {
    /// Data directory of a stopped copy
    #[arg(long, value_name = "DIR", env = "PURLIN_DATA_DIR")]
    data_dir: PathBuf,
    /// Other nodes whose copies will join; the new cluster removes the rest
    #[arg(long, value_name = "ID,…", value_delimiter = ',')]
    keep: Vec<i32>,
    /// Join the cluster that was separated on the copy with this rpc address
    #[arg(long, value_name = "RPC_ADDR", value_parser = address, conflicts_with = "keep")]
    seed: Option<HostPort>,
    /// Make the changes; without it, only show them
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    output: Output,
}

/// Flags of `node confirm-move`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfirmMoveArgs {
    /// Data directory of a stopped node
    #[arg(long, value_name = "DIR", env = "PURLIN_DATA_DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    output: Output,
}

pub(super) fn confirm_move(args: &ConfirmMoveArgs) -> Result<(), Failure> {
    let _lock = lock_stopped_data_dir(&args.data_dir)?;
    let node = StoppedNode::open(&args.data_dir)?;
    let was_barred = node.confirm_move()?;
    let id = node.identity().node_id;
    let text = if was_barred {
        format!("Node {id} may start again. It is barred anew if it still finds a duplicate.\n")
    } else {
        format!("Node {id} is not barred. Nothing was changed.\n")
    };
    args.output.one(&json!({ "node": id, "was_barred": was_barred }), |_| Ok(text))
}

pub(super) async fn separate(args: SeparateArgs) -> Result<(), Failure> {
    let _lock = lock_stopped_data_dir(&args.data_dir)?;
    let node = StoppedNode::open(&args.data_dir)?;
    if let Some(seed) = &args.seed {
        return join(&args, &node, seed).await;
    }
    let metadata = node.metadata()?;
    let keep: Vec<NodeId> = args.keep.iter().copied().map(NodeId).collect();
    let plan = node.plan_separation(&metadata, &keep)?;
    let new_cluster = args.yes.then(|| node.separate(&metadata, &plan)).transpose()?;
    let new_cluster = new_cluster.map(|id| id.to_string());
    let outcome = Outcome { plan, applied: args.yes, new_cluster };
    args.output.one(&outcome, |outcome| {
        let next = match &outcome.new_cluster {
            Some(cluster) => next_steps(&outcome.plan, cluster),
            None => dry_run_advice(&args, &outcome.plan),
        };
        Ok(describe(&outcome.plan)? + "\n" + &next)
    })
}

/// Moves this copy into the new cluster that `node separate` has created from another copy, which
/// runs at `seed`.
async fn join(args: &SeparateArgs, node: &StoppedNode, seed: &HostPort) -> Result<(), Failure> {
    let separated = node.find_separated(seed).await?;
    if args.yes {
        node.join_separated(seed, separated).await?;
    }
    let moved = ClusterMove::new(node, separated, args.yes);
    args.output
        .one(&moved, |moved| Ok(moved.describe("This copy of node", "separated", START_ADVICE)))
}

fn describe(plan: &Plan) -> Result<String, Failure> {
    let mut text = format!(
        "Separation of this copy of node {} from cluster {} (metadata term {}, index {})\n\
         other copies:     {}\n\
         removed for good: {}\n\n{}\
         The new cluster writes under its own prefix in the bucket, and fails its mirrors over\n\
         without contacting their sources. Users, passwords and the CA stay those of the original.\n",
        plan.node,
        plan.cluster,
        plan.metadata_term,
        plan.metadata_index,
        or_none(&plan.survivors),
        or_none(&plan.removed),
        partition_table(plan)?,
    );
    for fault in &plan.metadata_faults {
        text += &format!("Metadata changes may be missing: {fault}\n");
    }
    Ok(text)
}

/// The text that ends a dry run: the commands that the user can run next.
fn dry_run_advice(args: &SeparateArgs, plan: &Plan) -> String {
    if plan.removed.is_empty() || !plan.survivors.is_empty() {
        return format!("{DRY_RUN}\n");
    }
    let command =
        format!("purlin node separate --data-dir {}", shell_word(args.data_dir.display()));
    let others = list(&plan.removed).replace(' ', "");
    format!(
        "Nothing was changed. Run one of these; it cannot be undone.\n\
         If the other nodes were copied too:\n  {command} --keep {others} --yes\n\
         If one of those copies is separated already, and runs:\n  {command} --seed RPC_ADDR --yes\n\
         If this is the only copy:\n  {command} --yes\n"
    )
}

/// The text that follows a separation: how to start this node, and how the other copies join.
fn next_steps(plan: &Plan, cluster: &str) -> String {
    let mut text = format!("Separated as cluster {cluster}.\n{START_ADVICE}\n");
    if !plan.survivors.is_empty() {
        text += &format!(
            "Then stop each other copy ({}), run this on it, and start it:\n  \
             purlin node separate --data-dir DIR --seed RPC_ADDR_OF_THIS_COPY --yes\n",
            list(&plan.survivors),
        );
    }
    text
}
