//! Recognises the CSV-like format that R's `write.table` writes by default.
//!
//! ```text
//! "name" "age"
//! "1" "Ann" 31
//! ```
//!
//! Every column name and each row's name has quotes, and the header has no cell for the row names.
//! The delimiter is a space, unless another was chosen. Only the header and the next row decide, so
//! that the result does not depend on how much of the file has been read.

use super::rows::quoted_cells;
use super::sample::{Row, Sample};
use super::{DELIMITERS, Options};

/// Whether a text is a table that R wrote.
pub(super) enum Detection {
    /// It is such a table. The sample holds its first rows.
    Table(Sample),
    /// The row after the header is not complete.
    Incomplete,
    /// The text has another format.
    Other,
}

/// Detects whether the text from `start` on is such a table. `given` is the delimiter, if it is
/// known. `is_last` means that no more of the file follows `text`.
pub(super) fn recognise(
    text: &[u8],
    start: usize,
    given: Option<u8>,
    is_last: bool,
    options: &Options,
) -> Detection {
    let has_quote = text[start..].trim_ascii_start().starts_with(b"\"");
    if !has_quote || !options.has_header() || options.has_no_quoting {
        return Detection::Other;
    }
    let candidates = DELIMITERS.into_iter().chain(*b" ").filter(|_| given.is_none());
    for delimiter in given.into_iter().chain(candidates) {
        let plain = Sample::read(text, start, delimiter, is_last, options);
        let Some(header) = plain.rows.first().filter(|row| is_all_quoted(text, row, delimiter))
        else {
            continue;
        };
        let names = header.cells.len();
        // A space is never detected as the delimiter of ordinary CSV. So a table with spaces is
        // accepted here even if it has no row names.
        let needs_spaces = given.is_none() && delimiter == b' ' && names > 1;
        let fits = plain.rows.get(1).is_some_and(|row| row.is_valid && row.cells.len() <= names);
        if fits && !needs_spaces {
            continue;
        }
        let escapes_only_quotes = !options.has_backslashes;
        let mut sample =
            Sample::read_as(text, start, delimiter, is_last, options, escapes_only_quotes);
        match sample.rows.get(1) {
            None if !is_last => return Detection::Incomplete,
            Some(row) if row.cells.len() == names + 1 && has_row_name(text, row, delimiter) => {
                sample.rows[0].cells.insert(0, String::new());
                sample.omits_row_names = true;
                return Detection::Table(sample);
            }
            _ if needs_spaces => return Detection::Table(sample),
            _ => {}
        }
    }
    Detection::Other
}

fn is_all_quoted(text: &[u8], row: &Row, delimiter: u8) -> bool {
    row.is_valid && !quoted_cells(&text[row.start..row.end], delimiter, false).contains(&false)
}

/// Whether a row that has one more cell than the header begins with a row name. The extra cell
/// could also come from a trailing delimiter, or the row could be the real header below a title
/// line.
fn has_row_name(text: &[u8], row: &Row, delimiter: u8) -> bool {
    let may_be_header = delimiter != b' ' && row.cells.len() == 2 && !row.looks_like_data();
    row.is_valid && row.starts_with_quote && text[row.end - 1] != delimiter && !may_be_header
}
