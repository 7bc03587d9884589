//! Identifies a row by a hash, so that the PostgreSQL source can remember it in its stored position
//! without its values. The source computes the hash in Rust, and the server computes the same in
//! SQL.

use crate::postgres::catalog::{Table, quote};
use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

/// A salted hash of a row's key, or of all its columns if it has no key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Digest(pub(super) i64);

/// The salt of digests. Digests are stored in the cluster, where users without access to the rows
/// can read them. The salt is the server's system identifier, which needs a database login to read,
/// so those users cannot test a guess at a row's values.
pub(super) struct Salt(String);

impl Salt {
    pub(super) fn new(system_identifier: &str) -> Self {
        Self(system_identifier.chars().filter(char::is_ascii_digit).collect())
    }

    /// Hashes a row, given the text form of its key columns, or of all columns if it has no key.
    pub(super) fn digest<'a>(&self, texts: impl Iterator<Item = &'a [u8]>) -> Digest {
        let mut hash = Context::new(&SHA256);
        hash.update(self.0.as_bytes());
        texts.flat_map(|text| [text, b","]).for_each(|part| hash.update(part));
        let start = hash.finish().as_ref().first_chunk().copied();
        Digest(i64::from_be_bytes(start.expect("invariant: SHA-256 has 32 bytes")))
    }

    /// An SQL condition for the rows with this digest.
    pub(super) fn rows_sql(&self, table: &Table, digest: Digest) -> String {
        format!("{} = {}", self.digest_sql(table), digest.0)
    }

    /// An SQL expression for a row's digest.
    pub(super) fn digest_sql(&self, table: &Table) -> String {
        let mut columns = Vec::from_iter(table.key_columns());
        if columns.is_empty() {
            columns.extend(table.columns.iter().filter(|column| !column.is_generated));
        }
        let texts = columns.iter().map(|column| format!("format('%s,', {})", quote(&column.name)));
        let text = format!("'{}' || {}", self.0, Vec::from_iter(texts).join(" || "));
        format!("('x' || encode(sha256(convert_to({text}, 'UTF8')), 'hex'))::bit(64)::int8")
    }
}
