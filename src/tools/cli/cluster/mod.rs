//! `purlin cluster`: the commands that inspect or change the cluster as a whole.

pub(super) mod backup;
mod bucket;
mod config;
mod events;
mod health;
mod rebalance;
mod restore;
mod slow;
mod upgrade;
mod verify;
mod watch;

pub(super) use watch::interval;

use super::node::{NodeRow, node_rows};
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use purlin_terminal::progress::noting_bucket_waits;
use purlin_terminal::text::counted;
use serde::Serialize;

/// Commands about the cluster.
#[derive(Debug, clap::Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the cluster's id, controller, nodes and how much it holds
    Describe(ClusterArgs),
    /// Check the cluster's health; exits with 1 and lists what is degraded if it is not healthy
    Health(health::HealthArgs),
    /// List the slowest recent requests, with the time in each stage and what they waited for
    #[command(after_help = "Examples:\n  \
        purlin cluster slow\n  \
        purlin cluster slow --last 1h --topic orders")]
    Slow(slow::SlowArgs),
    /// List what changed in the cluster, when, and who or which rule changed it
    #[command(after_help = "Examples:\n  \
        purlin cluster events --last 2h\n  \
        purlin cluster events --topic orders --kind config_changed\n  \
        purlin cluster events --follow -o jsonl")]
    Events(events::EventsArgs),
    /// Compare the replicas of each partition, and replace one that differs from the majority
    Verify(verify::VerifyArgs),
    /// Show and change broker settings while the cluster runs
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Add an incremental snapshot of topics, records and group offsets to a directory or bucket
    #[command(after_help = "Examples:\n  \
        purlin cluster backup /backups/prod --keep 7  # run it again to add what is new\n  \
        purlin cluster backup /backups/prod --verify  # needs no cluster\n  \
        purlin cluster backup s3://bucket/backups --topic 'orders-*'")]
    Backup(backup::BackupArgs),
    /// Load a backup, or some of its topics, with the original offsets
    #[command(after_help = "Examples:\n  \
        purlin cluster restore /backups/prod -b new:9092 --dry-run\n  \
        purlin cluster restore /backups/prod -b new:9092\n  \
        purlin cluster restore /backups/prod --snapshot 41 --topic orders --as orders-monday\n  \
        purlin cluster restore s3://bucket/prod --list  # needs no cluster\n  \
        purlin cluster restore s3://bucket/prod --at -2h --topic events --as events-again")]
    Restore(restore::RestoreArgs),
    /// Adopt or leave a bucket that is ahead of this copy of a cluster
    #[command(subcommand)]
    Bucket(bucket::BucketCommand),
    /// Even out replicas, bytes and leaders over the nodes
    #[command(after_help = "Examples:\n  \
        purlin cluster rebalance --dry-run\n  \
        purlin cluster rebalance --throttle 50MB --no-wait\n  \
        purlin cluster rebalance --status")]
    Rebalance(rebalance::RebalanceArgs),
    /// Show or raise the metadata version after a rolling upgrade
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
}

pub(super) fn run(command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Describe(args) => block_on(describe(args)),
        ClusterCommand::Health(args) => block_on(health::run(args)),
        ClusterCommand::Slow(args) => block_on(slow::run(args)),
        ClusterCommand::Events(args) => block_on(events::run(args)),
        ClusterCommand::Verify(args) => block_on(verify::run(args)),
        ClusterCommand::Config(command) => block_on(config::run(command)),
        ClusterCommand::Backup(args) => block_on(noting_bucket_waits(backup::run(args))),
        ClusterCommand::Restore(args) => block_on(noting_bucket_waits(restore::run(args))),
        ClusterCommand::Bucket(command) => block_on(bucket::run(command)),
        ClusterCommand::Rebalance(args) => block_on(rebalance::run(args)),
        ClusterCommand::Upgrade(command) => block_on(upgrade::run(command)),
    }
}

/// What `purlin cluster describe` prints.
#[derive(Serialize)]
struct Description {
    cluster: String,
    controller: Option<i32>,
    /// The Raft term of the metadata quorum.
    term: Option<i32>,
    /// The high watermark of the metadata quorum.
    metadata_end: Option<i64>,
    brokers: Vec<NodeRow>,
    topics: usize,
    partitions: usize,
}

async fn describe(args: ClusterArgs) -> Result<(), Failure> {
    let admin = args.admin().await?;
    let info = admin.describe_cluster().await?;
    let snapshot = admin.all_topics().await?;
    let quorum = admin.describe_quorum().await.ok();
    let brokers = node_rows(&admin).await?;
    let description = Description {
        cluster: info.id,
        controller: brokers.iter().find(|node| node.controller).map(|node| node.node),
        term: quorum.as_ref().map(|quorum| quorum.term),
        metadata_end: quorum.as_ref().map(|quorum| quorum.high_watermark),
        brokers,
        topics: snapshot.topics.len(),
        partitions: snapshot.topics.values().map(|topic| topic.partitions.len()).sum(),
    };
    args.output.one(&description, |cluster| {
        let controller = cluster.controller.map_or("none".to_owned(), |node| node.to_string());
        let term = cluster.term.map_or(String::new(), |term| format!(" (term {term})"));
        let columns =
            ["node", "address", "rack", "state", "controller", "role", "leaders", "replicas"];
        Ok(format!(
            "cluster {}\ncontroller {controller}{term}, {}, {}\n\n{}",
            cluster.cluster,
            counted(cluster.topics, "topic"),
            counted(cluster.partitions, "partition"),
            table(&columns, &cluster.brokers)?
        ))
    })
}
