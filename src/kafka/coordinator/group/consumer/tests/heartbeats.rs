//! Heartbeats of the new protocol, one by one.

use super::*;
use crate::group::offsets::tests::commit_as;
use crate::group::{Group, GroupConfig};

/// A member joins, gets everything, shares it with a second one, and gets it back.
#[test]
fn partitions_go_from_one_member_to_the_next() {
    let mut script = Script::default();
    let t = script.create_topic("t", 4);
    let first = script.beat(join("a", &["t"]));
    assert_eq!((first.member_epoch, first.heartbeat_interval_ms), (1, 5_000));
    assert_eq!(numbers(&first.assignment.expect("a join is answered in full")), [0, 1, 2, 3]);
    assert_eq!(script.state(), "Stable");

    // The second one waits until the first has given up what it should get.
    let second = script.beat(join("b", &["t"]));
    assert_eq!(second.member_epoch, 2);
    assert!(numbers(&second.assignment.expect("nothing yet, but that")).is_empty());
    assert_eq!(script.state(), "Reconciling");
    let response = script.beat(beat("a", 1));
    assert_eq!(response.member_epoch, 1);
    let left = numbers(&response.assignment.expect("it has to give up two"));
    assert_eq!(left.len(), 2);
    assert_eq!(script.beat(beat("a", 1)).assignment, None);
    assert_eq!(script.beat(beat("b", 2)).assignment, None);
    script.fail_over();
    assert_eq!(script.beat(beat("b", 2)).assignment, None);

    let done = script.beat(owning(beat("a", 1), &[(t, &left)]));
    assert_eq!((done.member_epoch, done.assignment), (2, None));
    let given = script.beat(beat("b", 2)).assignment.expect("what the first gave up");
    assert_eq!(numbers(&given).len(), 2);
    assert!(numbers(&given).iter().all(|partition| !left.contains(partition)));
    assert_eq!(script.state(), "Stable");

    let gone = script.beat(beat("b", -1));
    assert_eq!((gone.member_epoch, gone.assignment), (-1, None));
    let back = script.beat(beat("a", 2));
    assert_eq!((back.member_epoch, numbers(&back.assignment.expect("all"))), (3, vec![0, 1, 2, 3]));
    script.beat(beat("a", -1));
    assert_eq!(script.state(), "Empty");
    script.fail_over();
}

/// librdkafka repeats a heartbeat that timed out, and does not make it a full one.
#[test]
fn an_assignment_whose_response_was_lost_is_sent_again() {
    for fails_over in [false, true] {
        let mut script = Script::default();
        let t = script.create_topic("t", 2);
        script.beat(join("a", &["t"]));
        script.beat(owning(beat("a", 1), &[(t, &[0, 1])]));
        script.beat(join("b", &["t"]));
        let lose_then_repeat = |script: &mut Script, request: ConsumerGroupHeartbeatRequest| {
            let lost = script.beat(request.clone()).assignment.expect("a change");
            if fails_over {
                script.fail_over();
            }
            assert_eq!(script.beat(request.clone()).assignment, None);
            script.advance(5_000);
            assert_eq!(script.beat(request).assignment.as_ref(), Some(&lost));
            numbers(&lost)
        };
        let kept = lose_then_repeat(&mut script, beat("a", 1));
        script.beat(owning(beat("a", 1), &[(t, &kept)]));
        let gained = lose_then_repeat(&mut script, beat("b", 2));
        assert_eq!((kept.len(), gained.len()), (1, 1));

        script.beat(owning(beat("b", 2), &[(t, &gained)]));
        script.advance(5_000);
        assert_eq!(script.beat(beat("b", 2)).assignment, None, "it has confirmed");
    }
}

#[test]
fn a_heartbeat_that_changes_nothing_writes_nothing() {
    let mut script = Script::default();
    let t = script.create_topic("t", 1);
    script.beat(join("a", &["t"]));
    let written = script.log.len();
    script.beat(beat("a", 1));
    script.beat(owning(beat("a", 1), &[(t, &[0])]));
    assert_eq!(script.log.len(), written);
}

#[test]
fn members_that_are_silent_or_slow_are_put_out() {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    script.beat(join("a", &["t"]));
    script.beat(join("b", &["t"]));
    script.beat(beat("a", 1));
    for _ in 0..9 {
        script.advance(40_000);
        if script.refused(beat("a", 1)) != ErrorCode::None {
            break;
        }
        script.beat(beat("b", 2));
    }
    // It never said that it gave up its partition.
    assert_eq!(script.refused(beat("a", 1)), ErrorCode::UnknownMemberId);
    let all = script.beat(owning(beat("b", 2), &[(t, &[])]));
    assert_eq!(numbers(&all.assignment.expect("all")), [0, 1]);
    script.advance(44_999);
    assert_eq!(script.state(), "Stable");
    script.advance(1);
    assert_eq!(script.state(), "Empty");
}

/// Section 8, member: server-made ids.
#[test]
fn trap_8_member_ids_come_from_the_client() {
    let mut script = Script::default();
    script.create_topic("t", 1);
    let joined = script.beat(join("mine", &["t"]));
    assert_eq!(joined.member_id, Some("mine".into()));
    assert_eq!(script.refused(join("", &["t"])), ErrorCode::InvalidRequest);
    let old = script.beat_in(0, join("", &["t"]));
    assert_eq!(old.error_code, ErrorCode::None);
    assert!(old.member_id.is_some_and(|id| !id.is_empty()));
    assert_eq!(script.beat_in(0, beat("", 1)).error_code, ErrorCode::InvalidRequest);
}

/// Section 8, safety: a partition granted before it was released.
#[test]
fn trap_8_safety_a_null_list_gives_up_nothing() {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    script.beat(join("a", &["t"]));
    script.beat(join("b", &["t"]));
    let left = numbers(&script.beat(beat("a", 1)).assignment.expect("one less"));
    for _ in 0..3 {
        script.beat(beat("a", 1));
        script.beat(owning(beat("a", 1), &[(t, &[0, 1])]));
        assert_eq!(script.beat(beat("b", 2)).assignment, None);
    }
    script.beat(owning(beat("a", 1), &[(t, &left)]));
    assert!(script.beat(beat("b", 2)).assignment.is_some());
}

/// Section 8, epochs: a lost response.
#[test]
fn trap_8_epochs_a_lost_answer_does_not_fence() {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    script.beat(join("a", &["t"]));
    // The first response is lost: the client joins again.
    let again = script.beat(join("a", &["t"]));
    assert_eq!((again.member_epoch, numbers(&again.assignment.expect("full"))), (1, vec![0, 1]));
    script.create_topic("t", 3);
    assert_eq!(script.beat(beat("a", 1)).member_epoch, 2);
    // That response is lost as well.
    assert_eq!(script.refused(beat("a", 1)), ErrorCode::FencedMemberEpoch);
    let more = owning(beat("a", 1), &[(t, &[0, 7])]);
    assert_eq!(script.refused(more), ErrorCode::FencedMemberEpoch);
    assert_eq!(script.beat(owning(beat("a", 1), &[(t, &[0, 1])])).member_epoch, 2);
    assert_eq!(script.refused(beat("a", 3)), ErrorCode::FencedMemberEpoch);
    // One that was fenced comes back as itself.
    assert_eq!(script.beat(join("a", &["t"])).member_epoch, 2);
}

/// Section 8, epochs: leaving.
#[test]
fn trap_8_epochs_static_members_leave_for_a_while() {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    script.beat(named(join("a", &["t"]), "one"));
    script.beat(named(join("b", &["t"]), "two"));
    let kept = numbers(&script.beat(named(beat("a", 1), "one")).assignment.expect("one less"));
    script.beat(named(owning(beat("a", 1), &[(t, &kept)]), "one"));
    script.beat(named(beat("b", 2), "two"));
    assert_eq!(script.refused(beat("a", -2)), ErrorCode::InvalidRequest);
    assert_eq!(script.refused(beat("a", -3)), ErrorCode::InvalidRequest);

    assert_eq!(script.refused(named(join("c", &["t"]), "one")), ErrorCode::UnreleasedInstanceId);
    assert_eq!(script.beat(named(beat("a", -2), "one")).member_epoch, -2);
    script.fail_over();
    assert_eq!(script.beat(named(beat("b", 2), "two")).assignment, None);
    let back = script.beat(named(join("c", &["t"]), "one"));
    assert_eq!((back.member_epoch, numbers(&back.assignment.expect("full"))), (2, kept));
    assert_eq!(script.refused(named(beat("a", 2), "one")), ErrorCode::FencedInstanceId);
    assert_eq!(script.refused(named(beat("x", 2), "none")), ErrorCode::UnknownMemberId);
    script.fail_over();

    // One that does not come back is put out.
    assert_eq!(script.beat(named(beat("c", -2), "one")).member_epoch, -2);
    script.advance(30_000);
    script.beat(named(beat("b", 2), "two"));
    script.advance(15_000);
    let all = script.beat(named(beat("b", 2), "two")).assignment.expect("all");
    assert_eq!(numbers(&all), [0, 1]);
}

/// Section 8, join: validation too strict or loose.
#[test]
fn trap_8_join_is_validated_as_in_kafka() {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    let good = join("a", &["t"]);
    for wrong in [
        ConsumerGroupHeartbeatRequest { group_id: " ".into(), ..good.clone() },
        ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..good.clone() },
        ConsumerGroupHeartbeatRequest { topic_partitions: None, ..good.clone() },
        ConsumerGroupHeartbeatRequest { subscribed_topic_names: None, ..good.clone() },
        ConsumerGroupHeartbeatRequest { rack_id: Some("".into()), ..good.clone() },
        owning(good.clone(), &[(t, &[0])]),
        named(good.clone(), " "),
    ] {
        assert_eq!(script.refused(wrong.clone()), ErrorCode::InvalidRequest, "{wrong:?}");
    }
    let nothing = script.beat(join("a", &[]));
    assert_eq!(nothing.assignment.map(|assignment| assignment.topic_partitions), Some(Vec::new()));
}

/// Section 8, response: the assignment always or never sent.
#[test]
fn trap_8_response_has_the_assignment_when_it_matters() {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    assert!(script.beat(join("a", &["t"])).assignment.is_some());
    assert_eq!(script.beat(owning(beat("a", 1), &[(t, &[0, 1])])).assignment, None);
    // All that a full heartbeat says: the client has missed a response.
    let full = ConsumerGroupHeartbeatRequest { member_epoch: 1, ..join("a", &["t"]) };
    let full = script.beat(owning(full, &[(t, &[0, 1])]));
    assert_eq!(numbers(&full.assignment.expect("in full")), [0, 1]);
}

/// Section 8, errors: unknown group, member, assignor.
#[test]
fn trap_8_errors_are_kafkas() {
    let mut script = Script::new(GroupConfig { consumer_size_max: 1, ..Default::default() });
    script.create_topic("t", 2);
    assert_eq!(script.refused(beat("a", 1)), ErrorCode::GroupIdNotFound);
    assert_eq!(script.refused(beat("a", -1)), ErrorCode::GroupIdNotFound);
    script.beat(join("a", &["t"]));
    assert_eq!(script.refused(beat("b", 1)), ErrorCode::UnknownMemberId);
    assert_eq!(script.refused(beat("b", -1)), ErrorCode::UnknownMemberId);
    assert_eq!(script.refused(join("b", &["t"])), ErrorCode::GroupMaxSizeReached);
    let assignor = Some("sticky".into());
    let other = ConsumerGroupHeartbeatRequest { server_assignor: assignor, ..join("a", &["t"]) };
    assert_eq!(script.refused(other), ErrorCode::UnsupportedAssignor);
    let assignor = Some("range".into());
    let range = ConsumerGroupHeartbeatRequest { server_assignor: assignor, ..beat("a", 1) };
    script.beat(range);
    assert_eq!(script.describe().assignor_name, "range");
}

/// Section 8, commit: the epoch on commits.
#[test]
fn trap_8_commit_checks_the_epoch() {
    let mut script = Script::default();
    script.create_topic("t", 2);
    script.beat(join("a", &["t"]));
    let Some(Group::Consumer(group)) = script.groups.table.groups.get("g") else {
        panic!("a consumer group");
    };
    assert!(group.is_subscribed("t") && !group.is_subscribed("u") && !group.is_empty());
    let mut commit =
        |version, member, epoch| commit_as(&mut script, version, member, epoch, ("t", 0, 1));
    assert_eq!(commit(9, "a", 1), ErrorCode::None);
    assert_eq!(commit(9, "a", 0), ErrorCode::StaleMemberEpoch);
    assert_eq!(commit(9, "a", 2), ErrorCode::StaleMemberEpoch);
    assert_eq!(commit(8, "a", 0), ErrorCode::UnsupportedVersion);
    assert_eq!(commit(9, "b", 1), ErrorCode::UnknownMemberId);
    assert_eq!(commit(9, "", -1), ErrorCode::UnknownMemberId);
}

/// Section 8, topics: new and changed ones lead to a new assignment.
#[test]
fn trap_8_topics_that_change_are_assigned_anew() {
    let mut script = Script::default();
    let nothing = script.beat(join("a", &["t", "u"]));
    assert!(numbers(&nothing.assignment.expect("full")).is_empty());
    script.create_topic("t", 1);
    script.create_topic("other", 1);
    let response = script.beat(beat("a", 1));
    assert_eq!((response.member_epoch, numbers(&response.assignment.expect("t"))), (2, vec![0]));
    assert_eq!(script.beat(beat("a", 2)).member_epoch, 2);
    // The client may not know the topic's id yet, and says that it has nothing: it is not lost to it.
    assert_eq!(script.beat(owning(beat("a", 2), &[])).assignment, None);
    script.create_topic("t", 3);
    script.fail_over();
    assert_eq!(numbers(&script.beat(beat("a", 2)).assignment.expect("more")), [0, 1, 2]);
    script.delete_topic("t");
    let less = script.beat(beat("a", 3));
    assert!(numbers(&less.assignment.expect("none")).is_empty());
}
