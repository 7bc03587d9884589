//! Gives the cells of a table, which are all text, the types of a schema's fields.

use super::document::{self, Node, Value};
use super::error::{Mismatch, quoted};

/// What a field takes.
#[derive(Clone, Copy)]
pub(super) struct Column {
    pub(super) kind: Kind,
    pub(super) empty: Empty,
}

/// Of a field with several types, the first in this order applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Text,
    /// Any JSON but a string; or else text.
    Json,
    /// An object with named fields.
    Record,
    Decimal,
    Integer,
    Time,
}

/// What an empty cell stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Empty {
    Null,
    Absent,
    Text,
}

/// Describes the field with a name, or the whole value.
type Columns<'a> = &'a dyn Fn(Option<&str>) -> Option<Column>;

pub(super) fn row(
    mut row: Node,
    key_column: Option<&str>,
    columns: Columns<'_>,
) -> Result<Node, Mismatch> {
    let Value::Object(members) = &mut row.value else { return Ok(row) };
    for (name, cell) in std::mem::take(members) {
        let cell = match columns(Some(&name)) {
            Some(column) => column.typed(cell).map_err(|mismatch| mismatch.in_field(&name))?,
            None => Some(cell).filter(|_| key_column != Some(&name)),
        };
        members.extend(cell.map(|cell| (name, cell)));
    }
    Ok(row)
}

pub(super) fn single(name: &str, text: &str, columns: Columns<'_>) -> Result<Node, Mismatch> {
    match columns(None) {
        Some(column) if column.kind != Kind::Record || text.starts_with('{') => {
            Ok(column.typed(text.into())?.unwrap_or_else(|| text.into()))
        }
        _ => row(Value::Object(vec![(name.to_owned(), text.into())]).into(), None, columns),
    }
}

impl Column {
    /// A cell that does not have the field's form stays text, for the encoder to judge.
    fn typed(self, cell: Node) -> Result<Option<Node>, Mismatch> {
        let Some(text) = cell.as_str() else { return Ok(Some(cell)) };
        let text = if self.kind == Kind::Text { text } else { text.trim() };
        Ok(Some(match (self.kind, text.is_empty().then_some(self.empty)) {
            (_, Some(Empty::Null)) => Value::Null.into(),
            (_, Some(Empty::Absent)) => return Ok(None),
            (Kind::Text, _) | (_, Some(Empty::Text)) => cell,
            _ if text.eq_ignore_ascii_case("true") => Value::Bool(true).into(),
            _ if text.eq_ignore_ascii_case("false") => Value::Bool(false).into(),
            // Only these lengths are times since 1970. Others may be a spreadsheet's days, or 20260301.
            (Kind::Time, _) if ![13, 16, 19].contains(&text.len()) => text.into(),
            (Kind::Decimal, _) if text.contains("E+") => {
                return Err(Mismatch::new(format!(
                    "expected a number in plain digits, found {}",
                    quoted(text)
                )));
            }
            // Spreadsheets round long numbers to 1.23457E+15, and some write a thousand as 1.000.
            (Kind::Integer, _) => match text
                .strip_suffix(".0")
                .or(text.strip_suffix(".00"))
                .unwrap_or(text)
                .parse::<i128>()
            {
                Ok(number) => Value::Number(number.to_string()).into(),
                Err(_) => {
                    return Err(Mismatch::new(format!(
                        "expected a whole number in plain digits, found {}",
                        quoted(text)
                    )));
                }
            },
            _ if !text
                .starts_with(|first: char| first.is_ascii_digit() || "-[{".contains(first)) =>
            {
                text.into()
            }
            _ => document::parse(text).unwrap_or_else(|_| text.into()),
        }))
    }
}
