//! Checks the rows of a CSV file against its header, and converts each row to a JSON object.

use super::header::Header;
use super::rows::{Quoting, Rows, quoted_cells};
use super::{DELIMITERS, Options};
use crate::typed::text::quoted;
use bytes::{BufMut, Bytes, BytesMut};
use csv::ByteRecord;
use purlin_base::encoding::without_bom;
use purlin_schema::DecimalMark;

/// The smallest allocation for the buffer that the JSON of consecutive rows shares.
const BUFFER_BYTES: usize = 8 * 1024;

/// The most bytes that JSON's escaping turns one byte into, as in `\u001b`.
const ESCAPED_BYTE_LEN_MAX: usize = 6;

/// The most bytes that a cell gains in JSON, from its quotes, its comma and the rewriting of a
/// number or a time.
const CELL_GROWTH_MAX: usize = 48;

/// A converted row: the cell of the key column, if there is one, and the row as a JSON object.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    pub key: Option<Bytes>,
    pub json: Bytes,
}

/// Why a row or a header cannot be read.
pub(super) enum ParseError {
    /// The bytes are not valid in the encoding that the file is read with.
    InvalidEncoding,
    Other(String),
}

impl ParseError {
    /// The error's message, which is `encoding_error` for `InvalidEncoding`.
    pub(super) fn cause(self, encoding_error: &str) -> String {
        if let Self::Other(cause) = self { cause } else { encoding_error.to_owned() }
    }
}

/// What becomes of a column's cells.
pub(super) enum Column {
    /// The cells go into the JSON. The string is the column's name as a JSON key, with its colon.
    Kept(String),
    /// The cells are left out of the JSON.
    Skipped,
    /// The header gives the column no name, so its cells must be empty.
    Unnamed,
}

/// A CSV file's parsed header, against which the file's rows are checked and converted.
pub(super) struct Table {
    header: Header,
    /// The total length of the JSON keys of the `Column::Kept` columns.
    json_keys_bytes: usize,
}

impl Table {
    pub(super) fn new(header: Header) -> Self {
        let label =
            |column: &Column| if let Column::Kept(label) = column { label.len() } else { 0 };
        Self { json_keys_bytes: header.columns.iter().map(label).sum(), header }
    }

    /// The position in the file's text at which the header ends and the rows start.
    pub(super) fn start(&self) -> usize {
        self.header.end
    }

    pub(super) fn warnings(&self) -> &[String] {
        &self.header.warnings
    }

    /// Splits `text` into rows. `is_last` says that `text` reaches the end of the file.
    pub(super) fn rows<'a>(&self, text: &'a [u8], is_last: bool, options: &Options) -> Rows<'a> {
        Rows::new(text, self.header.delimiter, options, is_last)
            .escaping_only_quotes(self.header.escapes_only_quotes)
    }

    /// Checks the quotes and the number of cells of a row. If the options allow it, a short row is
    /// first padded with empty cells.
    fn check(
        &self,
        raw: &[u8],
        cells: &mut ByteRecord,
        quoting: Quoting,
        options: &Options,
    ) -> Result<(), ParseError> {
        let Header { original_names, delimiter, columns, .. } = &self.header;
        let syntax = options.format.syntax;
        while options.pads_rows && cells.len() < columns.len() {
            cells.push_field(b"");
        }
        let is_header = || {
            let has = |name: &String| cells.iter().any(|cell| cell.trim_ascii() == name.as_bytes());
            cells.len() > 1
                && !original_names.is_empty()
                && !original_names.iter().all(|cell| is_row_number(cell))
                && original_names.iter().all(has)
        };
        let unquoted =
            if self.header.may_lack_delimiter && !raw.starts_with(b"\"") { raw } else { &[] };
        let backslashes = || match memchr::memmem::find(raw, b"\\\"") {
            Some(_) if !options.has_backslashes => {
                format!(
                    "; if \\\" stands for a quote, use {}",
                    syntax.enabled_option("backslash_escapes")
                )
            }
            _ if *delimiter == b'\t' => format!(
                "; if the file does not quote its cells, use {}",
                syntax.enabled_option("no_quoting")
            ),
            _ => String::new(),
        };
        let cause = match (quoting, unquoted.iter().find(|byte| DELIMITERS.contains(byte))) {
            (Quoting::Unclosed, _) => format!("a quote is never closed{}", backslashes()),
            (Quoting::SpaceBeforeQuote, _) => "a space stands before an opening quote".to_owned(),
            (Quoting::TextAfterQuote, _) => format!(
                "text follows a closing quote; a quote within a cell is written twice{}",
                backslashes()
            ),
            _ if without_bom(raw).len() < raw.len() || is_header() => {
                "another header starts here; pass joined files one by one".to_owned()
            }
            _ if cells.len() != columns.len() => format!(
                "the row has {} cells, but the header has {}, with the delimiter {:?}; {}",
                cells.len(),
                columns.len(),
                char::from(*delimiter),
                match cells.len() {
                    _ if raw.ends_with(b"\\")
                        || raw.windows(2).any(|pair| pair == [b'\\', *delimiter]) =>
                        advise_escapes(options),
                    count
                        if count == columns.len() + 1
                            && matches!(&cells[0], b"0" | b"1")
                            && options.columns.is_empty() =>
                        format!(
                            "a cell that holds the delimiter needs quotes; if the first cell is a row number, add {}, and name it too with {}",
                            syntax.enabled_option("pad_rows"),
                            syntax.name("columns")
                        ),
                    1 => "remove the line if it is a note".to_owned(),
                    count if count < columns.len() => {
                        format!(
                            "if its last cells are empty, use {}",
                            syntax.enabled_option("pad_rows")
                        )
                    }
                    _ => "a cell that holds the delimiter needs quotes".to_owned(),
                }
            ),
            (_, Some(other)) => format!(
                "the row has a {:?}, but the header has one column; name the delimiter with {}",
                char::from(*other),
                syntax.name("delimiter")
            ),
            _ => return Ok(()),
        };
        // Invalid UTF-8 is reported instead of `cause`, because in some other encodings half of a
        // character looks like a delimiter or a backslash.
        Err(if str::from_utf8(raw).is_ok() {
            ParseError::Other(cause)
        } else {
            ParseError::InvalidEncoding
        })
    }

    /// Checks a row and converts it to JSON. If the JSON would certainly be shorter than
    /// `json_bytes_min`, it is left empty. That saves work for a caller that only looks for bad or
    /// oversized rows.
    pub(super) fn row(
        &self,
        raw: &[u8],
        cells: &mut ByteRecord,
        quoting: Quoting,
        options: &Options,
        json_bytes_min: usize,
        json: &mut BytesMut,
    ) -> Result<Row, ParseError> {
        self.check(raw, cells, quoting, options)?;
        let text = str::from_utf8(cells.as_slice()).map_err(|_| ParseError::InvalidEncoding)?;
        let cell = |index| {
            cells.range(index).and_then(|range| text.get(range)).ok_or(ParseError::InvalidEncoding)
        };
        // If a schema will type the cells, a number such as 1.234 that may mean 1234 is an error,
        // because the encoder would have to guess. Otherwise the cell stays a string, and its text
        // is not lost.
        if options.is_typed_later
            && let Some(warning) = self.number_warning(cells, options)
        {
            return Err(ParseError::Other(warning));
        }
        let format = &options.format;
        // If only some cells of a row are quoted, a quoted null marker is text. R, for example,
        // writes NA without quotes for a missing value, and "NA" for Namibia's country code.
        let is_null = |index: usize, cell: &str| {
            format.is_null(cell) && {
                let quoted =
                    quoted_cells(raw, self.header.delimiter, self.header.escapes_only_quotes);
                quoted.get(index) != Some(&true) || !quoted.contains(&false)
            }
        };
        let key = self.header.key.map(|index| cell(index).map(|key| (index, key))).transpose()?;
        let key = key.filter(|(index, key)| !key.is_empty() && !is_null(*index, key));
        let key = key.map(|(_, key)| Bytes::copy_from_slice(key.as_bytes()));
        let builds_json = ESCAPED_BYTE_LEN_MAX * text.len()
            + self.json_keys_bytes
            + CELL_GROWTH_MAX * cells.len()
            >= json_bytes_min;
        let bytes = text.len() + self.json_keys_bytes + 4 * cells.len();
        json.clear();
        if builds_json && json.capacity() < bytes {
            *json = BytesMut::with_capacity(bytes.max(BUFFER_BYTES));
        }
        // The scan has no early exit, so that it is vectorised.
        let has_escapes = builds_json
            && text.bytes().fold(false, |found, byte| {
                found | (byte < b' ') | (byte == b'"') | (byte == b'\\')
            });
        let converts = !options.is_typed_later && format.converts();
        for (index, column) in self.header.columns.iter().enumerate() {
            let cell = cell(index)?;
            match column {
                Column::Kept(label) if builds_json => {
                    json.extend_from_slice(if json.is_empty() { b"{" } else { b"," });
                    json.extend_from_slice(label.as_bytes());
                    if is_null(index, cell) {
                        json.extend_from_slice(b"null");
                    } else if converts && let Some(plain) = format.plain(cell) {
                        write_string(json, &plain, false);
                    } else {
                        write_string(json, cell, has_escapes);
                    }
                }
                Column::Kept(_) | Column::Skipped => {}
                Column::Unnamed if cell.trim().is_empty() => {}
                Column::Unnamed => {
                    return Err(ParseError::Other(format!(
                        "column {} holds {}, but has no name in the header; {}",
                        index + 1,
                        quoted(cell),
                        self.header.suggest_column_names(options)
                    )));
                }
            }
        }
        if builds_json {
            json.extend_from_slice(if json.is_empty() { b"{}" } else { b"}" });
            return Ok(Row { key, json: json.split().freeze() });
        }
        Ok(Row { key, json: Bytes::new() })
    }

    /// Whether a row is the count that database tools print last, as in `(2 rows affected)`.
    pub(super) fn is_footer(&self, cells: &ByteRecord) -> bool {
        let count =
            || cells[0].strip_prefix(b"(")?.strip_suffix(b")")?.split(|byte| *byte == b' ').nth(1);
        cells.len() == 1
            && self.header.columns.len() > 1
            && matches!(count(), Some(b"row" | b"rows"))
    }

    /// Warns of doubled backslashes in a tab-separated file, which databases write as escapes.
    pub(super) fn escapes_warning(&self, raw: &[u8], options: &Options) -> Option<String> {
        let is_suspicious = self.header.delimiter == b'\t'
            && !options.has_backslashes
            && memchr::memmem::find(raw, br"\\").is_some();
        is_suspicious
            .then(|| format!("its doubled backslashes are kept; {}", advise_escapes(options)))
    }

    /// Warns of a quoted cell that seems to hold rows. Many tab-separated files do not quote, so
    /// two stray quotes may have joined the rows between them.
    pub(super) fn quotes_warning(&self, cells: &ByteRecord, options: &Options) -> Option<String> {
        let has_rows = |cell: &[u8]| {
            memchr::memchr2(b'\r', b'\n', cell)
                .is_some_and(|at| cells.len() == 1 || cell[at..].contains(&b'\t'))
        };
        let is_quoted = self.header.delimiter == b'\t' && !options.has_no_quoting;
        (is_quoted && has_rows(cells.as_slice()) && cells.iter().any(has_rows)).then(|| {
            format!(
                "a quoted cell holds line ends and tabs, and is read as one; if the file does not \
                 quote its cells, use {}",
                options.format.syntax.enabled_option("no_quoting")
            )
        })
    }

    /// Warns of a number such as 1.234 in a file with semicolons, where a point usually separates
    /// thousands.
    pub(super) fn number_warning(&self, cells: &ByteRecord, options: &Options) -> Option<String> {
        if self.header.delimiter != b';' || options.format.decimal_mark.is_some() {
            return None;
        }
        let is_grouped = |cell: &[u8]| cell.len() <= 8 && matches!(cell, [.., b'.', _, _, _]);
        let (index, cell) = cells.iter().enumerate().find_map(|(index, cell)| {
            let is_kept = matches!(self.header.columns.get(index), Some(Column::Kept(_)));
            let cell =
                str::from_utf8(Some(cell).filter(|cell| is_kept && is_grouped(cell))?).ok()?;
            DecimalMark::Comma.number(cell).filter(|_| !cell.contains(',')).map(|_| (index, cell))
        })?;
        let option = |mark| options.format.syntax.text("decimal_mark", mark);
        Some(format!(
            "{cell} in the column {} may have a decimal point; if it means {}, use {} and otherwise {}",
            quoted(&self.header.names[index]),
            cell.replace('.', ""),
            option(","),
            option(".")
        ))
    }
}

fn advise_escapes(options: &Options) -> String {
    let syntax = options.format.syntax;
    let both = syntax
        .both(&syntax.enabled_option("no_quoting"), &syntax.enabled_option("backslash_escapes"));
    format!("if a backslash is an escape, as PostgreSQL and MySQL write it, use {both}")
}

fn is_row_number(cell: &str) -> bool {
    !cell.is_empty() && cell.bytes().all(|byte| byte.is_ascii_digit())
}

fn write_string(json: &mut BytesMut, text: &str, has_escapes: bool) {
    if has_escapes {
        serde_json::to_writer(json.writer(), text)
            .expect("invariant: writing to memory cannot fail");
    } else {
        for part in [b"\"", text.as_bytes(), b"\""] {
            json.extend_from_slice(part);
        }
    }
}
