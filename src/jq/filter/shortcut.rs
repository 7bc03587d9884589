//! Rejects records without running jq, for filters that look one up, such as `.value.id == 7`.
//!
//! jaq spends most of its time building values. A shortcut only scans the JSON, and rejects a record
//! only where jq would neither match it nor fail on it. All other records go to jq.

use super::json;
use crate::client::consumer::ConsumerRecord;
use jaq_core::load::lex::StrPart;
use jaq_core::load::parse::{BinaryOp, Term};
use jaq_core::ops::Cmp;
use jaq_core::path::Part;
use serde::{Deserialize, Serialize};

/// Comparisons of which a record must satisfy at least one to match.
#[derive(Serialize, Deserialize)]
pub(super) struct Shortcut(Vec<Equality>);

/// `.PATH == LITERAL`, where the literal is a string or a whole number from 0.
#[derive(Serialize, Deserialize)]
struct Equality {
    path: Vec<String>,
    literal: String,
    is_number: bool,
}

impl Shortcut {
    /// Parses without a limit on recursion, so it runs in the jq process.
    pub(super) fn of(code: &str) -> Option<Self> {
        required(&jaq_core::load::parse(code, |parser| parser.term())?).map(Self)
    }

    pub(super) fn rejects(&self, record: &ConsumerRecord) -> bool {
        self.0.iter().all(|equality| equality.differs(record) == Some(true))
    }
}

/// Comparisons such that, if all are false, `term` yields nothing but `false`.
fn required(term: &Term<&str>) -> Option<Vec<Equality>> {
    match term {
        Term::Call("select", arguments) if arguments.len() == 1 => required(&arguments[0]),
        Term::BinOp(left, operator, right) => match operator {
            BinaryOp::Cmp(Cmp::Eq) => {
                Some(vec![Equality::of(left, right).or_else(|| Equality::of(right, left))?])
            }
            // In these two, jq does not evaluate the right side.
            BinaryOp::And => required(left),
            BinaryOp::Pipe(None) if matches!(**left, Term::Call("select", _)) => required(left),
            BinaryOp::Or => Some(required(left)?.into_iter().chain(required(right)?).collect()),
            _ => None,
        },
        _ => None,
    }
}

/// The text of a string without interpolation.
fn constant(term: &Term<&str>) -> Option<String> {
    let Term::Str(None, parts) = term else { return None };
    let text = |part: &StrPart<&str, Term<&str>>| match part {
        StrPart::Str(text) => Some((*text).to_owned()),
        StrPart::Char(character) => Some(character.to_string()),
        StrPart::Term(_) => None,
    };
    parts.iter().map(text).collect()
}

fn is_whole_number(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_digit) && (text == b"0" || !text.starts_with(b"0"))
}

impl Equality {
    fn of(path: &Term<&str>, literal: &Term<&str>) -> Option<Self> {
        let Term::Path(start, parts) = path else { return None };
        let name = |(part, _): &(Part<Term<&str>>, _)| match part {
            Part::Index(index) if matches!(**start, Term::Id) => constant(index),
            _ => None,
        };
        let path = parts.0.iter().map(name).collect::<Option<_>>()?;
        Some(match literal {
            Term::Num(digits) if is_whole_number(digits.as_bytes()) => {
                Self { path, literal: (*digits).to_owned(), is_number: true }
            }
            _ => Self { path, literal: constant(literal)?, is_number: false },
        })
    }

    /// `None` if only jq can tell.
    fn differs(&self, record: &ConsumerRecord) -> Option<bool> {
        let (field, path) = match &self.path[..] {
            [root, path @ ..] if root == "value" => (record.value.as_deref(), path),
            [root, path @ ..] if root == "key" => (record.key.as_deref(), path),
            [root, name, path @ ..] if root == "headers" => {
                let header = record.headers.iter().rfind(|header| header.key == name.as_bytes());
                (header.and_then(|header| header.value.as_deref()), path)
            }
            _ => return None,
        };
        let (Some(mut text), literal) = (field, self.literal.as_bytes()) else { return Some(true) };
        if path.is_empty() {
            match json::valid(text) {
                Some(trimmed) => text = trimmed,
                None => return Some(self.is_number || text != literal),
            }
        }
        for name in path {
            if text != b"null" {
                text = json::member(text, name.as_bytes())?;
            }
        }
        match text {
            [b'"', inner @ .., b'"'] if !self.is_number => {
                (!inner.contains(&b'\\')).then(|| inner != literal)
            }
            [b'-' | b'0'..=b'9', ..] if self.is_number => {
                is_whole_number(text).then(|| text != literal)
            }
            _ => Some(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::records::TimestampKind;
    use crate::types::{LeaderEpoch, Offset, TimestampMs};
    use bytes::Bytes;

    fn rejects(code: &str, value: &'static str) -> bool {
        let record = ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset: Offset::ZERO,
            timestamp: TimestampMs(0),
            timestamp_kind: TimestampKind::LogAppendTime,
            leader_epoch: LeaderEpoch::NONE,
            key: None,
            value: Some(Bytes::from_static(value.as_bytes())),
            headers: Vec::new(),
        };
        Shortcut::of(code).is_some_and(|shortcut| shortcut.rejects(&record))
    }

    /// tests/cli/filter.rs checks that the outcome is always jq's.
    #[test]
    fn look_ups_take_the_shortcut() {
        for code in [
            ".value.id == 7",
            "select(\"x\" == .value.a.b) | .value",
            ".value.id == 7 and .offset > 3",
            ".key == \"k\" or .headers.h == 1",
        ] {
            assert!(rejects(code, r#"{"id": 8, "a": {"b": "y"}}"#), "{code}");
        }
        assert!(!rejects(".value.id == 7", r#"{"id": 7.0}"#));
        assert!(!rejects(".value.id == 7 | not", r#"{"id": 8}"#));
    }
}
