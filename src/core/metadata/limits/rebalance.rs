//! The limits and delays of rebalancing, in which the controller moves replicas to even out the
//! nodes.

/// Milliseconds that the set of usable nodes must stay the same before a rebalance is planned for
/// it. Nodes that join together then share one rebalance.
pub(crate) const SETTLE_MS: u64 = 5_000;

/// Milliseconds after which a rebalance is planned for a changed set of nodes, even if the set
/// keeps changing.
pub(crate) const SETTLE_MS_MAX: u64 = 15_000;

/// Milliseconds between two steps of the controller's rebalancing task.
pub(crate) const STEP_MS: u64 = 100;

/// Replicas that a rebalance copies to one node at a time.
pub(crate) const COPIES_PER_NODE_MAX: usize = 16;

/// The most replica moves that are in flight, and the most that one step starts.
pub(crate) const MOVES_MAX: usize = 1_000;

/// The most times that the planner repeats its sequence of phases. With racks, or with partitions
/// that are pinned (must not move), the moves of one phase can make further moves possible in
/// another.
pub(crate) const ROUNDS_MAX: usize = 8;

/// The most partitions that the rebalance status lists as examples of each reason that blocks a
/// move.
pub(crate) const BLOCKED_EXAMPLES_MAX: usize = 5;

/// Milliseconds that must pass after the last start of a node in a rack, before replicas move there
/// to spread partitions over the racks. It is longer than [`SETTLE_MS`], so that the rebalance
/// after a join goes first.
pub(crate) const RACK_SETTLE_MS: u64 = 15_000;

/// Milliseconds after which replicas move to a node to spread them over the racks, even if another
/// node of its rack keeps restarting.
pub(crate) const RACK_SETTLE_MS_MAX: u64 = 60_000;

const _: () = assert!(SETTLE_MS < RACK_SETTLE_MS && RACK_SETTLE_MS <= RACK_SETTLE_MS_MAX);
