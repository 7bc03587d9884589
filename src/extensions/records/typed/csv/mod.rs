//! Reads CSV rows as JSON objects of strings, whose members are named by the header. `purlin
//! produce` and the file source of pipelines both use it.
//!
//! Callers pass consecutive pieces of a file, and get the same rows however they cut it. Input that
//! could be read in two ways is refused, with an error that names the option which settles it.

mod header;
mod options;
mod piece;
mod r_table;
mod rows;
mod sample;
mod table;
#[cfg(test)]
mod tests;

pub use options::{Encoding, Options, parse_delimiter, parse_encoding};
pub use table::Row;

use bytes::BytesMut;
use rows::Quoting;
use std::io;
use std::ops::Range;
use table::Table;

/// The size limit of a file's beginning, up to the end of the first row after the header. For
/// `purlin produce`, it also limits every other row.
pub const ROW_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The size of one read from a stream.
const READ_BYTES: usize = 128 * 1024;
/// The delimiters that can be detected in a file.
const DELIMITERS: [u8; 4] = *b",;\t|";

/// How many lines end in `text`, with LF, CRLF or CR.
fn line_ends(text: &[u8]) -> u64 {
    line_end_offsets(text).count() as u64
}

fn line_end_offsets(text: &[u8]) -> impl Iterator<Item = usize> {
    memchr::memchr2_iter(b'\r', b'\n', text).filter(|&at| !text[at..].starts_with(b"\r\n"))
}

/// The position of a row in its file.
#[derive(Debug, Clone)]
pub struct RowSpan {
    /// The row's bytes within the piece, without the line end.
    pub bytes: Range<usize>,
    /// The offset of the row's first byte. It and `line` count from the start of the first piece.
    pub offset: u64,
    pub line: u64,
    /// Whether more text could still belong to the row.
    pub is_open: bool,
}

/// A callback that gets each row, and returns whether it accepts it. Reading stops before a row
/// that it does not accept.
pub type Each<'a> = &'a mut dyn FnMut(RowSpan, Result<Row, String>) -> bool;

/// Reads one file.
pub struct Reader {
    options: Options,
    encoding: &'static Encoding,
    /// The delimiter and the columns, once the header has been read.
    table: Option<Table>,
    /// The offset at which the next piece starts.
    offset: u64,
    line: u64,
    /// Whether the last piece ended with a CR, which may be half of a line end.
    is_after_cr: bool,
    /// A row is converted to JSON only if the JSON might reach this size. Smaller rows are only
    /// checked.
    json_bytes_min: usize,
    warnings: Warnings,
    /// The error message for a row that is not valid in the file's encoding.
    encoding_error: String,
    /// The buffer for the rows' JSON. Rows share one allocation, because the caller may pass them
    /// to another thread, and freeing one allocation per row there would be slow.
    buffer: BytesMut,
}

#[derive(Default)]
struct Warnings {
    /// The warnings that the caller has not taken yet.
    pending: Vec<String>,
    /// Whether each [`WarningKind`] has been raised.
    raised: [bool; 3],
}

enum WarningKind {
    /// The point in a number such as 1.234 may separate either decimals or thousands.
    Number,
    /// A tab-separated file has doubled backslashes, which may be escapes.
    Escapes,
    /// A quoted cell seems to contain rows, which two stray quotes may have joined.
    Quotes,
}

impl Warnings {
    /// Raises the warning that `find` returns, at most once for each kind and file.
    fn check(&mut self, kind: WarningKind, find: impl FnOnce() -> Option<String>) {
        let is_raised = &mut self.raised[kind as usize];
        if !*is_raised && let Some(warning) = find() {
            *is_raised = true;
            self.pending.push(warning);
        }
    }
}

impl Reader {
    pub fn new(options: Options) -> Self {
        Self {
            options,
            encoding: encoding_rs::UTF_8,
            table: None,
            offset: 0,
            line: 1,
            is_after_cr: false,
            json_bytes_min: 0,
            warnings: Warnings::default(),
            encoding_error: String::new(),
            buffer: BytesMut::new(),
        }
    }

    /// A reader that only checks rows. It leaves [`Row::json`] empty, unless the row's JSON might
    /// reach `bytes_min` bytes.
    pub fn for_checking_only(options: Options, bytes_min: usize) -> Self {
        Self { json_bytes_min: bytes_min, ..Self::new(options) }
    }

    /// Returns a reader for the rest of a partly read file. It takes the header from `start`, the
    /// file's first bytes, and returns `None` if they hold no header.
    pub fn resume(options: &Options, start: &[u8]) -> Result<Option<Self>, String> {
        let mut reader = Self::new(Options { is_resumed: true, ..options.clone() });
        for is_last in [false, true] {
            if reader.table.is_none() {
                reader.read(start, is_last, &mut |_, _| false)?;
            }
        }
        reader.warnings.pending.clear();
        Ok(reader.table.is_some().then_some(reader))
    }

    /// The warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings.pending)
    }

    /// Whether `before` ends, or `after` begins, with a line end. An empty slice counts as a line
    /// end.
    pub fn is_between_lines(&self, before: &[u8], after: &[u8]) -> bool {
        let line_end_width = piece::line_end_width(self.encoding);
        let units = [before.rchunks(line_end_width).next(), after.chunks(line_end_width).next()];
        units
            .into_iter()
            .any(|unit| unit.is_none_or(|unit| piece::is_line_end(unit, self.encoding)))
    }

    /// Passes the whole rows of the piece `raw` to `each`, and returns the offset in `raw` at which
    /// the next piece must start. `is_last` says that the piece ends the file, so its last row
    /// needs no line end. An error concerns the whole file, not one row.
    pub fn read(&mut self, raw: &[u8], is_last: bool, each: Each<'_>) -> Result<usize, String> {
        let is_first = self.table.is_none();
        if is_first {
            self.encoding = piece::encoding_of(raw, self.options.encoding);
            self.encoding_error = piece::explain(raw, self.encoding, self.options.format.syntax);
        }
        let text = piece::decode(raw, self.encoding, is_last);
        if is_first {
            self.table =
                header::open(&text, is_last, &self.options).map_err(|(line, parse_error)| {
                    let cause = parse_error.cause(&self.encoding_error);
                    line.map_or(cause.clone(), |line| format!("line {line}: {cause}"))
                })?;
        }
        let Some(table) = &self.table else { return Ok(if is_last { raw.len() } else { 0 }) };
        let start = if is_first { table.start() } else { 0 };
        self.warnings.pending.extend(table.warnings().iter().filter(|_| is_first).cloned());
        let mut offsets = piece::Offsets::new(raw, &text, self.encoding);
        let mut rows = table.rows(&text[start..], is_last, &self.options);
        let mut counted = usize::from(self.is_after_cr && text.starts_with(b"\n"));
        let (end, raw_end) = loop {
            let Some((within, quoting)) = rows.next() else {
                break (start + rows.end, offsets.raw(start + rows.end));
            };
            if table.is_footer(&rows.cells) {
                continue;
            }
            let from = start + within.start;
            let to = start + within.end;
            self.line += line_ends(&text[std::mem::replace(&mut counted, from)..from]);
            let bytes = offsets.raw(from)..offsets.raw(to);
            let options = &self.options;
            let json = &mut self.buffer;
            let row = table
                .row(&text[from..to], &mut rows.cells, quoting, options, self.json_bytes_min, json)
                .map_err(|parse_error| parse_error.cause(&self.encoding_error));
            let is_open = quoting == Quoting::Unclosed || to == text.len();
            let offset = self.offset + bytes.start as u64;
            if !each(RowSpan { bytes: bytes.clone(), offset, line: self.line, is_open }, row) {
                break (from, bytes.start);
            }
            let cells = &rows.cells;
            let options = &self.options;
            self.warnings.check(WarningKind::Number, || table.number_warning(cells, options));
            self.warnings
                .check(WarningKind::Escapes, || table.escapes_warning(&text[from..to], options));
            self.warnings.check(WarningKind::Quotes, || {
                Some(format!("line {}: {}", self.line, table.quotes_warning(cells, options)?))
            });
        };
        if end > 0 {
            self.line += line_ends(&text[counted..end]);
            self.is_after_cr = text[end - 1] == b'\r';
        }
        self.offset += raw_end as u64;
        Ok(raw_end)
    }

    /// Reads a whole stream, until `each` declines a row. Before a read that may wait, and at the
    /// end, `pause` gets the new warnings, and returns whether to go on.
    pub fn read_to_end(
        &mut self,
        from: &mut dyn io::Read,
        each: Each<'_>,
        pause: &mut dyn FnMut(Vec<String>) -> bool,
    ) -> Result<(), String> {
        let mut raw = Vec::new();
        let mut buffer = vec![0; READ_BYTES];
        let mut is_last = false;
        while !is_last {
            if raw.len() > ROW_BYTES_MAX {
                let cause =
                    format!("the row exceeds {ROW_BYTES_MAX} bytes, or a quote is never closed");
                return Err(format!("line {}: {cause}", self.line));
            }
            // An unfinished row is parsed again from its start, which is slow for a long row. The
            // buffered input must therefore double before the next attempt.
            let wanted = if raw.len() > READ_BYTES { 2 * raw.len() } else { raw.len() + 1 };
            while !is_last && raw.len() < wanted {
                match from.read(&mut buffer) {
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.to_string()),
                    Ok(0) => is_last = true,
                    Ok(count) => raw.extend_from_slice(&buffer[..count]),
                }
            }
            let mut should_continue = true;
            let end = self.read(&raw, is_last, &mut |span, row| {
                should_continue = each(span, row);
                should_continue
            })?;
            raw.drain(..end);
            if !pause(self.take_warnings()) || !should_continue {
                break;
            }
        }
        Ok(())
    }
}
