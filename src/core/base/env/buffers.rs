//! Large buffers that are used again. Fresh memory costs several times what the copy into it does: the kernel
//! clears each page when it is first touched (docs/decisions/011).
//!
//! Invariant: what is kept never exceeds its bound.

use super::sync::Mutex;
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// Smaller ones cost little, and would make the list long.
const BUFFER_BYTES_LEAST: usize = 16 * 1024;

/// Buffers that nobody looks at any more, to be filled again.
#[derive(Debug)]
pub struct Buffers {
    kept: Mutex<Vec<Vec<u8>>>,
    bytes_max: usize,
}

impl Buffers {
    /// None yet; it will keep so many bytes at most.
    #[must_use]
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { kept: Mutex::default(), bytes_max })
    }

    /// A buffer with room for `wanted` bytes and not much more, so that what is kept of them holds on to no
    /// more than twice its size. Its old contents are still in it.
    #[must_use]
    pub fn take(&self, wanted: usize) -> Option<Vec<u8>> {
        let mut kept = self.kept.lock();
        let fits = |buffer: &Vec<u8>| (wanted..=2 * wanted).contains(&buffer.capacity());
        let at = kept.iter().rposition(fits)?;
        Some(kept.swap_remove(at))
    }

    /// The contents of a buffer. It comes back when the last slice of them is dropped.
    #[must_use]
    pub fn lend(self: &Arc<Self>, buffer: Vec<u8>) -> Bytes {
        Bytes::from_owner(Lent { buffer, home: Arc::downgrade(self) })
    }

    /// Bytes of memory that are kept.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.kept.lock().iter().map(Vec::capacity).sum()
    }

    /// Lets go of all.
    pub fn clear(&self) {
        *self.kept.lock() = Vec::new();
    }

    /// Returns a buffer that was not lent.
    pub fn give_back(&self, buffer: Vec<u8>) {
        let mut kept = self.kept.lock();
        let bytes: usize = kept.iter().map(Vec::capacity).sum();
        let is_large = buffer.capacity() >= BUFFER_BYTES_LEAST;
        if is_large && bytes + buffer.capacity() <= self.bytes_max {
            kept.push(buffer);
        }
    }
}

/// A buffer that is looked at.
struct Lent {
    buffer: Vec<u8>,
    home: Weak<Buffers>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        // Whoever kept them may be gone.
        if let Some(home) = self.home.upgrade() {
            home.give_back(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_comes_back_with_the_last_slice_of_it_unless_there_are_enough() {
        const KIB: usize = 1024;
        let buffers = Buffers::new(150 * KIB);
        let lent = buffers.lend(vec![7; 100 * KIB]);
        let slice = lent.slice(10..20);
        drop(lent);
        assert_eq!((buffers.bytes(), &slice[..]), (0, &[7; 10][..]));
        drop(slice);
        assert_eq!(buffers.bytes(), 100 * KIB);
        drop((buffers.lend(vec![7; 60 * KIB]), buffers.lend(vec![7; 10])));
        assert_eq!(buffers.bytes(), 100 * KIB, "more than the bound, and one not worth it");
        assert!(buffers.take(40 * KIB).is_none() && buffers.take(101 * KIB).is_none());
        assert_eq!(buffers.take(50 * KIB).map(|buffer| buffer.len()), Some(100 * KIB));
        assert_eq!(buffers.bytes(), 0);
    }
}
