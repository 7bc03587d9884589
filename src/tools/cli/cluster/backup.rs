//! `purlin cluster backup`, and what it shares with `restore`. Each run adds a snapshot of the
//! cluster's topics, records and group offsets to a directory or bucket.

use super::ClusterArgs;
use clap::builder::{PathBufValueParser, TypedValueParser};
use purlin_backup::tier::Tier;
use purlin_backup::{BackupOptions, Error, Meter, Progress, Session, Store, Summary, TopicFilter};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_bucket::{ConnectOptions, Location};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Output, printable, table};
use purlin_terminal::progress::{StatusLine, note};
use purlin_terminal::text::{bytes_for_people, counted};
use serde::Serialize;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// Shortest time between two updates of the progress line.
const DRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Flags of `cluster backup`.
#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// A directory, or a URL such as s3://bucket/prefix: new, empty, or holding earlier backups of this cluster
    #[arg(value_parser = location())]
    dir: Location,
    /// Copy every record again instead of reusing earlier snapshots' files
    #[arg(long)]
    full: bool,
    /// Afterwards, delete all but the newest N snapshots [default: keep all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Accept that ACLs may hide topics and groups from this login, and save the rest
    #[arg(long, help_heading = "What to copy")]
    allow_missing: bool,
    /// If transactions never pause or ACLs hide them, accept that one may be saved in only some of its partitions
    #[arg(long, help_heading = "What to copy")]
    allow_partial_transactions: bool,
    /// Take no backup; check every byte of the existing snapshots and list them
    #[arg(long, conflicts_with_all = ["full", "keep", "max_rate", "topics"])]
    verify: bool,
    /// With --verify, check only this snapshot
    #[arg(long, value_name = "N", requires = "verify")]
    snapshot: Option<u32>,
    #[command(flatten)]
    transfer: TransferArgs,
}

/// The parser of an argument that is a directory or a bucket's URL.
pub(crate) fn location() -> impl TypedValueParser<Value = Location> {
    PathBufValueParser::new().try_map(Location::parse)
}

/// Flags of both `backup` and `restore`.
#[derive(Debug, clap::Args)]
pub(super) struct TransferArgs {
    /// Only this topic, or those that match a pattern such as 'orders-*'; may be repeated
    #[arg(
        short = 't',
        long = "topic",
        value_name = "TOPIC",
        value_delimiter = ',',
        help_heading = "What to copy"
    )]
    topics: Vec<glob::Pattern>,
    /// Without keys for the bucket, ask the cloud's metadata service for this machine's credentials
    #[arg(long, help_heading = "Transfer")]
    instance_credentials: bool,
    /// Limit the transfer to this many bytes per second
    #[arg(long, value_name = "BYTES", value_parser = purlin_terminal::units::bytes::<u64>(1024..=u64::MAX),
          help_heading = "Transfer")]
    max_rate: Option<u64>,
    /// Seconds to retry a failing request, for example during a failover
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = purlin_terminal::units::seconds::<u32>(purlin_terminal::units::ANY),
          help_heading = "Transfer")]
    retry_timeout: u32,
    /// Leave out users, ACLs and quotas
    #[arg(long, help_heading = "What to copy")]
    pub(super) without_access: bool,
    /// Leave out the schema registry
    #[arg(long, help_heading = "What to copy")]
    pub(super) without_schemas: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterArgs,
}

impl TransferArgs {
    pub(super) fn topics(&self) -> TopicFilter {
        TopicFilter(self.topics.clone())
    }

    pub(super) fn store(&self, location: &Location) -> Result<Store, Error> {
        Store::at(location, self.bucket_options())
    }

    pub(super) fn bucket_options(&self) -> ConnectOptions {
        ConnectOptions {
            instance_credentials: self.instance_credentials,
            retry_timeout: Duration::from_secs(self.retry_timeout.into()),
        }
    }

    pub(super) async fn session<'a>(&self, meter: &'a Meter<'a>) -> Result<Session<'a>, Failure> {
        let retry_timeout = Duration::from_secs(self.retry_timeout.into());
        Ok(Session::new(self.cluster.connect.cluster().await?, meter, retry_timeout, self.max_rate))
    }
}

/// A command's result with its warnings.
#[derive(Serialize)]
struct Outcome<T> {
    #[serde(flatten)]
    report: T,
    warnings: Vec<String>,
}

/// Runs `work` with a progress line, then prints its warnings and its report.
pub(crate) async fn with_progress<T: Serialize>(
    output: &Output,
    work: impl AsyncFnOnce(&Meter<'_>) -> Result<T, Failure>,
    as_text: impl FnOnce(&T) -> Result<String, Failure>,
) -> Result<(), Failure> {
    let line = StatusLine::new();
    let phase = Cell::new(("", Instant::now()));
    let drawn_at = Cell::new(Instant::now());
    let observer = |progress: Progress| {
        let is_new = phase.get().0 != progress.phase;
        if is_new {
            phase.set((progress.phase, Instant::now()));
        }
        if is_new || drawn_at.get().elapsed() >= DRAW_INTERVAL {
            line.show(&progress_text(progress, phase.get().1.elapsed()));
            drawn_at.set(Instant::now());
        }
    };
    let meter = Meter::new(&observer);
    let result = work(&meter).await;
    line.finish();
    let warnings = meter.warnings();
    warnings.iter().for_each(|warning| note(&format!("warning: {}", printable(warning))));
    output.one(&Outcome { report: result?, warnings }, |outcome| as_text(&outcome.report))
}

fn progress_text(Progress { phase, done, total, bytes }: Progress, elapsed: Duration) -> String {
    let mut text = phase.to_owned();
    if total > 0 {
        text += &format!(": {:.0}%", (done as f64 / total as f64 * 100.0).min(100.0));
    }
    if bytes > 0 {
        let rate = (bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64;
        text += &format!(", {} ({}/s)", bytes_for_people(bytes), bytes_for_people(rate));
    }
    text
}

/// Describes a snapshot's contents, as in `2 topics, 6 partitions, 1 group, 900 records, 1.2 MB`.
pub(super) fn contents(summary: &Summary) -> String {
    let records = counted(summary.records as usize, "record");
    describe_contents_with(summary, &format!("{records}, {}", bytes_for_people(summary.bytes)))
}

/// Describes a snapshot's contents, with `records` in place of the record count and size.
pub(super) fn describe_contents_with(summary: &Summary, records: &str) -> String {
    let optional = [
        (summary.share_groups, "share group"),
        (summary.schemas, "schema"),
        (summary.users, "user"),
        (summary.memberships, "membership"),
        (summary.acls, "ACL"),
        (summary.quotas, "quota"),
    ];
    let optional = optional.into_iter().filter(|(count, _)| *count > 0);
    format!(
        "{}, {}, {}, {records}{}",
        counted(summary.topics, "topic"),
        counted(summary.partitions, "partition"),
        counted(summary.groups, "group"),
        optional.map(|(count, noun)| format!(", {}", counted(count, noun))).collect::<String>()
    )
}

pub(super) async fn run(args: BackupArgs) -> Result<(), Failure> {
    let output = &args.transfer.cluster.output;
    let mut store = args.transfer.store(&args.dir)?;
    if args.verify {
        store.open_for_reading().await?;
        let work = async |meter: &Meter<'_>| {
            Ok(VerifyReport {
                snapshots: purlin_backup::verify(&store, args.snapshot, meter).await?,
            })
        };
        return with_progress(output, work, VerifyReport::as_text).await;
    }
    let options = BackupOptions {
        full: args.full,
        keep: args.keep.map(|keep| keep as usize),
        topics: args.transfer.topics(),
        without_access: args.transfer.without_access,
        without_schemas: args.transfer.without_schemas,
        allow_missing: args.allow_missing,
        allow_partial_transactions: args.allow_partial_transactions,
        starts: Default::default(),
    };
    let work = async |meter: &Meter<'_>| {
        let session = args.transfer.session(meter).await?;
        meter.begin("taking the lock", 0);
        Tier::refuse_backup(&args.dir, args.transfer.bucket_options()).await?;
        store.open_for_writing().await?;
        let report = purlin_backup::backup(&session, &store, &options).await;
        store.close().await;
        Ok(report?)
    };
    with_progress(output, work, |report| {
        Ok(format!(
            "snapshot {} is complete: {}\n{} {}, {}\n",
            report.summary.snapshot,
            contents(&report.summary),
            if report.resumed { "resumed and copied" } else { "copied" },
            counted(report.copied_records as usize, "record"),
            bytes_for_people(report.copied_bytes)
        ))
    })
    .await
}

#[derive(Serialize)]
struct VerifyReport {
    snapshots: Vec<Summary>,
}

impl VerifyReport {
    fn as_text(&self) -> Result<String, Failure> {
        #[derive(Serialize)]
        struct Row {
            #[serde(flatten)]
            summary: Summary,
            age: String,
            size: String,
        }

        let row = |summary: &Summary| {
            let age = match SystemClock.now().since(summary.taken_ms).0.max(0) / 60_000 {
                minutes @ ..120 => format!("{minutes} min"),
                minutes @ ..2_880 => format!("{} h", minutes / 60),
                minutes => format!("{} d", minutes / 1_440),
            };
            Row { summary: summary.clone(), age, size: bytes_for_people(summary.bytes) }
        };
        let rows: Vec<Row> = self.snapshots.iter().map(row).collect();
        let columns =
            ["snapshot", "age", "topics", "partitions", "groups", "records", "size", "atomic"];
        Ok(format!("{}\n{} intact\n", table(&columns, &rows)?, counted(rows.len(), "snapshot")))
    }
}
