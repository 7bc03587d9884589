//! Redrives a share group's dead letters: sends the records that the group gave up on back to their
//! source partitions, each once.
//!
//! A run sends each batch in three steps. It stores a description of the batch (the *intent*),
//! writes the batch, and marks the batch's letters as *done*, so that no run sends them again. If a
//! run is interrupted, the next one first completes the stored intent.
//!
//! The records are not sent in a transaction, because a `read_uncommitted` group would also process
//! those of an aborted transaction.

mod batch;
mod count;
mod ledger;
mod letters;
mod log;
mod run;
mod source;

pub use count::{Counter, Waiting};
pub use letters::Letter;

use crate::consumer::Isolation;
use crate::partition::TopicPartition;
use crate::{Admin, Cluster, Error, TransactionError};
use ledger::Ledger;
use letters::Pending;
use log::Log;
use purlin_admin_api::queues::REDRIVE_PREFIX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::Offset;
use source::Sources;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The group config that names the dead-letter topic.
pub const TOPIC_CONFIG: &str = "errors.deadletterqueue.topic.name";

/// The name prefix of the consumer group whose offset metadata holds a group's intents.
pub const RUNNING_PREFIX: &str = "purlin-redriving-";

/// Whether `group` is one of the two in which redrives keep their progress. Lists of groups leave
/// these out unless the user asks for them, because no application consumes through them.
pub fn is_own_group(group: &str) -> bool {
    group.starts_with(REDRIVE_PREFIX) || group.starts_with(RUNNING_PREFIX)
}

/// The dead-letter topic that a group's configs name.
pub async fn configured_topic(admin: &Admin, group: &str) -> Result<Option<String>, Error> {
    let configs = admin.describe_group_configs(group).await?;
    let entry = configs.into_iter().find(|config| config.name == TOPIC_CONFIG);
    let name = entry.and_then(|config| Some(config.value?.trim().to_owned()));
    Ok(name.filter(|name| !name.is_empty()))
}

/// What a user may do in a source topic besides describing it.
#[derive(Debug, Clone, Copy)]
pub struct SourceRights {
    /// Read, which finding a job in a compacted topic needs.
    pub may_read: bool,
    /// DescribeConfigs, which shows whether the topic is compacted, or was restored from another.
    pub may_read_configs: bool,
}

/// A partition of the dead-letter topic, and an offset in it.
pub type Position = (i32, Offset);

/// Why a run stopped. The next one continues.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    #[error(transparent)]
    Client(#[from] Error),
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Only counts the letters, and sends nothing.
    pub is_dry_run: bool,
    /// Also sends the records that would be skipped as uncommitted or superseded (see `Row`).
    pub forces: bool,
    /// Marks skipped letters as done, so that no later run returns to them.
    pub discards: bool,
    /// When to leave the rest to the next run.
    pub deadline: Option<Instant>,
    /// Where to start. Pass the last run's [`Report::rest`], so that this run does not spend its
    /// time on the same skipped letters.
    pub from: Option<Position>,
}

/// Why a letter was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SkipReason {
    /// The letter has no copy of its record, and the source no longer has the record.
    Missing,
    /// The record is in a transaction that did not commit.
    Uncommitted,
    /// The record's transaction may still be open, so the letter is never discarded.
    Undecided,
    /// The record's key has since been deleted or overwritten in a compacted topic.
    Superseded,
    /// The target topic refuses the record, as too large or invalid.
    Refused,
}

/// The counts of one source partition's dead letters, by outcome.
#[derive(Debug, Default, serde::Serialize)]
pub struct Row {
    pub topic: String,
    pub partition: i32,
    pub dead_letters: usize,
    pub sent: usize,
    /// Letters without a copy of their record, which the source no longer has either.
    pub missing: usize,
    /// Letters whose record is in a transaction that is not known to have committed.
    pub uncommitted: usize,
    /// Letters whose key has since been deleted or overwritten in a compacted topic.
    pub superseded: usize,
    /// Letters whose record the target refuses, as too large or invalid.
    pub refused: usize,
}

/// The result of a redrive so far.
#[derive(Debug, Default)]
pub struct Report {
    /// The counts for each source partition.
    pub rows: BTreeMap<TopicPartition, Row>,
    /// The letters that name a source topic which the group does not consume, counted by that
    /// topic. They are not sent.
    pub foreign: BTreeMap<String, usize>,
    /// Why the first refused record was refused.
    pub refusal: Option<Error>,
    /// The first letter that was left unsent because the deadline passed. A run always handles at
    /// least one letter before this one.
    pub rest: Option<Position>,
}

impl Report {
    /// Sums the count that `of` selects over all rows.
    pub fn total(&self, of: fn(&Row) -> usize) -> usize {
        self.rows.values().map(of).sum()
    }
}

/// One group's dead letters in one topic.
#[derive(Debug)]
pub struct DeadLetters {
    cluster: Arc<Cluster>,
    group: String,
    topic: String,
    partitions: usize,
    /// The topics that the group consumes.
    sources: BTreeSet<String>,
}

impl DeadLetters {
    /// Opens `topic`, or else the group's dead-letter topic. Returns `None` if there is neither.
    pub async fn open(
        cluster: Arc<Cluster>,
        group: &str,
        mut topic: Option<String>,
    ) -> Result<Option<Self>, Error> {
        let admin = Admin::new(Arc::clone(&cluster));
        if topic.is_none() {
            topic = configured_topic(&admin, group).await?;
        }
        let Some(topic) = topic else { return Ok(None) };
        let partitions = cluster.require_topic(&topic).await?.partitions.len();
        let sources =
            admin.share_offsets(group).await?.into_keys().map(|(topic, _)| topic).collect_tree();
        Ok(Some(Self { cluster, group: group.to_owned(), topic, partitions, sources }))
    }

    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The topics that the group consumes. Records go only to these, so that a forged dead letter
    /// cannot name another target.
    pub fn sources(&self) -> &BTreeSet<String> {
        &self.sources
    }

    async fn log(&self, partition: i32) -> Result<Log, Error> {
        Log::open(&self.cluster, &(self.topic.clone(), partition), Isolation::ReadCommitted).await
    }

    /// Shows `visit` the letters that were not redriven, until it returns false.
    pub async fn list(&self, visit: &mut (dyn FnMut(Letter) -> bool + Send)) -> Result<(), Error> {
        let mut entries =
            Ledger::open(&self.cluster, &self.group, &self.topic, false).await?.read().await?;
        for partition in (0..).take(self.partitions) {
            let mut done = entries.remove(&partition).unwrap_or_default().done;
            let mut pending =
                Pending::new(&self.log(partition).await?, &done, Offset::ZERO).await?;
            while let Some(letter) = pending.next(&self.group, &mut done).await? {
                if !visit(letter) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Whether the jobs of these letters have been removed from their partition `source`, so that
    /// their offsets now lead to other records or to none. An answer is `None` if it is not known
    /// within `limit`, or with these `rights`.
    pub async fn are_jobs_removed(
        &self,
        source: &TopicPartition,
        letters: &[&Letter],
        rights: SourceRights,
        limit: Duration,
    ) -> Vec<Option<bool>> {
        let sources = Sources::new(Arc::clone(&self.cluster), false);
        let search = Box::pin(sources.are_removed(source, letters, rights));
        match tokio::time::timeout(limit, search).await {
            Ok(Ok(removed)) => removed,
            _ => vec![None; letters.len()],
        }
    }

    /// Sends the dead letters back. It stops at the topic's current end, because a record that
    /// fails again returns as a new dead letter.
    pub fn redrive<'a>(
        &'a self,
        options: Options,
        progress: &'a (dyn Fn(&Report) + Sync),
    ) -> futures::future::BoxFuture<'a, Result<Report, Stopped>> {
        Box::pin(run::run(self, options, progress))
    }
}
