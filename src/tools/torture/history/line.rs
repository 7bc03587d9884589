//! The JSON form of one entry in a torture run's history, which follows Jepsen's. A key is a
//! partition, and the types named `…Row` are the forms of the `value` field or its parts.

use super::{
    Action, Assign, Fault, Key, Kind, LogOffset, Offsets, Op, Ownership, Process, Register, Step,
    Value, Watermark,
};
use purlin_base::ordered::CollectTree as _;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::{Error, Value as Json, json};
use std::collections::BTreeMap;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Line {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Jepsen's "function": the name of the action, such as `send` or `poll`.
    f: String,
    index: u64,
    process: Who,
    /// For `assign`, whether the consumer seeks to the beginning.
    #[serde(rename = "seek-to-beginning?", default, skip_serializing_if = "Option::is_none")]
    from_start: Option<bool>,
    /// The time of the entry, in nanoseconds.
    time: u64,
    #[serde(rename = "type", with = "KindName")]
    kind: Kind,
    /// Its shape depends on `f`.
    #[serde(default)]
    value: Json,
}

/// Jepsen's entry types: an operation began, succeeded, failed, or has an unknown outcome.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Kind", rename_all = "lowercase")]
enum KindName {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// The `process` field of a line.
#[derive(Debug, Serialize, Deserialize)]
#[serde(
    rename_all = "lowercase",
    expecting = "`process` should be a client's number or \"nemesis\""
)]
enum Who {
    /// The process that injects faults.
    Nemesis,
    #[serde(untagged)]
    Client(u32),
}

/// One send or poll within an operation.
#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "a step should be [\"send\", KEY, VALUE] or [\"poll\", RECORDS]")]
enum StepRow {
    /// A send without an offset: its key and value.
    Send(SendTag, u32, Value),
    /// A send with the offset at which it was stored. The offset is null if the client was not told
    /// it.
    Stored(SendTag, u32, (Option<LogOffset>, Value)),
    /// A poll with the offsets and values that it returned, by key.
    Polled(PollTag, Option<BTreeMap<String, Vec<(LogOffset, Value)>>>),
    /// A poll without records.
    Poll([PollTag; 1]),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum SendTag {
    Send,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum PollTag {
    Poll,
}

/// A group member's assignment. `from` has the offset from which it reads each key.
#[derive(Serialize, Deserialize)]
struct OwnRow {
    group: String,
    member: String,
    epoch: i32,
    from: BTreeMap<u32, LogOffset>,
}

#[derive(Serialize, Deserialize)]
struct OffsetsRow {
    group: String,
    offsets: BTreeMap<u32, LogOffset>,
}

/// The beginning or end of a fault. `what` describes it.
#[derive(Serialize, Deserialize)]
struct FaultRow {
    what: String,
    begins: bool,
}

impl From<&Op> for Line {
    fn from(op: &Op) -> Self {
        Self {
            error: op.error.clone(),
            f: op.action.name().to_owned(),
            index: op.index,
            process: match op.process {
                Process::Client(number) => Who::Client(number),
                Process::Nemesis => Who::Nemesis,
            },
            from_start: matches!(&op.action, Action::Assign(assign) if assign.from_start)
                .then_some(true),
            time: op.time_ns,
            kind: op.kind,
            value: value_of(&op.action),
        }
    }
}

fn value_of(action: &Action) -> Json {
    let by_key =
        |of: &BTreeMap<Key, LogOffset>| of.iter().map(|(key, at)| (key.0, *at)).collect_tree();
    match action.clone() {
        Action::Steps(steps) | Action::Txn(steps) => {
            json!(steps.into_iter().map(StepRow::from).collect::<Vec<_>>())
        }
        Action::Assign(Assign { keys, .. }) | Action::Subscribe(keys) => {
            keys.iter().map(|key| key.0).collect()
        }
        Action::Crash => Json::Null,
        Action::Ownership(Ownership { group, member, epoch, from }) => {
            json!(OwnRow { group, member, epoch, from: by_key(&from) })
        }
        Action::Commit(of) | Action::Committed(of) => {
            json!(OffsetsRow { offsets: by_key(&of.offsets), group: of.group })
        }
        Action::Write(register, value) => json!((register.name, register.node, value)),
        Action::Read(register, value) => json!((register.name, register.node, value)),
        Action::Watermark(mark) => json!((mark.key.0, mark.reported)),
        Action::Fault(Fault { what, begins, .. }) => json!(FaultRow { what, begins }),
    }
}

impl From<Step> for StepRow {
    fn from(step: Step) -> Self {
        match step {
            Step::Send { key, value, offset: None } => Self::Send(SendTag::Send, key.0, value),
            Step::Send { key, value, offset } => {
                Self::Stored(SendTag::Send, key.0, (offset, value))
            }
            Step::Poll(seen) if seen.is_empty() => Self::Poll([PollTag::Poll]),
            Step::Poll(seen) => {
                let seen = seen.into_iter().map(|(key, rows)| (key.to_string(), rows));
                Self::Polled(PollTag::Poll, Some(seen.collect_tree()))
            }
        }
    }
}

impl TryFrom<StepRow> for Step {
    type Error = Error;

    fn try_from(row: StepRow) -> Result<Self, Error> {
        Ok(match row {
            StepRow::Send(_, key, value) => Self::Send { key: Key(key), value, offset: None },
            StepRow::Stored(_, key, (offset, value)) => Self::Send { key: Key(key), value, offset },
            StepRow::Poll(_) | StepRow::Polled(_, None) => Self::Poll(BTreeMap::new()),
            StepRow::Polled(_, Some(seen)) => {
                let entry = |(key, rows): (String, _)| match key.parse() {
                    Ok(key) => Ok((Key(key), rows)),
                    Err(_) => Err(Error::custom(format!("key {key:?} is not a number"))),
                };
                Self::Poll(seen.into_iter().map(entry).collect::<Result<_, _>>()?)
            }
        })
    }
}

impl TryFrom<Line> for Op {
    type Error = Error;

    fn try_from(line: Line) -> Result<Self, Error> {
        let (process, action) = match line.process {
            Who::Client(number) => (Process::Client(number), client_action(&line)?),
            Who::Nemesis => {
                let FaultRow { what, begins } = Deserialize::deserialize(&line.value)?;
                (Process::Nemesis, Action::Fault(Fault { name: line.f, what, begins }))
            }
        };
        let Line { index, time: time_ns, kind, error, .. } = line;
        Ok(Self { index, time_ns, process, kind, action, error })
    }
}

fn client_action(line: &Line) -> Result<Action, Error> {
    let value = &line.value;
    let by_key = |of: BTreeMap<u32, LogOffset>| {
        of.into_iter().map(|(key, at)| (Key(key), at)).collect_tree()
    };
    let keys = || Vec::deserialize(value).map(|keys| keys.into_iter().map(Key).collect());
    let steps = || -> Result<Vec<Step>, Error> {
        Vec::<StepRow>::deserialize(value)?.into_iter().map(Step::try_from).collect()
    };
    let offsets = || {
        let row = OffsetsRow::deserialize(value);
        row.map(|row| Offsets { group: row.group, offsets: by_key(row.offsets) })
    };
    Ok(match line.f.as_str() {
        "send" | "poll" => Action::Steps(steps()?),
        "txn" => Action::Txn(steps()?),
        "assign" => {
            Action::Assign(Assign { keys: keys()?, from_start: line.from_start == Some(true) })
        }
        "subscribe" => Action::Subscribe(keys()?),
        "crash" => Action::Crash,
        "own" => {
            let OwnRow { group, member, epoch, from } = Deserialize::deserialize(value)?;
            Action::Ownership(Ownership { group, member, epoch, from: by_key(from) })
        }
        "commit" => Action::Commit(offsets()?),
        "committed" => Action::Committed(offsets()?),
        "write" => {
            let (name, node, value) = Deserialize::deserialize(value)?;
            Action::Write(Register { name, node }, value)
        }
        "read" => {
            let (name, node, value) = Deserialize::deserialize(value)?;
            Action::Read(Register { name, node }, value)
        }
        "watermark" => {
            let (key, reported) = Deserialize::deserialize(value)?;
            Action::Watermark(Watermark { key: Key(key), reported })
        }
        other => return Err(Error::custom(format!("unknown `f` {other:?}"))),
    })
}
