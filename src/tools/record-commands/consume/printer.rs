//! How `consume` prints records.

use crate::framing::{Framing, write_length_prefixed};
use crate::template::Template;
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::json_record::{self, Schemas};
use std::io::{self, Write};

/// How a record is printed.
#[derive(Debug)]
pub(super) enum Printer {
    /// One JSON list of all records. `has_records` is whether the first one has been written.
    Json { has_records: bool },
    /// One line of JSON for each record.
    Jsonl,
    /// The text of `--format`, filled in for each record.
    Template(Template),
    /// The raw bytes of each value, delimited or length-prefixed as `framing` says. With a
    /// `key_delimiter`, the key and that delimiter come before the value.
    Framed { framing: Framing, key_delimiter: Option<Vec<u8>> },
}

impl Printer {
    /// Writes a record. `null` is printed in place of a null key or value.
    pub(super) fn write(
        &mut self,
        record: &ConsumerRecord,
        schemas: Schemas,
        null: &[u8],
        out: &mut impl Write,
    ) -> io::Result<()> {
        match self {
            Self::Json { has_records } => {
                out.write_all(if *has_records { b",\n" } else { b"[\n" })?;
                *has_records = true;
                json_record::write(record, schemas, out)
            }
            Self::Jsonl => {
                json_record::write(record, schemas, out)?;
                out.write_all(b"\n")
            }
            Self::Template(template) => template.write(record, null, out),
            Self::Framed { framing, key_delimiter } => {
                if *framing == Framing::KeyedLength {
                    write_length_prefixed(out, record.key.as_deref())?;
                } else if let Some(delimiter) = key_delimiter {
                    out.write_all(record.key.as_deref().unwrap_or(null))?;
                    out.write_all(delimiter)?;
                }
                match framing {
                    Framing::Delimiter(delimiter) => {
                        out.write_all(record.value.as_deref().unwrap_or(null))?;
                        out.write_all(delimiter)
                    }
                    Framing::Length | Framing::KeyedLength => {
                        write_length_prefixed(out, record.value.as_deref())
                    }
                }
            }
        }
    }

    /// Writes what follows the last record: the end of the JSON list, if there is one.
    pub(super) fn finish(&self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Self::Json { has_records: true } => out.write_all(b"\n]\n"),
            Self::Json { has_records: false } => out.write_all(b"[]\n"),
            _ => Ok(()),
        }
    }
}
