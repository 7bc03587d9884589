//! `purlin consume`: prints the records of topics on stdout. A `Source` fetches the records, and a
//! `Sink` filters, formats and writes them.

mod decode;
mod printer;
mod selection;
mod share;
mod sink;
mod source;
mod span;

use super::formats::FormatArgs;
use super::framing::FramingArgs;
use super::template::{TEMPLATE_HELP, Template};
use decode::Decoding;
use printer::Printer;
use purlin_base::env::spawn;
use purlin_client_core::consumer::Isolation;
use purlin_client_core::group::Next;
use purlin_records::jq;
use purlin_terminal::connect::{Connect, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::registry::RegistryFlag;
use purlin_terminal::text::unescape;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use selection::{Selection, SelectionArgs};
use sink::Sink;
use source::Source;
use span::Span;
use std::io;
use std::time::{Duration, Instant};

/// Flags of `consume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    purlin consume logs --from-beginning\n  \
    purlin consume logs --offset -10 --exit-at-end\n  \
    purlin consume logs --offset @-1h -o jsonl | jq .value\n  \
    purlin consume orders -e --filter '.value.total > 100 and .headers.source == \"web\"'\n  \
    purlin consume logs --text timeout --since @-2h --before @-1h\n  \
    purlin consume logs -n 5 -f '%T %k: %s\\n'\n  \
    purlin consume orders returns --group billing -o jsonl\n  \
    purlin consume orders --decode --filter '.value.total > 100'\n  \
    purlin consume jobs --share workers -n 1")]
pub struct ConsumeArgs {
    /// The topics; with --group also patterns, which begin with ^ and match whole names: ^orders.*
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    /// Read together with the other members of this group, from its committed offsets
    #[arg(short = 'g', long, value_name = "GROUP", help_heading = "Groups")]
    group: Option<String>,
    /// Take records from a queue, as a member of this share group. Each is accepted once it is
    /// written out
    #[arg(long, value_name = "GROUP",
          conflicts_with_all = ["group", "commit", "until", "partition", "isolation_level", "read_uncommitted"],
          help_heading = "Groups")]
    share: Option<String>,
    /// Let --share with --filter finish the jobs that the filter does not select, so that no worker of
    /// the group gets them. Those that make it fail are rejected
    #[arg(long, requires_all = ["share", "filter"], help_heading = "Groups")]
    drop_unmatched: bool,
    /// When to commit the offsets of printed records
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = CommitWhen::Auto,
          requires = "group", help_heading = "Groups")]
    commit: CommitWhen,
    /// Where to begin in each partition: earliest, latest, an offset, -N for the last N records, or
    /// @TIMESTAMP (milliseconds, a date, or a span before now such as @-1h). A list such as
    /// 0:17,1:5 reads only those partitions, each from its offset
    /// [default: latest; earliest with --exit-at-end]. With --group only where the group has
    /// committed nothing [default: earliest]. With --share only where the group has not started
    /// [default: its share.auto.offset.reset]
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, help_heading = "What to read")]
    offset: Option<String>,
    /// The same as --offset earliest
    #[arg(long, conflicts_with = "offset", help_heading = "What to read")]
    from_beginning: bool,
    /// Stop in each partition before this offset, before the first record that has reached this
    /// @TIMESTAMP, or before its offset in a list such as 0:40,1:32; implies --exit-at-end
    #[arg(long, value_name = "WHERE", conflicts_with = "group", help_heading = "What to read")]
    until: Option<String>,
    /// Print only the records for which this jq filter gives anything but false or null. It sees
    /// .key, .value, .headers.NAME, .partition, .offset and .timestamp, with JSON parsed. If it fails
    /// on a record, so does the command; (JQ)? leaves such records out
    #[arg(long, value_name = "JQ", allow_hyphen_values = true, help_heading = "What to read")]
    filter: Option<String>,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Print keys and values that were written with an Avro, Protobuf or JSON schema as JSON
    #[arg(long, help_heading = "Schemas")]
    decode: bool,
    #[command(flatten)]
    registry: RegistryFlag,
    #[command(flatten)]
    formats: FormatArgs,
    /// Partitions to read [default: all]
    #[arg(
        short = 'p',
        long,
        value_name = "N,…",
        value_delimiter = ',',
        conflicts_with = "group",
        help_heading = "What to read"
    )]
    partition: Vec<i32>,
    /// Stop after printing so many records
    #[arg(short = 'n', long, value_name = "N", help_heading = "What to read")]
    count: Option<u64>,
    /// Stop at the end of each partition, as it is at the start of the command; with --group or
    /// --share when the group has read all of them
    #[arg(short = 'e', long, help_heading = "What to read")]
    exit_at_end: bool,
    /// Print records as JSON: one list, or one line each
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORM", help_heading = "Output")]
    output: Option<JsonForm>,
    /// Print each record by a template, as kcat does
    #[arg(short = 'f', long, value_name = "TEMPLATE", long_help = TEMPLATE_HELP,
          conflicts_with_all = ["output", "framing", "delimiter", "nul", "key_delimiter"],
          help_heading = "Output")]
    format: Option<String>,
    #[command(flatten)]
    framing: FramingArgs,
    /// Print the key and this text before the value
    #[arg(
        short = 'K',
        long,
        value_name = "TEXT",
        conflicts_with = "output",
        help_heading = "Framing"
    )]
    key_delimiter: Option<String>,
    /// Print null keys and values as NULL
    #[arg(short = 'Z', long, help_heading = "Output")]
    null: bool,
    /// Which records of transactions to read
    #[arg(long, value_enum, value_name = "LEVEL", default_value_t = IsolationLevel::ReadCommitted,
          help_heading = "What to read")]
    isolation_level: IsolationLevel,
    /// The same as --isolation-level read_uncommitted
    #[arg(long, conflicts_with = "isolation_level", help_heading = "What to read")]
    read_uncommitted: bool,
    /// No progress
    #[arg(short = 'q', long, help_heading = "Output")]
    quiet: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum JsonForm {
    Json,
    Jsonl,
}

/// Named as in Kafka's `isolation.level`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
enum IsolationLevel {
    /// Skip aborted transactions, and stop before the first open one
    #[value(alias = "read-committed")]
    ReadCommitted,
    /// Include open and aborted transactions
    #[value(alias = "read-uncommitted")]
    ReadUncommitted,
}

/// When a group takes note of what was printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum CommitWhen {
    /// Every 5 seconds, when partitions go to other members, and at the end
    Auto,
    /// At the end if all went well, and when partitions go to other members
    End,
    /// Never commit: the next consumer starts at the same offsets
    Never,
}

/// How often the output is flushed while records arrive without a pause, so that their offsets can
/// be committed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether stdout still has a reader.
const READER_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long after an interrupt the last write may take.
const EXIT_GRACE_PERIOD: Duration = Duration::from_secs(1);

pub fn run(mut args: ConsumeArgs) -> Result<(), Failure> {
    args.check_topics()?;
    if args.registry.is_given() && !args.decode {
        return Err(Failure::Usage("--schema-registry needs --decode".to_owned()));
    }
    if args.share.is_some() && args.filter.is_some() && !args.drop_unmatched {
        return Err(Failure::Usage(
            "with --share, the jobs that --filter does not select would be finished unprocessed, for \
             the whole group; to only look, leave out --share; to drop them, add --drop-unmatched"
                .to_owned(),
        ));
    }
    let selection = args.selection.parse(args.formats.get().key)?;
    args.exit_at_end |= args.until.is_some() || selection.range.before.is_some();
    let span = Span::parse(&args, selection.range)?;
    let printer = args.printer()?;
    block_on(consume(args, span, selection, printer))
}

impl ConsumeArgs {
    fn check_topics(&self) -> Result<(), Failure> {
        match self.topics.iter().find(|name| name.starts_with('^')) {
            Some(pattern) if self.share.is_some() => Err(Failure::Usage(format!(
                "'{pattern}' is a pattern, but a share group reads topics by name"
            ))),
            Some(pattern) if self.group.is_none() => Err(Failure::Usage(format!(
                "'{pattern}' is a pattern, and only groups read by pattern: add --group GROUP"
            ))),
            _ => Ok(()),
        }
    }

    fn printer(&self) -> Result<Printer, Failure> {
        match self.output {
            Some(JsonForm::Json) => return Ok(Printer::Json { has_records: false }),
            Some(JsonForm::Jsonl) => return Ok(Printer::Jsonl),
            None => {}
        }
        if let Some(text) = &self.format {
            let template = Template::parse(text);
            let template = template.map_err(|why| Failure::Usage(format!("--format: {why}")))?;
            return Ok(Printer::Template(template));
        }
        let key_delimiter = self.key_delimiter.as_deref().map(unescape).transpose();
        let key_delimiter =
            key_delimiter.map_err(|why| Failure::Usage(format!("--key-delimiter: {why}")))?;
        Ok(Printer::Framed { framing: self.framing.framing()?, key_delimiter })
    }

    fn isolation(&self) -> Isolation {
        if self.read_uncommitted || self.isolation_level == IsolationLevel::ReadUncommitted {
            Isolation::ReadUncommitted
        } else {
            Isolation::ReadCommitted
        }
    }
}

async fn consume(
    args: ConsumeArgs,
    span: Span,
    selection: Selection,
    printer: Printer,
) -> Result<(), Failure> {
    let filter = match &args.filter {
        Some(code) => Some(jq::Filter::start(code).await?),
        None => None,
    };
    let cluster = args.connect.cluster().await?;
    let registry = match args.decode {
        true => Some(args.registry.open_outside_or_own(&args.connect, &cluster).await?),
        false => None,
    };
    let decoding = Decoding::new(registry, args.formats.get());
    if let Some(group) = &args.share {
        let start = (args.from_beginning || args.offset.is_some()).then_some(span.start);
        let queue = share::Queue::join(&cluster, &args, group, start).await?;
        return queue.print(Sink::new(&args, printer, decoding, selection, filter)).await;
    }
    let is_search = filter.is_some() || !selection.criteria.is_empty();
    let mut source = Source::open(&cluster, &args, &span, is_search).await?;
    let mut sink = Sink::new(&args, printer, decoding, selection, filter);
    let mut interrupts = Interrupts::listen()?;
    let exit_watchdog = spawn::spawn("last-resort", exit_after_interrupt(interrupts.clone()));
    let result = until_stopped(print_all(&mut source, &mut sink), &mut interrupts).await;
    if let Some((topic, partition, offset)) = sink.resume_position() {
        // The source is rewound to the first unprinted record, so that the rest of its batch is not
        // committed.
        source.seek(&topic, partition, offset);
    }
    let completeness = sink.check_complete();
    // The output is flushed even after an error, so that the records read so far appear before the
    // error message.
    let written = sink.finish();
    exit_watchdog.abort();
    if written.is_ok() {
        source.mark_printed();
    }
    let closed = source.close(result.is_ok() && written.is_ok(), interrupts).await;
    match result.and(written.map_err(Failure::from)).and(closed) {
        // A filter failure is reported even after a closed pipe, because the output may lack a
        // record that the filter would have selected.
        Ok(()) | Err(Failure::ClosedPipe) if completeness.is_err() => completeness,
        outcome => outcome,
    }
}

/// Runs `printing` until it ends, an interrupt arrives, or the reader closes stdout.
async fn until_stopped(
    printing: impl Future<Output = Result<(), Failure>>,
    interrupts: &mut Interrupts,
) -> Result<(), Failure> {
    tokio::select! {
        result = printing => result,
        () = interrupts.wait(1) => Ok(()),
        () = wait_for_closed_stdout() => Err(io::Error::from(io::ErrorKind::BrokenPipe).into()),
    }
}

/// Waits until stdout has no reader. On an idle topic no write would reveal that, and the group
/// would keep assigning partitions to a member that cannot print them.
async fn wait_for_closed_stdout() {
    let stdout = io::stdout();
    loop {
        tokio::time::sleep(READER_CHECK_INTERVAL).await;
        // `poll` reports errors even with no flags set. On a pipe, an error means that the read end
        // is closed.
        let mut poll_fds = [PollFd::new(&stdout, PollFlags::empty())];
        let is_reported =
            poll(&mut poll_fds, Some(&Timespec::default())).is_ok_and(|count| count > 0);
        if is_reported && poll_fds.iter().any(|fd| fd.revents().contains(PollFlags::ERR)) {
            return;
        }
    }
}

/// Exits the process shortly after an interrupt, in case it is blocked writing to a full pipe.
async fn exit_after_interrupt(mut interrupts: Interrupts) {
    interrupts.wait(1).await;
    tokio::time::sleep(EXIT_GRACE_PERIOD).await;
    std::process::exit(1);
}

async fn print_all(source: &mut Source, sink: &mut Sink) -> Result<(), Failure> {
    let mut flushed_at = Instant::now();
    while !sink.is_full() {
        let batch = match source.next().await? {
            Next::Records(batch) => batch,
            Next::Revoking => {
                sink.flush()?;
                source.mark_printed();
                source.commit_before_revoke().await?;
                continue;
            }
            Next::End => return Ok(()),
        };
        sink.print(batch).await?;
        if sink.is_full() {
            break;
        }
        // Flush when no more records are ready, so that the reader sees them without delay.
        if !source.has_ready() || flushed_at.elapsed() >= FLUSH_INTERVAL {
            sink.flush()?;
            source.mark_printed();
            flushed_at = Instant::now();
        }
        // Yielding lets an interrupt be handled even if the next batch is always ready.
        tokio::task::yield_now().await;
    }
    Ok(())
}
