//! `.txnindex`: the aborted transactions whose markers lie in a segment.
//!
//! ```text
//! version i16 = 0 | producer id i64 | first offset i64 | last offset i64 | last stable offset i64
//! ```
//!
//! Kafka's format has no checksum, and a lost entry turns aborted records into committed ones. So
//! `txnindex-checksums` has a row for each index: base offset, segment size and CRC-32C. A row for
//! another size is out of date. A wrong row only causes a rebuild.

use super::checkpoint::{encode_rows, parse_rows};
use super::config::AbortedTransaction;
use super::core::Log;
use super::files::{FileKind, read_small};
use super::segment::Segment;
use super::segment_files::SegmentFiles;
use crate::env::disk::{DiskFile, OpenMode};
use crate::types::version::Feature;
use crate::types::{Offset, ProducerId};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

const CHECKSUMS_FILE: &str = "txnindex-checksums";

/// Bytes of an entry.
pub(super) const ENTRY_BYTES: usize = 34;

pub(super) fn encode(entry: &AbortedTransaction) -> [u8; ENTRY_BYTES] {
    let mut bytes = [0; ENTRY_BYTES];
    bytes[2..10].copy_from_slice(&entry.producer_id.0.to_be_bytes());
    bytes[10..18].copy_from_slice(&entry.first_offset.0.to_be_bytes());
    bytes[18..26].copy_from_slice(&entry.last_offset.0.to_be_bytes());
    bytes[26..34].copy_from_slice(&entry.last_stable_offset.0.to_be_bytes());
    bytes
}

/// Reads a file's bytes. `None` when they cannot be an index of a segment that begins at `base`.
pub(super) fn decode_all(bytes: &[u8], base: Offset) -> Option<Vec<AbortedTransaction>> {
    let (rows, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() {
        return None;
    }
    let number = |row: &[u8; ENTRY_BYTES], at: usize| {
        let mut field = [0; 8];
        field.copy_from_slice(&row[at..at + 8]);
        i64::from_be_bytes(field)
    };
    let mut entries: Vec<AbortedTransaction> = Vec::with_capacity(rows.len());
    for row in rows {
        let entry = AbortedTransaction {
            producer_id: ProducerId(number(row, 2)),
            first_offset: Offset(number(row, 10)),
            last_offset: Offset(number(row, 18)),
            last_stable_offset: Offset(number(row, 26)),
        };
        let ordered = entry.first_offset <= entry.last_offset
            && entry.last_offset >= base
            && entry.producer_id.0 >= 0
            && entries.last().is_none_or(|before| before.last_offset < entry.last_offset);
        if row[..2] != [0, 0] || !ordered {
            return None;
        }
        entries.push(entry);
    }
    Some(entries)
}

/// All entries of a segment; `None` when they are damaged.
pub(super) fn read(files: &SegmentFiles) -> io::Result<Option<Vec<AbortedTransaction>>> {
    let file = files.index(FileKind::TxnIndex)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).unwrap_or(0)];
    let read = file.read_at(&mut bytes, 0)?;
    Ok(decode_all(&bytes[..read], files.base))
}

/// Adds an entry. Gives the file, which has to be synced: unlike the others, this index cannot be
/// checked against the batch it points at.
pub(super) fn append(
    files: &SegmentFiles,
    entry: &AbortedTransaction,
) -> io::Result<Arc<dyn DiskFile>> {
    let file = files.index_for_writing(FileKind::TxnIndex)?;
    file.write_all_at(&encode(entry), file.len()?)?;
    Ok(file)
}

/// Replaces all entries. Gives the file, which has to be synced.
pub(super) fn replace(
    files: &SegmentFiles,
    entries: &[AbortedTransaction],
) -> io::Result<Arc<dyn DiskFile>> {
    let file = files.index_for_writing(FileKind::TxnIndex)?;
    file.set_len(0)?;
    let bytes: Vec<u8> = entries.iter().flat_map(encode).collect();
    if !bytes.is_empty() {
        file.write_all_at(&bytes, 0)?;
    }
    Ok(file)
}

/// The checksum of a segment's entries; `None` when they are unreadable.
fn checksum(segment: &Segment) -> Option<u32> {
    let entries = if segment.has_txn_index { read(&segment.files).ok()?? } else { Vec::new() };
    Some(checksum_of(&entries))
}

pub(super) fn checksum_of(entries: &[AbortedTransaction]) -> u32 {
    entries.iter().fold(0, |crc, entry| crc32c::crc32c_append(crc, &encode(entry)))
}

impl Log {
    /// The recorded checksums, by base offset and size of the segment.
    fn txn_checksums(&self) -> BTreeMap<(Offset, u64), u32> {
        let bytes = read_small(&*self.disk, &self.dir.join(CHECKSUMS_FILE)).ok().flatten();
        let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default();
        let parse = |row: &str| {
            let mut fields = row.split(' ');
            let key = (Offset(fields.next()?.parse().ok()?), fields.next()?.parse().ok()?);
            Some((key, fields.next()?.parse().ok()?))
        };
        parse_rows(&text).into_iter().flatten().filter_map(parse).collect()
    }

    /// The place of the first segment whose transaction index is malformed, altered or missing.
    pub(super) fn first_damaged_txn_index(&self) -> Option<usize> {
        let recorded = self.txn_checksums();
        self.segments.iter().position(|segment| {
            let expected = recorded.get(&(segment.base(), segment.size));
            checksum(segment).is_none_or(|found| expected.is_some_and(|crc| *crc != found))
        })
    }

    /// Records the checksums. Those of segments before `changed_from` are kept where known, so that
    /// corruption is never recorded as correct.
    pub(super) fn record_txn_checksums(&mut self, changed_from: Offset) {
        let has_index = self.segments.iter().any(|segment| segment.has_txn_index);
        if !has_index || !self.shared.supports(Feature::Transactions) {
            return;
        }
        let recorded = self.txn_checksums();
        let rows =
            self.segments.iter().filter(|segment| segment.has_txn_index).filter_map(|segment| {
                let (base, size) = (segment.base(), segment.size);
                let known = recorded.get(&(base, size)).filter(|_| base < changed_from);
                Some(format!("{base} {size} {}", known.copied().or_else(|| checksum(segment))?))
            });
        let text = encode_rows(rows);
        let path = self.dir.join(CHECKSUMS_FILE);
        let file = self.disk.open(&path, OpenMode::CreateOrTruncate);
        match file.and_then(|file| file.write_all_at(text.as_bytes(), 0).map(|()| file)) {
            Ok(file) => self.unsynced_files.push(file),
            // A full disk must not fail a start or a stop for this.
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "no checksums were written")
            }
        }
        self.names_changed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_12_txnindex_layout() {
        let entry = AbortedTransaction {
            producer_id: ProducerId(1),
            first_offset: Offset(2),
            last_offset: Offset(3),
            last_stable_offset: Offset(4),
        };
        let bytes = encode(&entry);
        let mut expected = vec![0, 0];
        for number in 1i64..=4 {
            expected.extend(number.to_be_bytes());
        }
        assert_eq!(bytes.as_slice(), expected);
        assert_eq!(decode_all(&bytes, Offset(0)), Some(vec![entry]));
        assert_eq!(decode_all(&bytes[..33], Offset(0)), None);
        assert_eq!(decode_all(&bytes, Offset(9)), None, "a marker before the segment");
    }
}
