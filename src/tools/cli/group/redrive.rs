//! `purlin group redrive`: sends a share group's dead letters back to their source partitions. A
//! dead letter is an entry in the group's dead-letter topic, for a record that the group has given
//! up on. Messages call such a record a job.

use super::group_failure;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::Admin;
use purlin_client_core::redrive::{DeadLetters, Options, Report, Row, Stopped, TOPIC_CONFIG};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::table;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::counted;

/// Flags of `group redrive`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Each record is appended to its source partition again, where every other \
    consumer of that topic sees it too. Each letter is sent once, and the next run tries skipped ones \
    again. The share group purlin-redrive-GROUP remembers which are done.\n\n\
    Examples:\n  \
    purlin group redrive workers --dry-run\n  \
    purlin group redrive workers")]
pub(crate) struct RedriveArgs {
    /// The share group
    #[arg(value_name = "GROUP")]
    group: String,
    /// The dead-letter topic [default: the group's errors.deadletterqueue.topic.name]
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Count what would be sent, and send nothing
    #[arg(long)]
    dry_run: bool,
    /// Also send uncommitted records, and those whose key a compacted topic has deleted or replaced
    #[arg(long)]
    force: bool,
    /// Give up the letters that this run skips, so that no later run tries them
    #[arg(long)]
    discard_skipped: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) async fn run(args: RedriveArgs) -> Result<(), Failure> {
    let cluster = args.cluster.connect.cluster_to_change().await?;
    let admin = Admin::new(cluster.clone());
    let group = args.group;
    match admin.describe_group(&group).await {
        Ok(info) if info.kind == purlin_client_core::admin::SHARE => {}
        Ok(info) => {
            let cause = format!("'{group}' is a {} group, and has no dead letters", info.kind);
            return Err(Failure::new(cause, "purlin group list"));
        }
        Err(error) => return Err(group_failure(&admin, &group, error, Failure::from).await),
    }

    let dead_letters = DeadLetters::open(cluster, &group, args.from).await?;
    let dead_letters = dead_letters.ok_or_else(|| {
        Failure::new(format!("group '{group}' has no {TOPIC_CONFIG}"), "--from TOPIC")
    })?;
    let options = Options {
        is_dry_run: args.dry_run,
        forces: args.force,
        discards: args.discard_skipped,
        ..Options::default()
    };
    crate::confirm::show_risk(purlin_admin_api::risks::REDRIVE);
    let status = StatusLine::new();
    let progress = |report: &Report| {
        status.show(&counted(report.total(|row| row.dead_letters), "dead letter"))
    };
    let report = dead_letters.redrive(options, &progress).await;
    status.finish();
    let report = report.map_err(|error| match error {
        Stopped::Client(error) if !error.is_retriable() => error.into(),
        error => {
            Failure::new(error.to_string(), "run the command again; it continues where it stopped")
        }
    })?;
    warn_of_skipped(&group, &report, options.discards && !options.is_dry_run);
    // `report.foreign` counts the dead letters of topics that the group does not consume.
    let rows: Vec<&Row> = report.rows.values().collect();
    args.cluster.output.list(&rows, || match rows.as_slice() {
        [] if !report.foreign.is_empty() => Ok(String::new()),
        [] => Ok(format!("group '{group}' has no new dead letters\n")),
        rows => table(
            &[
                "topic",
                "partition",
                "dead_letters",
                "sent",
                "missing",
                "uncommitted",
                "superseded",
                "refused",
            ],
            rows,
        ),
    })?;
    if options.discards || options.is_dry_run {
        return Ok(());
    }
    let Some(error) = &report.refusal else {
        return match report.total(|row| row.missing) {
            0 => Ok(()),
            count => Err(Failure::new(
                format!(
                    "{} could not be sent, because the job is gone",
                    counted(count, "dead letter")
                ),
                "produce such jobs again if you can; then add --discard-skipped, to give up their letters",
            )),
        };
    };
    let remedy = match error.code() {
        Some(ErrorCode::MessageTooLarge) => "raise the topic's max.message.bytes",
        _ => "remove the cause",
    };
    let refused = counted(report.total(|row| row.refused), "dead letter");
    Err(Failure::new(
        format!("{refused} could not be sent: {error}"),
        format!("{remedy} and run the command again, or add --discard-skipped"),
    ))
}

/// Warns of the dead letters that were not sent, by reason. The advice is left out if
/// `is_discarding`, which means that `--discard-skipped` has given them up.
fn warn_of_skipped(group: &str, report: &Report, is_discarding: bool) {
    let warn_of = |count, reason: &str, advice: &str| match counted(count, "dead letter") {
        _ if count == 0 => {}
        count_text if is_discarding => warn(&format!("skipped {count_text} {reason}")),
        count_text => warn(&format!("skipped {count_text} {reason}; {advice}")),
    };
    let missing_advice = format!(
        "--discard-skipped gives up such letters, and purlin group alter {group} -c \
         errors.deadletterqueue.copy.record.enable=true keeps copies of jobs that fail before their removal"
    );
    warn_of(
        report.total(|row| row.missing),
        "whose record is gone from its topic",
        &missing_advice,
    );
    let force_advice = "--force sends such records, and --discard-skipped gives them up";
    warn_of(
        report.total(|row| row.uncommitted),
        "whose transaction is not known to have committed",
        force_advice,
    );
    warn_of(
        report.total(|row| row.superseded),
        "whose key may have been deleted or written since",
        force_advice,
    );
    for (topic, count) in &report.foreign {
        let reason =
            format!("of '{}', which group '{group}' does not consume", topic.escape_debug());
        warn_of(*count, &reason, "start a worker on that topic, and run the command again");
    }
}
