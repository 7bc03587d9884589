//! `.txnindex`: the aborted transactions whose markers lie in a segment.
//!
//! ```text
//! version i16 = 0 | producer id i64 | first offset i64 | last offset i64 | last stable offset i64
//! ```
//!
//! Kafka's format has no checksum, and a lost entry turns aborted records into committed ones. So
//! an open segment keeps the CRC-32C of the entries that it wrote, and every read is checked. The
//! file `txnindex-checksums` keeps these CRCs over a restart, with one row of base offset, segment
//! size and CRC for each index. An index without a matching row is rebuilt, so a row with an
//! impossible size records that a rebuild is pending.
//!
//! An index is *suspect* while it is marked for a rebuild. A log has the *full layout* if it writes
//! the files that Purlin adds to Kafka's, such as `txnindex-checksums`.

use super::rebuild::DerivedState;
use crate::checkpoint::{encode_rows, parse_rows};
use crate::config::AbortedTransaction;
use crate::directory::segment_files::SegmentFiles;
use crate::error::{Error, is_shortage};
use crate::file::access::{FileKind, read_start, replace_small};
use crate::segments::list::Segments;
use crate::segments::segment::Segment;
use bytes::Buf as _;
use purlin_base::env::disk::{DiskFile, OpenMode};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, ProducerId};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

pub(crate) const CHECKSUMS_FILE: &str = "txnindex-checksums";
/// The size in a checksum row that marks a pending rebuild. No segment has this size.
pub(crate) const REBUILD_PENDING_SIZE: u64 = u64::MAX;

/// Bytes of an entry.
pub(crate) const ENTRY_BYTES: usize = 34;

pub(crate) fn encode(entry: &AbortedTransaction) -> [u8; ENTRY_BYTES] {
    let mut bytes = [0; ENTRY_BYTES];
    bytes[2..10].copy_from_slice(&entry.producer_id.0.to_be_bytes());
    bytes[10..18].copy_from_slice(&entry.first_offset.0.to_be_bytes());
    bytes[18..26].copy_from_slice(&entry.last_offset.0.to_be_bytes());
    bytes[26..34].copy_from_slice(&entry.last_stable_offset.0.to_be_bytes());
    bytes
}

/// The fields of a whole entry, unchecked.
pub(crate) fn decode(row: &[u8]) -> AbortedTransaction {
    let mut fields = &row[2..];
    let producer_id = ProducerId(fields.get_i64());
    let [first_offset, last_offset, last_stable_offset] =
        [(); 3].map(|()| Offset(fields.get_i64()));
    AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset }
}

/// Reads a file's bytes. `None` when they cannot be an index of a segment that begins at `base`.
pub(crate) fn decode_all(bytes: &[u8], base: Offset) -> Option<Vec<AbortedTransaction>> {
    let (rows, rest) = bytes.as_chunks::<ENTRY_BYTES>();
    if !rest.is_empty() {
        return None;
    }
    let mut entries: Vec<AbortedTransaction> = Vec::with_capacity(rows.len());
    for row in rows {
        let entry = decode(row);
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

/// All entries of a segment; `None` when they are corrupt.
fn read(files: &SegmentFiles) -> io::Result<Option<Vec<AbortedTransaction>>> {
    let file = files.index(FileKind::TxnIndex)?;
    Ok(decode_all(&read_start(&*file, file.len()?)?, files.base))
}

/// The entries in a segment's file, unchecked; `None` when they are malformed or unreadable.
pub(crate) fn stored(segment: &Segment) -> io::Result<Option<Vec<AbortedTransaction>>> {
    if !segment.has_txn_index {
        return Ok(Some(Vec::new()));
    }
    match read(&segment.files) {
        Err(error) if !is_shortage(&error) => Ok(None),
        read => read,
    }
}

/// The entries of an open segment. `None` if they fail their check: the index is then marked for a
/// rebuild.
pub(crate) fn verified(segment: &Segment) -> io::Result<Option<Vec<AbortedTransaction>>> {
    if Mutant::TxnIndexTrusted.is_active() {
        return stored(segment);
    }
    if segment.files.is_txn_index_suspect() {
        return Ok(None);
    }
    let entries = stored(segment)?.filter(|entries| checksum_of(entries) == segment.txn_crc);
    if entries.is_none() && !segment.files.set_txn_index_suspect(true) {
        let path = segment.files.path(FileKind::TxnIndex);
        purlin_base::error!(path = %path.display(), "a transaction index is corrupt; it will be rebuilt");
    }
    Ok(entries)
}

/// Adds an entry. Returns the file, which has to be synced. Reads rely on this index, whereas the
/// offset and time indexes are only hints.
pub(crate) fn append(
    segment: &mut Segment,
    entry: &AbortedTransaction,
) -> io::Result<Arc<dyn DiskFile>> {
    let file = segment.files.index_for_writing(FileKind::TxnIndex)?;
    segment.txn_crc = crc32c::crc32c_append(segment.txn_crc, &encode(entry));
    file.write_all_at(&encode(entry), file.len()?)?;
    Ok(file)
}

/// Replaces all entries. Returns the file, which has to be synced.
pub(crate) fn replace(
    segment: &mut Segment,
    entries: &[AbortedTransaction],
) -> io::Result<Arc<dyn DiskFile>> {
    segment.files.set_txn_index_suspect(true);
    let file = segment.files.recreate_index(FileKind::TxnIndex)?;
    segment.has_txn_index = true;
    let bytes: Vec<u8> = entries.iter().flat_map(encode).collect();
    if !bytes.is_empty() {
        file.write_all_at(&bytes, 0)?;
    }
    segment.txn_crc = checksum_of(entries);
    segment.files.set_txn_index_suspect(false);
    Ok(file)
}

pub(crate) fn checksum_of(entries: &[AbortedTransaction]) -> u32 {
    entries.iter().fold(0, |crc, entry| crc32c::crc32c_append(crc, &encode(entry)))
}

/// Parses `txnindex-checksums` into the segment size and index checksum by base offset. `None` when
/// the file is malformed.
pub(crate) fn parse_checksums(bytes: &[u8]) -> Option<BTreeMap<Offset, (u64, u32)>> {
    let parse = |row: &str| {
        let mut fields = row.split(' ');
        let base = Offset(fields.next()?.parse().ok()?);
        Some((base, (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?)))
    };
    parse_rows(std::str::from_utf8(bytes).ok()?)?.into_iter().map(parse).collect()
}

impl DerivedState<'_> {
    /// Prepares a producer snapshot by setting `Producers::had_markers`. If the indexes and
    /// `txnindex-checksums` are all deleted, only the snapshot tells recovery to rebuild them. So
    /// it must show that the log has indexes, even if the producers that aborted those transactions
    /// have expired.
    pub(crate) fn note_txn_indexes(&mut self) {
        let is_needed =
            self.dir.has_full_layout() && self.segments.iter().any(|segment| segment.has_txn_index);
        self.producers.note_txn_indexes(is_needed);
    }

    /// Replaces the index of the segment at `segment_index`. The next flush syncs it.
    pub(crate) fn write_txn_index(
        &mut self,
        segment_index: usize,
        entries: &[AbortedTransaction],
    ) -> Result<(), Error> {
        let segment = &mut self.segments[segment_index];
        if !segment.has_txn_index && entries.is_empty() {
            segment.txn_crc = 0;
            segment.files.set_txn_index_suspect(false);
            return Ok(());
        }
        let path = segment.files.path(FileKind::TxnIndex);
        let written = replace(segment, entries).map_err(Error::io(&path))?;
        self.unsynced.note_files([written]);
        self.unsynced.note_dir_change();
        Ok(())
    }

    /// Durably records that the producer state and the transaction indexes are about to be out of
    /// date, from the segment at `segment_index` on. They are rebuilt when the log is next opened,
    /// unless new checksums are recorded first.
    pub(crate) fn mark_for_rebuild(&mut self, segment_index: usize) -> Result<(), Error> {
        if !self.dir.has_full_layout() {
            return Ok(());
        }
        self.segments[segment_index].files.set_txn_index_suspect(true);
        let path = self.dir.join(CHECKSUMS_FILE);
        let text = self.segments.txn_checksums_text();
        self.txn_provenance.note_checksums(text.as_bytes());
        replace_small(&*self.dir.disk, &path, text.as_bytes()).map_err(Error::io(&path))
    }

    /// Writes `txnindex-checksums` if its content has changed, as it does after a compaction.
    pub(crate) fn update_txn_checksums(&mut self) {
        if !self.txn_provenance.checksums_match(self.segments.txn_checksums_text().as_bytes()) {
            self.record_txn_checksums();
        }
    }

    /// Writes `txnindex-checksums` even if it is unchanged, unless the log needs no such file. The
    /// next flush syncs it.
    pub(crate) fn record_txn_checksums(&mut self) {
        if !self.dir.has_full_layout() {
            return;
        }
        let path = self.dir.join(CHECKSUMS_FILE);
        let is_needed = self.txn_provenance.has_checksums()
            || self.segments.iter().any(|segment| segment.has_txn_index)
            || self.producers.has_markers();
        if !is_needed {
            return;
        }
        let text = self.segments.txn_checksums_text();
        // The file is not truncated first, because a crash could then leave it malformed, and the
        // next start would have to read the whole log.
        let written = self.dir.disk.open(&path, OpenMode::CreateOrWrite).and_then(|file| {
            file.write_all_at(text.as_bytes(), 0)?;
            file.set_len(text.len() as u64).map(|()| file)
        });
        match written {
            Ok(file) => {
                self.unsynced.note_files([file]);
                self.txn_provenance.note_checksums(text.as_bytes());
            }
            // The error is only logged, because a full disk must not fail a start or a stop.
            Err(error) => {
                purlin_base::warn!(%error, path = %path.display(), "no checksums were written");
                self.txn_provenance.note_failed_write();
            }
        }
        self.unsynced.note_dir_change();
    }
}

impl Segments {
    fn txn_checksums_text(&self) -> String {
        let row = |segment: &Segment| {
            let needs_rebuild = segment.files.is_txn_index_suspect();
            let size = if needs_rebuild { REBUILD_PENDING_SIZE } else { segment.size };
            (segment.has_txn_index || needs_rebuild)
                .then(|| format!("{} {size} {}", segment.base(), segment.txn_crc))
        };
        encode_rows(self.iter().filter_map(row))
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
