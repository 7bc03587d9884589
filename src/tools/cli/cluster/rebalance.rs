//! `purlin cluster rebalance`: previews, starts, follows or cancels a rebalance, which evens out
//! replicas, bytes and leaders over the nodes. The cluster runs it, so it outlives the command.
//!
//! A *move* is the reassignment of one partition, and `run` is a rebalance's number. A full disk
//! *sheds* replicas by moving them to other nodes.

use super::ClusterArgs;
use crate::moves::{CopyProgress, POLL_INTERVAL, ProgressReporter, progress_text, rate};
use purlin_admin_api::rebalance::{
    DownState, HealingStatus, MoveRow, NodeRow, Order, Phase, Preview, Progress, Status, Work,
};
use purlin_base::types::NodeId;
use purlin_client_core::Admin;
use purlin_client_core::admin::{ConfigChange, Resource};
use purlin_settings::broker::REBALANCE_AUTO_ENABLE;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Format, Output, printable, table};
use purlin_terminal::progress::note;
use purlin_terminal::text::{bytes_for_people, counted};
use serde::Serialize;
use std::time::{Duration, Instant};

const STATUS_COMMAND: &str = "purlin cluster rebalance --status";
const CANCEL_COMMAND: &str = "purlin cluster rebalance --cancel";

/// How long the cluster may be unreachable before the command stops waiting.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

/// Flags of `cluster rebalance`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("mode").args(["dry_run", "status", "cancel", "auto"]))]
pub(crate) struct RebalanceArgs {
    /// Show what would move where, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Show the progress of the running rebalance, or the result of the last one
    #[arg(long)]
    status: bool,
    /// Stop the running rebalance and revert its moves in flight
    #[arg(long)]
    cancel: bool,
    /// Whether replicas move by themselves when a node joins, or when they share a rack
    #[arg(long, value_enum, value_name = "on|off")]
    auto: Option<Switch>,
    /// Bytes per second that each node copies, such as 50MB or 1GiB; also changes a running
    /// rebalance [default: follower.replication.throttled.rate]
    #[arg(long, value_name = "RATE", value_parser = rate, conflicts_with = "mode")]
    throttle: Option<u64>,
    /// Start, and do not wait for the end
    #[arg(long, conflicts_with = "mode")]
    no_wait: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    On,
    Off,
}

pub(super) async fn run(args: RebalanceArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let output = &args.cluster.output;
    let change_failure = |error| Failure::of_change(error, STATUS_COMMAND);
    if args.dry_run {
        return output.one(&admin.rebalancer().preview().await?, preview_text);
    }
    if let Some(switch) = args.auto {
        let value = (switch == Switch::On).to_string();
        let set = [ConfigChange::Set(REBALANCE_AUTO_ENABLE.to_string(), value)];
        admin.alter_configs(&Resource::Broker(None), &set, false).await.map_err(change_failure)?;
    }
    if args.status || args.auto.is_some() {
        return output.one(&admin.rebalancer().status().await?, status_text);
    }
    if args.cancel {
        let status = admin.rebalancer().submit(&Order::Cancel).await.map_err(change_failure)?;
        return output.one(&status, status_text);
    }
    let start = Order::Start { throttle: args.throttle };
    let status = admin.rebalancer().submit(&start).await.map_err(change_failure)?;
    if args.no_wait {
        return output.one(&status, |status| {
            Ok(format!("rebalance {} is running; to follow it: {STATUS_COMMAND}\n", status.run))
        });
    }
    if output.format == Format::Table {
        note(&format!(
            "rebalancing; it continues if this command is interrupted ({CANCEL_COMMAND})"
        ));
    }
    finish(&admin, output, wait(&admin, status).await?).await
}

/// Waits until no rebalance is running, and returns the last status.
async fn wait(admin: &Admin, mut status: Status) -> Result<Status, Failure> {
    let mut reporter = ProgressReporter::start();
    let mut responded_at = Instant::now();
    while status.state == Phase::Running {
        reporter.show(&progress(&status), Some(status.remaining.bytes));
        tokio::time::sleep(POLL_INTERVAL).await;
        match admin.rebalancer().status().await {
            // A broker with older metadata may not know of this run yet.
            Ok(latest) if latest.run >= status.run => {
                (status, responded_at) = (latest, Instant::now())
            }
            Err(error) if !error.is_retriable() || responded_at.elapsed() > UNREACHABLE_MAX => {
                return Err(Failure::new(
                    format!("{error}; the rebalance continues"),
                    STATUS_COMMAND,
                ));
            }
            _ => {}
        }
    }
    Ok(status)
}

/// Prints the result of a rebalance that has ended, and fails if it was cancelled.
async fn finish(admin: &Admin, output: &Output, status: Status) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Outcome {
        #[serde(flatten)]
        status: Status,
        /// What another rebalance would still change.
        left: Option<Preview>,
    }
    let outcome = Outcome { status, left: admin.rebalancer().preview().await.ok() };
    output.one(&outcome, |Outcome { status, left }| {
        let mut text = format!("{}\n", headline(status));
        if let Some(left) = left {
            text += &format!("\n{}{}", node_table(&left.nodes, false)?, exclusions_text(left));
            if !left.moves.is_empty() {
                text += &format!("another rebalance would change {}\n", work_text(left.total));
            }
        }
        Ok(text)
    })?;
    if outcome.status.state == Phase::Cancelled {
        return Err(Failure::new("the rebalance was cancelled", "purlin cluster rebalance"));
    }
    Ok(())
}

/// Describes an amount of work by its partitions, and the replicas and bytes to copy.
fn work_text(work: Work) -> String {
    let count = |count: u64, noun| counted(usize::try_from(count).unwrap_or(usize::MAX), noun);
    format!(
        "{} ({} to copy, {})",
        count(work.partitions, "partition"),
        count(work.replicas, "replica"),
        bytes_for_people(work.bytes)
    )
}

fn progress(status: &Status) -> String {
    let done = status.done;
    let total = status.done + status.remaining;
    let waiting =
        status.waiting_for.as_deref().map(|what| format!("; waiting for {}", printable(what)));
    let copied = CopyProgress { bytes: done.bytes, total: total.bytes };
    progress_text(done.partitions, total.partitions, Some(copied)) + &waiting.unwrap_or_default()
}

/// One line that names the latest rebalance, with its state and progress.
fn headline(status: &Status) -> String {
    let name =
        format!("{}rebalance {}", if status.automatic { "automatic " } else { "" }, status.run);
    match status.state {
        Phase::None => "no rebalance has run".to_owned(),
        Phase::Running => format!("{name} is running: {}", progress(status)),
        Phase::Cancelled => format!("{name} was cancelled: {}", progress(status)),
        Phase::Completed if status.done.partitions == 0 => {
            format!("{name} is complete: nothing had to move")
        }
        Phase::Completed => format!("{name} is complete: {}", progress(status)),
    }
}

fn status_text(status: &Status) -> Result<String, Failure> {
    let mut text = format!("{}\n", headline(status));
    if let Some(rate) = status.throttle.filter(|_| status.state == Phase::Running) {
        text += &format!("throttle: {}/s per node\n", bytes_for_people(rate));
    }
    text +=
        &format!("automatic rebalancing is {}\n", if status.auto_enabled { "on" } else { "off" });
    text += &healing_text(&status.healing);
    if !status.moving.is_empty() {
        text += &format!("\n{}", move_table(&status.moving)?);
    }
    Ok(text)
}

fn duration_text(ms: u64) -> String {
    match ms.div_ceil(1_000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

/// Describes automatic healing, in which the cluster moves replicas away from dead nodes, full
/// disks and shared racks. The first line says how long a node may be down before it is replaced.
/// Further lines report nodes that are down or in maintenance, full disks, and replicas that share
/// a rack.
fn healing_text(healing: &HealingStatus) -> String {
    let is_paused = healing.down.iter().any(|down_node| down_node.state == DownState::Paused);
    let mut lines = vec![match healing.node_timeout_ms {
        Some(_) if is_paused => "replacing dead nodes is paused".to_owned(),
        Some(ms) => format!("a node that is down for {} is replaced", duration_text(ms)),
        None => "replacing dead nodes is off".to_owned(),
    }];
    let replicas = |progress: &Progress| {
        let blocked = progress.blocked.iter().map(|blocked| format!("\n  {blocked}"));
        format!(
            "{} moving, {} queued, {} blocked{}",
            counted(progress.moving, "replica"),
            progress.queued,
            progress.blocked_replicas(),
            blocked.collect::<String>()
        )
    };
    lines.extend(healing.maintenance.iter().map(|node| format!("node {node} is in maintenance")));
    for down_node in &healing.down {
        let state_text = match down_node.state {
            DownState::Maintenance => continue,
            DownState::Kept => "it keeps its replicas".to_owned(),
            DownState::Waiting => {
                format!("it is replaced in {}", duration_text(down_node.remaining_ms.unwrap_or(0)))
            }
            DownState::Paused => "too many nodes went down together to replace it".to_owned(),
            DownState::Replacing => replicas(&down_node.progress),
            DownState::Replaced => "it has been replaced".to_owned(),
        };
        lines.push(format!("node {} is down: {state_text}", down_node.node));
    }
    for disk in &healing.disks {
        let action = if disk.sheds { replicas(&disk.progress) } else { "shedding is off".into() };
        lines.push(format!(
            "the disk of node {} is {}% full: {action}",
            disk.node, disk.used_percent
        ));
    }
    if !healing.racks.is_empty() {
        lines.push(format!("replicas share a rack: {}", replicas(&healing.racks)));
    }
    lines.join("\n").lines().map(|line| format!("{}\n", printable(line))).collect()
}

fn preview_text(preview: &Preview) -> Result<String, Failure> {
    let nodes = node_table(&preview.nodes, true)?;
    let exclusions_text = exclusions_text(preview);
    if preview.moves.is_empty() {
        return Ok(format!("{nodes}{exclusions_text}\nnothing to move\n"));
    }
    Ok(format!(
        "{}\n{nodes}{exclusions_text}\na rebalance would change {}; nothing was changed\n",
        move_table(&preview.moves)?,
        work_text(preview.total)
    ))
}

/// Lists the nodes, partitions and sizes that the plan could not take into account, one per line.
fn exclusions_text(preview: &Preview) -> String {
    let mut lines = Vec::new();
    for row in preview.nodes.iter().filter(|row| !row.eligible) {
        lines.push(format!("node {} is left out: it is down, drained or cordoned", row.node));
    }
    if preview.pinned > 0 {
        let pinned = counted(preview.pinned, "partition");
        lines.push(format!("{pinned} pinned; to release: purlin topic alter TOPIC --unpin"));
    }
    if preview.unavailable > 0 {
        let skipped = counted(preview.unavailable, "partition");
        lines.push(format!("{skipped} skipped: moving, leaderless or with an offline replica"));
    }
    if !preview.sizes_known {
        lines.push("bytes are not balanced: a node did not report its sizes".to_owned());
    }
    if lines.is_empty() { String::new() } else { format!("\n{}\n", lines.join("\n")) }
}

fn move_table(moves: &[MoveRow]) -> Result<String, Failure> {
    #[derive(Serialize)]
    struct Row<'a> {
        topic: &'a str,
        partition: i32,
        from: &'a [NodeId],
        to: &'a [NodeId],
        copy: Option<String>,
    }
    let rows = moves.iter().map(|planned| Row {
        topic: &planned.topic,
        partition: planned.partition,
        from: &planned.from,
        to: &planned.to,
        copy: planned
            .to
            .iter()
            .any(|id| !planned.from.contains(id))
            .then(|| bytes_for_people(planned.bytes)),
    });
    table(&["topic", "partition", "from", "to", "copy"], &rows.collect::<Vec<_>>())
}

/// Formats each node's load. With `with_changes`, a figure that the plan would change is shown as
/// `before -> after`.
fn node_table(nodes: &[NodeRow], with_changes: bool) -> Result<String, Failure> {
    #[derive(Serialize)]
    struct Row<'a> {
        node: NodeId,
        rack: Option<&'a str>,
        replicas: String,
        leaders: String,
        bytes: String,
        disk: Option<String>,
    }
    let cell = |before: String, after: String| {
        if with_changes && before != after { format!("{before} -> {after}") } else { before }
    };
    let rows = nodes.iter().map(|NodeRow { node, rack, disk_bytes, before, after, .. }| Row {
        node: *node,
        rack: rack.as_deref(),
        replicas: cell(before.replicas.to_string(), after.replicas.to_string()),
        leaders: cell(before.leaders.to_string(), after.leaders.to_string()),
        bytes: cell(bytes_for_people(before.bytes), bytes_for_people(after.bytes)),
        disk: disk_bytes.map(bytes_for_people),
    });
    table(&["node", "rack", "replicas", "leaders", "bytes", "disk"], &rows.collect::<Vec<_>>())
}
