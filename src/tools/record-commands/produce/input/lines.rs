//! Handles the encoding and line ends of text that `purlin produce` reads, and warns of likely
//! mistakes in it.
//!
//! Input counts as text only if it is split at a key delimiter (`-K`), holds JSON, or has values
//! that are to be encoded. Text loses its byte order mark. Other input is sent byte for byte.

use super::RecordSettings;
use crate::framing::Framing;
use bytes::Bytes;
use purlin_base::encoding::{is_wide, without_bom};
use purlin_client_core::ProducerRecord;
use purlin_records::time::unit_mistaken_for_ms;
use purlin_terminal::failure::warn;
use purlin_terminal::text::counted;
use std::sync::Arc;

/// The state of one input. Each kind of warning is given once.
pub(super) struct Lines<'a> {
    settings: &'a RecordSettings,
    /// The input's name, with which warnings begin.
    name: Arc<str>,
    /// Whether warnings are suppressed, because they were printed when the file was read a first
    /// time to check it.
    is_quiet: bool,
    /// Whether the file's first line ended in CRLF.
    crlf: bool,
    /// Whether a carriage return that stays in a record was reported.
    warned_of_cr: bool,
    /// Whether a byte order mark that stays in a record was reported.
    warned_of_bom: bool,
    /// Whether a quoted CSV cell that is cut in two was reported.
    warned_of_quote: bool,
    /// Whether a warning of a schema's encoder was printed.
    warned_of_field: bool,
    /// Whether a timestamp in the wrong unit was reported. It starts as true if the settings give
    /// one timestamp for all records, because that one is checked before any input is read.
    warned_of_timestamp: bool,
    /// The number of records that had no key delimiter.
    without_key: usize,
}

impl<'a> Lines<'a> {
    pub(super) fn new(settings: &'a RecordSettings, name: Arc<str>, is_quiet: bool) -> Self {
        let warned_of_timestamp = settings.timestamp_ms.is_some();
        Self {
            settings,
            name,
            is_quiet,
            crlf: false,
            warned_of_cr: false,
            warned_of_bom: false,
            warned_of_quote: false,
            warned_of_field: false,
            warned_of_timestamp,
            without_key: 0,
        }
    }

    pub(super) fn warn(&self, text: &str) {
        if !self.is_quiet {
            warn(text);
        }
    }

    /// Returns line `number`, without its byte order mark if it is text. A line with a key also
    /// loses the carriage return of a CRLF line end.
    ///
    /// # Errors
    /// The input is not text in a usable encoding.
    pub(super) fn clean(&mut self, number: u64, mut line: Bytes) -> Result<Bytes, String> {
        let keyed = self.settings.key_delimiter.is_some();
        let is_text = keyed || self.settings.json || self.settings.encoders.has_value();
        if number == 1 {
            // "Wide" text is UTF-16 or UTF-32.
            if is_wide(&line) {
                return Err(
                    "the input is UTF-16 or UTF-32; save it as UTF-8, or pipe it through iconv"
                        .to_owned(),
                );
            }
            if line.starts_with(&[0x1f, 0x8b, 8]) {
                let problem = "the input is gzip-compressed; pipe it through gunzip";
                if is_text {
                    return Err(problem.to_owned());
                }
                self.warn(&format!("{}: {problem}; it is sent as it is", self.name));
            }
            self.crlf = line.ends_with(b"\r");
        }
        let bom_bytes = line.len() - without_bom(&line).len();
        if !is_text {
            if bom_bytes > 0 && !std::mem::replace(&mut self.warned_of_bom, true) {
                self.warn(&format!(
                    "{}, line {number}: it starts with a byte order mark; it is sent as it is",
                    self.name
                ));
            }
            return Ok(line);
        }
        // A byte order mark on a later line starts another concatenated file, so the style of line
        // ends is detected again.
        if bom_bytes > 0 {
            line = line.slice(bom_bytes..);
            self.crlf = line.ends_with(b"\r");
        }
        if !keyed {
            return Ok(line);
        }
        let bom = "\u{feff}".as_bytes();
        if !self.warned_of_bom
            && line.contains(&bom[0])
            && line.windows(bom.len()).any(|window| window == bom)
        {
            self.warned_of_bom = true;
            self.warn(&format!(
                "{}, line {number}: a byte order mark is kept in the record; if files were joined, \
                 the first lacks its final newline",
                self.name
            ));
        }
        if self.crlf && line.ends_with(b"\r") {
            line.truncate(line.len() - 1);
        }
        let has_cr = if number == 1 { line.contains(&b'\r') } else { line.ends_with(b"\r") };
        if has_cr && !std::mem::replace(&mut self.warned_of_cr, true) {
            self.warn(&format!(
                "{}, line {number}: a carriage return is kept in the record; \
                 convert the line ends to LF or CRLF if that is not intended",
                self.name
            ));
        }
        Ok(line)
    }

    /// Notes a record that has no key delimiter.
    pub(super) fn lacks_key(&mut self, number: u64, is_empty: bool) {
        self.without_key += 1;
        if self.without_key == 1 {
            let delimiter = self.settings.key_delimiter.as_deref().unwrap_or_default();
            let unit = if is_lines(&self.settings.framing) { "line" } else { "record" };
            let sent = if is_empty { "an empty record" } else { "a record" };
            self.warn(&format!(
                "{}, {unit} {number}: no key delimiter '{}', so it is sent as {sent} without a key",
                self.name,
                delimiter.escape_ascii()
            ));
        }
    }

    /// Warns if the record's timestamp seems to be in another unit than milliseconds.
    pub(super) fn check_timestamp(&mut self, number: u64, record: &ProducerRecord) {
        if !self.warned_of_timestamp
            && let Some(warning) = record.timestamp_ms.and_then(timestamp_warning)
        {
            self.warned_of_timestamp = true;
            self.warn(&format!("{}, line {number}: {warning}", self.name));
        }
    }

    /// Warns if a key delimiter or a line end has cut through a quoted CSV cell.
    pub(super) fn check_quotes(&mut self, number: u64, record: &ProducerRecord) {
        let Some(&[delimiter @ (b',' | b';' | b'\t' | b'|')]) =
            self.settings.key_delimiter.as_deref()
        else {
            return;
        };
        let is_split = |part: &Bytes| {
            !part.starts_with(b"{")
                && !part.contains(&b'\\')
                && part.iter().filter(|byte| **byte == b'"').count() % 2 == 1
                && part.split(|byte| *byte == delimiter).any(|cell| cell.starts_with(b"\""))
        };
        if !self.warned_of_quote && record.key.iter().chain(&record.value).any(is_split) {
            self.warned_of_quote = true;
            self.warn(&format!(
                "{}, line {number}: a quoted cell is cut in two, because -K does not read CSV; use -i csv --key-column NAME",
                self.name
            ));
        }
    }

    /// Prints the first warning that a schema's encoder gives about a field of a record.
    pub(super) fn warn_of_field(&mut self, number: u64, warning: &str) {
        if !std::mem::replace(&mut self.warned_of_field, true) {
            warn(&format!("{}, line {number}: {warning}", self.name));
        }
    }

    /// Reports, at the end of the input, how many records had no key delimiter.
    pub(super) fn finish(&self) {
        if self.without_key > 1 {
            self.warn(&format!(
                "{}: {} had no key delimiter",
                self.name,
                counted(self.without_key, "record")
            ));
        }
    }
}

/// Whether the records of the input are separated by newlines.
pub(super) fn is_lines(framing: &Framing) -> bool {
    matches!(framing, Framing::Delimiter(delimiter) if delimiter == b"\n")
}

/// Returns a warning if a timestamp seems to be in another unit than milliseconds.
pub(super) fn timestamp_warning(ms: i64) -> Option<String> {
    let (unit, intended_ms) = unit_mistaken_for_ms(ms)?;
    let effect = if intended_ms > ms {
        "in 1970, and retention may delete it at once"
    } else {
        "far in the future"
    };
    Some(format!(
        "timestamp {ms} looks like {unit}, but is read as milliseconds: the record is dated \
         {effect}; did you mean {intended_ms}?"
    ))
}
