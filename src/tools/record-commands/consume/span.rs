//! Where `purlin consume` begins and stops in each partition.

use super::ConsumeArgs;
use super::selection::bound;
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::text::shell_word;
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::consumer::Lookup;
use purlin_client_core::{Consumer, Error, StartAt};
use purlin_records::search::cursor::{self, Cursor};
use purlin_records::search::{Bound, Range};
use purlin_records::time::start_at;
use purlin_terminal::failure::Failure;

/// The part of each topic that is read.
#[derive(Debug)]
pub(super) struct Span {
    /// The partitions to read, or none for all.
    pub(super) partitions: Vec<i32>,
    pub(super) start: StartAt,
    /// The offset or time before which reading stops in every partition.
    pub(super) until: Option<StartAt>,
    /// `--since` and `--before`. Unlike `--offset`, they may lie outside of a partition's log.
    pub(super) range: Range,
    /// The offsets that `--offset` gives for single partitions.
    starts: Cursor,
    /// The offsets that `--until` gives for single partitions.
    stops: Cursor,
}

impl Span {
    /// Reads `--offset`, `--until` and `--partition`. `range` has `--since` and `--before`.
    pub(super) fn parse(args: &ConsumeArgs, range: Range) -> Result<Self, Failure> {
        let starts = by_partition(args, "--offset", args.offset.as_deref())?;
        let stops = by_partition(args, "--until", args.until.as_deref())?;
        if !starts.is_empty() && !stops.is_empty() && !starts.keys().eq(stops.keys()) {
            let cause = "--offset and --until must list the same partitions";
            return Err(Failure::Usage(cause.to_owned()));
        }
        let listed = if starts.is_empty() { &stops } else { &starts };
        let partitions = match listed.is_empty() {
            true => args.partition.clone(),
            false => listed.keys().copied().collect(),
        };
        let is_narrowed_later = range.since.is_some() || !starts.is_empty();
        let start = if is_narrowed_later { range.start() } else { start(args)? };
        let until = match args.until.as_deref() {
            Some(text) if stops.is_empty() => Some(bound("--until", text)?.into()),
            _ => range.stop(),
        };
        Ok(Self { partitions, start, until, range, starts, stops })
    }

    /// Adds the topic of `lookup` to the consumer, with each partition at its first offset to read.
    pub(super) async fn assign(
        &self,
        consumer: &mut Consumer,
        lookup: Lookup<'_>,
    ) -> Result<(), Error> {
        consumer.assign(lookup.topic, &self.partitions, self.start).await?;
        if self.starts.is_empty() && self.range.first_offset() == Offset::ZERO {
            return Ok(());
        }
        let mut assigned = consumer.progress();
        assigned.retain(|progress| *progress.topic == *lookup.topic);
        let partitions = Vec::from_iter(assigned.iter().map(|progress| progress.partition));
        let ends = lookup.ends(&partitions).await?;
        for progress in assigned {
            let partition = progress.partition;
            let Some(end) = ends.get(&partition) else { continue };
            let offset = match self.starts.get(&partition) {
                Some(offset) => Offset(*offset),
                None => self.range.first_offset().min(end.offset).max(progress.position),
            };
            if (progress.position..=end.offset).contains(&offset) {
                consumer.seek(&progress.topic, partition, offset);
            } else {
                // The consumer refuses an offset that the partition lacks, and names those it has.
                consumer.assign(lookup.topic, &[partition], StartAt::Offset(offset)).await?;
            }
        }
        Ok(())
    }

    /// The time in `--until` or `--before`, if either has one.
    pub(super) fn end_time(&self) -> Option<TimestampMs> {
        match (self.until, self.range.before) {
            (Some(StartAt::Timestamp(time)), _) | (None, Some(Bound::Time(time))) => Some(time),
            _ => None,
        }
    }

    /// Where to stop in a partition that could be read up to `end`.
    pub(super) fn stop(&self, partition: i32, end: Offset) -> Offset {
        self.stops.get(&partition).map_or(end, |stop| end.min(Offset(*stop)))
    }
}

/// The offsets in the value of `flag`, if it is a list such as `0:17,1:5`. Otherwise there are none.
fn by_partition(args: &ConsumeArgs, flag: &str, text: Option<&str>) -> Result<Cursor, Failure> {
    let is_list = |text: &&str| {
        text.split_once(':').is_some_and(|(partition, _)| partition.parse::<u32>().is_ok())
    };
    let Some(text) = text.map(str::trim).filter(is_list) else { return Ok(Cursor::new()) };
    let invalid = |why: &str| Failure::Usage(format!("{flag}: {why}"));
    if args.group.is_some() || args.share.is_some() {
        return Err(invalid("a group chooses its own partitions, so give one position for all"));
    }
    if args.topics.len() > 1 || !args.partition.is_empty() {
        return Err(invalid("a list of partitions needs a single topic, and no --partition"));
    }
    cursor::parse(text).ok_or_else(|| invalid("give each partition one offset, as in 0:17,1:5"))
}

/// Returns where reading begins, from `--offset` and the flags that set its default.
fn start(args: &ConsumeArgs) -> Result<StartAt, Failure> {
    let invalid = |why: String| Failure::Usage(format!("--offset: {why}"));
    match args.offset.as_deref() {
        _ if args.from_beginning => Ok(StartAt::Earliest),
        None if args.exit_at_end || args.group.is_some() => Ok(StartAt::Earliest),
        None => Ok(StartAt::Latest),
        Some(text) => match start_at(text, SystemClock.now()).map_err(invalid)? {
            StartAt::Offset(_) if args.group.is_some() || args.share.is_some() => {
                Err(invalid(format!(
                    "a group resumes at its committed offsets; purlin group seek GROUP --to {} moves it",
                    shell_word(text)
                )))
            }
            start => Ok(start),
        },
    }
}
