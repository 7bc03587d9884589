//! The limits that this crate uses.

use purlin_base::limits::REQUEST_BYTES_MAX;
pub mod backup;
pub mod metrics;
pub(crate) mod share;
pub mod txn;

/// Bytes of records after which a step leaves what can wait to the next.
pub const GROUP_STEP_BYTES: usize = 256 * 1024;

/// Groups of one shard. Joins that would make more are refused.
pub const GROUPS_PER_SHARD_MAX: usize = 50_000;

/// Bytes of the records that one request may make of offsets: they are written as one batch.
pub const GROUP_COMMIT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes that the committed offsets of one shard may take in memory, roughly.
pub const GROUP_OFFSETS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bytes of the records of one step, which are one batch.
pub const GROUP_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Milliseconds between two looks at a partition that cannot commit.
pub const GROUP_STALLED_LOOK_MS: u64 = 100;

/// Replicas of internal topics, as soon as there are so many nodes.
pub const INTERNAL_REPLICAS_MAX: usize = 3;

/// Members of one group, whatever `group.max.size` and `group.consumer.max.size` say, with those that
/// were only given an id so far.
pub const GROUP_MEMBERS_MAX: usize = 10_000;

/// Bytes that the members of one classic group bring along: names, and what they tell the leader.
pub const GROUP_MEMBERS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes that the leader of a classic group assigns to all members.
pub const GROUP_ASSIGNMENTS_BYTES_MAX: usize = 6 * 1024 * 1024;

/// Bytes that all members of a shard's groups bring along; for classic ones, also what they are
/// assigned.
pub const GROUP_SHARD_MEMBERS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Memory that the metadata of the members of a group may take whose partitions the broker assigns. It
/// may have to be written at once, with their assignments, when the group changes its protocol.
pub const CONSUMER_GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Memory that the metadata of one such member may take.
pub const CONSUMER_BYTES_MAX: usize = 1024 * 1024;

/// Letters of names times states of patterns after which a step ends: some milliseconds, even of
/// patterns that were made to be slow.
pub const GROUP_PATTERN_WORK_PER_STEP: usize = 200_000;

/// Bytes of what one request that names several groups is answered with, roughly; groups beyond are to be
/// asked for again.
pub const GROUP_RESPONSE_BYTES_MAX: usize = 32 * 1024 * 1024;

const _: () = assert!(GROUP_STEP_BYTES < GROUP_BATCH_BYTES_MAX);
const _: () = assert!(GROUP_COMMIT_BYTES_MAX + GROUP_STEP_BYTES < GROUP_BATCH_BYTES_MAX);
const _: () = assert!(GROUP_BATCH_BYTES_MAX < REQUEST_BYTES_MAX);
// A classic group becomes one record, which becomes one batch.
const _: () = assert!(GROUP_MEMBERS_BYTES_MAX + GROUP_ASSIGNMENTS_BYTES_MAX < 15 * 1024 * 1024);
const _: () =
    assert!(GROUP_MEMBERS_BYTES_MAX + GROUP_ASSIGNMENTS_BYTES_MAX < GROUP_SHARD_MEMBERS_BYTES_MAX);
