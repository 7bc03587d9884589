//! Checks the history entries of the torture workload `share`, which uses share groups as job
//! queues, and reports each violation as one of the anomalies that all workloads have in common.

mod checker;
pub(crate) mod events;

use super::results::{Anomaly, CheckResults};
use super::state::marks;
use crate::history::Op;
use checker::{History, Kind};

/// The name of the history entries whose text is an `events::Event` in JSON.
pub(crate) const SHARE: &str = "share";

/// The unusual situations that this workload should reach. The report says how often each occurred,
/// even if that is never.
pub(super) const EXPECTED: [&str; 10] = [
    "acknowledgement indeterminate",
    "dead letters redriven",
    "delayed job delivered",
    "delivery limit reached",
    "lock lost",
    "lock renewed",
    "member crashed",
    "queue compacted",
    "redrive interrupted",
    "transaction aborted",
];

/// The anomalies that this workload can reveal.
const COVERED: [Anomaly; 7] = [
    Anomaly::Unhandled,
    Anomaly::OwnedTwice,
    Anomaly::CommitRegress,
    Anomaly::NonmonotonicPoll,
    Anomaly::Duplicate,
    Anomaly::PhantomRead,
    Anomaly::AbortedRead,
];

fn anomaly_of(kind: Kind) -> Anomaly {
    match kind {
        Kind::NotRedriven | Kind::Unfinished => Anomaly::Unhandled,
        Kind::TwoOwners | Kind::ReceiptLost => Anomaly::OwnedTwice,
        Kind::Returned => Anomaly::CommitRegress,
        Kind::KeyOrder | Kind::Early | Kind::BadRetry => Anomaly::NonmonotonicPoll,
        Kind::RedrivenTwice | Kind::DeadLetterTwice => Anomaly::Duplicate,
        Kind::WrongDeadLetter | Kind::WrongRecord => Anomaly::PhantomRead,
        Kind::AbortedDelivered => Anomaly::AbortedRead,
    }
}

/// Checks the entries, and adds them to the totals. Returns the anomalies that it looked for.
pub(super) fn check(ops: &[Op], results: &mut CheckResults) -> &'static [Anomaly] {
    let mut history = History::default();
    for (op, text) in marks(ops, SHARE) {
        results.totals.ops += 1;
        match serde_json::from_str(text) {
            Ok(event) => history.add(op.index, event),
            Err(error) => results.caveats.push(format!("entry {}: {error}", op.index)),
        }
    }
    let (written, delivered) = history.totals();
    results.totals.acknowledged += written;
    results.totals.read += delivered;
    for violation in history.violations() {
        let what = || format!("{:?}: {}", violation.kind, violation.what);
        results.add_finding(anomaly_of(violation.kind), &violation.entries, what);
    }
    if delivered == 0 { &[] } else { &COVERED }
}
