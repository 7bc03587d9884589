//! The user's options for reading a CSV file.

pub use encoding_rs::Encoding;
use purlin_schema::CellFormat;

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The delimiter between cells. By default, it is the one that splits the header.
    pub delimiter: Option<u8>,
    /// The header's line, counted from 1. By default, it is the first line that is not empty.
    pub header_line: Option<u64>,
    /// Replaces the header's names. Without `header_line`, the file then has no header.
    pub columns: Vec<String>,
    /// The names of the columns that are left out of the records.
    pub skipped_columns: Vec<String>,
    /// The name of the column whose cell becomes the record's key.
    pub key_column: Option<String>,
    /// The encoding of a file without a byte order mark. By default, UTF-8.
    pub encoding: Option<&'static Encoding>,
    /// Whether a row may leave out its last cells.
    pub pads_rows: bool,
    /// Whether a backslash escapes the next character within quotes, or anywhere if the file has no
    /// quoting.
    pub has_backslashes: bool,
    /// Whether a quote is a character like any other, as in the text formats of databases.
    pub has_no_quoting: bool,
    /// How the text of a cell is read, such as which texts stand for null.
    pub format: CellFormat,
    /// Whether a schema's encoder applies `format` later, field by field. The reader then leaves
    /// the text of numbers and times unchanged.
    pub is_typed_later: bool,
    /// Whether reading continues in a partly read file. The check that the header is not really a
    /// title line is then skipped.
    pub is_resumed: bool,
}

impl Options {
    pub(super) fn has_header(&self) -> bool {
        self.columns.is_empty() || self.header_line.is_some()
    }
}

pub fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("must be one ASCII character, or tab"),
    }
}

/// Takes the names of the WHATWG Encoding Standard, and the usual ones of Python and Windows.
pub fn parse_encoding(text: &str) -> Result<&'static Encoding, &'static str> {
    let text = text.to_ascii_lowercase();
    let label = match &*text {
        "latin-1" | "latin_1" => "latin1",
        "utf-8-sig" | "utf_8" => "utf-8",
        "cp932" => "shift_jis",
        "cp936" => "gbk",
        "cp949" => "euc-kr",
        "cp950" => "big5",
        "macroman" | "mac_roman" => "macintosh",
        label => label,
    };
    // Reading may resume in the middle of a file. ISO-2022-JP is refused, because its bytes cannot
    // be decoded without the escape sequences before them.
    let found = Encoding::for_label_no_replacement(label.as_bytes());
    found
        .filter(|encoding| *encoding != encoding_rs::ISO_2022_JP)
        .ok_or("must be an encoding such as windows-1252, iso-8859-2, shift_jis, gbk or utf-16le")
}
