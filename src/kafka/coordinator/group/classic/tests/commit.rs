//! Who may commit offsets.

use super::*;

/// compat-traps 7, commit: outside of the group's protocol only while it has no members; not while the
/// assignment is being made.
#[test]
fn trap_7_commit_during_rebalance() {
    let mut room = Room::default();
    let id = room.admit();
    assert_eq!(room.group().check_commit("", None, -1), Ok(()));
    let ticket = room.join(9, consumer(&id));
    let check = |room: &Room, id: &str, generation| room.group().check_commit(id, None, generation);
    assert_eq!(check(&room, "", -1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(check(&room, &id, 0), Ok(()), "it may finish what it has read before it joins");
    room.script.advance(DELAY_MS);
    let joined = room.joined(ticket).expect("the delay is over");
    assert_eq!(check(&room, &id, 1), Err(ErrorCode::RebalanceInProgress));
    room.sync(&joined, &[]);
    assert_eq!(check(&room, &id, 1), Ok(()));
    assert_eq!(check(&room, &id, 0), Err(ErrorCode::IllegalGeneration));
    assert_eq!(check(&room, &id, -1), Err(ErrorCode::IllegalGeneration));
    assert_eq!(check(&room, "other", 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(check(&room, "", -1), Err(ErrorCode::UnknownMemberId));

    let mut room = Room::default();
    let old = room.settle(vec![named("a")]).remove(0);
    room.join_now(9, named("a"));
    let zombie = room.group().check_commit(&old.member_id, Some("a"), 1);
    assert_eq!(zombie, Err(ErrorCode::FencedInstanceId));
}
