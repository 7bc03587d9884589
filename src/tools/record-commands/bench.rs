//! `purlin bench`: measures the throughput, latency and resource use of brokers.

use super::sending::{AcksName, Codec};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::env::{descriptors, shutdown};
use purlin_base::ordered::CollectTree as _;
use purlin_bench::Options;
use purlin_client_core::partitioner::Partitioner;
use purlin_client_core::producer::Acks;
use purlin_client_core::{ConsumerOptions, ProducerOptions};
use purlin_terminal::connect::{Connect, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::output::Output;
use purlin_terminal::progress::note;
use purlin_terminal::units::{self, pair};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The file in the results directory that holds all measurements.
const OUTCOME_FILE: &str = "outcome.json";

/// The file that holds the report's charts without the HTML page.
const CHARTS_FILE: &str = "report.svg";

/// Flags of `bench`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin bench                                             # as fast as it goes, 1 KiB each\n  \
    purlin bench --rate 1000 --linger 0 -r 3 -p 6            # how soon records arrive\n  \
    purlin bench --rate 1000 -r 3 -p 12 --time 120           # kill a node meanwhile: `longest gap`\n  \
    purlin bench --backlog 10000000000 --groups 1            # how fast a reader catches up\n  \
    purlin bench -b kafka:9092 --pid $(pgrep -d, -f kafka.Kafka) # any broker of the Kafka protocol")]
pub struct BenchArgs {
    /// A topic that is there, and keeps the records of the run; without it one is made, and removed at the end
    #[arg(value_name = "TOPIC", conflicts_with_all = ["partitions", "replication_factor", "config"])]
    topic: Option<String>,
    /// Partitions of the topic that is made
    #[arg(short = 'p', long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..),
          help_heading = "Topic")]
    partitions: i32,
    /// Replicas of each [default: the cluster's]
    #[arg(short = 'r', long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..),
          help_heading = "Topic")]
    replication_factor: Option<i16>,
    /// A setting of the topic that is made; may be repeated
    #[arg(short = 'c', long, value_name = "KEY=VALUE", help_heading = "Topic")]
    config: Vec<String>,
    /// Clients that write
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000),
          help_heading = "Load")]
    producers: u32,
    /// Groups that each read everything, without a coordinator or commits; 0 for none
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(0..=1_000),
          help_heading = "Load")]
    groups: u32,
    /// Clients of each group
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000),
          help_heading = "Load")]
    consumers: u32,
    /// Bytes of a record
    #[arg(short = 's', long, value_name = "BYTES", default_value_t = 1024, value_parser = units::bytes::<u32>(24..=32_000_000),
          help_heading = "Load")]
    size: u32,
    /// Records to send each second, to the partitions in turn [default: as many as the brokers take]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..),
          help_heading = "Load")]
    rate: Option<u64>,
    /// To the partitions in turn without --rate too, as keys would have it, instead of a whole batch to each
    #[arg(long, help_heading = "Load")]
    spread: bool,
    /// Seconds to measure
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = units::seconds::<u64>(1..=u64::MAX),
          help_heading = "Load")]
    time: u64,
    /// Seconds before that, which do not count; none with --backlog
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = units::seconds::<u64>(units::ANY),
          help_heading = "Load")]
    warm_up: u64,
    /// Bytes to write before anybody reads; the run ends when they are read, or after --time
    #[arg(long, value_name = "BYTES", default_value_t = 0, value_parser = units::bytes::<u64>(units::ANY),
          help_heading = "Load")]
    backlog: u64,
    /// A broker's directory on this machine, to leave the page cache before the backlog is read; may be repeated.
    /// What a broker keeps in its own memory stays there, so take a backlog of some GB
    #[arg(long, value_name = "DIR", help_heading = "Load")]
    cold: Vec<PathBuf>,
    /// Acknowledgement to wait for: 0 none, 1 the leader's, all every in-sync replica's
    #[arg(short = 'a', long, value_enum, default_value_t = AcksName::All, value_name = "WHO",
          help_heading = "Delivery")]
    acks: AcksName,
    /// Compression codec
    #[arg(short = 'z', long, value_enum, default_value_t = Codec::None, value_name = "CODEC",
          help_heading = "Delivery")]
    compression: Codec,
    /// Milliseconds that a batch waits to be filled
    #[arg(long, value_name = "MS", default_value_t = 5, value_parser = units::milliseconds,
          help_heading = "Delivery")]
    linger: u64,
    /// Bytes of a full batch
    #[arg(long, value_name = "BYTES", default_value_t = 64 * 1024, value_parser = units::bytes::<usize>(units::ANY),
          help_heading = "Delivery")]
    batch_bytes: usize,
    /// Timeout in seconds for unacknowledged records and for consumers' requests
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = units::seconds::<u64>(1..=86_400),
          help_heading = "Delivery")]
    timeout: u64,
    /// Processes of brokers on this machine, to see what they take
    #[arg(long, value_name = "PID,…", value_delimiter = ',', help_heading = "Report")]
    pid: Vec<u32>,
    /// Where the results go; a directory without any [default: bench-TIME-PID]
    #[arg(long, value_name = "DIR", help_heading = "Report")]
    dir: Option<PathBuf>,
    /// Draw report.png too; takes `rsvg-convert` (Debian: librsvg2-bin)
    #[arg(long, help_heading = "Report")]
    png: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    connect: Connect,
}

impl BenchArgs {
    fn options(&self) -> Result<Options, Failure> {
        let acks = Acks::from(self.acks);
        if self.backlog > 0 && self.groups == 0 {
            return Err(Failure::Usage(
                "--backlog: with --groups 0 no consumer reads it".to_owned(),
            ));
        }
        for folder in &self.cold {
            if self.backlog == 0 {
                return Err(Failure::Usage(
                    "--cold: without --backlog nothing old is read".to_owned(),
                ));
            }
            let mut entries = std::fs::read_dir(folder)
                .map_err(|error| Failure::Usage(format!("--cold {}: {error}", folder.display())))?;
            if entries.next().is_none() {
                return Err(Failure::Usage(format!("--cold {}: it is empty", folder.display())));
            }
        }
        if self.pid.iter().collect_tree::<BTreeSet<_>>().len() < self.pid.len() {
            return Err(Failure::Usage("--pid: a process is named twice".to_owned()));
        }
        let arguments: Vec<String> = purlin_terminal::command_config::arguments().skip(1).collect();
        Ok(Options {
            topic: self.topic.clone(),
            partitions: self.partitions,
            replicas: self.replication_factor,
            configs: self
                .config
                .iter()
                .map(|text| pair("config", text))
                .collect::<Result<_, _>>()?,
            producers: self.producers,
            groups: self.groups,
            consumers: self.consumers,
            value_bytes: self.size as usize,
            rate: self.rate,
            warm_up: Duration::from_secs(self.warm_up),
            time: Duration::from_secs(self.time),
            backlog_bytes: self.backlog,
            cold: self.cold.clone(),
            producer: ProducerOptions {
                acks,
                idempotence: acks == Acks::All,
                compression: self.compression.into(),
                linger_ms: self.linger,
                batch_bytes: self.batch_bytes,
                // At a fixed rate, round robin keeps every partition busy throughout the run.
                partitioner: if self.spread || self.rate.is_some() {
                    Partitioner::RoundRobin
                } else {
                    Partitioner::Murmur2
                },
                delivery_timeout_ms: self.timeout * 1000,
                ..ProducerOptions::default()
            },
            consumer: ConsumerOptions {
                patience_ms: self.timeout * 1000,
                ..ConsumerOptions::default()
            },
            watched: self.pid.clone(),
            command: format!("purlin {}: {}", env!("CARGO_PKG_VERSION"), arguments.join(" ")),
        })
    }
}

pub fn run(args: &BenchArgs) -> Result<(), Failure> {
    let options = args.options()?;
    let cluster = args.connect.options()?;
    let security = args.connect.security()?;
    if args.png {
        // The SVG converter is tried now, so that its absence is reported before the run, not
        // after.
        rasterise(&["--version"], Path::new("."))?;
    }
    // The limit on open files is raised, because each client opens a connection to each node.
    descriptors::raise_limit();
    let name = || PathBuf::from(format!("bench-{}-{}", SystemClock.now(), std::process::id()));
    let folder = args.dir.clone().unwrap_or_else(name);
    // The directory is created first, so that no run ends with results that cannot be saved.
    let created = std::fs::create_dir_all(&folder);
    created.map_err(|error| Failure::plain(format!("--dir {}: {error}", folder.display())))?;
    if folder.join(OUTCOME_FILE).exists() {
        let text = format!("--dir {}: results are there already; name another", folder.display());
        return Err(Failure::plain(text));
    }
    purlin_base::development::warn_of_speed();
    let result = block_on(async {
        let mut interrupts = Interrupts::listen()?;
        let (trigger, stop) = shutdown::channel();
        interrupts.on_first_interrupt(move || trigger.begin());
        tokio::select! {
            report = purlin_bench::run(&cluster, &security, &options, stop, note) => Ok(report?),
            () = interrupts.wait(2) => Err(Failure::plain("interrupted before it was over")),
        }
    });
    if result.is_err() {
        // A failed run leaves no empty results directory behind. `remove_dir` keeps one that has
        // files.
        let _ = std::fs::remove_dir(&folder);
    }
    let report = result?;
    let outcome = &report.outcome;
    let json = serde_json::to_vec_pretty(outcome).map_err(std::io::Error::from)?;
    std::fs::write(folder.join(OUTCOME_FILE), json)?;
    std::fs::write(folder.join("report.html"), &report.page)?;
    std::fs::write(folder.join(CHARTS_FILE), &report.sheet)?;
    args.output.one(outcome, |outcome| Ok(outcome.summary()))?;
    note(&format!("results: {}", folder.join("report.html").display()));
    if args.png {
        rasterise(&["--output", "report.png", CHARTS_FILE], &folder)?;
    }
    if !outcome.is_whole() {
        return Err(Failure::plain("records failed, are missing or came twice"));
    }
    Ok(())
}

/// Runs librsvg's converter in a directory. An external tool keeps fonts and a rasteriser out of
/// the node's binary.
fn rasterise(arguments: &[&str], folder: &Path) -> Result<(), Failure> {
    let cause = match Command::new("rsvg-convert").args(arguments).current_dir(folder).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => format!("{error}; install it (Debian: apt-get install librsvg2-bin)"),
    };
    Err(Failure::plain(format!("--png: rsvg-convert: {cause}")))
}
