//! Bounds of backup and restore.

/// Full segments that one restore request may amount to. A larger one is refused, and sent in parts.
pub(crate) const SEGMENTS_PER_REQUEST: usize = 16;
