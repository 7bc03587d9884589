//! Tracks what a log's producer state and transaction indexes were derived from, so that a repair
//! knows whether to rebuild them, and a checkpoint whether to write `txnindex-checksums`.
//!
//! Invariants:
//! - The offset from which batches were replayed never rises.
//! - Once the log has found that file or tried to write it, the file counts as present, so that it
//!   is kept up to date even after the last transaction index is gone.

use purlin_base::types::Offset;

/// What a log's producer state and transaction indexes were derived from.
#[derive(Debug, Default)]
pub(crate) struct TxnProvenance {
    /// The checksum of the content of `txnindex-checksums`, if that file exists.
    checksums_crc: Option<u32>,
    /// The lowest offset from which producer state was rebuilt from the segments.
    replayed_from: Option<Offset>,
}

impl TxnProvenance {
    pub(crate) fn has_checksums(&self) -> bool {
        self.checksums_crc.is_some()
    }

    /// Whether `txnindex-checksums` is known to have this content.
    pub(crate) fn checksums_match(&self, content: &[u8]) -> bool {
        self.checksums_crc == Some(crc32c::crc32c(content))
    }

    /// Records the content that `txnindex-checksums` was found with, or is written with.
    pub(crate) fn note_checksums(&mut self, content: &[u8]) {
        self.checksums_crc = Some(crc32c::crc32c(content));
    }

    /// Records that a write of `txnindex-checksums` has failed. The dummy checksum makes the next
    /// update try again.
    pub(crate) fn note_failed_write(&mut self) {
        self.checksums_crc = Some(0);
    }

    pub(crate) fn note_replay(&mut self, from: Offset) {
        self.replayed_from = Some(self.replayed_from.map_or(from, |lowest| lowest.min(from)));
    }

    /// Whether the producer state depends on batches that were read below `end`.
    pub(crate) fn was_replayed_below(&self, end: Offset) -> bool {
        self.replayed_from.is_some_and(|from| from < end)
    }
}
