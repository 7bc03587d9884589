//! Decides when the whole group, and not only this member, has read its topics to the end.
//!
//! A member that vanished keeps its partitions until its session ends. A member with `exit_at_end`
//! waits until it gets those partitions or others commit them, and otherwise reports what is
//! unread.

use super::GroupOptions;
use super::offsets::{self, TopicIdPartition};
use crate::consumer::AssignedPartition;
use crate::consumer::{Consumer, OffsetQuery, list_offsets};
use crate::coordinator::Coordinator;
use crate::error::Unread;
use crate::{Cluster, Error};
use purlin_base::types::{Offset, PartitionId, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A member with `exit_at_end` stops waiting if the other members commit nothing for this long. It
/// exceeds the session timeout (45 s), so that the coordinator has time to reassign the partitions
/// of a vanished member.
const OTHER_MEMBERS_IDLE_MS_MAX: u64 = 60_000;

/// The time between two checks of what the other members have committed.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(300);

/// Tracks the whole group's progress towards the ends of its partitions.
#[derive(Debug)]
pub(super) struct EndTracker {
    /// The group's known progress in each partition of the subscribed topics.
    partitions: BTreeMap<AssignedPartition, ReadProgress>,
    /// When the group's committed offsets were last fetched.
    last_check: Option<Instant>,
    /// When the group's position in some partition last advanced.
    last_progress: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ReadProgress {
    /// The offset up to which the group is known to have read.
    read: Offset,
    /// The partition's end when this member joined.
    end: Offset,
    topic_id: TopicId,
}

impl EndTracker {
    /// Records the current end of every partition of the subscribed topics.
    pub(super) async fn from_current_ends(
        cluster: &Arc<Cluster>,
        options: &GroupOptions,
    ) -> Result<Self, Error> {
        if options.pattern.is_some() {
            let what = "reading to the end needs topics by name, not by a pattern";
            return Err(Error::Settings(what.to_owned()));
        }
        let isolation = options.consumer.isolation;
        let mut partitions = BTreeMap::new();
        for name in &options.topics {
            let info = cluster.require_topic(name).await?;
            let all: Vec<i32> = (0..info.partitions.len() as i32).collect();
            let starts =
                list_offsets(cluster, name, &all, OffsetQuery::Earliest, isolation).await?;
            let ends = list_offsets(cluster, name, &all, OffsetQuery::Latest, isolation).await?;
            let topic: Arc<str> = Arc::from(name.as_str());
            for (partition, end) in ends {
                let read = starts.get(&partition).copied().unwrap_or(Offset::ZERO);
                let progress = ReadProgress { read, end, topic_id: info.id };
                partitions.insert((topic.clone(), partition), progress);
            }
        }
        Ok(Self { partitions, last_check: None, last_progress: Instant::now() })
    }

    /// The offset at which to stop in a partition. It is zero for a partition that was created
    /// after the ends were recorded.
    pub(super) fn end_of(&self, topic_partition: &TopicIdPartition) -> Option<Offset> {
        let progress =
            self.partitions.get(&(topic_partition.topic.clone(), topic_partition.partition));
        Some(progress.map_or(Offset::ZERO, |progress| progress.end))
    }

    /// Notes that the group has read a partition up to `offset`.
    pub(super) fn record_read(&mut self, topic: &Arc<str>, partition: i32, offset: Offset) {
        if let Some(progress) = self.partitions.get_mut(&(topic.clone(), partition))
            && offset > progress.read
        {
            progress.read = offset;
            self.last_progress = Instant::now();
        }
    }

    /// Updates the group's progress, and returns whether every partition was read to its end. It
    /// may fetch the other members' committed offsets. Call it once this member has read all its
    /// own partitions.
    ///
    /// # Errors
    /// [`Error::Unread`] when other members hold partitions and make no progress.
    pub(super) async fn is_finished(
        &mut self,
        coordinator: &Coordinator,
        held: &BTreeMap<PartitionId, Arc<str>>,
        consumer: &mut Consumer,
    ) -> Result<bool, Error> {
        for (id, topic) in held {
            if let Some((offset, _)) = consumer.position(topic, id.partition.0) {
                self.record_read(topic, id.partition.0, offset);
            }
        }
        if self.unread_partitions().next().is_none() {
            return Ok(true);
        }
        if self.last_check.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return Ok(false);
        }
        self.last_check = Some(Instant::now());
        let topic_partitions: Vec<TopicIdPartition> = self
            .unread_partitions()
            .map(|((topic, partition), progress)| TopicIdPartition {
                topic: topic.clone(),
                topic_id: progress.topic_id,
                partition: *partition,
            })
            .collect();
        for (topic_partition, committed) in
            offsets::fetch(coordinator, None, Some(&topic_partitions)).await?
        {
            if let Ok(Some(committed)) = committed {
                self.record_read(
                    &topic_partition.topic,
                    topic_partition.partition,
                    committed.offset,
                );
            }
        }
        if self.unread_partitions().next().is_none() {
            return Ok(true);
        }
        let waited = self.last_progress.elapsed();
        if waited < Duration::from_millis(OTHER_MEMBERS_IDLE_MS_MAX) {
            return Ok(false);
        }
        let partition =
            |((topic, partition), progress): (&AssignedPartition, &ReadProgress)| Unread {
                topic: topic.to_string(),
                partition: *partition,
                read: progress.read,
                end: progress.end,
            };
        Err(Error::Unread {
            group: coordinator.group.to_string(),
            partitions: self.unread_partitions().map(partition).collect(),
            waited_ms: waited.as_millis() as u64,
        })
    }

    fn unread_partitions(&self) -> impl Iterator<Item = (&AssignedPartition, &ReadProgress)> {
        self.partitions.iter().filter(|(_, progress)| progress.read < progress.end)
    }
}
