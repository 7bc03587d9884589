//! Checks the history of a routine torture run, which does planned maintenance instead of injecting
//! faults. That work must cause no error, stall or alarm. Other modules check for lost records.
//!
//! A chore is one maintenance task, such as a restart, and a key is a partition.
//!
//! A *finding* is a violation that this check reports, except in `Event::Finding`, where it is a
//! problem in the cluster's health.

use super::injection;
use super::results::{Anomaly, CheckResults, FINDINGS_KEPT, Finding};
use super::starvation::{OverdueWait, Starvation};
use crate::history::{Action, Key, Kind, Op, Step};
use purlin_admin_api::findings::Code;
use purlin_base::ordered::CollectTree as _;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The name of the history entries whose text is an `Event` in JSON.
pub(crate) const ROUTINE: &str = "routine";

/// A consumer group may stall for `stall_max + REBALANCE_MAX`, and a writer only for `stall_max`.
/// The difference covers a rebalance, which takes three heartbeats.
pub(crate) const REBALANCE_MAX: Duration = Duration::from_secs(15);

/// The `cause` of a finding in which the consumer group stalled.
const READERS_CAUSE: &str = "readers";

/// The words by which a warning in a log speaks of loss, corruption, a bad disk or a wrong clock.
const ALARM_WORDS: [&str; 10] = [
    "clock",
    "corrupt",
    "disk",
    "loss",
    "lost",
    "may lack",
    "quarantin",
    "rolled back",
    "set aside",
    "torn",
];

/// What a routine run observes beside the operations of its clients.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    /// Opens a period in which a majority of the nodes runs, so the applications must make progress
    /// on all `keys` partitions, with no stall longer than `stall_ms_max`.
    Open { keys: u32, stall_ms_max: u64 },
    /// Closes that period.
    Closed,
    /// From here until the next `Owed`, these keys must accept writes, even outside an `Open`
    /// period.
    Owed { keys: Vec<u32>, stall_ms_max: u64 },
    /// An error reached the client application that `role` names.
    Error { role: String, retriable: bool, text: String },
    /// A client library returned an error to its application, although it could have retried.
    PassedOn { role: String, text: String },
    /// An HTTP client has made no progress for the time `waited`.
    Waited { role: String, waited: Duration },
    /// `purlin cluster health` reported a finding.
    Finding { node: i64, code: String, message: String },
    /// A node logged a warning or an error.
    Logged { file: String, message: String },
    /// A topic has `found` replicas instead of the expected `due`. `is_chosen` is whether the
    /// operator set its replication factor explicitly.
    Factor { topic: String, is_chosen: bool, found: usize, due: usize },
    /// The operator could not finish a chore.
    Stuck(String),
}

/// A kind of work that the applications do continuously, and that must not stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Flow {
    Writes(Key),
    Transactions,
    Reads(Key),
    /// The consumer group's offset commits.
    Commits,
}

impl Flow {
    fn all(keys: u32) -> impl Iterator<Item = Self> {
        let of_keys = (0..keys).flat_map(|key| [Self::Writes(Key(key)), Self::Reads(Key(key))]);
        of_keys.chain([Self::Transactions, Self::Commits])
    }

    /// The flows in which this history entry shows progress.
    fn advanced_by(op: &Op) -> Vec<Self> {
        let of_step = |step: &Step| match step {
            Step::Send { key, .. } => vec![Self::Writes(*key)],
            Step::Poll(seen) => {
                let read = seen.iter().filter(|(_, records)| !records.is_empty());
                read.map(|(key, _)| Self::Reads(*key)).collect()
            }
        };
        match (&op.action, op.kind) {
            (Action::Steps(steps), Kind::Ok) => steps.iter().flat_map(of_step).collect(),
            (Action::Txn(_), Kind::Ok) => vec![Self::Transactions],
            (Action::Commit(_), Kind::Ok) => vec![Self::Commits],
            _ => Vec::new(),
        }
    }
}

/// Whether these entries show every partition written and read, a transaction and a commit.
pub(crate) fn are_all_flows_served(ops: &[Op], keys: u32) -> bool {
    let served: BTreeSet<Flow> = ops.iter().flat_map(Flow::advanced_by).collect_tree();
    Flow::all(keys).all(|flow| served.contains(&flow))
}

/// Whether these entries show a write to each of these keys.
pub(crate) fn are_all_keys_written(ops: &[Op], keys: &[Key]) -> bool {
    let served: BTreeSet<Flow> = ops.iter().flat_map(Flow::advanced_by).collect_tree();
    keys.iter().all(|key| served.contains(&Flow::Writes(*key)))
}

/// A log message without its fields, if it is an alarm.
fn alarm_in(message: &str) -> Option<String> {
    let words: Vec<&str> = message.split(' ').take_while(|word| !word.contains('=')).collect();
    let text = words.join(" ");
    // A lost connection is no alarm, because every planned stop of a node causes some.
    let is_alarm =
        |word: &&str| text.contains(word) && !(*word == "lost" && text.contains("connection"));
    ALARM_WORDS.iter().any(is_alarm).then_some(text)
}

#[derive(Default)]
struct RoutineChecker<'a> {
    /// The latest chore.
    chore: &'a str,
    /// The longest stall that writers may have now.
    stall_max: Duration,
    /// The time of the last [`Event::Open`].
    opened_ns: u64,
    /// The history entry in which each flow last advanced. The map is empty while no progress is
    /// required.
    last_progress: BTreeMap<Flow, &'a Op>,
    /// For each key that [`Event::Owed`] names, the history entry in which its writes last
    /// advanced.
    last_owed_write: BTreeMap<Flow, &'a Op>,
    pending_findings: Vec<PendingFinding<'a>>,
}

/// A possible finding. It is dropped if a lack of CPU explains it, or if it repeats another.
struct PendingFinding<'a> {
    chore: &'a str,
    /// The class of the finding, such as `stall`, `error` or `alarm`.
    kind: &'static str,
    /// What the finding is about, such as a role or a health code. It identifies repeats.
    cause: String,
    /// The indexes of the history entries that show it.
    ops: Vec<u64>,
    text: String,
    /// The wait that took too long, if a lack of CPU could explain the finding.
    wait: Option<OverdueWait>,
}

/// Whether a node raises this alarm after a timeout. A lack of CPU can then cause it too.
fn is_timer_alarm(alarm: &str) -> bool {
    ["disk_hung", "disk_slow", "the disk cannot take writes"].contains(&alarm)
}

impl<'a> RoutineChecker<'a> {
    fn report(&mut self, kind: &'static str, cause: &str, ops: &[&Op], text: &str) {
        let wait = match ops {
            _ if ["alarm", "warning"].contains(&kind) && !is_timer_alarm(cause) => None,
            [from, to] if cause == READERS_CAUSE => {
                Some(OverdueWait::between(from, to, self.stall_max + REBALANCE_MAX))
            }
            [from, to] => Some(OverdueWait::between(from, to, self.stall_max)),
            _ => ops.last().map(|op| OverdueWait::until(op)),
        };
        self.pending_findings.push(PendingFinding {
            chore: self.chore,
            kind,
            cause: cause.to_owned(),
            ops: ops.iter().map(|op| op.index).collect(),
            text: format!("{kind} in {}: {text}", self.chore),
            wait,
        });
    }

    /// Whether an `Open` period is in progress, and every flow has advanced since it began.
    fn have_all_flows_advanced(&self) -> bool {
        !self.last_progress.is_empty()
            && self.last_progress.values().all(|op| !matches!(op.action, Action::Fault(_)))
    }

    /// Reports a stall if `flow` made no progress for too long between the entries `from` and `to`.
    fn check_gap(&mut self, flow: Flow, from: &Op, to: &Op) {
        let gap = Duration::from_nanos(to.time_ns.saturating_sub(from.time_ns));
        let (subject, grace) = match flow {
            Flow::Writes(_) | Flow::Transactions => ("writers", Duration::ZERO),
            Flow::Reads(_) | Flow::Commits => (READERS_CAUSE, REBALANCE_MAX),
        };
        if gap <= self.stall_max + grace {
            return;
        }
        let what = match flow {
            Flow::Writes(key) => format!("key {key} accepted no writes"),
            Flow::Transactions => "no transaction committed".to_owned(),
            Flow::Reads(key) => format!("the group read nothing of key {key}"),
            Flow::Commits => "the group committed no offset".to_owned(),
        };
        let text = format!("{what} for {} ms while a majority ran", gap.as_millis());
        self.report("stall", subject, &[from, to], &text);
    }

    fn observe(&mut self, op: &'a Op, event: Event) {
        let ops = &[op];
        match event {
            Event::Open { keys, stall_ms_max } => {
                self.stall_max = Duration::from_millis(stall_ms_max);
                self.opened_ns = op.time_ns;
                self.last_progress = Flow::all(keys).map(|flow| (flow, op)).collect_tree();
            }
            Event::Closed => {
                for (flow, from) in std::mem::take(&mut self.last_progress) {
                    self.check_gap(flow, from, op);
                }
            }
            Event::Owed { keys, stall_ms_max } => {
                self.stall_max = Duration::from_millis(stall_ms_max);
                let mut before = std::mem::take(&mut self.last_owed_write);
                for flow in keys.into_iter().map(Key).map(Flow::Writes) {
                    self.last_owed_write.insert(flow, before.remove(&flow).unwrap_or(op));
                }
                for (flow, from) in before {
                    self.check_gap(flow, from, op);
                }
            }
            Event::Error { role, retriable: false, text } => {
                self.report("error", &role, ops, &format!("the {role} gave up: {text}"));
            }
            Event::PassedOn { role, text } if self.have_all_flows_advanced() => {
                self.report("error", &role, ops, &format!("the {role} did not retry: {text}"));
            }
            Event::Finding { node, code, .. }
                if Code::named(&code).is_some_and(|known| known.is_alarm) =>
            {
                self.report("alarm", &code, ops, &format!("health reported {code} on node {node}"));
            }
            Event::Logged { file, message } => {
                if let Some(alarm) = alarm_in(&message) {
                    self.report("warning", &alarm, ops, &format!("{file} says: {alarm}"));
                }
            }
            Event::Waited { role, waited } => {
                let open = Duration::from_nanos(op.time_ns.saturating_sub(self.opened_ns));
                if !self.last_progress.is_empty() && waited.min(open) > self.stall_max {
                    let text = format!("the {role} waited for {} ms", waited.as_millis());
                    self.report("stall", &role, ops, &text);
                }
            }
            Event::Factor { topic, is_chosen, found, due } => {
                let subject = if is_chosen { "the operator" } else { "nobody" };
                let text = format!(
                    "{topic}, whose factor {subject} chose, has {found} replicas, not {due}"
                );
                self.report("factor", &topic, ops, &text);
            }
            Event::Stuck(text) => self.report("stuck", &text, ops, &text),
            Event::Error { .. } | Event::PassedOn { .. } | Event::Finding { .. } => {}
        }
    }
}

/// Checks the history `ops`. `starvation` has the times in which the machine lacked CPU, which can
/// excuse a stall or a timeout.
pub(super) fn check(ops: &[Op], starvation: &Starvation, results: &mut CheckResults) {
    let mut checker = RoutineChecker { chore: "the setup", ..RoutineChecker::default() };
    for op in ops {
        if let Some(chore) = injection(op) {
            checker.chore = &chore.name;
        } else if let Action::Fault(mark) = &op.action
            && mark.name == ROUTINE
        {
            match serde_json::from_str(&mark.what) {
                Ok(event) => checker.observe(op, event),
                Err(error) => results.caveats.push(format!("entry {}: {error}", op.index)),
            }
        } else if !checker.last_progress.is_empty() || !checker.last_owed_write.is_empty() {
            for flow in Flow::advanced_by(op) {
                if let Some(latest) =
                    checker.last_progress.get_mut(&flow).or(checker.last_owed_write.get_mut(&flow))
                {
                    let from = std::mem::replace(latest, op);
                    checker.check_gap(flow, from, op);
                }
            }
        }
    }
    // Each cause is reported once for each chore. The findings are grouped by kind and limited for
    // each kind, so that many of one kind do not hide the others.
    let mut reported = BTreeSet::new();
    let mut by_kind: BTreeMap<&str, Vec<Finding>> = BTreeMap::new();
    for PendingFinding { chore, kind, cause, ops, text: what, wait } in checker.pending_findings {
        let is_excused = wait.is_some_and(|wait| starvation.explains(&wait, &what, results));
        if !is_excused && reported.insert((chore, kind, cause)) {
            let anomaly = Anomaly::Unavailable;
            let finding = Finding { anomaly, what, ops, shown: Vec::new(), time_ns: 0 };
            by_kind.entry(kind).or_default().push(finding);
        }
    }
    for found in by_kind.into_values() {
        *results.counts.entry(Anomaly::Unavailable).or_default() += found.len();
        results.findings.extend(found.into_iter().take(FINDINGS_KEPT));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{self, Bounds};
    use crate::history::{Fault, Offsets, Process};

    const OPEN: Event = Event::Open { keys: 1, stall_ms_max: 10_000 };

    fn mark(event: &Event) -> Action {
        let what = serde_json::to_string(event).unwrap();
        Action::Fault(Fault { name: ROUTINE.to_owned(), what, begins: true })
    }

    fn action(flow: Flow) -> Action {
        match flow {
            Flow::Writes(key) => Action::Steps(vec![Step::Send { key, value: 1, offset: Some(0) }]),
            Flow::Reads(key) => Action::Steps(vec![Step::Poll([(key, vec![(0, 1)])].into())]),
            Flow::Transactions => Action::Txn(Vec::new()),
            Flow::Commits => Action::Commit(Offsets { group: "g".into(), offsets: [].into() }),
        }
    }

    /// Successful actions, each at its second.
    fn history(mut entries: Vec<(u64, Action)>) -> Vec<Op> {
        entries.sort_by_key(|(second, _)| *second);
        let op = |((second, action), index): ((u64, Action), u64)| {
            let time_ns = second * 1_000_000_000;
            Op { index, time_ns, process: Process::Client(0), kind: Kind::Ok, action, error: None }
        };
        entries.into_iter().zip(0..).map(op).collect()
    }

    fn findings(entries: Vec<(u64, Action)>) -> Vec<String> {
        let mut results = CheckResults::default();
        check(&history(entries), &Starvation::default(), &mut results);
        assert_eq!(results.is_good(), results.findings.is_empty());
        results.findings.into_iter().map(|finding| finding.what).collect()
    }

    fn fails(event: &Event) -> bool {
        !findings(vec![(0, mark(event))]).is_empty()
    }

    /// A minute in which everything advances each second, except one flow between two times.
    fn minute(stalled: Flow, from: u64, to: u64) -> Vec<(u64, Action)> {
        let mut entries = vec![(0, mark(&OPEN)), (60, mark(&Event::Closed))];
        for second in 1..60 {
            let flows =
                Flow::all(1).filter(|flow| *flow != stalled || second <= from || second >= to);
            entries.extend(flows.map(|flow| (second, action(flow))));
        }
        entries
    }

    #[test]
    fn a_gap_is_a_stall_only_beyond_its_bound() {
        for (flow, bound) in Flow::all(1).zip([10, 25, 10, 25]) {
            for from in [0, 20, 59 - bound] {
                assert!(findings(minute(flow, from, from + bound)).is_empty(), "{flow:?}");
                assert_eq!(findings(minute(flow, from, from + bound + 1)).len(), 1, "{flow:?}");
            }
        }
    }

    #[test]
    fn the_time_without_a_majority_does_not_count() {
        let until = |second| {
            let outage = vec![(6, mark(&Event::Closed)), (30, mark(&OPEN))];
            findings([minute(Flow::Writes(Key(0)), 5, second), outage].concat())
        };
        assert!(until(40).is_empty());
        assert!(until(41)[0].contains("key 0 accepted no writes for 11000 ms"));
    }

    #[test]
    fn a_key_stalls_only_while_it_is_owed() {
        let require_keys =
            |keys: &[u32]| mark(&Event::Owed { keys: keys.to_vec(), stall_ms_max: 10_000 });
        let stalls = |mut entries: Vec<(u64, Action)>| {
            entries.extend([
                (0, require_keys(&[8])),
                (20, action(Flow::Writes(Key(8)))),
                (21, require_keys(&[])),
            ]);
            !findings(entries).is_empty()
        };
        assert!(stalls(Vec::new()));
        assert!(stalls(vec![(10, require_keys(&[8]))]), "naming it again gives no more time");
        assert!(stalls(vec![(11, require_keys(&[]))]));
        assert!(!stalls(vec![(10, action(Flow::Writes(Key(8))))]));
        assert!(!stalls(vec![(10, require_keys(&[])), (12, require_keys(&[8]))]));
    }

    #[test]
    fn an_http_client_may_wait_up_to_the_bound_while_a_majority_runs() {
        let fails = |(second, seconds)| {
            let wait = Event::Waited { role: "r".into(), waited: Duration::from_secs(seconds) };
            let entries = [minute(Flow::Commits, 0, 0), vec![(second, mark(&wait))]];
            !findings(entries.concat()).is_empty()
        };
        let waits = [(30, 10), (30, 11), (10, 40), (61, 40)];
        assert_eq!(waits.map(fails), [false, true, false, false]);
    }

    #[test]
    fn failures_and_empty_reads_are_no_service() {
        let ops = history(Flow::all(1).map(|flow| (0, action(flow))).collect());
        assert!(are_all_flows_served(&ops, 1) && !are_all_flows_served(&ops, 2));
        let mut failed = ops.clone();
        let mut empty = ops;
        failed[0].kind = Kind::Info;
        empty[1].action = Action::Steps(vec![Step::Poll([(Key(0), Vec::new())].into())]);
        assert!(!are_all_flows_served(&failed, 1) && !are_all_flows_served(&empty, 1));
    }

    #[test]
    fn an_acknowledged_record_must_be_read_in_the_end() {
        let is_good = |flows: &[Flow]| {
            let twice = flows.iter().flat_map(|flow| [(0, action(*flow)), (0, action(*flow))]);
            let mut ops = history(twice.collect());
            ops.iter_mut().step_by(2).for_each(|op| op.kind = Kind::Invoke);
            check::check(&ops, Bounds::default()).is_good()
        };
        assert!(is_good(&[Flow::Writes(Key(0)), Flow::Reads(Key(0))]));
        assert!(!is_good(&[Flow::Writes(Key(0))]));
    }

    #[test]
    fn only_an_error_that_is_not_retried_fails() {
        let error = |retriable| Event::Error { role: "r".into(), retriable, text: "t".into() };
        assert!(fails(&error(false)) && !fails(&error(true)));
        assert!(fails(&Event::Stuck("refused again".into())));
    }

    #[test]
    fn a_factor_that_stays_wrong_fails() {
        let factor = Event::Factor { topic: "t".into(), is_chosen: false, found: 1, due: 3 };
        let expected = "factor in the setup: t, whose factor nobody chose, has 1 replicas, not 3";
        assert_eq!(findings(vec![(0, mark(&factor))]), [expected]);
    }

    #[test]
    fn a_client_may_pass_on_a_retriable_error_only_around_an_outage() {
        let fails_at = |second| {
            let error = mark(&Event::PassedOn { role: "r".into(), text: "t".into() });
            !findings([minute(Flow::Commits, 0, 5), vec![(second, error)]].concat()).is_empty()
        };
        assert_eq!([4, 6, 61].map(fails_at), [false, true, false]);
    }

    #[test]
    fn health_may_report_a_stopped_node_but_no_damage() {
        let fails_on = |code: &str| {
            fails(&Event::Finding { node: 1, code: code.into(), message: String::new() })
        };
        let alarms = ["possible_loss", "replica_corrupt", "disk_hung", "clock_wrong"];
        assert!(alarms.into_iter().all(fails_on));
        assert!(!["under_replicated", "read_only", "clock_unverified"].into_iter().any(fails_on));
    }

    #[test]
    fn a_log_may_warn_of_a_stopped_node_but_of_no_damage() {
        let fails_on =
            |text: &str| fails(&Event::Logged { file: "f".into(), message: text.into() });
        assert!(fails_on("electing leaders that may lack acknowledged records count=3"));
        assert!(fails_on("records are lost; their offsets are skipped"));
        assert!(fails_on("the disk cannot take writes fault=Hung"));
        assert!(!fails_on("a connection for records was lost node=2"));
        assert!(!fails_on("the controller fenced this node path=/mnt/disk"));
    }
}
