//! Extracts from a torture run's history what happened when, and to which node, for the charts of
//! the HTML report.

use super::words::{leading_numbers, numbers_after};
use crate::check::{ALL, Starvation, is_cluster_action};
use crate::history::{Action, Fault, Kind, Op, Process, Step};
use crate::note::{Note, Setup, State};
use std::collections::BTreeMap;

/// The most nodes that get a row. A run starts at most ten nodes. Of a larger external cluster
/// (`--cluster`), the first nodes that are seen leading a partition are shown.
const LANES_MAX: usize = 12;

/// A stretch of the run, in seconds since its start.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Span {
    pub(super) from_s: f64,
    pub(super) to_s: f64,
}

impl Span {
    pub(super) fn length_s(self) -> f64 {
        self.to_s - self.from_s
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.from_s <= other.to_s && other.from_s <= self.to_s
    }
}

/// A value that changes over time. Each entry holds from its second until the next entry.
#[derive(Debug)]
pub(super) struct TimeSeries<T>(Vec<(f64, T)>);

impl<T> Default for TimeSeries<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Copy + PartialEq> TimeSeries<T> {
    fn set(&mut self, second: f64, value: T) {
        if self.0.last().is_none_or(|(_, last)| *last != value) {
            self.0.push((second, value));
        }
    }

    pub(super) fn spans(&self, end_s: f64) -> impl Iterator<Item = (Span, T)> {
        let ends = self.0.iter().skip(1).map(|(second, _)| *second).chain([end_s]);
        self.0.iter().zip(ends).map(|(&(from_s, value), to_s)| (Span { from_s, to_s }, value))
    }
}

/// One node's row in the timeline.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The state of the node's process, such as up or paused.
    pub(super) process: TimeSeries<State>,
    /// How many of the workload's main partitions the node leads.
    pub(super) leads: TimeSeries<usize>,
    pub(super) is_controller: TimeSeries<bool>,
    /// `leads` and `is_controller` as the metadata last reported them.
    reported_roles: (usize, bool),
}

impl Lane {
    /// Records the node's roles at `second`. A node has no role while it is down or paused,
    /// although the metadata names it until it is fenced.
    fn update_roles(&mut self, second: f64) {
        let runs = self.process.0.last().is_none_or(|(_, state)| *state == State::Up);
        let (leads, is_controller) = if runs { self.reported_roles } else { (0, false) };
        self.leads.set(second, leads);
        self.is_controller.set(second, is_controller);
    }
}

/// An injected fault. Its span lasts until the cluster had recovered from it.
#[derive(Debug)]
pub(super) struct InjectedFault {
    pub(super) name: String,
    /// The history's description of the fault.
    pub(super) what: String,
    pub(super) span: Span,
    /// The nodes that the fault hit. The list is empty if it concerns the cluster as a whole.
    pub(super) nodes: Vec<u64>,
}

/// An acknowledged write operation: when it ended, how many records it had, and how long it took.
#[derive(Debug)]
pub(super) struct Ack {
    pub(super) second: f64,
    pub(super) records: usize,
    pub(super) took_ms: f64,
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// The setup of the run, if the history records it.
    pub(super) setup: Option<Setup>,
    /// When the run ended, in seconds since its start.
    pub(super) end_s: f64,
    /// When the last fault was healed.
    pub(super) healed_s: Option<f64>,
    /// The lane of each node, by the `N` of its file `node-N.log`. The nodes of an external cluster
    /// (`--cluster`) have no such number, and go by their node ids.
    pub(super) lanes: BTreeMap<u64, Lane>,
    /// Whether the history records which nodes led partitions.
    pub(super) has_leaders: bool,
    pub(super) faults: Vec<InjectedFault>,
    /// The periods in which the test had to wait long for a CPU.
    pub(super) starved: Vec<Span>,
    /// The acknowledged writes, in the order of time.
    pub(super) acks: Vec<Ack>,
}

pub(super) fn seconds(time_ns: u64) -> f64 {
    time_ns as f64 / 1e9
}

impl Timeline {
    pub(super) fn of(ops: &[Op]) -> Self {
        let end_s = ops.last().map_or(0.0, |op| seconds(op.time_ns)).max(1.0);
        let mut builder = TimelineBuilder::default();
        builder.timeline.end_s = end_s;
        ops.iter().for_each(|op| builder.add_op(op));
        let mut timeline = builder.timeline;
        for span in Starvation::of(ops).spans_ns() {
            let span = Span { from_s: seconds(span.start), to_s: seconds(span.end) };
            match timeline.starved.last_mut() {
                // Each span is one sample of the CPU probe, and consecutive samples are a few
                // milliseconds apart. Spans with a gap of less than 0.1 s are therefore merged.
                Some(last) if span.from_s - last.to_s < 0.1 => last.to_s = span.to_s,
                _ => timeline.starved.push(span),
            }
        }
        timeline
    }

    pub(super) fn faults_in(&self, span: Span) -> impl Iterator<Item = &InjectedFault> + Clone {
        self.faults.iter().filter(move |fault| fault.span.overlaps(span))
    }

    pub(super) fn acks_in(&self, span: Span) -> &[Ack] {
        let before = |second| self.acks.partition_point(|ack| ack.second < second);
        self.acks.get(before(span.from_s)..before(span.to_s)).unwrap_or_default()
    }

    /// The node's lane, which is created if it is new. Returns `None` if that would exceed
    /// `LANES_MAX`.
    fn get_or_add_lane(&mut self, node: u64) -> Option<&mut Lane> {
        let fits = self.lanes.len() < LANES_MAX || self.lanes.contains_key(&node);
        fits.then(|| self.lanes.entry(node).or_default())
    }
}

/// Builds a timeline, entry by entry.
#[derive(Default)]
struct TimelineBuilder<'a> {
    timeline: Timeline,
    /// When each client began its current operation.
    invoked_s: BTreeMap<Process, f64>,
    /// The faults that have not ended: for each name, the index into `timeline.faults`.
    ongoing_faults: BTreeMap<&'a str, usize>,
    /// The key in `timeline.lanes` for each node id.
    nodes_by_id: BTreeMap<i32, u64>,
}

impl<'a> TimelineBuilder<'a> {
    fn add_op(&mut self, op: &'a Op) {
        let second = seconds(op.time_ns);
        match &op.action {
            Action::Fault(fault) if is_cluster_action(fault) => self.add_fault(second, fault),
            Action::Fault(_) => {
                Note::of(op).into_iter().for_each(|note| self.add_note(second, note))
            }
            Action::Steps(_) | Action::Txn(_) if op.kind == Kind::Invoke => {
                self.invoked_s.insert(op.process, second);
            }
            Action::Steps(steps) | Action::Txn(steps) => {
                let records = steps.iter().filter_map(Step::sent).count();
                if let Some(invoked_s) = self.invoked_s.remove(&op.process)
                    && op.kind == Kind::Ok
                    && records > 0
                {
                    let took_ms = (second - invoked_s) * 1e3;
                    self.timeline.acks.push(Ack { second, records, took_ms });
                }
            }
            _ => {}
        }
    }

    /// Records the beginning or the end of a fault.
    fn add_fault(&mut self, second: f64, fault: &'a Fault) {
        let timeline = &mut self.timeline;
        if fault.begins {
            let mut nodes = targets(&fault.what);
            nodes.retain(|node| timeline.get_or_add_lane(*node).is_some());
            self.ongoing_faults.insert(&fault.name, timeline.faults.len());
            let span = Span { from_s: second, to_s: timeline.end_s };
            let name = fault.name.clone();
            let what = fault.what.clone();
            timeline.faults.push(InjectedFault { name, what, span, nodes });
        } else if fault.name == ALL {
            timeline.healed_s = Some(second);
            for index in std::mem::take(&mut self.ongoing_faults).into_values() {
                timeline.faults[index].span.to_s = second;
            }
        } else if let Some(index) = self.ongoing_faults.remove(fault.name.as_str()) {
            timeline.faults[index].span.to_s = second;
        }
    }

    /// Records what the test observed about the cluster.
    fn add_note(&mut self, second: f64, note: Note) {
        match note {
            Note::Setup(setup) => self.timeline.setup = Some(setup),
            Note::Id { node, id } => {
                self.nodes_by_id.insert(id, node as u64);
            }
            Note::Process { node, state } => {
                if let Some(lane) = self.timeline.get_or_add_lane(node as u64) {
                    lane.process.set(second, state);
                    lane.update_roles(second);
                }
            }
            Note::Leaders { controller, leaders } => {
                let node = |id: i32| self.nodes_by_id.get(&id).copied().or(id.try_into().ok());
                let controller = controller.and_then(node);
                let leaders: Vec<u64> = leaders.into_iter().filter_map(node).collect();
                for leader in &leaders {
                    self.timeline.get_or_add_lane(*leader);
                }
                for (node, lane) in &mut self.timeline.lanes {
                    let leads = leaders.iter().filter(|leader| *leader == node).count();
                    lane.reported_roles = (leads, controller == Some(*node));
                    lane.update_roles(second);
                }
                self.timeline.has_leaders = true;
            }
        }
    }
}

/// The nodes that the text of a fault names. Histories have no other record of them.
pub(super) fn targets(what: &str) -> Vec<u64> {
    // A bridge partition counts as a fault of the whole cluster, because the node that its text
    // names is the only one that keeps all its links.
    if what.starts_with("two halves") {
        return Vec::new();
    }
    let (subject, rest) = what.split_once(": ").unwrap_or((what, ""));
    match numbers_after(subject, "node") {
        named if named.is_empty() => leading_numbers(rest).collect(),
        named => named,
    }
}
