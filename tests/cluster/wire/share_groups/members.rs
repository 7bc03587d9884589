//! Joining, assignments, fencing, and the namespace that all groups share.

use super::*;
use crate::common::msg;

#[test]
fn members_share_their_partitions_up_to_the_group_limit() {
    let mut group = Group::new(2);
    let a = group.heartbeat("a", JOIN);
    assert_eq!(assigned(&a), [0, 1]);
    assert_eq!(group.heartbeat("a", a.member_epoch).assignment, None);
    assert_eq!(assigned(&group.heartbeat("b", JOIN)), [0, 1]);
    let a = group.heartbeat("a", a.member_epoch);
    assert_eq!(a.assignment, None);
    assert!(!assigned(&group.heartbeat("c", JOIN)).is_empty());

    let refused = group.heartbeat("d", JOIN);
    assert_eq!(refused.error_code, ErrorCode::GroupMaxSizeReached);
    assert!(refused.error_message.unwrap().contains("group.share.max.size"));
    let described = group.describe();
    assert_eq!((&*described.group_state, described.members.len()), ("Stable", 3));

    for member in ["b", "c"] {
        assert_eq!(group.heartbeat(member, LEAVE).member_epoch, LEAVE);
    }
    assert_eq!(group.heartbeat("a", a.member_epoch).assignment, None);
}

#[test]
fn a_member_whose_assignment_is_deferred_is_told_when_to_return() {
    let mut group = Group::new(1);
    assert_eq!(group.configure("share.heartbeat.interval.ms", "15000").0, OK);
    assert_eq!(group.configure("share.assignment.interval.ms", "15000").0, OK);
    assert_eq!(group.heartbeat("a", JOIN).heartbeat_interval_ms, 15_000);
    std::thread::sleep(std::time::Duration::from_millis(5));
    let b = group.heartbeat("b", JOIN);
    assert!(assigned(&b).is_empty() && b.heartbeat_interval_ms < 15_000, "{b:?}");
    assert_eq!(group.configure("share.assignment.interval.ms", "0").0, OK);
    assert_eq!(assigned(&group.heartbeat("b", b.member_epoch)), [0]);
}

#[test]
fn a_silent_member_is_removed_and_its_group_stays() {
    let mut group = Group::new(1);
    assert_eq!(group.configure("share.heartbeat.interval.ms", "10").0, OK);
    assert_eq!(group.configure("share.session.timeout.ms", "50").0, OK);
    let epoch = group.heartbeat("a", JOIN).member_epoch;
    eventually(|| (group.describe().group_state == "Empty").then_some(()));
    assert_eq!(group.heartbeat("a", epoch).error_code, ErrorCode::UnknownMemberId);
}

#[test]
fn scenario_20_a_fenced_member_rejoins_and_a_previous_epoch_is_accepted() {
    let mut group = Group::new(2);
    assert!(group.name.contains(':'));
    let joined = group.heartbeat("a", JOIN);
    let first = joined.member_epoch;
    group.heartbeat("b", JOIN);
    let mut second = group.heartbeat("a", first);
    // It is unchanged, but a member that is behind gets it again.
    second.assignment = joined.assignment;
    assert!(second.member_epoch > first);
    assert_eq!(group.heartbeat("a", first), second, "a lost response is sent again");

    assert_eq!(group.heartbeat("a", 1000).error_code, ErrorCode::FencedMemberEpoch);
    assert_eq!(group.heartbeat("a", JOIN), second);
    assert_eq!(group.heartbeat(&"x".repeat(37), JOIN).error_code, ErrorCode::InvalidRequest);
}

#[test]
fn scenario_20_share_and_consumer_groups_have_one_namespace() {
    let mut group = Group::new(1);
    let consumer = |member_epoch| {
        msg!(consumer_group_heartbeat::ConsumerGroupHeartbeatRequest {
            group_id: group.name.clone(),
            member_id: "consumer".into(),
            member_epoch,
            rebalance_timeout_ms: 1000,
            subscribed_topic_names: Some(vec![group.topic.name.clone()]),
            topic_partitions: Some(Vec::new()),
        })
    };
    let (join, leave) = (consumer(JOIN), consumer(LEAVE));
    assert_eq!(group.client.call(&join, 1).error_code, OK);
    assert_eq!(group.client.call(&leave, 1).error_code, OK);
    assert_eq!(group.heartbeat("a", JOIN).error_code, ErrorCode::GroupIdNotFound);
    assert_eq!(group.seek(0, &[]).error_code, ErrorCode::GroupIdNotFound);
    assert_eq!(group.delete(), OK);

    assert_eq!(group.heartbeat("a", JOIN).error_code, OK);
    assert_eq!(group.client.call(&join, 1).error_code, ErrorCode::GroupIdNotFound);
    let sync = msg!(sync_group::SyncGroupRequest { group_id: group.name.clone() });
    assert_eq!(group.client.call(&sync, 3).error_code, ErrorCode::UnknownMemberId);
    let list = msg!(list_groups::ListGroupsRequest { types_filter: vec!["share".into()] });
    let listed =
        eventually(|| Some(group.client.call(&list, 5)).filter(|it| it.error_code.is_ok()));
    assert!(
        listed.groups.iter().any(|it| it.group_id == group.name && it.protocol_type == "share")
    );

    assert_eq!(group.delete(), ErrorCode::NonEmptyGroup);
    group.heartbeat("a", LEAVE);
    assert_eq!(group.delete(), OK);
    assert_eq!(group.offsets(), []);
    assert_eq!(group.client.call(&join, 1).error_code, OK);
}

#[test]
fn a_node_without_settings_keeps_members_and_offsets_through_a_restart() {
    let mut node = TestNode::start(&[]);
    let mut group = Group::at(node.address(), 2);
    assert_eq!(group.seek(3, &[(5, 6)]).error_code, OK);
    let epoch = group.heartbeat("a", JOIN).member_epoch;
    // A restarted leader claims the state with its new epoch, at a time of its own.
    let stored = |group: &mut Group| {
        let mut rows = eventually(|| Some(group.offsets()).filter(|rows| rows[0].lag >= 0));
        rows.iter_mut().for_each(|row| row.leader_epoch.0 = 0);
        rows
    };
    let (members, offsets) = (group.describe(), stored(&mut group));
    assert_eq!(offsets[0].finished.len(), 1);

    node.restart();
    group.client = node.client();
    group.await_coordinator();
    assert_eq!(group.describe(), members);
    assert_eq!(stored(&mut group), offsets);
    let response = group.heartbeat("a", epoch);
    assert_eq!((response.error_code, response.member_epoch), (OK, epoch));
}
