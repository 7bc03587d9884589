//! LeaveGroup, and heartbeats of those who stay.

use super::*;

/// compat-traps 7, leave: several at once, each with its own error, and by instance id.
#[test]
fn trap_7_leave_batch() {
    let mut fixture = GroupFixture::default();
    let dynamic = fixture.admit();
    fixture.settle(vec![consumer(&dynamic), named("a"), named("b")]);
    let left = fixture.leave(
        5,
        &[("", Some("a")), ("", Some("nobody")), ("stranger", None), (&dynamic, None), ("", None)],
    );
    assert_eq!(left.error_code, ErrorCode::None);
    let unknown = ErrorCode::UnknownMemberId;
    let errors: Vec<ErrorCode> = left.members.iter().map(|member| member.error_code).collect();
    assert_eq!(errors, [ErrorCode::None, unknown, unknown, ErrorCode::None, unknown]);
    assert_eq!(left.members[0].group_instance_id, Some("a".into()));
    assert_eq!(fixture.group().members().len(), 1);
    assert_eq!(fixture.group().state.name(), "PreparingRebalance");

    // Before version 3 one leaves, and its error is that of the whole.
    assert_eq!(fixture.leave(2, &[("stranger", None)]).error_code, unknown);
    let last = fixture.group().members().keys().next().expect("one is left").clone();
    assert_eq!(fixture.leave(2, &[(&last, None)]).error_code, ErrorCode::None);
    assert_eq!(fixture.group().state.name(), "Empty");
    fixture.script.fail_over();
    assert_eq!(fixture.group().generation, 2);
    assert_eq!(fixture.leave(5, &[(&last, None)]).members[0].error_code, unknown);
}

/// compat-traps 7, heartbeat: what a member hears in each state.
#[test]
fn trap_7_heartbeat_codes() {
    let mut fixture = GroupFixture::default();
    assert_eq!(fixture.beat(&"nobody".into(), 0), ErrorCode::UnknownMemberId);
    let id = fixture.admit();
    assert_eq!(fixture.beat(&id, 0), ErrorCode::UnknownMemberId, "it has yet to join");
    let ticket = fixture.join(9, consumer(&id));
    assert_eq!(fixture.beat(&id, 0), ErrorCode::RebalanceInProgress);
    fixture.script.advance(DELAY_MS);
    let joined = fixture.joined(ticket).expect("the delay is over");
    assert_eq!(fixture.beat(&id, 1), ErrorCode::None, "the assignment is being made");
    fixture.sync(&joined, &[(&id, "x")]);
    assert_eq!(fixture.beat(&id, 1), ErrorCode::None);
    assert_eq!(fixture.beat(&id, 0), ErrorCode::IllegalGeneration);
    assert_eq!(fixture.beat(&id, 2), ErrorCode::IllegalGeneration);
    fixture.leave(5, &[(&id, None)]);
    assert_eq!(fixture.beat(&id, 2), ErrorCode::UnknownMemberId);
}

#[test]
fn who_leaves_while_it_waits_is_answered() {
    let mut fixture = GroupFixture::default();
    let joined = fixture.form(2);
    let tickets = [&joined[0], &joined[1]].map(|one| fixture.join(9, consumer(&one.member_id)));
    let joined = tickets.map(|ticket| fixture.joined(ticket).expect("all have come"));
    let waiting = fixture.sync(&joined[1], &[]);
    fixture.leave(5, &[(&joined[1].member_id, None)]);
    let refused = fixture.synced(waiting).expect("it has left");
    assert_eq!(refused.error_code, ErrorCode::UnknownMemberId);
    let new = fixture.admit();
    let waiting = fixture.join(9, consumer(&new));
    fixture.leave(5, &[(&new, None)]);
    let refused = fixture.joined(waiting).expect("it has left");
    assert_eq!((refused.error_code, refused.member_id), (ErrorCode::UnknownMemberId, Str::EMPTY));
}
