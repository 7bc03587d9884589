//! Finds the delimiter and the columns at the start of a CSV file.
//!
//! A `Sample` is the file's first rows, split with one candidate delimiter. A *title* is text above
//! the header, which must not be mistaken for it.

use super::r_table::{self, Detection};
use super::sample::{Row, Sample, is_data_cell};
use super::table::{Column, ParseError, Table};
use super::{DELIMITERS, Options, line_ends};
use crate::typed::text::quoted;
use purlin_base::encoding::{is_wide, without_bom};
use purlin_schema::is_same_name;
use std::collections::BTreeSet;

/// The most column names that an error message suggests.
const ADVISED_NAMES_MAX: usize = 40;

/// Names for a data frame's index column. The first that no other column has is used.
const INDEX_COLUMN_NAMES: [&str; 2] = ["index", "row_name"];

/// The delimiter and the columns, as detected at the start of a file.
pub(super) struct Header {
    pub(super) delimiter: u8,
    /// Whether a backslash escapes a quote and nothing else, as in R's tables.
    pub(super) escapes_only_quotes: bool,
    /// Whether no delimiter was given and the header has a single cell, so that it may really be a
    /// title.
    pub(super) may_lack_delimiter: bool,
    /// The names in the file. Empty if it has no header.
    pub(super) original_names: Vec<String>,
    /// The names in use: those of the option `columns` if it is set, and otherwise the file's.
    pub(super) names: Vec<String>,
    /// For each column, whether it is kept, skipped or without a name.
    pub(super) columns: Vec<Column>,
    /// The index of the column that becomes the record's key.
    pub(super) key: Option<usize>,
    /// The offset in the text at which the data rows begin.
    pub(super) end: usize,
    pub(super) warnings: Vec<String>,
    /// The line number of the header, or of the first row if there is no header.
    line: u64,
    /// Whether the header looks like data.
    pub(super) looks_like_data: bool,
    /// Whether the header's line was guessed, because the option `header_line` is not set.
    is_line_assumed: bool,
}

/// Reads the header from the start of a file. `is_last` says that `text` reaches the file's end.
/// Returns `None` until the row after the header is there too, and for an empty file. An error
/// comes with its line number, if it has one.
pub(super) fn open(
    text: &[u8],
    is_last: bool,
    options: &Options,
) -> Result<Option<Table>, (Option<u64>, ParseError)> {
    let whole_file = |cause: String| (None, ParseError::Other(cause));
    let syntax = options.format.syntax;
    check_file_type(text).map_err(|cause| whole_file(cause.to_owned()))?;
    // "Wide" text is in an encoding such as UTF-16, which has zero bytes between ASCII characters.
    if is_wide(without_bom(text)) {
        return Err((None, ParseError::InvalidEncoding));
    }
    let mut start = text.len() - without_bom(text).len();
    let mut given = options.delimiter;
    // A first line such as `sep=;` is Excel's way to name the delimiter.
    if let Some([delimiter, b'\r' | b'\n', ..]) = text[start..].strip_prefix(b"sep=") {
        (given, start) = (given.or(Some(*delimiter)), start + 5);
    }
    if let Some(above) = options.header_line.and_then(|line| line.checked_sub(2)) {
        match super::line_end_offsets(text).nth(above as usize) {
            Some(at) => start = at + 1,
            None if is_last => return Err(whole_file(format!("it has no line {}", above + 2))),
            None => return Ok(None),
        }
    }
    match r_table::recognise(text, start, given, is_last, options) {
        Detection::Table(sample) => {
            let header = Header::of(&sample, true, options);
            return Ok(Some(Table::new(
                header.map_err(|parse_error| (Some(sample.rows[0].line), parse_error))?,
            )));
        }
        Detection::Incomplete => return Ok(None),
        Detection::Other => {}
    }
    let delimiters = if given.is_some() { given.as_slice() } else { &DELIMITERS };
    let samples: Vec<_> = delimiters
        .iter()
        .map(|delimiter| Sample::read(text, start, *delimiter, is_last, options))
        .collect();
    let Some(best_samples) = best_samples(&samples, is_last, options) else { return Ok(None) };
    let first = &best_samples[0].rows[0];
    let header = match best_samples[..] {
        [left, other, ..] => Err(ParseError::Other(format!(
            "both {:?} and {:?} could be the delimiter; name it with {}",
            char::from(left.delimiter),
            char::from(other.delimiter),
            syntax.name("delimiter")
        ))),
        _ => Header::of(best_samples[0], given.is_some(), options),
    };
    let likely_header = header_below_title(&samples, first)
        .filter(|_| options.header_line.is_none() && options.has_header());
    let explain = |line, parse_error| match (parse_error, likely_header) {
        (ParseError::Other(cause), Some(row)) => {
            // The error's own advice, after "; ", is cut off, because it assumes that the title is
            // the header. The advice stays if the first row may be a real header whose first column
            // has no name.
            let may_be_index = first.cells[0].is_empty() && first.cells.len() == row.cells.len();
            let cause =
                if may_be_index { &cause } else { cause.split("; ").next().unwrap_or_default() };
            let option = syntax.unquoted_option("header_line", row.line);
            (
                Some(line),
                ParseError::Other(format!(
                    "{cause}; if a title stands above the header, use {option}"
                )),
            )
        }
        (parse_error, _) => (Some(line), parse_error),
    };
    let table = Table::new(header.map_err(|parse_error| explain(first.line, parse_error))?);
    if let Some(likely_header) = likely_header.filter(|_| !options.is_resumed) {
        // If the first row is really a title, a later row will not fit it. The rows up to the
        // likely header are checked now, so that the error comes before the title's other lines
        // have become records.
        let rest = &text[table.start()..likely_header.end.max(table.start())];
        let mut rows = table.rows(rest, true, options);
        let mut is_next = true;
        while let Some((span, quoting)) =
            rows.next().filter(|_| is_next || first.filled_cells() == 1)
        {
            let raw = &rest[span.clone()];
            let json = &mut Default::default();
            let row = table.row(raw, &mut rows.cells, quoting, options, usize::MAX, json);
            row.map_err(|parse_error| {
                explain(1 + line_ends(&text[..table.start() + span.start]), parse_error)
            })?;
            is_next = false;
        }
    }
    Ok(Some(table))
}

/// The samples whose delimiters suit best. `None` while they have too few rows to tell.
fn best_samples<'a>(
    samples: &'a [Sample],
    is_last: bool,
    options: &Options,
) -> Option<Vec<&'a Sample>> {
    let mut best_samples: Vec<_> = samples.iter().filter(|sample| sample.splits_header()).collect();
    if best_samples.is_empty() {
        best_samples.push(&samples[0]);
    }
    let rows_min = if is_last || !options.has_header() { 1 } else { 2 };
    if best_samples.iter().any(|sample| sample.rows.len() < rows_min) {
        return None;
    }
    let has_columns = |sample: &Sample| sample.rows[0].cells.len() == options.columns.len();
    let fits_next_row = |sample: &Sample| !options.has_header() || sample.fits_next_row();
    for test in [&has_columns as &dyn Fn(&Sample) -> bool, &fits_next_row] {
        if best_samples.iter().any(|sample| test(sample)) {
            best_samples.retain(|sample| test(sample));
        }
    }
    Some(best_samples)
}

/// Returns the row that is probably the real header, if `first` is a title. A title has fewer
/// filled cells than the header.
fn header_below_title<'a>(samples: &'a [Sample], first: &Row) -> Option<&'a Row> {
    let rows = samples.iter().flat_map(|sample| &sample.rows);
    rows.filter(|row| {
        row.is_valid && row.line > first.line && row.filled_cells() > first.filled_cells()
    })
    .min_by_key(|row| (std::cmp::Reverse(row.filled_cells()), row.line))
    .filter(|row| {
        // A row that looks like data may still be a header, such as one of years, but only if
        // `first` is clearly a title.
        let is_title = first.cells.len() < row.cells.len()
            || (!first.cells[0].is_empty()
                && !first.looks_like_data()
                && 2 * first.filled_cells() <= row.filled_cells());
        is_title || !row.looks_like_data()
    })
}

impl Header {
    /// Builds the header from the sample's first row. `has_delimiter` says that the delimiter is
    /// known, and not a guess.
    fn of(sample: &Sample, has_delimiter: bool, options: &Options) -> Result<Self, ParseError> {
        let first = &sample.rows[0];
        let cells: Vec<String> = first.cells.iter().map(|name| name.trim().to_owned()).collect();
        let mut header = Self {
            delimiter: sample.delimiter,
            escapes_only_quotes: sample.escapes_only_quotes,
            may_lack_delimiter: !has_delimiter && cells.len() == 1,
            names: if options.columns.is_empty() { cells.clone() } else { options.columns.clone() },
            original_names: if options.has_header() {
                cells[usize::from(sample.omits_row_names)..].to_vec()
            } else {
                Vec::new()
            },
            columns: Vec::new(),
            key: None,
            end: if options.has_header() { first.end } else { first.start },
            warnings: Vec::from_iter(
                first_row_warning(sample, options)
                    .map(|warning| format!("line {}: {warning}", first.line)),
            ),
            line: first.line,
            looks_like_data: first.looks_like_data(),
            is_line_assumed: options.header_line.is_none(),
        };
        // SQL Server's tools underline the header.
        let is_underline = |cell: &String| cell.len() > 1 && cell.bytes().all(|byte| byte == b'-');
        if let Some(underline) = sample
            .rows
            .get(1)
            .filter(|row| options.has_header() && row.cells.iter().all(is_underline))
        {
            header.end = underline.end;
        }
        header.check(first, options)?;
        reject_data_as_header(sample, options)?;
        header.name_index_column(sample, options);
        let position = |name: &String| {
            header.names.iter().position(|column_name| column_name == name).ok_or_else(|| {
                let known: Vec<_> = header.names.iter().take(20).map(|name| quoted(name)).collect();
                ParseError::Other(format!(
                    "the header has no column {}, only {}",
                    quoted(name),
                    known.join(", ")
                ))
            })
        };
        options.skipped_columns.iter().try_for_each(|name| position(name).map(drop))?;
        let key = options.key_column.as_ref().map(position).transpose()?;
        let column = |name: &String| match name.as_str() {
            _ if options.skipped_columns.contains(name) => Column::Skipped,
            "" if !options.columns.is_empty() => Column::Skipped,
            "" => Column::Unnamed,
            name => Column::Kept(format!("{}:", serde_json::Value::from(name))),
        };
        Ok(Self { columns: header.names.iter().map(column).collect(), key, ..header })
    }

    /// Fails if the names are malformed or duplicated, or do not suit the first row.
    fn check(&self, first: &Row, options: &Options) -> Result<(), ParseError> {
        let syntax = options.format.syntax;
        let mut seen = BTreeSet::new();
        let is_kept = |name: &&String| !name.is_empty() && !options.skipped_columns.contains(name);
        let duplicate = self.names.iter().filter(is_kept).find(|name| !seen.insert(*name));
        let is_name =
            |(cell, name): (&String, &String)| !name.is_empty() && is_same_name(cell, name);
        let is_not_text = |name: &String| name.contains([char::REPLACEMENT_CHARACTER, '\0']);
        let has_quote =
            !options.has_no_quoting && self.original_names.iter().any(|name| name.starts_with('"'));
        Err(ParseError::Other(match duplicate {
            _ if options.has_header() && (!first.is_valid || has_quote) => {
                "the header has a misplaced quote, or a space before one".to_owned()
            }
            _ if options.columns.is_empty() && self.names.iter().any(is_not_text) => {
                return Err(ParseError::InvalidEncoding);
            }
            Some(name) if !options.columns.is_empty() => {
                format!("{} has {} twice", syntax.name("columns"), quoted(name))
            }
            Some(name) => {
                format!(
                    "the header has the column {} twice; {}",
                    quoted(name),
                    self.suggest_column_names(options)
                )
            }
            None if first.is_valid
                && self.names.len() != first.cells.len()
                && !(options.pads_rows && self.names.len() > first.cells.len()) =>
            {
                format!(
                    "{} has {} names, but the row has {} cells",
                    syntax.name("columns"),
                    self.names.len(),
                    first.cells.len()
                )
            }
            None if !options.has_header()
                && !first.looks_like_data()
                && first.cells.iter().zip(&self.names).any(is_name) =>
            {
                format!(
                    "it looks like a header; to replace its names, add {}",
                    syntax.unquoted_option("header_line", first.line)
                )
            }
            None => return Ok(()),
        }))
    }

    /// Gives a name to an unnamed first column, which is how data frames write their index. The
    /// column is kept even if it holds mere row numbers, because ids can look the same.
    fn name_index_column(&mut self, sample: &Sample, options: &Options) {
        let ([index, others @ ..], Some(row)) = (&self.names[..], sample.rows.get(1)) else {
            return;
        };
        let is_index = index.is_empty()
            && options.columns.is_empty()
            && !others.is_empty()
            && !others.contains(&String::new())
            && row.cells.len() == self.names.len()
            && !row.cells[0].trim().is_empty();
        // If the header has only one name and the next row is just words, the header is more likely
        // a title, so no index is named. The exception is when both rows begin with a quote, as R's
        // do.
        let is_from_r = sample.rows[0].starts_with_quote && row.starts_with_quote;
        let field =
            INDEX_COLUMN_NAMES.into_iter().find(|field| !others.iter().any(|name| name == field));
        if let Some(field) = field
            && is_index
            && (others.len() > 1 || row.looks_like_data() || is_from_r)
        {
            self.names[0] = field.to_owned();
        }
    }

    /// Suggests the options that give each column a name of its own.
    pub(super) fn suggest_column_names(&self, options: &Options) -> String {
        let syntax = options.format.syntax;
        let mut names: Vec<String> = Vec::new();
        for (index, name) in self.names.iter().enumerate().take(ADVISED_NAMES_MAX) {
            let base = if name.is_empty() {
                format!("column_{}", index + 1)
            } else {
                name.replace(',', "_")
            };
            let candidates =
                [base.clone()].into_iter().chain((2..).map(|count| format!("{base}_{count}")));
            names.extend(
                candidates
                    .filter(|candidate| !names.contains(candidate))
                    .take(1)
                    .collect::<Vec<_>>(),
            );
        }
        let columns = if names.len() < self.names.len() {
            syntax.name("columns")
        } else {
            syntax.list("columns", &names)
        };
        let both = syntax.both(&syntax.unquoted_option("header_line", self.line), &columns);
        let advice = format!("name the columns with {both}");
        if self.looks_like_data && self.is_line_assumed {
            format!("{}; otherwise {advice}", advise_no_header(options))
        } else {
            advice
        }
    }
}

/// Whether two cells differ only in their digits, as `A100` and `A101` do.
fn differ_only_in_digits(left: &str, other: &str) -> bool {
    let shape = |cell: &str| cell.replace(|character: char| character.is_ascii_digit(), "");
    left.contains(|character: char| character.is_ascii_digit())
        && other != shape(other)
        && shape(left) == shape(other)
}

fn advise_no_header(options: &Options) -> String {
    format!(
        "if the file has no header, name its columns with {}",
        options.format.syntax.name("columns")
    )
}

/// Fails if the first row may be data, which would be lost as a header.
fn reject_data_as_header(sample: &Sample, options: &Options) -> Result<(), ParseError> {
    if !options.has_header() || options.header_line.is_some() {
        return Ok(());
    }
    let header = &sample.rows[0];
    let is_data = |(index, name): &(usize, &String)| {
        let below = sample.rows.get(1).and_then(|row| row.cells.get(*index));
        is_data_cell(name) || below.is_some_and(|cell| differ_only_in_digits(name, cell))
    };
    let Some((_, name)) = header.cells.iter().enumerate().find(is_data) else { return Ok(()) };
    Err(ParseError::Other(format!(
        "{} looks like a value, not like a name; {}; if this line is the header, add {}",
        quoted(name),
        advise_no_header(options),
        options.format.syntax.unquoted_option("header_line", header.line)
    )))
}

/// Returns a warning if the first row can be read, but perhaps not as the user meant.
fn first_row_warning(sample: &Sample, options: &Options) -> Option<String> {
    let header = &sample.rows[0];
    let is_line_assumed = options.header_line.is_none();
    let below = sample.rows.get(1);
    let syntax = options.format.syntax;
    if !options.has_header() {
        return (!header.looks_like_data() && below?.looks_like_data()).then(|| {
            format!(
                "it is read as a row; if it is a header, add {}",
                syntax.unquoted_option("header_line", header.line)
            )
        });
    }
    if sample.omits_row_names && sample.delimiter != b' ' && is_line_assumed {
        return Some(format!(
            "it has one cell less than the next row, whose first cell is read as its name; if it is a title, use {}; if it lacks a name, give all with {}",
            syntax.unquoted_option("header_line", below?.line),
            syntax.name("columns")
        ));
    }
    if options.columns.is_empty() && header.cells.iter().any(|name| name.trim() != name) {
        return Some(
            "the header has spaces around its names; spaces around values are kept".to_owned(),
        );
    }
    let [_, first, second, ..] = &sample.rows[..] else { return None };
    (is_line_assumed && first.line > header.line + 1 && second.line == first.line + 1).then(|| {
        format!(
            "it is read as the header; if it is a title, use {}",
            syntax.unquoted_option("header_line", first.line)
        )
    })
}

/// Fails if the first bytes show that the file is not CSV.
fn check_file_type(start: &[u8]) -> Result<(), &'static str> {
    match without_bom(start) {
        [0x1f, 0x8b, ..] => Err("it is gzip-compressed; decompress it first"),
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            Err("it is a workbook or an archive; save the sheet as CSV")
        }
        [b'{', b'"' | b'\r' | b'\n', ..] | [b'[', b'{' | b'\r' | b'\n', ..] => {
            Err("it is JSON, not CSV")
        }
        _ => Ok(()),
    }
}
