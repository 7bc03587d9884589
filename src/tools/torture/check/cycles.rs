//! Finds cycles in the write-write, write-read and real-time dependencies between operations.
//!
//! The input is the history of a torture run, in which an operation has one entry for its
//! invocation and one for its completion. A key is a partition. The anomalies have Adya's names: G0
//! is a cycle of write-write edges, and G1c is a cycle that may also have write-read edges.

use super::graph::{Graph, short_cycles};
use super::records::Records;
use super::results::{Anomaly, CheckResults};
use crate::history::{Action, Kind, Op, Process};
use std::collections::BTreeMap;

/// An operation that sends or reads.
struct Node {
    /// The position in the history of the operation's invocation.
    invoked: usize,
    /// The position of its completion, if it succeeded.
    ended: Option<usize>,
    /// Whether it is a transaction.
    is_atomic: bool,
}

/// The operations of a history. `of` maps each entry's index to its operation.
struct Nodes {
    all: Vec<Node>,
    of: BTreeMap<u64, usize>,
}

impl Nodes {
    fn of(ops: &[Op]) -> Self {
        let mut nodes = Self { all: Vec::new(), of: BTreeMap::new() };
        let mut open: BTreeMap<Process, usize> = BTreeMap::new();
        for (index, op) in ops.iter().enumerate() {
            let is_atomic = match &op.action {
                Action::Steps(_) => false,
                Action::Txn(_) => true,
                _ => continue,
            };
            let node = match open.remove(&op.process).filter(|_| op.kind != Kind::Invoke) {
                Some(node) => node,
                None => {
                    nodes.all.push(Node { invoked: index, ended: None, is_atomic });
                    nodes.all.len() - 1
                }
            };
            if op.kind == Kind::Invoke {
                open.insert(op.process, node);
            } else {
                nodes.all[node].ended = (op.kind == Kind::Ok).then_some(index);
            }
            nodes.of.insert(op.index, node);
        }
        nodes
    }
}

/// Reports the dependency cycles, and records whose order in the log contradicts real time.
pub(super) fn check(ops: &[Op], records: &Records, results: &mut CheckResults) {
    let nodes = Nodes::of(ops);
    let reads = reads(records, &nodes);
    let find = |edges: &[&[(usize, usize)]]| {
        let mut graph = Graph::new(nodes.all.len());
        edges.iter().flat_map(|edges| edges.iter()).for_each(|(from, to)| graph.add(*from, *to));
        short_cycles(&graph, nodes.all.len())
    };
    let mut report = |anomaly, cycles: Vec<Vec<usize>>| {
        for cycle in cycles {
            let entries: Vec<u64> = cycle
                .iter()
                .filter_map(|node| nodes.all.get(*node))
                .map(|node| ops[node.invoked].index)
                .collect();
            results.add_finding(anomaly, &entries, || {
                format!(
                    "{} operations each come before the next, and the last before the first",
                    entries.len()
                )
            });
        }
    };
    report(Anomaly::G1c, find(&[&reads]));
    if nodes.all.iter().any(|node| node.is_atomic) {
        let writes = writes_of_transactions(records, &nodes);
        report(Anomaly::G0, find(&[&writes]));
        report(Anomaly::G1cWithWrites, find(&[&writes, &reads]));
    }
    report(Anomaly::G1cRealtime, real_time_cycles(ops, &nodes, &reads));
    check_log_against_time(records, results);
}

/// Checks that offsets agree with real time. Once a record has been acknowledged or read, every
/// record that is sent to its partition afterwards must get a higher offset.
fn check_log_against_time(records: &Records, results: &mut CheckResults) {
    for (key, versions) in &records.versions {
        // `latest` is the most recently sent record among those at lower offsets. It holds the
        // history index of the send's invocation, the offset and the value.
        let mut latest: Option<(u64, i64, u64)> = None;
        let at: Vec<_> = versions.at.keys().collect();
        for same_offset in at.chunk_by(|left, other| left.0 == other.0) {
            for (offset, value) in same_offset {
                let sent = records.sent.get(&(*key, *value));
                let acknowledged = sent.filter(|sent| sent.outcome == Kind::Ok);
                let read = records.readers.get(&(*key, *value)).copied();
                let known = acknowledged.map(|sent| sent.ended).into_iter().chain(read).min();
                if let (Some(known), Some((invoked, before, other))) = (known, latest)
                    && invoked > known
                {
                    results.add_finding(Anomaly::G1cRealtime, &[known, invoked], || {
                        format!(
                            "value {value} of key {key} was stored at offset {offset} before value \
                             {other} was sent, which is at offset {before}"
                        )
                    });
                }
            }
            for (offset, value) in same_offset {
                let sent = records.sent.get(&(*key, *value));
                latest = latest.max(sent.map(|sent| (sent.invoked, *offset, *value)));
            }
        }
    }
}

/// The write-write edges between transactions that wrote to the same key.
fn writes_of_transactions(records: &Records, nodes: &Nodes) -> Vec<(usize, usize)> {
    let mut edges = Vec::new();
    for (key, versions) in &records.versions {
        let mut before = None;
        for (_, value) in versions.at.keys() {
            let sent = records.sent.get(&(*key, *value));
            let writer = sent.and_then(|sent| nodes.of.get(&sent.invoked)).copied();
            let Some(writer) = writer.filter(|writer| nodes.all[*writer].is_atomic) else {
                continue;
            };
            edges.extend(before.map(|before| (before, writer)));
            before = Some(writer);
        }
    }
    edges
}

/// The edges from each record's writer to its readers. An indeterminate write counts too, because
/// the read proves that it took effect.
fn reads(records: &Records, nodes: &Nodes) -> Vec<(usize, usize)> {
    let edge = |seen: &super::records::ReadRecord| {
        let sent = records.sent.get(&(seen.key, seen.value))?;
        Some((*nodes.of.get(&sent.invoked)?, *nodes.of.get(&seen.op)?))
    };
    records.seen.iter().filter(|seen| !seen.has_failed).filter_map(edge).collect()
}

/// Finds cycles with real-time edges: an operation that ended before another began precedes it.
///
/// To avoid an edge for each such pair, the graph gets a chain of extra nodes, called moments, one
/// for each completion. An operation has an edge to the moment of its completion, and an edge from
/// the last moment before its invocation.
fn real_time_cycles(ops: &[Op], nodes: &Nodes, reads: &[(usize, usize)]) -> Vec<Vec<usize>> {
    let count = nodes.all.len();
    let ends = nodes.all.iter().filter(|node| node.ended.is_some()).count();
    let mut graph = Graph::new(count + ends);
    reads.iter().for_each(|(from, to)| graph.add(*from, *to));
    let mut moments = 0;
    for (index, op) in ops.iter().enumerate() {
        let Some(node) = nodes.of.get(&op.index).copied() else { continue };
        if nodes.all[node].invoked == index && moments > 0 {
            graph.add(count + moments - 1, node);
        }
        if nodes.all[node].ended == Some(index) {
            let moment = count + moments;
            moments += 1;
            graph.add(node, moment);
            if moments > 1 {
                graph.add(moment - 1, moment);
            }
        }
    }
    short_cycles(&graph, count)
}
