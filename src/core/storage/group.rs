//! The size of a group commit.

/// Something small for each log of a group commit.
pub(super) type Group<T> = smallvec::SmallVec<T, 8>;
