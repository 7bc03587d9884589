//! The limits and delays of recovery elections. When a partition has no in-sync replica left, its
//! replicas report their logs, and the controller elects the most complete one.

/// How long an election waits for the remaining replicas once it has a safe choice. A choice is
/// safe, for example, if two eligible leader replicas (KIP-966) have reported, and neither has
/// records that the chosen log lacks.
pub(crate) const WAIT_FOR_ALL_MS: u64 = 2_000;

/// How long an election waits for a second report, which could show that the best log so far is
/// incomplete. A missing eligible leader replica can make the wait longer.
pub(crate) const WAIT_FOR_SECOND_MS: u64 = 20_000;

/// How long an election waits for a second report while the missing replica's process is up and
/// still opening its logs.
pub(crate) const WAIT_FOR_STARTING_MS: u64 = 300_000;

/// Interval at which nodes repeat their reports and the controller probes missing nodes.
pub const REPEAT_MS: u64 = 500;

/// How long a successful probe counts as evidence that a node is starting.
pub(crate) const STARTING_VALID_MS: u64 = 5_000;

/// Partitions in one report call or one election command.
pub const BATCH_PARTITIONS_MAX: usize = 5_000;

const _: () = assert!(WAIT_FOR_ALL_MS < WAIT_FOR_SECOND_MS);
const _: () = assert!(WAIT_FOR_SECOND_MS < WAIT_FOR_STARTING_MS);
const _: () = assert!(REPEAT_MS < WAIT_FOR_ALL_MS && REPEAT_MS < STARTING_VALID_MS);

/// How long a forced recovery (`purlin node recover`) waits for another node's response.
pub const FORCED_CALL_MS_MAX: u64 = 3_000;

/// How long, by default, a starting voter waits for nodes that do not respond, before it stands for
/// election. Such a node may know of a change of the metadata quorum's voters that the starting
/// voter has missed. The time is longer than a server takes to boot.
pub(crate) const WAIT_FOR_ABSENT_NODE_MS: u64 = 300_000;
