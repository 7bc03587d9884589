//! The timing of the controller's reaction to broken links. A link is broken if one node cannot
//! reach another, and the controller then moves partition leaders away from it.

/// Milliseconds for which the set of broken links must stay the same before leaders move.
pub(crate) const SETTLE_MS: u64 = 500;
