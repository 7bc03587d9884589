//! Sessions, and how long a group waits for whom.

use super::*;

/// compat-traps 7, timing: who waits for us cannot send heartbeats, and stays in; a new member's
/// JoinGroup waits five minutes at most; who joins and never syncs is put out.
#[test]
fn trap_7_timing_members_that_wait_do_not_expire() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(3);
    let ids: Vec<Str> = joined.iter().map(|one| one.member_id.clone()).collect();
    let waiting = fixture.join(9, consumer(&ids[0]));
    for _ in 0..5 {
        // The third goes on sending heartbeats, and takes its time to join.
        fixture.script.advance(i64::from(SESSION_MS) - 1);
        assert_eq!(fixture.beat(&ids[2], 1), ErrorCode::RebalanceInProgress);
    }
    assert_eq!(fixture.group().members().len(), 2, "the silent one is out");
    assert_eq!(fixture.joined(waiting), None);
    let third = fixture.join(9, consumer(&ids[2]));
    let leader = fixture.joined(waiting).expect("all have come");
    assert_eq!(leader.generation_id, 2);

    // The leader is slow to assign, but alive; the other waits in SyncGroup, and stays in.
    let third = fixture.joined(third).expect("all have come");
    let sync = fixture.sync(&third, &[]);
    for _ in 0..5 {
        fixture.script.advance(i64::from(SESSION_MS) - 1);
        assert_eq!(fixture.beat(&leader.member_id, 2), ErrorCode::None);
    }
    assert_eq!(fixture.synced(sync), None);
    fixture.sync(&leader, &[(&third.member_id, "x")]);
    assert_eq!(fixture.synced(sync).expect("an answer").assignment, "x");
    fixture.script.advance(i64::from(SESSION_MS) - 1);
    assert_eq!(fixture.beat(&third.member_id, 2), ErrorCode::None);
}

#[test]
fn who_joins_and_never_fetches_its_assignment_is_put_out() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(2);
    let tickets = [&joined[0], &joined[1]].map(|one| fixture.join(9, consumer(&one.member_id)));
    let joined = tickets.map(|ticket| fixture.joined(ticket).expect("all have come"));
    fixture.sync(&joined[0], &[]);
    for _ in 0..7 {
        fixture.script.advance(i64::from(SESSION_MS) - 1);
        fixture.beat(&joined[0].member_id, 2);
        fixture.beat(&joined[1].member_id, 2);
    }
    assert_eq!(fixture.beat(&joined[0].member_id, 2), ErrorCode::RebalanceInProgress);
    assert_eq!(fixture.beat(&joined[1].member_id, 2), ErrorCode::UnknownMemberId);
}

#[test]
fn a_new_member_waits_five_minutes_at_most() {
    let mut fixture = GroupFixture::default();
    let patient = |id: &Str| JoinGroupRequest { rebalance_timeout_ms: 1_000_000, ..consumer(id) };
    let first = fixture.admit();
    let joined = fixture.settle(vec![patient(&first)]).remove(0);
    let second = fixture.admit();
    let waiting = fixture.join(9, patient(&second));
    for _ in 0..31 {
        assert_eq!(fixture.joined(waiting), None);
        fixture.beat(&joined.member_id, 1);
        fixture.script.advance(i64::from(SESSION_MS) - 1);
    }
    let refused = fixture.joined(waiting).expect("the time is over");
    assert_eq!(refused.error_code, ErrorCode::UnknownMemberId);
}

/// compat-traps 7, timing: a group that was empty waits for more members, a delay at a time, up to the
/// rebalance timeout; later rounds end once all are there.
#[test]
fn trap_7_timing_initial_delay() {
    let mut fixture = GroupFixture::default();
    let first = fixture.join(3, consumer(&Str::EMPTY));
    fixture.script.advance(DELAY_MS - 1);
    assert_eq!(fixture.joined(first), None);
    fixture.script.advance(1);
    let joined = fixture.joined(first).expect("nobody else has come");
    assert_eq!(joined.generation_id, 1);
    let second = fixture.join(3, consumer(&Str::EMPTY));
    let again = fixture.join(3, consumer(&joined.member_id));
    assert!(
        fixture.joined(second).is_some() && fixture.joined(again).is_some(),
        "no delay any more"
    );

    // With somebody new in every delay it goes on, but not for ever.
    let mut fixture = GroupFixture::default();
    let first = fixture.join(3, consumer(&Str::EMPTY));
    let mut rounds = 0;
    while fixture.joined(first).is_none() {
        fixture.join(3, consumer(&Str::EMPTY));
        fixture.script.advance(DELAY_MS);
        rounds += 1;
    }
    assert_eq!(rounds * DELAY_MS, i64::from(REBALANCE_MS));

    let mut fixture =
        GroupFixture::new(GroupConfig { initial_rebalance_delay_ms: 0, ..GroupConfig::default() });
    let first = fixture.join(3, consumer(&Str::EMPTY));
    assert!(fixture.joined(first).is_some());
}

/// compat-traps 7, timing: version 0 has no rebalance timeout; its session timeout stands in.
#[test]
fn trap_7_timing_rebalance_timeout_of_version_0() {
    let mut fixture = GroupFixture::default();
    let request = JoinGroupRequest { rebalance_timeout_ms: -1, ..consumer(&Str::EMPTY) };
    let ticket = fixture.join(0, request);
    let member = fixture.group().members().values().next().expect("a member");
    assert_eq!(member.rebalance_timeout_ms, SESSION_MS);
    fixture.script.advance(DELAY_MS);
    assert!(fixture.joined(ticket).is_some());
}

#[test]
fn who_does_not_join_again_in_time_is_out() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(2);
    let leader = fixture.join(9, consumer(&joined[0].member_id));
    for _ in 0..7 {
        assert_eq!(fixture.joined(leader), None);
        fixture.beat(&joined[1].member_id, 1);
        fixture.script.advance(i64::from(SESSION_MS) - 1);
    }
    let leader = fixture.joined(leader).expect("the time to join is over");
    assert_eq!(leader.members.len(), 1);
    assert_eq!(fixture.beat(&joined[1].member_id, 1), ErrorCode::UnknownMemberId);
    // Silence ends the last one, too; what is left is stored.
    fixture.script.advance(2 * i64::from(REBALANCE_MS));
    assert_eq!(fixture.group().state.name(), "Empty");
    fixture.script.fail_over();
    assert_eq!(fixture.group().generation, 3);
}
