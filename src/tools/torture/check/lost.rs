//! Checks that acknowledged writes are read, and that failed writes are not.
//!
//! The input is the history of a torture run, whose entries are cited by index. A key is a
//! partition. An offset's rank is its position among the offsets of its key that clients saw. A
//! send's outcome is `Ok` (acknowledged), `Fail` (certainly not written) or `Info` (indeterminate).

use super::records::Records;
use super::results::{Anomaly, CheckResults};
use crate::history::{Action, Key, Kind, Op, Value};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// Reports lost writes, and reads of records that failed or were never sent. `was_all_read` is
/// whether the run's final read of all partitions was complete.
pub(super) fn check(records: &Records, was_all_read: bool, results: &mut CheckResults) {
    let bounds = read_bounds(records);
    let visible = visible_transactions(records);
    for ((key, value), reader) in &records.readers {
        if !records.sent.contains_key(&(*key, *value)) {
            results.add_finding(Anomaly::PhantomRead, &[*reader], || {
                format!("value {value} of key {key} was read, but never sent")
            });
        }
    }
    // Records of torn transactions, of which only a part was read, are checked first. They are the
    // most informative, and only the first few findings are shown.
    let sends = records.sent.iter().map(|(record, sent)| {
        (record, sent, !records.readers.contains_key(record) && visible.contains(&sent.invoked))
    });
    let torn_first = sends.clone().filter(|send| send.2).chain(sends.filter(|send| !send.2));
    for ((key, value), sent, is_torn) in torn_first {
        let reader = records.readers.get(&(*key, *value));
        let torn = if is_torn { "torn transaction: " } else { "" };
        match (sent.outcome, reader) {
            (Kind::Fail, Some(reader)) => {
                results.add_finding(Anomaly::AbortedRead, &[sent.ended, *reader], || {
                    format!("value {value} of key {key} was read, though sending it had failed")
                });
            }
            (Kind::Ok, None) => {
                let rank = sent.offset.map(|offset| records.versions[key].rank(offset));
                let read_beyond =
                    rank.zip(bounds.get(key)).filter(|(rank, (bound, _))| rank <= bound);
                let at =
                    sent.offset.map_or_else(String::new, |offset| format!(" at offset {offset}"));
                if let Some((_, (_, reader))) = read_beyond {
                    results.add_finding(Anomaly::LostWrite, &[sent.ended, *reader], || {
                        format!(
                            "{torn}value {value} of key {key} was acknowledged{at} and never read, though \
                             later ones were"
                        )
                    });
                } else if was_all_read {
                    results.add_finding(Anomaly::Unseen, &[sent.ended], || {
                        format!(
                            "{torn}value {value} of key {key} was acknowledged{at}, but never read"
                        )
                    });
                }
            }
            // Another record of this indeterminate transaction was read, so it has committed.
            (Kind::Info, None) if was_all_read && is_torn => {
                results.add_finding(Anomaly::LostWrite, &[sent.invoked], || {
                    format!(
                        "{torn}value {value} of key {key} is not there, and others of its transaction are"
                    )
                });
            }
            _ => {}
        }
    }
}

/// Checks that the run's final read of all partitions has every value that was ever read. `last` is
/// the entry that began that read.
pub(super) fn check_final_read(records: &Records, last: &Op, results: &mut CheckResults) {
    let Action::Assign(assign) = &last.action else { return };
    let seen = records.seen.iter().filter(|seen| seen.process == last.process);
    let finally_read: BTreeSet<(Key, Value)> =
        seen.map(|seen| (seen.key, seen.value)).collect_tree();
    for ((key, value), reader) in &records.readers {
        if assign.keys.contains(key) && !finally_read.contains(&(*key, *value)) {
            results.add_finding(Anomaly::LostWrite, &[*reader, last.index], || {
                format!("value {value} of key {key} was read, and is gone in the end")
            });
        }
    }
}

/// Returns the highest rank that was read of each key, and the entry that read it. A value that was
/// seen at several offsets counts at the lowest of them.
fn read_bounds(records: &Records) -> BTreeMap<Key, (usize, u64)> {
    let mut bounds: BTreeMap<Key, (usize, u64)> = BTreeMap::new();
    for ((key, value), reader) in &records.readers {
        let versions = &records.versions[key];
        let first = versions.value_offsets(*value).next();
        let Some(rank) = first.map(|offset| versions.rank(offset)) else { continue };
        let bound = bounds.entry(*key).or_insert((rank, *reader));
        if bound.0 < rank {
            *bound = (rank, *reader);
        }
    }
    bounds
}

/// Returns the transactions that are known to have committed, because one of their records was
/// read. Each is identified by the index of the entry that invoked it.
fn visible_transactions(records: &Records) -> BTreeSet<u64> {
    let sent = records.sent.iter();
    sent.filter(|(record, sent)| sent.is_atomic && records.readers.contains_key(record))
        .map(|(_, sent)| sent.invoked)
        .collect_tree()
}
