//! `purlin cluster verify`: compares the replicas of each partition, and checks its objects in
//! tiered storage.
//!
//! A partition is *diverged* if a minority of its replicas differs from the rest, and *disputed* if
//! its replicas differ and there is no majority.

use super::ClusterArgs;
use futures::future::try_join_all;
use purlin_admin_api::audit::{Outcome, Status, Target, TierCheck, TierStatus};
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use purlin_client_core::{Admin, Error};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::table;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::{bytes_for_people, counted};
use serde::Serialize;
use std::cell::Cell;
use std::collections::BTreeMap;

/// Flags of `cluster verify`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "A replica that differs from the majority is quarantined and copied again. \
    Without a majority, nothing is discarded. The exit code is 0 only if all replicas were \
    compared, and are equal, and their objects in the bucket are intact. A damaged object is \
    uploaded again if its records are on disk.\n\n\
    Examples:\n  \
    purlin cluster verify\n  \
    purlin cluster verify orders --max-rate 50MB"
)]
pub(crate) struct VerifyArgs {
    /// The topic to verify [default: all, including internal ones]
    topic: Option<String>,
    /// Limit what each node reads to this many bytes per second [default: no limit]
    #[arg(long, value_name = "BYTES", value_parser = purlin_terminal::units::bytes::<u64>(65_536..=u64::MAX))]
    max_rate: Option<u64>,
    /// Check only that the objects in the bucket exist, with their sizes
    #[arg(long)]
    no_download: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The result for one partition, as it is printed.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    #[serde(flatten)]
    outcome: Outcome,
}

pub(super) async fn run(args: VerifyArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let targets = admin.audits().targets(args.topic.as_deref()).await?;
    if let Some(topic) = args.topic.as_deref().filter(|_| targets.is_empty()) {
        // For an unknown topic, this lookup fails with an error that suggests a similar name.
        admin.topic(topic).await?;
        return Err(Failure::new("the topic has just been created", "run this command again"));
    }
    let line = StatusLine::new();
    let tier = if args.no_download { TierCheck::Sizes } else { TierCheck::Checksums };
    let rows = verify_all(&admin, &targets, args.max_rate, tier, &line).await;
    line.finish();
    let rows = rows?;
    let mut columns = vec!["topic", "partition", "status", "compared", "diverged", "end_offset"];
    columns.extend(rows.iter().any(|row| row.outcome.tier.is_some()).then_some("tier"));
    columns.push("detail");
    let text = || Ok(format!("{}\n{}\n", table(&columns, &rows)?, summary(&rows)));
    // A failed verification takes precedence over an error in printing, so that a closed pipe does
    // not hide differing replicas from a script.
    let printed = args.cluster.output.list(&rows, text);
    failure(&rows).or_else(|| tier_failure(&rows)).map_or(printed, Err)
}

/// Verifies the partitions in `targets`. Leaders work in parallel, each on one partition at a time.
async fn verify_all(
    admin: &Admin,
    targets: &[Target],
    max_rate: Option<u64>,
    tier: TierCheck,
    line: &StatusLine,
) -> Result<Vec<Row>, Error> {
    let mut by_leader: BTreeMap<Option<NodeId>, Vec<Target>> = BTreeMap::new();
    for target in targets {
        by_leader.entry(target.leader).or_default().push(target.clone());
    }
    let done = Cell::new(0);
    let total_bytes = Cell::new(0u64);
    let verify_one = async |target: Target| {
        let counted_bytes = Cell::new(0);
        let progress = |bytes: u64| {
            total_bytes.set(total_bytes.get() - counted_bytes.replace(bytes) + bytes);
            let all = counted(targets.len(), "partition");
            let read = total_bytes.get();
            line.show(&format!("verified {} of {all}, {}", done.get(), bytes_for_people(read)));
        };
        let outcome = admin.audits().verify(&target, max_rate, tier, &progress).await?;
        done.set(done.get() + 1);
        progress(outcome.bytes);
        Ok::<_, Error>(Row { topic: target.topic, partition: target.partition, outcome })
    };
    let verify_one = &verify_one;
    let verify_sequentially = |targets: Vec<Target>| async move {
        let mut rows = Vec::new();
        for target in targets {
            rows.push(verify_one(target).await?);
        }
        Ok::<_, Error>(rows)
    };
    let by_leader = try_join_all(by_leader.into_values().map(verify_sequentially)).await?;
    let mut rows: Vec<Row> = by_leader.into_iter().flatten().collect();
    rows.sort_dyn_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    Ok(rows)
}

fn count(rows: &[Row], status: Status) -> usize {
    rows.iter().filter(|row| row.outcome.status == status).count()
}

/// Sums up the results, as in `6 partitions, 1.2 MB: 5 consistent, 1 diverged`.
fn summary(rows: &[Row]) -> String {
    let bytes = bytes_for_people(rows.iter().map(|row| row.outcome.bytes).sum());
    let mut text = format!("{}, {bytes}", counted(rows.len(), "partition"));
    text += &format!(": {} consistent", count(rows, Status::Consistent));
    for (status, name) in [
        (Status::Unreplicated, "unreplicated"),
        (Status::Incomplete, "incomplete"),
        (Status::Diverged, "diverged"),
        (Status::Disputed, "disputed"),
    ] {
        if count(rows, status) > 0 {
            text += &format!(", {} {name}", count(rows, status));
        }
    }
    text
}

/// The failure for the most serious result, or `None` if no partition has a problem.
fn failure(rows: &[Row]) -> Option<Failure> {
    let by_severity = [
        (
            Status::Disputed,
            "differ, and there is no majority; nothing was discarded",
            "start missing replicas, or keep one with purlin partition reassign TOPIC:N --to NODE",
        ),
        (
            Status::Diverged,
            "differed; the minority is being copied again",
            "purlin cluster health --until-healthy; then run this command again",
        ),
        (
            Status::Incomplete,
            "could not all be compared",
            "purlin cluster health; then run this command again",
        ),
    ];
    let (status, cause, next) = by_severity.into_iter().find(|row| count(rows, row.0) > 0)?;
    let partitions = counted(count(rows, status), "partition");
    Some(Failure::new(format!("the replicas of {partitions} {cause}"), next))
}

/// The failure for the most serious result of checking the objects in tiered storage, if any.
fn tier_failure(rows: &[Row]) -> Option<Failure> {
    let count = |status| rows.iter().filter(|row| row.outcome.tier == Some(status)).count();
    let by_severity = [
        (
            TierStatus::Damaged,
            "are missing or corrupt; only records that are still on disk can be uploaded again",
        ),
        (TierStatus::Incomplete, "could not all be checked"),
    ];
    let (status, cause) = by_severity.into_iter().find(|row| count(row.0) > 0)?;
    Some(Failure::new(
        format!("objects of {} {cause}", counted(count(status), "partition")),
        "purlin cluster health; then run this command again",
    ))
}
