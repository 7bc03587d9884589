//! Limits of share groups: their members and their stored delivery state. That state is a list of
//! offset ranges for each share-partition. It is split into *shards*, the partitions of
//! `__share_group_state`. A node runs operations on another node's shard by sending that node a
//! request, a *call*.

/// The most characters of a member id, as in Kafka.
pub(crate) const MEMBER_ID_CHARS_MAX: usize = 36;

/// Bytes that one member's subscription and names may take.
pub(crate) const MEMBER_BYTES_MAX: usize = 256 * 1024;

/// Bytes that all members of a group may take. It keeps a new assignment within one batch.
pub(crate) const GROUP_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most ranges in the state of one share-partition: two for each unfinished record.
pub(crate) const RANGES_MAX: usize = 3_200_000;

/// The most extra partitions that a member is given besides the assignor's choice, so that it can
/// take on other members' work. The number is small, because every fetch examines all of them.
pub(crate) const SHARED_PARTITIONS_MAX: usize = 64;

/// The most memory for the delivery state of one shard.
pub(crate) const SHARD_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Operations are grouped into calls, responses and record batches. Once one of these has this many
/// bytes, no further operation is added to it.
pub(crate) const STEP_BYTES: usize = 2 * 1024 * 1024;

/// Delay before an operation is retried.
pub(crate) const RETRY_MS: u64 = 25;

/// How long to wait for another node's list of share-partitions, or of partitions' offsets.
pub(crate) const LISTING_WAIT_MS_MAX: u64 = 2_000;

/// Bytes of the share-partitions that one node lists for another.
pub(crate) const LISTED_BYTES_MAX: usize = 6 * 1024 * 1024;

const _: () = assert!(GROUP_BYTES_MAX * 2 <= super::GROUP_COMMIT_BYTES_MAX);
const _: () = assert!(LISTED_BYTES_MAX < purlin_rpc::limits::RPC_FRAME_BYTES_MAX);
