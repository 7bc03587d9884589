//! Cluster generations. A forced recovery, which restarts a cluster that has lost its majority,
//! begins a new generation. It gives the cluster a new id, so that every handshake rejects former
//! members, whatever their release.
//!
//! ```text
//! 0..8   kept from the first generation
//! 8      incremented by each recovery, wrapping
//! 9..16  random, so that two recoveries of one cluster differ
//! ```
//!
//! A cluster that was started from a copy of another's data can be *separated*, to become
//! independent. Its new id does not count as a later generation of any other, but shows which
//! cluster was the original.
//!
//! ```text
//! 0..8   random
//! 8..16  those bytes, XOR the last 8 of the original's id
//! ```

use super::ClusterId;

/// The byte of the id that counts the recoveries.
const COUNTER_INDEX: usize = 8;

impl ClusterId {
    /// The id of the generation after this one.
    #[doc(hidden)]
    pub fn next_generation(self, mut random: [u8; 16]) -> Self {
        random[..COUNTER_INDEX].copy_from_slice(&self.0[..COUNTER_INDEX]);
        random[COUNTER_INDEX] = self.0[COUNTER_INDEX].wrapping_add(1);
        Self(random)
    }

    /// Whether this cluster was recovered from `earlier`, in one or more steps.
    #[doc(hidden)]
    pub fn supersedes(self, earlier: Self) -> bool {
        self.0[..COUNTER_INDEX] == earlier.0[..COUNTER_INDEX]
            && self.0[COUNTER_INDEX].wrapping_sub(earlier.0[COUNTER_INDEX]).cast_signed() > 0
    }

    /// The id of a copy of this cluster that becomes a cluster of its own.
    #[doc(hidden)]
    pub fn separated(self, random: [u8; 16]) -> Self {
        let head = Self(random).halves().0;
        let tail = head ^ self.halves().1;
        Self(((u128::from(head) << 64) | u128::from(tail)).to_be_bytes())
    }

    /// Whether this cluster is a separated copy of `original`.
    #[doc(hidden)]
    pub fn is_separated_from(self, original: Self) -> bool {
        self.origin() == original.halves().1
    }

    /// Whether both clusters are separated copies of the same original.
    #[doc(hidden)]
    pub fn has_same_original(self, other: Self) -> bool {
        self.origin() == other.origin()
    }

    /// For a separated copy, the last 8 bytes of the original's id.
    fn origin(self) -> u64 {
        let (head, tail) = self.halves();
        head ^ tail
    }

    fn halves(self) -> (u64, u64) {
        let whole = u128::from_be_bytes(self.0);
        ((whole >> 64) as u64, whole as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_generations_of_the_same_cluster_supersede() {
        for first in [ClusterId([0; 16]), ClusterId([127; 16]), ClusterId([255; 16])] {
            let second = first.next_generation([1; 16]);
            let third = second.next_generation([2; 16]);
            let sibling = first.next_generation([3; 16]);
            assert!(second.supersedes(first) && third.supersedes(first));
            assert!(!first.supersedes(second) && !first.supersedes(first));
            assert!(second != sibling && !second.supersedes(sibling));
            assert!(!second.supersedes(ClusterId([9; 16])));
        }
    }

    #[test]
    fn a_separated_copy_knows_its_original_and_supersedes_nothing() {
        let original = ClusterId(*b"production-12345");
        let staging = original.separated([1; 16]);
        let sibling = original.separated([2; 16]);
        assert!(staging.is_separated_from(original) && staging.has_same_original(sibling));
        assert!(!original.is_separated_from(staging) && !original.has_same_original(staging));
        assert!(!staging.is_separated_from(sibling));
        for copy in [staging, staging.next_generation([3; 16])] {
            assert!(!copy.supersedes(original) && !copy.supersedes(sibling));
            assert!(!original.supersedes(copy));
        }
    }
}
