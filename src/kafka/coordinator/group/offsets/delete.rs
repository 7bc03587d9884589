//! Deletes committed offsets, for an OffsetDelete request or because their group is deleted.
//!
//! A *step* is one operation of the coordinator, whose records are appended together. An offset is
//! *pending* while the transaction that commits it is open.

use super::{OffsetKey, Offsets, unknown_topic_error};
use crate::group::api::{Response, unknown_group_error};
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::table::{Group, GroupTable};
use crate::limits::GROUP_COMMIT_BYTES_MAX;
use purlin_base::protocol::messages::offset_delete::{
    OffsetDeletePartition, OffsetDeletePartitionResult, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetDeleteTopic, OffsetDeleteTopicResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionIndex;

/// The most bytes of an offset's tombstone, apart from its group and topic names.
const RECORD_BYTES: usize = 32;

impl GroupTable {
    /// Handles OffsetDelete.
    pub(in crate::group) fn delete_offsets(
        &mut self,
        step: &mut Step<'_>,
        request: &OffsetDeleteRequest,
    ) -> Response {
        if let Err(error_code) = self.check_delete(request) {
            let response = OffsetDeleteResponse { error_code, ..Default::default() };
            return Response::OffsetDelete(response);
        }
        let result = |topic: &OffsetDeleteTopic| {
            let known = step.topics.by_name(&topic.name);
            let error_code = if self.is_subscribed(&request.group_id, &topic.name) {
                ErrorCode::GroupSubscribedToTopic
            } else {
                ErrorCode::None
            };
            let mut row = |row: &OffsetDeletePartition| {
                let partition_index = row.partition_index;
                let exists = known.as_ref().is_some_and(|known| known.has(partition_index));
                let error_code = if exists { error_code } else { unknown_topic_error(false) };
                if error_code == ErrorCode::None {
                    self.delete_offset(step, &request.group_id, &topic.name, partition_index);
                }
                OffsetDeletePartitionResult { partition_index, error_code, ..Default::default() }
            };
            let partitions = topic.partitions.iter().map(&mut row).collect();
            OffsetDeleteTopicResult { name: topic.name.clone(), partitions, ..Default::default() }
        };
        let topics = request.topics.iter().map(result).collect();
        Response::OffsetDelete(OffsetDeleteResponse { topics, ..Default::default() })
    }

    fn check_delete(&self, request: &OffsetDeleteRequest) -> Result<(), ErrorCode> {
        let group = &request.group_id;
        let bytes = |topic: &OffsetDeleteTopic| {
            (RECORD_BYTES + group.len() + topic.name.len()) * topic.partitions.len()
        };
        if request.topics.iter().map(bytes).sum::<usize>() > GROUP_COMMIT_BYTES_MAX {
            return Err(ErrorCode::InvalidRequest);
        }
        match self.groups.get(group) {
            // A group with an empty name may commit offsets, but not delete them.
            _ if group.is_empty() => Err(unknown_group_error(group)),
            Some(Group::Classic(classic)) => classic.check_delete_offsets(),
            Some(Group::Consumer(_) | Group::Streams(_)) => Ok(()),
            Some(Group::Share(_)) | None => Err(unknown_group_error(group)),
        }
    }

    /// Whether members of a group read a topic.
    pub(super) fn is_subscribed(&self, group: &Str, topic: &str) -> bool {
        self.groups.get(group).is_some_and(|group| group.is_subscribed(topic))
    }

    /// Writes tombstones for a deleted group's offsets. Returns false if offsets remain, because
    /// the step has reached its limit on the bytes that it may write.
    pub(in crate::group) fn delete_group_offsets(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
    ) -> bool {
        while !step.is_full() {
            let Some((topic, partition)) = self.offsets.first_offset(group) else { return true };
            self.delete_offset(step, group, &topic, partition);
        }
        self.offsets.first_offset(group).is_none()
    }

    /// Writes a tombstone for one offset, if it is committed, or pending in an open transaction.
    pub(super) fn delete_offset(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        topic: &Str,
        partition: PartitionIndex,
    ) {
        if self.offsets.store.get(group, topic, partition).is_some()
            || self.offsets.pending.has(group, topic, partition)
        {
            let key = OffsetKey { group: group.clone(), topic: topic.clone(), partition };
            self.write(step, &Record::Offset { key, value: None });
        }
    }
}

impl Offsets {
    /// A partition for which the group has a committed or pending offset.
    pub(super) fn first_offset(&self, group: &Str) -> Option<(Str, PartitionIndex)> {
        let committed = self.store.of_group(group, None).next();
        let committed = committed.map(|(topic, partition, _)| (topic.clone(), partition));
        committed.or_else(|| self.pending.first_of(group))
    }
}
