//! Checks that a torture run's cluster serves once it is healed, which means that all faults have
//! ended: every process runs, and every partition (called a key) accepts writes.
//!
//! This file also has the names of marks. A mark is a history entry that has the form of a fault,
//! but records an observation. The *final read* reads every partition from its start at the end of
//! the run. A caveat is a reason why a result is inconclusive.

use super::http::HTTP;
use super::results::{Anomaly, Bounds, CheckResults, Totals};
use super::routine::ROUTINE;
use super::share::SHARE;
use super::starvation::{OverdueWait, Starvation};
use super::{CPU_WAIT, HEALTH, REACHED, SERVING, STATE};
use crate::history::{Action, Fault, Key, Kind, Op, Step};
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the entry that spans all faults. The cluster is healed when it ends.
pub(crate) const ALL: &str = "all";

/// Marks that a process ended by itself, or did not start or stop in time.
pub(crate) const DOWN: &str = "down";

/// Marks that the final read failed on a healed cluster.
pub(crate) const UNREADABLE: &str = "unreadable";

/// Marks that replicas of a healed cluster did not catch up.
pub(crate) const UNSYNCED: &str = "unsynced";

/// Marks that the cluster did not recover from a composed fault (several faults in a fixed order),
/// or that its health report did not show the fault.
pub(crate) const UNHEALTHY: &str = "unhealthy";

/// Marks that a client stayed on an isolated minority, although it could reach the majority.
pub(crate) const STRANDED: &str = "stranded";

/// Marks that a node called a committed offset out of range.
pub(crate) const RESET: &str = "reset";

/// Marks that a commit was acknowledged after a newer producer had aborted the transaction.
pub(crate) const UNFENCED: &str = "unfenced";

/// Marks that a replica served a corrupt batch.
pub(crate) const CORRUPT_READ: &str = "corrupt-read";

/// Marks that a backup of a healed cluster failed, or a complete snapshot did not restore.
pub(crate) const BAD_BACKUP: &str = "bad-backup";
/// Marks that a mirror stopped, differs from its source, or cannot be promoted.
pub(crate) const BAD_MIRROR: &str = "bad-mirror";

/// Marks that the audit found a difference between the replicas' logs, or did not pass after
/// healing.
pub(crate) const AUDIT_ALARM: &str = "audit-alarm";

/// Marks that retention deleted records that were not due.
pub(crate) const EXPIRED: &str = "expired";

/// Marks for violations that the run observed itself, and the anomaly that each stands for.
const VIOLATION_MARKS: [(&str, Anomaly); 12] = [
    (EXPIRED, Anomaly::LostWrite),
    (CORRUPT_READ, Anomaly::PhantomRead),
    (BAD_BACKUP, Anomaly::Unavailable),
    (BAD_MIRROR, Anomaly::Unavailable),
    (AUDIT_ALARM, Anomaly::InconsistentOffsets),
    (DOWN, Anomaly::NodeDown),
    (UNREADABLE, Anomaly::Unavailable),
    (UNSYNCED, Anomaly::Unavailable),
    (UNHEALTHY, Anomaly::Unavailable),
    (STRANDED, Anomaly::Unavailable),
    (RESET, Anomaly::NonmonotonicPoll),
    (UNFENCED, Anomaly::LostWrite),
];

/// The anomaly that this entry stands for, if it is a mark in `VIOLATION_MARKS`.
fn anomaly_of_mark(fault: &Fault) -> Option<Anomaly> {
    VIOLATION_MARKS.iter().find(|(name, _)| *name == fault.name).map(|(_, anomaly)| *anomaly)
}

/// The text of a [`DOWN`] mark for a node that only missed its deadline to start.
pub(crate) const NOT_READY: &str = "was not ready in time";
/// The text of a `DOWN` mark for a node that only missed its deadline to stop.
pub(crate) const NOT_STOPPED: &str = "did not stop in time after SIGTERM";

/// Whether a mark says only that something took too long.
fn is_timeout(mark: &Fault) -> bool {
    // Only the first line is examined, because the others quote the node's log.
    let claim = mark.what.lines().next().unwrap_or_default();
    match mark.name.as_str() {
        UNREADABLE | UNSYNCED | UNHEALTHY | STRANDED => true,
        DOWN => claim.contains(NOT_READY) || claim.contains(NOT_STOPPED),
        _ => false,
    }
}

/// The name of a mark that the HTML report shows, and the checks ignore.
pub(crate) const NOTE: &str = "note";

/// Marks that the final read of an external cluster failed, so missing records prove nothing.
pub(crate) const UNREAD: &str = "unread";

/// Marks a reason why the run is inconclusive.
pub(crate) const CAVEAT: &str = "doubt";

/// Marks the beginning and the end of the run. A history without the end was cut off.
pub(crate) const RUN: &str = "run";

/// Marks that the run watches the nodes' processes, and so would notice if one ended.
pub(crate) const WATCHED: &str = "watched";

/// Whether the entry is an action on the cluster, and not a mark.
pub(crate) fn is_cluster_action(fault: &Fault) -> bool {
    anomaly_of_mark(fault).is_none()
        && ![
            UNREAD, CAVEAT, RUN, WATCHED, SERVING, HEALTH, STATE, SHARE, REACHED, ROUTINE, NOTE,
            CPU_WAIT, HTTP,
        ]
        .contains(&fault.name.as_str())
}

/// The fault that this entry injects, if any.
pub(crate) fn injection(op: &Op) -> Option<&Fault> {
    match &op.action {
        Action::Fault(fault) if fault.begins && is_cluster_action(fault) => Some(fault),
        _ => None,
    }
}

/// Whether the history ends before the run did.
fn is_truncated(ops: &[Op]) -> bool {
    let begins = |op: &Op| match &op.action {
        Action::Fault(fault) if fault.name == RUN => Some(fault.begins),
        _ => None,
    };
    ops.iter().rev().find_map(begins).unwrap_or_default()
}

/// Adds to `results` the caveats of the history: the reasons why it is inconclusive. Returns
/// whether the final read of all partitions was complete.
pub(super) fn check_caveats(ops: &[Op], results: &mut CheckResults) -> bool {
    let mut was_all_read = true;
    let is_unfinished = is_truncated(ops);
    for op in ops {
        let Action::Fault(fault) = &op.action else { continue };
        if [UNREAD, CAVEAT].contains(&fault.name.as_str()) {
            results.caveats.push(fault.what.clone());
        }
        was_all_read &= ![UNREAD, UNREADABLE].contains(&fault.name.as_str());
    }
    if is_unfinished {
        results.caveats.push("the history ends before the run did".to_owned());
    }
    if results.totals.ops == 0 {
        results.caveats.push("nothing was done".to_owned());
    }
    let Totals { acknowledged, read, unknown, .. } = results.totals;
    if unknown > 0 && acknowledged + read == 0 {
        results.caveats.push("no record was acknowledged, and none was read".to_owned());
    }
    was_all_read && !is_unfinished
}

/// The entry that began the final read of a finished run: the last one that assigned partitions to
/// a consumer to read them from their start.
pub(super) fn final_read_start(ops: &[Op]) -> Option<&Op> {
    let is_ended =
        |op: &Op| matches!(&op.action, Action::Fault(fault) if fault.name == RUN && !fault.begins);
    let is_full_read = |op: &&Op| {
        op.kind == Kind::Ok && matches!(&op.action, Action::Assign(assign) if assign.from_start)
    };
    ops.iter().any(is_ended).then(|| ops.iter().rev().find(is_full_read)).flatten()
}

/// Reports the violations that the run observed itself, and the keys that took no write in time
/// after healing. A missed deadline is no finding if `starvation`, the machine's lack of CPU time,
/// explains it.
pub(super) fn check(
    ops: &[Op],
    bounds: Bounds,
    starvation: &Starvation,
    results: &mut CheckResults,
) {
    let mut healed: Option<&Op> = None;
    // Every key that was written to, with its first write after the end of all faults.
    let mut first_writes: BTreeMap<Key, Option<&Op>> = BTreeMap::new();
    for op in ops {
        match &op.action {
            Action::Fault(fault) if fault.name == ALL && !fault.begins => {
                healed = Some(op);
                first_writes.values_mut().for_each(|first| *first = None);
            }
            Action::Fault(fault) => {
                if let Some(anomaly) = anomaly_of_mark(fault)
                    && !(is_timeout(fault)
                        && starvation.explains(&OverdueWait::until(op), &fault.what, results))
                {
                    results.add_finding(anomaly, &[op.index], || fault.what.clone());
                }
            }
            Action::Steps(steps) | Action::Txn(steps) => {
                for (key, _, _) in steps.iter().filter_map(Step::sent) {
                    let first = first_writes.entry(key).or_default();
                    if op.kind == Kind::Ok {
                        first.get_or_insert(op);
                    }
                }
            }
            _ => {}
        }
    }
    let Some(healed) = healed else { return };
    // A history that ends before the recovery deadline cannot prove that a key missed it.
    let lasted_ms = ops.last().map_or(0, |last| (last.time_ns - healed.time_ns) / 1_000_000);
    if is_truncated(ops) && lasted_ms <= bounds.recovery_ms_max {
        return;
    }
    for (key, first) in first_writes {
        let took_ms = first.map(|first| first.time_ns.saturating_sub(healed.time_ns) / 1_000_000);
        if took_ms.is_none_or(|took_ms| took_ms > bounds.recovery_ms_max) {
            let ops: Vec<u64> = [Some(healed), first].iter().flatten().map(|op| op.index).collect();
            let what = match took_ms {
                Some(took_ms) => {
                    format!("key {key} took no writes for {took_ms} ms after the last fault")
                }
                None => format!("key {key} took no writes after the last fault"),
            };
            let bound = Duration::from_millis(bounds.recovery_ms_max);
            let wait = match first {
                Some(first) => OverdueWait::between(healed, first, bound),
                None => OverdueWait::after(healed, bound),
            };
            if !starvation.explains(&wait, &what, results) {
                results.add_finding(Anomaly::Unavailable, &ops, || what);
            }
        }
    }
}
