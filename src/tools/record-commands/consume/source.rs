//! Where `purlin consume` reads from: partitions that the command chooses itself, or partitions
//! that a consumer group assigns to it.

use super::span::Span;
use super::{CommitWhen, ConsumeArgs};
use purlin_base::types::{Offset, TimestampMs};
use purlin_client_core::admin::health::join_first_names;
use purlin_client_core::consumer::{Isolation, Lookup};
use purlin_client_core::group::Next;
use purlin_client_core::holds::{Finder, Hold};
use purlin_client_core::{
    Cluster, Consumer, ConsumerOptions, GroupConsumer, GroupOptions, StartAt,
};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::progress::note;
use std::convert::Infallible;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

/// How long leaving a group may take before the command explains the delay.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// How long the search for open transactions may delay the first record.
const SEARCH_MAX: Duration = Duration::from_secs(5);

/// From this many offsets after its time, `--before` explains why the command goes on reading.
const LONG_READ_OFFSETS_MIN: i64 = 1_000_000;

/// The consumer that supplies the records.
pub(super) enum Source {
    /// A consumer without a group.
    Standalone(Box<Consumer>),
    /// A member of a consumer group, and when it commits what was printed.
    Group(Box<GroupConsumer>, CommitWhen),
}

impl Source {
    /// Finds the position to begin at, or joins the group. `is_search` says that only the records
    /// with certain contents are printed.
    pub(super) async fn open(
        cluster: &Arc<Cluster>,
        args: &ConsumeArgs,
        span: &Span,
        is_search: bool,
    ) -> Result<Self, Failure> {
        let options = ConsumerOptions { isolation: args.isolation(), ..ConsumerOptions::default() };
        if let Some(group) = &args.group {
            warn_of_open_transactions(cluster, args, span).await;
            // As with librdkafka, a name that begins with ^ is a pattern.
            let (patterns, topics): (Vec<String>, Vec<String>) =
                args.topics.iter().cloned().partition(|name| name.starts_with('^'));
            let pattern = match patterns.len() {
                0 => None,
                _ => Some(patterns.join("|")),
            };
            let options = GroupOptions {
                group: group.clone(),
                topics,
                pattern,
                exit_at_end: args.exit_at_end,
                consumer: ConsumerOptions { reset: Some(span.start), ..options },
                commit_interval_ms: match args.commit {
                    CommitWhen::Auto => GroupOptions::default().commit_interval_ms,
                    CommitWhen::End | CommitWhen::Never => None,
                },
                ..GroupOptions::default()
            };
            let consumer = GroupConsumer::join(cluster.clone(), options).await?;
            return Ok(Self::Group(Box::new(consumer), args.commit));
        }
        let mut consumer = Consumer::new(cluster.clone(), options);
        let isolation = args.isolation();
        for topic in &args.topics {
            let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
            span.assign(&mut consumer, lookup).await?;
        }
        // This lists the partitions that have no leader with a quorum, and are therefore read from
        // a replica that may lack the newest records.
        let mut read_only = Vec::new();
        // This counts the offsets that follow the time in `--until` or `--before`.
        let mut later_offsets = 0;
        for topic in &args.topics {
            let all = consumer.progress();
            let selected: Vec<i32> = all
                .iter()
                .filter(|progress| *progress.topic == **topic)
                .map(|progress| progress.partition)
                .collect();
            let name = |partition| format!("{topic}-{partition}");
            if !args.exit_at_end {
                let read_only_partitions = selected
                    .into_iter()
                    .filter(|partition| cluster.is_read_only(topic, *partition));
                read_only.extend(read_only_partitions.map(name));
                continue;
            }
            let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
            for (partition, end) in lookup.ends_before(&selected, span.until).await? {
                consumer.stop_at(topic, partition, span.stop(partition, end.offset));
                read_only.extend(end.is_provisional.then(|| name(partition)));
            }
            if let Some(time) = span.end_time() {
                later_offsets += count_offsets_from(lookup, &selected, time).await.unwrap_or(0);
            }
        }
        if span.until.is_none() && later_offsets >= LONG_READ_OFFSETS_MIN && !args.quiet {
            note(&format!(
                "--before also reads the {later_offsets} offsets that follow its time, in case \
                 timestamps are out of order; --until stops at that time"
            ));
        }
        // The user may conclude from a search, or from no output, that a record does not exist.
        if span.until.is_some() && later_offsets > 0 && (is_search || consumer.is_finished()) {
            warn(
                "--until stops at the first record that has reached its time, and misses later \
                 ones with earlier timestamps; --since and --before test each record's own time",
            );
        }
        if !read_only.is_empty() {
            let _ = writeln!(
                std::io::stderr(),
                "warning: reading {} from a read-only replica, because no leader with a quorum \
                 is available; newer records may exist",
                join_first_names(&read_only)
            );
        }
        if read_only.is_empty() {
            warn_of_open_transactions(cluster, args, span).await;
        }
        Ok(Self::Standalone(Box::new(consumer)))
    }

    /// Waits for the next records, or for another event such as the end of the input.
    pub(super) async fn next(&mut self) -> Result<Next, Failure> {
        match self {
            Self::Standalone(consumer) => {
                Ok(consumer.next().await?.map_or(Next::End, Next::Records))
            }
            Self::Group(consumer, _) => Ok(consumer.next().await?),
        }
    }

    /// Whether more records have been fetched already, so that `next` need not wait.
    pub(super) fn has_ready(&self) -> bool {
        match self {
            Self::Standalone(consumer) => consumer.has_ready(),
            Self::Group(consumer, _) => consumer.has_ready(),
        }
    }

    /// Rewinds to `offset`, because the records from there on were read but not printed.
    pub(super) fn seek(&mut self, topic: &Arc<str>, partition: i32, offset: Offset) {
        match self {
            Self::Standalone(consumer) => consumer.seek(topic, partition, offset),
            Self::Group(consumer, _) => consumer.seek(topic, partition, offset),
        }
    }

    /// Marks all records returned so far as printed and flushed, so that they may be committed.
    pub(super) fn mark_printed(&mut self) {
        if let Self::Group(consumer, _) = self {
            consumer.done();
        }
    }

    /// Commits before partitions are revoked, with `--commit end`. All records returned so far must
    /// have been printed.
    pub(super) async fn commit_before_revoke(&mut self) -> Result<(), Failure> {
        match self {
            Self::Group(consumer, CommitWhen::End) => Ok(consumer.commit().await?),
            _ => Ok(()),
        }
    }

    /// Commits what was printed, and leaves the group. With `--commit end`, it commits only if the
    /// command succeeded.
    pub(super) async fn close(
        self,
        has_succeeded: bool,
        mut interrupts: Interrupts,
    ) -> Result<(), Failure> {
        let Self::Group(mut consumer, when) = self else { return Ok(()) };
        let closing = async {
            let committed = match when {
                CommitWhen::End if has_succeeded => consumer.commit().await,
                _ => Ok(()),
            };
            consumer.close().await.and(committed)
        };
        let reporting = async {
            tokio::time::sleep(REPORT_AFTER).await;
            let text = "telling the group how far it has come; interrupt again to end at once";
            let _ = writeln!(std::io::stderr(), "{text}");
            std::future::pending::<Infallible>().await
        };
        tokio::select! {
            never = reporting => match never {},
            closed = closing => closed.map_err(|error| {
                Failure::new(
                    format!("{error}; the group will read some of the printed records again"),
                    "purlin group describe, to see how far it has come",
                )
            }),
            () = interrupts.wait(2) => Err(Failure::plain(
                "interrupted before the group knew what was printed; it will read some of it again",
            )),
        }
    }
}

/// Counts the offsets from the first record that has reached `time` to the end, in all `partitions`
/// together. Returns `None` if they could not be looked up.
async fn count_offsets_from(
    lookup: Lookup<'_>,
    partitions: &[i32],
    time: TimestampMs,
) -> Option<i64> {
    // The ends are read first, so that a record that arrives between the requests is not counted.
    let ends = lookup.ends(partitions).await.ok()?;
    let firsts = lookup.resolve(partitions, StartAt::Timestamp(time)).await.ok()?;
    let mut count = 0;
    for (partition, end) in &ends {
        count += firsts.get(partition).map_or(0, |first| (end.offset.0 - first.0).max(0));
    }
    Some(count)
}

/// Warns of each partition where an open transaction ends the read early. Errors are ignored, since
/// the read itself reports them.
async fn warn_of_open_transactions(cluster: &Cluster, args: &ConsumeArgs, span: &Span) {
    if args.exit_at_end && args.isolation() == Isolation::ReadCommitted {
        let named = args.topics.iter().filter(|topic| !topic.starts_with('^'));
        let search = named.map(|topic| warn_if_held_back(cluster, topic, span));
        let _ = tokio::time::timeout(SEARCH_MAX, futures::future::join_all(search)).await;
    }
}

/// Warns if open transactions hide records of one topic within `span`. Returns `None` if it gave no
/// warning.
async fn warn_if_held_back(cluster: &Cluster, topic: &str, span: &Span) -> Option<()> {
    let count = cluster.require_topic(topic).await.ok()?.partitions.len();
    let is_chosen = |index: &i32| span.partitions.is_empty() || span.partitions.contains(index);
    let chosen = (0..).take(count).filter(is_chosen).map(|index| (topic.to_owned(), index));
    let mut holds = Finder::new(cluster).in_partitions(&Vec::from_iter(chosen)).await.found;
    // Reading stops at the first hold of each partition.
    holds.dedup_by_key(|hold| hold.partition);
    let held = Vec::from_iter(holds.iter().map(|hold| hold.partition));
    let isolation = Isolation::ReadUncommitted;
    let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
    let ends = lookup.ends_before(&held, span.until).await.ok()?;
    holds.retain(|hold| {
        let stop = ends.get(&hold.partition).map(|end| span.stop(hold.partition, end.offset));
        span.range.is_held_by(hold) && stop.is_some_and(|stop| hold.first_offset < stop)
    });
    let place = |hold: &Hold| format!("{topic}-{} at offset {}", hold.partition, hold.first_offset);
    let next = holds.first()?.command().unwrap_or_else(|| "purlin txn list".to_owned());
    let places = join_first_names(&Vec::from_iter(holds.iter().map(place)));
    warn(&format!("an open transaction hides the later records of {places}; next: {next}"));
    Some(())
}
