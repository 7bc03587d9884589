//! Reads committed records from a pipeline's source topics: either its part of the partitions as a
//! member of a consumer group, or all of them alone.
//!
//! A record is *gathered* once it was returned to the caller, and *done* once the caller has said
//! that the group's offset may move past it.
//!
//! An *instance* is one of the processes that run the pipeline. A *stop* is an offset beyond which
//! the caller does not want a partition to be read yet.

use super::attempt::Attempt;
use super::expired;
use super::task::best_effort;
use crate::connector::Partition;
use crate::error::Error;
use crate::limits::connect as limits;
use crate::origin::Origin;
use crate::pipeline::TopicSource;
use crate::record::Record;
use crate::store;
use purlin_base::types::{Offset, TopicId};
use purlin_client_core::admin::TopicPartition;
use purlin_client_core::consumer::AssignedPartition;
use purlin_client_core::consumer::{Batch, Isolation, Lookup, OffsetQuery, list_offsets};
use purlin_client_core::group::Next;
use purlin_client_core::{
    Admin, Cluster, Consumer, ConsumerOptions, GroupConsumer, GroupOptions, StartAt,
};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// With `--exit-at-end`: how long a broker holds a fetch that finds nothing. The wait is short,
/// because all records that the run needs exist already, and a held fetch delays the pipeline's
/// other fetches on the same connection.
const END_FETCH_WAIT_MS: u64 = 10;

/// An offset for each topic and partition.
pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;

/// The log start offset of each partition of one topic.
pub(super) type LogStarts = BTreeMap<i32, Offset>;

/// How the partitions are divided, and who commits the group's offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The reader is in a group, and the caller commits the offsets in its transactions.
    Transactional,
    /// The reader is in a group, and commits the group's offsets itself. A webhook pipeline resumes
    /// from them. Other sinks store their own offsets, and use the group's offsets only to show the
    /// lag.
    Shared,
    /// The reader has all partitions. The group's offsets only show the lag.
    Alone,
}

/// The consumer that reads: a member of the group, or one that has all partitions.
enum Input {
    Group(Box<GroupConsumer>),
    Alone(Box<Consumer>),
}

/// One instance's reader of the source topics.
pub(super) struct Reader {
    cluster: Arc<Cluster>,
    group: String,
    input: Input,
    /// Id and partition count of each topic, when reading began.
    topics: BTreeMap<String, (TopicId, usize)>,
    /// With `--exit-at-end`: the ends of the partitions that are not empty.
    ends: Option<Offsets>,
    /// With `--exit-at-end`: the log start offsets. A position below one has missed records.
    starts: Offsets,
    /// The group's epoch, and since when it has been the same.
    epoch: (Option<i32>, Instant),
    /// When `do_periodic_work` next refreshes the metadata and commits offsets.
    refresh_due: Instant,
    /// In [`Mode::Alone`], the offsets that have yet to be committed to the group.
    offsets_to_commit: Option<Offsets>,
    /// The offset at which reading stops in each partition, as set by [`Self::stop_at`].
    stops: Offsets,
}

impl Reader {
    pub(super) async fn open(
        attempt: &Attempt<'_>,
        source: &TopicSource,
        mode: Mode,
    ) -> Result<Self, Error> {
        let cluster = attempt.cluster.clone();
        let group = store::client_name(&attempt.runner.pipeline.name);
        let exit_at_end = attempt.runner.options.exit_at_end;
        let mut topics = BTreeMap::new();
        let mut ends = Offsets::new();
        let mut starts = Offsets::new();
        for name in &source.topics {
            let info = attempt.require_topic(name).await?;
            topics.insert(name.clone(), (info.id, info.partitions.len()));
            if exit_at_end {
                let log_starts = attempt.log_starts(name).await?;
                ends.extend(ends_after(&cluster, name, &log_starts).await?);
                starts
                    .extend(log_starts.into_iter().map(|(index, at)| ((name.clone(), index), at)));
            }
        }
        let mut consumer = ConsumerOptions {
            fetch_bytes_max: limits::FETCH_BYTES,
            patience_ms: limits::CLIENT_RETRY_MS,
            reset: source.skips_deleted.then_some(StartAt::Earliest),
            ..ConsumerOptions::default()
        };
        if exit_at_end {
            consumer.fetch_wait_ms_max = END_FETCH_WAIT_MS;
        }
        let input = if mode == Mode::Alone {
            let mut consumer = Consumer::new(cluster.clone(), consumer);
            for name in &source.topics {
                consumer.assign(name, &[], StartAt::Earliest).await?;
            }
            Input::Alone(Box::new(consumer))
        } else {
            let options = GroupOptions {
                group: group.clone(),
                topics: source.topics.clone(),
                commit_interval_ms: (mode == Mode::Shared).then_some(limits::STATUS_MS),
                consumer: ConsumerOptions { reset: Some(StartAt::Earliest), ..consumer },
                ..GroupOptions::default()
            };
            let id = attempt.client_id();
            let skips = source.skips_deleted;
            Input::Group(Box::new(
                GroupConsumer::join_as(cluster.clone(), options, &id, skips).await?,
            ))
        };
        let ends = exit_at_end.then_some(ends);
        let now = Instant::now();
        let epoch = (None, now);
        let refresh_due = now;
        Ok(Self {
            cluster,
            group,
            input,
            topics,
            ends,
            starts,
            epoch,
            refresh_due,
            offsets_to_commit: None,
            stops: Offsets::new(),
        })
    }

    /// Adds records to `into` until they take `bytes_max` of memory, or until `deadline`. Returns
    /// true if partitions are about to be revoked: the caller must commit before the next call.
    pub(super) async fn gather(
        &mut self,
        into: &mut VecDeque<Record>,
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let mut bytes = 0;
        let mut is_revoking = false;
        while bytes < bytes_max && !is_revoking {
            let Ok(next) = tokio::time::timeout_at(deadline, self.next()).await else { break };
            match with_remedy(&self.cluster, next).await? {
                Next::Records(batch) => {
                    let known = into.len();
                    let count = self.partition_count(&batch.place().0);
                    bytes += append(into, batch)?;
                    into.range_mut(known..)
                        .for_each(|record| record.has_other_partitions = count > 1);
                }
                Next::Revoking => is_revoking = true,
                Next::End => break,
            }
        }
        // A position beyond its stop is moved back. The consumer advances past a whole batch, even
        // if the stop has cut the batch short.
        if !self.stops.is_empty() {
            for (topic_partition, position) in self.positions() {
                if let Some(&stop) =
                    self.stops.get(&topic_partition).filter(|stop| **stop < position)
                {
                    self.seek(&topic_partition, stop);
                }
            }
        }
        self.check_topics()?;
        Ok(is_revoking)
    }

    async fn next(&mut self) -> Result<Next, purlin_client_core::Error> {
        match &mut self.input {
            Input::Group(consumer) => consumer.next().await,
            Input::Alone(consumer) => Ok(consumer.next().await?.map_or(Next::End, Next::Records)),
        }
    }

    /// Fails if a topic was recreated, or has new partitions. The consumer fetches by the same
    /// cached metadata. So if it has read a record of a recreated topic, this check sees the new
    /// topic id and fails before the caller uses the record.
    pub(super) fn check_topics(&self) -> Result<(), Error> {
        for (name, (id, count)) in &self.topics {
            let change = match self.cluster.topic(name) {
                Some(info) if info.id != *id => "was recreated",
                Some(info) if info.partitions.len() > *count => "has new partitions",
                _ => continue,
            };
            return Err(Error::Outage(format!("topic {name} {change}")));
        }
        Ok(())
    }

    /// The group's epoch; `None` while this instance is not a member.
    pub(super) fn epoch(&self) -> Option<i32> {
        match &self.input {
            Input::Group(consumer) => consumer.membership().map(|membership| membership.epoch),
            Input::Alone(_) => Some(0),
        }
    }

    /// The offset after the gathered records, in each partition that this instance has.
    pub(super) fn positions(&self) -> Offsets {
        match &self.input {
            Input::Group(consumer) => {
                consumer.membership().map(|membership| membership.positions).unwrap_or_default()
            }
            Input::Alone(consumer) => {
                let all = consumer.progress().into_iter();
                all.map(|at| ((at.topic.to_string(), at.partition), at.position)).collect()
            }
        }
    }

    pub(super) fn topic_ids(&self) -> BTreeMap<String, TopicId> {
        self.topics.iter().map(|(name, (id, _))| (name.clone(), *id)).collect()
    }

    pub(super) fn topic_id(&self, topic: &str) -> TopicId {
        self.topics.get(topic).map_or(TopicId::ZERO, |(id, _)| *id)
    }

    pub(super) fn partition_count(&self, topic: &str) -> i32 {
        self.topics.get(topic).map_or(0, |(_, count)| *count as i32)
    }

    pub(super) fn partition(&self, (topic, index): &TopicPartition) -> Partition {
        Partition {
            topic: Arc::from(topic.as_str()),
            topic_id: self.topic_id(topic),
            index: *index,
        }
    }

    pub(super) fn seek(&mut self, (topic, partition): &TopicPartition, offset: Offset) {
        let topic = Arc::from(topic.as_str());
        match &mut self.input {
            Input::Group(consumer) => consumer.seek(&topic, *partition, offset),
            Input::Alone(consumer) => consumer.seek(&topic, *partition, offset),
        }
    }

    /// Reads a partition only up to the offset `stop`. `position` is the reader's current position
    /// in that partition, and is not above `stop`.
    pub(super) fn stop_at(
        &mut self,
        topic_partition: &TopicPartition,
        position: Offset,
        stop: Offset,
    ) {
        let former = self.stops.insert(topic_partition.clone(), stop);
        // When a stop that was reached is raised, the reader seeks to fetch again, because the
        // records beyond the former stop were dropped.
        if former.is_some_and(|former| former <= position && former < stop) {
            self.seek(topic_partition, position);
        }
        match &mut self.input {
            Input::Group(consumer) => consumer.stop_at(&topic_partition.0, topic_partition.1, stop),
            Input::Alone(consumer) => consumer.stop_at(&topic_partition.0, topic_partition.1, stop),
        }
    }

    /// Whether all of this instance's partitions are at their stops.
    pub(super) fn is_stopped(&self) -> bool {
        self.stopped_topics().is_some_and(|topics| topics.values().all(|is_stopped| *is_stopped))
    }

    /// Whether this instance's partitions of at least one topic are all at their stops.
    pub(super) fn has_stopped_topic(&self) -> bool {
        self.stopped_topics().is_some_and(|topics| topics.values().any(|is_stopped| *is_stopped))
    }

    /// For each topic, whether this instance's partitions of it are all at their stops. Returns
    /// `None` if there are no stops or no partitions.
    fn stopped_topics(&self) -> Option<BTreeMap<String, bool>> {
        if self.stops.is_empty() {
            return None;
        }
        let mut topics = BTreeMap::new();
        for (topic_partition, position) in self.positions() {
            let is_stopped = self.stops.get(&topic_partition).is_some_and(|stop| position >= *stop);
            *topics.entry(topic_partition.0).or_insert(true) &= is_stopped;
        }
        Some(topics).filter(|topics| !topics.is_empty())
    }

    /// Keeps a group's member in its group while it reads nothing.
    pub(super) fn keep_membership(&mut self) -> Result<(), Error> {
        if let Input::Group(consumer) = &mut self.input {
            consumer.idle()?;
        }
        Ok(())
    }

    /// Moves the positions back, so that the undelivered `records` are read again.
    pub(super) fn put_back(&mut self, records: &VecDeque<Record>) {
        for (topic_partition, offset) in first_offsets(records) {
            self.seek(&topic_partition, offset);
        }
    }

    /// The offsets to commit with a transaction.
    pub(super) fn group_offsets(&self) -> Result<purlin_client_core::GroupOffsets, Error> {
        match &self.input {
            Input::Group(consumer) => Ok(consumer.offsets()?),
            Input::Alone(_) => Ok(purlin_client_core::GroupOffsets::new(&self.group)),
        }
    }

    /// Marks everything before the current positions as done.
    pub(super) fn done(&mut self) {
        match &mut self.input {
            Input::Group(consumer) => consumer.done(),
            Input::Alone(_) => self.offsets_to_commit = Some(self.positions()),
        }
    }

    /// Notes that the sink has committed up to `offsets`, although more may have been gathered.
    /// This has an effect only in `Mode::Alone`. A group's member reports its offsets through
    /// [`Self::done`].
    pub(super) fn committed(&mut self, offsets: Offsets) {
        if matches!(self.input, Input::Alone(_)) {
            self.offsets_to_commit = Some(offsets);
        }
    }

    /// With `--exit-at-end`: whether all of this instance's partitions were gathered to their ends.
    pub(super) fn is_at_end(&self) -> bool {
        self.ends.as_ref().is_some_and(|ends| {
            let end = |topic_partition: TopicPartition| {
                ends.get(&topic_partition).or(self.starts.get(&topic_partition)).copied()
            };
            self.positions()
                .into_iter()
                .all(|(topic_partition, at)| end(topic_partition).is_none_or(|end| at >= end))
        })
    }

    /// Refreshes the metadata and commits pending offsets to the group, if that is due. Returns
    /// true if, with `--exit-at-end`, the whole group has reached the ends.
    pub(super) async fn do_periodic_work(&mut self) -> Result<bool, Error> {
        if Instant::now() >= self.refresh_due {
            self.try_commit_offsets().await;
            let names: Vec<&str> = self.topics.keys().map(String::as_str).collect();
            best_effort(self.cluster.refresh(Some(&names))).await;
            self.refresh_due = Instant::now() + Duration::from_millis(limits::STATUS_MS);
        }
        let Some(ends) = self.ends.as_ref().filter(|_| self.is_at_end()) else { return Ok(false) };
        let positions = self.positions();
        let mut others = ends
            .iter()
            .filter(|(topic_partition, _)| !positions.contains_key(*topic_partition))
            .peekable();
        if others.peek().is_none() {
            return Ok(true);
        }
        if self.epoch() != self.epoch.0 {
            self.epoch = (self.epoch(), Instant::now());
        }
        let settle = Duration::from_millis(limits::GROUP_SETTLE_MS);
        if self.epoch.0.is_none() || self.epoch.1.elapsed() < settle {
            return Ok(false);
        }
        let committed = Admin::new(self.cluster.clone()).committed(&self.group).await?;
        Ok(others.all(|(topic_partition, end)| {
            committed.get(topic_partition).is_some_and(|at| at.offset >= *end)
        }))
    }

    /// Tries to commit `offsets_to_commit` to the group.
    async fn try_commit_offsets(&mut self) {
        if let Some(offsets) = &self.offsets_to_commit {
            let admin = Admin::new(self.cluster.clone());
            if best_effort(admin.commit(&self.group, offsets)).await == Some(Ok(())) {
                self.offsets_to_commit = None;
            }
        }
    }

    /// Leaves the group, unless `result` is an outage or a fencing. In those two cases it stays,
    /// because the next attempt, or the instance that fenced this one, may use the same member id.
    pub(super) async fn close(mut self, result: &Result<(), Error>) {
        if matches!(result, Err(Error::Outage(_) | Error::Fenced)) {
            return;
        }
        self.try_commit_offsets().await;
        if let Input::Group(consumer) = self.input {
            best_effort(consumer.close()).await;
        }
    }
}

/// These methods serve a group's member that finishes records out of order.
impl Reader {
    fn member(&mut self) -> &mut GroupConsumer {
        match &mut self.input {
            Input::Group(consumer) => consumer,
            Input::Alone(_) => unreachable!("the reader is in a group"),
        }
    }

    /// As [`Self::gather`] for one batch, but without [`Self::check_topics`]. The future is safe to
    /// cancel.
    pub(super) async fn read_batch(&mut self, into: &mut VecDeque<Record>) -> Result<bool, Error> {
        let next = self.next().await;
        match with_remedy(&self.cluster, next).await? {
            // If the batch cannot be read, the reader rewinds, because its position is already past
            // the whole batch.
            Next::Records(batch) => {
                append(into, batch).map(|_| false).inspect_err(|_| self.rewind())
            }
            Next::Revoking => Ok(true),
            Next::End => Ok(false),
        }
    }

    /// Stays in the group without reading. Returns true if partitions are about to be revoked.
    pub(super) fn idle(&mut self) -> Result<bool, Error> {
        Ok(self.member().idle()?)
    }

    /// Moves back to `offset` in a partition, and reads no more of it until [`Self::resume`].
    pub(super) fn suspend(&mut self, (topic, partition): &AssignedPartition, offset: Offset) {
        self.member().seek(topic, *partition, offset);
        self.member().stop_at(topic, *partition, offset);
    }

    /// Reads on in a partition that was suspended, if this member still has it.
    pub(super) fn resume(&mut self, (topic, partition): &AssignedPartition) {
        self.member().stop_at(topic, *partition, Offset(i64::MAX));
        // The seek forces a new fetch, because the records of a fetch that ended during the
        // suspension were dropped.
        if let Some(offset) = self.positions().get(&(topic.to_string(), *partition)) {
            self.member().seek(topic, *partition, *offset);
        }
    }

    /// Whether a partition with unfinished records was taken away.
    pub(super) fn has_lost_progress(&mut self) -> bool {
        self.member().has_lost_progress()
    }

    /// As [`Self::done`], but in some partitions only below the given offsets.
    pub(super) fn done_except(&mut self, unfinished: &BTreeMap<AssignedPartition, Offset>) {
        self.member().done_except(unfinished);
    }

    /// Moves back to the first record that is not done.
    pub(super) fn rewind(&mut self) {
        self.member().rewind();
    }

    /// Waits until the group has the offsets of what is done.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        Ok(self.member().commit().await?)
    }
}

/// The offset of the first of `records` in each partition.
pub(super) fn first_offsets(records: &VecDeque<Record>) -> Offsets {
    let mut first = BTreeMap::new();
    let mut previous = None;
    for record in records {
        if let Origin::Topic { topic, partition, offset } = &record.origin
            && previous.replace((topic, partition)) != Some((topic, partition))
        {
            first.entry((&**topic, *partition)).or_insert(Offset(*offset));
        }
    }
    first.into_iter().map(|((topic, index), offset)| ((topic.to_owned(), index), offset)).collect()
}

/// The log start offset of a partition.
pub(super) async fn find_start(cluster: &Cluster, partition: &Partition) -> Result<Offset, Error> {
    let Partition { topic, index, .. } = partition;
    let query = OffsetQuery::Earliest;
    let isolation = Isolation::ReadCommitted;
    let starts = list_offsets(cluster, topic, &[*index], query, isolation).await?;
    Ok(starts.get(index).copied().unwrap_or(Offset::ZERO))
}

pub(super) async fn find_starts(cluster: &Cluster, topic: &str) -> Result<LogStarts, Error> {
    let count = cluster.require_topic(topic).await?.partitions.len();
    let lookup =
        Lookup { cluster, topic, isolation: Isolation::ReadCommitted, accepts_read_only: true };
    Ok(lookup.resolve(&Vec::from_iter(0..count as i32), StartAt::Earliest).await?)
}

/// As [`ends_after`], for the first `count` partitions. It looks up their log starts itself.
pub(super) async fn find_ends(
    cluster: &Cluster,
    topic: &str,
    count: usize,
) -> Result<Offsets, Error> {
    let all = Vec::from_iter(0..count as i32);
    let starts =
        list_offsets(cluster, topic, &all, OffsetQuery::Earliest, Isolation::ReadUncommitted)
            .await?;
    ends_after(cluster, topic, &starts).await
}

/// The high watermarks of the partitions that are not empty. The last stable offsets would not do:
/// a transaction that has just committed may not have its markers yet, so they could lie before its
/// records, and a pipeline that stops there would miss those.
pub(super) async fn ends_after(
    cluster: &Cluster,
    topic: &str,
    starts: &LogStarts,
) -> Result<Offsets, Error> {
    let all = Vec::from_iter(starts.keys().copied());
    let ends = list_offsets(cluster, topic, &all, OffsetQuery::Latest, Isolation::ReadUncommitted);
    let ends = ends.await?.into_iter();
    let non_empty = ends.filter(|(partition, end)| starts.get(partition) != Some(end));
    Ok(non_empty.map(|(partition, end)| ((topic.to_owned(), partition), end)).collect())
}

/// Appends a batch's records to `into`, and returns the memory that they take.
pub(super) fn append(into: &mut VecDeque<Record>, batch: Batch) -> Result<usize, Error> {
    let mut bytes = 0;
    for read in batch {
        let read = read?;
        let topic = read.topic;
        let partition = read.partition;
        let offset = read.offset.0;
        let mut record =
            Record::new(read.key, read.value, Origin::Topic { topic, partition, offset });
        record.headers = read.headers;
        record.timestamp_ms = Some(read.timestamp.0).filter(|ms| *ms >= 0);
        bytes += record.memory();
        into.push_back(record);
    }
    Ok(bytes)
}

/// Applies `explain` to the error of `result`, if it has one.
async fn with_remedy<T>(
    cluster: &Arc<Cluster>,
    result: Result<T, purlin_client_core::Error>,
) -> Result<T, Error> {
    match result {
        Ok(value) => Ok(value),
        Err(error) => Err(explain(cluster, error).await),
    }
}

/// Adds the remedy to an error of reading.
pub(super) async fn explain(cluster: &Arc<Cluster>, error: purlin_client_core::Error) -> Error {
    if let purlin_client_core::Error::OffsetOutOfRange { topic, asked, earliest, .. } = &error
        && asked < earliest
        && let Ok(Some(remedy)) = Box::pin(expired::remedy(cluster, topic)).await
    {
        return Error::Fatal(format!(
            "{error}; changes of a captured table were deleted before they were read; {remedy}; to go \
             on without those changes, set deleted_records = \"skip\" in [source]"
        ));
    }
    match error {
        purlin_client_core::Error::OffsetOutOfRange { asked, latest, .. }
            if (Offset::ZERO..asked).contains(&latest) =>
        {
            Error::Fatal(format!(
                "{error}; the pipeline has read more than this cluster has; use the cluster that it \
                 has read from, or run `purlin connect delete FILE` to read the topic again"
            ))
        }
        purlin_client_core::Error::OffsetOutOfRange { .. } => Error::Fatal(format!(
            "{error}; records were deleted before they were read; to continue at the earliest \
             offset, set deleted_records = \"skip\" in [source]"
        )),
        error => error.into(),
    }
}
