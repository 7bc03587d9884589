//! What `purlin top`, `client list`, `cluster slow` and `cluster events` share: their flags, the
//! form of their figures, and the failure when a node is missing from a result.

use purlin_admin_api::load::{Rates, Sort};
use purlin_admin_api::span;
use purlin_base::types::TimestampMs;
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Format, Output, printable, table};
use purlin_terminal::text::bytes_for_people;
use serde::Serialize;
use serde_json::{Map, Value};

/// The most characters of a name in a table. JSON has the whole name.
const NAME_CHARS_MAX: usize = 60;

/// The figure by which rows are ranked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum SortFlag {
    Bytes,
    Records,
    Requests,
    Errors,
    Throttling,
}

impl From<SortFlag> for Sort {
    fn from(flag: SortFlag) -> Self {
        match flag {
            SortFlag::Bytes => Self::Bytes,
            SortFlag::Records => Self::Records,
            SortFlag::Requests => Self::Requests,
            SortFlag::Errors => Self::Errors,
            SortFlag::Throttling => Self::Throttling,
        }
    }
}

/// Returns a parser of `--last`, whose result is in milliseconds. Nodes remember `kept_ms`.
pub(crate) fn window(kept_ms: u64) -> impl Fn(&str) -> Result<u64, String> + Clone {
    move |text| {
        let seconds: u64 = purlin_terminal::units::seconds(1..=u64::MAX)(text)?;
        let window_ms = seconds.saturating_mul(1_000);
        if window_ms > kept_ms {
            return Err(format!("nodes remember only the last {}", span::rounded(kept_ms as i64)));
        }
        Ok(window_ms)
    }
}

/// Returns a parser of `--limit`.
pub(crate) fn limit(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let limit = text.parse().ok().filter(|limit| (1..=max).contains(limit));
        limit.ok_or_else(|| format!("expected a number from 1 to {max}"))
    }
}

/// The heading of each cell of [`rate_cells`], and the order that ranks by that cell.
pub(crate) const RATE_COLUMNS: [(&str, Sort); 7] = [
    ("IN/S", Sort::Bytes),
    ("OUT/S", Sort::Bytes),
    ("RECORDS IN/S", Sort::Records),
    ("RECORDS OUT/S", Sort::Records),
    ("REQUESTS/S", Sort::Requests),
    ("ERRORS/S", Sort::Errors),
    ("THROTTLED MS/S", Sort::Throttling),
];

pub(crate) fn rate_cells(rates: &Rates) -> [String; 7] {
    [
        bytes_for_people(rates.bytes_in.ceil() as u64),
        bytes_for_people(rates.bytes_out.ceil() as u64),
        figure(rates.records_in),
        figure(rates.records_out),
        figure(rates.requests),
        figure(rates.errors),
        figure(rates.throttled_ms),
    ]
}

/// A rate or a time, rounded. Only zero is shown as zero.
pub(crate) fn figure(value: f64) -> String {
    if value <= 0.0 {
        "0".to_owned()
    } else if value < 0.1 {
        "<0.1".to_owned()
    } else if value < 9.95 {
        format!("{value:.1}")
    } else {
        format!("{value:.0}")
    }
}

/// A name that a client chose, escaped and short enough for a cell.
pub(crate) fn name_cell(name: &str) -> String {
    let mut text = printable(name);
    if let Some((end, _)) = text.char_indices().nth(NAME_CHARS_MAX) {
        text.truncate(end);
        text.push('…');
    }
    text
}

/// A time in UTC, to the second.
pub(crate) fn time_cell(time: TimestampMs) -> String {
    jiff::Timestamp::from_millisecond(time.0).map_or("-".to_owned(), |time| format!("{time:.0}"))
}

/// A table whose rows have a cell for each of `columns`. An empty cell is shown as a dash.
pub(crate) fn text_table(columns: &[&str], rows: Vec<Vec<String>>) -> Result<String, Failure> {
    let mut objects = Vec::new();
    for row in rows {
        let mut object = Map::new();
        for (column, cell) in columns.iter().zip(row).filter(|(_, cell)| !cell.is_empty()) {
            object.insert((*column).to_owned(), Value::String(cell));
        }
        objects.push(object);
    }
    table(columns, &objects)
}

/// Prints `document` as JSON, its `rows` as JSON lines, or else `text`.
pub(crate) fn print(
    output: &Output,
    document: &Value,
    rows: &[impl Serialize],
    text: impl FnOnce() -> Result<String, Failure>,
) -> Result<(), Failure> {
    match output.format {
        Format::Jsonl => output.rows(&[], rows),
        Format::Json | Format::Table => output.one(document, |_| text()),
    }
}

/// Fails if nodes are `missing` from a result that has been printed, because exit code 0 promises
/// the whole cluster.
pub(crate) fn require_complete(missing: Option<String>) -> Result<(), Failure> {
    missing.map_or(Ok(()), |missing| {
        Err(Failure::new(format!("the result is incomplete: {missing}"), "purlin cluster health"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_is_within_what_nodes_remember() {
        let parse = window(900_000);
        assert_eq!((parse("90"), parse("15m")), (Ok(90_000), Ok(900_000)));
        assert_eq!(parse("16m"), Err("nodes remember only the last 15 min".to_owned()));
        assert!(parse("0").is_err());
    }

    #[test]
    fn a_rare_event_is_not_rounded_to_zero() {
        assert_eq!(
            [0.0, 0.003, 0.26, 9.99, 1234.4].map(figure),
            ["0", "<0.1", "0.3", "10", "1234"]
        );
    }
}
