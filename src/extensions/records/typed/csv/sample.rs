//! The first rows of a CSV file, from which its delimiter and header are detected.

use super::rows::{Quoting, Rows};
use super::{Options, line_ends};

/// The most rows in a sample. If the first row is not a header, a later row of the sample is
/// suggested to the user as the header.
const SAMPLE_ROWS: usize = 20;

/// The first rows, as one delimiter splits them.
pub(super) struct Sample {
    pub(super) delimiter: u8,
    pub(super) rows: Vec<Row>,
    /// Whether a backslash escapes a quote and nothing else.
    pub(super) escapes_only_quotes: bool,
    /// Whether each data row starts with a row name for which the header has no column, as R writes
    /// tables. An empty cell for that column is then added to the first row.
    pub(super) omits_row_names: bool,
}

pub(super) struct Row {
    /// The line of the file on which the row starts, counted from 1.
    pub(super) line: u64,
    /// The row's bytes in the file's text are `start..end`.
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) cells: Vec<String>,
    /// Whether the row's quotes are well-formed.
    pub(super) is_valid: bool,
    pub(super) starts_with_quote: bool,
}

impl Row {
    /// The number of cells that are not blank.
    pub(super) fn filled_cells(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.trim().is_empty()).count()
    }

    /// Whether any cell looks like data rather than a column's name.
    pub(super) fn looks_like_data(&self) -> bool {
        self.cells.iter().any(|cell| is_data_cell(cell))
    }
}

impl Sample {
    /// Splits the rows from the byte `start` on. `is_last` says that `text` reaches the end of the
    /// file.
    pub(super) fn read(
        text: &[u8],
        start: usize,
        delimiter: u8,
        is_last: bool,
        options: &Options,
    ) -> Self {
        Self::read_as(text, start, delimiter, is_last, options, false)
    }

    /// As `read`. With `escapes_only_quotes`, a backslash escapes a quote and nothing else, as in
    /// R's `write.table`.
    pub(super) fn read_as(
        text: &[u8],
        start: usize,
        delimiter: u8,
        is_last: bool,
        options: &Options,
        escapes_only_quotes: bool,
    ) -> Self {
        let mut rows = Rows::new(&text[start..], delimiter, options, is_last)
            .escaping_only_quotes(escapes_only_quotes);
        let next = || {
            let (span, quoting) = rows.next()?;
            let cells =
                rows.cells.iter().map(|cell| String::from_utf8_lossy(cell).into_owned()).collect();
            Some(Row {
                starts_with_quote: text[start + span.start] == b'"',
                line: 1 + line_ends(&text[..start + span.start]),
                start: start + span.start,
                end: start + span.end,
                cells,
                is_valid: quoting == Quoting::Valid,
            })
        };
        let rows = std::iter::from_fn(next).take(SAMPLE_ROWS).collect();
        Self { delimiter, rows, escapes_only_quotes, omits_row_names: false }
    }

    /// Whether the delimiter splits the first row into several well-formed cells.
    pub(super) fn splits_header(&self) -> bool {
        self.rows.first().is_some_and(|header| header.is_valid && header.cells.len() > 1)
    }

    /// Whether the second row, if there is one, is well-formed and has as many cells as the first.
    pub(super) fn fits_next_row(&self) -> bool {
        self.rows
            .get(1)
            .is_none_or(|row| row.is_valid && row.cells.len() == self.rows[0].cells.len())
    }
}

/// Whether a cell is more likely data than a name: a number, a time or a mail address.
pub(super) fn is_data_cell(cell: &str) -> bool {
    let cell = cell.trim();
    let digits = cell.bytes().filter(u8::is_ascii_digit).count();
    (digits > 0 && !cell.contains(char::is_alphabetic))
        || (digits >= 8 && cell.starts_with(|first: char| first.is_ascii_digit()))
        || cell.split_once('@').is_some_and(|(user, host)| !user.is_empty() && host.contains('.'))
}
