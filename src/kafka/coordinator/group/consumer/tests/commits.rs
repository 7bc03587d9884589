//! Commits that cross a change of their member's epoch (KIP-1251).

use super::*;
use crate::group::offsets::tests::{all, commit_as};
use crate::group::record::{OffsetKey, OffsetValue, Record};
use purlin_base::types::{Offset, ProducerId};

const OK: ErrorCode = ErrorCode::None;
const STALE: ErrorCode = ErrorCode::StaleMemberEpoch;

fn commit(script: &mut Script, member: &str, epoch: i32, partition: i32, offset: i64) -> ErrorCode {
    commit_as(script, 9, member, epoch, ("t", partition, offset))
}

/// Member `a` is at epoch 3. It has held the first partition since epoch 1, and lent the second to `b`.
fn after_a_visit() -> (Script, i32, i32) {
    let mut script = Script::default();
    let t = script.create_topic("t", 2);
    script.beat(join("a", &["t"]));
    script.beat(join("b", &["t"]));
    let kept = numbers(&script.beat(beat("a", 1)).assignment.expect("one of two"));
    script.beat(owning(beat("a", 1), &[(t, &kept)]));
    script.beat(beat("b", 2));
    script.beat(beat("b", -1));
    assert_eq!(script.beat(beat("a", 2)).member_epoch, 3);
    (script, kept[0], 1 - kept[0])
}

#[test]
fn an_older_epoch_commits_what_was_held_since_also_after_a_failover() {
    let (mut script, kept, lent) = after_a_visit();
    for offset in [10, 20] {
        assert_eq!(commit(&mut script, "a", 1, kept, offset), OK);
        assert_eq!(commit(&mut script, "a", 2, kept, offset), OK);
        assert_eq!(commit(&mut script, "a", 2, lent, offset), STALE);
        script.fail_over();
    }
    assert_eq!(all(&mut script, "g"), [("t".into(), kept, 20)]);
}

#[test]
fn only_the_current_epoch_rewinds_and_no_older_one_undoes_that() {
    let (mut script, kept, _) = after_a_visit();
    for (epoch, offset, code) in
        [(2, 10, OK), (2, 9, STALE), (3, 20, OK), (2, 15, STALE), (3, 5, OK), (2, 21, STALE)]
    {
        assert_eq!(commit(&mut script, "a", epoch, kept, offset), code, "{offset}");
        script.fail_over();
    }
    assert_eq!(all(&mut script, "g"), [("t".into(), kept, 5)]);
    // The next change of epoch fails no commit either.
    script.beat(join("idle", &[]));
    assert_eq!(script.beat(beat("a", 3)).member_epoch, 4);
    assert_eq!(commit(&mut script, "a", 3, kept, 6), OK);
}

#[test]
fn a_late_commit_does_not_supersede_a_pending_offset() {
    let (mut script, kept, _) = after_a_visit();
    let key = OffsetKey { group: "g".into(), topic: "t".into(), partition: PartitionIndex(kept) };
    let value = OffsetValue { offset: Offset(20), ..Default::default() };
    script.groups.replay_pending_offset(ProducerId(7), key, value);
    assert_eq!(commit(&mut script, "a", 2, kept, 10), STALE);
    script.groups.replay_marker(ProducerId(7), true);
    assert_eq!(all(&mut script, "g"), [("t".into(), kept, 20)]);
}

#[test]
fn a_record_of_an_older_release_counts_as_held_since_its_epoch() {
    let (mut script, kept, _) = after_a_visit();
    for encoded in &mut script.log {
        let record = Record::decode(encoded.key.clone(), encoded.value.clone());
        if let Ok(Some(Record::CurrentMember { group, member, value: Some(mut value) })) = record {
            value.assigned.iter_mut().for_each(|row| row.assignment_epochs = Some(Vec::new()));
            *encoded = Record::CurrentMember { group, member, value: Some(value) }.encode();
        }
    }
    script.lose_after(script.log.len());
    assert_eq!(commit(&mut script, "a", 2, kept, 1), STALE);
    script.beat(join("idle", &[]));
    assert_eq!(script.beat(beat("a", 3)).member_epoch, 4);
    assert_eq!(commit(&mut script, "a", 3, kept, 1), OK);
}

#[test]
fn a_second_revocation_keeps_the_epoch_and_protects_the_new_owner() {
    let mut script = Script::default();
    let t = script.create_topic("t", 6);
    script.beat(join("a", &["t"]));
    script.beat(join("b", &["t"]));
    let three = numbers(&script.beat(beat("a", 1)).assignment.expect("half"));
    script.beat(join("c", &["t"]));
    // The member loses the response, and repeats its heartbeat without being fenced.
    for _ in 0..2 {
        assert_eq!(script.beat(owning(beat("a", 1), &[(t, &three)])).member_epoch, 1);
    }
    let response = script.beat(beat("b", 2));
    let given = numbers(&response.assignment.expect("what `a` gave up first"))[0];
    assert_eq!(commit(&mut script, "b", response.member_epoch, given, 20), OK);
    script.fail_over();
    assert_eq!(commit(&mut script, "a", 1, given, 10), STALE);
    for offset in [10, 5] {
        assert!(three.iter().all(|held| commit(&mut script, "a", 1, *held, offset) == OK));
    }
}
