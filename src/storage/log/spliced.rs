//! Verifies batches that a socket will get straight from the page cache (docs/decisions/045).
//!
//! Invariant: only intact, contiguous batches that a consumer gets as they are stored pass. A read
//! that meets anything else is repeated by copying, which decides what that means.

use super::epochs::epoch_of;
use crate::env::disk::DiskFile;
use crate::env::splice::Pages;
use crate::protocol::records::BatchHeader;
use crate::types::{LeaderEpoch, Offset};
use bytes::Bytes;
use std::ops::Range;

/// Copying less costs no more than setting up a pipe.
pub(super) const SPLICED_BYTES_MIN: usize = 128 * 1024;

/// Read at a time, so that the bytes are still in the CPU's cache for their checksum.
const STEP_BYTES: usize = 128 * 1024;

/// The verified batches of a read.
#[derive(Debug)]
pub enum Loaded {
    Copied(Bytes),
    /// At least one batch, each with records. The reader continues at `next`.
    Spliced {
        pages: Pages,
        next: Offset,
    },
}

impl Loaded {
    /// The bytes, unless they are spliced.
    #[must_use]
    pub fn copied(self) -> Option<Bytes> {
        match self {
            Self::Copied(bytes) => Some(bytes),
            Self::Spliced { .. } => None,
        }
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Self::Copied(bytes) => bytes.len(),
            Self::Spliced { pages, .. } => pages.remaining(),
        }
    }
}

/// Goes over a range of a file, and uses only as much of its buffer as a step or a batch needs.
pub(super) struct Verifier<'a> {
    file: &'a dyn DiskFile,
    start: u64,
    /// As long as the range.
    buffer: &'a mut [u8],
    verified: usize,
    /// Where the buffer has the bytes that follow the verified ones.
    held: Range<usize>,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(file: &'a dyn DiskFile, start: u64, buffer: &'a mut [u8]) -> Self {
        Self { file, start, buffer, verified: 0, held: 0..0 }
    }

    /// The size of the whole batches within `offsets`, and the offset after them.
    pub(super) fn run(
        mut self,
        offsets: Range<Offset>,
        epochs: &[(LeaderEpoch, Offset)],
    ) -> Option<(usize, Offset)> {
        let mut next = offsets.start;
        while self.left() >= BatchHeader::SIZE {
            let header = BatchHeader::parse(self.peek(BatchHeader::SIZE)?).ok()?;
            let size = header.total_bytes();
            if size > self.left() || header.last_offset() >= offsets.end {
                break;
            }
            let is_ordinary = header.base_offset == next
                && header.record_count > 0
                && epoch_of(epochs, &header).is_none_or(|epoch| epoch == header.leader_epoch);
            if !is_ordinary {
                return None;
            }
            BatchHeader::parse_checked(self.peek(size)?).ok()?;
            self.verified += size;
            self.held.start += size;
            next = header.next_offset();
        }
        (self.verified > 0).then_some((self.verified, next))
    }

    fn left(&self) -> usize {
        self.buffer.len() - self.verified
    }

    /// The next `count` bytes.
    fn peek(&mut self, count: usize) -> Option<&[u8]> {
        let kept = self.held.len();
        if kept < count {
            self.buffer.copy_within(self.held.clone(), 0);
            let end = (count + BatchHeader::SIZE).max(STEP_BYTES).min(self.left());
            let position = self.start + (self.verified + kept) as u64;
            self.held = 0..kept + self.file.read_at(&mut self.buffer[kept..end], position).ok()?;
        }
        self.buffer[self.held.clone()].get(..count)
    }
}
