//! Converts the cells of a table such as a CSV file, which are all text, to the types of a schema's
//! fields.
//!
//! Where an option would make a refused cell readable, the error names that option.

use super::cell_format::{CellFormat, DecimalMark, TimeParts};
use super::document::{self, Node, Value};
use super::error::{Error, Mismatch, quoted};
use super::value::parse_integer;
use std::cell::OnceCell;

/// Common spellings of null in exported tables. They are not read as null: an error about such a
/// cell only suggests the option `null_marker`.
const NULL_SPELLINGS: [&str; 12] =
    ["NA", "N/A", "n/a", "#N/A", "<NA>", "NULL", "null", "None", "\\N", "nan", "NaT", "-"];

/// Booleans of databases, and of spreadsheets in the most common languages.
const TRUE_SPELLINGS: [&str; 10] =
    ["true", "t", "yes", "y", "1", "wahr", "vrai", "verdadero", "vero", "waar"];
const FALSE_SPELLINGS: [&str; 9] =
    ["false", "f", "no", "n", "0", "falsch", "faux", "falso", "onwaar"];

/// The boolean that a cell spells, in any case.
pub fn parse_boolean(text: &str) -> Option<bool> {
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    is_among(&TRUE_SPELLINGS)
        .then_some(true)
        .or_else(|| is_among(&FALSE_SPELLINGS).then_some(false))
}

/// Describes the schema's field that a column maps to.
#[derive(Clone, Copy)]
pub(super) struct Column {
    pub(super) kind: Kind,
    pub(super) empty: EmptyCell,
    /// Whether the schema lists the field by name. False if it only allows additional properties.
    pub(super) is_named: bool,
}

/// The type that a cell is converted to. If a field has several types, the first in this order
/// applies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Text,
    /// Text that should be a date or a time.
    TimeText,
    Date,
    /// The cell is parsed as a JSON number, boolean, array or object. It stays text if that fails.
    Json,
    /// An object with named fields.
    Record,
    Float,
    Decimal,
    Integer,
    Timestamp,
    /// A date and time without a time zone.
    LocalTimestamp,
    TimeOfDay,
    Boolean,
}

/// What an empty cell stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EmptyCell {
    Null,
    /// The field is left out.
    Absent,
    /// The cell is the empty string.
    Text,
}

/// The fields of a schema.
pub(super) trait Fields {
    /// Describes the field `name`, or the whole value for `None`.
    fn column(&self, name: Option<&str>) -> Option<Column>;

    /// The names of the schema's fields.
    fn names(&self) -> Vec<String>;
}

/// Converts one row or cell from text to the schema's types.
pub(super) struct CellConverter<'a> {
    fields: &'a dyn Fields,
    format: &'a CellFormat,
    /// The warning about the first cell that is valid, but may be misread.
    warning: Option<Mismatch>,
    /// The first column that no field takes.
    unknown_column: Option<String>,
}

impl<'a> CellConverter<'a> {
    pub(super) fn new(fields: &'a dyn Fields, format: &'a CellFormat) -> Self {
        Self { fields, format, warning: None, unknown_column: None }
    }

    /// Converts a row, given as an object of strings. A column is renamed to the field whose name
    /// differs only in case and separators. `key_column` is dropped if the schema has no field for
    /// it.
    pub(super) fn row(
        &mut self,
        mut row: Node,
        key_column: Option<&str>,
    ) -> Result<Node, Mismatch> {
        let Value::Object(members) = &mut row.value else { return Ok(row) };
        let fields = self.fields;
        let names = OnceCell::new();
        let mut dropped = Vec::new();
        for index in 0..members.len() {
            let mut column = fields.column(Some(&members[index].0));
            let is_key = key_column == Some(&members[index].0);
            if !column.is_some_and(|column| column.is_named)
                && let Some(field) =
                    similar_field(&members[index].0, names.get_or_init(|| fields.names()))
                && members.iter().all(|(name, _)| name != field)
            {
                (members[index].0, column) = (field.clone(), fields.column(Some(field)));
            }
            let (name, cell) = &mut members[index];
            let Some(column) = column else {
                if is_key {
                    dropped.push(index);
                } else {
                    self.unknown_column.get_or_insert_with(|| name.clone());
                }
                continue;
            };
            let had_warning = self.warning.is_some();
            let given = std::mem::replace(cell, Value::Null.into());
            match self.convert_cell(column, given).map_err(|mismatch| mismatch.in_field(name))? {
                Some(typed) => *cell = typed,
                None => dropped.push(index),
            }
            if !had_warning {
                self.warning = self.warning.take().map(|warning| warning.in_field(name));
            }
        }
        dropped.into_iter().rev().for_each(|index| drop(members.remove(index)));
        Ok(row)
    }

    /// Converts one cell to the whole value or, if the schema is a record, to its field `name`.
    pub(super) fn single(&mut self, name: &str, text: &str) -> Result<Node, Mismatch> {
        match self.fields.column(None) {
            Some(column) if column.kind != Kind::Record || text.starts_with('{') => {
                Ok(self.convert_cell(column, text.into())?.unwrap_or_else(|| text.into()))
            }
            _ => self.row(Value::Object(vec![(name.to_owned(), text.into())]).into(), None),
        }
    }

    pub(super) fn warning(self) -> Option<String> {
        self.warning.map(|warning| Error::from(warning).to_string())
    }

    /// Adds a remedy to an encoder's error about an unknown column.
    pub(super) fn explain(&self, error: Error) -> Error {
        match (error, &self.unknown_column) {
            (Error::Payload(cause), Some(name)) if cause.contains(name) => Error::Payload(format!(
                "{cause}; leave the column out with {}, or give the columns the fields' names with {}",
                self.format.syntax.text("skip_column", name),
                self.format.syntax.name("columns"),
            )),
            (error, _) => error,
        }
    }

    /// Converts a cell to the column's type. `None` omits the field. A cell that is neither
    /// converted nor refused stays text, for the encoder to validate.
    fn convert_cell(&mut self, column: Column, cell: Node) -> Result<Option<Node>, Mismatch> {
        let Column { kind, empty, .. } = column;
        let Some(text) = cell.as_str() else {
            let is_marker = matches!(cell.value, Value::Null) && !self.format.nulls.is_empty();
            return Ok((!(is_marker && empty == EmptyCell::Absent)).then_some(cell));
        };
        let text = if kind <= Kind::TimeText { text } else { text.trim() };
        Ok(Some(match (kind, text.is_empty().then_some(empty)) {
            (_, Some(EmptyCell::Null)) => Value::Null.into(),
            (_, Some(EmptyCell::Absent)) => return Ok(None),
            (Kind::Text, _) if ["\\N", "NULL"].contains(&text) && empty != EmptyCell::Text => {
                let warning = format!("{text} is stored as text{}", self.advise_on_null(text));
                self.warning.get_or_insert(Mismatch::new(warning));
                cell
            }
            (Kind::Text, _) | (_, Some(EmptyCell::Text)) => cell,
            (Kind::TimeText, _) => {
                self.format.plain_time(text).map_or(cell, |time| time.as_str().into())
            }
            _ if text.eq_ignore_ascii_case("true") => Value::Bool(true).into(),
            _ if text.eq_ignore_ascii_case("false") => Value::Bool(false).into(),
            (Kind::Json | Kind::Record, _) => parse_json_or_string(text),
            (Kind::Boolean, _) => self.convert_boolean(text)?,
            (Kind::Integer, _) => self.convert_integer(text)?,
            (Kind::Float | Kind::Decimal, _) => self.convert_number(kind, text)?,
            _ => self.convert_time(kind, text)?,
        }))
    }

    fn advise_on_null(&self, text: &str) -> String {
        format!("; if it means null, use {}", self.format.syntax.text("null_marker", text))
    }

    /// The error for a cell that is not what was `expected`. If the cell looks like a null, advice
    /// on that replaces `advice`.
    fn refusal(&self, expected: &str, text: &str, mut advice: String) -> Mismatch {
        if NULL_SPELLINGS.contains(&text) || text == "NaN" {
            advice = self.advise_on_null(text);
        }
        Mismatch::new(format!("expected {expected}, found {}{advice}", quoted(text)))
    }

    fn convert_boolean(&self, text: &str) -> Result<Node, Mismatch> {
        let boolean = parse_boolean(text);
        Ok(Value::Bool(boolean.ok_or_else(|| self.refusal("a boolean", text, String::new()))?)
            .into())
    }

    /// Parses a whole number. `1.23457E+15` is refused, because spreadsheets round long numbers to
    /// that form. `1.000` is refused unless the user gave a decimal mark, because it may mean a
    /// thousand.
    fn convert_integer(&self, text: &str) -> Result<Node, Mismatch> {
        fn whole(plain: &str) -> Option<i128> {
            let (whole, fraction) = plain.split_once('.').unwrap_or((plain, ""));
            whole.parse().ok().filter(|_| fraction.bytes().all(|digit| digit == b'0'))
        }
        let number = match self.format.decimal_mark {
            Some(mark) => mark.number(text).and_then(|plain| whole(&plain)),
            None => {
                text.strip_suffix(".0").or(text.strip_suffix(".00")).unwrap_or(text).parse().ok()
            }
        };
        // An exponent with a lower-case `e+` is accepted, because the language R writes 100000 as
        // 1e+05, without rounding.
        let number = number.or_else(|| parse_integer(text).filter(|_| text.contains("e+")));
        number.map(|number| Value::Number(number.to_string()).into()).ok_or_else(|| {
            let advice = self.format.advise_on_number(text, |plain| whole(plain).is_some());
            self.refusal("a whole number in plain digits", text, advice)
        })
    }

    fn convert_number(&self, kind: Kind, text: &str) -> Result<Node, Mismatch> {
        if kind == Kind::Decimal && text.contains("E+") {
            return Err(self.refusal("a number in plain digits", text, String::new()));
        }
        let plain = match self.format.decimal_mark {
            Some(mark) => mark.number(text),
            None => match parse_json_or_string(text) {
                node if node.as_str().is_none() => return Ok(node),
                _ if text.bytes().any(|byte| b", '".contains(&byte) || !byte.is_ascii()) => None,
                _ => DecimalMark::Point.number(text),
            },
        };
        match (plain, text) {
            (Some(plain), _) => Ok(parse_json_or_string(&plain)),
            // Data frames spell infinity like this.
            (_, "inf" | "Inf") => Ok("Infinity".into()),
            (_, "-inf" | "-Inf") => Ok("-Infinity".into()),
            (_, "NaN") if kind == Kind::Float => Ok(text.into()),
            _ => match self.format.advise_on_number(text, |_| true) {
                advice if advice.is_empty() && !NULL_SPELLINGS.contains(&text) && text != "NaN" => {
                    Ok(text.into())
                }
                advice => Err(self.refusal("a number", text, advice)),
            },
        }
    }

    fn convert_time(&mut self, kind: Kind, text: &str) -> Result<Node, Mismatch> {
        let syntax = self.format.syntax;
        if self.format.is_ambiguous(text) {
            let advice = format!(
                "; two of the {} read it differently, so keep one",
                syntax.name("time_format")
            );
            return Err(self.refusal("one time", text, advice));
        }
        let moment = match (self.format.moment(text), kind) {
            (Some(moment), _) => moment,
            // Only integers of 13, 16 or 19 digits count as times since 1970, because a present-day
            // time has that length in milliseconds, microseconds or nanoseconds. Others may be a
            // spreadsheet's day numbers, or dates such as 20260301.
            _ if kind != Kind::Date
                && [13, 16, 19].contains(&text.len())
                && text.parse::<i64>().is_ok() =>
            {
                return Ok(parse_json_or_string(text));
            }
            _ => match TimeParts::iso(text) {
                Some(moment) if kind == Kind::Timestamp => moment,
                Some(_) => return Ok(text.into()),
                None => {
                    let mut advice = self.format.advise_on_time(text);
                    if advice.is_empty() && text.parse::<i64>().is_ok() {
                        return Ok(text.into());
                    } else if advice.is_empty() {
                        advice = format!("; name its format with {}", syntax.name("time_format"));
                    }
                    return Err(self.refusal("a date or time in ISO 8601", text, advice));
                }
            },
        };
        let moment = match (kind, &self.format.time_zone) {
            (Kind::Timestamp, _) if moment.has_offset() => moment.with_midnight(),
            (Kind::Timestamp, Some(zone)) => {
                let (moment, is_uncertain) = moment.in_zone(zone);
                if is_uncertain {
                    let warning =
                        "falls in a change of the clocks, and gets the offset from before it";
                    self.warning
                        .get_or_insert(Mismatch::new(format!("{} {warning}", quoted(text))));
                }
                moment
            }
            (Kind::Timestamp, None) => {
                let advice = format!("; name its zone, as in {}", syntax.text("time_zone", "UTC"));
                return Err(self.refusal("a timestamp with an offset", text, advice));
            }
            _ => moment,
        };
        Ok(moment.to_iso().as_deref().unwrap_or(text).into())
    }
}

/// Parses `text` if it is a JSON number, array or object. Any other text becomes a string.
fn parse_json_or_string(text: &str) -> Node {
    let may_be_json =
        text.starts_with(|first: char| first.is_ascii_digit() || "-[{".contains(first));
    may_be_json.then(|| document::parse(text).ok()).flatten().unwrap_or_else(|| text.into())
}

/// Whether two names differ only in case and separators, as `Event Time` and `event_time` do.
pub fn is_same_name(first_name: &str, second_name: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars().filter(|character| !" _-.".contains(*character)).flat_map(char::to_lowercase)
    }
    letters(first_name).eq(letters(second_name))
}

/// Finds the field whose name matches `column` apart from case and separators, if exactly one does.
fn similar_field<'a>(column: &str, fields: &'a [String]) -> Option<&'a String> {
    let mut matching = fields.iter().filter(|field| is_same_name(column, field));
    matching.next().filter(|_| matching.next().is_none())
}
