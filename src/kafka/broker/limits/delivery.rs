//! Bounds of share sessions, record locks and dead letters.
//!
//! A *share-partition* is one share group's delivery state for one partition, and the *store* is
//! where that state is persisted. A *dead letter* is written to another topic for a record that the
//! group gives up on.

/// The most records of one share-partition that are locked, are about to be locked, or have a
/// change that is being stored.
pub(crate) const ACTIVE_RECORDS_MAX: i64 = 16_000;

/// The most records whose keys and delivery times one scan of the log extracts.
pub(crate) const SCAN_RECORDS_MAX: usize = 32_768;

/// A leader reads ahead of the fetches to find records that have a delivery delay. This is the most
/// records without a delay that it reads ahead between two fetches.
pub(crate) const AHEAD_RECORDS_MAX: usize = 2_000;

/// Deliverable records that are more than this many offsets apart are read from the log separately.
pub(crate) const READ_GAP_RECORDS_MAX: i64 = 500;

/// The most share-partitions that one node leads.
pub const SHARE_PARTITIONS_MAX: usize = 20_000;

/// The most partitions in one share session, or in one request.
pub(crate) const SESSION_PARTITIONS_MAX: usize = 10_000;

/// The most characters of a member id, as in Kafka.
pub(crate) const MEMBER_ID_CHARS_MAX: usize = 36;

/// The most bytes of one read of the log.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;

/// Bytes of the first read, before the size of records is known.
pub(crate) const FIRST_READ_BYTES: usize = 64 << 10;

/// The most reads of one partition before the other partitions and members get their turn.
pub(crate) const READS_PER_TURN_MAX: usize = 32;

/// How often an idle share-partition asks the store whether it was reset or deleted.
pub(crate) const CHECK_MS: u64 = 5_000;

/// How often the metrics of share-partitions are brought up to date.
pub(crate) const REFRESH_MS: u64 = 1_000;

/// How often a node loads the share-partitions that it leads but that no client has asked for, so
/// that their dead letters are still written.
pub(crate) const DISCOVERY_MS: u64 = 5_000;

/// Pause after a failed call to the store, or a read that found nothing.
pub(crate) const RETRY_MS: u64 = 100;

/// Longest wait of a request for the store.
pub(crate) const STORE_WAIT_MS: u64 = 12_000;

/// The most bytes of one dead letter, whatever its topic allows.
pub(crate) const DEAD_LETTER_BYTES_MAX: usize = 8 << 20;

/// The most RPCs with dead letters that a node has in flight to other nodes.
pub(crate) const PEER_CALLS_MAX: usize = 16;

/// Longest wait for dead letters to be replicated.
pub(crate) const DEAD_LETTER_COMMIT_MS: u64 = 4_000;

/// Deadline of a call to the leader of a dead-letter partition.
pub(crate) const DEAD_LETTER_CALL_MS: u64 = 10_000;

const _: () = assert!(2 * DEAD_LETTER_COMMIT_MS < DEAD_LETTER_CALL_MS);
const _: () = assert!(DEAD_LETTER_BYTES_MAX < purlin_rpc::limits::RPC_FRAME_BYTES_MAX);
