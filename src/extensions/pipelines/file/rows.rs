//! Turns the rows of a CSV file into records, for a pipeline's file source. The file's header is
//! read again after a restart.
//!
//! Many CSV files end without a line end. Such an *open* last row is sent once it is valid, the
//! file has stayed unchanged for a while, and no program has it open for writing. If the row is
//! continued later, it is sent again in full.

use super::position::{self, Position};
use crate::error::Error;
use crate::limits::connect as limits;
use crate::origin::Origin;
use crate::record::Record;
use crate::settings::Settings;
use bytes::Bytes;
use purlin_records::typed::csv::{self, Options, Reader};
use purlin_schema::{CellFormat, DecimalMark, Syntax, parse_time_format, parse_time_zone};
use std::fs::File;
use std::io;
use std::sync::Arc;

/// The fewest bytes that are read again from a file's start to find its header. They hold the
/// header and the first row of most files.
const START_BYTES: usize = 64 * 1024;

/// Why a valid last row waits although the file has not changed.
pub(super) const AWAITS_WRITER: &str =
    "its last row has no line end, and a program still has it open for writing";

/// Reads `format`, and the settings of CSV.
pub(super) fn parse(settings: &mut Settings<'_>) -> Result<Option<Options>, Error> {
    let is_csv = settings.choice("format", &[("lines", false), ("csv", true)])?.unwrap_or(false);
    let given = settings.used();
    let time_formats = settings.strings("time_format")?.unwrap_or_default();
    if let Some(cause) = time_formats.iter().find_map(|format| parse_time_format(format).err()) {
        return Err(settings.invalid("time_format", cause));
    }
    let options = Options {
        delimiter: settings.parsed("delimiter", csv::parse_delimiter)?,
        header_line: settings.integer("header_line", 1..=u32::MAX.into())?,
        key_column: settings.string("key_column")?,
        columns: settings.strings("columns")?.unwrap_or_default(),
        skipped_columns: settings.strings("skip_column")?.unwrap_or_default(),
        encoding: settings.parsed("encoding", csv::parse_encoding)?,
        pads_rows: settings.boolean("pad_rows")?.unwrap_or(false),
        has_no_quoting: settings.boolean("no_quoting")?.unwrap_or(false),
        has_backslashes: settings.boolean("backslash_escapes")?.unwrap_or(false),
        format: CellFormat {
            nulls: settings.strings("null_marker")?.unwrap_or_default(),
            decimal_mark: settings.parsed("decimal_mark", DecimalMark::parse)?,
            time_formats,
            time_zone: settings.parsed("time_zone", parse_time_zone)?,
            syntax: Syntax::PipelineFile,
        },
        ..Options::default()
    };
    if !is_csv && settings.used() > given {
        return Err(settings.missing("format", "format = \"csv\""));
    }
    Ok(is_csv.then_some(options))
}

/// What is known about the end of the bytes that were fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EndState {
    /// The file continues after these bytes.
    Unknown,
    /// The file ends here, but has changed lately.
    RecentlyChanged,
    /// The file ends here, and has been unchanged for the time that the setting `rotate_wait`
    /// gives.
    Stable,
    /// The file is complete, and will not grow.
    Final,
}

/// What follows the last row that was read.
#[derive(Default, PartialEq, Eq)]
pub(super) enum Remainder {
    #[default]
    Nothing,
    /// A valid row without a line end.
    Row,
    /// The start of a row, and why it is not valid as it is.
    Broken(String),
}

/// The parsing state of one CSV file.
#[derive(Default)]
pub(super) struct Rows {
    /// The CSV parser, which knows the file's header. It is `None` until reading begins.
    reader: Option<Reader>,
    remainder: Remainder,
    /// The last row that was sent, if it had no line end.
    open_row: Vec<u8>,
}

impl Rows {
    pub(super) fn remainder(&self) -> &Remainder {
        &self.remainder
    }

    /// The length of the last row that was read, if it had no line end.
    pub(super) fn open_bytes(&self) -> usize {
        self.open_row.len()
    }

    /// Prepares to read from `position`, by reading the file's header again if necessary. The inner
    /// error says why the file cannot be parsed.
    pub(super) fn resume(
        &mut self,
        file: &File,
        position: &Position,
        options: &Options,
    ) -> io::Result<Result<(), String>> {
        let offset = position.mark.offset;
        let open = position.open_bytes;
        self.open_row = position::read(file, offset.saturating_sub(open as u64), open)?;
        if self.reader.is_some() || offset == 0 {
            return Ok(Ok(()));
        }
        let start =
            position::read(file, 0, START_BYTES + offset.min(csv::ROW_BYTES_MAX as u64) as usize)?;
        Ok(Reader::resume(options, &start).map(|reader| self.reader = reader))
    }

    /// Returns the records in `buffer`, and how many bytes after `position` they take. The first
    /// `position.mark.window()` bytes of `buffer` lie before `position`, and were read earlier. The
    /// new bytes follow them.
    pub(super) fn split(
        &mut self,
        buffer: &Bytes,
        position: &Position,
        options: &Options,
        end_state: EndState,
    ) -> Result<(Vec<Record>, usize), String> {
        self.remainder = Remainder::Nothing;
        let (records, count) =
            self.read(buffer, position, options, end_state == EndState::Final)?;
        if count > 0 || matches!(end_state, EndState::Unknown | EndState::Final) {
            self.warn(position);
            return Ok((records, count));
        }
        let (records, count) = match self.read(buffer, position, options, true) {
            Err(cause) if end_state == EndState::RecentlyChanged => {
                self.remainder = Remainder::Broken(cause);
                return Ok((Vec::new(), 0));
            }
            result => result?,
        };
        match records.last().map(|last| last.fault.as_deref()) {
            // The file has only a header, so the position does not move. The header is read again
            // with the first row, which shows what the delimiter is.
            None if position.mark.offset == 0 => self.warn(position),
            Some(Some(cause)) => self.remainder = Remainder::Broken(cause.to_owned()),
            Some(None) if end_state == EndState::RecentlyChanged => self.remainder = Remainder::Row,
            _ if end_state == EndState::RecentlyChanged => {}
            _ => {
                self.warn(position);
                return Ok((records, count));
            }
        }
        Ok((Vec::new(), 0))
    }

    /// Logs the warnings that the parser has collected.
    fn warn(&mut self, position: &Position) {
        for warning in self.reader.iter_mut().flat_map(Reader::take_warnings) {
            purlin_base::warn!("{}: {warning}", position.path);
        }
    }

    /// Parses rows as `split` describes. With `is_last`, the buffer's end also ends a row.
    fn read(
        &mut self,
        buffer: &Bytes,
        position: &Position,
        options: &Options,
        is_last: bool,
    ) -> Result<(Vec<Record>, usize), String> {
        let path = Arc::<str>::from(&*position.path);
        let offset = position.mark.offset;
        let (before, new) = buffer.split_at(position.mark.window());
        self.reader.take_if(|_| offset == 0);
        let is_continued =
            self.reader.as_ref().is_some_and(|reader| !reader.is_between_lines(before, new));
        let resent_bytes =
            if is_continued { position.open_bytes.min(self.open_row.len()) } else { 0 };
        let raw = if resent_bytes > 0 {
            [&self.open_row[..resent_bytes], new].concat().into()
        } else {
            buffer.slice_ref(new)
        };
        let reader = self.reader.get_or_insert_with(|| Reader::new(options.clone()));
        let mut records = Vec::new();
        let mut open = None;
        let count = reader.read(&raw, is_last, &mut |span, row| {
            if records.len() == limits::BATCH_RECORDS_MAX {
                return false;
            }
            open = span.is_open.then(|| span.bytes.clone());
            let origin = Origin::File {
                path: path.clone(),
                byte: offset + span.bytes.start.saturating_sub(resent_bytes) as u64,
            };
            records.push(match row {
                Ok(row) => Record::new(row.key, Some(row.json), origin),
                Err(cause) => Record {
                    fault: Some(cause.into()),
                    ..Record::new(None, Some(raw.slice(span.bytes)), origin)
                },
            });
            true
        })?;
        if count > resent_bytes {
            self.open_row = open.map_or_else(Vec::new, |span| raw[span].to_vec());
        }
        Ok((records, count.saturating_sub(resent_bytes)))
    }
}
