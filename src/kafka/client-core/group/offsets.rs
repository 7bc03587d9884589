//! Reads and commits a group's offsets (OffsetFetch and OffsetCommit).

use crate::coordinator::Coordinator;
use crate::{Error, requests};
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitResponse, OffsetCommitTopic,
};
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchGroupResult, OffsetFetchGroupTopic, OffsetFetchResponse,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId, PartitionIndex, TopicId};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// The versions of OffsetFetch that take several groups, and name topics instead of using ids.
const FETCH_BY_NAME_VERSIONS: RangeInclusive<i16> = 8..=9;
/// The versions of OffsetFetch that may be used when the topic ids are known.
const FETCH_VERSIONS: RangeInclusive<i16> = 8..=10;
/// The last version of OffsetCommit that identifies topics by name.
const COMMIT_BY_NAME_VERSION_MAX: i16 = 9;

/// A member as a request names it: id and epoch.
pub(super) type Identity = (Str, i32);

/// One partition of a topic. The topic id, if it is set, tells the topic apart from earlier and
/// later ones with the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TopicIdPartition {
    pub(crate) topic: Arc<str>,
    /// All zero where only the name counts.
    pub(crate) topic_id: TopicId,
    pub(crate) partition: i32,
}

impl TopicIdPartition {
    pub(super) fn id(&self) -> PartitionId {
        PartitionId::new(self.topic_id, PartitionIndex(self.partition))
    }
}

/// A group's committed offset in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// The next offset to be read.
    pub offset: Offset,
    /// The leader epoch of the record before that offset, or [`LeaderEpoch::NONE`]. Epoch 0 proves
    /// nothing, because some clients commit it with every offset.
    pub leader_epoch: LeaderEpoch,
    /// The metadata string that was committed with it.
    pub metadata: Option<String>,
}

/// A partition with its committed offset, `None` if it has none, or the error code.
pub(crate) type FetchedOffset = (TopicIdPartition, Result<Option<Committed>, ErrorCode>);

/// Reads committed offsets: of these partitions, or of all that have any. `member` identifies the
/// caller if it is a member of the group.
pub(crate) async fn fetch(
    coordinator: &Coordinator,
    member: Option<Identity>,
    topic_partitions: Option<&[TopicIdPartition]>,
) -> Result<Vec<FetchedOffset>, Error> {
    // A member waits for offsets that an open transaction is about to commit, because it would
    // process records twice if it started at the older offset. Other callers need not wait.
    let require_stable = member.is_some();
    fetch_optionally_stable(coordinator, member, topic_partitions, require_stable).await
}

/// As [`fetch`]. With `require_stable`, waits while a transaction has offsets pending (KIP-447).
pub(crate) async fn fetch_optionally_stable(
    coordinator: &Coordinator,
    member: Option<Identity>,
    topic_partitions: Option<&[TopicIdPartition]>,
    require_stable: bool,
) -> Result<Vec<FetchedOffset>, Error> {
    let by_id = topic_partitions.is_some_and(|topic_partitions| {
        topic_partitions.iter().all(|requested| !requested.topic_id.is_zero())
    });
    let mut request = requests::offset_fetch(&[&coordinator.group]);
    request.require_stable = require_stable;
    let group = &mut request.groups[0];
    group.topics = topic_partitions.map(topics_to_fetch);
    if let Some((id, epoch)) = member {
        (group.member_id, group.member_epoch) = (Some(id), epoch);
    }
    let versions = if by_id { FETCH_VERSIONS } else { FETCH_BY_NAME_VERSIONS };
    let what = "reading the offsets";
    let response = coordinator.call(what, &request, versions, fetch_error_code).await?;
    coordinator.check(what, fetch_error_code(&response))?;
    let mut fetched = Vec::new();
    for topic in response.groups.into_iter().flat_map(|group| group.topics) {
        for row in topic.partitions {
            let partition = row.partition_index.0;
            let requested = topic_partitions.unwrap_or_default().iter().find(|topic_partition| {
                topic_partition.partition == partition
                    && is_topic(topic_partition, &topic.name, topic.topic_id)
            });
            let topic_partition = match (requested, topic_partitions) {
                (Some(topic_partition), _) => topic_partition.clone(),
                // A partition that the request did not name is ignored.
                (None, Some(_)) => continue,
                (None, None) => {
                    let topic_id = topic.topic_id;
                    let topic = Arc::from(&*topic.name);
                    TopicIdPartition { topic, topic_id, partition }
                }
            };
            let committed = (row.committed_offset >= Offset::ZERO).then(|| Committed {
                offset: row.committed_offset,
                leader_epoch: row.committed_leader_epoch,
                metadata: row.metadata.filter(|text| !text.is_empty()).map(|text| text.to_string()),
            });
            fetched.push((
                topic_partition,
                if row.error_code.is_ok() { Ok(committed) } else { Err(row.error_code) },
            ));
        }
    }
    Ok(fetched)
}

/// Every committed offset of the group, with the lag details that a Purlin coordinator adds, such
/// as how many records were deleted unread.
pub(crate) async fn fetch_details(
    coordinator: &Coordinator,
) -> Result<OffsetFetchGroupResult, Error> {
    let request = requests::positions(&[&coordinator.group]);
    let what = "reading the offsets";
    let response =
        coordinator.call(what, &request, FETCH_BY_NAME_VERSIONS, fetch_error_code).await?;
    coordinator.check(what, fetch_error_code(&response))?;
    Ok(response.groups.into_iter().next().unwrap_or_default())
}

/// The group's own error, or that of a partition whose offset is pending in an open transaction.
fn fetch_error_code(response: &OffsetFetchResponse) -> ErrorCode {
    let Some(group) = response.groups.first() else { return ErrorCode::UnknownServerError };
    let partitions = || group.topics.iter().flat_map(|topic| &topic.partitions);
    match group.error_code {
        ErrorCode::None
            if partitions().any(|row| row.error_code == ErrorCode::UnstableOffsetCommit) =>
        {
            ErrorCode::UnstableOffsetCommit
        }
        code => code,
    }
}

/// Whether a response's topic, which has either a name or only an id, is the partition's topic.
fn is_topic(topic_partition: &TopicIdPartition, name: &str, id: TopicId) -> bool {
    if name.is_empty() { topic_partition.topic_id == id } else { *topic_partition.topic == *name }
}

fn topics_to_fetch(topic_partitions: &[TopicIdPartition]) -> Vec<OffsetFetchGroupTopic> {
    let mut topics: Vec<OffsetFetchGroupTopic> = Vec::new();
    for topic_partition in topic_partitions {
        let partition = PartitionIndex(topic_partition.partition);
        match topics.last_mut() {
            Some(last) if *last.name == *topic_partition.topic => {
                last.partition_indexes.push(partition)
            }
            _ => topics.push(OffsetFetchGroupTopic {
                name: Str::from(&*topic_partition.topic),
                topic_id: topic_partition.topic_id,
                partition_indexes: vec![partition],
                ..OffsetFetchGroupTopic::default()
            }),
        }
    }
    topics
}

/// Builds an OffsetCommit request without a member id. Each row has the topic's name and id, the
/// partition, the offset, the leader epoch and the metadata to store.
pub fn commit_request<'a>(
    coordinator: &Coordinator,
    rows: impl Iterator<Item = (&'a str, TopicId, i32, Offset, LeaderEpoch, &'a str)>,
) -> OffsetCommitRequest {
    let mut topics: Vec<OffsetCommitTopic> = Vec::new();
    for (topic, topic_id, index, committed_offset, committed_leader_epoch, metadata) in rows {
        let partition = OffsetCommitPartition {
            partition_index: PartitionIndex(index),
            committed_offset,
            committed_leader_epoch,
            committed_metadata: Some(Str::from(metadata)),
            ..OffsetCommitPartition::default()
        };
        match topics.last_mut() {
            Some(last) if *last.name == *topic => last.partitions.push(partition),
            _ => {
                let name = Str::from(topic);
                let partitions = vec![partition];
                topics.push(OffsetCommitTopic { name, topic_id, partitions, ..Default::default() });
            }
        }
    }
    OffsetCommitRequest { group_id: coordinator.group.clone(), topics, ..Default::default() }
}

pub fn first_error(response: &OffsetCommitResponse) -> ErrorCode {
    let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
    rows.map(|row| row.error_code).find(|code| code.is_err()).unwrap_or(ErrorCode::None)
}

/// Sends one commit without retries, and returns each partition's error code.
pub(crate) async fn commit(
    coordinator: &Coordinator,
    member: Option<Identity>,
    offsets: &[(TopicIdPartition, Offset, LeaderEpoch)],
    timeout: Duration,
) -> Result<Vec<(TopicIdPartition, ErrorCode)>, Error> {
    commit_or_reset(coordinator, member, offsets, timeout, false).await
}

/// As [`commit`]. With `is_reset`, a Purlin coordinator does not take the sender for a consumer.
pub(crate) async fn commit_or_reset(
    coordinator: &Coordinator,
    member: Option<Identity>,
    offsets: &[(TopicIdPartition, Offset, LeaderEpoch)],
    timeout: Duration,
    is_reset: bool,
) -> Result<Vec<(TopicIdPartition, ErrorCode)>, Error> {
    let rows = offsets.iter().map(|(topic_partition, offset, epoch)| {
        (
            &*topic_partition.topic,
            topic_partition.topic_id,
            topic_partition.partition,
            *offset,
            *epoch,
            "",
        )
    });
    let mut request = commit_request(coordinator, rows);
    (request.member_id, request.generation_id_or_member_epoch) = member.unwrap_or((Str::EMPTY, -1));
    if is_reset {
        request.unknown_tagged_fields.push(POSITION_TAG, Default::default());
    }
    let by_id = offsets.iter().all(|(topic_partition, _, _)| !topic_partition.topic_id.is_zero());
    let version_max = if by_id { i16::MAX } else { COMMIT_BY_NAME_VERSION_MAX };
    let response =
        coordinator.send_request(&request, 2..=version_max, timeout, first_error).await?;
    let mut codes = Vec::new();
    for topic in &response.topics {
        for row in &topic.partitions {
            let matches_row =
                |(topic_partition, _, _): &&(TopicIdPartition, Offset, LeaderEpoch)| {
                    topic_partition.partition == row.partition_index.0
                        && is_topic(topic_partition, &topic.name, topic.topic_id)
                };
            if let Some((topic_partition, _, _)) = offsets.iter().find(matches_row) {
                codes.push((topic_partition.clone(), row.error_code));
            }
        }
    }
    Ok(codes)
}
