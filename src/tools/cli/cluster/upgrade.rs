//! `purlin cluster upgrade status|finalize`: shows the cluster's metadata version, or raises
//! ("finalises") it after a rolling upgrade.

use super::ClusterArgs;
use crate::node::join_first_names;
use purlin_admin_api::health::NodeVersions;
use purlin_base::types::version::MetadataVersion;
use purlin_client_core::Admin;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use serde::Serialize;

const STATUS_COMMAND: &str = "purlin cluster upgrade status";

/// The oldest metadata version that a cluster can run.
const OLDEST_VERSION: i64 = MetadataVersion::PREVIOUS.level() as i64;

/// Commands about the metadata version.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum UpgradeCommand {
    /// Show the finalised metadata version, and the versions that each node supports
    Status(ClusterArgs),
    /// Raise the metadata version; older binaries can no longer run in this cluster afterwards
    #[command(after_help = "Examples:\n  \
        purlin cluster upgrade finalize --dry-run\n  \
        purlin cluster upgrade finalize  # once every node runs the new release")]
    Finalize(FinalizeArgs),
}

/// Flags of `cluster upgrade finalize`.
#[derive(Debug, clap::Args)]
pub(crate) struct FinalizeArgs {
    /// The metadata version to finalise [default: the latest]
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(i16).range(OLDEST_VERSION..))]
    to: Option<i16>,
    /// Check that every node supports it, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Serialize)]
struct Status {
    /// The metadata version that the cluster runs now.
    finalized: MetadataVersion,
    /// The newest version that this tool or any node supports.
    latest: MetadataVersion,
    nodes: Vec<NodeRow>,
    /// The settings that finalising stores in the cluster's metadata, each as a text with its
    /// reason.
    kept: Vec<String>,
}

#[derive(Serialize)]
struct NodeRow {
    #[serde(flatten)]
    versions: NodeVersions,
    reachable: bool,
}

pub(super) async fn run(command: UpgradeCommand) -> Result<(), Failure> {
    match command {
        UpgradeCommand::Status(args) => {
            let admin = args.admin().await?;
            args.output.one(&status(&admin).await?, as_text)
        }
        UpgradeCommand::Finalize(args) => finalize(args).await,
    }
}

async fn status(admin: &Admin) -> Result<Status, Failure> {
    let brokers = admin.describe_cluster().await?.brokers;
    let reports = admin.nodes().reports(&brokers).await;
    if reports.is_empty() {
        return Err(Failure::new("no node responds at its advertised address", "purlin node list"));
    }
    let Some(report) = reports.values().flatten().max_by_key(|report| report.applied_count) else {
        return Err(Failure::new("no node reports its metadata version", "purlin cluster health"));
    };
    let versions = report.versions.clone();
    // A node of the previous release does not report the settings that finalising stores, so they
    // are taken from a node that does.
    let current = reports.values().flatten().filter(|other| other.finalized == report.finalized);
    let settings_to_store = current.map(|other| &other.kept).find(|settings| !settings.is_empty());
    let latest = versions.iter().filter_map(|v| v.max).fold(MetadataVersion::LATEST, Ord::max);
    let row = |versions: NodeVersions| NodeRow {
        reachable: reports.contains_key(&versions.node),
        versions,
    };
    Ok(Status {
        finalized: report.finalized,
        latest,
        nodes: versions.into_iter().map(row).collect(),
        kept: settings_to_store.cloned().unwrap_or_default(),
    })
}

async fn finalize(args: FinalizeArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let mut status = status(&admin).await?;
    let current = status.finalized;
    let target = args.to.map_or(status.latest, MetadataVersion);
    if target < current {
        return Err(Failure::plain(format!(
            "metadata version {current} is final and cannot be lowered"
        )));
    }
    if target > status.latest {
        return Err(Failure::Usage(format!(
            "--to: the latest metadata version is {}",
            status.latest
        )));
    }
    let text = if target == current {
        format!("the cluster is at metadata version {current} already\n")
    } else {
        admin
            .features()
            .finalize(target, args.dry_run)
            .await
            .map_err(|e| Failure::of_change(e, STATUS_COMMAND))?;
        if args.dry_run {
            let settings_text = setting_lines("finalising would store", &status.kept);
            format!(
                "every node supports metadata version {target}; nothing was changed\n{settings_text}"
            )
        } else {
            status.finalized = target;
            let settings_text = setting_lines("stored", &status.kept);
            format!("finalised metadata version {target} (was {current})\n{settings_text}")
        }
    };
    args.cluster.output.one(&status, |_| Ok(text))
}

/// Formats a line for each setting, starting with `verb`.
fn setting_lines(verb: &str, settings_to_store: &[String]) -> String {
    let lines: Vec<String> =
        settings_to_store.iter().map(|setting| format!("{verb} {setting}\n")).collect();
    lines.concat()
}

fn as_text(status: &Status) -> Result<String, Failure> {
    let Status { finalized, latest, nodes, kept: settings_to_store } = status;
    let settings_text = setting_lines("finalising will store", settings_to_store);
    let behind = nodes.iter().filter(|row| row.versions.max < Some(*latest));
    let behind: Vec<String> = behind.map(|row| format!("node {}", row.versions.node)).collect();
    let next = if finalized == latest {
        "up to date".to_owned()
    } else if behind.is_empty() {
        "next: purlin cluster upgrade finalize (no rollback afterwards)".to_owned()
    } else {
        format!("next: restart with the new binary: {}", join_first_names(&behind))
    };
    let nodes = table(&["node", "min", "max", "reachable"], nodes)?;
    Ok(format!("metadata version {finalized}, latest {latest}\n\n{nodes}\n{settings_text}{next}\n"))
}
