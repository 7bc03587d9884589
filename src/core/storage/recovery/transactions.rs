//! Checks the transaction indexes against their checksums when a log opens, to find those that must
//! be rebuilt.
//!
//! The checksums are in one file. Each *row* of it has a segment's base offset, its size, and the
//! checksum of its transaction index.

use super::open::Recovery;
use crate::checkpoint::encode_rows;
use crate::error::{Error, ignore_disk_full};
use crate::file::access::replace_small;
use crate::local::txn_index::{
    CHECKSUMS_FILE, REBUILD_PENDING_SIZE, checksum_of, parse_checksums, stored,
};
use std::collections::BTreeMap;

impl Recovery {
    /// Checks the transaction indexes at startup. Returns the index of the first segment whose
    /// transaction index is malformed, altered, missing or without a checksum.
    pub(crate) fn load_txn_checksums(&mut self) -> Result<Option<usize>, Error> {
        let bytes = self.log.dir.read_optional_file(&self.log.dir.join(CHECKSUMS_FILE))?;
        if let Some(content) = &bytes {
            self.log.txn_provenance.note_checksums(content);
        }
        let Some(rows) = bytes.as_deref().map_or(Some(BTreeMap::new()), parse_checksums) else {
            // The checksums are unreadable, so a row is written that marks all indexes for a
            // rebuild. The file is replaced by a new one, because the old one may lie on a bad disk
            // block that cannot be overwritten.
            let path = self.log.dir.join(CHECKSUMS_FILE);
            let pending_row = encode_rows(
                [format!("{} {REBUILD_PENDING_SIZE} 0", self.log.segments[0].base())].into_iter(),
            );
            let written = replace_small(&*self.log.dir.disk, &path, pending_row.as_bytes());
            ignore_disk_full(written.map_err(Error::io(&path)))?;
            return Ok(Some(0));
        };
        // A log with the full layout (a running node's partition) writes the checksum file, so each
        // of its indexes must have a row.
        let needs_rows = self.log.dir.has_full_layout();
        for (segment_index, segment) in self.log.segments.iter_mut().enumerate() {
            let Some(entries) = stored(segment).map_err(segment.io())? else {
                return Ok(Some(segment_index));
            };
            segment.txn_crc = checksum_of(&entries);
            let matches_checksum = match rows.get(&segment.base()) {
                Some(row) => *row == (segment.size, segment.txn_crc),
                None => !(segment.has_txn_index && needs_rows),
            };
            if !matches_checksum {
                return Ok(Some(segment_index));
            }
        }
        Ok(None)
    }

    pub(crate) fn has_txn_checksums(&self) -> Result<bool, Error> {
        let dir = &self.log.dir;
        dir.disk.exists(&dir.join(CHECKSUMS_FILE)).map_err(Error::io(dir))
    }

    /// Rebuilds the transaction indexes of a log that has transaction markers but no checksum file,
    /// because its indexes may have been deleted along with that file. Earlier releases wrote no
    /// checksums for a log without aborts.
    pub(crate) fn rebuild_unverified_txn_indexes(&mut self) -> Result<(), Error> {
        if !self.log.producers.has_markers() || !self.log.dir.has_full_layout() {
            return Ok(());
        }
        ignore_disk_full(self.log.derived().mark_for_rebuild(0))?;
        let first = self.log.segments[0].base();
        self.log.derived().rebuild_producers_and_txn_indexes(first, 0)
    }
}
