//! `purlin cluster restore`.

use super::backup::{TransferArgs, contents, contents_with, location, with_progress};
use crate::backup::tier::{self, Tier};
use crate::backup::{self, Error, Meter, RestoreOptions, RestoreReport};
use crate::bucket::Location;
use crate::cli::failure::Failure;
use crate::cli::output::printable;
use crate::cli::text::{bytes_for_people, counted};
use crate::env::clock::{Clock as _, SystemClock};
use crate::types::restore::RESTORE_CONFIG;
use crate::types::{TimestampMs, TopicName};

/// Flags of `cluster restore`.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct RestoreArgs {
    /// The directory or URL that `purlin cluster backup` wrote, or a lost cluster's purlin.remote.url
    #[arg(value_parser = location())]
    dir: Location,
    /// The snapshot to restore [default: the newest]
    #[arg(long, value_name = "N", help_heading = "What to copy")]
    snapshot: Option<u32>,
    /// Copy topics from a tier, with the records that were deleted after this time: a date, -90m, or now
    #[arg(long, value_name = "TIME", requires = "topics", conflicts_with = "snapshot", allow_hyphen_values = true, value_parser = time,
          help_heading = "What to copy")]
    at: Option<TimestampMs>,
    /// Which records to take that a tier got after its restore point
    #[arg(long, value_name = "WHICH", default_value = "plain", conflicts_with_all = ["snapshot", "at"],
          help_heading = "What to copy")]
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
    if text == "now" { Ok(now) } else { crate::cli::text::timestamp(text, now) }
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
            Ok((key.to_owned(), crate::cli::units::config_value(key, value)?))
        }
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

pub(super) async fn run(args: RestoreArgs) -> Result<(), Failure> {
    let RestoreArgs { dir, snapshot, at, transfer, .. } = args;
    let options = RestoreOptions {
        snapshot,
        at,
        later: match args.later {
            Later::None => backup::Later::None,
            Later::Plain => backup::Later::Plain,
            Later::All => backup::Later::All,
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
    let work = async |meter: &Meter<'_>| {
        let session = transfer.session(meter).await?;
        Ok(match &tier {
            Some(tier) => Box::pin(tier::restore(&session, tier, &options)).await?,
            None => backup::restore(&session, &store, &options).await?,
        })
    };
    with_progress(&transfer.cluster.output, work, |report| Ok(as_text(report))).await
}

fn as_text(report: &RestoreReport) -> String {
    let (summary, target) = (&report.summary, printable(&report.target_cluster));
    let (source, contents) = match &report.tier {
        None => (format!("snapshot {}", summary.snapshot), contents(summary)),
        Some(tier) => {
            let mut records = format!("{} in the bucket", bytes_for_people(tier.attached_bytes));
            if tier.copied_bytes > 0 {
                records += &format!(", {} to copy", bytes_for_people(tier.copied_bytes));
            }
            (format!("cluster {}", summary.source_cluster), contents_with(summary, &records))
        }
    };
    let notes = report.tier.iter().flat_map(|tier| &tier.notes);
    let notes: String = notes.map(|note| format!("- {}\n", printable(note))).collect();
    if report.dry_run {
        return format!(
            "{source} can be restored into cluster {target}: {contents}\n{notes}nothing was changed\n"
        );
    }
    let verb = if report.resumed { "resumed and restored" } else { "restored" };
    let mut text = format!("{verb} {source} into cluster {target}: {contents}\n{notes}");
    if report.aborted_transactions > 0 {
        let count = counted(report.aborted_transactions, "open transaction");
        text += &format!("aborted {count}, counted per partition\n");
    }
    text
}
