//! Bounds of tiered storage.

/// Blocks without records that one read skips.
pub(crate) const EMPTY_BLOCKS_MAX: usize = 8;
