//! Groups that change their protocol while members are in them, and classic members among new ones.

use super::classic::Classic;
use super::*;
use crate::group::GroupConfig;
use crate::group::subscription::{CONSUMER, Subscription};
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};

/// The group's type as ListGroups has it.
fn type_of(script: &mut Script) -> String {
    match script.call(5, Request::ListGroups(Default::default())) {
        Some(Response::ListGroups(groups)) => groups[0].group_type.to_string(),
        other => panic!("{other:?}"),
    }
}

/// Two classic members, as stable as they get.
fn classic_pair(script: &mut Script) -> (Classic, Classic) {
    let mut a = Classic::new("a", true, &["t"]);
    let mut b = Classic::new("b", true, &["t"]);
    for _ in 0..6 {
        a.turn(script);
        b.turn(script);
        script.advance(3_000);
    }
    assert_eq!((a.held.len(), b.held.len()), (2, 2));
    (a, b)
}

/// Section 8, migrate: live groups change their type, and the old type's records go first.
#[test]
fn trap_8_migrate_there_and_back() {
    let mut script = Script::default();
    script.create_topic("t", 4);
    let (mut a, mut b) = classic_pair(&mut script);
    assert_eq!(type_of(&mut script), "classic");

    // A member of the new protocol comes. Nobody loses a partition before saying so.
    let joined = script.beat(join("n", &["t"]));
    assert_eq!(type_of(&mut script), "consumer");
    assert!(numbers(&joined.assignment.expect("full")).is_empty());
    assert_eq!((a.held.len(), b.held.len()), (2, 2));
    script.fail_over();
    let mut given = 0;
    for _ in 0..6 {
        a.turn(&mut script);
        b.turn(&mut script);
        let response = script.beat(beat("n", joined.member_epoch));
        given = response.assignment.as_ref().map_or(given, |assignment| numbers(assignment).len());
        assert!(a.held.len() + b.held.len() + given <= 4);
    }
    assert_eq!(given, 1);
    assert_eq!(a.held.len() + b.held.len(), 3);
    assert_eq!(script.state(), "Stable");
    assert!(script.describe().members.iter().any(|member| member.member_type == 0));

    // It leaves: only classic members are left, and so the group is classic again.
    script.beat(beat("n", -1));
    assert_eq!(type_of(&mut script), "classic");
    for _ in 0..6 {
        a.turn(&mut script);
        b.turn(&mut script);
    }
    assert_eq!((a.held.len(), b.held.len()), (2, 2));
    script.fail_over();
}

#[test]
fn a_classic_member_replaces_the_last_static_one_without_a_rebalance() {
    let mut script = Script::default();
    script.create_topic("t", 4);
    let epoch = script.beat(named(join("n", &["t"]), "one")).member_epoch;
    script.beat(named(beat("n", -2), "one"));
    let mut successor = Classic::new("a", false, &["t"]);
    successor.instance = Some("one".into());
    (0..4).for_each(|_| successor.turn(&mut script));
    assert_eq!(type_of(&mut script), "classic");
    assert_eq!((successor.generation(), successor.held.len()), (epoch, 4));
    assert_eq!(successor.beat(&mut script), ErrorCode::None);
}

#[test]
fn a_policy_keeps_groups_as_they_are() {
    let mut script = Script::new(GroupConfig { may_upgrade: false, ..Default::default() });
    script.create_topic("t", 4);
    let _ = classic_pair(&mut script);
    assert_eq!(script.refused(join("n", &["t"])), ErrorCode::GroupIdNotFound);
    assert_eq!(type_of(&mut script), "classic");

    let mut script = Script::new(GroupConfig { may_downgrade: false, ..Default::default() });
    script.create_topic("t", 4);
    let (mut a, mut b) = classic_pair(&mut script);
    script.beat(join("n", &["t"]));
    script.beat(beat("n", -1));
    assert_eq!(type_of(&mut script), "consumer");
    for _ in 0..6 {
        a.turn(&mut script);
        b.turn(&mut script);
    }
    assert_eq!((a.held.len(), b.held.len()), (2, 2));
}

#[test]
fn a_late_classic_heartbeat_leaves_the_epoch_of_an_empty_group() {
    let mut script = Script::default();
    script.create_topic("t", 4);
    script.beat(join("n", &["t"]));
    script.beat(beat("n", -1));
    let epoch = script.describe().group_epoch;
    let late = purlin_base::protocol::messages::heartbeat::HeartbeatRequest {
        group_id: "g".into(),
        member_id: "gone".into(),
        ..Default::default()
    };
    script.call(4, Request::Heartbeat(late)).expect("refused at once");
    assert_eq!(script.describe().group_epoch, epoch);
}

/// A group without members becomes what the next one makes of it.
#[test]
fn empty_groups_change_their_type_at_once() {
    let mut script = Script::default();
    script.create_topic("t", 4);
    script.beat(join("n", &["t"]));
    script.beat(beat("n", -1));
    let mut a = Classic::new("a", false, &["t"]);
    for _ in 0..5 {
        a.turn(&mut script);
        script.advance(3_000);
    }
    assert_eq!((type_of(&mut script).as_str(), a.held.len()), ("classic", 4));
    a.leave(&mut script);
    script.fail_over();
    assert_eq!(numbers(&script.beat(join("n", &["t"])).assignment.expect("all")).len(), 4);
    script.fail_over();
}

#[test]
fn a_classic_member_leaves_a_consumer_group_with_an_old_request() {
    let mut script = Script::default();
    script.create_topic("t", 4);
    let (leaver, _) = classic_pair(&mut script);
    script.beat(join("n", &["t"]));
    assert_eq!(script.describe().members.len(), 3);
    assert_eq!(leaver.leave_alone(&mut script), ErrorCode::None);
    assert_eq!(script.describe().members.len(), 2);
    assert_eq!(leaver.leave_alone(&mut script), ErrorCode::UnknownMemberId);
}

/// A classic member that is told to rejoin and does not is put out, though it sends heartbeats.
#[test]
fn classic_members_have_to_join_in_time() {
    let mut script = Script::default();
    script.create_topic("t", 4);
    let (a, _) = classic_pair(&mut script);
    script.beat(join("n", &["t"]));
    let mut last = ErrorCode::None;
    for _ in 0..40 {
        last = a.beat(&mut script);
        if last == ErrorCode::UnknownMemberId {
            break;
        }
        assert_eq!(last, ErrorCode::RebalanceInProgress);
        let epoch = script.describe().members.iter().map(|member| member.member_epoch).max();
        script.beat(owning(beat("n", epoch.expect("a member")), &[]));
        script.advance(5_000);
    }
    assert_eq!(last, ErrorCode::UnknownMemberId);
}

#[test]
fn a_refused_join_gets_no_member_id() {
    let mut script = Script::default();
    script.create_topic("t", 1);
    script.beat(named(join("a", &["t"]), "one"));
    let metadata = Subscription::default().to_bytes(0);
    for (instance, code) in
        [("one", ErrorCode::FencedInstanceId), ("two", ErrorCode::UnknownMemberId)]
    {
        let protocol = JoinGroupProtocol {
            name: "range".into(),
            metadata: metadata.clone(),
            ..Default::default()
        };
        let request = JoinGroupRequest {
            group_id: "g".into(),
            member_id: "former".into(),
            group_instance_id: Some(instance.into()),
            session_timeout_ms: 10_000,
            protocol_type: CONSUMER.into(),
            protocols: vec![protocol],
            ..Default::default()
        };
        let Some(Response::JoinGroup(response)) = script.call(9, Request::JoinGroup(request))
        else {
            panic!("no response");
        };
        assert_eq!((response.error_code, response.member_id), (code, Str::EMPTY));
    }
}
