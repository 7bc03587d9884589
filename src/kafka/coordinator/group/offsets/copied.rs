//! Stores the committed offsets that a mirror copies from another cluster (the source). Except in
//! `CopyMode::Override`, they never replace offsets that a client committed here.
//!
//! A topic is cut over once it has been promoted or failed over, and so is no longer mirrored. An
//! offset's *author* is who wrote it: the mirror, a local client, or a member that joined its group
//! at the source.

use super::super::record::{OffsetKey, OffsetValue, Record};
use super::super::step::Step;
use super::super::{Effects, Groups, Now, Topics};
use super::store::Author;
use crate::group::handover::{Origin, RESUMABLE_AGE_MS_MAX};
use crate::group::table::Group;
use crate::limits::{GROUP_OFFSETS_BYTES_MAX, GROUPS_PER_SHARD_MAX};
use crate::machine::Topic;
use purlin_admin_api::positions::CommittedOffset;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::offset_commit::OffsetCommitPartition;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Which of a group's offsets a mirror may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyMode {
    /// Writes all offsets, even in a topic that the group reads or has committed in here.
    Override,
    /// Writes only in topics that the group neither reads nor has committed in here.
    Follow,
    /// As `Follow`, but adds no missing offset, because it may have been deleted here on purpose.
    Refresh,
}

/// The protocol of a group that commits offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupType {
    Classic,
    Consumer,
    Streams,
}

/// The offset to store when a member that joined at the source commits here. It is capped at the
/// fork, which is where mirroring of the partition ended. Later offsets hold different records in
/// the two clusters.
pub(super) fn capped_source_offset(
    topics: &dyn Topics,
    topic: &Topic,
    row: &OffsetCommitPartition,
) -> Offset {
    let fork = topics.fork(topic.id, row.partition_index, row.committed_leader_epoch);
    fork.map_or(row.committed_offset, |fork| fork.min(row.committed_offset))
}

impl super::Offsets {
    /// Returns the partitions in which nobody has committed since the cut-over. The group's offset
    /// there is still the one that the mirror copied.
    pub(in crate::group) fn unclaimed(
        &self,
        topics: &dyn Topics,
        group: &Str,
    ) -> BTreeSet<PartitionId> {
        self.store
            .of_group(group, None)
            .filter(|(_, _, commit)| {
                commit.author() == Author::Copier && topics.is_cut_over(commit.topic_id())
            })
            .map(|(_, index, commit)| PartitionId::new(commit.topic_id(), index))
            .collect_tree()
    }

    /// Classifies where the group's offsets came from. The result decides whether there may be a
    /// handover, in which members that joined at the source finish their work here.
    pub(in crate::group) fn origin(&self, step: &Step<'_>, group: &Str) -> Origin {
        let origins =
            self.store.of_group(group, None).map(|(_, _, commit)| match commit.author() {
                Author::Client => Origin::Local,
                _ if !step.topics.is_cut_over(commit.topic_id()) => Origin::Local,
                Author::SourceMember
                    if step.now.time.since(commit.commit_time).0.saturating_abs()
                        < RESUMABLE_AGE_MS_MAX =>
                {
                    Origin::Handover
                }
                Author::Copier | Author::SourceMember => Origin::CutOver,
            });
        origins.max().unwrap_or(Origin::Local)
    }

    /// Whether a member that joined at the source may commit this partition's offset. The topic
    /// must be cut over, and the commit must neither replace a local client's offset nor move the
    /// offset back.
    pub(super) fn accepts_source_commit(
        &self,
        topics: &dyn Topics,
        group: &Str,
        topic: &Topic,
        row: &OffsetCommitPartition,
    ) -> bool {
        topics.is_cut_over(topic.id)
            && self.store.get(group, &topic.name, row.partition_index).is_none_or(|commit| {
                commit.author() != Author::Client
                    && commit.offset <= capped_source_offset(topics, topic, row)
            })
    }
}

impl Groups {
    /// Writes those of the source's offsets for `group` that `mode` allows. `group_type` is the
    /// group's type at the source, if known.
    pub(crate) fn copy_offsets(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        group: &Str,
        offsets: Vec<CommittedOffset>,
        mode: CopyMode,
        group_type: Option<GroupType>,
    ) -> (Effects, ErrorCode) {
        let overrides = mode == CopyMode::Override;
        let mut step = Step::new(now, topics);
        let store = &self.table.offsets.store;
        let code = match self.table.groups.get(group) {
            Some(Group::Share(_)) => ErrorCode::InconsistentGroupProtocol,
            _ if mode != CopyMode::Follow => ErrorCode::None,
            None if self.table.groups.len() >= GROUPS_PER_SHARD_MAX => {
                ErrorCode::InvalidCommitOffsetSize
            }
            _ if store.bytes() >= GROUP_OFFSETS_BYTES_MAX => ErrorCode::InvalidCommitOffsetSize,
            _ => ErrorCode::None,
        };
        let is_idle =
            overrides || self.table.groups.get(group).is_some_and(Group::is_empty_and_convertible);
        let locally_committed_topics: BTreeSet<_> = store
            .of_group(group, None)
            .filter(|entry| !overrides && entry.2.author() != Author::Copier)
            .map(|entry| entry.2.topic_id())
            .collect_tree();
        for CommittedOffset { topic, topic_id, partition, offset, metadata } in offsets {
            let stored = self.table.offsets.store.get(group, &topic, partition);
            // An unchanged offset is rewritten after an eighth of the retention, so that it does
            // not expire while the source keeps it.
            let is_current = stored.is_some_and(|commit| {
                commit.author() == Author::Copier
                    && (commit.offset, commit.topic_id()) == (offset, topic_id)
                    && *commit.metadata() == metadata
                    && now.time.since(commit.commit_time).0 < self.config.offsets_retention_ms / 8
            });
            if code.is_err()
                || is_current
                || (mode == CopyMode::Refresh && stored.is_none())
                || locally_committed_topics.contains(&topic_id)
                || (!is_idle && self.table.is_subscribed(group, &topic))
                || topics.by_id(topic_id).is_none()
            {
                continue;
            }
            let mut value = OffsetValue {
                offset,
                metadata: metadata.into(),
                commit_time: now.time,
                topic_id,
                ..Default::default()
            };
            Author::Copier.tag_record(&mut value);
            let key = OffsetKey { group: group.clone(), topic: topic.into(), partition };
            self.table.write(&mut step, &Record::Offset { key, value: Some(value) });
        }
        if let Some(group_type) = group_type.filter(|_| locally_committed_topics.is_empty()) {
            self.set_group_type(&mut step, group, group_type);
        }
        (step.into_effects(), code)
    }

    /// Gives a group without members the type that it has at the source, so that tools for that
    /// type of group find it.
    fn set_group_type(&mut self, step: &mut Step<'_>, name: &Str, wanted: GroupType) {
        let current_type =
            match self.table.groups.get(name).filter(|group| group.is_empty_and_convertible()) {
                Some(Group::Classic(_)) => GroupType::Classic,
                Some(Group::Consumer(_)) => GroupType::Consumer,
                Some(Group::Streams(_)) => GroupType::Streams,
                Some(Group::Share(_)) | None => return,
            };
        if current_type == wanted || !self.table.offsets.has_any(name) {
            return;
        }
        self.write_group_tombstones(step, name);
        match wanted {
            GroupType::Classic => {}
            GroupType::Consumer => {
                let value = Some(Default::default());
                self.table.write(step, &Record::ConsumerGroup { group: name.clone(), value });
            }
            GroupType::Streams => self.streams().add_empty_streams_group(step, name),
        }
    }
}
