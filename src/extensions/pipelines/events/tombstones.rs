//! Makes a pipeline's sink refuse tombstones once it has seen that a topic's record keys differ
//! from the table's key columns.
//!
//! A tombstone has only the record's key. If a row with the `id` 1 came under the key `user-1`, its
//! tombstone would delete no row, or the wrong row. Such rows do no harm until a tombstone arrives,
//! so the sink writes them, and notes the mismatch for later tombstones.

use super::Truncations;
use crate::origin::Origin;
use crate::record::{KeyHistory, Record};

/// The tombstone rules for one table. What the sink has seen is stored in the table's
/// [`Truncations`], a map of named pairs of numbers (*marks*) that is committed with its rows.
#[derive(Debug, Clone, Copy)]
pub struct Tombstones {
    /// A checksum of the key columns' names. It is stored with each noted row, so that the note no
    /// longer applies once the table has other key columns.
    columns: u64,
}

impl Tombstones {
    pub fn new<'a>(key_columns: impl Iterator<Item = &'a str>) -> Self {
        Self { columns: key_columns.map(|name| u64::from(crc32c::crc32c(name.as_bytes()))).sum() }
    }

    /// Notes that a tombstone under this row's key would not delete it.
    pub fn note_other_key(self, marks: &mut Truncations, row: &Record) {
        if let Origin::Topic { topic, partition, offset } = &row.origin
            && self.evidence(marks, topic).is_none()
        {
            marks.0.insert(format!("{topic}/keys/{partition}"), (self.columns, *offset));
        }
    }

    /// Notes a delete event, whose value identifies the row to delete. The tombstone that follows
    /// the event is redundant, so `admit` skips it instead of refusing it.
    pub fn note_deletion(self, marks: &mut Truncations, deletion: &Record) {
        if let Some((topic, partition)) = deletion.origin.partition()
            && self.evidence(marks, topic).is_some()
        {
            marks.0.insert(format!("{topic}/deleted/{partition}"), fingerprint(deletion));
        }
    }

    /// Whether a tombstone is to be applied. An error means that the tombstone is a bad record, and
    /// leaves `marks` unchanged.
    pub fn admit(self, marks: &mut Truncations, tombstone: &Record) -> Result<bool, String> {
        let Some((topic, partition)) = tombstone.origin.partition() else { return Ok(true) };
        let evidence = self.evidence(marks, topic);
        // A `Mapped` key was derived by the pipeline's `tombstone_key`, so it does name a row.
        let Some(row) = evidence.filter(|_| tombstone.key_history != KeyHistory::Mapped) else {
            return Ok(true);
        };
        match marks.0.get_mut(&format!("{topic}/deleted/{partition}")) {
            Some(last) if *last == fingerprint(tombstone) => {
                *last = (0, -1);
                Ok(false)
            }
            _ => Err(format!(
                "the tombstone's key {:?} cannot name a row, because the key of {row} was not its \
                 key columns; derive them in [transform], as in tombstone_key = '$key | \
                 ltrimstr(\"user-\")', or ignore tombstones with tombstone_key = 'empty'",
                quote(tombstone)
            )),
        }
    }

    /// Returns where a row was read whose record key was not its key columns, if one was noted.
    fn evidence(self, marks: &Truncations, topic: &str) -> Option<String> {
        if marks.0.is_empty() {
            return None;
        }
        let mut all = marks.partition_marks(&format!("{topic}/keys"));
        let (key, (_, offset)) = all.find(|(_, (columns, _))| *columns == self.columns)?;
        Some(format!("{topic}-{} at offset {offset}", key.rsplit('/').next()?))
    }
}

/// Returns the checksum and length of the record's key, to match a tombstone with the deletion
/// before it.
fn fingerprint(record: &Record) -> (u64, i64) {
    let key = record.topic_key().map_or(&[][..], |key| key);
    (crc32c::crc32c(key).into(), key.len() as i64)
}

/// Returns the start of the key for an error message. Long messages are truncated, so the whole key
/// could displace the advice.
fn quote(record: &Record) -> String {
    let key = record.key.as_deref().unwrap_or_default();
    String::from_utf8_lossy(key).chars().take(40).collect()
}
