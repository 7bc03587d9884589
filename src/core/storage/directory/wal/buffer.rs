//! The buffer for the next write to the write-ahead log. It keeps its bytes at an aligned address,
//! which a direct write (one that bypasses the page cache) requires.

use crate::limits::wal::DIRECT_ALIGNMENT_BYTES;

#[derive(Debug, Default)]
pub(super) struct Buffer {
    memory: Vec<u8>,
    /// The bytes at the start of `memory` that only align the rest.
    skipped: usize,
}

/// How many bytes of `memory` come before an aligned address.
pub(crate) fn misalignment(memory: &[u8]) -> usize {
    memory.as_ptr().addr().wrapping_neg() % DIRECT_ALIGNMENT_BYTES
}

impl Buffer {
    pub(super) fn len(&self) -> usize {
        self.memory.len() - self.skipped
    }

    /// The underlying vector. The caller may only append to it.
    pub(super) fn end(&mut self) -> &mut Vec<u8> {
        &mut self.memory
    }

    pub(super) fn pad_to_multiple_of(&mut self, block: usize) {
        self.memory.resize(self.skipped + self.len().next_multiple_of(block), 0);
    }

    /// Removes the first `count` bytes.
    pub(super) fn consume(&mut self, count: usize) {
        self.memory.drain(self.skipped..self.skipped + count);
    }

    /// Returns the bytes at an aligned address. It moves them only if the memory has grown since
    /// the last call.
    pub(super) fn aligned(&mut self) -> &[u8] {
        self.memory.reserve(DIRECT_ALIGNMENT_BYTES);
        let wanted = misalignment(&self.memory);
        let length = self.len();
        if wanted != self.skipped {
            self.memory.resize(wanted.max(self.skipped) + length, 0);
            self.memory.copy_within(self.skipped..self.skipped + length, wanted);
            self.memory.truncate(wanted + length);
            self.skipped = wanted;
        }
        &self.memory[self.skipped..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_stay_whole_and_aligned_while_the_buffer_grows() {
        let mut buffer = Buffer::default();
        let mut expected = Vec::new();
        for round in 0..20 {
            let more = Vec::from_iter((0..=250).cycle().take(1 << round));
            buffer.end().extend(&more);
            expected.extend(more);
            assert_eq!(misalignment(buffer.aligned()), 0);
            assert!(buffer.aligned() == expected, "round {round}");
            buffer.consume(round);
            expected.drain(..round);
        }
    }
}
