//! `purlin topic delete-records`: deletes the records before an offset or a time.

use crate::confirm::{Confirm, is_stderr_terminal, show_assessments};
use crate::selection::{self, Selection};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_client_core::admin::assessment::{Assessment, Assessor};
use purlin_client_core::{Admin, Cluster, Error};
use purlin_records::time::start_at;
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::Failure;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Flags of `topic delete-records`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin topic delete-records logs --before @-7d --dry-run\n  \
    purlin topic delete-records orders:3 --before 1200\n  \
    purlin topic delete-records scratch --before latest")]
pub(crate) struct DeleteRecordsArgs {
    /// Topics, or some of their partitions
    #[arg(required = true, value_name = "TOPIC[:N,…]", value_parser = Selection::argument)]
    topics: Vec<Selection>,
    /// The first record to keep: an offset, latest to keep none, -N to keep the last N records,
    /// or @TIMESTAMP (milliseconds, a date, or a span before now such as @-7d)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    before: String,
    /// Show what would be deleted, and delete nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The outcome for one partition, as it is printed.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    /// The log start offset before the deletion.
    from: Option<i64>,
    /// The log start offset after the deletion, or `None` if the deletion failed.
    to: Option<i64>,
    /// Whether the log start really moved. It is false in a dry run.
    deleted: bool,
    error: Option<String>,
}

pub(super) async fn run(args: DeleteRecordsArgs) -> Result<(), Failure> {
    let before = start_at(&args.before, SystemClock.now())
        .map_err(|why| Failure::Usage(format!("--before: {why}")))?;
    let cluster = args.cluster.connect.cluster_to_change().await?;
    let admin = Admin::new(Arc::clone(&cluster));
    // Every position is resolved first, so that nothing is deleted if any of them is wrong.
    let mut plan = Vec::new();
    for (topic, partitions) in selection::resolve(&admin, &args.topics).await? {
        if partitions.iter().any(|partition| cluster.is_read_only(&topic, *partition)) {
            return Err(no_quorum());
        }
        let lookup = async {
            let offsets = admin.find_offsets(&topic, &partitions, before).await?;
            Ok((admin.offsets(&topic).await?, offsets))
        };
        match lookup.await {
            Ok((ranges, offsets)) => plan.push((ranges, offsets, topic)),
            Err(error) => return Err(lookup_failure(&admin, error).await),
        }
    }
    let mut assessments = Vec::new();
    for (ranges, offsets, topic) in &plan {
        assessments.push(assess(&admin, topic, ranges, offsets, args.dry_run).await);
    }
    if args.dry_run {
        show_assessments(&assessments)?;
    } else {
        args.confirm.review(&assessments)?;
    }
    let mut rows = Vec::new();
    let mut failure = None;
    for ((ranges, offsets, topic), assessment) in plan.into_iter().zip(&assessments) {
        let outcomes = if args.dry_run {
            offsets.into_iter().map(|(partition, offset)| (partition, Ok(offset))).collect_tree()
        } else {
            // "Unsaved" records are those that the storage bucket lacks. Deleting them cannot be
            // undone, so with `keeps_unsaved` the broker refuses to.
            let delete = async |keeps_unsaved| {
                admin.deletions().delete_saved_records(&topic, &offsets, keeps_unsaved).await
            };
            super::delete_checking_unsaved(&args.confirm, assessment, delete).await
        };
        for (partition, outcome) in outcomes {
            let from = ranges.get(&partition).map(|(start, _)| start.0);
            let to = outcome.as_ref().ok().map(|start| start.0);
            let error = outcome.as_ref().err().map(ToString::to_string);
            let deleted = !args.dry_run && to > from;
            rows.push(Row { topic: topic.clone(), partition, from, to, deleted, error });
            if let Err(error) = outcome
                && failure.is_none()
            {
                failure = Some(explain(&cluster, &topic, error).await);
            }
        }
    }
    args.cluster.output.rows(&["topic", "partition", "from", "to", "deleted"], &rows)?;
    failure.map_or(Ok(()), Err)
}

/// Assesses what the deletion would destroy, for the user to review. If stderr is not a terminal,
/// the assessment is empty, except that a dry run still reports whether the cluster would refuse.
async fn assess(
    admin: &Admin,
    topic: &str,
    ranges: &BTreeMap<i32, (Offset, Offset)>,
    before: &BTreeMap<i32, Offset>,
    is_dry_run: bool,
) -> Assessment {
    let assessor = Assessor::new(admin);
    if !is_stderr_terminal() {
        let refusal = if is_dry_run { assessor.refusal(topic).await } else { None };
        return Assessment { refusal, ..Assessment::default() };
    }
    let deleted = |(partition, end): (&i32, &Offset)| {
        (*partition, ranges.get(partition).map_or(Offset::ZERO, |(start, _)| *start)..*end)
    };
    assessor.record_deletion(topic, before.iter().map(deleted).collect_tree()).await
}

/// Converts the error of a partition's deletion into a failure with advice.
async fn explain(cluster: &Cluster, topic: &str, error: Error) -> Failure {
    match &error {
        // A policy violation without a message means that the topic is a mirror or is only
        // compacted. The refusal for a topic that is protected from deletion has a message, and the
        // last arm shows that.
        Error::Refused { code: ErrorCode::PolicyViolation, message: None, .. } => {
            crate::mirror::refusal(cluster, topic).await.unwrap_or_else(|| Failure::new(
                format!("topic '{topic}' is only compacted, so its records cannot be deleted by offset"),
                format!("purlin topic alter {topic} --append cleanup.policy=delete, which also enables retention"),
            ))
        }
        Error::Refused { code: ErrorCode::OperationNotAttempted, .. } => Failure::new(
            format!("records of '{topic}' were kept, because the bucket lacks them"),
            "purlin cluster health; or add --yes to delete them for good",
        ),
        _ => Failure::of_change(error, &format!("purlin topic describe {topic}")),
    }
}

fn no_quorum() -> Failure {
    Failure::new(
        "no records were deleted: that needs a controller, and no majority of the metadata voters \
         is reachable",
        "purlin cluster health, to see which nodes to start or reconnect; then run this again",
    )
}

/// Explains a failed offset lookup. It checks whether the metadata quorum is lost, because the
/// lookup's own error then only says that a leader is unreachable or has no offset.
async fn lookup_failure(admin: &Admin, error: Error) -> Failure {
    if !error.is_retriable() {
        return error.into();
    }
    if admin.health().assess().await.is_ok_and(|health| health.controller.is_none()) {
        return no_quorum();
    }
    Failure::new(format!("no records were deleted: {error}"), "purlin cluster health")
}
