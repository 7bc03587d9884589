//! Writes a torture run's history as EDN (Clojure's data notation), for Jepsen's own checker
//! (`jepsen.tests.kafka/checker`).
//!
//! A *key* is a partition. A *burst* is an operation that sends several records. A record is
//! *indeterminate* if its outcome is unknown. The *nemesis* is the process that injects faults.
//!
//! Jepsen's checker knows `send`, `poll`, `txn`, `assign`, `subscribe`, `crash` and the nemesis.
//! Other entries are left out, and the rest are renumbered. The checker allows only one outcome for
//! an operation, so each indeterminate record of a burst becomes an operation of a new process. The
//! keys that a group member may have gained or lost are listed with its next poll, as
//! `:rebalance-log`.

use super::{Action, Assign, Key, Kind, Op, Process, Step};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, Write};

/// Writes a history, one operation a line.
///
/// # Errors
/// When writing to `out` fails.
pub fn write(ops: &[Op], out: &mut impl Write) -> io::Result<()> {
    let clients = ops.iter().filter_map(|op| match op.process {
        Process::Client(number) => Some(number),
        Process::Nemesis => None,
    });
    let mut writer = Writer {
        out,
        index: 0,
        next_unused_process: clients.max().map_or(0, |most| most + 1),
        owned: BTreeMap::new(),
        moved: BTreeMap::new(),
    };
    let outcomes = outcomes(ops);
    for (ordinal, op) in ops.iter().enumerate() {
        writer.op(op, outcomes.get(&ordinal).copied())?;
    }
    Ok(())
}

/// Maps the position of each burst's invocation to its completion.
fn outcomes(ops: &[Op]) -> BTreeMap<usize, &Op> {
    let mut open: BTreeMap<Process, usize> = BTreeMap::new();
    let mut outcomes = BTreeMap::new();
    for (ordinal, op) in ops.iter().enumerate() {
        if !matches!(&op.action, Action::Steps(_)) {
            continue;
        }
        match op.kind {
            Kind::Invoke => {
                open.insert(op.process, ordinal);
            }
            _ => {
                outcomes.extend(open.remove(&op.process).map(|begun| (begun, op)));
            }
        }
    }
    outcomes
}

struct Writer<'a, Out> {
    out: &'a mut Out,
    /// The number of the next line that is written.
    index: u64,
    /// The next unused process number, for an indeterminate record.
    next_unused_process: u32,
    /// The epoch and the keys of each group member's latest assignment.
    owned: BTreeMap<Process, (i32, BTreeSet<Key>)>,
    /// The keys that each member may have gained or lost since its last poll.
    moved: BTreeMap<Process, BTreeSet<Key>>,
}

impl<Out: Write> Writer<'_, Out> {
    fn op(&mut self, op: &Op, outcome: Option<&Op>) -> io::Result<()> {
        let mut extra_fields = String::new();
        let value = match &op.action {
            Action::Steps(steps) if steps.len() > 1 => return self.burst(op, steps, outcome),
            Action::Steps(steps) | Action::Txn(steps) => {
                let polled = steps.iter().any(|step| matches!(step, Step::Poll(_)));
                if polled
                    && op.kind != Kind::Invoke
                    && let Some(keys) = self.moved.remove(&op.process)
                {
                    extra_fields = format!(", :rebalance-log [{{:keys {}}}]", set(&keys));
                }
                vector(steps.iter().map(|step| self::step(step, op.kind)))
            }
            Action::Assign(Assign { keys, from_start }) => {
                if *from_start {
                    extra_fields.push_str(", :seek-to-beginning? true");
                }
                vector(keys.iter().map(Key::to_string))
            }
            Action::Subscribe(keys) => vector(keys.iter().map(Key::to_string)),
            Action::Crash => "nil".to_owned(),
            Action::Fault(fault) => quoted(&fault.what),
            Action::Ownership(own) => {
                let now: BTreeSet<Key> = own.from.keys().copied().collect_tree();
                let (epoch, before) =
                    self.owned.insert(op.process, (own.epoch, now.clone())).unwrap_or_default();
                // After a change of epoch every key counts as moved, because it may have been
                // revoked and assigned again in between.
                let may_have_moved =
                    |key: &&Key| epoch != own.epoch || !before.contains(key) || !now.contains(key);
                let moved = before.union(&now).filter(may_have_moved).copied();
                self.moved.entry(op.process).or_default().extend(moved);
                return Ok(());
            }
            _ => return Ok(()),
        };
        // In Jepsen, every entry of the nemesis has the type `info`.
        let kind = if op.process == Process::Nemesis { Kind::Info } else { op.kind };
        self.line(op, op.process, kind, &value, &extra_fields)
    }

    /// Writes a burst of sends. The records with a definite outcome stay in one operation.
    fn burst(&mut self, op: &Op, steps: &[Step], outcome: Option<&Op>) -> io::Result<()> {
        let all = |steps: &[Step], kind| vector(steps.iter().map(|send| step(send, kind)));
        if op.kind != Kind::Invoke {
            // Indeterminate records were already written with the invocation.
            let is_reported = op.kind == Kind::Info;
            return match is_reported {
                true => Ok(()),
                false => self.line(op, op.process, op.kind, &all(steps, op.kind), ""),
            };
        }
        let certain = outcome.filter(|outcome| outcome.kind != Kind::Info);
        let certain: BTreeSet<(Key, u64)> = certain
            .iter()
            .flat_map(|outcome| outcome.steps())
            .filter_map(Step::sent)
            .map(|(key, value, _)| (key, value))
            .collect_tree();
        let is_certain = |step: &&Step| {
            step.sent().is_some_and(|(key, value, _)| certain.contains(&(key, value)))
        };
        let definite_steps: Vec<Step> = steps.iter().filter(is_certain).cloned().collect();
        if !definite_steps.is_empty() {
            self.line(op, op.process, Kind::Invoke, &all(&definite_steps, Kind::Invoke), "")?;
        }
        for step in steps.iter().filter(|step| !is_certain(step)) {
            let process = Process::Client(self.next_unused_process);
            self.next_unused_process += 1;
            let value = all(std::slice::from_ref(step), Kind::Invoke);
            self.line(op, process, Kind::Invoke, &value, "")?;
            self.line(op, process, Kind::Info, &value, "")?;
        }
        Ok(())
    }

    fn line(
        &mut self,
        op: &Op,
        process: Process,
        kind: Kind,
        value: &str,
        extra_fields: &str,
    ) -> io::Result<()> {
        let process = match process {
            Process::Client(number) => number.to_string(),
            Process::Nemesis => ":nemesis".to_owned(),
        };
        let mut error = String::new();
        if let Some(text) = &op.error {
            // Writing to a string cannot fail.
            let _ = write!(error, ", :error {}", quoted(text));
        }
        writeln!(
            self.out,
            "{{:index {}, :time {}, :process {process}, :type :{}, :f :{}, :value {value}{extra_fields}{error}}}",
            self.index,
            op.time_ns,
            kind.name(),
            op.action.name(),
        )?;
        self.index += 1;
        Ok(())
    }
}

fn step(step: &Step, kind: Kind) -> String {
    match step {
        Step::Send { key, value, offset: Some(offset) } => {
            format!("[:send {key} [{offset} {value}]]")
        }
        Step::Send { key, value, offset: None } if kind == Kind::Ok => {
            format!("[:send {key} [nil {value}]]")
        }
        Step::Send { key, value, offset: None } => format!("[:send {key} {value}]"),
        Step::Poll(seen) if kind == Kind::Invoke || seen.is_empty() => "[:poll]".to_owned(),
        Step::Poll(seen) => {
            let rows = |rows: &[(i64, u64)]| {
                vector(rows.iter().map(|(offset, value)| format!("[{offset} {value}]")))
            };
            let seen = seen.iter().map(|(key, records)| format!("{key} {}", rows(records)));
            format!("[:poll {{{}}}]", seen.collect::<Vec<_>>().join(", "))
        }
    }
}

fn vector(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(" "))
}

fn set(keys: &BTreeSet<Key>) -> String {
    vector(keys.iter().map(Key::to_string))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::super::{Fault, Ownership};
    use super::*;

    #[test]
    fn the_words_are_jepsens() {
        let op = |index, process, kind, action| Op {
            index,
            time_ns: index * 10,
            process,
            kind,
            action,
            error: None,
        };
        let client = Process::Client(2);
        let send = |value, offset| Step::Send { key: Key(1), value, offset };
        let own = Ownership {
            group: "g".to_owned(),
            member: "m".to_owned(),
            epoch: 1,
            from: BTreeMap::from([(Key(1), 0)]),
        };
        let seen = BTreeMap::from([(Key(1), vec![(0, 5), (1, 6)])]);
        let fault = Fault { name: "kill".to_owned(), what: "\"n1\"".to_owned(), begins: true };
        let assign = Action::Assign(Assign { keys: vec![Key(1)], from_start: true });
        let ops = [
            op(0, client, Kind::Invoke, Action::Steps(vec![send(5, None), send(6, None)])),
            op(1, client, Kind::Ok, Action::Steps(vec![send(5, Some(0))])),
            op(2, client, Kind::Ok, Action::Ownership(own)),
            op(3, client, Kind::Ok, Action::Steps(vec![Step::Poll(seen)])),
            op(4, Process::Nemesis, Kind::Invoke, Action::Fault(fault)),
            op(5, client, Kind::Invoke, assign),
        ];
        let mut text = Vec::new();
        write(&ops, &mut text).expect("written");
        let expected = "\
{:index 0, :time 0, :process 2, :type :invoke, :f :send, :value [[:send 1 5]]}
{:index 1, :time 0, :process 3, :type :invoke, :f :send, :value [[:send 1 6]]}
{:index 2, :time 0, :process 3, :type :info, :f :send, :value [[:send 1 6]]}
{:index 3, :time 10, :process 2, :type :ok, :f :send, :value [[:send 1 [0 5]]]}
{:index 4, :time 30, :process 2, :type :ok, :f :poll, :value [[:poll {1 [[0 5] [1 6]]}]], :rebalance-log [{:keys [1]}]}
{:index 5, :time 40, :process :nemesis, :type :info, :f :kill, :value \"\\\"n1\\\"\"}
{:index 6, :time 50, :process 2, :type :invoke, :f :assign, :value [1], :seek-to-beginning? true}
";
        assert_eq!(String::from_utf8(text).expect("text"), expected);
    }
}
