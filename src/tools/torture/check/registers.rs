//! Checks registers (settings, topics, the last value of a compacted key) and high watermarks.
//!
//! No value is written twice to one register. So its values stand in one order, and two of them cannot each
//! come before the other. One comes before another if anything of it (its write, or a read) had ended before
//! anything of the other began. That is linearizability, for as many writers as there are. A node that may be
//! behind is held to less: what it shows may be old, and follows what it showed before.

use super::graph::{Graph, cyclic_components};
use super::results::{Anomaly, CheckResults};
use crate::history::{Action, Key, Kind, LogOffset, Op, Process};
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;

/// Epochs of a key's leaders that are told apart; older ones count as one.
const EPOCHS_KEPT: usize = 8;

/// Values of a register that a finding names.
const VALUES_SHOWN: usize = 5;

pub(super) fn check(ops: &[Op], results: &mut CheckResults) {
    check_registers(ops, results);
    check_watermarks(ops, results);
}

/// A write: the entries where it begins and ends, and what became of it.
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
struct ValueOrder {
    values: Vec<Option<u64>>,
    /// For each value the entries that show it: its write, the first read, the last.
    shown: Vec<Vec<u64>>,
    graph: Graph,
    /// The moment at which the latest operation ended.
    now: usize,
    /// The last moment of each node's reads.
    on_node: BTreeMap<i32, usize>,
}

impl ValueOrder {
    fn new(writes: &BTreeMap<u64, Write>) -> Self {
        let written = writes.iter().map(|(value, write)| (Some(*value), vec![write.begun]));
        let (values, shown): (Vec<_>, Vec<_>) =
            std::iter::once((None, Vec::new())).chain(written).unzip();
        let mut graph = Graph::new(values.len());
        let now = graph.node();
        graph.add(0, now);
        Self { values, shown, graph, now, on_node: BTreeMap::new() }
    }

    /// The graph's node of a value.
    fn graph_node(&self, value: Option<u64>) -> Option<usize> {
        self.values.binary_search(&value).ok()
    }

    /// Records that an operation on `value` began after the moment `since`.
    fn begins(&mut self, value: Option<u64>, since: Option<usize>) {
        if let (Some(graph_node), Some(since)) = (self.graph_node(value), since) {
            self.graph.add(since, graph_node);
        }
    }

    /// Records that a write or read of `value` ended. `node` is the broker that was read, if any.
    fn ends(&mut self, value: Option<u64>, node: Option<i32>) {
        let Some(graph_node) = self.graph_node(value) else { return };
        let moment = self.graph.node();
        self.graph.add(graph_node, moment);
        self.graph.add(self.now, moment);
        self.now = moment;
        if let Some(node) = node {
            let moment = self.graph.node();
            self.graph.add(graph_node, moment);
            if let Some(before) = self.on_node.insert(node, moment) {
                self.graph.add(before, moment);
            }
        }
    }

    fn show(&mut self, value: Option<u64>, op: u64) {
        let Some(shown) =
            self.graph_node(value).and_then(|graph_node| self.shown.get_mut(graph_node))
        else {
            return;
        };
        if shown.len() > 2 {
            shown.pop();
        }
        shown.push(op);
    }

    /// Reports cycles of two or more values. A cycle of one value is only a read after its write.
    fn validate(&self, name: &str, results: &mut CheckResults) {
        for circle in cyclic_components(&self.graph) {
            let mut graph_nodes: Vec<usize> =
                circle.into_iter().filter(|node| *node < self.values.len()).collect();
            if graph_nodes.len() < 2 {
                continue;
            }
            graph_nodes
                .sort_dyn_by_key(|graph_node| std::cmp::Reverse(self.shown[*graph_node].last()));
            let ops: Vec<u64> = graph_nodes
                .iter()
                .flat_map(|graph_node| self.shown[*graph_node].iter().rev())
                .copied()
                .collect();
            results.found(Anomaly::StaleRead, &ops, || {
                let words = graph_nodes.iter().take(VALUES_SHOWN).map(|graph_node| {
                    match self.values[*graph_node] {
                        Some(value) => value.to_string(),
                        None => "nothing".to_owned(),
                    }
                });
                match words.collect::<Vec<_>>().as_slice() {
                    [last, other] => {
                        format!("{name} was read as {last}, though {other} had followed")
                    }
                    words => format!(
                        "no order of its writes explains what was read of {name}: {}",
                        words.join(", ")
                    ),
                }
            });
        }
    }
}

fn check_registers(ops: &[Op], results: &mut CheckResults) {
    let writes = writes(ops);
    let mut stories: BTreeMap<&str, ValueOrder> = BTreeMap::new();
    // The moment at which each open read began.
    let mut requested: BTreeMap<Process, Option<usize>> = BTreeMap::new();
    let none = BTreeMap::new();
    for op in ops {
        let (Action::Write(register, _) | Action::Read(register, _)) = &op.action else { continue };
        let name = register.name.as_str();
        let writes = writes.get(name).unwrap_or(&none);
        let story = stories.entry(name).or_insert_with(|| ValueOrder::new(writes));
        match (&op.action, op.kind) {
            (Action::Write(_, value), Kind::Invoke) => {
                story.begins(Some(*value), Some(story.now));
            }
            (Action::Write(_, value), Kind::Ok) => story.ends(Some(*value), None),
            (Action::Read(..), Kind::Invoke) => {
                let since = match register.node {
                    None => Some(story.now),
                    Some(node) => story.on_node.get(&node).copied(),
                };
                requested.insert(op.process, since);
            }
            (Action::Read(_, value), Kind::Ok) => {
                let since = requested.remove(&op.process).flatten();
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
                        results.found(Anomaly::PhantomRead, &entries, || {
                            format!("{name} was read as {value}, {why}")
                        });
                        continue;
                    }
                }
                story.begins(*value, since);
                story.ends(*value, register.node);
                story.show(*value, op.index);
            }
            _ => {}
        }
    }
    for (name, story) in stories {
        story.validate(name, results);
    }
}

/// Checks that no high watermark is below one reported before in the same or an earlier epoch. A
/// deposed leader may report a lower one, because its epoch is lower.
fn check_watermarks(ops: &[Op], results: &mut CheckResults) {
    // The highest reported watermark, by key and epoch.
    let mut reported: BTreeMap<Key, BTreeMap<i32, (LogOffset, u64)>> = BTreeMap::new();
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
                if let Some((before, since)) = highest.filter(|(before, _)| *before > offset) {
                    results.found(Anomaly::WatermarkBack, &[since, op.index], || {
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
