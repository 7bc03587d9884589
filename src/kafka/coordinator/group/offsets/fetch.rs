//! Reads committed offsets. OffsetFetch reads those of one group. Reports and exports read those of
//! a whole shard, which is a partition of `__consumer_offsets`. An export goes to the catalog, the
//! backup of the cluster's state in object storage.
//!
//! An offset that was never committed is no error: it is -1.
//!
//! A *step* is one operation on a shard, whose records are appended together. `Step` also gives it
//! the current topics.

use super::store::{Author, OFFSET_BYTES, StoredOffset, may_be_same_topic};
use super::unread::UnreadCount;
use super::{Offsets, unknown_topic_error};
use crate::group::Groups;
use crate::group::Size;
use crate::group::api::{Caller, FetchOffsets, Response};
use crate::group::step::Step;
use crate::group::table::{Group, GroupTable};
use purlin_admin_api::lag::Detail;
use purlin_admin_api::positions::{CommittedOffset, OffsetsCursor, OffsetsPage};
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::limits::PARTITIONS_MAX;
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchGroup, OffsetFetchGroupResult, OffsetFetchGroupTopic, OffsetFetchGroupTopicResult,
    OffsetFetchPartitionResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionIndex, TimestampMs, TopicId};

/// The most bytes of commit metadata in one group's OffsetFetch response.
const RESPONSE_METADATA_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of offsets that an export reads under a shard's lock at a time.
const CATALOG_PAGE_BYTES: usize = 256 * 1024;

/// The first OffsetFetch version that names topics by id.
const BY_ID_FROM: i16 = 10;

/// The offsets of one group in one topic.
#[derive(Debug)]
pub struct TopicOffsets {
    pub group: Str,
    pub topic: Str,
    /// [`TopicId::ZERO`] if the commit's record has no topic id.
    pub topic_id: TopicId,
    /// Whether the group has members that subscribe to this topic.
    pub has_members: bool,
    /// The time of the latest commit, not counting offsets that a mirror copied.
    pub committed_at: TimestampMs,
    /// Each partition, its committed offset, and how many offsets were deleted before the group
    /// read them.
    pub partitions: Vec<(PartitionIndex, Offset, UnreadCount)>,
}

impl Groups {
    /// Appends the offsets of whole topics to `all`, until `budget` (in partitions) is used up.
    pub(crate) fn list_offsets(&self, all: &mut Vec<TopicOffsets>, budget: &mut usize) {
        for (group, topic, partition, committed) in self.table.offsets.store.rows() {
            if committed.offset < Offset::ZERO {
                continue;
            }
            if all.last().is_none_or(|last| (&last.group, &last.topic) != (group, topic)) {
                if *budget == 0 {
                    return;
                }
                let has_subscribers =
                    |state: &Group| !state.is_empty_and_convertible() && state.is_subscribed(topic);
                all.push(TopicOffsets {
                    group: group.clone(),
                    topic: topic.clone(),
                    topic_id: committed.topic_id(),
                    has_members: self.table.groups.get(group).is_some_and(has_subscribers),
                    committed_at: TimestampMs::NONE,
                    partitions: Vec::new(),
                });
            }
            let last = all.last_mut().expect("invariant: pushed with the first partition");
            // Offsets that a mirror copied from another cluster do not count as activity, because
            // the mirror keeps rewriting them even if the group is abandoned.
            if committed.author() != Author::Copier {
                last.committed_at = last.committed_at.max(committed.commit_time);
            }
            last.partitions.push((partition, committed.offset, committed.unread()));
            *budget = budget.saturating_sub(1);
        }
    }

    /// Estimates the size of a response with all offsets of the group.
    pub(crate) fn offsets_size(&self, group: &str) -> Size {
        let offsets = self.table.offsets.store.of_group(group, None);
        offsets.map(|(_, _, committed)| Size { rows: 1, bytes: committed.metadata_bytes() }).sum()
    }

    /// The bytes of metadata that the group has committed for these partitions.
    pub(crate) fn metadata_bytes(
        &self,
        group: &str,
        topic: &str,
        partitions: &[PartitionIndex],
    ) -> usize {
        let stored = partitions
            .iter()
            .filter_map(|index| self.table.offsets.store.get(group, topic, *index));
        stored.map(StoredOffset::metadata_bytes).sum()
    }

    /// Returns one page of all offsets, without those of open transactions. Pages keep the time
    /// under the shard's lock short.
    pub(crate) fn export(&self, from: &OffsetsCursor) -> OffsetsPage {
        let mut page = OffsetsPage::default();
        let mut bytes = 0;
        let resume = from.after.as_ref().map(|(topic, partition)| (Str::from(topic), *partition));
        for (name, state) in self.table.groups.range::<Str, _>(Str::from(&from.group)..) {
            let group = name.to_string();
            if bytes >= CATALOG_PAGE_BYTES {
                page.next = Some(OffsetsCursor { group, after: None });
                break;
            }
            bytes += OFFSET_BYTES + group.len();
            if matches!(state, Group::Share(_)) {
                page.share_groups.push(group);
                continue;
            }
            let after = resume.as_ref().filter(|_| group == from.group);
            let rows = page.offsets.entry(group.clone()).or_default();
            for (topic, partition, committed) in self.table.offsets.store.of_group(name, after) {
                let topic_id = committed.topic_id();
                let offset = committed.offset;
                let topic = topic.to_string();
                let metadata = committed.metadata().to_string();
                bytes += OFFSET_BYTES + topic.len() + metadata.len();
                let after = (bytes >= CATALOG_PAGE_BYTES).then(|| (topic.clone(), partition));
                if offset.0 >= 0 {
                    rows.push(CommittedOffset { topic, topic_id, partition, offset, metadata });
                }
                if after.is_some() {
                    page.next = Some(OffsetsCursor { group, after });
                    return page;
                }
            }
        }
        page
    }
}

impl GroupTable {
    /// Handles OffsetFetch for one group.
    pub(in crate::group) fn fetch_offsets(
        &self,
        step: &Step<'_>,
        caller: &Caller,
        request: &FetchOffsets,
    ) -> Response {
        let group = &request.group;
        let is_by_id = caller.version >= BY_ID_FROM;
        let fetched = self.check_fetch(group).and_then(|()| match &group.topics {
            Some(topics) => self.offsets.fetch_listed(step, is_by_id, request, topics),
            None => self.offsets.fetch_all(step, is_by_id, request),
        });
        let (mut topics, error_code) = match fetched {
            Ok(topics) => (topics, ErrorCode::None),
            Err(error) => (Vec::new(), error),
        };
        // A client asks for lag details with this tagged field, which is Purlin's own.
        if group.unknown_tagged_fields.get(POSITION_TAG).is_some() {
            topics
                .iter_mut()
                .for_each(|topic| self.offsets.add_lag_details(step, &group.group_id, topic));
        }
        let group_id = group.group_id.clone();
        Response::OffsetFetch(OffsetFetchGroupResult {
            group_id,
            topics,
            error_code,
            ..Default::default()
        })
    }

    /// Checks the caller's member id and epoch. Only members of consumer and streams groups send
    /// them.
    fn check_fetch(&self, group: &OffsetFetchGroup) -> Result<(), ErrorCode> {
        match (self.groups.get(&group.group_id), &group.member_id) {
            (_, None) if group.member_epoch < 0 => Ok(()),
            (Some(Group::Streams(streams)), member) => {
                streams.check_epoch(member.as_deref().unwrap_or_default(), group.member_epoch)
            }
            (Some(Group::Consumer(consumer)), member) => {
                consumer.check_fetch(member.as_deref().unwrap_or_default(), group.member_epoch)
            }
            _ => Ok(()),
        }
    }
}

impl Offsets {
    /// Adds Purlin's tagged field with lag details to each partition: how many offsets were deleted
    /// before the group read them. The field's `age_ms` stays empty, because only the partition's
    /// leader knows the age of records.
    fn add_lag_details(
        &self,
        step: &Step<'_>,
        group: &str,
        topic: &mut OffsetFetchGroupTopicResult,
    ) {
        let Some(id) = step.topics.by_name(&topic.name).map(|known| known.id) else { return };
        for row in topic.partitions.iter_mut().filter(|row| row.committed_offset >= Offset::ZERO) {
            if let Some(stored) = self.store.get(group, &topic.name, row.partition_index) {
                let start = step.topics.log_start(id, row.partition_index);
                let deleted_unread = stored.unread().total(stored.offset, start);
                let detail = Detail { age_ms: None, deleted_unread };
                row.unknown_tagged_fields.push(POSITION_TAG, detail.encode().into());
            }
        }
    }

    /// Reads the group's offsets of the `requested` partitions.
    fn fetch_listed(
        &self,
        step: &Step<'_>,
        is_by_id: bool,
        request: &FetchOffsets,
        requested: &[OffsetFetchGroupTopic],
    ) -> Result<Vec<OffsetFetchGroupTopicResult>, ErrorCode> {
        let group = &request.group.group_id;
        let rows: usize = requested.iter().map(|topic| topic.partition_indexes.len()).sum();
        if rows > PARTITIONS_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        let mut budget = MetadataBudget::default();
        let mut results = Vec::with_capacity(requested.len());
        for requested in requested {
            let topic = match is_by_id {
                true => step.topics.by_id(requested.topic_id),
                false => step.topics.by_name(&requested.name),
            };
            let (name, id) = match &topic {
                Some(topic) => (&topic.name, topic.id),
                // A topic that was just deleted may still have its offsets.
                None => (&requested.name, TopicId::ZERO),
            };
            let mut partitions = Vec::with_capacity(requested.partition_indexes.len());
            for partition in &requested.partition_indexes {
                if is_by_id && topic.is_none() {
                    partitions.push(no_offset(*partition, unknown_topic_error(is_by_id)));
                    continue;
                }
                if request.require_stable && self.pending.has(group, name, *partition) {
                    partitions.push(no_offset(*partition, ErrorCode::UnstableOffsetCommit));
                    continue;
                }
                let committed = self.store.get(group, name, *partition);
                partitions.push(
                    match committed.filter(|commit| may_be_same_topic(commit.topic_id(), id)) {
                        Some(committed) => budget.charge_and_build_row(*partition, committed)?,
                        None => no_offset(*partition, ErrorCode::None),
                    },
                );
            }
            results.push(OffsetFetchGroupTopicResult {
                name: requested.name.clone(),
                topic_id: requested.topic_id,
                partitions,
                ..Default::default()
            });
        }
        Ok(results)
    }

    /// Reads all offsets of the group, for a request that lists no topics.
    fn fetch_all(
        &self,
        step: &Step<'_>,
        is_by_id: bool,
        request: &FetchOffsets,
    ) -> Result<Vec<OffsetFetchGroupTopicResult>, ErrorCode> {
        let group = &request.group.group_id;
        let mut budget = MetadataBudget::default();
        let mut results: Vec<OffsetFetchGroupTopicResult> = Vec::new();
        let mut last: Option<&Str> = None;
        for (name, partition, committed) in self.store.of_group(group, None) {
            if last != Some(name) {
                last = Some(name);
                let topic_id = step.topics.by_name(name).map_or(TopicId::ZERO, |topic| topic.id);
                let name = name.clone();
                results.push(OffsetFetchGroupTopicResult { name, topic_id, ..Default::default() });
            }
            let topic = results.last_mut().expect("invariant: pushed with the first partition");
            if request.require_stable && self.pending.has(group, name, partition) {
                topic.partitions.push(no_offset(partition, ErrorCode::UnstableOffsetCommit));
            } else if may_be_same_topic(committed.topic_id(), topic.topic_id) {
                topic.partitions.push(budget.charge_and_build_row(partition, committed)?);
            }
        }
        // A response by topic id cannot name a topic that has been deleted, because its id is no
        // longer known.
        let is_identifiable =
            |topic: &OffsetFetchGroupTopicResult| !is_by_id || !topic.topic_id.is_zero();
        results.retain(|topic| is_identifiable(topic) && !topic.partitions.is_empty());
        Ok(results)
    }
}

/// The bytes of commit metadata that a response may still hold.
struct MetadataBudget(usize);

impl Default for MetadataBudget {
    fn default() -> Self {
        Self(RESPONSE_METADATA_BYTES_MAX)
    }
}

impl MetadataBudget {
    /// Builds one partition's result, and deducts its metadata from the budget.
    fn charge_and_build_row(
        &mut self,
        partition_index: PartitionIndex,
        committed: &StoredOffset,
    ) -> Result<OffsetFetchPartitionResult, ErrorCode> {
        let metadata = committed.metadata();
        self.0 = self.0.checked_sub(metadata.len()).ok_or(ErrorCode::InvalidRequest)?;
        Ok(OffsetFetchPartitionResult {
            partition_index,
            committed_offset: committed.offset,
            committed_leader_epoch: committed.leader_epoch,
            metadata: Some(metadata),
            ..Default::default()
        })
    }
}

fn no_offset(partition_index: PartitionIndex, error_code: ErrorCode) -> OffsetFetchPartitionResult {
    OffsetFetchPartitionResult {
        partition_index,
        committed_offset: Offset::NONE,
        metadata: Some(Str::EMPTY),
        error_code,
        ..Default::default()
    }
}
