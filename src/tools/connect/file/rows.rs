//! Records from the rows of a CSV file. Its header is read again after a restart.

use super::position::{self, Position};
use crate::connect::error::Error;
use crate::connect::record::{Origin, Record};
use crate::connect::settings::Settings;
use crate::limits::connect as limits;
use crate::typed::csv::{self, OptionNames, Options, Table};
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::sync::Arc;

/// Reads `format`, and the settings of CSV.
pub(super) fn parse(settings: &mut Settings<'_>) -> Result<Option<Options>, Error> {
    let is_csv = settings.choice("format", &[("lines", false), ("csv", true)])?.unwrap_or(false);
    let delimiter = settings.parsed("delimiter", csv::parse_delimiter)?;
    let header_line = settings.integer("header_line", 1..=u32::MAX.into())?;
    let key_column = settings.string("key_column")?;
    if !is_csv && (delimiter.is_some() || header_line.is_some() || key_column.is_some()) {
        return Err(settings.missing("format", "format = \"csv\""));
    }
    let names = OptionNames { delimiter: "`delimiter`", header_line: "header_line = " };
    Ok(is_csv.then_some(Options { delimiter, header_line, key_column, checks_title: true, names }))
}

/// The layout of one file, once it is known.
#[derive(Default)]
pub(super) struct Rows(Option<Table>);

impl Rows {
    /// Finds the header before the position. The inner error says why the file cannot be read.
    pub(super) fn resume(
        &mut self,
        file: &File,
        offset: u64,
        options: &Options,
    ) -> io::Result<Result<(), String>> {
        if self.0.is_some() || offset == 0 {
            return Ok(Ok(()));
        }
        let start = position::read(file, 0, offset.min(csv::ROW_BYTES_MAX as u64) as usize)?;
        let opened = Table::open(&start, true, &Options { checks_title: false, ..options.clone() });
        Ok(opened.map(|table| self.0 = table))
    }

    /// The records of `new`, which starts at the position, and how many bytes they take.
    pub(super) fn split(
        &mut self,
        new: &Bytes,
        position: &Position,
        options: &Options,
        is_last: bool,
    ) -> Result<(Vec<Record>, usize), String> {
        let (path, offset) = (Arc::<str>::from(&*position.path), position.mark.offset);
        let is_first = offset == 0 || self.0.is_none();
        if is_first {
            self.0 = Table::open(new, is_last, options)?;
        }
        let Some(table) = &self.0 else {
            return Ok((Vec::new(), if is_last { new.len() } else { 0 }));
        };
        if let Some(warning) = table.warning().filter(|_| is_first) {
            purlin_base::warn!("{path}, {warning}");
        }
        let start = if is_first { table.start() } else { 0 };
        let text = new.slice(start..);
        let mut rows = table.rows(&text, is_last);
        let records = rows.by_ref().take(limits::BATCH_RECORDS_MAX).map(|(place, row)| {
            let origin =
                Origin::File { path: path.clone(), byte: offset + (start + place.start) as u64 };
            match row {
                Ok(row) => Record {
                    numbers: row.numbers(),
                    ..Record::new(row.key, Some(row.json), origin)
                },
                Err(cause) => Record {
                    fault: Some(cause.into()),
                    ..Record::new(None, Some(text.slice(place)), origin)
                },
            }
        });
        Ok((records.collect(), start + rows.end()))
    }
}
