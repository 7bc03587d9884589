//! `purlin partition acknowledge-loss`: clears the health findings about lost records.

use crate::selection::{self, Selection};
use purlin_client_core::Admin;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Flags of `partition acknowledge-loss`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Clears possible_loss, records_lost and committed_truncated on the running nodes. Run \
    `purlin log export` first: acknowledged files go early when the quarantine is full.\n\n\
    Examples:\n  \
    purlin partition acknowledge-loss orders:0\n  \
    purlin partition acknowledge-loss --all"
)]
pub(crate) struct AcknowledgeArgs {
    /// Topics, or some of their partitions
    #[arg(value_name = "TOPIC[:N,…]", value_parser = Selection::argument, required_unless_present = "all")]
    topics: Vec<Selection>,
    /// Every partition, also of deleted topics
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// A partition whose finding was cleared.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
}

pub(super) async fn run(args: AcknowledgeArgs) -> Result<(), Failure> {
    let cluster = args.cluster.connect.cluster_to_change().await?;
    let admin = Admin::new(Arc::clone(&cluster));
    let selected = (!args.all).then_some(selection::resolve(&admin, &args.topics).await?);
    let mut cleared = BTreeSet::new();
    for node in cluster.snapshot().brokers.keys() {
        cleared.extend(admin.audits().acknowledge_loss(*node, selected.clone()).await?);
    }
    let rows: Vec<_> =
        cleared.into_iter().map(|(topic, partition)| Row { topic, partition }).collect();
    args.cluster.output.list(&rows, || match rows.as_slice() {
        [] => Ok("no loss is reported\n".to_owned()),
        rows => table(&["topic", "partition"], rows),
    })
}
