//! Splits a piece of a CSV file into whole rows.

use super::Options;
use csv::{ByteRecord, Reader, ReaderBuilder};
use std::ops::Range;

/// Reads the rows of `text`, one at a time.
pub(super) struct Rows<'a> {
    reader: Reader<std::io::Chain<&'a [u8], &'a [u8]>>,
    text: &'a [u8],
    delimiter: u8,
    /// Whether a backslash escapes the byte after it.
    has_backslashes: bool,
    /// Whether quotes are ordinary characters, as in the text format of PostgreSQL and MySQL.
    has_no_quoting: bool,
    /// Whether a backslash escapes only a quote, as in R's tables.
    escapes_only_quotes: bool,
    /// Whether `text` reaches the end of the file.
    is_last: bool,
    /// The cells of the row that was read last.
    pub(super) cells: ByteRecord,
    /// The offset after all rows read so far, including empty ones.
    pub(super) end: usize,
}

/// Whether a row's quotes are well-formed. The `csv` crate accepts any quoting, and would silently
/// join rows or drop quotes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    Valid,
    /// A quoted cell has no closing quote.
    Unclosed,
    /// Text follows a cell's closing quote.
    TextAfterQuote,
    /// Spaces precede a cell's opening quote.
    SpaceBeforeQuote,
}

impl<'a> Rows<'a> {
    /// `text` must start at a row. `is_last` says that it reaches the file's end. Otherwise a final
    /// row without its line end is left out.
    pub(super) fn new(text: &'a [u8], delimiter: u8, options: &Options, is_last: bool) -> Self {
        let Options { has_backslashes, has_no_quoting, .. } = *options;
        // The leading line end stops the reader from dropping a byte order mark at the start of the
        // piece.
        let input = std::io::Read::chain(&b"\n"[..], text);
        let reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(delimiter)
            .escape(has_backslashes.then_some(b'\\'))
            .from_reader(input);
        Self {
            reader,
            text,
            delimiter,
            has_backslashes,
            has_no_quoting,
            escapes_only_quotes: false,
            is_last,
            cells: ByteRecord::new(),
            end: 0,
        }
    }

    /// Selects the escaping of R's `write.table`, which puts a backslash before a quote within a
    /// cell, and escapes nothing else.
    pub(super) fn escaping_only_quotes(self, escapes_only_quotes: bool) -> Self {
        Self { escapes_only_quotes, ..self }
    }

    /// The next row that is not empty, without its line end.
    pub(super) fn next(&mut self) -> Option<(Range<usize>, Quoting)> {
        let is_line_end = |byte: &&u8| matches!(byte, b'\r' | b'\n');
        loop {
            self.end += self.text[self.end..].iter().take_while(is_line_end).count();
            let start = self.end;
            let (end, line_end, quoting) = if self.has_no_quoting {
                self.split_unquoted()?
            } else if self.escapes_only_quotes {
                self.split_with_escaped_quotes()?
            } else {
                self.split()?
            };
            if !self.is_last && (line_end == 0 || quoting == Quoting::Unclosed) {
                return None;
            }
            self.end = end;
            // Blank rows are skipped, and so is a lone Ctrl-Z, with which DOS tools end a file.
            if quoting != Quoting::Valid
                || !matches!(self.cells.as_slice().trim_ascii(), [] | [0x1a])
            {
                return Some((start..end - line_end, quoting));
            }
        }
    }

    /// Reads the cells of a row. Returns its end, the length of its line end, and its quoting.
    fn split(&mut self) -> Option<(usize, usize, Quoting)> {
        self.reader.read_byte_record(&mut self.cells).ok().filter(|has_row| *has_row)?;
        let end = self.reader.position().byte() as usize - 1;
        let raw = &self.text[self.end..end];
        let line_end = raw.iter().rev().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        Some((end, line_end, quoting(raw, self.delimiter, self.has_backslashes)))
    }

    /// As `split`, for R's tables, in which the `csv` crate would drop the backslash of `"C:\dir"`.
    fn split_with_escaped_quotes(&mut self) -> Option<(usize, usize, Quoting)> {
        let mut rest = &self.text[self.end..];
        rest.first()?;
        self.cells.clear();
        let mut cell = Vec::new();
        let mut quoting = Quoting::Valid;
        let mut is_open = false;
        let mut is_closed = false;
        let line_end = loop {
            let Some((&byte, after)) = rest.split_first() else { break 0 };
            rest = after;
            match byte {
                b'\\' | b'"' if is_open && rest.first() == Some(&b'"') => {
                    cell.push(b'"');
                    rest = &rest[1..];
                }
                b'"' if is_open => (is_open, is_closed) = (false, true),
                _ if is_open => cell.push(byte),
                b'\r' | b'\n' => break 1,
                _ if byte == self.delimiter => {
                    self.cells.push_field(cell.drain(..).as_slice());
                    is_closed = false;
                }
                _ if is_closed => quoting = Quoting::TextAfterQuote,
                b'"' if cell.is_empty() => is_open = true,
                _ => cell.push(byte),
            }
        };
        self.cells.push_field(&cell);
        let quoting = if is_open { Quoting::Unclosed } else { quoting };
        Some((self.text.len() - rest.len(), line_end, quoting))
    }

    /// As `split`, for the text format of PostgreSQL and MySQL, which the `csv` crate does not
    /// read.
    fn split_unquoted(&mut self) -> Option<(usize, usize, Quoting)> {
        let mut bytes = self.text[self.end..].iter();
        let mut cell = Vec::new();
        bytes.as_slice().first()?;
        self.cells.clear();
        let line_end = loop {
            match bytes.next().copied() {
                None => break 0,
                Some(b'\r' | b'\n') => break 1,
                Some(b'\\') if self.has_backslashes => match bytes.next().copied() {
                    // `\N` stays as it is, so that the option for null markers can match it.
                    Some(b'N') => cell.extend(b"\\N"),
                    Some(letter) => {
                        let index = b"0btnvfrZ".iter().position(|escape| *escape == letter);
                        cell.push(index.map_or(letter, |index| b"\0\x08\t\n\x0b\x0c\r\x1a"[index]));
                    }
                    None => cell.push(b'\\'),
                },
                Some(byte) if byte == self.delimiter => {
                    self.cells.push_field(cell.drain(..).as_slice())
                }
                Some(byte) => cell.push(byte),
            }
        };
        self.cells.push_field(&cell);
        Some((self.text.len() - bytes.len(), line_end, Quoting::Valid))
    }
}

/// Whether each cell of a valid row stands in quotes.
pub(super) fn quoted_cells(row: &[u8], delimiter: u8, escapes_only_quotes: bool) -> Vec<bool> {
    let mut is_open = false;
    let mut is_escaped = false;
    let cells = row.split(|byte| {
        is_open ^= *byte == b'"' && !is_escaped;
        is_escaped = escapes_only_quotes && is_open && *byte == b'\\';
        *byte == delimiter && !is_open
    });
    cells.map(|cell| cell.starts_with(b"\"")).collect()
}

/// Checks the quotes in the raw bytes of one row.
fn quoting(row: &[u8], delimiter: u8, has_backslashes: bool) -> Quoting {
    let is_escaped = |at: usize| {
        has_backslashes
            && row[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
    };
    let mut quotes = memchr::memchr_iter(b'"', row);
    let mut is_open = false;
    let mut outcome = Quoting::Valid;
    while let Some(at) = quotes.next() {
        match row.get(at + 1) {
            _ if !is_open => {
                is_open = at == 0 || row[at - 1] == delimiter;
                if !is_open
                    && row[..at]
                        .iter()
                        .rfind(|byte| **byte != b' ')
                        .is_none_or(|byte| *byte == delimiter)
                {
                    outcome = Quoting::SpaceBeforeQuote;
                }
            }
            _ if is_escaped(at) => {}
            Some(b'"') => _ = quotes.next(),
            Some(next) if ![delimiter, b'\r', b'\n'].contains(next) => {
                (is_open, outcome) = (false, Quoting::TextAfterQuote)
            }
            _ => is_open = false,
        }
    }
    if is_open { Quoting::Unclosed } else { outcome }
}
