//! Handles OffsetCommit and TxnOffsetCommit: checks the sender against its group, and writes a
//! record for each partition's offset.
//!
//! A `Step` collects the records that are appended to the offsets topic together. A *source member*
//! joined its group in a cluster that this one mirrored, and has since been switched to this
//! cluster.

use super::copied::capped_source_offset;
use super::recreated::Committer;
use super::store::{Author, OFFSET_BYTES, may_be_same_topic};
use super::unread::UnreadCount;
use super::{OffsetKey, OffsetValue, unknown_topic_error};
use crate::group::Groups;
use crate::group::activity::SAVED_BYTES_MAX;
use crate::group::api::Response;
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::table::Group;
use crate::limits::{GROUP_COMMIT_BYTES_MAX, GROUP_OFFSETS_BYTES_MAX, GROUPS_PER_SHARD_MAX};
use crate::machine::Topic;
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitPartitionResult, OffsetCommitRequest, OffsetCommitResponse,
    OffsetCommitTopic, OffsetCommitTopicResult,
};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, ProducerId, TimestampMs};

/// The first version whose topics are named by id.
const TOPIC_ID_VERSION_MIN: i16 = 10;

/// The first version that reports a group that does not exist.
const GROUP_NOT_FOUND_VERSION_MIN: i16 = 9;

/// The first version of TxnOffsetCommit with topic ids and the error codes of KIP-848.
const TXN_TOPIC_ID_VERSION_MIN: i16 = 6;

impl Groups {
    /// Handles OffsetCommit or, for a transaction, TxnOffsetCommit.
    pub(in crate::group) fn commit_offsets(
        &mut self,
        step: &mut Step<'_>,
        version: i16,
        transaction: Option<ProducerId>,
        request: OffsetCommitRequest,
    ) -> Response {
        let by_id = version
            >= if transaction.is_some() { TXN_TOPIC_ID_VERSION_MIN } else { TOPIC_ID_VERSION_MIN };
        let topics: Vec<Option<Topic>> = request
            .topics
            .iter()
            .map(|topic| match by_id {
                true => step.topics.by_id(topic.topic_id),
                false => step.topics.by_name(&topic.name),
            })
            .collect();
        let bytes = record_bytes(&request, &topics);
        let has_room_for_origins = bytes + topics.len() * SAVED_BYTES_MAX <= GROUP_COMMIT_BYTES_MAX;
        // An unknown topic gets its own error, which takes precedence over the group's.
        let group_error = match topics.iter().any(Option::is_some) {
            true if bytes > GROUP_COMMIT_BYTES_MAX => Some(ErrorCode::InvalidCommitOffsetSize),
            true if transaction.is_some() => {
                self.check_txn_commit(version, &request, &topics).err()
            }
            true => self.check_commit(step, version, &request, &topics).err(),
            false => None,
        };
        let expire_time = match request.retention_time_ms {
            -1 => TimestampMs::NONE,
            retention_ms => TimestampMs(step.now.time.0.saturating_add(retention_ms)),
        };
        // A group is *handed over* while it has no members here and still accepts the commits of
        // source members.
        let is_from_source_member = group_error == Some(ErrorCode::UnknownMemberId)
            && transaction.is_none()
            && request.generation_id_or_member_epoch > 0
            && self.is_in_handover(step, &request.group_id);
        let committer =
            match (request.generation_id_or_member_epoch, self.table.groups.get(&request.group_id))
            {
                _ if transaction.is_some() => Committer::Transaction,
                (..0, _) => Committer::NonMember,
                (_, Some(Group::Consumer(_) | Group::Streams(_))) => Committer::Member,
                (generation, _) => Committer::ClassicMember { generation },
            };
        let group = request.group_id.detach();
        let commit = Commit {
            group,
            expire_time,
            transaction,
            committer,
            is_from_source_member,
            is_reset: request.unknown_tagged_fields.get(POSITION_TAG).is_some(),
            is_by_non_member: self
                .table
                .groups
                .get(&request.group_id)
                .is_none_or(Group::is_empty_and_convertible),
        };
        let result = |(requested, topic): (&OffsetCommitTopic, &Option<Topic>)| {
            let mut row = |(at, row): (usize, &OffsetCommitPartition)| {
                let saves_origins = at == 0 && has_room_for_origins;
                let error_code = match (topic, group_error) {
                    (None, _) => unknown_topic_error(by_id),
                    (Some(topic), _) if !topic.has(row.partition_index) => {
                        ErrorCode::UnknownTopicOrPartition
                    }
                    (Some(topic), _)
                        if is_from_source_member
                            && self.table.offsets.accepts_source_commit(
                                step.topics,
                                &commit.group,
                                topic,
                                row,
                            ) =>
                    {
                        self.commit_offset(step, &commit, topic, row, saves_origins)
                    }
                    (_, Some(error)) => error,
                    (Some(topic), None) => {
                        self.commit_offset(step, &commit, topic, row, saves_origins)
                    }
                };
                let partition_index = row.partition_index;
                OffsetCommitPartitionResult { partition_index, error_code, ..Default::default() }
            };
            OffsetCommitTopicResult {
                name: requested.name.clone(),
                topic_id: requested.topic_id,
                partitions: requested.partitions.iter().enumerate().map(&mut row).collect(),
                ..Default::default()
            }
        };
        let topics = request.topics.iter().zip(&topics).map(result).collect();
        Response::OffsetCommit(OffsetCommitResponse { topics, ..Default::default() })
    }

    /// Checks that the caller may commit to this group. In a classic group, this also refreshes the
    /// member's session. In a consumer or streams group, it notes which offsets the commit moves
    /// back, so that delayed commits of older epochs cannot undo that. A `claim` lists the
    /// partitions that the commit names, and which of their offsets it moves back.
    fn check_commit(
        &mut self,
        step: &mut Step<'_>,
        version: i16,
        request: &OffsetCommitRequest,
        topics: &[Option<Topic>],
    ) -> Result<(), ErrorCode> {
        let OffsetCommitRequest { member_id, generation_id_or_member_epoch: epoch, .. } = request;
        let instance = request.group_instance_id.as_deref();
        let has_capacity = self.table.groups.len() < GROUPS_PER_SHARD_MAX;
        match self.table.groups.get_mut(&request.group_id) {
            Some(Group::Classic(group)) => {
                group.check_commit(member_id, instance, *epoch)?;
                // A commit also counts as a heartbeat.
                self.classic().refresh_classic_session(step, &request.group_id, member_id);
                Ok(())
            }
            Some(Group::Consumer(group)) => {
                let claim = self.table.offsets.claim(request, topics, false);
                group.check_commit_version(version, member_id)?;
                group.check_commit(member_id, &claim)?;
                self.consumer().record_consumer_rewinds(step, &request.group_id, member_id, &claim);
                Ok(())
            }
            Some(Group::Streams(group)) => {
                let claim = self.table.offsets.claim(request, topics, false);
                match group.check_commit(member_id, &claim) {
                    Ok(()) | Err(ErrorCode::StaleMemberEpoch)
                        if version < GROUP_NOT_FOUND_VERSION_MIN && !group.is_empty() =>
                    {
                        return Err(ErrorCode::UnsupportedVersion);
                    }
                    checked => checked?,
                }
                self.streams().record_streams_rewinds(step, &request.group_id, member_id, &claim);
                Ok(())
            }
            Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
            // The commit of a consumer that assigns its own partitions creates the group.
            None if *epoch < 0 && has_capacity => Ok(()),
            None if *epoch < 0 => Err(ErrorCode::InvalidCommitOffsetSize),
            None if version >= GROUP_NOT_FOUND_VERSION_MIN => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// Fences a former owner of the partitions (KIP-447). A request that names no member is not
    /// checked, because older producers cannot name one.
    fn check_txn_commit(
        &mut self,
        version: i16,
        request: &OffsetCommitRequest,
        topics: &[Option<Topic>],
    ) -> Result<(), ErrorCode> {
        let member = &request.member_id;
        let epoch = request.generation_id_or_member_epoch;
        let instance = request.group_instance_id.as_deref();
        let is_anonymous = epoch < 0 && member.is_empty() && instance.is_none();
        let has_capacity = self.table.groups.len() < GROUPS_PER_SHARD_MAX;
        let claim = || self.table.offsets.claim(request, topics, true);
        let checked = match self.table.groups.get_mut(&request.group_id) {
            Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
            Some(_) if is_anonymous => Ok(()),
            Some(Group::Streams(group)) => group.check_commit(member, &claim()),
            Some(Group::Classic(group)) => group.check_commit(member, instance, epoch),
            Some(Group::Consumer(group)) => group.check_commit(member, &claim()),
            None if epoch < 0 && has_capacity => Ok(()),
            None if epoch < 0 => Err(ErrorCode::InvalidCommitOffsetSize),
            None => Err(ErrorCode::GroupIdNotFound),
        };
        match checked {
            // The commit is accepted during a rebalance, because the member and its generation are
            // valid, and a producer could not react to the error by rejoining.
            Err(ErrorCode::RebalanceInProgress) => Ok(()),
            Err(ErrorCode::StaleMemberEpoch | ErrorCode::GroupIdNotFound)
                if version < TXN_TOPIC_ID_VERSION_MIN =>
            {
                Err(ErrorCode::IllegalGeneration)
            }
            other => other,
        }
    }

    /// Writes the offset of one partition, and returns that partition's error code. With
    /// `saves_origins`, the record also tells where the group began in the topic's partitions that
    /// have no commit.
    fn commit_offset(
        &mut self,
        step: &mut Step<'_>,
        commit: &Commit,
        topic: &Topic,
        row: &OffsetCommitPartition,
        saves_origins: bool,
    ) -> ErrorCode {
        let metadata = row.committed_metadata.clone().unwrap_or_default();
        if metadata.len() > self.config.offset_metadata_bytes_max {
            return ErrorCode::OffsetMetadataTooLarge;
        }
        let group = commit.group.clone();
        let partition = row.partition_index;
        let key = OffsetKey { group, topic: topic.name.clone(), partition };
        let store = &self.table.offsets.store;
        let is_full = store.bytes() + OFFSET_BYTES + metadata.len() > GROUP_OFFSETS_BYTES_MAX;
        if commit.transaction.is_some()
            && self.table.offsets.pending.bytes() > GROUP_OFFSETS_BYTES_MAX
        {
            return ErrorCode::InvalidCommitOffsetSize;
        }
        // A stored offset may still be replaced, as long as its metadata does not grow.
        if is_full {
            let known = store.get(&key.group, &key.topic, partition);
            if known.is_none_or(|known| known.metadata().len() < metadata.len()) {
                return ErrorCode::InvalidCommitOffsetSize;
            }
        }
        let mut value = OffsetValue {
            offset: row.committed_offset,
            leader_epoch: row.committed_leader_epoch,
            metadata,
            commit_time: step.now.time,
            expire_time: commit.expire_time,
            topic_id: topic.id,
            ..Default::default()
        };
        if commit.is_from_source_member {
            Author::SourceMember.tag_record(&mut value);
            value.offset = capped_source_offset(step.topics, topic, row);
        }
        if value.leader_epoch.is_known() && value.leader_epoch < step.topics.first_epoch(topic.id) {
            if self.table.offsets.is_for_deleted_topic(step, commit.committer, &key, &value) {
                if commit.transaction.is_none() {
                    self.table.store_zero_offset(step, key, topic.id);
                }
                return commit.committer.refusal();
            }
            // The leader epoch is dropped, because it predates the topic's first epoch. A consumer
            // that fetched it with the offset would conclude that the whole log was truncated.
            value.leader_epoch = LeaderEpoch::NONE;
        }
        if let Some(old) = self.table.offsets.store.get(&key.group, &key.topic, partition)
            && may_be_same_topic(old.topic_id(), topic.id)
        {
            // Each committed offset is stored with a count of the offsets that were deleted before
            // the group read them. The new value inherits the old count, plus any gap between the
            // old offset and the log start.
            old.unread().accumulate(
                old.offset,
                step.topics.log_start(topic.id, partition),
                &mut value,
            );
            if commit.is_by_non_member && !commit.is_reset && value.offset >= old.offset {
                let previous = old.commit_time;
                self.table.note_commit_of_non_member(step.now, &key.group, previous);
            }
        } else if let Some(from) = self.table.activity.note_first_commit(
            &key,
            topic.id,
            (!commit.is_by_non_member).then_some(value.offset),
        ) {
            // What was deleted while the partition had no commit stays counted.
            let start = step.topics.log_start(topic.id, partition);
            UnreadCount::NONE.accumulate(from, start, &mut value);
        }
        if saves_origins {
            self.table.activity.save_origins(&key, &mut value);
        }
        // The offset was lowered above if the member had read further in the source cluster than
        // the mirror had copied (the fork). The lower offset is stored, and the member gets
        // UNKNOWN_MEMBER_ID, so that it rejoins and resumes from there.
        let is_beyond_fork = value.offset != row.committed_offset;
        let record = Record::Offset { key: key.clone(), value: Some(value.clone()) };
        match commit.transaction {
            Some(producer_id) => {
                step.record(record.encode());
                self.replay_pending_offset(producer_id, key, value);
            }
            None => self.table.write(step, &record),
        }
        if is_beyond_fork { ErrorCode::UnknownMemberId } else { ErrorCode::None }
    }
}

/// What all offsets of a request have in common.
struct Commit {
    group: Str,
    /// Whether the sender is a member of the group, a non-member or a transaction.
    committer: Committer,
    expire_time: TimestampMs,
    transaction: Option<ProducerId>,
    /// Whether the sender is unknown here because it joined the group in the cluster that this one
    /// mirrored (the source), and has since been switched to this cluster.
    is_from_source_member: bool,
    /// Whether the group has no members, so that the sender is a tool or a consumer that assigns
    /// its own partitions. Unlike `committer`, this also covers transactions.
    is_by_non_member: bool,
    /// Whether one of Purlin's tools has marked the request as an operator's reset.
    is_reset: bool,
}

/// An upper bound of the bytes of a request's records. Each record repeats the group and topic
/// names, so they can be much larger than the request.
fn record_bytes(request: &OffsetCommitRequest, topics: &[Option<Topic>]) -> usize {
    const RECORD_BYTES: usize = 96;
    let row_bytes = |(requested, topic): (&OffsetCommitTopic, &Option<Topic>)| {
        let name = topic.as_ref().map_or(0, |topic| topic.name.len());
        let metadata = |row: &OffsetCommitPartition| {
            row.committed_metadata.as_ref().map_or(0, |text| text.len())
        };
        let names = RECORD_BYTES + request.group_id.len() + name;
        requested.partitions.iter().map(|row| names + metadata(row)).sum::<usize>()
    };
    request.topics.iter().zip(topics).map(row_bytes).sum()
}
