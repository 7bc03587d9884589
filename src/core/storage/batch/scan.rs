//! Steps through the batch headers of a segment file, front to back.
//!
//! The scanner verifies no checksum. Callers that must survive corruption use `Walker` instead.

use crate::limits::{self, SCAN_BUFFER_BYTES};
use purlin_base::env::disk::DiskFile;
use purlin_base::protocol::records::BatchHeader;
use std::io;

/// What lies at the scanner's position.
#[derive(Debug)]
pub(crate) enum Step {
    /// The end that the scanner was given.
    End,
    /// A header whose batch fits before the end. The checksum is not verified.
    Batch {
        /// Its header.
        header: BatchHeader,
    },
    /// Bytes that are not a batch. The scanner does not advance.
    Invalid {
        /// The position of the invalid bytes.
        position: u64,
    },
}

/// Reads ahead in large pieces and steps from header to header.
pub(crate) struct Scanner<'a> {
    file: &'a dyn DiskFile,
    /// Where the next batch begins.
    next: u64,
    /// The position in the file at which the scan ends.
    end: u64,
    buffer: Vec<u8>,
    /// The position in the file of the buffer's first byte.
    buffer_at: u64,
}

impl<'a> Scanner<'a> {
    /// Scans from position `from`, which must be the start of a batch, to `end`.
    pub(crate) fn new(file: &'a dyn DiskFile, from: u64, end: u64) -> Self {
        Self { file, next: from, end, buffer: Vec::new(), buffer_at: from }
    }

    /// Steps over one batch.
    pub(crate) fn step(&mut self) -> io::Result<Step> {
        let position = self.next;
        if position >= self.end {
            return Ok(Step::End);
        }
        let left = self.end - position;
        let head = BatchHeader::SIZE.min(usize::try_from(left).unwrap_or(usize::MAX));
        match BatchHeader::parse(self.bytes(position, head)?) {
            Ok(header) if header.total_bytes() as u64 <= left => {
                self.next = position + header.total_bytes() as u64;
                Ok(Step::Batch { header })
            }
            _ => Ok(Step::Invalid { position }),
        }
    }

    pub(crate) fn free_buffer(&mut self) {
        self.buffer = Vec::new();
    }

    /// `count` bytes at `position`, or fewer where the file ends.
    pub(crate) fn bytes(&mut self, position: u64, count: usize) -> io::Result<&[u8]> {
        let buffered = self.buffer_at + self.buffer.len() as u64;
        if position < self.buffer_at || position + count as u64 > buffered {
            let read_bytes = count.max(limits::SCAN_BUFFER_BYTES);
            let read_bytes =
                read_bytes.min(usize::try_from(self.end - position).unwrap_or(usize::MAX));
            if read_bytes > self.buffer.capacity() {
                // The buffer is replaced rather than grown. Unlike `resize`, a new vector neither
                // copies the old bytes nor zeroes the new ones one by one.
                self.buffer = vec![0; read_bytes];
            }
            self.buffer.resize(read_bytes, 0);
            let read = self.file.read_at(&mut self.buffer, position)?;
            self.buffer.truncate(read);
            self.buffer_at = position;
        }
        // The subtraction cannot underflow, because the buffer was refilled if it began after
        // `position`.
        let from = usize::try_from(position - self.buffer_at).unwrap_or(usize::MAX);
        let available = self.buffer.get(from..).unwrap_or_default();
        Ok(&available[..count.min(available.len())])
    }
}

/// Whether a file has nothing but zeros between two positions.
pub(crate) fn is_zero_filled(file: &dyn DiskFile, from: u64, end: u64) -> io::Result<bool> {
    let mut buffer = vec![0; SCAN_BUFFER_BYTES];
    let mut at = from;
    while at < end {
        let read_bytes = buffer.len().min(usize::try_from(end - at).unwrap_or(usize::MAX));
        let read = file.read_at(&mut buffer[..read_bytes], at)?;
        if buffer[..read].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
        if read < read_bytes {
            break;
        }
        at += read as u64;
    }
    Ok(true)
}
