//! `purlin produce`: writes the records of files or stdin to a topic.

mod check;
mod csv;
mod encode;
mod expiry;
mod input;
mod plain;
mod schedule;
mod transactional;

use super::framing::FramingArgs;
use super::sending::{AcksName, Codec};
use bytes::Bytes;
use check::RecordLimits;
use encode::SchemaArgs;
use expiry::Expiry;
use input::{Input, RecordSettings};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::spawn;
use purlin_base::protocol::records::Header;
use purlin_client_core::bulk::Bulk;
use purlin_client_core::partitioner::Partitioner;
use purlin_client_core::producer::Acks;
use purlin_client_core::{Admin, Cluster, Producer, ProducerOptions};
use purlin_records::time::timestamp;
use purlin_records::typed::Encoders;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::text::unescape;
use purlin_terminal::{limits, units};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Flags of `produce`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin produce logs < app.log\n  \
    purlin produce users -K : -z zstd users.txt\n  \
    purlin consume a -o jsonl --exit-at-end | purlin produce b -i jsonl\n  \
    purlin produce customers -i csv --key-column id customers.csv\n  \
    purlin produce sales -i csv --encoding windows-1252 --decimal-mark , sales.csv\n  \
    purlin produce orders --transactional-id import orders.txt\n  \
    purlin produce orders --schema orders-value orders.jsonl\n  \
    find . -print0 | purlin produce paths -0")]
pub struct ProduceArgs {
    /// The topic
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Files to read one after the other [default: stdin]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// What the input is: raw records, JSON lines as consume -o jsonl prints them, or CSV, whose
    /// rows become JSON objects by the header
    #[arg(short = 'i', long, value_enum, default_value_t = InputKind::Raw, value_name = "KIND",
          help_heading = "Input")]
    input: InputKind,
    /// Leave out the first N records, which an earlier run has sent
    #[arg(
        long,
        value_name = "N",
        default_value_t = 0,
        hide_default_value = true,
        help_heading = "Input"
    )]
    skip: u64,
    #[command(flatten)]
    csv: csv::CsvArgs,
    #[command(flatten)]
    framing: FramingArgs,
    #[command(flatten)]
    schemas: SchemaArgs,
    /// Text between key and value; records without it have no key
    #[arg(short = 'K', long, value_name = "TEXT", help_heading = "Framing")]
    key_delimiter: Option<String>,
    /// Key of every record that has none of its own
    #[arg(short = 'k', long, value_name = "KEY", help_heading = "Records")]
    key: Option<String>,
    /// Header of every record; may be repeated
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", help_heading = "Records")]
    headers: Vec<String>,
    /// Empty values become null (tombstones), and so do empty keys
    #[arg(short = 'Z', long, help_heading = "Records")]
    null_empty: bool,
    /// Partition of every record [default: by the key, or by the record's JSON]
    #[arg(short = 'p', long, value_name = "N", value_parser = clap::value_parser!(i32).range(0..),
          help_heading = "Records")]
    partition: Option<i32>,
    /// Let keys decide, whatever partition the JSON names
    #[arg(long, conflicts_with = "partition", help_heading = "Records")]
    ignore_partition: bool,
    /// Timestamp of every record: milliseconds since 1970, or a date [default: now]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true, help_heading = "Records")]
    timestamp: Option<String>,
    /// Also send records that are older than the topic's retention, although it will soon delete them
    #[arg(long, help_heading = "Records")]
    allow_expired: bool,
    #[command(flatten)]
    schedule: schedule::Schedule,
    /// How keys find their partition: as Java's client does, or as librdkafka does
    #[arg(long, value_enum, default_value_t = PartitionerName::Murmur2, value_name = "HOW",
          help_heading = "Records")]
    partitioner: PartitionerName,
    /// Compression codec
    #[arg(short = 'z', long, value_enum, default_value_t = Codec::None, value_name = "CODEC",
          help_heading = "Delivery")]
    compression: Codec,
    /// Acknowledgement to wait for: 0 none, 1 the leader's, all every in-sync replica's
    #[arg(short = 'a', long, value_enum, default_value_t = AcksName::All, value_name = "WHO",
          help_heading = "Delivery")]
    acks: AcksName,
    /// Store each record once, whatever is retried [default: true with --acks all]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true",
          help_heading = "Delivery")]
    idempotence: Option<bool>,
    /// Milliseconds that a batch waits to be filled
    #[arg(long, value_name = "MS", default_value_t = 20, value_parser = units::milliseconds,
          help_heading = "Delivery")]
    linger: u64,
    /// Bytes of a full batch
    #[arg(long, value_name = "BYTES", default_value_t = 256 * 1024, value_parser = units::bytes::<usize>(units::ANY),
          help_heading = "Delivery")]
    batch_bytes: usize,
    /// Requests that may be open per broker
    #[arg(long, value_name = "N", default_value_t = 5, help_heading = "Delivery")]
    max_in_flight: usize,
    /// Seconds until a record that is not acknowledged is given up
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = units::seconds::<u64>(units::ANY),
          help_heading = "Delivery")]
    timeout: u64,
    #[command(flatten)]
    transaction: transactional::TransactionArgs,
    /// Create the topic, with the cluster's defaults, if it does not exist
    #[arg(long)]
    create: bool,
    /// No progress, no summary
    #[arg(short = 'q', long)]
    quiet: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum InputKind {
    Raw,
    Jsonl,
    Csv,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum PartitionerName {
    Murmur2,
    Crc32,
    RoundRobin,
}

impl ProduceArgs {
    /// Prints the result as JSON, if that was asked for. The summary for people goes to stderr.
    fn print_totals(
        &self,
        records: u64,
        bytes: u64,
        transactions: Option<usize>,
    ) -> Result<(), Failure> {
        let totals = serde_json::json!({ "topic": self.topic, "records": records, "bytes": bytes, "transactions": transactions });
        self.cluster.output.one(&totals, |_| Ok(String::new()))
    }

    fn options(&self) -> ProducerOptions {
        let acks = Acks::from(self.acks);
        ProducerOptions {
            acks,
            // As in Java's client, acks 0 or 1 disable idempotence unless it is requested.
            idempotence: self.idempotence.unwrap_or(acks == Acks::All),
            compression: self.compression.into(),
            linger_ms: self.linger,
            batch_bytes: self.batch_bytes,
            in_flight_max: self.max_in_flight,
            delivery_timeout_ms: self.timeout.saturating_mul(1000),
            request_timeout_ms: self.timeout.saturating_mul(1000).clamp(1, 30_000),
            partitioner: match self.partitioner {
                PartitionerName::Murmur2 => Partitioner::Murmur2,
                PartitionerName::Crc32 => Partitioner::Crc32,
                PartitionerName::RoundRobin => Partitioner::RoundRobin,
            },
            create_topics: self.create,
            ..ProducerOptions::default()
        }
    }

    /// The options for reading CSV, or `None` for other input. Fails on flags that conflict with
    /// that.
    fn csv(&self) -> Result<Option<purlin_records::typed::csv::Options>, Failure> {
        let is_csv = self.input == InputKind::Csv;
        if let Some(flag) = self.csv.given().filter(|_| !is_csv) {
            return Err(Failure::Usage(format!("{flag} and the other flags of CSV need -i csv")));
        }
        if is_csv
            && (self.framing.is_given()
                || self.key_delimiter.is_some()
                || self.schemas.formats.get().value.is_some())
        {
            let message = "CSV takes --key-column and --csv-delimiter, and its values are objects: leave \
                        --framing, --delimiter, --nul, --key-delimiter and --value-format out";
            return Err(Failure::Usage(message.to_owned()));
        }
        Ok(is_csv.then(|| self.csv.options(self.schemas.has_schema())))
    }

    /// Validates the flags that say how the input becomes records.
    fn settings(&self) -> Result<RecordSettings, Failure> {
        self.schemas.check()?;
        let json = self.input == InputKind::Jsonl;
        if json && (self.framing.is_given() || self.key_delimiter.is_some()) {
            let message = "JSON lines name their keys themselves, one record per line: leave \
                        --framing, --delimiter, --nul and --key-delimiter out";
            return Err(Failure::Usage(message.to_owned()));
        }
        let key_delimiter = match &self.key_delimiter {
            None => None,
            Some(text) => match unescape(text) {
                Ok(delimiter) if !delimiter.is_empty() => Some(delimiter),
                Ok(_) => {
                    return Err(Failure::Usage("--key-delimiter must not be empty".to_owned()));
                }
                Err(why) => return Err(Failure::Usage(format!("--key-delimiter: {why}"))),
            },
        };
        let mut headers = Vec::new();
        for text in &self.headers {
            let (key, value) = text.split_once('=').unwrap_or((text, ""));
            if key.is_empty() {
                return Err(Failure::Usage(format!("--header '{text}' has no key")));
            }
            if key.contains(": ") || (key == text && key.contains([':', ' '])) {
                let value = if key == text {
                    "no value".to_owned()
                } else {
                    format!("the value '{value}'")
                };
                warn(&format!(
                    "--header '{text}' has the key '{key}' and {value}; write KEY=VALUE"
                ));
            }
            let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
            // Without '=' the header's value is null, as in kcat.
            let value = text.contains('=').then(|| bytes(value));
            headers.push(Header { key: bytes(key), value });
        }
        let timestamp_ms = match &self.timestamp {
            None => None,
            Some(text) => Some(
                timestamp(text, SystemClock.now())
                    .map_err(|why| Failure::Usage(format!("--timestamp: {why}")))?
                    .0,
            ),
        };
        Ok(RecordSettings {
            topic: Arc::from(self.topic.as_str()),
            json,
            csv: self.csv()?,
            framing: self.framing.framing()?,
            key_delimiter,
            key: self.key.as_ref().map(|key| Bytes::copy_from_slice(key.as_bytes())),
            headers,
            null_empty: self.null_empty,
            partition: self.partition,
            ignore_partition: self.ignore_partition,
            timestamp_ms,
            expiry: None,
            schedule: self.schedule,
            encoders: Encoders::default(),
            skipped: self.skip,
        })
    }
}

pub fn run(args: ProduceArgs) -> Result<(), Failure> {
    let settings = args.settings()?;
    // The files are opened first, so that a missing one is found before anything is sent.
    let inputs = input::open(&args.files)?;
    block_on(produce(args, settings, inputs))
}

async fn produce(
    args: ProduceArgs,
    mut settings: RecordSettings,
    mut inputs: Vec<Input>,
) -> Result<(), Failure> {
    let cluster = args.cluster.connect.cluster().await?;
    let admin = Admin::new(cluster.clone());
    let mut partitions = None;
    let has_files = inputs.iter().any(Input::is_regular);
    if !args.create {
        let topic = cluster.require_topic(&args.topic).await?;
        let count = *partitions.insert(topic.partitions.len());
        if let Some(partition) = args.partition
            && topic.partition(partition).is_none()
        {
            let topic = args.topic.clone();
            return Err(
                purlin_client_core::Error::UnknownPartition { topic, partition, count }.into()
            );
        }
    }
    if !args.allow_expired && (settings.json || settings.timestamp_ms.is_some()) {
        let bulk = Bulk::new(cluster.clone(), Duration::from_secs(args.timeout));
        settings.expiry = Expiry::of(&bulk, &args.topic).await?;
        settings.check_expiry(settings.timestamp_ms)?;
    }
    settings.encoders = args.schemas.encoders(&args.cluster.connect, &cluster).await?;
    let mut checked_limits = None;
    // The topic is created here, because the checks below need its configs. The files are first
    // checked against the producer's limits, so that a bad file leaves no new topic behind.
    if args.create && (has_files || args.schedule.is_given()) {
        cluster.refresh(Some(&[&args.topic])).await?;
        if has_files && cluster.topic(&args.topic).is_none_or(|topic| topic.partitions.is_empty()) {
            let mut record_limits = RecordLimits::of_new_topic(&args.options());
            (inputs, settings, record_limits) =
                check_files(inputs, settings, record_limits).await?;
            checked_limits = Some(record_limits);
        }
        partitions = Some(cluster.require_or_create_topic(&args.topic).await?.partitions.len());
    }
    args.schedule.check(&admin, &args.topic).await?;
    if has_files {
        let mut record_limits =
            RecordLimits::of(&admin, &args.topic, partitions, &args.options()).await?;
        if !checked_limits.is_some_and(|checked_limits| checked_limits.implies(&record_limits)) {
            (inputs, settings, record_limits) =
                check_files(inputs, settings, record_limits).await?;
            record_limits.warn_of_unchecked(&args.topic);
        }
    }
    // If the first value is JSON that no schema encodes, the registry is checked for a schema of
    // the topic, so that the user can be warned. That check runs beside the sending.
    let (plain_json, has_plain_json) = oneshot::channel();
    let (ended, has_ended) = oneshot::channel::<()>();
    let sending = async {
        let _ended = ended;
        send(&args, &cluster, settings, inputs, plain_json).await
    };
    let warning = async {
        tokio::select! {
            biased;
            Ok(()) = has_plain_json => args.schemas.warn_of_subject(&args.cluster.connect, &cluster, &args.topic).await,
            _ = has_ended => {}
        }
    };
    tokio::join!(sending, warning).0
}

/// Checks the records in the regular files on another thread. It returns its arguments, which that
/// thread had to own.
async fn check_files(
    mut inputs: Vec<Input>,
    settings: RecordSettings,
    record_limits: RecordLimits,
) -> Result<(Vec<Input>, RecordSettings, RecordLimits), Failure> {
    let check = move || match check::files(&mut inputs, &settings, &record_limits) {
        Ok(()) => Ok((inputs, settings, record_limits)),
        Err(failure) => Err(plain::with_sent_count(failure, 0, settings.skipped)),
    };
    let checked = spawn::blocking("check input", check).await;
    checked.ok_or_else(|| Failure::plain("the check of the input failed"))?
}

/// Reads the inputs on a thread and sends their records. `plain_json` is signalled if the first
/// value is JSON that no schema encodes.
async fn send(
    args: &ProduceArgs,
    cluster: &Arc<Cluster>,
    settings: RecordSettings,
    inputs: Vec<Input>,
    plain_json: oneshot::Sender<()>,
) -> Result<(), Failure> {
    let is_finite = inputs.iter().all(Input::is_regular);
    let (sender, chunks) = mpsc::channel(limits::CLI_QUEUED_CHUNKS_MAX);
    let read = || {
        spawn::thread("read-input", move || input::read_all(inputs, &settings, &sender, plain_json))
    };
    if let Some(options) = args.transaction.options(args.options()) {
        let producer = transactional::init(cluster.clone(), options).await?;
        drop(read()?);
        return transactional::produce(args, producer, chunks).await;
    }
    let producer = Producer::start(cluster.clone(), args.options()).await?;
    drop(read()?);
    plain::produce(args, &Admin::new(cluster.clone()), &producer, chunks, is_finite).await
}

/// Converts a producer's error, and adds advice if a partition does not exist.
fn explain(error: purlin_client_core::Error) -> Failure {
    match error {
        purlin_client_core::Error::UnknownPartition { .. } => Failure::new(
            error.to_string(),
            "give the topic more partitions; or, for those that JSON lines name, --ignore-partition",
        ),
        error => error.into(),
    }
}
