//! Listings: a table for people, JSON for programs.

use super::failure::Failure;
use comfy_table::{Table, presets};
use purlin_base::types::text::is_unprintable;
pub use purlin_base::types::text::printable;
use serde::Serialize;
use serde_json::Value;
use std::io::{self, Write as _};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

/// How a listing is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Columns for people
    Table,
    /// One JSON document
    Json,
    /// One JSON document per line and row
    Jsonl,
}

/// The flag of every listing.
#[derive(Debug, Clone, clap::Args)]
pub struct Output {
    /// Form of the output
    #[arg(short = 'o', long = "output", value_enum, default_value_t = Format::Table)]
    pub format: Format,
}

impl Output {
    /// Prints rows, of which a table shows `columns`.
    pub fn rows<T: Serialize>(&self, columns: &[&str], rows: &[T]) -> Result<(), Failure> {
        match self.format {
            Format::Json => print(&json(serde_json::to_string_pretty(rows))?),
            Format::Jsonl => {
                let lines = rows.iter().map(|row| json(serde_json::to_string(row)));
                print(&lines.collect::<Result<String, Failure>>()?)
            }
            Format::Table => print(&table(columns, rows)?),
        }
    }

    /// Prints rows as JSON, or else `text`.
    pub fn list<T: Serialize>(
        &self,
        rows: &[T],
        text: impl FnOnce() -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        if self.format == Format::Table { self.one(&(), |()| text()) } else { self.rows(&[], rows) }
    }

    /// Prints several items: as JSON, or as the `text` of each with an empty line between them.
    pub fn each<T: Serialize>(
        &self,
        items: &[T],
        text: impl Fn(&T) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Table => {
                print(&items.iter().map(text).collect::<Result<Vec<_>, _>>()?.join("\n"))
            }
            _ => self.rows(&[], items),
        }
    }

    /// Prints the result of a change: as JSON, or as one line of `text`.
    pub fn done(&self, result: &impl Serialize, text: &str) -> Result<(), Failure> {
        self.one(result, |_| Ok(printable(text) + "\n"))
    }

    /// Prints a line about one step of a change, unless the output is JSON. Write errors are
    /// ignored, so that a closed pipe does not stop the remaining steps.
    pub fn step(&self, text: &str) {
        if self.format == Format::Table {
            let _ = print(&(printable(text) + "\n"));
        }
    }

    /// Prints `rows`, one for each step of a change, if the output is JSON. For a table it prints
    /// nothing, because `step` has already printed a line for each.
    pub fn steps<T: Serialize>(&self, rows: &[T]) -> Result<(), Failure> {
        self.list(rows, || Ok(String::new()))
    }

    /// Prints one item: as JSON, or as the text that `table` makes of it.
    pub fn one<T: Serialize>(
        &self,
        item: &T,
        table: impl FnOnce(&T) -> Result<String, Failure>,
    ) -> Result<(), Failure> {
        print(&match self.format {
            Format::Json => json(serde_json::to_string_pretty(item))?,
            Format::Jsonl => json(serde_json::to_string(item))?,
            Format::Table => table(item)?.split('\n').map(printable).collect::<Vec<_>>().join("\n"),
        })
    }
}

fn print(text: &str) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Escapes unprintable characters in a JSON document, and appends a newline. JSON itself escapes
/// only the controls below U+0020.
fn json(document: serde_json::Result<String>) -> Result<String, Failure> {
    let mut text = String::new();
    for character in document.map_err(io::Error::from)?.chars() {
        if character != '\n' && is_unprintable(character) {
            text.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            text.push(character);
        }
    }
    text.push('\n');
    Ok(text)
}

/// The rows as lines of columns, with a heading.
pub fn table<T: Serialize>(columns: &[&str], rows: &[T]) -> Result<String, Failure> {
    table_of_values(columns, &mut rows.iter().map(serde_json::to_value))
}

/// Builds the table. It is not generic, so that it is compiled once. If a row lacks a column such
/// as `age` but has the key `age_ms`, the cell shows that value as a rounded duration.
fn table_of_values(
    columns: &[&str],
    rows: &mut dyn Iterator<Item = serde_json::Result<serde_json::Value>>,
) -> Result<String, Failure> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    let heading = |column: &&str| column.to_uppercase().replace('_', " ");
    table.set_header(columns.iter().map(heading));
    for row in rows {
        let row = row.map_err(io::Error::from)?;
        let span =
            |column| row.get(format!("{column}_ms"))?.as_i64().map(purlin_admin_api::span::rounded);
        table.add_row(columns.iter().map(|column| match row.get(*column) {
            None => span(column).unwrap_or_else(|| cell(None)),
            value => cell(value),
        }));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    let mut text = String::new();
    for line in table.to_string().lines() {
        text.push_str(line.trim_end());
        text.push('\n');
    }
    Ok(text)
}

/// Formats the message and fields of a log event as usual, with control characters escaped.
pub struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'w>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => printable(text),
        Some(Value::Bool(true)) => "yes".to_owned(),
        Some(Value::Bool(false)) => "no".to_owned(),
        Some(Value::Array(values)) if values.is_empty() => "-".to_owned(),
        Some(Value::Array(values)) => {
            let cells: Vec<String> = values.iter().map(|value| cell(Some(value))).collect();
            cells.join(",")
        }
        Some(other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Row {
        name: &'static str,
        in_sync: Vec<i32>,
        rack: Option<&'static str>,
        internal: bool,
    }

    #[test]
    fn control_characters_are_shown_not_obeyed() {
        assert_eq!(printable("a\u{1b}[2Jb\nç"), "a\\u{1b}[2Jb\\nç");
    }

    #[test]
    fn tables_have_a_heading_and_no_trailing_blanks() {
        let rows = [
            Row { name: "a", in_sync: vec![1, 2], rack: None, internal: true },
            Row { name: "longer", in_sync: vec![], rack: Some("r1"), internal: false },
        ];
        let text = table(&["name", "in_sync", "rack", "internal"], &rows).expect("serializable");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "NAME    IN SYNC  RACK  INTERNAL");
        assert_eq!(lines[1], "a       1,2      -     yes");
        assert_eq!(lines[2], "longer  -        r1    no");
    }
}
