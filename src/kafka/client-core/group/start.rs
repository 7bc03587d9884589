//! Finds the offsets at which a consumer group member starts in newly assigned partitions.

use super::member::Assignment;
use super::offsets::{self, Identity, TopicIdPartition};
use crate::consumer::{Isolation, Lookup, StartAt};
use crate::coordinator::Coordinator;
use crate::reader::is_transient;
use crate::{Cluster, Error};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A partition, with the offset to begin at.
#[derive(Debug, Clone)]
pub(super) struct StartOffset {
    pub(super) topic_partition: TopicIdPartition,
    pub(super) offset: Offset,
    /// The epoch that was committed with `offset` (see [`trusted_epoch`]), or else that of the
    /// leader that reported it.
    pub(super) epoch: LeaderEpoch,
    /// Whether `offset` is the group's committed offset, rather than one from the reset policy.
    pub(super) committed: bool,
}

/// How to begin where nothing was committed, and what may be read.
#[derive(Debug, Clone)]
pub(super) struct StartPolicy {
    /// Where to begin without a committed offset, as with `auto.offset.reset`. With `None`, a
    /// missing offset is an error.
    pub(super) reset: Option<StartAt>,
    /// The partition counts when the member joined.
    pub(super) partition_counts: PartitionCounts,
    pub(super) isolation: Isolation,
    /// The names of the subscribed topics, or `None` if the member subscribes by pattern.
    pub(super) topics: Option<Vec<String>>,
}

/// How many partitions each topic had when a member joined.
///
/// A partition that was created later is read from its start, even with `StartAt::Latest`. Starting
/// at its end would skip the records written before the group learned of it.
pub(super) type PartitionCounts = Arc<BTreeMap<TopicId, usize>>;

/// Where to begin in a partition without a committed offset.
fn effective_reset(
    topic_partition: &TopicIdPartition,
    reset: StartAt,
    partition_counts: &PartitionCounts,
) -> StartAt {
    let count = partition_counts.get(&topic_partition.topic_id).copied().unwrap_or(0);
    let is_new =
        usize::try_from(topic_partition.partition).is_ok_and(|partition| partition >= count);
    match reset {
        StartAt::Latest | StartAt::Tail(_) if is_new => StartAt::Earliest,
        reset => reset,
    }
}

/// The epoch against which a committed offset is validated. Epoch 0 counts as unknown, because some
/// clients commit it with every offset. An offset beyond the end of epoch 0 would then look like a
/// truncation, and every record since that end would be read again. The price is that a real
/// truncation below an offset of epoch 0 goes unnoticed once the log has grown past that offset.
fn trusted_epoch(committed: LeaderEpoch) -> LeaderEpoch {
    if committed == LeaderEpoch::ZERO { LeaderEpoch::NONE } else { committed }
}

/// Finds out where to begin in partitions: where the group has committed, or else as `policy` says.
/// Leaves out topics that are not in the metadata yet.
pub(super) async fn find(
    coordinator: Arc<Coordinator>,
    member: Identity,
    partitions: Assignment,
    policy: StartPolicy,
) -> Result<Vec<StartOffset>, Error> {
    let cluster = &coordinator.cluster;
    let topic_partitions =
        resolve_topic_names(cluster, &partitions, policy.topics.as_deref()).await?;
    if topic_partitions.is_empty() {
        return Ok(Vec::new());
    }
    let fetched = offsets::fetch(&coordinator, Some(member), Some(&topic_partitions)).await?;
    let mut starts = Vec::new();
    let mut uncommitted: Vec<TopicIdPartition> = Vec::new();
    for (topic_partition, committed) in fetched {
        match committed {
            Ok(Some(committed)) => {
                starts.push(StartOffset {
                    topic_partition,
                    offset: committed.offset,
                    epoch: trusted_epoch(committed.leader_epoch),
                    committed: true,
                });
            }
            Ok(None) => uncommitted.push(topic_partition),
            // The partition is left out, because the coordinator does not know its topic yet, or
            // any more. The member looks it up again while it stays assigned.
            Err(_) => {}
        }
    }
    let mut by_topic: BTreeMap<(Arc<str>, StartAt), Vec<TopicIdPartition>> = BTreeMap::new();
    for topic_partition in uncommitted {
        let Some(reset) = policy.reset else {
            let group = &coordinator.group;
            let topic = &topic_partition.topic;
            return Err(Error::Settings(format!(
                "group '{group}' has committed no offset of topic '{topic}', and no reset policy is set"
            )));
        };
        let reset = effective_reset(&topic_partition, reset, &policy.partition_counts);
        by_topic.entry((topic_partition.topic.clone(), reset)).or_default().push(topic_partition);
    }
    for ((topic, reset), topic_partitions) in by_topic {
        let numbers: Vec<i32> =
            topic_partitions.iter().map(|topic_partition| topic_partition.partition).collect();
        let isolation = policy.isolation;
        let lookup = Lookup { cluster, topic: &topic, isolation, accepts_read_only: false };
        let offsets = lookup.resolve_with_epochs(&numbers, reset).await?;
        starts.extend(topic_partitions.into_iter().filter_map(|topic_partition| {
            let (offset, epoch) = *offsets.get(&topic_partition.partition)?;
            Some(StartOffset { topic_partition, offset, epoch, committed: false })
        }));
    }
    Ok(starts)
}

/// Whether the error is transient, so that trying again can help.
pub(super) fn is_retriable(error: &Error) -> bool {
    let stale = [ErrorCode::StaleMemberEpoch, ErrorCode::UnknownMemberId];
    is_transient(error) || error.code().is_some_and(|code| stale.contains(&code))
}

/// Adds the topics' names to the partitions, and refreshes the metadata if it lacks one of the
/// topics.
async fn resolve_topic_names(
    cluster: &Cluster,
    partitions: &Assignment,
    topics: Option<&[String]>,
) -> Result<Vec<TopicIdPartition>, Error> {
    let by_id = |cluster: &Cluster| -> BTreeMap<TopicId, Arc<str>> {
        let snapshot = cluster.snapshot();
        snapshot
            .topics
            .values()
            .map(|topic| (topic.id, Arc::from(topic.name.as_str())))
            .collect_tree()
    };
    let mut names = by_id(cluster);
    if partitions.iter().any(|id| !names.contains_key(&id.topic_id)) {
        let requested: Option<Vec<&str>> =
            topics.map(|topics| topics.iter().map(String::as_str).collect());
        cluster.refresh(requested.as_deref()).await?;
        names = by_id(cluster);
    }
    let topic_partition = |id: &PartitionId| {
        let topic = names.get(&id.topic_id)?.clone();
        Some(TopicIdPartition { topic, topic_id: id.topic_id, partition: id.partition.0 })
    };
    Ok(partitions.iter().filter_map(topic_partition).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_made_after_the_member_joined_is_read_from_its_beginning() {
        let old = TopicId([1; 16]);
        let young = TopicId([2; 16]);
        let partition_counts = PartitionCounts::new(BTreeMap::from([(old, 2)]));
        let begin = |topic_id, partition, reset| {
            let topic_partition = TopicIdPartition { topic: Arc::from("t"), topic_id, partition };
            effective_reset(&topic_partition, reset, &partition_counts)
        };
        assert_eq!(begin(old, 1, StartAt::Latest), StartAt::Latest);
        assert_eq!(begin(old, 2, StartAt::Latest), StartAt::Earliest, "a partition was added");
        assert_eq!(begin(young, 0, StartAt::Tail(5)), StartAt::Earliest, "a topic was added");
        let time = StartAt::Timestamp(purlin_base::types::TimestampMs(7));
        assert_eq!(begin(young, 0, time), time);
    }
}
