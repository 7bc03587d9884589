//! The limits that this crate uses.

use purlin_base::limits::REQUEST_BYTES_MAX;
pub mod backup;
pub mod metrics;
pub mod registry;
pub(crate) mod share;
pub mod txn;

/// Timers that one step of a shard handles; the next step goes on.
pub const GROUP_TIMERS_PER_STEP_MAX: usize = 256;

/// Bytes of records after which a step leaves what can wait to the next.
pub const GROUP_STEP_BYTES: usize = 256 * 1024;

/// Groups of one shard. Joins that would make more are refused.
pub const GROUPS_PER_SHARD_MAX: usize = 50_000;

/// Bytes of the records that one request may make of offsets: they are written as one batch.
pub const GROUP_COMMIT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes that the committed offsets of one shard may take in memory, roughly.
pub const GROUP_OFFSETS_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Bytes that clients left with their offsets, in one answer to OffsetFetch for one group.
pub const GROUP_FETCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Offsets that one step looks at when it searches for those that nobody needs any more.
pub const GROUP_SWEEP_OFFSETS_PER_STEP: usize = 1_000;

/// Milliseconds between two such steps.
pub const GROUP_SWEEP_PAUSE_MS: i64 = 5;

/// Bytes of the records of one step, which are one batch.
pub const GROUP_BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Bytes of a shard's log that are read at once when it is loaded.
pub const GROUP_LOAD_BYTES: usize = 4 * 1024 * 1024;

/// Milliseconds that a request waits for its shard to be loaded, before the client is told to try
/// again: some old clients take that answer badly, and most shards are there in no time.
pub const GROUP_LOAD_WAIT_MS: u64 = 2_000;

/// Milliseconds that an answer waits for the records that it rests on (Kafka's
/// `offsets.commit.timeout.ms`).
pub const GROUP_COMMIT_MS_MAX: u64 = 5_000;

/// Milliseconds before a shard that failed is loaded again.
pub const GROUP_RELOAD_MS: i64 = 500;

/// Milliseconds between two looks at a partition that cannot commit.
pub const GROUP_STALLED_LOOK_MS: u64 = 100;

/// Milliseconds between two looks at which partitions of the offsets topic this node leads.
pub const GROUP_OVERSIGHT_MS: u64 = 500;

/// Partitions of the offsets topic in any other cluster (Kafka's default).
pub const GROUP_SHARDS_DEFAULT: i32 = 50;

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

/// Bytes of a classic group for which static members that come back wait a millisecond, if others came
/// back just before: each record has the whole group.
pub const GROUP_RETURN_BYTES_PER_MS: usize = 16 * 1024;

/// How long a new member's JoinGroup may wait, in milliseconds. The client may be gone without a
/// trace, and has no id yet to send heartbeats with; if it is there it asks again.
pub const GROUP_NEW_MEMBER_JOIN_MS_MAX: i64 = 300_000;

/// Memory that the metadata of the members of a group may take whose partitions the broker assigns. It
/// may have to be written at once, with their assignments, when the group changes its protocol.
pub const CONSUMER_GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Memory that the metadata of one such member may take.
pub const CONSUMER_BYTES_MAX: usize = 1024 * 1024;

/// Patterns of topics that a consumer group may have.
pub const GROUP_PATTERNS_MAX: usize = 32;

/// Bytes of the text of a pattern.
pub const GROUP_PATTERN_BYTES_MAX: usize = 8 * 1024;

/// Bytes that a pattern may take once it is compiled; bounds the work for one letter of a name.
/// A class with RE2's largest count, such as `[a-zA-Z0-9._-]{1,1000}`, takes about 140 KiB.
pub const GROUP_PATTERN_COMPILED_BYTES_MAX: usize = 256 * 1024;

/// Bytes of the names that the patterns of a group stand for; names beyond are left out.
pub const GROUP_PATTERN_NAMES_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Letters of names times states of patterns after which a step ends: some milliseconds, even of
/// patterns that were made to be slow.
pub const GROUP_PATTERN_WORK_PER_STEP: usize = 200_000;

/// Milliseconds between two such steps: nobody else in the shard is served during one.
pub const GROUP_PATTERN_PAUSE_MS: i64 = 10;

/// Bytes of what one request that names several groups is answered with, roughly; groups beyond are to be
/// asked for again.
pub const GROUP_ANSWER_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Milliseconds that changes of topics are gathered for before patterns are looked up again.
pub const GROUP_PATTERN_DELAY_MS: i64 = 500;

const _: () = assert!(GROUP_STEP_BYTES < GROUP_BATCH_BYTES_MAX);
const _: () = assert!(GROUP_COMMIT_BYTES_MAX + GROUP_STEP_BYTES < GROUP_BATCH_BYTES_MAX);
const _: () = assert!(GROUP_BATCH_BYTES_MAX < REQUEST_BYTES_MAX);
// A classic group becomes one record, which becomes one batch.
const _: () = assert!(GROUP_MEMBERS_BYTES_MAX + GROUP_ASSIGNMENTS_BYTES_MAX < 15 * 1024 * 1024);
const _: () =
    assert!(GROUP_MEMBERS_BYTES_MAX + GROUP_ASSIGNMENTS_BYTES_MAX < GROUP_SHARD_MEMBERS_BYTES_MAX);
