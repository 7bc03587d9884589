//! The flags of `produce -i csv`.

use jiff::tz::TimeZone;
use purlin_records::typed::csv::{self, Encoding};
use purlin_schema::{CellFormat, DecimalMark, Syntax, parse_time_format, parse_time_zone};

#[derive(Debug, clap::Args)]
pub(super) struct CsvArgs {
    /// The CSV column that is also the record's key
    #[arg(long, value_name = "NAME", conflicts_with = "key", help_heading = "CSV")]
    key_column: Option<String>,
    /// The character between CSV cells [default: the comma, semicolon, tab or | of the header]
    #[arg(long, value_name = "CHAR", value_parser = csv::parse_delimiter, help_heading = "CSV")]
    csv_delimiter: Option<u8>,
    /// The line of the CSV header; those above it are skipped [default: the first that is not empty]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), help_heading = "CSV")]
    header_line: Option<u64>,
    /// Names for the columns of a file without a header; with --header-line, they replace the header's
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', help_heading = "CSV")]
    columns: Vec<String>,
    /// A column to leave out of the value; may be repeated
    #[arg(long, value_name = "NAME", help_heading = "CSV")]
    skip_column: Vec<String>,
    /// The encoding of a file without a byte order mark, such as windows-1252 or utf-16le [default: UTF-8]
    #[arg(long, value_name = "NAME", value_parser = csv::parse_encoding, help_heading = "CSV")]
    encoding: Option<&'static Encoding>,
    /// A cell that stands for null, such as NA or '\N'; may be repeated
    #[arg(long, value_name = "TEXT", help_heading = "CSV")]
    null_marker: Vec<String>,
    /// The decimal mark, a point or a comma; the other one may then separate thousands
    #[arg(long, value_name = "CHAR", value_parser = DecimalMark::parse, help_heading = "CSV")]
    decimal_mark: Option<DecimalMark>,
    /// A format of dates or times, such as '%d/%m/%Y %H:%M'; may be repeated [default: ISO 8601]
    #[arg(long, value_name = "FORMAT", value_parser = parse_time_format, help_heading = "CSV")]
    time_format: Vec<String>,
    /// The zone of times without an offset, such as UTC, +01:00 or Europe/Paris
    #[arg(long, value_name = "ZONE", value_parser = parse_time_zone, allow_hyphen_values = true, help_heading = "CSV")]
    time_zone: Option<TimeZone>,
    /// Take the missing last cells of a short row as empty
    #[arg(long, help_heading = "CSV")]
    pad_rows: bool,
    /// Quotes are characters like any other, as in the text formats of databases
    #[arg(long, help_heading = "CSV")]
    no_quoting: bool,
    /// A backslash escapes the next character: within quotes as Spark writes it, or anywhere with --no-quoting
    #[arg(long, help_heading = "CSV")]
    backslash_escapes: bool,
}

impl CsvArgs {
    /// The first of these flags that was given.
    pub(super) fn given(&self) -> Option<&'static str> {
        let flags = [
            ("--key-column", self.key_column.is_some()),
            ("--csv-delimiter", self.csv_delimiter.is_some()),
            ("--header-line", self.header_line.is_some()),
            ("--columns", !self.columns.is_empty()),
            ("--skip-column", !self.skip_column.is_empty()),
            ("--encoding", self.encoding.is_some()),
            ("--null-marker", !self.null_marker.is_empty()),
            ("--decimal-mark", self.decimal_mark.is_some()),
            ("--time-format", !self.time_format.is_empty()),
            ("--time-zone", self.time_zone.is_some()),
            ("--pad-rows", self.pad_rows),
            ("--no-quoting", self.no_quoting),
            ("--backslash-escapes", self.backslash_escapes),
        ];
        flags.into_iter().find_map(|(flag, is_given)| is_given.then_some(flag))
    }

    /// The options of the CSV reader. `has_schema` is whether `--schema` was given, in which case
    /// the schema decides the types of the cells later.
    pub(super) fn options(&self, has_schema: bool) -> csv::Options {
        csv::Options {
            delimiter: self.csv_delimiter,
            header_line: self.header_line,
            columns: self.columns.iter().map(|name| name.trim().to_owned()).collect(),
            skipped_columns: self.skip_column.clone(),
            key_column: self.key_column.clone(),
            encoding: self.encoding,
            pads_rows: self.pad_rows,
            has_no_quoting: self.no_quoting,
            has_backslashes: self.backslash_escapes,
            format: CellFormat {
                nulls: self.null_marker.clone(),
                decimal_mark: self.decimal_mark,
                time_formats: self.time_format.clone(),
                time_zone: self.time_zone.clone(),
                syntax: Syntax::Flags,
            },
            is_typed_later: has_schema,
            is_resumed: false,
        }
    }
}
