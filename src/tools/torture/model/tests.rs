//! Each anomaly is planted once, beside the nearest history that is allowed.

use super::copies::CopyStart;
use super::tier::{Seek, TierRead};
use super::*;

const COMPACTED: Policy =
    Policy { compaction: Some(100), retention: None, paused_until: None, duplicates: false };

fn partition(index: i32) -> Partition {
    Partition { topic: "t".to_owned(), incarnation: 0, index }
}

fn write(id: u64, key: u64) -> Write {
    Write { id, key, tombstone: false, transaction: None, sent: 0, timestamp: 0 }
}

fn tombstone(id: u64, key: u64) -> Write {
    Write { tombstone: true, ..write(id, key) }
}

fn within(transaction: u64, id: u64) -> Write {
    Write { transaction: Some(transaction), ..write(id, id) }
}

/// A model in which each write was acknowledged at time 1, with its id as its offset.
fn acknowledged(policy: Policy, writes: &[Write]) -> Model {
    let mut model = Model::default();
    model.create(&partition(0), policy);
    for write in writes {
        model.sent(&partition(0), *write);
        model.acknowledged(write.id, write.id as i64, 1);
    }
    model
}

fn seen(write: &Write) -> Seen {
    Seen { offset: write.id as i64, id: write.id, key: write.key, tombstone: write.tombstone }
}

/// A final snapshot of `0..end` at time 10.
fn view(end: i64, writes: &[Write]) -> View {
    View {
        observer: "reader".to_owned(),
        partition: partition(0),
        began: 10,
        ended: 10,
        start: 0,
        end,
        reach: Reach::Final,
        snapshot: true,
        records: writes.iter().map(seen).collect(),
    }
}

fn at(time: Time, view: View) -> View {
    View { began: time, ended: time, ..view }
}

fn kinds(anomalies: Vec<Anomaly>) -> Vec<Kind> {
    anomalies.into_iter().map(|anomaly| anomaly.kind).collect()
}

/// Checks a view without remembering it.
fn anomalies_of(model: &Model, view: View) -> Vec<Kind> {
    kinds(model.validate(&view, &[]))
}

#[test]
fn acknowledged_records_appear_once_in_order_and_unaltered() {
    let [a, b] = [write(0, 7), write(1, 7)];
    let model = acknowledged(Policy::default(), &[a, b]);
    assert_eq!(anomalies_of(&model, view(2, &[a, b])), []);
    assert_eq!(anomalies_of(&model, view(2, &[b])), [Kind::Lost]);
    assert_eq!(anomalies_of(&model, view(2, &[b, a])), [Kind::Disordered]);
    assert_eq!(anomalies_of(&model, view(2, &[a, write(1, 8)])), [Kind::Phantom]);
    assert_eq!(anomalies_of(&model, view(3, &[a, b, write(2, 7)])), [Kind::Phantom]);
    assert_eq!(anomalies_of(&model, view(1, &[a])), [Kind::Stale]);
    assert_eq!(anomalies_of(&model, View { reach: Reach::Prefix, ..view(1, &[a]) }), []);
    assert_eq!(anomalies_of(&model, at(1, view(1, &[a]))), []);

    let mut twice = view(3, &[a, b]);
    twice.records.push(Seen { offset: 2, ..seen(&b) });
    assert_eq!(anomalies_of(&model, twice.clone()), [Kind::Duplicate]);
    let retried = acknowledged(Policy { duplicates: true, ..Policy::default() }, &[a, b]);
    assert_eq!(anomalies_of(&retried, twice), []);
}

#[test]
fn a_rejected_write_never_appears() {
    let mut model = Model::default();
    model.sent(&partition(0), write(0, 0));
    assert_eq!(anomalies_of(&model, view(1, &[write(0, 0)])), []);
    model.rejected(0);
    assert_eq!(kinds(model.observe(view(1, &[write(0, 0)]))), [Kind::RejectedRead]);
}

#[test]
fn replicas_agree_on_an_indeterminate_write() {
    let mut model = Model::default();
    model.sent(&partition(0), write(0, 0));
    model.sent(&partition(0), write(1, 1));
    let lagging = |view| View { reach: Reach::Lagging, ..view };
    assert_eq!(model.observe(lagging(view(1, &[]))), []);
    assert_eq!(model.observe(lagging(view(1, &[write(0, 0)]))), []);
    assert_eq!(kinds(model.check_all()), [Kind::Lost]);
    let other = View { records: vec![Seen { offset: 0, ..seen(&write(1, 1)) }], ..view(1, &[]) };
    assert_eq!(kinds(model.observe(lagging(other))), [Kind::Diverged]);
}

#[test]
fn an_offset_is_acknowledged_for_one_write() {
    let mut model = acknowledged(Policy::default(), &[write(0, 0)]);
    model.sent(&partition(0), write(1, 1));
    model.acknowledged(1, 0, 2);
    assert_eq!(kinds(model.check_all()), [Kind::Diverged]);
}

#[test]
fn only_committed_transactions_are_visible() {
    let [a, b] = [within(1, 0), within(1, 1)];
    let mut model = acknowledged(Policy::default(), &[a, b]);
    assert_eq!(anomalies_of(&model, view(3, &[a, b])), [Kind::AbortedRead]);
    model.commit_sent(1, 5);
    assert_eq!(anomalies_of(&model, at(4, view(3, &[a, b]))), [Kind::AbortedRead]);
    assert_eq!(anomalies_of(&model, view(3, &[a, b])), []);
    assert_eq!(anomalies_of(&model, view(3, &[])), []);
    assert_eq!(kinds(model.observe(view(3, &[a]))), [Kind::Lost]);

    let mut model = acknowledged(Policy::default(), &[a, b]);
    model.commit_sent(1, 5);
    model.aborted(1);
    assert_eq!(anomalies_of(&model, view(3, &[a, b])), [Kind::AbortedRead]);
}

#[test]
fn a_transaction_that_may_be_open_holds_back_a_stable_view() {
    let [a, b, c] = [write(0, 0), within(1, 1), write(2, 2)];
    let mut model = acknowledged(Policy::default(), &[a, b, c]);
    model.committed(1, 5);
    let stable = |view| View { reach: Reach::Stable, ..view };
    assert_eq!(anomalies_of(&model, stable(view(1, &[a]))), []);
    assert_eq!(anomalies_of(&model, stable(view(0, &[]))), [Kind::Stale]);
    assert_eq!(anomalies_of(&model, view(1, &[a])), [Kind::Stale]);
    model.deletion_sent(&partition(0), 2, 6);
    assert_eq!(anomalies_of(&model, stable(View { start: 2, ..view(2, &[]) })), []);
}

#[test]
fn a_backup_holds_whole_transactions() {
    let mut model = acknowledged(Policy::default(), &[within(1, 0)]);
    model.sent(&partition(1), within(1, 1));
    model.acknowledged(1, 1, 1);
    model.committed(1, 5);
    let second = View { partition: partition(1), reach: Reach::Stable, ..view(1, &[]) };
    let snapshot = vec![view(2, &[within(1, 0)]), second];
    assert_eq!(kinds(model.observe_snapshot(snapshot)), [Kind::TornTransaction]);
}

#[test]
fn compaction_keeps_the_latest_committed_value() {
    let [old, new, aborted] = [write(0, 7), write(1, 7), Write { key: 7, ..within(1, 2) }];
    let model = acknowledged(COMPACTED, &[old, new, aborted]);
    assert_eq!(anomalies_of(&model, view(4, &[new])), []);
    assert_eq!(anomalies_of(&model, view(4, &[old])), [Kind::Lost]);
    assert_eq!(anomalies_of(&model, view(4, &[])), [Kind::Lost]);
}

#[test]
fn a_deleted_key_stays_deleted() {
    let [value, deletion] = [write(0, 7), tombstone(1, 7)];
    let model = acknowledged(COMPACTED, &[value, deletion]);
    assert_eq!(anomalies_of(&model, view(2, &[deletion])), []);
    assert_eq!(anomalies_of(&model, at(99, view(2, &[]))), [Kind::Lost]);
    assert_eq!(anomalies_of(&model, at(100, view(2, &[]))), []);
    assert_eq!(anomalies_of(&model, at(200, view(2, &[value]))), [Kind::Resurrected]);
    let scan = |began| View { began, ended: 200, snapshot: false, ..view(2, &[value]) };
    assert_eq!(anomalies_of(&model, scan(101)), [Kind::Resurrected]);
    assert_eq!(anomalies_of(&model, scan(100)), []);
}

#[test]
fn compaction_may_overtake_a_reader_but_not_a_backup() {
    let mut model = acknowledged(COMPACTED, &[write(0, 7)]);
    model.sent(&partition(0), Write { sent: 12, ..write(1, 7) });
    model.acknowledged(1, 1, 13);
    let backup = View { ended: 20, ..view(1, &[]) };
    assert_eq!(anomalies_of(&model, View { snapshot: false, ..backup.clone() }), []);
    assert_eq!(anomalies_of(&model, backup), [Kind::Lost]);
}

#[test]
fn replicas_agree_on_an_indeterminate_tombstone() {
    let mut model = acknowledged(COMPACTED, &[write(0, 7)]);
    model.sent(&partition(0), tombstone(1, 7));
    assert_eq!(model.observe(at(200, view(2, &[]))), []);
    assert_eq!(kinds(model.observe(at(200, view(2, &[write(0, 7)])))), [Kind::Diverged]);
}

#[test]
fn the_log_start_passes_only_deleted_or_expired_records() {
    let [a, b] = [write(0, 0), write(1, 1)];
    let trimmed = View { start: 1, ..view(2, &[b]) };
    let mut model = acknowledged(Policy { retention: Some(50), ..Policy::default() }, &[a, b]);
    assert_eq!(anomalies_of(&model, at(49, trimmed.clone())), [Kind::DeletedEarly]);
    assert_eq!(anomalies_of(&model, at(50, trimmed.clone())), []);
    model.deletion_sent(&partition(0), 1, 5);
    assert_eq!(anomalies_of(&model, at(4, trimmed.clone())), [Kind::DeletedEarly]);
    assert_eq!(anomalies_of(&model, trimmed), []);
    assert_eq!(anomalies_of(&model, view(2, &[a, b])), []);
    model.start_reported(&partition(0), 1, 6);
    assert_eq!(anomalies_of(&model, view(2, &[a, b])), [Kind::StartRegressed]);
    assert_eq!(anomalies_of(&model, View { reach: Reach::Lagging, ..view(2, &[a, b]) }), []);
}

#[test]
fn no_record_ages_during_a_pause() {
    let [a, b] = [write(0, 0), write(1, 1)];
    let trimmed = View { start: 1, ..view(2, &[b]) };
    let policy = Policy { retention: Some(50), paused_until: Some(30), ..Policy::default() };
    let model = acknowledged(policy, &[a, b]);
    assert_eq!(anomalies_of(&model, at(79, trimmed.clone())), [Kind::DeletedEarly]);
    assert_eq!(anomalies_of(&model, at(80, trimmed)), []);
}

/// A copy that starts after the first record at time 100, and has followed no deletion since time 5.
fn copy() -> CopyStart {
    CopyStart {
        observer: "copy".to_owned(),
        partition: partition(0),
        start: 1,
        at: 100,
        follows_until: 5,
        retention: None,
        paused: 0,
    }
}

#[test]
fn a_protected_copy_follows_only_earlier_deletions() {
    let validate = |sent, copy: CopyStart| {
        let mut model = acknowledged(Policy::default(), &[write(0, 0), write(1, 1)]);
        model.deletion_sent(&partition(0), 1, sent);
        model.validate_copy(&copy).map(|anomaly| anomaly.kind)
    };
    assert_eq!(validate(6, copy()), Some(Kind::DeletedEarly));
    assert_eq!(validate(6, CopyStart { start: 0, ..copy() }), None);
    assert_eq!(validate(5, copy()), None);
    assert_eq!(validate(5, CopyStart { start: 0, ..copy() }), None);
    assert_eq!(validate(5, CopyStart { start: 2, ..copy() }), Some(Kind::DeletedEarly));
}

#[test]
fn restored_records_expire_later_by_their_time_in_the_backup() {
    let validate = |write, paused| {
        let copy = CopyStart { retention: Some(70), paused, ..copy() };
        acknowledged(Policy::default(), &[write]).validate_copy(&copy).map(|anomaly| anomaly.kind)
    };
    assert_eq!(validate(write(0, 0), 30), None);
    assert_eq!(validate(write(0, 0), 31), Some(Kind::DeletedEarly));
    assert_eq!(validate(within(9, 0), 31), None, "its transaction is not known to be committed");
}

#[test]
fn a_recreated_topic_starts_empty() {
    let mut model = acknowledged(Policy::default(), &[write(0, 0)]);
    let recreated = Partition { incarnation: 1, ..partition(0) };
    assert_eq!(model.observe(View { partition: recreated.clone(), ..view(0, &[]) }), []);
    let inherited = View { partition: recreated, ..view(1, &[write(0, 0)]) };
    assert_eq!(kinds(model.observe(inherited)), [Kind::Phantom]);
}

#[test]
fn a_group_offset_is_the_latest_commit() {
    let commit = |offset, transaction, sent| Commit {
        group: "g".to_owned(),
        partition: partition(0),
        offset,
        transaction,
        sent,
    };
    let read = |offset, time| OffsetRead {
        observer: "reader".to_owned(),
        group: "g".to_owned(),
        partition: partition(0),
        began: time,
        ended: time,
        offset,
    };
    let allowed =
        |model: &Model, offset, time| model.validate_offset(&read(offset, time)).is_none();
    let mut model = Model::default();
    assert!(allowed(&model, None, 0) && !allowed(&model, Some(1), 0));
    for id in [1, 2] {
        model.offset_commit_sent(id, commit(id as i64, None, id as Time * 10));
        model.set_offset_commit_outcome(id, Outcome::Acknowledged(id as Time * 10 + 5));
    }
    assert!(allowed(&model, Some(1), 22) && allowed(&model, Some(2), 22));
    assert!(!allowed(&model, Some(1), 26) && !allowed(&model, None, 26));

    model.offset_commit_sent(3, commit(3, None, 30));
    assert!(allowed(&model, Some(2), 40));
    assert_eq!(model.observe_offset(read(Some(3), 40)), []);
    assert_eq!(kinds(model.observe_offset(read(Some(2), 41))), [Kind::WrongGroupOffset]);

    model.offset_commit_sent(4, commit(4, Some(1), 50));
    model.set_offset_commit_outcome(4, Outcome::Acknowledged(51));
    assert!(!allowed(&model, Some(4), 52) && allowed(&model, Some(3), 52));
    model.committed(1, 55);
    assert!(allowed(&model, Some(4), 56) && !allowed(&model, Some(3), 56));
}

#[test]
fn a_tier_holds_only_stable_records_and_all_that_were_evicted() {
    let mut model = acknowledged(Policy::default(), &[write(0, 0), write(1, 1), within(9, 2)]);
    model.committed(9, 20);
    let good = TierRead {
        observer: "leader".to_owned(),
        partition: partition(0),
        leader_epoch: 1,
        began: 10,
        log_start: 0,
        local_start: 1,
        pending: 2,
        tiered: 1,
        stable: 2,
        later_log_start: 0,
        ended: 10,
    };
    let validate = |change: fn(&mut TierRead)| {
        let mut read = TierRead { began: 11, ended: 11, ..good.clone() };
        change(&mut read);
        model.validate_tier(&read, std::slice::from_ref(&good)).map(|anomaly| anomaly.kind)
    };
    assert_eq!(validate(|read| read.local_start = 2), None);
    assert_eq!(validate(|read| read.local_start = 3), Some(Kind::EvictedEarly));
    assert_eq!(validate(|read| read.log_start = 2), Some(Kind::EvictedEarly));
    assert_eq!(validate(|read| read.pending = -1), Some(Kind::EvictedEarly));
    assert_eq!(validate(|read| read.stable = 1), Some(Kind::UploadedEarly));
    assert_eq!(validate(|read| (read.tiered, read.stable) = (2, 4)), Some(Kind::UploadedEarly));
    assert_eq!(validate(|read| (read.tiered, read.stable, read.ended) = (2, 4, 20)), None);
    assert_eq!(validate(|read| read.tiered = 0), Some(Kind::TierRegressed));
    assert_eq!(validate(|read| (read.tiered, read.leader_epoch) = (0, 0)), None);
}

#[test]
fn only_a_followers_local_part_may_start_after_the_log() {
    let writes = [write(0, 0), write(1, 1), write(2, 2)];
    let validate = |reach, shown: &[Write]| {
        let view = View { start: 1, reach, ..view(3, shown) };
        kinds(acknowledged(Policy::default(), &writes).observe(view))
    };
    assert_eq!(validate(Reach::Local, &writes[1..]), []);
    assert_eq!(validate(Reach::Local, &writes[2..]), [Kind::Lost]);
    assert_eq!(validate(Reach::Stable, &writes[1..]), [Kind::DeletedEarly]);
}

#[test]
fn an_uncommitted_read_shows_aborted_records_too() {
    let [plain, aborted] = [write(0, 0), within(9, 1)];
    let mut model = acknowledged(Policy::default(), &[plain, aborted]);
    model.aborted(9);
    let validate =
        |shown: &[Write]| model.validate_uncommitted(&view(3, shown)).map(|anomaly| anomaly.kind);
    assert_eq!(validate(&[plain, aborted]), None);
    assert_eq!(validate(&[plain]), Some(Kind::Lost));
    assert_eq!(validate(&[aborted, plain]), Some(Kind::Disordered));
    assert_eq!(validate(&[plain, aborted, write(2, 2)]), Some(Kind::Phantom));
}

#[test]
fn a_seek_finds_the_first_record_that_is_new_enough() {
    let is_allowed = |found| {
        let observer = "leader".to_owned();
        let records = vec![(0, 10), (1, 30), (2, 20)];
        Seek { observer, partition: partition(0), timestamp: 20, found, records }
            .validate()
            .is_none()
    };
    assert_eq!([-1, 0, 1, 2].map(is_allowed), [false, false, true, false]);
}

#[test]
fn a_follower_that_is_catching_up_may_lack_only_what_a_later_record_replaces() {
    let writes = [write(0, 7), write(1, 7), write(2, 7)];
    let model = acknowledged(COMPACTED, &writes);
    let showing_the_first =
        |end, reach| anomalies_of(&model, View { reach, ..view(end, &writes[..1]) });
    assert_eq!(showing_the_first(2, Reach::Lagging), []);
    assert!(showing_the_first(3, Reach::Lagging).contains(&Kind::Lost));
}

#[test]
fn a_leader_that_does_not_know_its_end_may_lack_only_what_a_later_record_replaces() {
    let writes = [write(0, 7), write(1, 7), write(2, 7)];
    let showing_the_first = |end, reach| View { reach, ..view(end, &writes[..1]) };
    let replaced = acknowledged(COMPACTED, &writes);
    assert_eq!(anomalies_of(&replaced, showing_the_first(2, Reach::Prefix)), []);
    assert!(anomalies_of(&replaced, showing_the_first(3, Reach::Prefix)).contains(&Kind::Lost));
    assert!(anomalies_of(&replaced, showing_the_first(2, Reach::Stable)).contains(&Kind::Lost));
    let not_replaced = acknowledged(COMPACTED, &[writes[0], writes[1], write(2, 8)]);
    assert_eq!(anomalies_of(&not_replaced, showing_the_first(2, Reach::Prefix)), [Kind::Lost]);
    let not_compacted = acknowledged(Policy::default(), &writes);
    assert_eq!(anomalies_of(&not_compacted, showing_the_first(2, Reach::Prefix)), [Kind::Lost]);
}
