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

/// Repetitions of the planner's phases. One phase can unblock another if there are racks or pinned
/// partitions.
pub(crate) const ROUNDS_MAX: usize = 8;

/// Partitions that a status names for each reason that blocks a move.
pub(crate) const BLOCKED_EXAMPLES_MAX: usize = 5;

/// Milliseconds that no node of a rack may have started before replicas move there to spread them.
/// Longer than [`SETTLE_MS`], so that the rebalance after a join goes first.
pub(crate) const RACK_SETTLE_MS: u64 = 15_000;

/// Milliseconds after which a node gets such replicas, even if another of its rack keeps
/// restarting.
pub(crate) const RACK_SETTLE_MS_MAX: u64 = 60_000;

const _: () = assert!(SETTLE_MS < RACK_SETTLE_MS && RACK_SETTLE_MS <= RACK_SETTLE_MS_MAX);
