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
use super::{OffsetKey, Offsets, unknown_topic_error};
use crate::group::api::{Caller, FetchOffsets, Response};
use crate::group::step::Step;
use crate::group::table::{Group, GroupTable};
use crate::group::timers::Timers;
use crate::group::{GroupConfig, Groups, Size};
use purlin_admin_api::lag::{Detail, Origin};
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
    /// Whether the group has committed in any topic. Some consumers never do.
    pub has_commits: bool,
    /// The time of the latest commit, not counting offsets that a mirror copied.
    pub committed_at: TimestampMs,
    /// The partitions with a commit, and then those that the group reads without one.
    pub partitions: Vec<PartitionOffset>,
    /// Whether the group also reads a partition that has neither a commit nor a known origin.
    pub has_unknown_origin: bool,
}

/// A group's place in one partition.
#[derive(Debug, Clone, Copy)]
pub struct PartitionOffset {
    pub index: PartitionIndex,
    /// The committed offset or, without one, the first offset that the group has to read.
    pub offset: Offset,
    /// How many offsets were deleted before the group read them.
    pub unread: UnreadCount,
    /// Where the group began, if the partition has no commit.
    pub origin: Option<Origin>,
}

impl Groups {
    /// Appends the offsets of whole topics to `all`, until `budget` (in partitions) is used up.
    pub(crate) fn list_offsets(&self, all: &mut Vec<TopicOffsets>, budget: &mut usize) {
        let first = all.len();
        for (group, topic, index, committed) in self.table.offsets.store.rows() {
            if committed.offset < Offset::ZERO {
                continue;
            }
            if all.last().is_none_or(|last| (&last.group, &last.topic) != (group, topic)) {
                if *budget == 0 {
                    break;
                }
                all.push(self.table.topic_without_offsets(group, topic, committed.topic_id()));
            }
            let last = all.last_mut().expect("invariant: pushed with the first partition");
            // Offsets that a mirror copied from another cluster do not count as activity, because
            // the mirror keeps rewriting them even if the group is abandoned.
            if committed.author() != Author::Copier {
                last.committed_at = last.committed_at.max(committed.commit_time);
            }
            let offset = committed.offset;
            let unread = committed.unread();
            last.partitions.push(PartitionOffset { index, offset, unread, origin: None });
            *budget = budget.saturating_sub(1);
        }
        let listed = all.len();
        for topic in self.table.uncommitted_topics(None) {
            let found = all[first..listed].binary_search_by(|offsets| {
                (&offsets.group, &offsets.topic).cmp(&(topic.group, topic.name))
            });
            let offsets = match found {
                Ok(at) => &mut all[first + at],
                // The topic's commits may have been left out, and a part would pass for the whole.
                Err(_) if *budget == 0 => continue,
                Err(_) => {
                    all.push(self.table.topic_without_offsets(topic.group, topic.name, topic.id));
                    all.last_mut().expect("invariant: just pushed")
                }
            };
            *budget = budget.saturating_sub(topic.partitions.len());
            for (index, origin) in topic.partitions {
                match origin {
                    Some(Origin { from: offset, .. }) => {
                        let unread = UnreadCount::NONE;
                        offsets.partitions.push(PartitionOffset { index, offset, unread, origin });
                    }
                    None => offsets.has_unknown_origin = true,
                }
            }
        }
    }

    /// Estimates the size of a response with all offsets of the group.
    pub(crate) fn offsets_size(&self, group: &str) -> Size {
        let offsets = self.table.offsets.store.of_group(group, None);
        let sizes =
            offsets.map(|(_, _, committed)| Size { rows: 1, bytes: committed.metadata_bytes() });
        let uncommitted = Size { rows: self.table.activity.uncommitted_count(group), bytes: 0 };
        sizes.chain([uncommitted]).sum()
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
    fn topic_without_offsets(&self, group: &Str, topic: &Str, topic_id: TopicId) -> TopicOffsets {
        let has_subscribers =
            |state: &Group| !state.is_empty_and_convertible() && state.is_subscribed(topic);
        TopicOffsets {
            group: group.clone(),
            topic: topic.clone(),
            topic_id,
            has_members: self.groups.get(group).is_some_and(has_subscribers),
            has_commits: self.offsets.has_any(group),
            committed_at: TimestampMs::NONE,
            partitions: Vec::new(),
            has_unknown_origin: false,
        }
    }

    /// Handles OffsetFetch for one group.
    pub(in crate::group) fn fetch_offsets(
        &self,
        step: &Step<'_>,
        caller: &Caller,
        request: &FetchOffsets,
        timers: &Timers,
        config: &GroupConfig,
    ) -> Response {
        let group = &request.group;
        let is_by_id = caller.version >= BY_ID_FROM;
        let fetched = self.check_fetch(group).and_then(|()| match &group.topics {
            Some(topics) => self.offsets.fetch_listed(step, is_by_id, request, topics),
            None => self.offsets.fetch_all(step, is_by_id, request),
        });
        let (topics, error_code) = match fetched {
            Ok(topics) => (topics, ErrorCode::None),
            Err(error) => (Vec::new(), error),
        };
        let name = &group.group_id;
        let group_id = name.clone();
        let mut result =
            OffsetFetchGroupResult { group_id, topics, error_code, ..Default::default() };
        // A client asks for lag details with this tagged field, which is Purlin's own.
        if group.unknown_tagged_fields.get(POSITION_TAG).is_some() && error_code.is_ok() {
            result.topics.iter_mut().for_each(|topic| self.add_lag_details(step, name, topic));
            if group.topics.is_none() {
                self.add_uncommitted_rows(step, name, &mut result.topics);
                let activity = self.activity_of(step, name, timers, config);
                result.unknown_tagged_fields.push(POSITION_TAG, activity.encode().into());
            }
        }
        Response::OffsetFetch(result)
    }

    /// Adds Purlin's tagged field with lag details to each partition with a commit. The field's
    /// `age_ms` stays empty, because only the partition's leader knows the age of records.
    fn add_lag_details(
        &self,
        step: &Step<'_>,
        group: &Str,
        topic: &mut OffsetFetchGroupTopicResult,
    ) {
        let Some(id) = step.topics.by_name(&topic.name).map(|known| known.id) else { return };
        for row in topic.partitions.iter_mut().filter(|row| row.committed_offset >= Offset::ZERO) {
            let partition = row.partition_index;
            if let Some(stored) = self.offsets.store.get(group, &topic.name, partition) {
                let key = OffsetKey { group: group.clone(), topic: topic.name.clone(), partition };
                let mut detail = self.detail(step, &key, id, stored.offset, stored.unread());
                let commit_age_ms = step.now.time.since(stored.commit_time).0.max(0);
                detail.commit_age_ms = detail.wait.map(|_| commit_age_ms);
                row.unknown_tagged_fields.push(POSITION_TAG, detail.encode().into());
            }
        }
    }

    /// Adds a row with lag details for each partition that the group reads without a commit.
    fn add_uncommitted_rows(
        &self,
        step: &Step<'_>,
        group: &Str,
        results: &mut Vec<OffsetFetchGroupTopicResult>,
    ) {
        // The results of the commits are ordered by name.
        let committed_count = results.len();
        for (name, (topic_id, origins)) in self.uncommitted_partitions(step.topics, group) {
            let found = results[..committed_count].binary_search_by(|topic| topic.name.cmp(&name));
            let at = found.unwrap_or_else(|_| {
                let name = name.clone();
                results.push(OffsetFetchGroupTopicResult { name, topic_id, ..Default::default() });
                results.len() - 1
            });
            let rows = &mut results[at].partitions;
            // A client may have committed a negative offset, which stands for none.
            rows.retain(|row| !origins.contains_key(&row.partition_index));
            for (partition, origin) in origins {
                let key = OffsetKey { group: group.clone(), topic: name.clone(), partition };
                let detail = origin.map_or_else(Detail::default, |known| Detail {
                    origin,
                    ..self.detail(step, &key, topic_id, known.from, UnreadCount::NONE)
                });
                let mut row = no_offset(partition, ErrorCode::None);
                row.unknown_tagged_fields.push(POSITION_TAG, detail.encode().into());
                rows.push(row);
            }
        }
    }

    /// The lag details of a group that stands at `offset`.
    fn detail(
        &self,
        step: &Step<'_>,
        key: &OffsetKey,
        topic_id: TopicId,
        offset: Offset,
        unread: UnreadCount,
    ) -> Detail {
        let wait = self.activity.wait(step.now, key, topic_id, offset);
        Detail {
            deleted_unread: unread.total(offset, step.topics.log_start(topic_id, key.partition)),
            wait,
            pending_producer: wait.and(self.offsets.pending.producer(key)).map(|id| id.0),
            ..Detail::default()
        }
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
