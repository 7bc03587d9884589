//! Handles stale offset commits. After a topic was deleted and created again, a consumer may still
//! commit its position in the deleted topic.
//!
//! Such a commit is refused, since the group would skip records of the new topic. A group without
//! an offset there also gets offset 0, because after a restart it could otherwise begin at the end.
//!
//! Such a commit is recognised by its leader epoch, which is below the new topic's first. Epoch 0
//! proves nothing, because some clients send 0 when they know no epoch, and records that were
//! restored from tiered storage have it too. So a commit with epoch 0 is refused only if its offset
//! is at or beyond the last one that a running group had committed in the deleted topic.

use super::store::{StoredOffset, may_be_same_topic};
use super::{OffsetKey, OffsetValue, Offsets};
use crate::group::record::Record;
use crate::group::step::Step;
use crate::group::table::GroupTable;
use crate::group::{Effects, Groups, Topics};
use crate::machine::Now;
use purlin_base::protocol::messages::offset_commit::OffsetCommitTopicResult;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// The error for a commit of a position in a deleted topic. Group members get other codes, which
/// make them recover (see `Committer::refusal`).
pub(crate) const DELETED_TOPIC_ERROR: ErrorCode = ErrorCode::FencedLeaderEpoch;

/// How long a position in a deleted topic is remembered. It is the default `max.poll.interval.ms`,
/// for which a member may go on processing that topic's records.
const POSITION_RETENTION_MS: i64 = 300_000;

/// The most positions that are remembered for one partition of the offsets topic.
const POSITIONS_MAX: usize = 1_024;

/// Who sends a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Committer {
    /// A tool, or a consumer that assigns its own partitions.
    NonMember,
    /// A member of a group with the classic protocol.
    ClassicMember { generation: i32 },
    /// A member of a consumer group (KIP-848) or a streams group.
    Member,
    /// A transactional producer, with TxnOffsetCommit.
    Transaction,
}

impl Committer {
    /// The error with which this sender's commit for a deleted topic is refused. Members get the
    /// code that they would get if a rebalance had overtaken the commit, which applications expect.
    pub(super) fn refusal(self) -> ErrorCode {
        match self {
            Self::ClassicMember { .. } => ErrorCode::IllegalGeneration,
            Self::Member => ErrorCode::UnknownMemberId,
            Self::NonMember | Self::Transaction => DELETED_TOPIC_ERROR,
        }
    }
}

/// The last offsets that groups had committed in deleted topics, by group, topic and partition.
/// Only commits with leader epoch 0 are kept, and only in memory.
#[derive(Debug, Default)]
pub(super) struct DeletedTopicPositions(BTreeMap<(Str, Str, PartitionIndex), LastPosition>);

/// The last offset that a group had committed in one partition of a deleted topic.
#[derive(Debug)]
struct LastPosition {
    offset: Offset,
    /// The monotonic time at which this position is forgotten.
    until_ms: i64,
    /// The sender and offset of the last commit that was refused for continuing this position.
    refused: Option<(Committer, Offset)>,
}

impl DeletedTopicPositions {
    /// Notes an offset whose topic was deleted while the group read it.
    pub(super) fn note(
        &mut self,
        now: Now,
        group: &Str,
        topic: &Str,
        partition: PartitionIndex,
        last: &StoredOffset,
    ) {
        if last.leader_epoch == LeaderEpoch::ZERO && self.0.len() < POSITIONS_MAX {
            let until_ms = now.monotonic_ms.saturating_add(POSITION_RETENTION_MS);
            let position = LastPosition { offset: last.offset, until_ms, refused: None };
            self.0.insert((group.clone(), topic.clone(), partition), position);
        }
    }

    pub(super) fn expire(&mut self, now: Now) {
        self.0.retain(|_, last| now.monotonic_ms < last.until_ms);
    }

    /// Whether a commit continues the last position in the deleted topic. It does not if its offset
    /// is lower, or if the client has reacted to a refusal by returning to the committed offset.
    fn is_continued_by(
        &mut self,
        now: Now,
        committer: Committer,
        key: &OffsetKey,
        offset: Offset,
    ) -> bool {
        let group_partition = (key.group.clone(), key.topic.clone(), key.partition);
        let Some(last) = self.0.get_mut(&group_partition) else { return false };
        let has_gone_back = match last.refused.replace((committer, offset)) {
            Some((refused @ Committer::ClassicMember { .. }, _)) => committer != refused,
            Some((Committer::Transaction, refused)) => offset != refused,
            _ => false,
        };
        let continues = offset >= last.offset && now.monotonic_ms < last.until_ms && !has_gone_back;
        if !continues {
            self.0.remove(&group_partition);
        }
        continues
    }
}

impl Offsets {
    /// Whether a commit, whose leader epoch is below the topic's first, must be refused.
    pub(super) fn is_for_deleted_topic(
        &mut self,
        step: &Step<'_>,
        committer: Committer,
        key: &OffsetKey,
        value: &OffsetValue,
    ) -> bool {
        // A non-member may commit an offset within the restored part of a topic, since a restore
        // preserves offsets. Members are not exempt, because they may have read a topic of this
        // name that a client created between the deletion and the restore.
        let restored_end = || step.topics.restored_end(value.topic_id, key.partition);
        if committer == Committer::NonMember
            && restored_end().is_some_and(|end| value.offset <= end)
        {
            return false;
        }
        // Offset 0 is accepted if the group has made no progress in the new topic. Java's consumer
        // returns to offset 0, but keeps the old epoch until it has read a record.
        let stored = self.store.get(&key.group, &key.topic, key.partition);
        let is_at_start = stored.is_none_or(|stored| {
            stored.offset == Offset::ZERO || !may_be_same_topic(stored.topic_id(), value.topic_id)
        });
        if value.offset == Offset::ZERO && is_at_start {
            return false;
        }
        value.leader_epoch != LeaderEpoch::ZERO
            || self.recreated.is_continued_by(step.now, committer, key, value.offset)
    }
}

impl Groups {
    /// Stores offset 0 for each partition that a TxnOffsetCommit's `results` refuse with
    /// [`DELETED_TOPIC_ERROR`]. A partition in which the group has an offset is skipped.
    pub(crate) fn reset_refused_offsets(
        &mut self,
        now: Now,
        topics: &dyn Topics,
        group: &Str,
        results: &[OffsetCommitTopicResult],
    ) -> Effects {
        let mut step = Step::new(now, topics);
        for result in results {
            let topic = topics.by_id(result.topic_id).or_else(|| topics.by_name(&result.name));
            let Some(topic) = topic else { continue };
            for row in result.partitions.iter().filter(|row| row.error_code == DELETED_TOPIC_ERROR)
            {
                let partition = row.partition_index;
                let key = OffsetKey { group: group.detach(), topic: topic.name.clone(), partition };
                self.table.store_zero_offset(&mut step, key, topic.id);
            }
        }
        step.into_effects()
    }
}

impl GroupTable {
    /// Stores offset 0, unless the group has an offset in this topic, or one is pending.
    pub(super) fn store_zero_offset(
        &mut self,
        step: &mut Step<'_>,
        key: OffsetKey,
        topic_id: TopicId,
    ) {
        let stored = self.offsets.store.get(&key.group, &key.topic, key.partition);
        let pending = self.offsets.pending.values(&key).map(|value| value.topic_id);
        if pending
            .chain(stored.map(StoredOffset::topic_id))
            .any(|id| may_be_same_topic(id, topic_id))
        {
            return;
        }
        let commit_time = step.now.time;
        let value =
            OffsetValue { offset: Offset::ZERO, commit_time, topic_id, ..Default::default() };
        self.write(step, &Record::Offset { key, value: Some(value) });
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{all, commit, send};
    use super::*;
    use crate::group::testing::Script;
    use crate::group::{Request, Response};
    use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

    /// Commits, as the member with that epoch if there is one. Returns the group's offset.
    fn committed(script: &mut Script, member: Option<i32>, offset: i64, epoch: i32) -> i64 {
        let mut request = commit("t", 0, offset);
        request.topics[0].partitions[0].committed_leader_epoch = LeaderEpoch(epoch);
        if let Some(epoch) = member {
            (request.member_id, request.generation_id_or_member_epoch) = ("m".into(), epoch);
        }
        let codes = send(script, 9, request);
        let stored = all(script, "g")[0].2;
        let refusal = member.map_or(ErrorCode::FencedLeaderEpoch, |_| ErrorCode::UnknownMemberId);
        assert_eq!(codes, [if stored == offset { ErrorCode::None } else { refusal }]);
        stored
    }

    fn recreate(script: &mut Script, first_epoch: i32) {
        script.delete_topic("t");
        script.topics.first_epoch = first_epoch;
        script.create_topic("t", 1);
    }

    fn join(script: &mut Script) -> Option<i32> {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["t".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        match script.call(1, Request::ConsumerGroupHeartbeat(request)) {
            Some(Response::ConsumerGroupHeartbeat(response)) => Some(response.member_epoch),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_position_in_the_deleted_topic_is_refused_and_undoes_no_progress() {
        let mut script = Script::default();
        script.create_topic("t", 1);
        assert_eq!(committed(&mut script, None, 40, 2), 40);
        recreate(&mut script, 3);
        let found = [(50, 2), (0, 2), (7, 3), (50, 2), (0, 2), (9, -1)]
            .map(|(offset, epoch)| committed(&mut script, None, offset, epoch));
        assert_eq!(found, [0, 0, 7, 7, 7, 9]);
    }

    /// Otherwise a client that always sends epoch 0 would read the new topic again and again.
    #[test]
    fn epoch_0_is_new_once_the_client_has_acted_on_a_refusal() {
        let member = |generation| Committer::ClassicMember { generation };
        let rejoins = [(member(1), 50), (member(1), 55), (member(2), 60)];
        let aborts = [50, 50, 60].map(|offset| (Committer::Transaction, offset));
        let key = OffsetKey { group: "g".into(), topic: "t".into(), partition: PartitionIndex(0) };
        let now = Now { monotonic_ms: 0, time: purlin_base::types::TimestampMs(0) };
        for commits in [rejoins, aborts] {
            let last =
                LastPosition { offset: Offset(40), until_ms: POSITION_RETENTION_MS, refused: None };
            let mut recreated =
                DeletedTopicPositions([(("g".into(), "t".into(), key.partition), last)].into());
            let is_old = |(who, offset)| recreated.is_continued_by(now, who, &key, Offset(offset));
            assert_eq!(commits.map(is_old), [true, true, false]);
        }
    }

    #[test]
    fn epoch_0_is_old_only_while_it_continues_a_running_group() {
        for (is_running, expected) in [(true, [0, 7, 50]), (false, [50, 7, 50])] {
            let mut script = Script::default();
            script.create_topic("t", 1);
            let member = if is_running { join(&mut script) } else { None };
            assert_eq!(committed(&mut script, member, 40, 0), 40);
            recreate(&mut script, 1);
            assert_eq!(
                [50, 7, 50].map(|offset| committed(&mut script, member, offset, 0)),
                expected
            );
        }
    }
}
