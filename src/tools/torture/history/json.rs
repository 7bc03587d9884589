//! Reads and writes histories as JSON lines. A *history* records the operations and faults of one
//! torture run.
//!
//! Each line holds one entry, with Jepsen's field names: `index`, `time`, `process`, `type`, `f`,
//! `value`, `error`. What `value` holds follows from `f`; `docs/contributing/TORTURE.md` lists it.

use super::line::Line;
use super::{Action, Kind, Op, Step};
use purlin_base::encoding::without_bom;
use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the input failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line is not an operation.
    #[error("line {line} is not an operation of a history: {why}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// What is wrong.
        why: String,
    },
    /// An entry is missing or out of order.
    #[error("the history is corrupt: line {line} has entry {found}, where {expected} should be")]
    Corrupt {
        /// The line number, from 1.
        line: usize,
        /// The index that the entry should have.
        expected: u64,
        /// The index that it has.
        found: u64,
    },
}

/// Writes a history.
///
/// # Errors
/// When writing to `out` fails.
pub fn write(ops: &[Op], out: &mut impl Write) -> io::Result<()> {
    for op in ops {
        serde_json::to_writer(&mut *out, &Line::from(op))?;
        out.write_all(b"\n")?;
    }
    Ok(())
}

/// The longest line, far above any real one. Parsing takes up to 32 times a line's size.
const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Reads a history. Empty lines are left out.
///
/// # Errors
/// When a line is not an operation or is out of order, or reading `input` fails.
pub fn parse(mut input: impl BufRead) -> Result<Vec<Op>, Error> {
    let mut ops = Vec::new();
    let mut sent = BTreeSet::new();
    let mut bytes = Vec::new();
    for number in 0.. {
        let line_error = |why| Error::Line { line: number + 1, why };
        bytes.clear();
        match io::Read::take(&mut input, LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes)? {
            0 => break,
            LINE_BYTES_MAX => {
                return Err(line_error(format!("it is longer than {LINE_BYTES_MAX} bytes")));
            }
            _ => {}
        }
        let line = without_bom(&bytes).trim_ascii();
        if line.is_empty() {
            continue;
        }
        let read = serde_json::from_slice::<Line>(line).and_then(Op::try_from);
        let op = read.map_err(|error| line_error(error.to_string()))?;
        let expected = ops.last().map_or(0, |last: &Op| last.index + 1);
        if op.index != expected {
            return Err(Error::Corrupt { line: number + 1, expected, found: op.index });
        }
        if ops.last().is_some_and(|last| last.time_ns > op.time_ns) {
            return Err(line_error("its time is before that of the line above".to_owned()));
        }
        let begun = op.steps().iter().filter(|_| op.kind == Kind::Invoke);
        for (key, value, _) in begun.filter_map(Step::sent) {
            if !sent.insert((key, value)) {
                return Err(line_error(format!("value {value} was sent to key {key} before")));
            }
        }
        ops.push(op);
    }
    Ok(ops)
}

impl Kind {
    /// Jepsen's name for this kind.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Invoke => "invoke",
            Self::Ok => "ok",
            Self::Fail => "fail",
            Self::Info => "info",
        }
    }
}

impl Action {
    /// The action's name, which is Jepsen's if it has one. For an injected fault, it is the fault's
    /// name.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Steps(steps) => match steps.as_slice() {
                [Step::Poll(_), ..] => "poll",
                _ => "send",
            },
            Self::Txn(_) => "txn",
            Self::Assign(_) => "assign",
            Self::Subscribe(_) => "subscribe",
            Self::Crash => "crash",
            Self::Ownership(_) => "own",
            Self::Commit(_) => "commit",
            Self::Committed(_) => "committed",
            Self::Write(..) => "write",
            Self::Read(..) => "read",
            Self::Watermark(_) => "watermark",
            Self::Fault(fault) => &fault.name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Assign, Fault, Key, Offsets, Ownership, Process, Register, Watermark};
    use std::collections::BTreeMap;

    #[test]
    fn every_kind_of_operation_comes_back_as_it_was() {
        let offsets = BTreeMap::from([(Key(1), 5), (Key(2), 0)]);
        let group = || "g".to_owned();
        let register = |node| Register { name: "r".to_owned(), node };
        let client = [
            Action::Steps(vec![Step::Send { key: Key(3), value: 7, offset: None }]),
            Action::Steps(vec![Step::Send { key: Key(3), value: 7, offset: Some(12) }]),
            Action::Steps(vec![Step::Poll(BTreeMap::new())]),
            Action::Txn(vec![
                Step::Poll(BTreeMap::from([(Key(3), vec![(12, 7), (13, 8)])])),
                Step::Send { key: Key(4), value: 1, offset: Some(0) },
            ]),
            Action::Assign(Assign { keys: vec![Key(1), Key(2)], from_start: true }),
            Action::Assign(Assign { keys: Vec::new(), from_start: false }),
            Action::Subscribe(vec![Key(1)]),
            Action::Crash,
            Action::Ownership(Ownership {
                group: group(),
                member: "m".to_owned(),
                epoch: 4,
                from: offsets.clone(),
            }),
            Action::Commit(Offsets { group: group(), offsets: offsets.clone() }),
            Action::Committed(Offsets { group: group(), offsets }),
            Action::Write(register(None), 3),
            Action::Read(register(Some(2)), Some(3)),
            Action::Read(register(Some(2)), None),
            Action::Watermark(Watermark { key: Key(1), reported: Some((3, 9)) }),
            Action::Watermark(Watermark { key: Key(1), reported: None }),
        ];
        let fault = Fault { name: "kill".to_owned(), what: "node 1".to_owned(), begins: true };
        let all = client.into_iter().map(|action| (Process::Client(4), action));
        let all = all.chain([(Process::Nemesis, Action::Fault(fault))]).enumerate();
        let ops: Vec<Op> = all
            .map(|(index, (process, action))| Op {
                index: index as u64,
                time_ns: 1000 * index as u64,
                process,
                kind: [Kind::Invoke, Kind::Ok, Kind::Fail, Kind::Info][index % 4],
                action,
                error: (index % 3 == 0).then(|| "why".to_owned()),
            })
            .collect();
        let mut text = Vec::new();
        write(&ops, &mut text).expect("written");
        assert_eq!(parse(&text[..]).expect("read"), ops);
    }

    #[test]
    fn a_line_that_is_no_operation_is_named() {
        let good = r#"{"index":0,"time":0,"process":1,"type":"invoke","f":"crash","value":null}"#;
        assert_eq!(parse(format!("{good}\n\n").as_bytes()).expect("read").len(), 1);
        for bad in ["{", "7", &good.replace("crash", "dance"), &good.replace(":1,", ":-1,")] {
            let error = parse(format!("{good}\n{bad}\n").as_bytes()).expect_err("refused");
            assert!(error.to_string().starts_with("line 2 "), "{error}");
        }
        let error = parse(format!("{good}\n{good}\n").as_bytes()).expect_err("refused");
        assert!(error.to_string().contains("line 2 has entry 0, where 1"), "{error}");
    }

    /// What the checks take for granted: time does not go back, and no value is sent twice.
    #[test]
    fn a_history_that_no_run_could_leave_is_refused() {
        let send = |index: u64, time_ns: u64, value: u64| Op {
            index,
            time_ns,
            process: Process::Client(1),
            kind: Kind::Invoke,
            action: Action::Steps(vec![Step::Send { key: Key(1), value, offset: None }]),
            error: None,
        };
        let read = |second: Op| {
            let mut text = Vec::new();
            write(&[send(0, 5, 1), second], &mut text).expect("written");
            parse(&text[..]).map_err(|error| error.to_string())
        };
        assert_eq!(read(send(1, 5, 2)).expect("read").len(), 2);
        let error = read(send(1, 4, 2)).expect_err("refused");
        assert!(error.contains("line 2") && error.contains("time"), "{error}");
        let error = read(send(1, 5, 1)).expect_err("refused");
        assert!(error.contains("value 1 was sent to key 1 before"), "{error}");
    }
}
