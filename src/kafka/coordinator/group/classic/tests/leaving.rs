//! LeaveGroup, and heartbeats of those who stay.

use super::*;

/// compat-traps 7, leave: several at once, each with its own error, and by static name.
#[test]
fn trap_7_leave_batch() {
    let mut room = Room::default();
    let dynamic = room.admit();
    room.settle(vec![consumer(&dynamic), named("a"), named("b")]);
    let left = room.leave(
        5,
        &[("", Some("a")), ("", Some("nobody")), ("stranger", None), (&dynamic, None), ("", None)],
    );
    assert_eq!(left.error_code, ErrorCode::None);
    let unknown = ErrorCode::UnknownMemberId;
    let errors: Vec<ErrorCode> = left.members.iter().map(|member| member.error_code).collect();
    assert_eq!(errors, [ErrorCode::None, unknown, unknown, ErrorCode::None, unknown]);
    assert_eq!(left.members[0].group_instance_id, Some("a".into()));
    assert_eq!(room.group().members().len(), 1);
    assert_eq!(room.group().state.name(), "PreparingRebalance");

    // Before version 3 one leaves, and its error is that of the whole.
    assert_eq!(room.leave(2, &[("stranger", None)]).error_code, unknown);
    let last = room.group().members().keys().next().expect("one is left").clone();
    assert_eq!(room.leave(2, &[(&last, None)]).error_code, ErrorCode::None);
    assert_eq!(room.group().state.name(), "Empty");
    room.script.fail_over();
    assert_eq!(room.group().generation, 2);
    assert_eq!(room.leave(5, &[(&last, None)]).members[0].error_code, unknown);
}

/// compat-traps 7, heartbeat: what a member hears in each state.
#[test]
fn trap_7_heartbeat_codes() {
    let mut room = Room::default();
    assert_eq!(room.beat(&"nobody".into(), 0), ErrorCode::UnknownMemberId);
    let id = room.admit();
    assert_eq!(room.beat(&id, 0), ErrorCode::UnknownMemberId, "it has yet to join");
    let ticket = room.join(9, consumer(&id));
    assert_eq!(room.beat(&id, 0), ErrorCode::RebalanceInProgress);
    room.script.advance(DELAY_MS);
    let joined = room.joined(ticket).expect("the delay is over");
    assert_eq!(room.beat(&id, 1), ErrorCode::None, "the assignment is being made");
    room.sync(&joined, &[(&id, "x")]);
    assert_eq!(room.beat(&id, 1), ErrorCode::None);
    assert_eq!(room.beat(&id, 0), ErrorCode::IllegalGeneration);
    assert_eq!(room.beat(&id, 2), ErrorCode::IllegalGeneration);
    room.leave(5, &[(&id, None)]);
    assert_eq!(room.beat(&id, 2), ErrorCode::UnknownMemberId);
}

#[test]
fn who_leaves_while_it_waits_is_answered() {
    let mut room = Room::default();
    let joined = room.form(2);
    let tickets = [&joined[0], &joined[1]].map(|one| room.join(9, consumer(&one.member_id)));
    let joined = tickets.map(|ticket| room.joined(ticket).expect("all have come"));
    let waiting = room.sync(&joined[1], &[]);
    room.leave(5, &[(&joined[1].member_id, None)]);
    let refused = room.synced(waiting).expect("it has left");
    assert_eq!(refused.error_code, ErrorCode::UnknownMemberId);
    let new = room.admit();
    let waiting = room.join(9, consumer(&new));
    room.leave(5, &[(&new, None)]);
    let refused = room.joined(waiting).expect("it has left");
    assert_eq!((refused.error_code, refused.member_id), (ErrorCode::UnknownMemberId, Str::EMPTY));
}
