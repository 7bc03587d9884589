//! Checks the history of a torture run, which lists what clients did and saw and which faults were
//! injected, for anomalies.
//!
//! The anomalies are those of Jepsen's Kafka workload (`jepsen.tests.kafka`), with more for groups,
//! registers, high watermarks and service after healing. A register is a single value that clients
//! write and read. Healing is the end of all injected faults. A mark is an observation, such as a
//! failed final read, that the history stores in the same entry type as an injected fault. A caveat
//! is a reason why a result is inconclusive. A machine is starved if it is short of CPU time.
//!
//! Invariants:
//! - A finding names the entries of the history that contradict one another.
//! - An operation with an unknown outcome causes no finding, whether or not it has
//!   taken effect.
//! - A deadline that was missed on a starved machine is a caveat. Nothing excuses any other
//!   finding.
//!
//! The checks do not depend on how the history was produced.

mod availability;
mod cycles;
mod events;
mod graph;
mod groups;
pub(super) mod http;
mod increasing_attempts;
mod log;
mod lost;
mod order;
mod records;
mod registers;
mod results;
pub(super) mod routine;
mod scope;
mod service;
pub(super) mod share;
mod starvation;
mod state;

pub(super) use availability::{HEALTH, HealthSample, SERVING, STALL_MAX};
pub(super) use events::{
    Event, PartitionIncarnation, REACHED, Reading, Row, STATE, Source, TIERED, TierOffsets,
};
pub use results::{Anomaly, Bounds, CheckResults, Finding, Totals};
pub(super) use service::{
    ALL, AUDIT_ALARM, BAD_BACKUP, BAD_MIRROR, CAVEAT, CORRUPT_READ, DOWN, EXPIRED, NOT_READY,
    NOT_STOPPED, NOTE, RESET, RUN, STRANDED, UNFENCED, UNHEALTHY, UNREAD, UNREADABLE, UNSYNCED,
    WATCHED, injection, is_cluster_action,
};
pub(super) use starvation::{CPU_WAIT, CpuWait, Starvation};
pub use state::rare_states;

use super::history::Op;
use records::Records;

/// How many of a finding's entries are shown.
const ENTRIES_SHOWN: usize = 4;

/// Checks a history. Its entries must be in index order.
#[must_use]
pub fn check(ops: &[Op], bounds: Bounds) -> CheckResults {
    let records = Records::of(ops);
    let mut results = CheckResults { totals: records.totals(ops), ..CheckResults::default() };
    for fault in ops.iter().filter_map(service::injection) {
        *results.injected.entry(fault.name.clone()).or_default() += 1;
    }
    // `covered` names the anomalies that the workloads' own checkers have looked for.
    let mut covered = [state::check(ops, &mut results), share::check(ops, &mut results)].concat();
    covered.extend(http::check(ops, &mut results));
    let was_all_read = service::check_caveats(ops, &mut results);
    results.unchecked = scope::unchecked(ops, was_all_read);
    log::check(&records, &mut results);
    lost::check(&records, was_all_read, &mut results);
    if was_all_read && let Some(last) = service::final_read_start(ops) {
        lost::check_final_read(&records, last, &mut results);
    }
    order::check(ops, &records, &mut results);
    cycles::check(ops, &records, &mut results);
    groups::check(ops, &records, &mut results);
    registers::check(ops, &mut results);
    let starvation = Starvation::of(ops);
    service::check(ops, bounds, &starvation, &mut results);
    availability::check(ops, &starvation, &mut results);
    routine::check(ops, &starvation, &mut results);
    // An anomaly that was found, or that a workload's own checker covers, is not unchecked.
    results.unchecked.retain(|name| !results.counts.contains_key(name) && !covered.contains(name));
    for finding in &mut results.findings {
        // An entry's index is its position in `ops`.
        let entries = finding.ops.iter().filter_map(|index| ops.get(usize::try_from(*index).ok()?));
        finding.time_ns = entries.clone().map(|op| op.time_ns).max().unwrap_or_default();
        finding.shown = entries.take(ENTRIES_SHOWN).map(Op::to_string).collect();
    }
    results
}
