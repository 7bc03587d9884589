//! Who may commit offsets.

use super::*;

/// compat-traps 7, commit: outside of the group's protocol only while it has no members; not while the
/// assignment is being made.
#[test]
fn trap_7_commit_during_rebalance() {
    let mut fixture = GroupFixture::default();
    let id = fixture.admit();
    assert_eq!(fixture.group().check_commit("", None, -1), Ok(()));
    let ticket = fixture.join(9, consumer(&id));
    let check = |fixture: &GroupFixture, id: &str, generation| {
        fixture.group().check_commit(id, None, generation)
    };
    assert_eq!(check(&fixture, "", -1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(check(&fixture, &id, 0), Ok(()), "it may finish what it has read before it joins");
    fixture.script.advance(DELAY_MS);
    let joined = fixture.joined(ticket).expect("the delay is over");
    assert_eq!(check(&fixture, &id, 1), Err(ErrorCode::RebalanceInProgress));
    fixture.sync(&joined, &[]);
    assert_eq!(check(&fixture, &id, 1), Ok(()));
    assert_eq!(check(&fixture, &id, 0), Err(ErrorCode::IllegalGeneration));
    assert_eq!(check(&fixture, &id, -1), Err(ErrorCode::IllegalGeneration));
    assert_eq!(check(&fixture, "other", 1), Err(ErrorCode::UnknownMemberId));
    assert_eq!(check(&fixture, "", -1), Err(ErrorCode::UnknownMemberId));

    let mut fixture = GroupFixture::default();
    let old = fixture.settle(vec![named("a")]).remove(0);
    fixture.join_now(9, named("a"));
    let zombie = fixture.group().check_commit(&old.member_id, Some("a"), 1);
    assert_eq!(zombie, Err(ErrorCode::FencedInstanceId));
}
