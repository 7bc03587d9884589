//! Notices a `TRUNCATE` that leaves no trace in the catalog. Pure.
//!
//! A transaction that has made a partition's file, by creating the partition or by truncating the whole
//! table, truncates that file in place. The first row that it wrote there is the witness: it is gone then.

use crate::connect::postgres::catalog::{Table, quote};
use aws_lc_rs::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Stands for a row's key, or for all its columns if it has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Digest(pub(super) i64);

/// Digests are stored where users without access to the rows can read them. The server's system
/// identifier, which takes a login to learn, keeps those users from testing a guess.
pub(super) struct Salt(String);

impl Salt {
    pub(super) fn new(system_identifier: &str) -> Self {
        Self(system_identifier.chars().filter(char::is_ascii_digit).collect())
    }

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

/// A change of a row of a partitioned table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) xid: u32,
    pub(super) old: Option<Digest>,
    pub(super) new: Option<Digest>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Witness {
    partition: u32,
    xid: u32,
    /// Its transaction has deleted it, or it was inserted again. Whether it exists then proves nothing.
    is_lost: bool,
}

/// At most one for each partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Witnesses(BTreeMap<Digest, Witness>);

impl Witnesses {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes the row of `write`, unless the partition has a witness.
    pub(super) fn appoint(&mut self, partition: u32, write: Write) {
        if self.0.values().all(|witness| witness.partition != partition) {
            let witness = Witness { partition, xid: write.xid, is_lost: write.new.is_none() };
            self.0.extend(write.new.or(write.old).map(|row| (row, witness)));
        }
    }

    pub(super) fn follow(&mut self, write: Write) {
        let Some(row) = write.old.or(write.new) else { return };
        let Some(mut witness) = self.0.remove(&row) else { return };
        witness.is_lost |= write.old.is_none() || (write.new.is_none() && write.xid == witness.xid);
        // A later transaction that has found the row settles the matter.
        if witness.is_lost || write.xid == witness.xid {
            self.0.insert(write.new.unwrap_or(row), witness);
        }
    }

    /// The partitions that `earlier` has too, each with the row that it must have. `None` if that is lost.
    pub(super) fn since(&self, earlier: &Self) -> impl Iterator<Item = (u32, Option<Digest>)> {
        let all = self.0.iter().filter(|(_, witness)| earlier.has(witness));
        all.map(|(row, witness)| (witness.partition, (!witness.is_lost).then_some(*row)))
    }

    pub(super) fn dismiss(&mut self, examined: &Self) {
        self.0.retain(|_, witness| !examined.has(witness));
    }

    fn has(&self, witness: &Witness) -> bool {
        self.0.values().any(|own| (own.partition, own.xid) == (witness.partition, witness.xid))
    }
}
