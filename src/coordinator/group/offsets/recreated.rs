//! Commits that name a topic, but hold a position in a deleted topic of that name.
//!
//! Such a position lies before every record of the new topic. It counts as offset 0, because without
//! any offset a restarted group could begin at the end. It is not refused: that would fail a
//! transaction, or be retried until a timeout.
//!
//! The commit's leader epoch gives it away, unless that is 0: some clients send 0 when they know no
//! epoch, and records that were restored from a tier have it too. So epoch 0 counts as old only while
//! it continues what a running group had committed in the deleted topic.

use super::store::Committed;
use super::{OffsetKey, OffsetValue, Offsets, may_be_same};
use crate::coordinator::group::step::{Now, Step};
use crate::protocol::Str;
use crate::types::{LeaderEpoch, Offset, PartitionIndex};
use std::collections::BTreeMap;

/// How long a member may go on with records of a deleted topic: the default `max.poll.interval.ms`.
const KEPT_MS: i64 = 300_000;

/// Positions that a shard remembers.
const KEPT_MAX: usize = 1_024;

/// The last positions with epoch 0 in deleted topics, by group, topic and partition, each with when
/// it is forgotten. They are not stored.
#[derive(Debug, Default)]
pub(super) struct Recreated(BTreeMap<(Str, Str, PartitionIndex), (Offset, i64)>);

impl Recreated {
    /// Notes an offset whose topic was deleted while the group read it.
    pub(super) fn note(
        &mut self,
        now: Now,
        group: &Str,
        topic: &Str,
        partition: PartitionIndex,
        last: &Committed,
    ) {
        if last.leader_epoch == LeaderEpoch::ZERO && self.0.len() < KEPT_MAX {
            let until_ms = now.monotonic_ms.saturating_add(KEPT_MS);
            self.0.insert((group.clone(), topic.clone(), partition), (last.offset, until_ms));
        }
    }

    pub(super) fn expire(&mut self, now: Now) {
        self.0.retain(|_, (_, until_ms)| now.monotonic_ms < *until_ms);
    }

    /// A lower offset shows that the group has moved on to the new topic.
    fn is_continued_by(&mut self, now: Now, key: &OffsetKey, offset: Offset) -> bool {
        let place = (key.group.clone(), key.topic.clone(), key.partition);
        let Some(&(last, until_ms)) = self.0.get(&place) else { return false };
        let continues = offset >= last && now.monotonic_ms < until_ms;
        if !continues {
            self.0.remove(&place);
        }
        continues
    }
}

impl Offsets {
    /// Makes a commit a position in the present topic. Returns false if it has nothing to add.
    pub(super) fn fit_to_topic(
        &mut self,
        step: &Step<'_>,
        key: &OffsetKey,
        value: &mut OffsetValue,
    ) -> bool {
        let epoch = value.leader_epoch;
        if !epoch.is_known() || epoch >= step.topics.first_epoch(value.topic_id) {
            return true;
        }
        // A consumer that fetched this epoch would take the whole log for rewritten.
        value.leader_epoch = LeaderEpoch::NONE;
        if epoch == LeaderEpoch::ZERO
            && !self.recreated.is_continued_by(step.now, key, value.offset)
        {
            return true;
        }
        value.offset = Offset::ZERO;
        let stored = self.store.get(&key.group, &key.topic, key.partition);
        !stored.is_some_and(|it| may_be_same(it.topic_id(), value.topic_id))
            && !self.pending.has(&key.group, &key.topic, key.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{all, commit, send};
    use super::*;
    use crate::coordinator::group::testing::Script;
    use crate::coordinator::group::{Request, Response};
    use crate::protocol::ErrorCode;
    use crate::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

    /// Commits, as the member with that epoch if there is one. Returns the group's offset.
    fn committed(script: &mut Script, member: Option<i32>, offset: i64, epoch: i32) -> i64 {
        let mut request = commit("t", 0, offset);
        request.topics[0].partitions[0].committed_leader_epoch = LeaderEpoch(epoch);
        if let Some(epoch) = member {
            (request.member_id, request.generation_id_or_member_epoch) = ("m".into(), epoch);
        }
        assert_eq!(send(script, 9, request), [ErrorCode::None]);
        all(script, "g")[0].2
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
    fn a_position_in_the_deleted_topic_is_the_start_and_undoes_no_progress() {
        let mut script = Script::default();
        script.create_topic("t", 1);
        assert_eq!(committed(&mut script, None, 40, 2), 40);
        recreate(&mut script, 3);
        let found = [(50, 2), (7, 3), (50, 2), (9, -1)]
            .map(|(offset, epoch)| committed(&mut script, None, offset, epoch));
        assert_eq!(found, [0, 7, 7, 9]);
    }

    #[test]
    fn epoch_0_is_old_only_while_it_continues_a_running_group() {
        for (is_running, expected) in [(true, [0, 7, 50]), (false, [50, 7, 50])] {
            let mut script = Script::default();
            script.create_topic("t", 1);
            let member = if is_running { join(&mut script) } else { None };
            assert_eq!(committed(&mut script, member, 40, 0), 40);
            recreate(&mut script, 1);
            assert_eq!([50, 7, 50].map(|it| committed(&mut script, member, it, 0)), expected);
        }
    }
}
