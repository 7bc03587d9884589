//! Lets a pipeline's file source join several lines, such as a stack trace, into one record.
//!
//! A record ends before the next line that starts one, or when its file has been quiet for a while.
//! Until then the source's stored position stays before the record, so a restart reads the record
//! again from its first line. A `Tail` is the read state of one file.

use super::position::FileId;
use super::tail::Tail;
use crate::error::Error;
use crate::settings::Settings;
use bytes::Bytes;
use regex_lite::Regex;
use std::io;
use std::time::Duration;

/// How long a record of several lines waits for more, unless `multiline_wait` is set.
const MULTILINE_WAIT_MS_DEFAULT: u64 = 1_000;
/// Bytes at the start of a line that a multi-line pattern sees.
const MULTILINE_MATCH_BYTES: usize = 1024;

/// The rule that joins lines.
#[derive(Clone)]
pub(super) struct Multiline {
    pattern: Regex,
    /// Whether a line that matches continues a record, rather than starting one.
    match_continues: bool,
    /// How long a file must be unchanged before its last record counts as ended.
    wait: Duration,
}

/// The last record of a file, with its continuation in the files that follow it.
pub(super) struct JoinedRecord {
    pub(super) value: Bytes,
    /// For each file: the buffer from [`Tail::fetch`], and how many new bytes the record takes.
    pub(super) parts: Vec<(FileId, Bytes, usize)>,
}

impl Multiline {
    /// Reads `multiline_start` or `multiline_continue`, and `multiline_wait`.
    pub(super) fn parse(settings: &mut Settings<'_>) -> Result<Option<Self>, Error> {
        const START: &str = "multiline_start";
        const CONTINUE: &str = "multiline_continue";
        let patterns = (settings.string(START)?, settings.string(CONTINUE)?);
        let wait = settings.duration("multiline_wait")?;
        let (key, pattern) = match patterns {
            (Some(pattern), None) => (START, pattern),
            (None, Some(pattern)) => (CONTINUE, pattern),
            (Some(_), Some(_)) => {
                return Err(settings.invalid(CONTINUE, format!("cannot be used with `{START}`")));
            }
            (None, None) if wait.is_some() => {
                return Err(settings.missing(START, r"multiline_start = '^\d{4}-'"));
            }
            (None, None) => return Ok(None),
        };
        let pattern = Regex::new(&pattern).map_err(|error| {
            settings.invalid(key, format!("is not a regular expression: {error}"))
        })?;
        let wait = wait.unwrap_or(Duration::from_millis(MULTILINE_WAIT_MS_DEFAULT));
        Ok(Some(Self { pattern, match_continues: key == CONTINUE, wait }))
    }

    /// Whether `line`, without its newline, belongs to the record before it.
    pub(super) fn continues(&self, line: &[u8]) -> bool {
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let line = purlin_base::encoding::without_bom(line);
        let start = String::from_utf8_lossy(&line[..line.len().min(MULTILINE_MATCH_BYTES)]);
        self.pattern.is_match(&start) == self.match_continues
    }

    /// Returns the record that starts at the read position of the first of `files`, or `None` while
    /// it may still grow. The other files are the unread ones that followed it in rotation. Each
    /// file's flag says whether it is complete, and will not grow.
    pub(super) fn join(
        &self,
        files: &[(&Tail, bool)],
        bytes_max: usize,
    ) -> io::Result<Option<JoinedRecord>> {
        let mut value = Vec::new();
        let mut parts = Vec::new();
        for (index, &(tail, is_complete)) in files.iter().enumerate() {
            let Some(buffer) = tail.fetch(2 * (bytes_max + 1))? else { return Ok(None) };
            // The buffer begins with the last bytes before the read position, which are needed only
            // for that position's checksum. They are skipped here.
            let new = &buffer[tail.position.mark.window()..];
            let is_last = is_complete && new.len() as u64 == tail.unread_bytes();
            let mut count = 0;
            let mut has_ended = false;
            for line in new.split_inclusive(|byte| *byte == b'\n') {
                let text = line.strip_suffix(b"\n").unwrap_or(line);
                let is_too_long = !value.is_empty() && value.len() + text.len() > bytes_max;
                if text.len() == line.len() && !is_last && !is_too_long {
                    return Ok(None);
                }
                has_ended = is_too_long || (!value.is_empty() && !self.continues(text));
                if has_ended {
                    break;
                }
                value.extend_from_slice(text);
                value.push(b'\n');
                count += line.len();
            }
            parts.push((tail.id, buffer.clone(), count));
            let is_quiet = is_complete || tail.written_at.elapsed() >= self.wait;
            if has_ended || (index + 1 == files.len() && is_quiet) {
                return Ok(value.pop().map(|_| JoinedRecord { value: value.into(), parts }));
            }
        }
        Ok(None)
    }
}
