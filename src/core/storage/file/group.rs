//! A list for the logs of one group commit, which needs no allocation while the group is small.

/// One value for each log of a group commit.
pub(crate) type Group<T> = smallvec::SmallVec<T, 8>;
