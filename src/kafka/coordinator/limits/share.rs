//! Limits of share groups: their members and their stored delivery state.

/// Characters of a member id, as in Kafka.
pub(crate) const MEMBER_ID_CHARS_MAX: usize = 36;

/// Bytes that one member's subscription and names may take.
pub(crate) const MEMBER_BYTES_MAX: usize = 256 * 1024;

/// Bytes that all members of a group may take. It keeps a new assignment within one batch.
pub(crate) const GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long joins are deferred for an offset change that never reports its end.
pub(crate) const HOLD_MS_MAX: i64 = 10_000;

/// Interval at which a member is sent its assignment again, and its topics are checked for stored state.
pub(crate) const ASSIGNMENT_REPEAT_MS: i64 = 30_000;

/// Ranges in the state of one share-partition: two for each unfinished record.
pub(crate) const RANGES_MAX: usize = 3_200_000;

/// Ranges that a record lists one by one. A record with more has them packed.
pub(crate) const PLAIN_RANGES_MAX: usize = 32_768;

/// Bytes of the packed ranges of one share-partition, which a snapshot has in one record.
pub(crate) const PACKED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Ranges that are packed together, and rewritten if one of them changes.
pub(crate) const BLOCK_RANGES_MAX: usize = 128;

/// Finished ranges that a summary of a share-partition lists exactly.
pub(crate) const SUMMARY_RANGES_MAX: usize = 1_024;

/// Partitions that a member serves beyond its own. Every fetch looks at all of them.
pub(crate) const SHARED_PARTITIONS_MAX: usize = 64;

/// The longest heartbeat interval of a member that may be asked to help with a backlog.
pub(crate) const HELPER_HEARTBEAT_MS: i32 = 1_000;

/// How long a leader's report of a backlog holds. It is repeated every second.
pub(crate) const BACKLOG_REPORT_MS: u64 = 2_000;

/// Share-partitions in one such report.
pub(crate) const BACKLOGS_PER_REPORT_MAX: usize = 2_000;

/// A state with at most this many ranges is always written as a snapshot.
pub(crate) const SNAPSHOT_RANGES_SMALL: usize = 16;

/// Updates between two snapshots of a small share-partition, and of a large one.
pub(crate) const UPDATES_PER_SNAPSHOT: [usize; 2] = [64, 4_096];

/// Memory for the delivery state of one shard.
pub(crate) const SHARD_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Bytes after which a call, a response or a batch of records takes no further operation.
pub(crate) const STEP_BYTES: usize = 2 * 1024 * 1024;

/// Operations of one node that wait for one shard.
pub(crate) const QUEUED_OPERATIONS_MAX: usize = 65_536;

/// How long an operation is retried, which covers a coordinator's failover.
pub(crate) const OPERATION_MS_MAX: u64 = 5_000;

/// How long a leader waits to learn of a state topic that another node has just created.
pub(crate) const TOPIC_WAIT_MS: u64 = 1_000;

/// Delay before an operation is retried.
pub(crate) const RETRY_MS: u64 = 25;

/// Interval at which a call to a shard checks that its node still leads the shard.
pub(crate) const LEADER_CHECK_MS: u64 = 100;

/// How long a listing waits for another node.
pub(crate) const SURVEY_MS_MAX: u64 = 2_000;

/// Bytes of the share-partitions that one node lists for another.
pub(crate) const LISTED_BYTES_MAX: usize = 6 * 1024 * 1024;

const _: () = assert!(GROUP_BYTES_MAX * 2 <= super::GROUP_COMMIT_BYTES_MAX);
const _: () = assert!(LISTED_BYTES_MAX < purlin_rpc::limits::RPC_FRAME_BYTES_MAX);
