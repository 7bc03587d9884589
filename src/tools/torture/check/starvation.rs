//! Decides whether a deadline in a torture run was missed because the machine was starved of CPU. A
//! missed deadline is normally a *finding*, which fails the run. A miss under starvation proves
//! nothing about the cluster, so it becomes a *caveat*, which only makes the run inconclusive.
//!
//! The evidence comes from the *probe* in `cpu_probe`, which regularly does a little work and
//! records in the run's history how long it waited for a CPU. A missed deadline becomes a caveat
//! instead of a finding only if both of these hold:
//! - The machine was starved for at least half of the wait.
//! - Without the starved time, the wait was within its bound.
//!
//! Starvation never excuses an anomaly that does not depend on time.

use super::results::{CheckResults, FINDINGS_KEPT};
use crate::history::{Action, Op};
use std::ops::Range;
use std::time::Duration;

/// The name of a history entry whose text is a `CpuWait` in JSON.
pub(crate) const CPU_WAIT: &str = "cpu-wait";

/// The machine counts as starved during a sample in which the probe waited this long. The probe's 5
/// ms of work then got at most a twentieth of a core.
const STARVED_WAIT_MS: u64 = 100;

/// The assumed length of a wait whose beginning is not recorded.
const LOOK_BACK: Duration = Duration::from_secs(30);

/// The words with which every caveat about starvation begins.
const CAVEAT_PREFIX: &str = "the machine was starved of CPU";

/// One measurement of the CPU probe. It covers the `span_ms` before the time of its entry.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
pub(crate) struct CpuWait {
    pub(crate) span_ms: u64,
    /// The part of the span in which the probe could have run, but did not.
    pub(crate) wait_ms: u64,
}

/// A wait for the cluster that took longer than its time limit, `bound`. An `Op` is an entry of the
/// run's history.
#[derive(Debug, Clone)]
pub(super) struct OverdueWait {
    span_ns: Range<u64>,
    bound: Duration,
}

impl OverdueWait {
    pub(super) fn between(from: &Op, to: &Op, bound: Duration) -> Self {
        Self { span_ns: from.time_ns..to.time_ns, bound }
    }

    /// A wait that began at `op` and has no recorded end. It is taken to have lasted for `bound`.
    pub(super) fn after(op: &Op, bound: Duration) -> Self {
        let bound_ns = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        Self { span_ns: op.time_ns..op.time_ns.saturating_add(bound_ns), bound }
    }

    /// A wait that the run gave up at `op`. It is taken to have begun `LOOK_BACK` earlier.
    pub(super) fn until(op: &Op) -> Self {
        let from_ns = Duration::from_nanos(op.time_ns).saturating_sub(LOOK_BACK).as_nanos() as u64;
        Self { span_ns: from_ns..op.time_ns, bound: LOOK_BACK }
    }
}

/// The times in which the machine was starved.
#[derive(Debug, Default)]
pub(crate) struct Starvation {
    /// Ascending and disjoint.
    spans_ns: Vec<Range<u64>>,
}

impl Starvation {
    pub(crate) fn of(ops: &[Op]) -> Self {
        let mut spans_ns: Vec<Range<u64>> = Vec::new();
        for op in ops {
            if let Action::Fault(mark) = &op.action
                && mark.name == CPU_WAIT
                && let Ok(sample) = serde_json::from_str::<CpuWait>(&mark.what)
                && sample.wait_ms >= STARVED_WAIT_MS
            {
                let from_ns = op.time_ns.saturating_sub(sample.span_ms.saturating_mul(1_000_000));
                let earliest_ns = spans_ns.last().map_or(0, |last| last.end);
                spans_ns.push(from_ns.max(earliest_ns)..op.time_ns);
            }
        }
        Self { spans_ns }
    }

    pub(crate) fn spans_ns(&self) -> &[Range<u64>] {
        &self.spans_ns
    }

    /// For how long the machine was starved during this span of time.
    fn within(&self, wait_ns: &Range<u64>) -> Duration {
        let first = self.spans_ns.partition_point(|span| span.end <= wait_ns.start);
        let spans = self.spans_ns[first..].iter().take_while(|span| span.start < wait_ns.end);
        let overlap = |span: &Range<u64>| {
            span.end.min(wait_ns.end).saturating_sub(span.start.max(wait_ns.start))
        };
        Duration::from_nanos(spans.map(overlap).sum())
    }

    /// Whether starvation explains the wait. If it does, `results` gets a caveat that says `what`.
    pub(super) fn explains(
        &self,
        wait: &OverdueWait,
        what: &str,
        results: &mut CheckResults,
    ) -> bool {
        let length = Duration::from_nanos(wait.span_ns.end.saturating_sub(wait.span_ns.start));
        let starved = self.within(&wait.span_ns);
        let unstarved = length.saturating_sub(starved);
        if starved.is_zero() || unstarved > starved.min(wait.bound) {
            return false;
        }
        let reported =
            results.caveats.iter().filter(|caveat| caveat.starts_with(CAVEAT_PREFIX)).count();
        if reported < FINDINGS_KEPT {
            results.caveats.push(format!(
                "{CAVEAT_PREFIX} for {:.0} of the {:.0} s before this, so repeat the run with more \
                 CPU or a lower --rate: {}",
                starved.as_secs_f64(),
                length.as_secs_f64(),
                what.lines().next().unwrap_or_default().trim_end_matches("; the end of its log:")
            ));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::routine::{Event, ROUTINE};
    use crate::check::{self, ALL, Anomaly, Bounds, DOWN, NOT_READY, SERVING};
    use crate::check::{BAD_BACKUP, EXPIRED, UNSYNCED};
    use crate::history::{Fault, Key, Kind, Process, Step};

    type Entry = (u64, Kind, Action);

    fn mark(second: u64, name: &str, what: &str, begins: bool) -> Entry {
        let fault = Fault { name: name.to_owned(), what: what.to_owned(), begins };
        (second, Kind::Info, Action::Fault(fault))
    }

    fn routine(second: u64, event: &Event) -> Entry {
        mark(second, ROUTINE, &serde_json::to_string(event).unwrap(), true)
    }

    /// One sample for each of these seconds.
    fn waits(seconds: Range<u64>, wait_ms: u64) -> Vec<Entry> {
        let sample = serde_json::to_string(&CpuWait { span_ms: 1_000, wait_ms }).unwrap();
        seconds.map(|second| mark(second + 1, CPU_WAIT, &sample, false)).collect()
    }

    /// A record that is acknowledged and read in this second.
    fn write(second: u64) -> Vec<Entry> {
        let offset = second as i64;
        let send = |offset| Action::Steps(vec![Step::Send { key: Key(0), value: second, offset }]);
        let poll = Action::Steps(vec![Step::Poll([(Key(0), vec![(offset, second)])].into())]);
        vec![
            (second, Kind::Invoke, send(None)),
            (second, Kind::Ok, send(Some(offset))),
            (second, Kind::Invoke, Action::Steps(vec![Step::Poll([].into())])),
            (second, Kind::Ok, poll),
        ]
    }

    /// The anomalies, and whether starvation was blamed for anything.
    fn check_parts(parts: &[Vec<Entry>]) -> (Vec<Anomaly>, bool) {
        let mut entries = [write(0), parts.concat()].concat();
        entries.sort_by_key(|(second, ..)| *second);
        let op = |((second, kind, action), index): (Entry, u64)| {
            let is_mark = matches!(action, Action::Fault(_));
            let process = if is_mark { Process::Nemesis } else { Process::Client(0) };
            Op { index, time_ns: second * 1_000_000_000, process, kind, action, error: None }
        };
        let ops: Vec<Op> = entries.into_iter().zip(0..).map(op).collect();
        let results = check::check(&ops, Bounds::default());
        assert_eq!(results.totals.faults, 0, "a sample is no fault");
        let is_blamed = results.caveats.iter().any(|caveat| caveat.starts_with(CAVEAT_PREFIX));
        (results.counts.into_keys().collect(), is_blamed)
    }

    /// Each way to miss a deadline, by a wait from second 100 to second 140.
    fn missed_deadlines() -> Vec<(Anomaly, Vec<Entry>)> {
        let serving = |second, begins| vec![mark(second, SERVING, "a fault", begins)];
        let owed = |second, keys| routine(second, &Event::Owed { keys, stall_ms_max: 15_000 });
        let unavailable = [
            [serving(100, true), write(140), serving(141, false)].concat(),
            [vec![mark(100, ALL, "healed", false)], write(140)].concat(),
            vec![owed(100, vec![0]), owed(140, Vec::new())],
            vec![routine(140, &Event::Stuck("the cluster stays unhealthy".into()))],
            vec![mark(140, UNSYNCED, "replicas are not in sync", true)],
        ];
        let late = vec![mark(140, DOWN, &format!("node 1 {NOT_READY}; its log:\nline"), true)];
        let unavailable = unavailable.into_iter().map(|entries| (Anomaly::Unavailable, entries));
        unavailable.chain([(Anomaly::NodeDown, late)]).collect()
    }

    #[test]
    fn a_deadline_that_was_missed_while_starved_is_a_doubt() {
        for (_, entries) in missed_deadlines() {
            assert_eq!(
                check_parts(&[entries.clone(), waits(105..140, 400)]),
                (vec![], true),
                "{entries:?}"
            );
        }
    }

    #[test]
    fn a_stall_counts_on_a_machine_that_is_idle_busy_or_starved_at_other_times() {
        for (anomaly, entries) in missed_deadlines() {
            let elsewhere = [waits(0..100, 900), waits(141..200, 900)].concat();
            for samples in [Vec::new(), waits(0..200, 99), waits(126..140, 900), elsewhere] {
                assert_eq!(
                    check_parts(&[entries.clone(), samples]),
                    (vec![anomaly], false),
                    "{entries:?}"
                );
            }
        }
    }

    #[test]
    fn a_stall_counts_if_its_unstarved_part_alone_exceeds_the_bound() {
        let stall = [vec![mark(100, ALL, "healed", false)], write(200)].concat();
        assert_eq!(check_parts(&[stall.clone(), waits(100..170, 400)]), (vec![], true));
        assert_eq!(
            check_parts(&[stall, waits(100..169, 400)]),
            (vec![Anomaly::Unavailable], false)
        );
    }

    #[test]
    fn starvation_alone_is_no_doubt() {
        assert_eq!(check_parts(&[waits(0..200, 900)]), (vec![], false));
    }

    #[test]
    fn starvation_excuses_no_loss_crash_or_corruption() {
        let crash = format!("node 1 ended by itself; its log:\n{NOT_READY}");
        let alarm = Event::Finding { node: 1, code: "replica_corrupt".into(), message: "".into() };
        for (anomaly, entries) in [
            (Anomaly::Unseen, write(140)[..2].to_vec()),
            (Anomaly::LostWrite, vec![mark(140, EXPIRED, "its records expired", true)]),
            (Anomaly::NodeDown, vec![mark(140, DOWN, &crash, true)]),
            (Anomaly::Unavailable, vec![mark(140, BAD_BACKUP, "it does not restore", true)]),
            (Anomaly::Unavailable, vec![routine(140, &alarm)]),
        ] {
            let stall = vec![mark(140, UNSYNCED, "replicas are not in sync", true)];
            assert_eq!(check_parts(&[entries, stall, waits(0..200, 900)]), (vec![anomaly], true));
        }
    }
}
