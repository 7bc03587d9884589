//! Checks that records are read and stored in order, within an operation and between operations.
//!
//! The input is the history of a torture run. A key is a partition, and a row is a record that a
//! poll returned. An offset's rank is its position among the offsets of its key that clients saw,
//! so gaps such as transaction markers do not count as skipped records.

use super::records::{KeyLog, Records};
use super::results::{Anomaly, CheckResults};
use crate::history::{Action, Key, Kind, LogOffset, Op, Process, Step, Value};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// The rank that a reader should see next, and the index of the history entry that set the reader's
/// position. A finding cites that entry as evidence.
type ExpectedRank = (usize, u64);

pub(super) fn check(ops: &[Op], records: &Records, results: &mut CheckResults) {
    let mut next: BTreeMap<(Process, Key), ExpectedRank> = BTreeMap::new();
    let mut last_sent: BTreeMap<(Process, Key), (LogOffset, u64)> = BTreeMap::new();
    // These group members have subscribed, but the history shows no assignment for them yet, so
    // their position is not checked between operations.
    let mut unknown_assignment = BTreeSet::new();
    for op in ops {
        match &op.action {
            // A reader continues from its position in each key that it keeps.
            Action::Assign(assign) if matches!(op.kind, Kind::Ok | Kind::Info) => {
                unknown_assignment.remove(&op.process);
                let keeps_position = |key: Key| !assign.from_start && assign.keys.contains(&key);
                next.retain(|(process, key), _| *process != op.process || keeps_position(*key));
                if assign.from_start && op.kind == Kind::Ok {
                    let first = assign.keys.iter().map(|key| ((op.process, *key), (0, op.index)));
                    next.extend(first);
                }
            }
            Action::Crash | Action::Subscribe(_) | Action::Ownership(_) => {
                next.retain(|(process, _), _| *process != op.process);
                match &op.action {
                    Action::Subscribe(_) => unknown_assignment.insert(op.process),
                    _ => unknown_assignment.remove(&op.process),
                };
                let Action::Ownership(own) = &op.action else { continue };
                for (key, from) in &own.from {
                    let rank = records.versions.get(key).map_or(0, |versions| versions.rank(*from));
                    next.insert((op.process, *key), (rank, op.index));
                }
            }
            Action::Steps(steps) | Action::Txn(steps) if op.kind != Kind::Invoke => {
                check_own_writes(op, steps, results);
                check_sends(op, steps, records, &mut last_sent, results);
                let mut expected_within_op = BTreeMap::new();
                for step in steps {
                    let Step::Poll(rows) = step else { continue };
                    for (key, rows) in rows {
                        let Some(versions) = records.versions.get(key) else { continue };
                        let before = next.get(&(op.process, *key)).copied();
                        let before = before.filter(|_| !unknown_assignment.contains(&op.process));
                        check_rows(
                            op,
                            *key,
                            rows,
                            versions,
                            before,
                            &mut expected_within_op,
                            results,
                        );
                    }
                }
                // After a failed or indeterminate read, the reader fetches the same records again.
                if op.kind == Kind::Ok {
                    next.extend(
                        expected_within_op.into_iter().map(|(key, at)| ((op.process, key), at)),
                    );
                }
            }
            _ => {}
        }
    }
}

/// Checks that the rows skip and repeat nothing. `before` is the rank that earlier operations
/// expect next, and `expected_within_op` the rank that this operation's earlier rows expect.
/// `versions` has what clients saw at each offset of the key.
fn check_rows(
    op: &Op,
    key: Key,
    rows: &[(LogOffset, Value)],
    versions: &KeyLog,
    before: Option<ExpectedRank>,
    expected_within_op: &mut BTreeMap<Key, ExpectedRank>,
    results: &mut CheckResults,
) {
    for (offset, value) in rows {
        let rank = versions.rank(*offset);
        let last = expected_within_op.insert(key, (rank + 1, op.index));
        let is_first = last.is_none();
        let Some((expected, evidence_entry)) = last.or(before) else { continue };
        // The prefix `Int` marks an anomaly within one operation.
        let anomaly = match (rank.cmp(&expected), is_first) {
            (std::cmp::Ordering::Equal, _) => continue,
            (std::cmp::Ordering::Greater, true) => Anomaly::PollSkip,
            (std::cmp::Ordering::Greater, false) => Anomaly::IntPollSkip,
            (std::cmp::Ordering::Less, true) => Anomaly::NonmonotonicPoll,
            (std::cmp::Ordering::Less, false) => Anomaly::IntNonmonotonicPoll,
        };
        results.add_finding(anomaly, &[evidence_entry, op.index], || {
            let expected_text = versions.offset(expected).map_or_else(
                || "nothing that is known".to_owned(),
                |offset| format!("offset {offset}"),
            );
            format!(
                "a reader of key {key} was shown value {value} at offset {offset}; {expected_text} was next"
            )
        });
    }
}

/// Checks that the records that one process sends to a key are stored at rising offsets.
fn check_sends(
    op: &Op,
    steps: &[Step],
    records: &Records,
    last_sent: &mut BTreeMap<(Process, Key), (LogOffset, u64)>,
    results: &mut CheckResults,
) {
    // Sends with an unknown outcome (`Info`) may take effect in any order, unless they are in one
    // transaction.
    let is_known = match op.kind {
        Kind::Ok => true,
        Kind::Info => matches!(op.action, Action::Txn(_)),
        _ => false,
    };
    if !is_known {
        return;
    }
    for (key, value, offset) in steps.iter().filter_map(Step::sent) {
        // If the broker returned no offset, the offset at which a reader saw the value is used.
        let read = || records.versions.get(&key)?.value_offsets(value).next();
        let Some(offset) = offset.or_else(read) else { continue };
        let before = last_sent.insert((op.process, key), (offset, op.index));
        if let Some((before, evidence_entry)) = before.filter(|(before, _)| *before >= offset) {
            let anomaly = match evidence_entry == op.index {
                true => Anomaly::IntNonmonotonicSend,
                false => Anomaly::NonmonotonicSend,
            };
            results.add_finding(anomaly, &[evidence_entry, op.index], || {
                format!("value {value} of key {key} is at offset {offset}, and what the same process sent before at {before}")
            });
        }
    }
}

/// Checks that a transaction does not read its own writes before it has committed them.
fn check_own_writes(op: &Op, steps: &[Step], results: &mut CheckResults) {
    let own: BTreeSet<(Key, Value)> =
        steps.iter().filter_map(Step::sent).map(|(key, value, _)| (key, value)).collect_tree();
    if own.is_empty() {
        return;
    }
    for step in steps {
        let Step::Poll(rows) = step else { continue };
        let rows = rows.iter().flat_map(|(key, rows)| rows.iter().map(|(_, value)| (*key, *value)));
        for (key, value) in rows.filter(|read| own.contains(read)) {
            results.add_finding(Anomaly::PrecommittedRead, &[op.index], || {
                format!("a transaction read value {value} of key {key}, which it wrote itself")
            });
        }
    }
}
