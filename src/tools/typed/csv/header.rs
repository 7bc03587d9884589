//! Finds the delimiter and the columns at the start of a file.

use super::rows::{Quoting, Rows};
use super::{DELIMITERS, Options, Table, line_ends};
use crate::typed::text::{quoted, without_bom};
use std::collections::BTreeSet;

/// Rows among which a header is suggested, if the first is none.
const SAMPLE_ROWS: usize = 20;

/// The first rows, as one delimiter splits them.
struct Sample {
    delimiter: u8,
    rows: Vec<Row>,
}

struct Row {
    line: u64,
    end: usize,
    cells: Vec<String>,
    is_valid: bool,
}

impl Row {
    fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.trim().is_empty()).count()
    }
}

impl Sample {
    fn read(text: &[u8], start: usize, delimiter: u8, is_last: bool) -> Self {
        let mut rows = Rows::new(&text[start..], delimiter, is_last);
        let next = || {
            let (place, quoting) = rows.next()?;
            let cells =
                rows.cells.iter().map(|cell| String::from_utf8_lossy(cell).into_owned()).collect();
            Some(Row {
                line: 1 + line_ends(&text[..start + place.start]),
                end: start + place.end,
                cells,
                is_valid: quoting == Quoting::Valid,
            })
        };
        Self { delimiter, rows: std::iter::from_fn(next).take(SAMPLE_ROWS).collect() }
    }

    fn splits_header(&self) -> bool {
        self.rows.first().is_some_and(|header| header.is_valid && header.cells.len() > 1)
    }

    fn fits_next_row(&self) -> bool {
        self.rows
            .get(1)
            .is_none_or(|row| row.is_valid && row.cells.len() == self.rows[0].cells.len())
    }
}

impl Table {
    /// Reads the header from the start of a file. `None` until the row after it is there too, and for an empty file.
    pub fn open(text: &[u8], is_last: bool, options: &Options) -> Result<Option<Self>, String> {
        check_kind(text)?;
        let mut start = text.len() - without_bom(text).len();
        let mut given = options.delimiter;
        // Excel's way to name the delimiter.
        if let Some([delimiter, b'\r' | b'\n', ..]) = text[start..].strip_prefix(b"sep=") {
            (given, start) = (given.or(Some(*delimiter)), start + 5);
        }
        if let Some(above) = options.header_line.and_then(|line| line.checked_sub(2)) {
            match super::line_end_offsets(text).nth(above as usize) {
                Some(at) => start = at + 1,
                None if is_last => return Err(format!("it has no line {}", above + 2)),
                None => return Ok(None),
            }
        }
        let delimiters = if given.is_some() { given.as_slice() } else { &DELIMITERS };
        let samples: Vec<_> =
            delimiters.iter().map(|it| Sample::read(text, start, *it, is_last)).collect();
        let mut fitting: Vec<_> = samples.iter().filter(|it| it.splits_header()).collect();
        if fitting.is_empty() {
            fitting.push(&samples[0]);
        }
        if fitting.iter().any(|it| it.rows.len() < 2 - usize::from(is_last)) {
            return Ok(None);
        }
        if fitting.iter().any(|it| it.fits_next_row()) {
            fitting.retain(|it| it.fits_next_row());
        }
        let header = &fitting[0].rows[0];
        let table = match fitting[..] {
            [one, other, ..] => Err(format!(
                "both {:?} and {:?} could be the delimiter; name it with {}",
                char::from(one.delimiter),
                char::from(other.delimiter),
                options.names.delimiter
            )),
            _ => Self::of(fitting[0], given.is_some(), options),
        };
        // A title has fewer cells than the real header below it.
        let later = samples
            .iter()
            .flat_map(|it| &it.rows)
            .filter(|row| row.is_valid && row.line > header.line && row.filled() > header.filled());
        let later = later
            .min_by_key(|row| (std::cmp::Reverse(row.filled()), row.line))
            .filter(|_| options.header_line.is_none());
        let explain = |line, cause| match later {
            Some(row) => format!(
                "line {line}: {cause}; if a title stands above the header, use {}{}",
                options.names.header_line, row.line
            ),
            None => format!("line {line}: {cause}"),
        };
        let table = table.map_err(|cause| explain(header.line, cause))?;
        if let Some(later) = later.filter(|_| options.checks_title) {
            // Otherwise the lines of a long title would become records.
            let rest = &text[table.start..later.end.max(table.start)];
            let mut rows = table.rows(rest, true).enumerate();
            if let Some((index, at, cause)) =
                rows.find_map(|(index, (place, row))| Some((index, place.start, row.err()?)))
                && (index == 0 || header.filled() == 1)
            {
                return Err(explain(1 + line_ends(&text[..table.start + at]), cause));
            }
        }
        Ok(Some(table))
    }

    fn of(sample: &Sample, has_delimiter: bool, options: &Options) -> Result<Self, String> {
        let header = &sample.rows[0];
        let names: Vec<String> = header.cells.iter().map(|name| name.trim().to_owned()).collect();
        let mut seen = BTreeSet::new();
        if !header.is_valid || names.iter().any(|name| name.starts_with('"')) {
            return Err("the header has a misplaced quote, or a space before one".to_owned());
        } else if names.iter().any(|name| name.contains([char::REPLACEMENT_CHARACTER, '\0'])) {
            return Err(super::NOT_UTF8.to_owned());
        } else if let Some(twice) =
            names.iter().find(|name| !name.is_empty() && !seen.insert(*name))
        {
            return Err(format!("the header has the column {} twice", quoted(twice)));
        }
        let key = options.key_column.as_ref().map(|key| {
            names.iter().position(|name| name == key).ok_or_else(|| {
                let known: Vec<_> = names.iter().take(20).map(|name| quoted(name)).collect();
                format!("the header has no column {}, only {}", quoted(key), known.join(", "))
            })
        });
        Ok(Self {
            delimiter: sample.delimiter,
            may_lack_delimiter: !has_delimiter && names.len() == 1,
            delimiter_option: options.names.delimiter,
            labels: names
                .iter()
                .map(|name| format!("{}:", serde_json::Value::from(name.as_str())))
                .collect(),
            key: key.transpose()?,
            start: header.end,
            warning: doubt(sample, options).map(|doubt| format!("line {}: {doubt}", header.line)),
            names,
        })
    }
}

/// Why a header that can be read may not be what the user meant.
fn doubt(sample: &Sample, options: &Options) -> Option<String> {
    let (header, is_assumed) = (&sample.rows[0], options.header_line.is_none());
    let is_data = |name: &&String| {
        name.contains(|it: char| it.is_ascii_digit()) && !name.contains(char::is_alphabetic)
    };
    if let Some(name) = header.cells.iter().find(is_data).filter(|_| is_assumed) {
        return Some(format!(
            "it is read as the header, although {} looks like a value",
            quoted(name)
        ));
    }
    if header.cells.iter().any(|name| name.trim() != name) {
        return Some(
            "the header has spaces around its names; spaces around values are kept".to_owned(),
        );
    }
    let [_, first, second, ..] = &sample.rows[..] else { return None };
    (is_assumed && first.line > header.line + 1 && second.line == first.line + 1).then(|| {
        format!(
            "it is read as the header; if it is a title, use {}{}",
            options.names.header_line, first.line
        )
    })
}

fn check_kind(start: &[u8]) -> Result<(), &'static str> {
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
