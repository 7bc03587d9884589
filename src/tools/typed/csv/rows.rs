//! Splits a piece of a CSV file into whole rows.

use csv::{ByteRecord, Reader, ReaderBuilder};
use std::ops::Range;

pub(super) struct Rows<'a> {
    reader: Reader<std::io::Chain<&'a [u8], &'a [u8]>>,
    text: &'a [u8],
    delimiter: u8,
    has_backslashes: bool,
    is_last: bool,
    /// Of the last row.
    pub(super) cells: ByteRecord,
    /// The end of the rows so far, with the empty ones.
    pub(super) end: usize,
}

/// The `csv` crate reads any quoting, and would join rows or drop quotes without a word.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Quoting {
    Valid,
    Unclosed,
    TextAfterQuote,
    SpaceBeforeQuote,
}

impl<'a> Rows<'a> {
    /// `text` starts at a row. Unless it `is_last`, a row without its line end is left out.
    pub(super) fn new(text: &'a [u8], delimiter: u8, has_backslashes: bool, is_last: bool) -> Self {
        // After a line end, the reader keeps a byte order mark wherever the piece starts.
        let input = std::io::Read::chain(&b"\n"[..], text);
        let reader = ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .delimiter(delimiter)
            .escape(has_backslashes.then_some(b'\\'))
            .from_reader(input);
        Self { reader, text, delimiter, has_backslashes, is_last, cells: ByteRecord::new(), end: 0 }
    }

    /// The next row that is not empty, without its line end.
    pub(super) fn next(&mut self) -> Option<(Range<usize>, Quoting)> {
        let is_line_end = |byte: &&u8| matches!(byte, b'\r' | b'\n');
        loop {
            self.end += self.text[self.end..].iter().take_while(is_line_end).count();
            self.reader.read_byte_record(&mut self.cells).ok().filter(|has_row| *has_row)?;
            let (start, end) = (self.end, self.reader.position().byte() as usize - 1);
            let raw = &self.text[start..end];
            let (quoting, line_end) = (
                quoting(raw, self.delimiter, self.has_backslashes),
                raw.iter().rev().take_while(is_line_end).count(),
            );
            if !self.is_last && (line_end == 0 || quoting == Quoting::Unclosed) {
                return None;
            }
            self.end = end;
            // DOS tools end a file with Ctrl-Z.
            if quoting != Quoting::Valid
                || !matches!(self.cells.as_slice().trim_ascii(), [] | [0x1a])
            {
                return Some((start..end - line_end, quoting));
            }
        }
    }
}

fn quoting(row: &[u8], delimiter: u8, has_backslashes: bool) -> Quoting {
    let is_escaped = |at: usize| {
        has_backslashes
            && row[..at].iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 1
    };
    let (mut quotes, mut is_open, mut verdict) =
        (memchr::memchr_iter(b'"', row), false, Quoting::Valid);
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
                    verdict = Quoting::SpaceBeforeQuote;
                }
            }
            _ if is_escaped(at) => {}
            Some(b'"') => _ = quotes.next(),
            Some(next) if ![delimiter, b'\r', b'\n'].contains(next) => {
                (is_open, verdict) = (false, Quoting::TextAfterQuote)
            }
            _ => is_open = false,
        }
    }
    if is_open { Quoting::Unclosed } else { verdict }
}
