//! The order in which the PostgreSQL source *copies* (takes a snapshot of) a table without a key,
//! so that an interrupted copy can resume. Before the copy resumes, the source catches up with the
//! replication stream. It publishes only the changes to rows that the copy has already passed,
//! because the rest of the copy includes the other changes.
//!
//! Rows are sorted by a digest of all their values, which the source can also compute for a row in
//! the stream. Equal rows are interchangeable, so a count records how many duplicates of the last
//! row the topic has.

use crate::postgres::catalog::{Table, quote};
use aws_lc_rs::digest::{Context, SHA256};
use pg_walstream::ColumnData;

/// Returns an SQL expression for a row's digest. NUL separates the values, and no text contains it,
/// so different rows give different bytes.
pub(super) fn digest_sql(table: &Table) -> String {
    let mut sql = "sha256(''::bytea".to_owned();
    for column in table.columns.iter().filter(|column| !column.is_generated) {
        let name = quote(&column.name);
        sql += &format!(
            " || convert_to(format('%s%s', num_nulls({name}), {name}), 'UTF8') || decode('00', 'hex')"
        );
    }
    sql + ")"
}

/// Computes the digest of `digest_sql` for a row. It is in hexadecimal, which sorts as the bytes
/// do.
pub(super) fn digest<'a>(row: impl IntoIterator<Item = &'a ColumnData>) -> String {
    let mut hash = Context::new(&SHA256);
    for cell in row {
        hash.update(if cell.is_null() { b"1" } else { b"0" });
        hash.update(cell.as_bytes());
        hash.update(b"\0");
    }
    String::from_iter(hash.finish().as_ref().iter().map(|byte| format!("{byte:02x}")))
}

/// How far a copy has come. The topic has all rows with a digest below `digest`, and `copies`
/// duplicates of the row with that digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CopyCursor {
    digest: String,
    copies: u64,
}

impl CopyCursor {
    /// Parses a cursor from the field of the stored position that, for other tables, holds the last
    /// row's key.
    pub(super) fn from_key(key: &[String]) -> Option<Self> {
        let [digest, copies] = key else { return None };
        Some(Self { digest: digest.clone(), copies: copies.parse().ok()? })
    }

    pub(super) fn into_key(self) -> Vec<String> {
        vec![self.digest, self.copies.to_string()]
    }

    /// Accounts for a row that was inserted into the table. Returns whether the copy has passed the
    /// row's digest, in which case the stream must publish the insert.
    pub(super) fn insert(&mut self, digest: &str) -> bool {
        self.copies += u64::from(digest == self.digest);
        digest <= self.digest.as_str()
    }

    /// Accounts for a row that was deleted from the table. Returns whether the topic has the row,
    /// in which case the stream must publish the delete.
    pub(super) fn delete(&mut self, digest: &str) -> bool {
        let is_counted = digest == self.digest && self.copies > 0;
        self.copies -= u64::from(is_counted);
        is_counted || digest < self.digest.as_str()
    }

    /// Records that the table was truncated, which removes the counted duplicates too.
    pub(super) fn truncate(&mut self) {
        self.copies = 0;
    }
}

/// Counts the duplicates among a copy's rows, to skip those that an interrupted copy has sent.
pub(super) struct DuplicateCounter {
    /// Where the interrupted copy stopped. Only the first row is compared with it.
    resumed: Option<CopyCursor>,
    /// The row that was counted last.
    last: Vec<ColumnData>,
    /// How often the last row has occurred so far.
    seen: u64,
    /// How many duplicates of the last row the topic had before the copy resumed.
    published: u64,
}

impl DuplicateCounter {
    pub(super) fn new(resumed: Option<CopyCursor>) -> Self {
        Self { resumed, last: Vec::new(), seen: 0, published: 0 }
    }

    /// Counts the next row. Returns whether the topic lacks it.
    pub(super) fn count(&mut self, row: &[ColumnData]) -> bool {
        if self.last != row {
            row.clone_into(&mut self.last);
            let resumed = self.resumed.take().filter(|cursor| cursor.digest == digest(row));
            self.published = resumed.map_or(0, |cursor| cursor.copies);
            self.seen = 0;
        }
        self.seen += 1;
        self.seen > self.published
    }

    pub(super) fn cursor(&self) -> CopyCursor {
        CopyCursor { digest: digest(&self.last), copies: self.seen }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_is_interrupted_anywhere_publishes_each_row_once() {
        let row = |value: u8| vec![ColumnData::text(vec![b'a' + value])];
        let sorted = |mut rows: Vec<u8>| {
            rows.sort_by_key(|value| digest(&row(*value)));
            rows
        };
        let table = sorted(vec![0, 0, 0, 1, 2, 2]);
        // Each digit in base 6 inserts or deletes one of the three rows.
        for (copied, changes) in (1..=table.len()).flat_map(|n| (0..216).map(move |m| (n, m))) {
            let mut topic = table[..copied].to_vec();
            let mut duplicates = DuplicateCounter::new(None);
            assert!(topic.iter().all(|value| duplicates.count(&row(*value))));
            let mut cursor = duplicates.cursor();
            let mut now = table.clone();
            for change in [changes % 6, changes / 6 % 6, changes / 36] {
                let value = change % 3;
                let position_in = |rows: &[u8]| rows.iter().position(|other| *other == value);
                if change < 3 {
                    now.push(value);
                    topic.extend(cursor.insert(&digest(&row(value))).then_some(value));
                } else if let Some(index) = position_in(&now) {
                    now.remove(index);
                    if cursor.delete(&digest(&row(value))) {
                        topic.remove(position_in(&topic).expect("the topic has the row"));
                    }
                }
            }
            let mut rest = sorted(now.clone());
            rest.retain(|value| digest(&row(*value)) >= cursor.digest);
            let mut duplicates = DuplicateCounter::new(CopyCursor::from_key(&cursor.into_key()));
            topic.extend(rest.into_iter().filter(|value| duplicates.count(&row(*value))));
            assert_eq!(sorted(topic), sorted(now), "{copied} {changes}");
        }
    }
}
