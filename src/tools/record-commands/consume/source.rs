//! Where `purlin consume` reads from: partitions that the command chooses itself, or partitions
//! that a consumer group assigns to it.

use super::{CommitWhen, ConsumeArgs};
use purlin_base::types::Offset;
use purlin_client_core::admin::health::join_first_names;
use purlin_client_core::consumer::{Isolation, Lookup};
use purlin_client_core::group::Next;
use purlin_client_core::{
    Cluster, Consumer, ConsumerOptions, GroupConsumer, GroupOptions, StartAt,
};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::interrupt::Interrupts;
use std::convert::Infallible;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

/// How long leaving a group may take before the command explains the delay.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// How long the search for open transactions may delay the first record.
const SEARCH_MAX: Duration = Duration::from_secs(5);

/// The consumer that supplies the records.
pub(super) enum Source {
    /// A consumer without a group.
    Standalone(Box<Consumer>),
    /// A member of a consumer group, and when it commits what was printed.
    Group(Box<GroupConsumer>, CommitWhen),
}

impl Source {
    /// Finds the position to begin at, or joins the group.
    pub(super) async fn open(
        cluster: &Arc<Cluster>,
        args: &ConsumeArgs,
        start: StartAt,
        until: Option<StartAt>,
    ) -> Result<Self, Failure> {
        let options = ConsumerOptions { isolation: args.isolation(), ..ConsumerOptions::default() };
        if let Some(group) = &args.group {
            warn_of_open_transactions(cluster, args, None).await;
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
                consumer: ConsumerOptions { reset: Some(start), ..options },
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
        for topic in &args.topics {
            consumer.assign(topic, &args.partition, start).await?;
        }
        // This lists the partitions that have no leader with a quorum, and are therefore read from
        // a replica that may lack the newest records.
        let mut read_only = Vec::new();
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
            let isolation = args.isolation();
            let lookup = Lookup { cluster, topic, isolation, accepts_read_only: true };
            for (partition, end) in lookup.ends_before(&selected, until).await? {
                consumer.stop_at(topic, partition, end.offset);
                read_only.extend(end.is_provisional.then(|| name(partition)));
            }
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
            warn_of_open_transactions(cluster, args, until).await;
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

/// Warns of each partition where an open transaction ends the read early. Errors are ignored, since
/// the read itself reports them.
async fn warn_of_open_transactions(cluster: &Cluster, args: &ConsumeArgs, until: Option<StartAt>) {
    if args.exit_at_end && args.isolation() == Isolation::ReadCommitted {
        let named = args.topics.iter().filter(|topic| !topic.starts_with('^'));
        let search = named.map(|topic| warn_if_held_back(cluster, topic, &args.partition, until));
        let _ = tokio::time::timeout(SEARCH_MAX, futures::future::join_all(search)).await;
    }
}

/// Warns if open transactions hide records in the `selected` partitions of one topic, or in any if
/// `selected` is empty. Returns `None` if it gave no warning.
async fn warn_if_held_back(
    cluster: &Cluster,
    topic: &str,
    selected: &[i32],
    until: Option<StartAt>,
) -> Option<()> {
    let count = cluster.require_topic(topic).await.ok()?.partitions.len();
    let is_chosen = |index: &i32| selected.is_empty() || selected.contains(index);
    let partitions = Vec::from_iter((0..).take(count).filter(is_chosen));
    let ends = |isolation| {
        Lookup { cluster, topic, isolation, accepts_read_only: true }
            .ends_before(&partitions, until)
    };
    // The high watermarks are read first, so that a record that arrives between the two requests
    // does not seem hidden by a transaction.
    let high_watermarks = ends(Isolation::ReadUncommitted).await.ok()?;
    let stable_offsets = ends(Isolation::ReadCommitted).await.ok()?;
    let held_back = stable_offsets.iter().filter(|(index, end)| {
        high_watermarks.get(index).is_some_and(|all| end.offset < all.offset)
    });
    let held_back = Vec::from_iter(
        held_back.map(|(index, end)| format!("{topic}-{index} at offset {}", end.offset)),
    );
    (!held_back.is_empty()).then(|| {
        warn(&format!(
            "an open transaction hides the later records of {}; see purlin txn list",
            join_first_names(&held_back)
        ));
    })
}
