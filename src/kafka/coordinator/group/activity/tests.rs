//! Scripts about what a coordinator sees of its groups, with the node's part played by the test.

use crate::group::offsets::tests::commit_as;
use crate::group::subscription::{Assignment, Partitions, Subscription};
use crate::group::testing::Script;
use crate::group::{FetchOffsets, Request, Response};
use purlin_admin_api::lag::{Activity, DepartureReason, Detail};
use purlin_admin_api::tags::POSITION_TAG;
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeavingMember};
use purlin_base::protocol::messages::offset_fetch::OffsetFetchGroup;
use purlin_base::protocol::messages::sync_group::{SyncGroupAssignment, SyncGroupRequest};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{Offset, PartitionId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// The group `g`, which reads the topic `t`.
struct Watched {
    script: Script,
    topic: TopicId,
    /// The member's id and its epoch or generation.
    member: (Str, i32),
    /// The end of every partition's log.
    end: i64,
    /// Whether an open transaction holds all records back.
    is_held: bool,
}

impl Watched {
    fn empty(end: i64) -> Self {
        let mut script = Script::default();
        let topic = script.create_topic("t", 2);
        Self { script, topic, member: (Str::EMPTY, -1), end, is_held: false }
    }

    /// A consumer group whose one member owns both partitions.
    fn consumer(end: i64) -> Self {
        let mut group = Self::empty(end);
        group.member = ("m".into(), 0);
        group.beat();
        group.follow();
        group
    }

    /// The same with the classic protocol.
    fn classic(end: i64) -> Self {
        let mut group = Self::empty(end);
        let ticket = group.script.send(3, classic_join());
        group.script.advance(10_000);
        let Some(Response::JoinGroup(joined)) = group.script.response(ticket) else {
            panic!("the member has not joined")
        };
        let partitions = vec![PartitionIndex(0), PartitionIndex(1)];
        let assigned = vec![Partitions { topic: "t".into(), partitions, ..Default::default() }];
        let assignment = SyncGroupAssignment {
            member_id: joined.member_id.clone(),
            assignment: Assignment { assigned, ..Default::default() }.to_bytes(0),
            ..Default::default()
        };
        let sync = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id.clone(),
            assignments: vec![assignment],
            ..Default::default()
        };
        group.script.call(3, Request::SyncGroup(sync)).expect("the leader waits for nobody");
        group.member = (joined.member_id, joined.generation_id);
        group.follow();
        group
    }

    fn beat(&mut self) {
        let is_join = self.member.1 == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: self.member.0.clone(),
            member_epoch: self.member.1,
            rebalance_timeout_ms: if is_join { 300_000 } else { -1 },
            subscribed_topic_names: is_join.then(|| vec!["t".into()]),
            topic_partitions: is_join.then(Vec::new),
            ..Default::default()
        };
        match self.script.call(1, Request::ConsumerGroupHeartbeat(request)) {
            Some(Response::ConsumerGroupHeartbeat(response)) if response.error_code.is_ok() => {
                self.member.1 = response.member_epoch;
            }
            other => panic!("{other:?}"),
        }
    }

    fn commit(&mut self, partition: i32, offset: i64) {
        let (id, epoch) = &self.member;
        let code = commit_as(&mut self.script, 9, id, *epoch, ("t", partition, offset));
        assert_eq!(code, ErrorCode::None);
    }

    fn track(&mut self, is_for_all: bool) {
        let now = self.script.now();
        let Script { groups, topics, .. } = &mut self.script;
        let mut wanted = BTreeSet::new();
        groups.track_assignments(now, &*topics, is_for_all, &mut 100, &mut wanted);
        let end = Offset(self.end);
        groups.set_origins(&|id| wanted.contains(&id).then_some((Offset::ZERO, end)));
    }

    /// Does what the node does after a reassignment.
    fn follow(&mut self) {
        self.track(false);
    }

    /// Does what the node does every 10 s.
    fn measure(&mut self) {
        self.track(true);
        let mut waiting = BTreeMap::new();
        for partition in [0, 1].map(PartitionIndex) {
            let id = PartitionId::new(self.topic, partition);
            waiting.extend((0..self.end).map(|offset| ((id, Offset(offset)), self.is_held)));
        }
        let now = self.script.now();
        let Script { groups, topics, .. } = &mut self.script;
        groups.set_waiting(now, &*topics, &waiting, &mut 100);
    }

    /// Lets time pass, in which the member of a consumer group sends heartbeats.
    fn pass(&mut self, seconds: i64) {
        for _ in 0..seconds / 10 {
            self.measure();
            self.script.advance(10_000);
            self.beat();
        }
    }

    fn report(&mut self) -> (BTreeMap<i32, Detail>, Activity) {
        let mut group =
            OffsetFetchGroup { group_id: "g".into(), topics: None, ..Default::default() };
        group.unknown_tagged_fields.push(POSITION_TAG, Default::default());
        let request = Request::OffsetFetch(FetchOffsets { group, require_stable: false });
        let Some(Response::OffsetFetch(result)) = self.script.call(8, request) else {
            panic!("no offsets")
        };
        let details = result.topics.iter().flat_map(|topic| &topic.partitions).map(|row| {
            let json = row.unknown_tagged_fields.get(POSITION_TAG).expect("a detail");
            (row.partition_index.0, Detail::decode(json).expect("a valid detail"))
        });
        let json = result.unknown_tagged_fields.get(POSITION_TAG).expect("an activity");
        (details.collect(), Activity::decode(json).expect("a valid activity"))
    }

    /// The first offset that counts in a partition without a commit.
    fn counts_from(&mut self, partition: i32) -> Option<i64> {
        Some(self.report().0[&partition].origin?.from.0)
    }

    fn is_stalled(&mut self) -> bool {
        self.report().0[&0].wait.is_some_and(|wait| wait.is_stalled)
    }

    fn last_departure(&mut self) -> Option<DepartureReason> {
        Some(self.report().1.departures.first()?.reason)
    }

    fn leave_classic(&mut self, member_id: Str, reason: &str) {
        let member = LeavingMember { member_id, reason: Some(reason.into()), ..Default::default() };
        let request =
            LeaveGroupRequest { group_id: "g".into(), members: vec![member], ..Default::default() };
        self.script.call(5, Request::LeaveGroup(request)).expect("a response");
    }
}

fn classic_join() -> Request {
    let metadata = Subscription { topics: vec!["t".into()], ..Default::default() }.to_bytes(0);
    Request::JoinGroup(JoinGroupRequest {
        group_id: "g".into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 20_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupProtocol { name: "range".into(), metadata, ..Default::default() }],
        ..Default::default()
    })
}

#[test]
fn a_partition_without_a_commit_counts_from_its_end_at_the_assignment() {
    for mut group in [Watched::consumer(300), Watched::classic(300)] {
        group.end = 400;
        group.commit(0, 400);
        group.measure();
        assert_eq!((group.counts_from(0), group.counts_from(1)), (None, Some(300)));
        let mut all = Vec::new();
        group.script.groups.list_offsets(&mut all, &mut 100);
        let offsets = all.iter().flat_map(|topic| &topic.partitions).map(|row| row.offset.0);
        assert_eq!((all.len(), Vec::from_iter(offsets)), (1, vec![400, 300]));
    }
}

#[test]
fn older_records_count_once_the_group_has_committed_among_some() {
    for first_commit in [120, 300] {
        let mut group = Watched::consumer(300);
        group.commit(0, first_commit);
        assert_eq!(group.counts_from(1), Some(0));
        group.measure();
        assert_eq!(group.counts_from(1), Some(0));
    }
}

#[test]
fn a_partition_that_is_added_later_counts_from_its_start() {
    let mut group = Watched::consumer(300);
    group.script.create_topic("t", 3);
    group.pass(20);
    assert_eq!((group.counts_from(1), group.counts_from(2)), (Some(300), Some(0)));
}

#[test]
fn a_new_coordinator_lists_the_partition_before_it_knows_an_origin() {
    let mut group = Watched::consumer(0);
    group.script.fail_over();
    group.end = 50;
    assert_eq!(group.counts_from(1), None);
    group.measure();
    assert_eq!(group.counts_from(1), Some(50));
}

#[test]
fn origins_outlast_several_coordinators() {
    // The first commit shows that the group reads older records, or leaves that open.
    for (first_commit, from) in [(120, 0), (310, 300)] {
        for mut group in [Watched::consumer(300), Watched::classic(300)] {
            group.end = 800;
            group.commit(0, first_commit);
            for _ in 0..2 {
                group.script.fail_over();
                group.measure();
                assert_eq!(group.counts_from(1), Some(from));
                group.commit(0, 800);
            }
        }
    }
}

#[test]
fn many_partitions_outlast_a_coordinator_only_if_all_their_records_count() {
    for (end, from) in [(0, 0), (300, 800)] {
        let mut group = Watched::empty(end);
        group.script.create_topic("t", 40);
        group.member = ("m".into(), 0);
        group.beat();
        group.follow();
        group.end = 800;
        group.commit(0, 800);
        group.script.fail_over();
        group.measure();
        assert_eq!(group.counts_from(39), Some(from));
    }
}

#[test]
fn a_partition_stays_after_its_member_only_beside_commits() {
    for (commits, partitions) in [(true, 2), (false, 0)] {
        let mut group = Watched::consumer(0);
        if commits {
            group.commit(0, 0);
        }
        group.member.1 = -1;
        group.beat();
        group.measure();
        assert_eq!(group.report().0.len(), partitions);
        group.script.delete_topic("t");
        group.measure();
        assert_eq!(group.script.groups.tracked_count(), 0);
    }
}

#[test]
fn a_wait_begins_with_the_record_and_ends_with_a_commit() {
    let mut group = Watched::consumer(10);
    group.commit(0, 10);
    group.pass(600);
    group.end = 20;
    group.pass(20);
    assert!(!group.is_stalled(), "the topic was idle until 20 s ago");
    group.commit(0, 10);
    group.pass(10);
    assert!(group.is_stalled(), "committing the same offset is no progress");
    group.commit(0, 11);
    assert!(!group.is_stalled());
}

#[test]
fn a_member_is_not_blamed_for_the_time_that_a_transaction_took() {
    let mut group = Watched::consumer(100);
    group.commit(0, 1);
    group.is_held = true;
    group.pass(300);
    group.is_held = false;
    group.pass(20);
    assert!(!group.is_stalled());
    group.pass(10);
    assert!(group.is_stalled());
}

#[test]
fn a_consumer_that_commits_every_minute_is_given_two() {
    let mut group = Watched::consumer(100);
    group.commit(0, 1);
    group.pass(60);
    group.commit(0, 2);
    group.pass(110);
    assert!(!group.is_stalled());
    group.pass(10);
    assert!(group.is_stalled());
}

#[test]
fn a_member_that_leaves_after_a_stall_has_stopped_polling() {
    for (seconds, reason) in [(10, DepartureReason::Left), (300, DepartureReason::Stalled)] {
        let mut group = Watched::consumer(100);
        group.commit(0, 1);
        group.pass(seconds);
        group.member.1 = -1;
        group.beat();
        assert_eq!(group.last_departure(), Some(reason));
    }
}

#[test]
fn a_java_member_says_that_it_has_stopped_polling() {
    let mut group = Watched::classic(0);
    group.leave_classic("stranger".into(), "consumer poll timeout has expired.");
    assert_eq!(group.last_departure(), None);
    group.leave_classic(group.member.0.clone(), "consumer poll timeout has expired.");
    assert_eq!(group.last_departure(), Some(DepartureReason::PollTimeout));
    let mut group = Watched::classic(0);
    group.leave_classic(group.member.0.clone(), "the consumer is being closed");
    assert_eq!(group.last_departure(), Some(DepartureReason::Left));
}

#[test]
fn a_member_is_silent_before_its_session_ends() {
    for mut group in [Watched::consumer(0), Watched::classic(0)] {
        group.script.advance(10_000);
        assert_eq!(group.report().1.silent, []);
        group.script.advance(20_000);
        assert_eq!(group.report().1.silent, [(group.member.0.to_string(), 30_000)]);
        group.script.advance(20_000);
        assert_eq!(group.last_departure(), Some(DepartureReason::SessionTimeout));
        assert_eq!(group.report().1.empty_ms, Some(5_000));
    }
}

#[test]
fn a_rebalance_names_the_member_that_has_not_joined() {
    let mut group = Watched::classic(0);
    group.script.send(3, classic_join());
    group.script.advance(15_000);
    let activity = group.report().1;
    assert_eq!(activity.rebalancing_ms, Some(15_000));
    assert_eq!((activity.awaited, activity.rebalances), (vec![group.member.0.to_string()], 1));
    group.script.advance(5_000);
    assert_eq!(group.last_departure(), Some(DepartureReason::RebalanceTimeout));
}

#[test]
fn one_commit_without_members_is_a_reset_and_several_are_a_consumer() {
    let mut group = Watched::consumer(100);
    group.commit(0, 1);
    group.member.1 = -1;
    group.beat();
    group.member.0 = Str::EMPTY;
    for (offset, is_consumer) in [(2, false), (3, true)] {
        group.script.advance(5_000);
        group.commit(0, offset);
        assert_eq!(group.report().1.has_standalone_consumer, is_consumer);
    }
}
