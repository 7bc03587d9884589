//! CSV rows as JSON objects of strings, named by the header.
//!
//! Callers pass pieces of a file, and get the same rows however they cut it. What could be read in two
//! ways is refused with its cause.

mod header;
mod rows;
#[cfg(test)]
mod tests;

use super::text::{quoted, without_bom};
use bytes::{BufMut, Bytes, BytesMut};
use rows::{Quoting, Rows};
use std::ops::Range;

/// Bytes up to the end of the row after the header, and of any row that `produce` reads.
pub const ROW_BYTES_MAX: usize = 16 * 1024 * 1024;

const BUFFER_BYTES: usize = 8 * 1024;
const DELIMITERS: [u8; 4] = *b",;\t|";
const NOT_UTF8: &str =
    "the text is not UTF-8; save the file as CSV UTF-8, or convert it with iconv";

#[derive(Debug, Clone)]
pub struct Options {
    /// By default, the one that splits the header.
    pub delimiter: Option<u8>,
    /// Counted from 1. By default, the first line that is not empty.
    pub header_line: Option<u64>,
    pub key_column: Option<String>,
    /// Whether later rows may show the header to be a title. Not for a file that was read in part.
    pub checks_title: bool,
    pub names: OptionNames,
}

/// How the user writes the options, for messages. A number follows `header_line`.
#[derive(Debug, Clone, Copy)]
pub struct OptionNames {
    pub delimiter: &'static str,
    pub header_line: &'static str,
}

pub fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("must be one ASCII character, or tab"),
    }
}

/// How many lines end in `text`, with LF, CRLF or CR.
pub fn line_ends(text: &[u8]) -> u64 {
    line_end_offsets(text).count() as u64
}

fn line_end_offsets(text: &[u8]) -> impl Iterator<Item = usize> {
    memchr::memchr2_iter(b'\r', b'\n', text).filter(|&at| !text[at..].starts_with(b"\r\n"))
}

/// The layout of one file.
pub struct Table {
    delimiter: u8,
    /// Whether the header has no delimiter, so that it may be a title.
    may_lack_delimiter: bool,
    delimiter_option: &'static str,
    /// A column without a name must be empty.
    names: Vec<String>,
    /// Each name as it precedes a value in JSON.
    labels: Vec<String>,
    key: Option<usize>,
    start: usize,
    warning: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    pub key: Option<Bytes>,
    pub json: Bytes,
}

impl Row {
    /// Where the cells begin that are plain numbers, so that jq compares them as such. `007` is none.
    pub fn numbers(&self) -> Vec<u32> {
        let is_number = |quote: &usize| {
            let rest = &self.json[quote + 1..];
            let length =
                rest.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.')).count();
            rest.get(length) == Some(&b'"')
                && serde_json::from_slice::<serde::de::IgnoredAny>(&rest[..length]).is_ok()
        };
        memchr::memmem::find_iter(&self.json, b"\":\"")
            .map(|at| at + 2)
            .filter(is_number)
            .map(|at| at as u32)
            .collect()
    }
}

/// The whole rows of a piece, each with its place there.
pub struct Records<'a> {
    table: &'a Table,
    text: &'a [u8],
    rows: Rows<'a>,
    /// Rows share an allocation, because another thread frees them.
    buffer: BytesMut,
}

impl Table {
    /// Where the header ends in the file.
    pub fn start(&self) -> usize {
        self.start
    }

    pub fn warning(&self) -> Option<&str> {
        self.warning.as_deref()
    }

    /// `text` starts at a row or a line end. If it `is_last`, its last row needs no line end.
    pub fn rows<'a>(&'a self, text: &'a [u8], is_last: bool) -> Records<'a> {
        Records {
            table: self,
            text,
            rows: Rows::new(text, self.delimiter, is_last),
            buffer: BytesMut::new(),
        }
    }

    fn check(&self, raw: &[u8], cells: &csv::ByteRecord, quoting: Quoting) -> Result<(), String> {
        let is_header = || {
            cells.len() > 1
                && self
                    .names
                    .iter()
                    .all(|name| cells.iter().any(|cell| cell.trim_ascii() == name.as_bytes()))
        };
        let unquoted = if self.may_lack_delimiter && !raw.starts_with(b"\"") { raw } else { &[] };
        Err(match (quoting, unquoted.iter().find(|byte| DELIMITERS.contains(byte))) {
            (Quoting::Unclosed, _) => "a quote is never closed".to_owned(),
            (Quoting::SpaceBeforeQuote, _) => "a space stands before an opening quote".to_owned(),
            (Quoting::TextAfterQuote, _) => {
                "text follows a closing quote; a quote within a cell is written twice".to_owned()
            }
            _ if without_bom(raw).len() < raw.len() || is_header() => {
                "another header starts here; pass joined files one by one".to_owned()
            }
            _ if cells.len() != self.names.len() => format!(
                "the row has {} cells, but the header has {}, with the delimiter {:?}",
                cells.len(),
                self.names.len(),
                char::from(self.delimiter)
            ),
            (_, Some(other)) => format!(
                "the row has a {:?}, but the header has one column; name the delimiter with {}",
                char::from(*other),
                self.delimiter_option
            ),
            _ => return Ok(()),
        })
    }

    fn row(&self, cells: &csv::ByteRecord, json: &mut BytesMut) -> Result<Row, String> {
        let bytes =
            cells.as_slice().len() + self.labels.iter().map(|label| label.len() + 4).sum::<usize>();
        json.clear();
        if json.capacity() < bytes {
            *json = BytesMut::with_capacity(bytes.max(BUFFER_BYTES));
        }
        let text = str::from_utf8(cells.as_slice()).map_err(|_| NOT_UTF8)?;
        // Without an early exit, so that it is vectorised.
        let has_escapes = text
            .bytes()
            .fold(false, |found, it| found | (it < b' ') | (it == b'"') | (it == b'\\'));
        for index in 0..cells.len() {
            let cell = cells.range(index).and_then(|range| text.get(range)).ok_or(NOT_UTF8)?;
            if !self.names[index].is_empty() {
                json.extend_from_slice(if json.is_empty() { b"{" } else { b"," });
                json.extend_from_slice(self.labels[index].as_bytes());
                if has_escapes {
                    serde_json::to_writer(json.writer(), cell)
                        .expect("invariant: writing to memory cannot fail");
                } else {
                    for part in [b"\"", cell.as_bytes(), b"\""] {
                        json.extend_from_slice(part);
                    }
                }
            } else if !cell.trim().is_empty() {
                return Err(format!(
                    "column {} holds {}, but has no name in the header",
                    index + 1,
                    quoted(cell)
                ));
            }
        }
        json.extend_from_slice(if json.is_empty() { b"{}" } else { b"}" });
        Ok(Row {
            key: self
                .key
                .map(|index| Bytes::copy_from_slice(&cells[index]))
                .filter(|key| !key.is_empty()),
            json: json.split().freeze(),
        })
    }
}

impl Records<'_> {
    /// The bytes that the rows so far take. The next piece starts there.
    pub fn end(&self) -> usize {
        self.rows.end
    }
}

impl Iterator for Records<'_> {
    type Item = (Range<usize>, Result<Row, String>);

    fn next(&mut self) -> Option<Self::Item> {
        let (place, quoting) = self.rows.next()?;
        let checked = self.table.check(&self.text[place.clone()], &self.rows.cells, quoting);
        Some((place, checked.and_then(|()| self.table.row(&self.rows.cells, &mut self.buffer))))
    }
}
