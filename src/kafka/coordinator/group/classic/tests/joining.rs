//! JoinGroup and SyncGroup, and what a group makes of members that differ.

use super::*;

#[test]
fn members_join_one_of_them_assigns_and_all_fetch_what_they_got() {
    let mut fixture = GroupFixture::default();
    let ids = [fixture.admit(), fixture.admit()];
    let tickets = [fixture.join(9, consumer(&ids[0])), fixture.join(9, consumer(&ids[1]))];
    assert_eq!(fixture.joined(tickets[0]), None);
    fixture.script.advance(2 * DELAY_MS);
    let joined = tickets.map(|ticket| fixture.joined(ticket).expect("the delay is over"));
    assert_eq!((joined[0].generation_id, &joined[0].leader), (1, &ids[0]));
    assert_eq!((joined[1].generation_id, &joined[1].leader), (1, &ids[0]));
    assert_eq!(joined[0].protocol_name, Some("range".into()));
    assert_eq!(joined[0].protocol_type, Some("consumer".into()));
    let members: Vec<&Str> = joined[0].members.iter().map(|member| &member.member_id).collect();
    assert_eq!(members, [&ids[0], &ids[1]]);
    assert_eq!(joined[0].members[0].metadata, subscription(&["t"]));
    assert!(joined[1].members.is_empty(), "only the leader is told who is there");

    let follower = fixture.sync(&joined[1], &[]);
    assert_eq!(fixture.synced(follower), None);
    assert!(fixture.script.log.is_empty());
    let leader = fixture.sync(&joined[0], &[(&ids[0], "a"), (&ids[1], "b")]);
    assert_eq!(fixture.script.log.len(), 1);
    assert_eq!(fixture.synced(leader).expect("an answer").assignment, "a");
    let follower = fixture.synced(follower).expect("an answer");
    assert_eq!(follower.assignment, "b");
    assert_eq!(follower.protocol_name, Some("range".into()));

    // Another node goes on where this one was.
    fixture.script.fail_over();
    assert_eq!(fixture.beat(&ids[1], 1), ErrorCode::None);
    let again = fixture.sync(&joined[1], &[]);
    assert_eq!(fixture.synced(again).expect("an answer").assignment, "b");
    // What was in memory alone, as a rebalance under way, is forgotten.
    fixture.join(9, consumer(&ids[0]));
    assert_eq!(fixture.beat(&ids[1], 1), ErrorCode::RebalanceInProgress);
    fixture.script.fail_over();
    assert_eq!(fixture.beat(&ids[1], 1), ErrorCode::None);
}

/// compat-traps 7, join: an id before anything else from version 4 on, for dynamic members without
/// one; it is forgotten after a session.
#[test]
fn trap_7_join_member_id_required() {
    let mut fixture = GroupFixture::default();
    let old = fixture.join(3, consumer(&Str::EMPTY));
    assert_eq!(fixture.joined(old), None, "older clients are let in directly");
    let id = fixture.admit();
    let forgotten = fixture.admit();
    assert_ne!(id, forgotten);
    let new = fixture.join(4, consumer(&id));
    fixture.script.advance(i64::from(SESSION_MS));
    assert_eq!(fixture.joined(new).expect("an answer").error_code, ErrorCode::None);
    assert_eq!(fixture.joined(old).expect("an answer").generation_id, 1);
    let late = fixture.join_now(4, consumer(&forgotten));
    assert_eq!(late.error_code, ErrorCode::UnknownMemberId);
}

/// compat-traps 7, static: the id of a member begins with its instance id, or with the client's.
#[test]
fn trap_7_static_id_format() {
    let mut fixture = GroupFixture::default();
    let request = Request::JoinGroup(consumer(&Str::EMPTY));
    let ticket = fixture.script.send_as(caller(9, "app", "1234"), request);
    assert_eq!(fixture.joined(ticket).expect("an answer").member_id, "app-1234");
    let request = Request::JoinGroup(named("i-1"));
    let ticket = fixture.script.send_as(caller(9, "app", "5678"), request);
    fixture.script.advance(i64::from(REBALANCE_MS));
    assert_eq!(fixture.joined(ticket).expect("an answer").member_id, "i-1-5678");
}

/// compat-traps 7, limits: what is wrong with a JoinGroup, and in which order.
#[test]
fn trap_7_limits_join_argument_checks() {
    let mut fixture = GroupFixture::new(GroupConfig { size_max: 2, ..GroupConfig::default() });
    let nameless = JoinGroupRequest { group_id: Str::EMPTY, ..consumer(&Str::EMPTY) };
    assert_eq!(fixture.join_now(9, nameless).error_code, ErrorCode::InvalidGroupId);
    for session_timeout_ms in [-1, 0, 5_999, 1_800_001] {
        let request = JoinGroupRequest { session_timeout_ms, ..consumer(&Str::EMPTY) };
        assert_eq!(fixture.join_now(9, request).error_code, ErrorCode::InvalidSessionTimeout);
    }
    let unknown = fixture.join_now(9, consumer(&"nobody".into()));
    assert_eq!(unknown.error_code, ErrorCode::UnknownMemberId);
    assert!(fixture.script.groups.table.groups.is_empty(), "refusals make no groups");
    let joined = fixture.form(2);
    let full = fixture.join_now(9, consumer(&Str::EMPTY));
    assert_eq!(full.error_code, ErrorCode::GroupMaxSizeReached);
    assert_eq!(fixture.beat(&joined[0].member_id, 1), ErrorCode::None);
}

/// compat-traps 7, protocol: one type, and a protocol that suits all.
#[test]
fn trap_7_protocol_mismatch() {
    let mut fixture = GroupFixture::default();
    let refused = |fixture: &mut GroupFixture, request| {
        let response = fixture.join_now(3, request);
        assert_eq!(response.error_code, ErrorCode::InconsistentGroupProtocol);
    };
    let no_id = Str::EMPTY;
    let one = |name| [(name, Bytes::from_static(b"x"))];
    refused(&mut fixture, with_protocols(&no_id, "consumer", &[]));
    refused(&mut fixture, with_protocols(&no_id, "", &one("a")));

    // Not only consumers: Connect's workers speak of something else, and nobody reads it.
    let both = [("a", Bytes::from_static(b"1")), ("b", Bytes::from_static(b"2"))];
    let turned = [both[1].clone(), both[0].clone()];
    let tickets = [&both, &turned, &turned]
        .map(|protocols| fixture.join(3, with_protocols(&no_id, "connect", protocols)));
    refused(&mut fixture, with_protocols(&no_id, "consumer", &one("a")));
    refused(&mut fixture, with_protocols(&no_id, "connect", &one("c")));
    fixture.script.advance(2 * DELAY_MS);
    let joined = tickets.map(|ticket| fixture.joined(ticket).expect("an answer"));
    for joined in &joined {
        assert_eq!(joined.protocol_name, Some("b".into()), "two of three like it better");
        assert_eq!(joined.protocol_type, Some("connect".into()));
        assert!(joined.members.iter().all(|member| member.metadata == "2"));
    }
    // One that only knows the other protocol changes the choice.
    fixture.join(3, with_protocols(&no_id, "connect", &one("a")));
    for joined in &joined {
        fixture.join(3, with_protocols(&joined.member_id, "connect", &both));
    }
    assert_eq!(fixture.group().protocol, Some("a".into()));
}

/// compat-traps 7, protocol: SyncGroup names what it goes by from version 5 on, and must be right.
#[test]
fn trap_7_protocol_of_a_sync() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(1).remove(0);
    for (kind, name) in
        [(None, Some("range")), (Some("x"), Some("range")), (Some("consumer"), None)]
    {
        let request = SyncGroupRequest {
            group_id: "g".into(),
            generation_id: 1,
            member_id: joined.member_id.clone(),
            protocol_type: kind.map(Str::from),
            protocol_name: name.map(Str::from),
            ..Default::default()
        };
        let Some(Response::SyncGroup(synced)) = fixture.script.call(5, Request::SyncGroup(request))
        else {
            panic!("an answer at once")
        };
        assert_eq!(synced.error_code, ErrorCode::InconsistentGroupProtocol);
    }
}

/// compat-traps 7, rejoin: the leader and whoever has changed begin a rebalance; others are told the
/// generation that there is.
#[test]
fn trap_7_rejoin_leader_versus_follower() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(2);
    let leader = joined[0].member_id.clone();
    let follower = joined[1].member_id.clone();
    let same = fixture.join_now(9, consumer(&follower));
    assert_eq!((same.generation_id, same.error_code), (1, ErrorCode::None));
    assert!(same.members.is_empty());
    assert_eq!(fixture.beat(&leader, 1), ErrorCode::None, "nobody is disturbed");

    let ticket = fixture.join(9, consumer(&leader));
    assert_eq!(fixture.joined(ticket), None);
    assert_eq!(fixture.beat(&follower, 1), ErrorCode::RebalanceInProgress);
    assert_eq!(fixture.join_now(9, consumer(&follower)).generation_id, 2);
    assert_eq!(fixture.joined(ticket).expect("all have come").members.len(), 2);

    // Between join and sync: who asks again is told again, who has changed begins anew.
    assert_eq!(fixture.join_now(9, consumer(&leader)).members.len(), 2);
    let changed = with_protocols(&follower, "consumer", &[("range", subscription(&["t", "u"]))]);
    let ticket = fixture.join(9, changed);
    assert_eq!(fixture.joined(ticket), None);
    assert_eq!(fixture.join_now(9, consumer(&leader)).generation_id, 3);
    assert!(fixture.group().is_subscribed("u"));
    assert!(!fixture.group().is_subscribed("v"));
}

/// compat-traps 7, sync: each member gets the leader's bytes, whatever they are.
#[test]
fn trap_7_sync_assignments_are_delivered_as_they_are() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(3);
    let ids: Vec<Str> = joined.iter().map(|joined| joined.member_id.clone()).collect();
    let tickets: Vec<Ticket> = ids.iter().map(|id| fixture.join(9, consumer(id))).collect();
    let again = tickets.iter().map(|ticket| fixture.joined(*ticket).expect("all have come"));
    let again: Vec<JoinGroupResponse> = again.collect();
    let followers = [fixture.sync(&again[1], &[]), fixture.sync(&again[2], &[])];
    let odd = "\0\u{1}no assignment at all";
    let leader = fixture.sync(&again[0], &[(&ids[0], ""), (&ids[1], odd), (&"nobody".into(), "x")]);
    assert_eq!(fixture.synced(leader).expect("an answer").assignment, "");
    assert_eq!(fixture.synced(followers[0]).expect("an answer").assignment, odd);
    assert_eq!(fixture.synced(followers[1]).expect("an answer").assignment, "", "left out");
}

/// compat-traps 7, concurrency: rebalances that follow each other lose no member on its way.
#[test]
fn trap_7_concurrency_no_member_is_lost_between_join_and_sync() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(2);
    let ids = [joined[0].member_id.clone(), joined[1].member_id.clone()];
    let mut generation = 1;
    for _ in 0..5 {
        let new = fixture.admit();
        let newcomer = fixture.join(9, consumer(&new));
        let old = ids.clone().map(|id| fixture.join(9, consumer(&id)));
        let old = old.map(|ticket| fixture.joined(ticket).expect("all have come"));
        generation += 1;
        assert_eq!(fixture.joined(newcomer).expect("all have come").generation_id, generation);
        // One waits for its assignment when the next newcomer comes.
        let waiting = fixture.sync(&old[1], &[]);
        let next = fixture.admit();
        fixture.join(9, consumer(&next));
        let refused = fixture.synced(waiting).expect("the assignment will not come");
        assert_eq!(refused.error_code, ErrorCode::RebalanceInProgress);
        assert_eq!(fixture.beat(&old[1].member_id, generation), ErrorCode::RebalanceInProgress);
        for id in [&new, &next] {
            assert_eq!(fixture.leave(5, &[(id, None)]).members[0].error_code, ErrorCode::None);
        }
        let old = ids.clone().map(|id| fixture.join(9, consumer(&id)));
        generation += 1;
        for ticket in old {
            assert_eq!(fixture.joined(ticket).expect("all have come").generation_id, generation);
        }
    }
}

#[test]
fn what_a_group_may_bring_along_is_bounded() {
    use crate::limits::{GROUP_ASSIGNMENTS_BYTES_MAX, GROUP_MEMBERS_BYTES_MAX};
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(1).remove(0);
    let large = Bytes::from(vec![0; GROUP_MEMBERS_BYTES_MAX]);
    let request = with_protocols(&Str::EMPTY, "consumer", &[("range", large)]);
    assert_eq!(fixture.join_now(3, request).error_code, ErrorCode::GroupMaxSizeReached);
    assert_eq!(fixture.beat(&joined.member_id, 1), ErrorCode::None);

    let ticket = fixture.join(9, consumer(&joined.member_id));
    let joined = fixture.joined(ticket).expect("it is alone");
    let large = "x".repeat(GROUP_ASSIGNMENTS_BYTES_MAX + 1);
    let ticket = fixture.sync(&joined, &[(&joined.member_id, &large)]);
    let refused = fixture.synced(ticket).expect("an answer");
    assert_eq!(refused.error_code, ErrorCode::UnknownServerError);
    assert_eq!(fixture.beat(&joined.member_id, 2), ErrorCode::RebalanceInProgress);

    // All is given back when nobody is left.
    fixture.leave(5, &[(&joined.member_id, None)]);
    assert_eq!(fixture.script.groups.table.members_bytes, 0);
}

#[test]
fn a_large_group_forms_and_is_one_record() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(5_000);
    assert_eq!(joined[0].members.len(), 5_000);
    assert_eq!(fixture.script.log.len(), 1);
}
