//! `purlin cluster restore`: loads topics from a backup, or from a cluster's tiered storage bucket
//! (a "tier"). A restore point is a moment for which the tier has recorded the topics and their
//! offsets.

use super::backup::{TransferArgs, contents, describe_contents_with, location, with_progress};
use purlin_backup::tier::{self, Listing, Tier};
use purlin_backup::{Error, Meter, RestoreOptions, RestoreReport};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_base::types::{TimestampMs, TopicName};
use purlin_bucket::Location;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{printable, table};
use purlin_terminal::text::{bytes_for_people, counted};
use serde_json::json;

/// Flags of `cluster restore`.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// The directory or URL that `purlin cluster backup` wrote, or a lost cluster's purlin.remote.url
    #[arg(value_parser = location())]
    dir: Location,
    /// The snapshot to restore [default: the newest]
    #[arg(long, value_name = "N", help_heading = "What to copy")]
    snapshot: Option<u32>,
    /// Copy topics from a tier with the records that they had at this time, and all later ones unless they are compacted: a date, -90m, or now
    #[arg(long, value_name = "TIME", requires = "topics", conflicts_with = "snapshot", allow_hyphen_values = true, value_parser = time,
          help_heading = "What to copy")]
    at: Option<TimestampMs>,
    /// Accept that a tier lacks records, such as those of a topic without tiering or snapshots
    #[arg(long, conflicts_with = "snapshot", help_heading = "What to copy")]
    allow_missing: bool,
    /// Accept a target whose upgrade is not finalised, where the age of the backup counts towards retention
    #[arg(long, help_heading = "Restored topics")]
    allow_expired: bool,
    /// Restore nothing; list a tier's restore points and deleted topics, with the times for --at
    #[arg(long, conflicts_with_all = ["snapshot", "at", "later", "rename", "configs", "replication_factor", "dry_run"])]
    list: bool,
    /// Which records to take that a tier got after its restore point; with --at, `all` gives a compacted topic its later records too
    #[arg(
        long,
        value_name = "WHICH",
        default_value = "plain",
        conflicts_with = "snapshot",
        help_heading = "What to copy"
    )]
    later: Later,
    /// Replicas of every topic [default: as in the backup, at most one per broker]
    #[arg(short = 'r', long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..),
          help_heading = "Restored topics")]
    replication_factor: Option<i16>,
    /// A config for every topic, instead of the saved value; may be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE", value_parser = topic_config,
          help_heading = "Restored topics")]
    configs: Vec<(String, String)>,
    /// Restore the one selected topic under this name, without group offsets
    #[arg(long = "as", value_name = "NAME", requires = "topics", value_parser = topic_name,
          help_heading = "Restored topics")]
    rename: Option<String>,
    /// Leave out the offsets of consumer groups and share groups
    #[arg(long, help_heading = "What to copy")]
    without_groups: bool,
    /// Check the backup and the cluster, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    transfer: TransferArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Later {
    /// None: every partition ends at the point
    None,
    /// Those of partitions without a later transaction, which keeps exactly-once results exact
    Plain,
    /// All, although later transactions may be incomplete, and are repeated
    All,
}

fn time(text: &str) -> Result<TimestampMs, String> {
    let now = SystemClock.now();
    if text == "now" { Ok(now) } else { purlin_records::time::timestamp(text, now) }
}

fn topic_name(text: &str) -> Result<String, String> {
    if text.starts_with("__") {
        return Err("names that start with __ are for internal topics".to_owned());
    }
    TopicName::new(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

fn topic_config(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((RESTORE_CONFIG, _)) => Err(format!("{RESTORE_CONFIG} is set by the restore itself")),
        Some((key, value)) if !key.is_empty() => {
            Ok((key.to_owned(), purlin_terminal::units::config_value(key, value)?))
        }
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

pub(super) async fn run(args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { dir, snapshot, at, transfer, .. } = args;
    if args.list {
        return list(&dir, &transfer).await;
    }
    let options = RestoreOptions {
        snapshot,
        at,
        allow_missing: args.allow_missing,
        allow_expired: args.allow_expired,
        later: match args.later {
            Later::None => purlin_backup::Later::None,
            Later::Plain => purlin_backup::Later::Plain,
            Later::All => purlin_backup::Later::All,
        },
        replication_factor: args.replication_factor,
        topic_configs: args.configs,
        topics: transfer.topics(),
        rename: args.rename,
        without_groups: args.without_groups,
        without_access: transfer.without_access,
        without_schemas: transfer.without_schemas,
        dry_run: args.dry_run,
    };
    let mut store = transfer.store(&dir)?;
    let tier = match store.open_for_reading().await {
        Err(no_backup @ Error::Refused { .. }) => {
            Some(Tier::at(&dir, transfer.bucket_options()).await?.ok_or(no_backup)?)
        }
        Ok(()) if snapshot.is_none() => {
            Tier::beside_backup(&dir, transfer.bucket_options(), at.is_some()).await?
        }
        opened => opened.map(|()| None)?,
    };
    transfer.cluster.connect.show_context()?;
    // A shortfall is the reason for which the command fails although it has restored what it could.
    // It is returned after the report has been printed.
    let mut shortfall = None;
    let work = async |meter: &Meter<'_>| {
        let session = transfer.session(meter).await?;
        let mut report = match &tier {
            Some(tier) => Box::pin(tier::restore(&session, tier, &options)).await?,
            None => purlin_backup::restore(&session, &store, &options).await?,
        };
        shortfall = report.shortfall.take();
        Ok(report)
    };
    with_progress(&transfer.cluster.output, work, report_text).await?;
    shortfall.map_or(Ok(()), |error| Err(error.into()))
}

/// Prints a tier's restore points and deleted topics, for `--list`.
async fn list(dir: &Location, transfer: &TransferArgs) -> Result<(), Failure> {
    let Some(tier) = Tier::at(dir, transfer.bucket_options()).await? else {
        transfer.store(dir)?.open_for_reading().await?;
        let next = "purlin cluster backup DIR --verify, which lists its snapshots";
        return Err(Failure::new("--list is for a tier, and this is a backup", next));
    };
    let topics = transfer.topics();
    let work = async |meter: &Meter<'_>| Ok(tier::list(&tier, &topics, meter).await?);
    with_progress(&transfer.cluster.output, work, listing_text).await
}

/// Formats a time in a form that `--at` accepts.
fn date(time: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time.0)
        .map_or_else(|_| time.0.to_string(), |timestamp| format!("{timestamp:.3}"))
}

fn listing_text(listing: &Listing) -> Result<String, Failure> {
    let points = Vec::from_iter(listing.points.iter().map(
        |point| json!({"restore_point": date(point.at_ms), "topics": point.topics, "offsets": point.offsets}),
    ));
    let deleted = Vec::from_iter(listing.deleted_topics.iter().map(|topic| {
        json!({"deleted_topic": topic.name, "at": date(topic.at_ms), "partitions": topic.partitions, "offsets": topic.offsets})
    }));
    let mut text = format!(
        "cluster {} has {} and {}\n",
        listing.source_cluster,
        counted(points.len(), "restore point"),
        counted(deleted.len(), "deleted topic")
    );
    if !points.is_empty() {
        text += &format!("\n{}", table(&["restore_point", "topics", "offsets"], &points)?);
    }
    if !deleted.is_empty() {
        text +=
            &format!("\n{}", table(&["deleted_topic", "at", "partitions", "offsets"], &deleted)?);
    }
    Ok(text)
}

/// Describes the restore point, topics and offsets of a restore from tiered storage.
fn tier_summary(report: &RestoreReport) -> Result<String, Failure> {
    let Some(tier) = &report.tier else { return Ok(String::new()) };
    let restore_point_text = match (tier.at_ms.map(date), tier.point_ms.map(date)) {
        (Some(at), Some(point)) => format!("for {at}, from the restore point of {point} on"),
        (Some(at), None) => format!("for {at}, which is before the first restore point"),
        (None, Some(point)) => format!("from the restore point of {point}"),
        (None, None) => "from the last uploads, without a restore point".to_owned(),
    };
    let rows = report.offsets.chunk_by(|previous, next| previous.topic == next.topic).map(|topic| {
        let ranges = topic.iter().map(|offsets| match offsets.start < offsets.end {
            true => format!("{}-{}", offsets.start, offsets.end.plus(-1)),
            false => "none".to_owned(),
        });
        json!({"topic": topic[0].topic, "offsets_by_partition": Vec::from_iter(ranges).join(" ")})
    });
    Ok(format!(
        "{restore_point_text}:\n{}",
        table(&["topic", "offsets_by_partition"], &Vec::from_iter(rows))?
    ))
}

/// Formats the report of a restore, or of a dry run, for people.
fn report_text(report: &RestoreReport) -> Result<String, Failure> {
    let summary = &report.summary;
    let target = printable(&report.target_cluster);
    let (source, contents) = match &report.tier {
        None => (format!("snapshot {}", summary.snapshot), contents(summary)),
        Some(tier) if tier.at_ms.is_some() => {
            let records = format!("{} to copy", bytes_for_people(tier.copied_bytes));
            (
                format!("cluster {}", summary.source_cluster),
                describe_contents_with(summary, &records),
            )
        }
        Some(tier) => {
            // "Attached" records are not copied, because the target serves them from the source's
            // objects.
            let mut records = format!("{} in the bucket", bytes_for_people(tier.attached_bytes));
            if tier.copied_bytes > 0 {
                records += &format!(", {} to copy", bytes_for_people(tier.copied_bytes));
            }
            (
                format!("cluster {}", summary.source_cluster),
                describe_contents_with(summary, &records),
            )
        }
    };
    let notes = report.tier.iter().flat_map(|tier| &tier.notes);
    let notes: String = notes.map(|note| format!("- {}\n", printable(note))).collect();
    let tier_summary = tier_summary(report)?;
    if report.dry_run {
        return Ok(format!(
            "{source} can be restored into cluster {target}: {contents}\n{notes}{tier_summary}nothing was changed\n"
        ));
    }
    let verb = if report.resumed { "resumed and restored" } else { "restored" };
    let mut text = format!("{verb} {source} into cluster {target}: {contents}\n{notes}");
    if report.aborted_transactions > 0 {
        let count = counted(report.aborted_transactions, "open transaction");
        text += &format!("aborted {count}, counted per partition\n");
    }
    Ok(text + &tier_summary)
}
