//! `purlin partition elect`: runs preferred or unclean leader elections.

use crate::confirm::Confirm;
use crate::selection::{self, Selection};
use purlin_admin_api::risks;
use purlin_base::protocol::ErrorCode;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use serde::Serialize;

/// Flags of `partition elect`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin partition elect --all\n  \
    purlin partition elect orders:3 --unclean")]
pub(crate) struct ElectArgs {
    /// Topics, or some of their partitions
    #[arg(value_name = "TOPIC[:N,…]", value_parser = Selection::argument, required_unless_present = "all")]
    topics: Vec<Selection>,
    /// Every partition of the cluster
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// Give leaderless partitions a live replica as leader; acknowledged records may be lost
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The outcome of one partition's election, as it is printed.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    /// `elected`, `not needed` or `failed`.
    result: &'static str,
    error: Option<String>,
}

pub(super) async fn run(args: ElectArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let selected = selection::resolve(&admin, &args.topics).await?;
    if args.unclean {
        crate::confirm::show_risk(risks::ELECT_UNCLEAN);
        args.confirm.prompt("Continue?")?;
    }
    let selected = (!args.all).then_some(&selected);
    let outcomes = admin.replicas().elect_leaders(selected, args.unclean, "electing leaders").await;
    let outcomes =
        outcomes.map_err(|error| Failure::of_change(error, "purlin topic describe TOPIC"))?;
    let mut rows = Vec::new();
    for ((topic, partition), outcome) in outcomes {
        let (result, error) = match outcome {
            Ok(()) => ("elected", None),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                ("not needed", None)
            }
            Err(error) => ("failed", Some(error.to_string())),
        };
        rows.push(Row { topic, partition, result, error });
    }
    args.cluster.output.list(&rows, || match rows.as_slice() {
        [] => Ok("no partition needs an election\n".to_owned()),
        rows => table(&["topic", "partition", "result", "error"], rows),
    })?;
    match rows.iter().filter(|row| row.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(Failure::new(
            format!("{failed} of {} elections failed", rows.len()),
            "purlin cluster health, for the replicas that are down or out of sync; if they are only \
             behind, run this again later",
        )),
    }
}
