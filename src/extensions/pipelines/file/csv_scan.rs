//! Reads the CSV files of a pipeline's source for `connect check`, and reports the rows that the
//! pipeline would not send.

use super::rows::AWAITS_WRITER;
use crate::connector::Context;
use crate::error::Error;
use crate::origin::Origin;
use crate::record::Record;
use purlin_base::env::descriptors::has_writer;
use purlin_records::typed::csv::{Options, Reader, Row, RowSpan};
use std::cell::RefCell;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The most bytes of rows that a check reads. Beyond that, it reads only the header and the first
/// row of each file.
const BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The most findings of each kind that are listed.
const LISTED_MAX: usize = 20;

/// The findings of one check, collected over all files.
pub(super) struct CsvScan {
    options: Options,
    /// Whether the pipeline has a dead-letter topic. Without one, a bad row fails the check.
    has_dead_letters: bool,
    /// Receives the parsed rows, so that the check can try the rest of the pipeline on them.
    preview: Option<mpsc::Sender<Vec<Record>>>,
    /// The bytes of rows that were read so far, in all files.
    bytes: u64,
    /// The findings that do not fail the check.
    notes: Vec<String>,
    /// Why the rest of a file would not be sent.
    unreadable_causes: Vec<String>,
}

impl CsvScan {
    pub(super) fn new(options: Options, context: &Context) -> Self {
        Self {
            options,
            has_dead_letters: context.has_dead_letters,
            preview: context.preview.clone(),
            bytes: 0,
            notes: Vec::new(),
            unreadable_causes: Vec::new(),
        }
    }

    /// Reads one file, and collects its findings.
    pub(super) fn add(&mut self, path: &Path, mut file: &File) {
        let mut bad = 0;
        let mut first_bad = None;
        let mut last_open = None;
        let mut notes = Vec::new();
        let mut reader = Reader::new(self.options.clone());
        let name = Arc::<str>::from(path.to_string_lossy());
        let records = RefCell::new(Vec::new());
        let mut each = |span: RowSpan, row: Result<Row, String>| {
            let origin = Origin::File { path: name.clone(), byte: span.offset };
            let record = |row: Row| Record::new(row.key, Some(row.json), origin);
            let row = row.map(|row| records.borrow_mut().push(record(row)));
            let row = row.map_err(|cause| format!("line {}: {cause}", span.line));
            // An open row is the file's last row, if it has no line end yet.
            if span.is_open {
                last_open = Some(row);
            } else if let Err(cause) = row {
                bad += 1;
                first_bad.get_or_insert(cause);
            }
            self.bytes += span.bytes.len() as u64;
            self.bytes < BYTES_MAX
        };
        let read = reader.read_to_end(&mut file, &mut each, &mut |warnings| {
            notes.extend(warnings);
            // The rows go to the preview until its receiver is dropped, which happens at a record
            // that would stop the pipeline. The files are still checked after that.
            self.preview.take_if(|preview| preview.blocking_send(records.take()).is_err());
            records.borrow_mut().clear();
            true
        });
        let read = first_bad.take_if(|_| !self.has_dead_letters).map_or(read, Err);
        notes.extend(first_bad.map(|first| format!("bad records: {bad}; the first is at {first}")));
        match read.and(last_open.transpose()) {
            Ok(None) => {}
            Ok(Some(())) if has_writer(file) => notes.push(AWAITS_WRITER.to_owned()),
            Ok(Some(())) => notes.push(
                "its last row has no line end, and is sent once the file has been unchanged for rotate_wait"
                    .to_owned(),
            ),
            Err(cause) => self.unreadable_causes.push(format!("{} cannot be read to its end: {cause}", path.display())),
        }
        self.notes.extend(notes.iter().map(|note| format!("{}: {note}", path.display())));
    }

    /// Returns the findings as lines to print. Fails if a file cannot be read to its end.
    pub(super) fn finish(self) -> Result<Vec<String>, Error> {
        let listed = |mut lines: Vec<String>| {
            let others = lines.len().saturating_sub(LISTED_MAX);
            lines.truncate(LISTED_MAX);
            lines.extend((others > 0).then(|| format!("and {others} more")));
            lines
        };
        if !self.unreadable_causes.is_empty() {
            return Err(Error::Fatal(listed(self.unreadable_causes).join("\n")));
        }
        let limit = format!("only the first {BYTES_MAX} bytes of rows were checked");
        Ok(listed(self.notes)
            .into_iter()
            .chain((self.bytes >= BYTES_MAX).then_some(limit))
            .collect())
    }
}
