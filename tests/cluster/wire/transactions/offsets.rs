//! Consumer offsets that are committed in transactions.

use purlin_base::protocol::messages::add_offsets_to_txn::AddOffsetsToTxnRequest;
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::protocol::messages::delete_groups::DeleteGroupsRequest;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::protocol::messages::offset_fetch::{OffsetFetchRequest, OffsetFetchTopic};
use purlin_base::protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use purlin_base::protocol::{ErrorCode as E, Str};
use purlin_base::types::{Offset, PartitionIndex};

use super::session::{END_V1, END_V2, OK, Session, coordinator, settled};
use crate::cluster::TestCluster;
use crate::harness::{Client, TestNode, Topic, eventually, fresh_name};

/// A group that reads partition 0 of one topic.
struct Group {
    id: Str,
    topic: Topic,
    /// The member id, generation and instance id that commits name.
    member: (Str, i32, Option<Str>),
}

impl Group {
    fn new(session: &mut Session, topic: Topic) -> Self {
        let id = fresh_name("group").into();
        coordinator(&mut session.client, 0, &id);
        Self { id, topic, member: (Str::EMPTY, -1, None) }
    }

    fn add(&self, session: &mut Session) {
        let add = AddOffsetsToTxnRequest {
            transactional_id: session.id.clone(),
            producer_id: session.producer.0,
            producer_epoch: session.producer.1,
            group_id: self.id.clone(),
            ..Default::default()
        };
        assert_eq!(session.client.call(&add, 0).error_code, OK);
    }

    fn request(&self, session: &Session, offset: i64) -> TxnOffsetCommitRequest {
        let row = TxnOffsetCommitRequestPartition {
            committed_offset: Offset(offset),
            ..Default::default()
        };
        TxnOffsetCommitRequest {
            transactional_id: session.id.clone(),
            group_id: self.id.clone(),
            producer_id: session.producer.0,
            producer_epoch: session.producer.1,
            member_id: self.member.0.clone(),
            generation_id: self.member.1,
            group_instance_id: self.member.2.clone(),
            topics: vec![TxnOffsetCommitRequestTopic {
                name: self.topic.name.clone(),
                topic_id: self.topic.id,
                partitions: vec![row],
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn send(&self, session: &mut Session, version: i16, offset: i64) -> E {
        let request = self.request(session, offset);
        settled(|| session.client.call(&request, version).topics[0].partitions[0].error_code)
    }

    fn commit(&self, client: &mut Client, offset: i64) {
        let partitions =
            vec![OffsetCommitPartition { committed_offset: Offset(offset), ..Default::default() }];
        let topics = vec![OffsetCommitTopic {
            name: self.topic.name.clone(),
            partitions,
            ..Default::default()
        }];
        let request =
            OffsetCommitRequest { group_id: self.id.clone(), topics, ..Default::default() };
        assert_eq!(settled(|| client.call(&request, 8).topics[0].partitions[0].error_code), OK);
    }

    fn fetch(&self, client: &mut Client, require_stable: bool) -> Result<i64, E> {
        let partition_indexes = vec![PartitionIndex(0)];
        let topic = OffsetFetchTopic {
            name: self.topic.name.clone(),
            partition_indexes,
            ..Default::default()
        };
        let (group_id, topics) = (self.id.clone(), Some(vec![topic]));
        let request = OffsetFetchRequest { group_id, topics, require_stable, ..Default::default() };
        let response =
            eventually(|| Some(client.call(&request, 7)).filter(|it| it.error_code == OK));
        let row = &response.topics[0].partitions[0];
        if row.error_code == OK { Ok(row.committed_offset.0) } else { Err(row.error_code) }
    }
}

#[test]
fn scenario_01_offsets_outside_the_transaction_are_not_stored() {
    let (mut session, topic) = Session::start();
    let group = Group::new(&mut session, topic);
    assert_eq!(group.send(&mut session, 3, 5), E::InvalidTxnState);
    assert_eq!(group.send(&mut session, 4, 5), E::TransactionAbortable);
    group.add(&mut session);
    assert_eq!(group.send(&mut session, 3, 6), OK);
    session.finish(END_V1, true);
    assert_eq!(group.send(&mut session, 3, 7), E::InvalidTxnState);
    assert_eq!(group.fetch(&mut session.client, true), Ok(6));
}

#[test]
fn late_offsets_of_an_aborted_transaction_are_not_committed_by_the_next() {
    for was_retried in [true, false] {
        let (mut old, topic) = Session::start();
        let group = Group::new(&mut old, topic);
        let mut live = old.twin();
        group.add(&mut live);
        if was_retried {
            assert_eq!(group.send(&mut live, 3, 5), OK);
        }
        live.finish(END_V1, false);
        group.add(&mut live);
        old.client.send(&group.request(&old, 5), 3);
        assert_eq!(old.client.receive_frame().is_none(), was_retried, "whether it was closed");
        live.finish(END_V1, true);
        assert_eq!(group.fetch(&mut live.client, true), Ok(-1));
    }
}

/// In transaction version 2, the epoch does not tell a late commit from those of its own transaction.
#[test]
fn a_late_copy_of_offsets_does_not_undo_a_later_commit() {
    for is_later_in_transaction in [true, false] {
        let (mut old, topic) = Session::start();
        let group = Group::new(&mut old, topic);
        assert_eq!(group.send(&mut old, 5, 4), OK);
        let mut live = old.twin();
        assert_eq!(group.send(&mut live, 5, 5), OK, "a retry on a new connection");
        if is_later_in_transaction {
            assert_eq!(group.send(&mut live, 5, 6), OK);
        } else {
            group.commit(&mut live.client, 6);
        }
        old.client.send(&group.request(&old, 5), 5);
        let is_closed = old.client.receive_frame().is_none();
        live.finish(END_V2, true);
        assert_eq!(group.fetch(&mut live.client, true), Ok(6));
        assert!(is_closed);
    }
}

#[test]
fn a_new_coordinator_doubts_a_late_copy_only_in_the_transaction_that_it_inherits() {
    let mut cluster = TestCluster::start();
    let topic = cluster.known_topic(1, "late");
    let group = Group { id: fresh_name("group").into(), topic, member: (Str::EMPTY, -1, None) };
    let coordinator_of = |kind, id: &Str| coordinator(&mut cluster.client(1), kind, id).node_id.0;
    let first = coordinator_of(0, &group.id);
    let id = eventually(|| {
        Some(Str::from(fresh_name("id"))).filter(|id| coordinator_of(1, id) != first)
    });
    let mut session = Session::new(cluster.client(coordinator_of(1, &id)), id, 600_000);
    assert_eq!(group.send(&mut session.through(cluster.client(first)), 5, 6), OK);
    // A response shows that the node has accepted the connection before it takes over.
    let mut early = [1, 2, 3].map(|node| session.through(cluster.client(node)));
    for committer in &mut early {
        coordinator(&mut committer.client, 0, &group.id);
    }
    cluster.stop(first);
    let next = || coordinator(&mut cluster.client(first % 3 + 1), 0, &group.id).node_id.0;
    let next = eventually(|| Some(next()).filter(|node| *node != first));
    let committer = &mut early[next as usize - 1];
    assert_eq!(group.fetch(&mut committer.client, true), Err(E::UnstableOffsetCommit));
    let send_once = |committer: &mut Session, offset| {
        let request = group.request(committer, offset);
        committer.client.call(&request, 5).topics[0].partitions[0].error_code
    };
    assert_eq!(send_once(committer, 5), E::CoordinatorLoadInProgress);
    assert_eq!(send_once(committer, 5), OK, "a client that is there retries");
    for commit in [true, false] {
        session.finish(END_V2, commit);
        committer.producer = session.producer;
        assert_eq!([7, 8].map(|offset| send_once(committer, offset)), [OK; 2]);
    }
}

/// A client of version 1 cannot be asked to show that its first offsets are not late.
#[test]
fn late_offsets_are_noticed_after_a_change_of_coordinator_unless_replaced() {
    for (is_same_topic, expected) in [(true, OK), (false, E::IllegalGeneration)] {
        let mut cluster = TestCluster::start();
        let topic = cluster.known_topic(1, "late");
        let other = cluster.known_topic(1, "other");
        let coordinator_of =
            |kind, id: &Str| coordinator(&mut cluster.client(1), kind, id).node_id.0;
        let mut group =
            Group { id: fresh_name("group").into(), topic, member: (Str::EMPTY, -1, None) };
        let first = coordinator_of(0, &group.id);
        let id = eventually(|| {
            Some(Str::from(fresh_name("id"))).filter(|id| coordinator_of(1, id) == first)
        });
        let mut session = Session::new(cluster.client(first), id, 600_000);
        group.add(&mut session);
        session.finish(END_V1, false);
        group.add(&mut session);
        assert_eq!(group.send(&mut session, 1, 5), OK);
        cluster.stop(first);
        let next = || coordinator(&mut cluster.client(first % 3 + 1), 0, &group.id).node_id.0;
        session.client = cluster.client(eventually(|| Some(next()).filter(|id| *id != first)));
        if !is_same_topic {
            group.topic = other;
        }
        assert_eq!(group.send(&mut session, 1, 6), expected);
    }
}

/// KafkaJS would abort instead of repeating the commit, and so meet the same doubt for ever.
#[test]
fn a_client_without_flexible_versions_is_not_asked_to_repeat_its_offsets() {
    for (version, expected) in [(1, OK), (3, E::CoordinatorLoadInProgress)] {
        let (mut session, topic) = Session::start();
        let group = Group::new(&mut session, topic);
        let mut committer = session.twin();
        group.add(&mut session);
        assert_eq!(group.send(&mut committer, version, 4), OK);
        session.finish(END_V1, true);
        group.add(&mut session);
        session.finish(END_V1, false);
        group.add(&mut session);
        let response = committer.client.call(&group.request(&committer, 5), version);
        assert_eq!(response.topics[0].partitions[0].error_code, expected);
        session.finish(END_V1, false);
    }
}

#[test]
fn scenario_23_a_former_member_of_a_classic_group_cannot_commit() {
    let (mut session, topic) = Session::start();
    let mut group = Group::new(&mut session, topic);
    let instance = Some(Str::from("static"));
    let join = JoinGroupRequest {
        group_id: group.id.clone(),
        session_timeout_ms: 300_000,
        rebalance_timeout_ms: 300_000,
        group_instance_id: instance.clone(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined =
        eventually(|| Some(session.client.call(&join, 5)).filter(|it| it.error_code == OK));
    let (member, generation) = (joined.member_id, joined.generation_id);
    for (named, expected) in [
        ((member.clone(), generation - 1, None), E::IllegalGeneration),
        (("gone".into(), generation, None), E::UnknownMemberId),
        (("gone".into(), generation, instance.clone()), E::FencedInstanceId),
        ((member, generation, instance), OK),
        ((Str::EMPTY, -1, None), OK),
    ] {
        group.member = named;
        assert_eq!(group.send(&mut session, 5, 1), expected, "{:?}", group.member);
    }
}

#[test]
fn scenario_23_an_older_member_epoch_is_valid_for_a_partition_held_since() {
    let (mut session, topic) = Session::start();
    let later = session.client.create("later", 1, &[]);
    let mut group = Group::new(&mut session, topic);
    let mut beat = ConsumerGroupHeartbeatRequest {
        group_id: group.id.clone(),
        member_id: "member".into(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    // Subscribes to one more topic, and returns the epoch at which it is assigned.
    let mut subscribe = |client: &mut Client, topic: &Topic| {
        beat.subscribed_topic_names.get_or_insert_default().push(topic.name.clone());
        eventually(|| {
            let response = Some(client.call(&beat, 1)).filter(|it| it.error_code == OK)?;
            beat.member_epoch = response.member_epoch;
            let assigned = response.assignment?.topic_partitions;
            let has_it = assigned.iter().any(|one| one.topic_id == topic.id);
            beat.topic_partitions = Some(assigned);
            has_it.then_some(response.member_epoch)
        })
    };
    let first = subscribe(&mut session.client, &group.topic);
    let second = subscribe(&mut session.client, &later);
    assert!(first < second);

    group.member = ("member".into(), first, None);
    assert_eq!(group.send(&mut session, 5, 1), OK);
    group.topic = later;
    assert_eq!(group.send(&mut session, 5, 1), E::IllegalGeneration);
    assert_eq!(group.send(&mut session, 6, 1), E::StaleMemberEpoch);
    group.member.1 = second;
    assert_eq!(group.send(&mut session, 6, 1), OK);
    group.member.1 = second + 1;
    assert_eq!(group.send(&mut session, 5, 1), E::IllegalGeneration);
}

#[test]
fn scenario_24_pending_offsets_are_unstable_also_after_a_restart() {
    let mut node = TestNode::start(&[]);
    let (mut session, topic) = Session::on(node.address(), 600_000);
    let group = Group::new(&mut session, topic);
    group.commit(&mut session.client, 1);
    for (offset, commit) in [(2, true), (3, false)] {
        assert_eq!(group.send(&mut session, 5, offset), OK);
        session.finish(END_V2, commit);
        assert_eq!(group.fetch(&mut session.client, true), Ok(2));
    }
    assert_eq!(group.send(&mut session, 5, 4), OK);
    for _ in 0..2 {
        assert_eq!(group.fetch(&mut session.client, true), Err(E::UnstableOffsetCommit));
        assert_eq!(group.fetch(&mut session.client, false), Ok(2));
        node.restart();
        session.client = node.client();
    }
    session.finish(END_V2, true);
    assert_eq!(group.fetch(&mut session.client, true), Ok(4));
}

#[test]
fn scenario_25_the_later_offset_record_wins() {
    let (mut session, topic) = Session::start();
    let group = Group::new(&mut session, topic);
    assert_eq!(group.send(&mut session, 5, 5), OK);
    group.commit(&mut session.client, 9);
    session.finish(END_V2, true);
    assert_eq!(group.fetch(&mut session.client, true), Ok(9));

    let (mut other, _) = Session::start();
    assert_eq!(group.send(&mut session, 5, 10), OK);
    assert_eq!(group.send(&mut other, 5, 11), OK);
    other.finish(END_V2, true);
    session.finish(END_V2, true);
    assert_eq!(group.fetch(&mut session.client, true), Ok(11));
}

#[test]
fn a_commit_does_not_revive_a_deleted_group() {
    let (mut session, topic) = Session::start();
    let group = Group::new(&mut session, topic);
    assert_eq!(group.send(&mut session, 5, 5), OK);
    let delete = DeleteGroupsRequest { groups_names: vec![group.id.clone()], ..Default::default() };
    assert_eq!(session.client.call(&delete, 2).results[0].error_code, OK);
    session.finish(END_V2, true);
    assert_eq!(group.fetch(&mut session.client, true), Ok(-1));
}
