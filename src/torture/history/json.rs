//! Histories as JSON lines, both ways.
//!
//! One operation a line, with Jepsen's field names: `index`, `time`, `process`, `type`, `f`, `value`,
//! `error`. What `value` holds follows from `f`; `docs/TORTURE.md` lists it.

use super::{
    Action, Assign, Fault, Key, Kind, LogOffset, Offsets, Op, Own, Process, Register, Step, Value,
    Watermark,
};
use serde_json::{Map, Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, Write};

/// Jepsen's word for a reader that begins with the first record.
const FROM_START: &str = "seek-to-beginning?";

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line is not an operation.
    #[error("line {line} is not an operation of a history: {why}")]
    Line {
        /// Counted from 1.
        line: usize,
        /// What is wrong.
        why: String,
    },
    /// Something is missing, or in another order.
    #[error("the history is damaged: line {line} has entry {found}, where {expected} should be")]
    Damaged {
        /// Counted from 1.
        line: usize,
        /// The entry that would be next.
        expected: u64,
        /// The one that is there.
        found: u64,
    },
}

/// Writes a history.
///
/// # Errors
/// Those of `out`.
pub fn write(ops: &[Op], out: &mut impl Write) -> io::Result<()> {
    for op in ops {
        serde_json::to_writer(&mut *out, &to_json(op))?;
        out.write_all(b"\n")?;
    }
    Ok(())
}

/// Far above any operation. A line is parsed into a tree of up to 32 times its size.
const LINE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Reads a history. Empty lines are left out.
///
/// # Errors
/// The first line that is not an operation, or not the next one; and those of `input`.
pub fn parse(mut input: impl BufRead) -> Result<Vec<Op>, Error> {
    let mut ops = Vec::new();
    let mut sent = BTreeSet::new();
    let mut bytes = Vec::new();
    for number in 0.. {
        let wrong = |why| Error::Line { line: number + 1, why };
        bytes.clear();
        match io::Read::take(&mut input, LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes)? {
            0 => break,
            LINE_BYTES_MAX => {
                return Err(wrong(format!("it is longer than {LINE_BYTES_MAX} bytes")));
            }
            _ => {}
        }
        let line = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes).trim_ascii();
        if line.is_empty() {
            continue;
        }
        let read = serde_json::from_slice(line).map_err(|error| error.to_string());
        let read = read.and_then(|json| from_json(&json));
        let op = read.map_err(wrong)?;
        let expected = ops.last().map_or(0, |last: &Op| last.index + 1);
        if op.index != expected {
            return Err(Error::Damaged { line: number + 1, expected, found: op.index });
        }
        if ops.last().is_some_and(|last| last.time_ns > op.time_ns) {
            return Err(wrong("its time is before that of the line above".to_owned()));
        }
        let begun = op.steps().iter().filter(|_| op.kind == Kind::Invoke);
        for (key, value, _) in begun.filter_map(Step::sent) {
            if !sent.insert((key, value)) {
                return Err(wrong(format!("value {value} was sent to key {key} before")));
            }
        }
        ops.push(op);
    }
    Ok(ops)
}

fn to_json(op: &Op) -> Json {
    let (f, value) = action_to_json(&op.action);
    let mut map = Map::new();
    map.insert("index".to_owned(), json!(op.index));
    map.insert("time".to_owned(), json!(op.time_ns));
    let process = match op.process {
        Process::Client(number) => json!(number),
        Process::Nemesis => json!("nemesis"),
    };
    map.insert("process".to_owned(), process);
    map.insert("type".to_owned(), json!(op.kind.name()));
    map.insert("f".to_owned(), json!(f));
    map.insert("value".to_owned(), value);
    if matches!(&op.action, Action::Assign(assign) if assign.from_start) {
        map.insert(FROM_START.to_owned(), json!(true));
    }
    if let Some(error) = &op.error {
        map.insert("error".to_owned(), json!(error));
    }
    Json::Object(map)
}

/// The name and the value of what an operation does.
fn action_to_json(action: &Action) -> (&str, Json) {
    let by_key = |offsets: &BTreeMap<Key, LogOffset>| {
        Json::Object(offsets.iter().map(|(key, at)| (key.to_string(), json!(at))).collect())
    };
    let keys = |keys: &[Key]| json!(keys.iter().map(|key| key.0).collect::<Vec<_>>());
    let offsets = |of: &Offsets| json!({ "group": of.group, "offsets": by_key(&of.offsets) });
    match action {
        Action::Steps(steps) | Action::Txn(steps) => {
            let value = steps.iter().map(step_to_json).collect();
            (action.name(), Json::Array(value))
        }
        Action::Assign(assign) => (action.name(), keys(&assign.keys)),
        Action::Subscribe(list) => (action.name(), keys(list)),
        Action::Crash => (action.name(), Json::Null),
        Action::Own(Own { group, member, epoch, from }) => {
            let value =
                json!({ "group": group, "member": member, "epoch": epoch, "from": by_key(from) });
            (action.name(), value)
        }
        Action::Commit(of) | Action::Committed(of) => (action.name(), offsets(of)),
        Action::Write(register, value) => {
            (action.name(), json!([register.name, register.node, value]))
        }
        Action::Read(register, value) => {
            (action.name(), json!([register.name, register.node, value]))
        }
        Action::Watermark(mark) => (action.name(), json!([mark.key.0, mark.told])),
        Action::Fault(fault) => {
            (action.name(), json!({ "what": fault.what, "begins": fault.begins }))
        }
    }
}

fn step_to_json(step: &Step) -> Json {
    match step {
        Step::Send { key, value, offset: None } => json!(["send", key.0, value]),
        Step::Send { key, value, offset: Some(offset) } => {
            json!(["send", key.0, [offset, value]])
        }
        Step::Poll(seen) if seen.is_empty() => json!(["poll"]),
        Step::Poll(seen) => {
            let seen = seen.iter().map(|(key, rows)| (key.to_string(), json!(rows)));
            json!(["poll", Json::Object(seen.collect())])
        }
    }
}

impl Kind {
    /// Jepsen's word.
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
    /// Jepsen's word where it has one; a fault's own name.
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
            Self::Own(_) => "own",
            Self::Commit(_) => "commit",
            Self::Committed(_) => "committed",
            Self::Write(..) => "write",
            Self::Read(..) => "read",
            Self::Watermark(_) => "watermark",
            Self::Fault(fault) => &fault.name,
        }
    }
}

type Read<T> = Result<T, String>;

fn from_json(json: &Json) -> Read<Op> {
    let process = match &json["process"] {
        Json::String(name) if name == "nemesis" => Process::Nemesis,
        number => Process::Client(integer(number, "process")?),
    };
    let kind = match text(&json["type"], "type")?.as_str() {
        "invoke" => Kind::Invoke,
        "ok" => Kind::Ok,
        "fail" => Kind::Fail,
        "info" => Kind::Info,
        other => return Err(format!("no such type: {other}")),
    };
    let error = match &json["error"] {
        Json::Null => None,
        error => Some(text(error, "error")?),
    };
    Ok(Op {
        index: integer(&json["index"], "index")?,
        time_ns: integer(&json["time"], "time")?,
        process,
        kind,
        action: action_from_json(process, text(&json["f"], "f")?, json)?,
        error,
    })
}

fn action_from_json(process: Process, f: String, op: &Json) -> Read<Action> {
    let value = &op["value"];
    if process == Process::Nemesis {
        let begins = value["begins"].as_bool().ok_or("a fault says whether it `begins`")?;
        return Ok(Action::Fault(Fault { name: f, what: text(&value["what"], "what")?, begins }));
    }
    let register = || -> Read<(Register, Option<u64>)> {
        let node = match &value[1] {
            Json::Null => None,
            node => Some(integer(node, "node")?),
        };
        let name = text(&value[0], "register")?;
        let now = if value[2].is_null() { None } else { Some(integer(&value[2], "value")?) };
        Ok((Register { name, node }, now))
    };
    let offsets = || -> Read<Offsets> {
        Ok(Offsets { group: text(&value["group"], "group")?, offsets: by_key(&value["offsets"])? })
    };
    let steps = || list(value, "steps")?.iter().map(step_from_json).collect::<Read<Vec<Step>>>();
    Ok(match f.as_str() {
        "send" | "poll" => Action::Steps(steps()?),
        "txn" => Action::Txn(steps()?),
        "assign" => Action::Assign(Assign {
            keys: keys(value)?,
            from_start: op[FROM_START].as_bool().unwrap_or_default(),
        }),
        "subscribe" => Action::Subscribe(keys(value)?),
        "crash" => Action::Crash,
        "own" => Action::Own(Own {
            group: text(&value["group"], "group")?,
            member: text(&value["member"], "member")?,
            epoch: integer(&value["epoch"], "epoch")?,
            from: by_key(&value["from"])?,
        }),
        "commit" => Action::Commit(offsets()?),
        "committed" => Action::Committed(offsets()?),
        "write" => {
            let (register, value) = register()?;
            Action::Write(register, value.ok_or("a write has a value")?)
        }
        "read" => {
            let (register, value) = register()?;
            Action::Read(register, value)
        }
        "watermark" => {
            let told = match &value[1] {
                Json::Null => None,
                told => Some((integer(&told[0], "epoch")?, integer(&told[1], "offset")?)),
            };
            Action::Watermark(Watermark { key: Key(integer(&value[0], "key")?), told })
        }
        other => return Err(format!("no such f: {other}")),
    })
}

fn step_from_json(json: &Json) -> Read<Step> {
    match text(&json[0], "step")?.as_str() {
        "send" => {
            let key = Key(integer(&json[1], "key")?);
            let (offset, value) = match &json[2] {
                // Jepsen has nil for an offset that the client was not told.
                Json::Array(pair) if pair.len() == 2 => match &pair[0] {
                    Json::Null => (None, &pair[1]),
                    offset => (Some(integer(offset, "offset")?), &pair[1]),
                },
                value => (None, value),
            };
            Ok(Step::Send { key, value: integer(value, "value")?, offset })
        }
        "poll" => {
            let Json::Object(map) = &json[1] else { return Ok(Step::Poll(BTreeMap::new())) };
            let rows = |(key, rows): (&String, &Json)| -> Read<(Key, Vec<(LogOffset, Value)>)> {
                let row = |row: &Json| -> Read<(LogOffset, Value)> {
                    Ok((integer(&row[0], "offset")?, integer(&row[1], "value")?))
                };
                Ok((key_of(key)?, list(rows, "records")?.iter().map(row).collect::<Read<_>>()?))
            };
            Ok(Step::Poll(map.iter().map(rows).collect::<Read<_>>()?))
        }
        other => Err(format!("no such step: {other}")),
    }
}

fn integer<T: TryFrom<i64>>(json: &Json, what: &str) -> Read<T> {
    let number = json.as_i64().and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| format!("`{what}` should be a number in its range, and is {json}"))
}

fn text(json: &Json, what: &str) -> Read<String> {
    let text = json.as_str().ok_or_else(|| format!("`{what}` should be a text, and is {json}"))?;
    Ok(text.to_owned())
}

fn list<'a>(json: &'a Json, what: &str) -> Read<&'a Vec<Json>> {
    json.as_array().ok_or_else(|| format!("`{what}` should be a list, and is {json}"))
}

fn keys(json: &Json) -> Read<Vec<Key>> {
    list(json, "keys")?.iter().map(|key| Ok(Key(integer(key, "key")?))).collect()
}

fn key_of(text: &str) -> Read<Key> {
    text.parse().map(Key).map_err(|_| format!("a key should be a number, and is {text}"))
}

fn by_key(json: &Json) -> Read<BTreeMap<Key, LogOffset>> {
    let map = json.as_object().ok_or_else(|| format!("offsets by key expected, not {json}"))?;
    map.iter().map(|(key, at)| Ok((key_of(key)?, integer(at, "offset")?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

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
            Action::Own(Own {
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
            Action::Watermark(Watermark { key: Key(1), told: Some((3, 9)) }),
            Action::Watermark(Watermark { key: Key(1), told: None }),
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
