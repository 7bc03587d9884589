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

/// Shorter node timeouts count as this one, so that nodes that fail together are seen together.
pub(crate) const NODE_TIMEOUT_MS_MIN: u64 = 1_000;

/// The time that a node has been down is committed this often per timeout, and at most once per
/// [`NODE_TIMEOUT_MS_MIN`]. A change of controller loses no more than that.
pub(crate) const DOWN_CHECKPOINTS: u64 = 10;

/// Milliseconds between two steps of replacing nodes and shedding replicas.
pub(crate) const HEAL_STEP_MS: u64 = 250;

/// Milliseconds for which those steps reuse the replicas' sizes, and wait after a refused move.
pub(crate) const SIZES_AGE_MS_MAX: u64 = 5_000;

/// Partitions that a status names for each obstacle.
pub(crate) const BLOCKED_EXAMPLES_MAX: usize = 5;

/// A node reports its disk again once the usage has changed by one part in this many.
pub(crate) const DISK_REPORT_PARTS: u64 = 200;

/// A disk sheds until it is this many percentage points below its threshold, and optional moves
/// fill a disk no further than that. The gap keeps replicas from moving back and forth.
pub(crate) const DISK_MARGIN_PERCENT: u64 = 5;

/// The usage in percent up to which a disk takes a dead node's replicas, if no other has space.
pub(crate) const DISK_REBUILD_PERCENT_MAX: u64 = 95;

/// Disks whose sizes differ by at most this many percent get equal shares.
pub(crate) const DISK_SIZE_TOLERANCE_PERCENT: u64 = 10;

/// Milliseconds between two rounds of shedding, in which the node deletes the moved replicas.
pub(crate) const SHED_PAUSE_MS: u64 = 10_000;

/// Milliseconds that no node of a rack may have started before replicas move there to spread them.
/// Longer than [`SETTLE_MS`], so that the rebalance after a join goes first.
pub(crate) const RACK_SETTLE_MS: u64 = 15_000;

/// Milliseconds after which a node gets such replicas, even if another of its rack keeps restarting.
pub(crate) const RACK_SETTLE_MS_MAX: u64 = 60_000;

const _: () = assert!(SETTLE_MS < RACK_SETTLE_MS && RACK_SETTLE_MS <= RACK_SETTLE_MS_MAX);
