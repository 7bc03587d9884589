//! Indexes the records of a history by their sends, outcomes, offsets and reads.
//!
//! The history is that of a torture run, and its entries are referred to by index. A key is a
//! partition, and a value identifies a record in it.

use super::injection;
use super::results::Totals;
use crate::history::{Action, Key, Kind, LogOffset, Op, Process, Step, Value};
use std::collections::{BTreeMap, BTreeSet};

/// A record that was sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct SentRecord {
    /// The index of the entry that invoked the send.
    pub(super) invoked: u64,
    /// The index of the operation's last entry.
    pub(super) ended: u64,
    /// The outcome of the operation, or [`Kind::Info`] if it never ended.
    pub(super) outcome: Kind,
    /// The offset that the sender was told, if any.
    pub(super) offset: Option<LogOffset>,
    /// Whether the operation took effect as a whole or not at all.
    pub(super) is_atomic: bool,
}

/// A record that was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadRecord {
    /// The index of the entry that read it.
    pub(super) op: u64,
    pub(super) process: Process,
    pub(super) key: Key,
    pub(super) offset: LogOffset,
    pub(super) value: Value,
    /// Whether the operation that read it certainly had no effect.
    pub(super) has_failed: bool,
}

/// What is known of one key's log.
#[derive(Debug, Default)]
pub(super) struct KeyLog {
    /// Each observed offset and value, with an entry that shows it. Two values at one offset are an
    /// anomaly.
    pub(super) at: BTreeMap<(LogOffset, Value), u64>,
    /// The same pairs, ordered by value. One value at two offsets is an anomaly.
    pub(super) value_offsets: BTreeSet<(Value, LogOffset)>,
    /// Every offset, in order: an index into this list is a rank. Offsets that no client saw, such
    /// as those of transaction markers, have no rank.
    ranks: Vec<LogOffset>,
}

/// All records of a history.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// Every record that a client tried to send.
    pub(super) sent: BTreeMap<(Key, Value), SentRecord>,
    /// Every read of a record, in the order of the history.
    pub(super) seen: Vec<ReadRecord>,
    /// What acknowledgements and reads showed of each key's log.
    pub(super) versions: BTreeMap<Key, KeyLog>,
    /// The first entry that read each value.
    pub(super) readers: BTreeMap<(Key, Value), u64>,
}

impl Records {
    pub(super) fn of(ops: &[Op]) -> Self {
        let mut records = Self::default();
        for op in ops {
            for step in op.steps() {
                match step {
                    Step::Send { key, value, offset } => {
                        records.add_send(op, *key, *value, *offset)
                    }
                    Step::Poll(rows) => records.add_poll(op, rows),
                }
            }
        }
        for ((key, value), sent) in &records.sent {
            if let (Kind::Ok, Some(offset)) = (sent.outcome, sent.offset) {
                records.versions.entry(*key).or_default().add(offset, *value, sent.ended);
            }
        }
        for seen in &records.seen {
            records.versions.entry(seen.key).or_default().add(seen.offset, seen.value, seen.op);
            records.readers.entry((seen.key, seen.value)).or_insert(seen.op);
        }
        for versions in records.versions.values_mut() {
            versions.ranks = versions.at.keys().map(|(offset, _)| *offset).collect();
            versions.ranks.dedup();
        }
        records
    }

    fn add_send(&mut self, op: &Op, key: Key, value: Value, offset: Option<LogOffset>) {
        let first = SentRecord {
            invoked: op.index,
            ended: op.index,
            outcome: Kind::Info,
            offset: None,
            is_atomic: matches!(op.action, Action::Txn(_)),
        };
        let sent = self.sent.entry((key, value)).or_insert(first);
        if op.kind != Kind::Invoke {
            (sent.ended, sent.outcome) = (op.index, op.kind);
            sent.offset = offset;
        }
    }

    fn add_poll(&mut self, op: &Op, rows: &BTreeMap<Key, Vec<(LogOffset, Value)>>) {
        for (key, row) in rows {
            let has_failed = op.kind == Kind::Fail;
            let process = op.process;
            let op = op.index;
            let key = *key;
            self.seen.extend(row.iter().map(|(offset, value)| ReadRecord {
                op,
                process,
                key,
                offset: *offset,
                value: *value,
                has_failed,
            }));
        }
    }

    /// Counts the operations, the sends by outcome, the reads and the faults, for the report.
    pub(super) fn totals(&self, ops: &[Op]) -> Totals {
        let count = |kind| self.sent.values().filter(|sent| sent.outcome == kind).count() as u64;
        let is_invoked = |op: &&Op| op.kind == Kind::Invoke;
        Totals {
            ops: ops.iter().filter(is_invoked).filter(|op| op.process != Process::Nemesis).count()
                as u64,
            acknowledged: count(Kind::Ok),
            failed: count(Kind::Fail),
            unknown: count(Kind::Info),
            read: self.seen.len() as u64,
            faults: ops.iter().filter_map(injection).count() as u64,
        }
    }
}

impl KeyLog {
    fn add(&mut self, offset: LogOffset, value: Value, op: u64) {
        self.at.entry((offset, value)).or_insert(op);
        self.value_offsets.insert((value, offset));
    }

    /// The offsets of a value.
    pub(super) fn value_offsets(&self, value: Value) -> impl Iterator<Item = LogOffset> {
        self.value_offsets
            .range((value, LogOffset::MIN)..=(value, LogOffset::MAX))
            .map(|(_, at)| *at)
    }

    /// The number of known offsets below `offset`. That is its rank if it is known, and otherwise
    /// the rank of the next known offset.
    pub(super) fn rank(&self, offset: LogOffset) -> usize {
        self.ranks.partition_point(|known| *known < offset)
    }

    /// The offset of a rank.
    pub(super) fn offset(&self, rank: usize) -> Option<LogOffset> {
        self.ranks.get(rank).copied()
    }
}
