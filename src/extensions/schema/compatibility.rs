//! Compatibility levels of the schema registry, and the state that comparisons of Avro, Protobuf
//! and JSON schemas share: their messages and a limit on work.

use super::error::shortened;
use crate::limits::{MESSAGES_MAX, QUOTED_CHARS_MAX};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most steps that comparing two schemas in one direction may take.
const COMPARE_STEPS_MAX: usize = 2_000_000;
/// The deepest recursion when two schemas are compared.
const COMPARE_DEPTH_MAX: usize = 200;

/// Which schemas may follow the versions of a subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Level {
    /// Any schema is allowed.
    None,
    /// A new schema must read data of the latest version.
    #[default]
    Backward,
    /// A new schema must read data of every version.
    BackwardTransitive,
    /// The latest version must read data of a new schema.
    Forward,
    /// Every version must read data of a new schema.
    ForwardTransitive,
    /// A new schema must be backward and forward compatible with the latest version.
    Full,
    /// A new schema must be backward and forward compatible with every version.
    FullTransitive,
}

impl Level {
    /// Every level.
    pub const ALL: [Level; 7] = [
        Level::None,
        Level::Backward,
        Level::BackwardTransitive,
        Level::Forward,
        Level::ForwardTransitive,
        Level::Full,
        Level::FullTransitive,
    ];

    /// The name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Level::None => "NONE",
            Level::Backward => "BACKWARD",
            Level::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Level::Forward => "FORWARD",
            Level::ForwardTransitive => "FORWARD_TRANSITIVE",
            Level::Full => "FULL",
            Level::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// The level with this name, in any case.
    pub fn from_name(name: &str) -> Option<Level> {
        Level::ALL.into_iter().find(|level| level.name().eq_ignore_ascii_case(name))
    }

    /// Whether every version is checked, and not only the latest.
    pub fn is_transitive(self) -> bool {
        matches!(self, Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive)
    }

    /// The comparisons that a pair of schemas must pass.
    pub(super) fn directions(self) -> &'static [Direction] {
        match self {
            Level::None => &[],
            Level::Backward | Level::BackwardTransitive => &[Direction::Backward],
            Level::Forward | Level::ForwardTransitive => &[Direction::Forward],
            Level::Full | Level::FullTransitive => &[Direction::Backward, Direction::Forward],
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The config `compatibilityPolicy`, which only JSON Schema heeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Policy {
    /// A property with constraints may not be added to an open object, because old data may hold
    /// any value under that name. An object is open if it allows undeclared properties.
    #[default]
    Strict,
    /// Optional properties may be added to open objects.
    Lenient,
}

impl Policy {
    /// The name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Policy::Strict => "STRICT",
            Policy::Lenient => "LENIENT",
        }
    }

    /// The policy with this name, in any case.
    pub fn from_name(name: &str) -> Option<Policy> {
        [Policy::Strict, Policy::Lenient].into_iter().find(|p| p.name().eq_ignore_ascii_case(name))
    }
}

/// Which of two schemas reads the other's data.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    /// The new schema reads the old one's data.
    Backward,
    /// The old schema reads the new one's data.
    Forward,
}

impl Direction {
    /// Orders a pair as the reader and the writer.
    pub(super) fn reader_and_writer<T>(self, new: T, old: T) -> (T, T) {
        match self {
            Direction::Backward => (new, old),
            Direction::Forward => (old, new),
        }
    }
}

/// The state of one comparison: where it is, what it found, and how much work it may still do.
pub(super) struct Comparison {
    /// What messages call the reader: "the new schema" or "the old schema".
    pub(super) reader: &'static str,
    /// What messages call the writer.
    pub(super) writer: &'static str,
    direction: Direction,
    /// The names that lead to the part of the schema that is being compared.
    path: Vec<String>,
    /// The incompatibilities found so far.
    messages: Vec<String>,
    /// Warnings about changes that are compatible, but alter values: the reader sees other values
    /// than were written.
    alterations: Vec<String>,
    /// The work done so far, which `COMPARE_STEPS_MAX` limits.
    steps: usize,
    /// The current depth of recursion.
    depth: usize,
    /// Whether the limit on steps or on depth was reached.
    exhausted: bool,
}

impl Comparison {
    /// Starts a comparison.
    pub(super) fn new(direction: Direction) -> Comparison {
        let (reader, writer) = direction.reader_and_writer("the new schema", "the old schema");
        let path = Vec::new();
        let messages = Vec::new();
        Comparison {
            reader,
            writer,
            direction,
            path,
            messages,
            alterations: Vec::new(),
            steps: 0,
            depth: 0,
            exhausted: false,
        }
    }

    /// Counts work. Returns false once the comparison must stop, which makes the pair incompatible.
    pub(super) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.exhausted |= self.steps > COMPARE_STEPS_MAX;
        !self.exhausted
    }

    /// Starts a level of recursion, unless the comparison must stop. [`Comparison::ascend`] ends
    /// it.
    pub(super) fn descend(&mut self) -> bool {
        self.exhausted |= self.depth >= COMPARE_DEPTH_MAX;
        let allowed = self.spend(1);
        self.depth += usize::from(allowed);
        allowed
    }

    /// Ends a level of recursion.
    pub(super) fn ascend(&mut self) {
        self.depth -= 1;
    }

    /// Extends the path in messages, until [`Comparison::leave`].
    pub(super) fn enter(&mut self, name: &str) {
        self.path.push(shortened(name, QUOTED_CHARS_MAX));
    }

    /// Removes the last name from the path in messages.
    pub(super) fn leave(&mut self) {
        self.path.pop();
    }

    /// Records an incompatibility at the current path. Returns false, which means incompatible.
    pub(super) fn record_incompatible(&mut self, cause: fmt::Arguments<'_>) -> bool {
        if self.messages.len() < MESSAGES_MAX {
            let message = self.with_path(cause);
            self.messages.push(message);
        }
        false
    }

    /// Records a compatible change that alters values.
    pub(super) fn record_alteration(&mut self, cause: fmt::Arguments<'_>) {
        if self.alterations.len() < MESSAGES_MAX {
            let message = self.with_path(cause);
            self.alterations.push(message);
        }
    }

    /// Formats `cause` as a message that starts with the current path.
    fn with_path(&mut self, cause: fmt::Arguments<'_>) -> String {
        let path = self.path.join(".").replace(".[", "[");
        self.spend(self.path.len());
        let cause = shortened(&cause.to_string(), 8 * QUOTED_CHARS_MAX);
        if path.is_empty() { cause } else { format!("{path}: {cause}") }
    }

    pub(super) fn into_alterations(self) -> Vec<String> {
        self.alterations
    }

    /// The number of messages so far. Pass it to [`Comparison::discard_messages_since`] to drop the
    /// messages of a failed attempt, when an alternative turns out to be compatible.
    pub(super) fn mark(&self) -> usize {
        self.messages.len()
    }

    /// Forgets the messages since `mark`.
    pub(super) fn discard_messages_since(&mut self, mark: usize) {
        self.messages.truncate(mark);
    }

    /// The messages for the result: none if it is compatible, and at least one otherwise.
    pub(super) fn into_messages(mut self, compatible: bool) -> Vec<String> {
        if self.exhausted {
            self.messages = vec![
                "the schemas are too large or too deeply nested to compare; simplify them, or set \
                 the level to NONE"
                    .to_owned(),
            ];
        } else if compatible {
            return Vec::new();
        } else if self.messages.is_empty() {
            self.messages.push(format!("{} cannot read data of {}", self.reader, self.writer));
        }
        let (direction, _) = self.direction.reader_and_writer("backward", "forward");
        self.messages.dedup();
        self.messages.iter().map(|cause| format!("not {direction} compatible: {cause}")).collect()
    }
}
