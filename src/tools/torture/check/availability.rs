//! Checks a torture run's history: every partition accepts writes while a fault affects only a
//! minority of the nodes, and `purlin cluster health` agrees with what the clients saw. A key is a
//! partition of the test's topics.

use super::results::{Anomaly, CheckResults};
use super::starvation::{OverdueWait, Starvation};
use crate::history::{Action, Key, Kind, Op, Step};
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the history entries that begin and end a window in which clients keep writing to
/// every partition, and must succeed.
pub(crate) const SERVING: &str = "serving";

/// The name of a history entry whose text is a `HealthSample` in JSON.
pub(crate) const HEALTH: &str = "health";

/// The time that the cluster has to react to a fault.
const REACTION: Duration = Duration::from_secs(10);

/// The time that a client may need to notice a change: a request timeout and a metadata refresh.
const CLIENT_LAG: Duration = Duration::from_secs(5);

/// The time that the health report may need to notice a recovery.
const REPORT_LAG: Duration = Duration::from_secs(2);

/// The longest allowed gap between two acknowledged writes to a partition.
pub(crate) const STALL_MAX: Duration = REACTION.saturating_add(CLIENT_LAG);

/// One result of `purlin cluster health`.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct HealthSample {
    pub(crate) healthy: bool,
    /// Keys that were reported to reject `acks=all` writes.
    pub(crate) unwritable: Vec<u32>,
    /// How long the command had run when the entry was recorded.
    pub(crate) took_ms: u64,
}

fn time(op: &Op) -> Duration {
    Duration::from_nanos(op.time_ns)
}

pub(super) fn check(ops: &[Op], starvation: &Starvation, results: &mut CheckResults) {
    let mut start = None;
    for (at, op) in ops.iter().enumerate() {
        match &op.action {
            Action::Fault(mark) if mark.name == SERVING && mark.begins => start = Some(at),
            Action::Fault(mark) if mark.name == SERVING => {
                if let Some(start) = start.take() {
                    check_window(&ops[start..=at], &mark.what, starvation, results);
                }
            }
            _ => {}
        }
    }
}

/// Checks the writes and health results of one `SERVING` window. `starvation` knows when the
/// machine was short of CPU, which excuses a missed deadline.
fn check_window(window: &[Op], fault: &str, starvation: &Starvation, results: &mut CheckResults) {
    let [first, .., last] = window else { return };
    let mut acks: BTreeMap<Key, Vec<&Op>> = BTreeMap::new();
    let mut samples: Vec<(&Op, HealthSample)> = Vec::new();
    for op in window {
        // Only plain sends count. Transactions are skipped, because one may end long after its
        // writes were acknowledged.
        let steps = if let Action::Steps(steps) = &op.action { steps.as_slice() } else { &[] };
        for (key, _, _) in steps.iter().filter_map(Step::sent) {
            acks.entry(key).or_default().extend((op.kind == Kind::Ok).then_some(op));
        }
        if let Action::Fault(entry) = &op.action
            && entry.name == HEALTH
        {
            match serde_json::from_str(&entry.what) {
                Ok(sample) => samples.push((op, sample)),
                Err(error) => results.caveats.push(format!("entry {}: {error}", op.index)),
            }
        }
    }
    for (key, acks) in acks {
        let edges = [&[first][..], &acks, &[last]].concat();
        for gap in edges.windows(2) {
            check_gap(key, [gap[0], gap[1]], &samples, fault, starvation, results);
        }
        check_false_alarms(key, &acks, &samples, starvation, results);
    }
}

/// Reports a gap without acknowledged writes to `key` that exceeds `STALL_MAX`, unless a lack of
/// CPU explains it. Also reports a health result that called the cluster healthy during the gap.
fn check_gap(
    key: Key,
    [from, to]: [&Op; 2],
    samples: &[(&Op, HealthSample)],
    fault: &str,
    starvation: &Starvation,
    results: &mut CheckResults,
) {
    let gap = time(to).saturating_sub(time(from));
    if gap <= STALL_MAX {
        return;
    }
    let what = format!("key {key} accepted no writes for {} ms during {fault}", gap.as_millis());
    if starvation.explains(&OverdueWait::between(from, to, STALL_MAX), &what, results) {
        return;
    }
    results.add_finding(Anomaly::Unavailable, &[from.index, to.index], || what);
    let missed = samples.iter().find(|(op, sample)| {
        let requested_at = time(op).saturating_sub(Duration::from_millis(sample.took_ms));
        sample.healthy && requested_at >= time(from) + REACTION && time(op) + CLIENT_LAG <= time(to)
    });
    if let Some((op, _)) = missed {
        results.add_finding(Anomaly::Unavailable, &[from.index, op.index, to.index], || {
            format!("cluster health reported healthy while key {key} accepted no writes")
        });
    }
}

/// Finds consecutive reports that call a key unwritable while it keeps acknowledging writes.
fn check_false_alarms(
    key: Key,
    acks: &[&Op],
    samples: &[(&Op, HealthSample)],
    starvation: &Starvation,
    results: &mut CheckResults,
) {
    for alarm in samples.split(|(_, sample)| !sample.unwritable.contains(&key.0)) {
        let [(from, _), .., (to, last)] = alarm else { continue };
        // An acknowledgement counts only if it is well inside the series of reports. One near the
        // start may be for a write from before the first report. One near the end may follow a
        // recovery that the last report had not noticed yet.
        let span = time(from) + CLIENT_LAG
            ..time(to).saturating_sub(Duration::from_millis(last.took_ms) + REPORT_LAG);
        if let Some(ack) = acks.iter().find(|ack| span.contains(&time(ack))) {
            let what =
                format!("cluster health reported key {key} unwritable while it accepted writes");
            let wait = OverdueWait::between(from, to, CLIENT_LAG + REPORT_LAG);
            if !starvation.explains(&wait, &what, results) {
                results.add_finding(
                    Anomaly::Unavailable,
                    &[from.index, ack.index, to.index],
                    || what,
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Fault, Process};

    /// The findings in a window of 30 s with a write and a health report every second.
    fn findings(acknowledged: fn(u64) -> bool, healthy: fn(u64) -> bool) -> Vec<String> {
        let mark = |name: &str, what: String, begins| {
            Action::Fault(Fault { name: name.to_owned(), what, begins })
        };
        let mut entries = vec![(0, Kind::Info, mark(SERVING, "a fault".into(), true))];
        for second in 1..30 {
            let kind = if acknowledged(second) { Kind::Ok } else { Kind::Info };
            let send = Step::Send { key: Key(0), value: second, offset: None };
            entries.push((second, kind, Action::Steps(vec![send])));
            let healthy = healthy(second);
            let unwritable = if healthy { vec![] } else { vec![0] };
            let sample = serde_json::to_string(&HealthSample { healthy, unwritable, took_ms: 10 });
            entries.push((second, Kind::Info, mark(HEALTH, sample.unwrap(), true)));
        }
        entries.push((30, Kind::Info, mark(SERVING, "a fault".into(), false)));
        let op = |((second, kind, action), index): ((u64, Kind, Action), u64)| {
            let time_ns = second * 1_000_000_000;
            Op { index, time_ns, process: Process::Nemesis, kind, action, error: None }
        };
        let mut results = CheckResults::default();
        check(
            &entries.into_iter().zip(0..).map(op).collect::<Vec<_>>(),
            &Starvation::default(),
            &mut results,
        );
        results.findings.into_iter().map(|finding| finding.what).collect()
    }

    #[test]
    fn a_failover_within_the_bound_passes() {
        assert!(findings(|second| second >= 15, |second| second >= 16).is_empty());
    }

    #[test]
    fn a_stall_is_found_at_either_end_of_the_window() {
        let stall = ["key 0 accepted no writes for 20000 ms during a fault"];
        assert_eq!(findings(|second| second >= 20, |second| second >= 20), stall);
        assert_eq!(findings(|second| second <= 10, |second| second <= 10), stall);
    }

    #[test]
    fn health_that_hides_a_stall_is_found() {
        assert!(findings(|_| false, |_| true)[1].contains("reported healthy"));
    }

    #[test]
    fn health_that_invents_a_stall_is_found() {
        assert!(findings(|_| true, |_| false)[0].contains("unwritable while it accepted"));
    }
}
