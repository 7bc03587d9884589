//! Bounds of transactions.

/// The most bytes of a transactional id.
pub const ID_BYTES_MAX: usize = 1024;

/// The most partitions in one transaction. Each state record lists all of them.
pub(crate) const PARTITIONS_MAX: usize = 10_000;

/// A shard, the coordinator of one partition of the transaction log, rejects new transactional ids
/// once its estimated memory reaches this size (about 200,000 idle ids). Existing ids may add
/// partitions to their transactions until the shard uses twice as much.
pub(crate) const SHARD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Milliseconds that a marker waits for replication before it is written again.
pub(crate) const MARKER_COMMIT_MS: u64 = 5_000;

/// Deadline of a transaction call to another node, in milliseconds.
pub(crate) const PEER_CALL_MS: u64 = 8_000;

/// The most calls of one kind in flight to one node. The kinds are writing markers, and verifying
/// that a partition is part of a transaction. The calls share a connection with heartbeats, and
/// must leave room for those within the connection's limit on calls in flight.
pub(crate) const PEER_CALLS_MAX: usize = 96;

const _: () = assert!(2 * PEER_CALLS_MAX + 32 <= purlin_rpc::limits::RPC_CALLS_PER_CONNECTION_MAX);
const _: () = assert!(MARKER_COMMIT_MS < PEER_CALL_MS);
