//! What clients did and saw in a torture run, and what was done to the cluster meanwhile.
//!
//! The form is that of Jepsen's histories: each operation is there twice, when it is invoked and when
//! it completes, under the number of the process that did it. One that completes as [`Kind::Info`] may
//! have taken effect or not, now or later. A client that crashed goes on as a new process.
//!
//! Invariants:
//! - An operation's position in the history is its `index`; times only ever grow.
//! - No two sends to one key carry the same value.
//!
//! This module only records: finding anomalies is the job of `check`.

mod edn;
mod json;
mod line;
mod words;

pub use edn::write as write_edn;
pub use json::{Error, parse, write as write_json};
pub(super) use words::words;

use std::collections::BTreeMap;
use std::fmt;

/// A partition of the run's topics, by number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(pub u32);

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// What was sent. Unique among the values of its key.
pub type Value = u64;

/// A position in a partition's log.
pub type LogOffset = i64;

/// Who did something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Process {
    /// A client.
    Client(u32),
    /// The process that injects and heals faults.
    Nemesis,
}

/// What an entry says of its operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The operation begins.
    Invoke,
    /// The operation took effect.
    Ok,
    /// The operation did not take effect, and never will.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// A part of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// A record is sent.
    Send {
        /// The partition that it is sent to.
        key: Key,
        /// The record's value.
        value: Value,
        /// Where it was stored, once that is known.
        offset: Option<LogOffset>,
    },
    /// Records are read: for each key, in the order in which they came.
    Poll(BTreeMap<Key, Vec<(LogOffset, Value)>>),
}

/// What an operation does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Records that are sent together, each with its own outcome, or a read (Jepsen's `send` and
    /// `poll`).
    Steps(Vec<Step>),
    /// Sends and reads of a transaction: all of it takes effect, or nothing (Jepsen's `txn`).
    Txn(Vec<Step>),
    /// The process reads these keys from now on.
    Assign(Assign),
    /// The process reads its share of these keys, as a member of a group.
    Subscribe(Vec<Key>),
    /// The client ends, and its process does nothing more.
    Crash,
    /// A group member received a new assignment.
    Ownership(Ownership),
    /// Offsets are committed.
    Commit(Offsets),
    /// A group's committed offsets are fetched.
    Committed(Offsets),
    /// A register is written.
    Write(Register, u64),
    /// A register is read. The value is `None` if it was never written, or without a response.
    Read(Register, Option<u64>),
    /// The high watermark of a key is asked for.
    Watermark(Watermark),
    /// A fault begins or ends. The run also uses this variant for entries that are not faults, such
    /// as notes for its report, and marks them by `Fault::name`.
    Fault(Fault),
}

/// The partitions that a process assigns to itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assign {
    /// The keys.
    pub keys: Vec<Key>,
    /// Whether it begins with the first record of each (Jepsen's `seek-to-beginning?`).
    pub from_start: bool,
}

/// The assignment of a group member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    /// The group.
    pub group: String,
    /// The member's name in it.
    pub member: String,
    /// The member's epoch.
    pub epoch: i32,
    /// All of the member's keys, each with the offset at which the member continues to read.
    pub from: BTreeMap<Key, LogOffset>,
}

/// Offsets of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offsets {
    /// The group.
    pub group: String,
    /// The next offset to be read, for each key.
    pub offsets: BTreeMap<Key, LogOffset>,
}

/// Something that has one value at a time. No value is written to it twice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Register {
    /// Its name, such as a topic's setting.
    pub name: String,
    /// The node whose local copy was read. That copy may lag, so the read may return an older
    /// value. With `None`, the read must return the latest value.
    pub node: Option<i32>,
}

/// A request for a high watermark, or its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark {
    /// The key.
    pub key: Key,
    /// The leader epoch and the high watermark in the response, or `None` without a response.
    pub reported: Option<(i32, LogOffset)>,
}

/// Something that is done to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Its kind, such as `kill`.
    pub name: String,
    /// A readable description of the fault and its targets.
    pub what: String,
    /// Whether the entry is the fault's beginning, and not its end.
    pub begins: bool,
}

/// An entry of a history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Op {
    /// Its position in the history.
    pub index: u64,
    /// Nanoseconds since the start of the run.
    pub time_ns: u64,
    /// The process that performed the operation.
    pub process: Process,
    /// Whether the operation begins here, or how it ended.
    pub kind: Kind,
    /// What the operation does.
    pub action: Action,
    /// The error, if the operation had one.
    pub error: Option<String>,
}

impl Step {
    /// The key, value and offset of a send, or `None` for a poll.
    #[must_use]
    pub fn sent(&self) -> Option<(Key, Value, Option<LogOffset>)> {
        match self {
            Self::Send { key, value, offset } => Some((*key, *value, *offset)),
            Self::Poll(_) => None,
        }
    }
}

impl Op {
    /// Its sends and reads; none if it is of another kind.
    #[must_use]
    pub fn steps(&self) -> &[Step] {
        match &self.action {
            Action::Steps(steps) | Action::Txn(steps) => steps,
            _ => &[],
        }
    }
}
