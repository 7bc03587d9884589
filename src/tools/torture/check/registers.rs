//! Checks the registers and high watermarks in a torture run's history. A register is anything that
//! has one value at a time: a setting, a topic, or the last value of a compacted key.
//!
//! No value is written twice to one register. Value A precedes value B if a write or read of A
//! ended before a write or read of B began. The register is linearizable if this order has no
//! cycle. A read from a node that may lag has a weaker rule: it may be stale, but its value must
//! not precede the values that were read from that node earlier.
//!
//! A history entry is identified by its index. The `Key` of a watermark identifies a partition.

use super::graph::{Graph, cyclic_components};
use super::results::{Anomaly, CheckResults};
use crate::history::{Action, Key, Kind, LogOffset, Op, Process};
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;

/// The number of a partition's leader epochs whose highest watermarks are tracked separately. The
/// watermark of an older epoch is merged into the oldest epoch that is kept, which takes the higher
/// of the two.
const EPOCHS_KEPT: usize = 8;

/// The most values of a register that a finding names.
const VALUES_SHOWN: usize = 5;

pub(super) fn check(ops: &[Op], results: &mut CheckResults) {
    check_registers(ops, results);
    check_watermarks(ops, results);
}

/// A write: the indexes of the history entries where it begins and ends, and its outcome.
#[derive(Clone, Copy)]
struct Write {
    begun: u64,
    ended: u64,
    outcome: Kind,
}

/// The writes of each register.
fn writes(ops: &[Op]) -> BTreeMap<&str, BTreeMap<u64, Write>> {
    let mut writes: BTreeMap<&str, BTreeMap<u64, Write>> = BTreeMap::new();
    for op in ops {
        let Action::Write(register, value) = &op.action else { continue };
        let new = Write { begun: op.index, ended: op.index, outcome: Kind::Info };
        let write = writes.entry(&register.name).or_default().entry(*value).or_insert(new);
        if op.kind != Kind::Invoke {
            (write.ended, write.outcome) = (op.index, op.kind);
        }
    }
    writes
}

/// The order of one register's values, as a graph. Node 0 is the unwritten state. The written
/// values follow it, and then nodes for points in time, called moments.
struct PrecedenceGraph {
    /// The register's values in ascending order, indexed by graph node. `None` is the unwritten
    /// state.
    values: Vec<Option<u64>>,
    /// For each value, the history entries that show it: its write, and its first and last read.
    evidence: Vec<Vec<u64>>,
    graph: Graph,
    /// The graph node of the moment at which the latest operation ended. An edge leads from it to
    /// the value of each operation that begins later, unless that is a read from a broker that may
    /// lag.
    now: usize,
    /// For each broker, the moment at which the latest read from it ended.
    last_read_moment_by_broker: BTreeMap<i32, usize>,
}

impl PrecedenceGraph {
    fn new(writes: &BTreeMap<u64, Write>) -> Self {
        let written = writes.iter().map(|(value, write)| (Some(*value), vec![write.begun]));
        let (values, evidence): (Vec<_>, Vec<_>) =
            std::iter::once((None, Vec::new())).chain(written).unzip();
        let mut graph = Graph::new(values.len());
        let now = graph.node();
        graph.add(0, now);
        Self { values, evidence, graph, now, last_read_moment_by_broker: BTreeMap::new() }
    }

    /// The graph's node of a value.
    fn graph_node(&self, value: Option<u64>) -> Option<usize> {
        self.values.binary_search(&value).ok()
    }

    /// Records that an operation on `value` began after the moment `predecessor`.
    fn record_begin(&mut self, value: Option<u64>, predecessor: Option<usize>) {
        if let (Some(graph_node), Some(predecessor)) = (self.graph_node(value), predecessor) {
            self.graph.add(predecessor, graph_node);
        }
    }

    /// Records that a write or read of `value` ended. `node` is the broker that was read, if any.
    fn record_end(&mut self, value: Option<u64>, node: Option<i32>) {
        let Some(graph_node) = self.graph_node(value) else { return };
        let moment = self.graph.node();
        self.graph.add(graph_node, moment);
        self.graph.add(self.now, moment);
        self.now = moment;
        if let Some(node) = node {
            let moment = self.graph.node();
            self.graph.add(graph_node, moment);
            if let Some(before) = self.last_read_moment_by_broker.insert(node, moment) {
                self.graph.add(before, moment);
            }
        }
    }

    fn add_evidence(&mut self, value: Option<u64>, op: u64) {
        let Some(evidence) =
            self.graph_node(value).and_then(|graph_node| self.evidence.get_mut(graph_node))
        else {
            return;
        };
        if evidence.len() > 2 {
            evidence.pop();
        }
        evidence.push(op);
    }

    /// Reports cycles of two or more values. A cycle with one value is harmless, because it only
    /// means that the value was read after its write ended.
    fn validate(&self, name: &str, results: &mut CheckResults) {
        for cycle in cyclic_components(&self.graph) {
            let mut graph_nodes: Vec<usize> =
                cycle.into_iter().filter(|node| *node < self.values.len()).collect();
            if graph_nodes.len() < 2 {
                continue;
            }
            graph_nodes
                .sort_dyn_by_key(|graph_node| std::cmp::Reverse(self.evidence[*graph_node].last()));
            let ops: Vec<u64> = graph_nodes
                .iter()
                .flat_map(|graph_node| self.evidence[*graph_node].iter().rev())
                .copied()
                .collect();
            results.add_finding(Anomaly::StaleRead, &ops, || {
                let value_names =
                    graph_nodes.iter().take(VALUES_SHOWN).map(|graph_node| {
                        match self.values[*graph_node] {
                            Some(value) => value.to_string(),
                            None => "nothing".to_owned(),
                        }
                    });
                match value_names.collect::<Vec<_>>().as_slice() {
                    [last, other] => {
                        format!("{name} was read as {last}, though {other} had followed")
                    }
                    value_names => format!(
                        "no order of its writes explains what was read of {name}: {}",
                        value_names.join(", ")
                    ),
                }
            });
        }
    }
}

fn check_registers(ops: &[Op], results: &mut CheckResults) {
    let writes = writes(ops);
    let mut precedence_graphs: BTreeMap<&str, PrecedenceGraph> = BTreeMap::new();
    // The moment at which each open read began.
    let mut requested: BTreeMap<Process, Option<usize>> = BTreeMap::new();
    let no_writes = BTreeMap::new();
    for op in ops {
        let (Action::Write(register, _) | Action::Read(register, _)) = &op.action else { continue };
        let name = register.name.as_str();
        let writes = writes.get(name).unwrap_or(&no_writes);
        let precedence =
            precedence_graphs.entry(name).or_insert_with(|| PrecedenceGraph::new(writes));
        match (&op.action, op.kind) {
            (Action::Write(_, value), Kind::Invoke) => {
                precedence.record_begin(Some(*value), Some(precedence.now));
            }
            (Action::Write(_, value), Kind::Ok) => precedence.record_end(Some(*value), None),
            (Action::Read(..), Kind::Invoke) => {
                let predecessor = match register.node {
                    None => Some(precedence.now),
                    Some(node) => precedence.last_read_moment_by_broker.get(&node).copied(),
                };
                requested.insert(op.process, predecessor);
            }
            (Action::Read(_, value), Kind::Ok) => {
                let predecessor = requested.remove(&op.process).flatten();
                if let Some(value) = value {
                    let write = writes.get(value).filter(|write| write.begun < op.index);
                    let (why, entries) = match write {
                        None => ("which was never written", vec![op.index]),
                        Some(write) if write.outcome == Kind::Fail => {
                            ("though writing that had failed", vec![write.ended, op.index])
                        }
                        Some(_) => ("", Vec::new()),
                    };
                    if !entries.is_empty() {
                        results.add_finding(Anomaly::PhantomRead, &entries, || {
                            format!("{name} was read as {value}, {why}")
                        });
                        continue;
                    }
                }
                precedence.record_begin(*value, predecessor);
                precedence.record_end(*value, register.node);
                precedence.add_evidence(*value, op.index);
            }
            _ => {}
        }
    }
    for (name, precedence) in precedence_graphs {
        precedence.validate(name, results);
    }
}

/// Checks that no high watermark is below one reported before in the same or an earlier epoch. A
/// deposed leader may report a lower one, because its epoch is lower.
fn check_watermarks(ops: &[Op], results: &mut CheckResults) {
    // The highest reported watermark, by key and epoch.
    let mut reported: BTreeMap<Key, BTreeMap<i32, (LogOffset, u64)>> = BTreeMap::new();
    // For each client's open request, the watermarks that had been reported when it began.
    let mut requested: BTreeMap<Process, BTreeMap<i32, (LogOffset, u64)>> = BTreeMap::new();
    for op in ops {
        let Action::Watermark(mark) = &op.action else { continue };
        match (op.kind, mark.reported) {
            (Kind::Invoke, _) => {
                requested.insert(op.process, reported.get(&mark.key).cloned().unwrap_or_default());
            }
            (Kind::Ok, Some((epoch, offset))) => {
                let before = requested.remove(&op.process).unwrap_or_default();
                let highest = before.range(..=epoch).map(|(_, at)| *at).max();
                if let Some((before, predecessor)) = highest.filter(|(before, _)| *before > offset)
                {
                    results.add_finding(Anomaly::WatermarkBack, &[predecessor, op.index], || {
                        format!(
                            "the high watermark of key {} went back from {before} to {offset}",
                            mark.key
                        )
                    });
                }
                let epochs = reported.entry(mark.key).or_default();
                let now = epochs.entry(epoch).or_insert((offset, op.index));
                *now = (*now).max((offset, op.index));
                while epochs.len() > EPOCHS_KEPT
                    && let Some((_, oldest)) = epochs.pop_first()
                    && let Some(mut next) = epochs.first_entry()
                {
                    let folded = (*next.get()).max(oldest);
                    next.insert(folded);
                }
            }
            _ => {}
        }
    }
}
