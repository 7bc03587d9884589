//! The limits of the coordinators. A shard is the state of one partition of an internal topic. A
//! step is one call of its state machine, such as for a request or for the due timers.

use purlin_base::limits::REQUEST_BYTES_MAX;
pub mod backup;
pub(crate) mod share;
pub mod txn;

/// The most changes that get a log line of their own, for each kind of change in a metadata update,
/// and for each batch of group records.
pub const LOGGED_CHANGES_MAX: usize = 50;

/// The bytes of records after which a step defers work that can wait.
pub const GROUP_STEP_BYTES: usize = 256 * 1024;

/// The most groups in one shard. Joins that would create more are refused.
pub const GROUPS_PER_SHARD_MAX: usize = 50_000;

/// The most bytes of offset records for one request. They are written as one batch.
pub const GROUP_COMMIT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes that the committed offsets of one shard may take in memory, roughly.
pub const GROUP_OFFSETS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The most bytes of the records of one step, which form one batch.
pub const GROUP_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The interval at which a partition that cannot commit is checked again.
pub const GROUP_STALLED_CHECK_MS: u64 = 100;

/// The replication factor of internal topics, once the cluster has that many nodes.
pub const INTERNAL_REPLICAS_MAX: usize = 3;

/// The most members of one group, including member ids that were handed out but have not joined
/// yet, even if `group.max.size` or `group.consumer.max.size` is higher.
pub const GROUP_MEMBERS_MAX: usize = 10_000;

/// The most bytes of one classic group's members: their names and protocol metadata.
pub const GROUP_MEMBERS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The most bytes of all assignments of a classic group.
pub const GROUP_ASSIGNMENTS_BYTES_MAX: usize = 6 * 1024 * 1024;

/// The most bytes of all members in a shard, including classic groups' assignments.
pub const GROUP_SHARD_MEMBERS_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The most memory for the member metadata of one consumer group. The limit is needed because all
/// of that metadata may have to be written at once, with the assignments, when the group changes
/// its protocol.
pub const CONSUMER_GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most memory for the metadata of one member of a consumer group.
pub const CONSUMER_BYTES_MAX: usize = 1024 * 1024;

/// The work after which a step stops matching subscription regexes against topic names, measured as
/// bytes of names times NFA states. That much work takes a few milliseconds, even for patterns that
/// were made to be slow.
pub const GROUP_PATTERN_WORK_PER_STEP: usize = 200_000;

/// The approximate limit on the response to a request that names several groups. The client must
/// request the remaining groups again.
pub const GROUP_RESPONSE_BYTES_MAX: usize = 32 * 1024 * 1024;

const _: () = assert!(GROUP_STEP_BYTES < GROUP_BATCH_BYTES_MAX);
const _: () = assert!(GROUP_COMMIT_BYTES_MAX + GROUP_STEP_BYTES < GROUP_BATCH_BYTES_MAX);
const _: () = assert!(GROUP_BATCH_BYTES_MAX < REQUEST_BYTES_MAX);
// A classic group becomes one record, which becomes one batch.
const _: () = assert!(GROUP_MEMBERS_BYTES_MAX + GROUP_ASSIGNMENTS_BYTES_MAX < 15 * 1024 * 1024);
const _: () =
    assert!(GROUP_MEMBERS_BYTES_MAX + GROUP_ASSIGNMENTS_BYTES_MAX < GROUP_SHARD_MEMBERS_BYTES_MAX);
