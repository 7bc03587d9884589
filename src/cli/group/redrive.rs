//! `purlin group redrive`: sends a share group's dead letters back to their source partitions.
//!
//! Each transaction writes records and commits the position in the dead-letter topic, so a run that
//! fails or is repeated sends nothing twice. Committed offsets expire, so a finished run moves the
//! position into a share group, whose offsets do not.

mod letters;

use super::explained;
use crate::cli::connect::Connect;
use crate::cli::failure::{Failure, warn};
use crate::cli::output::{Output, table};
use crate::cli::progress::StatusLine;
use crate::cli::text::counted;
use crate::client::admin::TopicPartition;
use crate::client::consumer::{ConsumerRecord, Isolation, OffsetQuery, list_offsets};
use crate::client::{
    Admin, Cluster, Consumer, ConsumerOptions, Error, GroupOffsets, ProducerRecord, StartAt,
    TransactionError, TransactionOptions, TransactionalProducer,
};
use crate::protocol::ErrorCode;
use crate::types::Offset;
use letters::Letter;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Dead letters of one transaction, whose records are in memory together.
const CHUNK: usize = 200;

const TOPIC_CONFIG: &str = "errors.deadletterqueue.topic.name";

/// Flags of `group redrive`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Each record is appended to its source partition again, where every other \
    consumer of that topic sees it too. The share group purlin-redrive-GROUP keeps the position in the \
    dead-letter topic.")]
pub(in crate::cli) struct RedriveArgs {
    /// The share group
    #[arg(value_name = "GROUP")]
    group: String,
    /// The dead-letter topic [default: the group's errors.deadletterqueue.topic.name]
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Count what would be sent, and send nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: Connect,
    #[command(flatten)]
    output: Output,
}

/// The dead letters of one source partition.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    dead_letters: usize,
    sent: usize,
    /// Without a copy of the record, which the source no longer has.
    missing: usize,
}

struct Redrive {
    cluster: Arc<Cluster>,
    admin: Admin,
    group: String,
    /// The dead-letter topic.
    from: String,
    /// The topics that the group consumes. Whoever can write a dead letter must not choose another.
    sources: BTreeSet<String>,
    /// None in a dry run.
    producer: Option<TransactionalProducer>,
    rows: BTreeMap<TopicPartition, Row>,
    /// The number of the group's dead letters that name each other topic.
    foreign: BTreeMap<String, usize>,
}

pub(super) async fn run(args: RedriveArgs) -> Result<(), Failure> {
    let cluster = args.connect.cluster_to_change().await?;
    let admin = Admin::new(cluster.clone());
    let group = args.group;
    match admin.describe_group(&group).await {
        Ok(info) if info.kind == crate::client::admin::SHARE => {}
        Ok(info) => {
            let cause = format!("'{group}' is a {} group, and has no dead letters", info.kind);
            return Err(Failure::new(cause, "purlin group list"));
        }
        Err(error) => return Err(explained(&admin, &group, error, Failure::from).await),
    }
    let from = match args.from {
        Some(topic) => topic,
        None => dead_letter_topic(&admin, &group).await?,
    };
    cluster.require_topic(&from).await?;
    let sources = admin.share_offsets(&group).await?.into_keys().map(|(topic, _)| topic).collect();
    let (rows, foreign) = (BTreeMap::new(), BTreeMap::new());
    let mut redrive =
        Redrive { cluster, admin, group, from, sources, producer: None, rows, foreign };
    if !args.dry_run {
        // This fences another run, and settles its transaction before the position is read.
        let options = TransactionOptions::new(redrive.name());
        redrive.producer =
            Some(TransactionalProducer::init(redrive.cluster.clone(), options).await?);
    }
    let status = StatusLine::new();
    let done = redrive.send_all(&status).await;
    status.finish();
    done?;
    redrive.report(&args.output)
}

async fn dead_letter_topic(admin: &Admin, group: &str) -> Result<String, Failure> {
    let configs = admin.describe_group_configs(group).await?;
    let name = configs.into_iter().find(|entry| entry.name == TOPIC_CONFIG).and_then(|it| it.value);
    name.filter(|name| !name.is_empty()).ok_or_else(|| {
        Failure::new(format!("group '{group}' has no {TOPIC_CONFIG}"), "--from TOPIC")
    })
}

impl Redrive {
    /// The transactional id, and the share group that keeps the position.
    fn name(&self) -> String {
        format!("purlin-redrive-{}", self.group)
    }

    /// The consumer group that has the position during a run.
    fn running_name(&self) -> String {
        format!("purlin-redriving-{}", self.group)
    }

    /// The next offset in each partition of the dead-letter topic, where a run has been.
    async fn positions(&self) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        fn or_none<T: Default>(found: Result<T, Error>) -> Result<T, Error> {
            match found {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(T::default()),
                found => found,
            }
        }
        // In this order, since a run writes the second before it deletes the first.
        let running = or_none(self.admin.committed(&self.running_name()).await)?;
        let kept = or_none(self.admin.share_offsets(&self.name()).await)?;
        let mut positions: BTreeMap<_, _> =
            running.into_iter().map(|(place, at)| (place, at.offset)).collect();
        for (place, start) in kept.into_iter().filter_map(|(place, at)| Some((place, at.start?))) {
            positions.entry(place).and_modify(|at| *at = start.max(*at)).or_insert(start);
        }
        Ok(positions)
    }

    /// Stops at the present end, because a record that fails again returns as a new dead letter.
    async fn send_all(&mut self, status: &StatusLine) -> Result<(), Failure> {
        let mut positions = self.positions().await?;
        let (cluster, from) = (self.cluster.clone(), self.from.clone());
        let count = cluster.require_topic(&from).await?.partitions.len();
        let all: Vec<i32> = (0..).take(count).collect();
        let offsets = |query| list_offsets(&cluster, &from, &all, query, Isolation::ReadCommitted);
        let ends = offsets(OffsetQuery::Latest).await?;
        for (partition, first) in offsets(OffsetQuery::Earliest).await? {
            let end = ends.get(&partition).copied().unwrap_or(first);
            let position = positions.entry((from.clone(), partition)).or_insert(first);
            let start = first.max(*position);
            if start >= end {
                continue;
            }
            let mut consumer = Consumer::new(cluster.clone(), ConsumerOptions::default());
            consumer.assign(&from, &[partition], StartAt::Offset(start)).await?;
            consumer.stop_at(&from, partition, end);
            let mut chunk = Vec::new();
            while let Some(batch) = consumer.next().await? {
                for record in batch {
                    let record: ConsumerRecord = record?;
                    let next = Offset(record.offset.0 + 1);
                    chunk.extend(Letter::of(&self.group, record));
                    if chunk.len() == CHUNK {
                        self.send(std::mem::take(&mut chunk), partition, next).await?;
                        status.show(&counted(self.total(|row| row.dead_letters), "dead letter"));
                    }
                }
            }
            self.send(chunk, partition, end).await?;
            *position = end;
        }
        if self.producer.is_some() {
            self.admin.seek_share_group(&self.name(), &positions).await?;
            // If this fails, the group expires later.
            let _ = self.admin.delete_group(&self.running_name()).await;
        }
        Ok(())
    }

    /// Sends the records of these dead letters, which precede `next` in their partition.
    async fn send(
        &mut self,
        mut chunk: Vec<Letter>,
        partition: i32,
        next: Offset,
    ) -> Result<(), Failure> {
        for (topic, _) in chunk.iter().map(|letter| &letter.source) {
            if !self.sources.contains(topic) {
                if !self.foreign.contains_key(topic) {
                    check_visible(&self.cluster, topic).await?;
                }
                *self.foreign.entry(topic.clone()).or_default() += 1;
            }
        }
        chunk.retain(|letter| self.sources.contains(&letter.source.0));
        letters::fill_in(&self.cluster, &mut chunk).await?;
        let mut records = Vec::new();
        for Letter { source, record, .. } in chunk {
            let (topic, partition) = source.clone();
            let empty = Row { topic, partition, dead_letters: 0, sent: 0, missing: 0 };
            let row = self.rows.entry(source).or_insert(empty);
            row.dead_letters += 1;
            row.missing += usize::from(record.is_none());
            row.sent += usize::from(record.is_some() && self.producer.is_some());
            records.extend(record);
        }
        let mut position = GroupOffsets::new(self.running_name());
        position.set(&self.from, partition, next);
        let Some(producer) = self.producer.as_mut().filter(|_| !records.is_empty()) else {
            return Ok(());
        };
        let Err(error) = transact(producer, records, &position).await else { return Ok(()) };
        // Otherwise the next run or the timeout aborts it.
        let _ = producer.abort().await;
        let remedy = match error.cause().and_then(Error::code) {
            Some(ErrorCode::MessageTooLarge) => "raise the topic's max.message.bytes, and ",
            Some(code) if !code.is_retriable() => "remove the cause, and ",
            _ => "",
        };
        let advice = format!("{remedy}run the command again; it continues where it stopped");
        Err(Failure::new(error.to_string(), advice))
    }

    fn total(&self, of: fn(&Row) -> usize) -> usize {
        self.rows.values().map(of).sum()
    }

    fn report(self, output: &Output) -> Result<(), Failure> {
        let (group, missing) = (&self.group, self.total(|row| row.missing));
        if missing > 0 {
            warn(&format!(
                "skipped {} whose record is gone from its topic; to keep copies, run purlin group \
                 alter {group} -c errors.deadletterqueue.copy.record.enable=true",
                counted(missing, "dead letter")
            ));
        }
        for (topic, count) in &self.foreign {
            let letters = counted(*count, "dead letter");
            warn(&format!(
                "skipped {letters} of '{topic}', which group '{group}' does not consume"
            ));
        }
        let rows: Vec<&Row> = self.rows.values().collect();
        output.list(&rows, || match rows.as_slice() {
            [] => Ok(format!("group '{group}' has no new dead letters\n")),
            rows => table(&["topic", "partition", "dead_letters", "sent", "missing"], rows),
        })
    }
}

/// ACLs hide a topic from the group's offsets too. Its letters must not pass for foreign ones,
/// because no later run would return to them.
async fn check_visible(cluster: &Cluster, topic: &str) -> Result<(), Error> {
    match cluster.require_topic(topic).await {
        Ok(_) | Err(Error::UnknownTopic { .. }) => Ok(()),
        Err(error)
            if error.code().is_some_and(|code| code != ErrorCode::TopicAuthorizationFailed) =>
        {
            Ok(())
        }
        Err(error) => Err(error),
    }
}

async fn transact(
    producer: &mut TransactionalProducer,
    records: Vec<ProducerRecord>,
    position: &GroupOffsets,
) -> Result<(), TransactionError> {
    producer.begin().await?;
    // First, so that a missing permission shows before a `read_uncommitted` group sees a record.
    producer.send_offsets(position).await?;
    for record in records {
        producer.send(record).await?;
    }
    producer.commit().await
}
