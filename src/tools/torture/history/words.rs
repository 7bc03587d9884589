//! Formats an entry of a history as one readable line.
//!
//! A history records the operations and faults of a torture run. As in Jepsen, a *key* is a
//! partition, a *step* is one send or poll, and the *nemesis* injects the faults.

use super::{Action, Key, LogOffset, Op, Process, Step, Value};
use std::collections::BTreeMap;
use std::fmt;

/// The most records that are listed in full. A longer list is abbreviated.
const RECORDS_SHOWN: usize = 6;

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.time_ns as f64 / 1e9;
        write!(f, "[{}] {seconds:.3} s, ", self.index)?;
        match self.process {
            Process::Client(number) => write!(f, "client {number}, {}: ", self.kind.name())?,
            Process::Nemesis => write!(f, "nemesis: ")?,
        }
        write!(f, "{}", words(&self.action))?;
        match &self.error {
            Some(error) => write!(f, " ({error})"),
            None => Ok(()),
        }
    }
}

/// Describes an action, without the entry's index, time and process.
pub(crate) fn words(action: &Action) -> String {
    let keys = |keys: &[Key]| keys.iter().map(Key::to_string).collect::<Vec<_>>().join(" ");
    match action {
        Action::Steps(steps) => self::steps(steps),
        Action::Txn(steps) => format!("transaction, {}", self::steps(steps)),
        Action::Assign(assign) if assign.from_start => {
            format!("assign {} from the first record on", keys(&assign.keys))
        }
        Action::Assign(assign) => format!("assign {}", keys(&assign.keys)),
        Action::Subscribe(all) => format!("subscribe {}", keys(all)),
        Action::Crash => "crash".to_owned(),
        Action::Ownership(own) => {
            let group = &own.group;
            let member = &own.member;
            let epoch = own.epoch;
            format!("member {member} of {group} has {} in epoch {epoch}", offsets(&own.from))
        }
        Action::Commit(of) => format!("commit {} of {}", offsets(&of.offsets), of.group),
        Action::Committed(of) => format!("committed of {}: {}", of.group, offsets(&of.offsets)),
        Action::Write(register, value) => format!("write {} {value}", register.name),
        Action::Read(register, value) => {
            let node = register.node.map_or_else(String::new, |node| format!(" of node {node}"));
            let value = value.map_or_else(|| "nothing".to_owned(), |value| value.to_string());
            format!("read {}{node}: {value}", register.name)
        }
        Action::Watermark(mark) => match mark.reported {
            Some((epoch, offset)) => {
                format!("high watermark of {}: {offset} in epoch {epoch}", mark.key)
            }
            None => format!("high watermark of {}", mark.key),
        },
        // The text is an observation in JSON. It is cut before its `records` field, which may list
        // all records of a replica.
        Action::Fault(fault) if fault.what.starts_with('{') => {
            let head = fault.what.split(",\"records\"").next().unwrap_or_default();
            format!("{}: {head}", fault.name)
        }
        Action::Fault(fault) => {
            let end = if fault.begins { "" } else { " ends" };
            format!("{}{end}: {}", fault.name, fault.what)
        }
    }
}

/// Keys with offsets, as `KEY@OFFSET`.
fn offsets(of: &BTreeMap<Key, LogOffset>) -> String {
    of.iter().map(|(key, at)| format!("{key}@{at}")).collect::<Vec<_>>().join(" ")
}

/// Records, as `KEY:VALUE@OFFSET`.
fn steps(steps: &[Step]) -> String {
    let mut words = Vec::new();
    let sent: Vec<String> = steps.iter().filter_map(Step::sent).map(record).collect();
    if !sent.is_empty() {
        words.push(format!("send {}", abbreviate(&sent)));
    }
    for step in steps {
        let Step::Poll(rows) = step else { continue };
        let row = |(key, rows): (&Key, &Vec<(LogOffset, Value)>)| {
            let shown: Vec<String> =
                rows.iter().map(|(at, value)| record((*key, *value, Some(*at)))).collect();
            abbreviate(&shown)
        };
        let rows: Vec<String> = rows.iter().map(row).collect();
        words.push(format!("poll {}", rows.join(" ")).trim_end().to_owned());
    }
    words.join(", ")
}

fn record((key, value, offset): (Key, Value, Option<LogOffset>)) -> String {
    match offset {
        Some(offset) => format!("{key}:{value}@{offset}"),
        None => format!("{key}:{value}"),
    }
}

/// Joins a short list. Of a long one it shows the first item, the last and the count.
fn abbreviate(all: &[String]) -> String {
    match all {
        [first, .., last] if all.len() > RECORDS_SHOWN => {
            format!("{first} … {last} ({} records)", all.len())
        }
        _ => all.join(" "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Kind;

    #[test]
    fn an_entry_is_one_line() {
        let op = |action| Op {
            index: 7,
            time_ns: 1_234_000_000,
            process: Process::Client(3),
            kind: Kind::Ok,
            action,
            error: None,
        };
        let send = Step::Send { key: Key(1), value: 5, offset: Some(9) };
        let line = op(Action::Steps(vec![send])).to_string();
        assert_eq!(line, "[7] 1.234 s, client 3, ok: send 1:5@9");
        let rows = (0..20).map(|at| (at, at as u64 + 1)).collect();
        let seen = BTreeMap::from([(Key(1), rows), (Key(2), vec![(0, 4)])]);
        let line = op(Action::Steps(vec![Step::Poll(seen)])).to_string();
        assert!(line.ends_with("ok: poll 1:1@0 … 1:20@19 (20 records) 2:4@0"), "{line}");
    }
}
