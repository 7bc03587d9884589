//! Cluster generations. A forced recovery gives the cluster a new id, so that every handshake
//! rejects former members, whatever their release.
//!
//! ```text
//! 0..8   kept from the first generation
//! 8      incremented by each recovery, wrapping
//! 9..16  random, so that two recoveries of one cluster differ
//! ```

use super::ClusterId;

const COUNTER: usize = 8;

impl ClusterId {
    /// The id of the generation after this one.
    #[doc(hidden)]
    pub fn next_generation(self, mut random: [u8; 16]) -> Self {
        random[..COUNTER].copy_from_slice(&self.0[..COUNTER]);
        random[COUNTER] = self.0[COUNTER].wrapping_add(1);
        Self(random)
    }

    /// Whether this cluster was recovered from `earlier`, in one or more steps.
    #[doc(hidden)]
    pub fn supersedes(self, earlier: Self) -> bool {
        self.0[..COUNTER] == earlier.0[..COUNTER]
            && self.0[COUNTER].wrapping_sub(earlier.0[COUNTER]).cast_signed() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_generations_of_the_same_cluster_supersede() {
        for first in [ClusterId([0; 16]), ClusterId([127; 16]), ClusterId([255; 16])] {
            let second = first.next_generation([1; 16]);
            let (third, rival) = (second.next_generation([2; 16]), first.next_generation([3; 16]));
            assert!(second.supersedes(first) && third.supersedes(first));
            assert!(!first.supersedes(second) && !first.supersedes(first));
            assert!(second != rival && !second.supersedes(rival));
            assert!(!second.supersedes(ClusterId([9; 16])));
        }
    }
}
