//! Bounds of rebalancing.

/// Milliseconds that the set of usable nodes must stay the same before it is planned for. Nodes
/// that join together then share one rebalance.
pub(crate) const SETTLE_MS: u64 = 5_000;

/// Milliseconds after which a changed set of nodes is planned for, even if it keeps changing.
pub(crate) const SETTLE_MS_MAX: u64 = 15_000;

/// Milliseconds between two steps of the controller.
pub(crate) const STEP_MS: u64 = 100;

/// Replicas that a rebalance copies to one node at a time.
pub(crate) const COPIES_PER_NODE_MAX: usize = 16;

/// Moves in flight, and moves started by one step.
pub(crate) const MOVES_MAX: usize = 1_000;

/// Plans for one set of nodes. A cluster that changes faster than it is balanced ends the run here.
pub(crate) const PASSES_MAX: u32 = 8;

/// Two nodes hold even bytes if they differ by at most this share of the mean,
pub(crate) const BYTES_TOLERANCE_PERCENT: u64 = 10;

/// or by at most this many bytes.
pub(crate) const BYTES_TOLERANCE_MIN: u64 = 8_000_000;

/// Replicas whose sizes the planner compares for one move.
pub(crate) const CANDIDATES_MAX: usize = 32;

/// Replicas that one plan examines to even out bytes.
pub(crate) const BYTES_SEARCH_MAX: usize = 20_000_000;

/// Repetitions of the planner's phases. One phase can unblock another if racks or pins are in play.
pub(crate) const ROUNDS_MAX: usize = 8;

/// Milliseconds between two checks of directories whose replicas moved while the node was down.
pub(crate) const LEFTOVER_CHECK_MS: u64 = 2_000;

/// Milliseconds that a throttled follower waits before it checks the rate again.
pub(crate) const THROTTLE_CHECK_MS: i64 = 1_000;
