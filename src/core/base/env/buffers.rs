//! A pool of large buffers. Filling newly allocated memory takes several times as long as filling a
//! reused buffer, because the kernel clears each page when it is first touched
//! (docs/decisions/011).
//!
//! Invariant: the pooled bytes never exceed the pool's bound.

use super::sync::Mutex;
use bytes::Bytes;
use std::sync::{Arc, Weak};

/// Smaller buffers are not pooled, because they are cheap and would make the list long.
const BUFFER_BYTES_MIN: usize = 16 * 1024;

/// Buffers that are no longer referenced, and can be filled again.
#[derive(Debug)]
pub struct Buffers {
    pooled: Mutex<Vec<Vec<u8>>>,
    bytes_max: usize,
}

impl Buffers {
    /// Creates an empty pool that keeps at most `bytes_max` bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { pooled: Mutex::default(), bytes_max })
    }

    /// Takes a buffer with capacity for `bytes_min` bytes and at most twice that, so that its
    /// contents pin little extra memory. Its old contents are still in it.
    #[must_use]
    pub fn take(&self, bytes_min: usize) -> Option<Vec<u8>> {
        let mut pooled = self.pooled.lock();
        let fits = |buffer: &Vec<u8>| (bytes_min..=2 * bytes_min).contains(&buffer.capacity());
        let at = pooled.iter().rposition(fits)?;
        Some(pooled.swap_remove(at))
    }

    /// Turns a buffer into shared `Bytes`. The buffer returns to the pool when the last slice of
    /// them is dropped.
    #[must_use]
    pub fn lend(self: &Arc<Self>, buffer: Vec<u8>) -> Bytes {
        Bytes::from_owner(SharedBuffer { buffer, pool: Arc::downgrade(self) })
    }

    /// The total capacity of the pooled buffers.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.pooled.lock().iter().map(Vec::capacity).sum()
    }

    /// Frees all pooled buffers.
    pub fn clear(&self) {
        *self.pooled.lock() = Vec::new();
    }

    /// Puts a buffer into the pool, or frees it if it is small or the pool is full.
    pub fn give_back(&self, buffer: Vec<u8>) {
        let mut pooled = self.pooled.lock();
        let bytes: usize = pooled.iter().map(Vec::capacity).sum();
        let is_large = buffer.capacity() >= BUFFER_BYTES_MIN;
        if is_large && bytes + buffer.capacity() <= self.bytes_max {
            pooled.push(buffer);
        }
    }
}

/// A buffer whose contents are still referenced.
struct SharedBuffer {
    buffer: Vec<u8>,
    pool: Weak<Buffers>,
}

impl AsRef<[u8]> for SharedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for SharedBuffer {
    fn drop(&mut self) {
        // The pool may have been dropped meanwhile.
        if let Some(pool) = self.pool.upgrade() {
            pool.give_back(std::mem::take(&mut self.buffer));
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
