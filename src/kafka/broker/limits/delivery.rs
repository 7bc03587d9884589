//! Bounds of share sessions, record locks and dead letters.

/// Records of one share-partition that are locked, about to be, or being stored.
pub(crate) const ACTIVE_RECORDS_MAX: i64 = 16_000;

/// Unfinished records that one share-partition tracks. Its stored state has at most twice as many
/// ranges.
pub(crate) const TRACKED_RECORDS_MAX: i64 = 1_500_000;

/// The same without free memory.
pub(crate) const TRACKED_RECORDS_MIN: i64 = 16_000;

/// The memory that a waiting record is charged.
pub(crate) const WAITING_RECORD_BYTES: usize = 64;

/// Ready records that are active beyond those that a fetch asks for.
pub(crate) const READY_RECORDS_SPARE: i64 = 256;

/// Unstored ranges at which finishing deleted records pauses for the next write.
pub(crate) const UNSTORED_RANGES_MAX: usize = 8_000;

/// Records whose keys and times one read extracts.
pub(crate) const SCAN_RECORDS_MAX: usize = 32_768;

/// It needs space for this many, so that a large batch is not decoded for every record.
pub(crate) const SCAN_RECORDS_MIN: i64 = 2_000;

/// Jobs without a delay that a leader reads past, in search of delayed ones, before a fetch asks.
pub(crate) const AHEAD_RECORDS_MAX: usize = 2_000;

/// Waiting records that a share-partition checks against a compacted log, per refresh.
pub(crate) const VERIFIED_RECORDS_MAX: usize = 4_096;

/// Fetches in a row that may get only retries and the next records of busy keys.
pub(crate) const REPEAT_FETCHES_MAX: u8 = 8;

/// How long the next record of a key waits for its predecessor's dead letter.
pub(crate) const LETTER_KEY_WAIT_MS: i64 = 1_000;

/// A smaller batch is always sent whole.
pub(crate) const TRIMMED_BYTES_MIN: usize = 512;

/// Batches that one share-partition keeps unpacked, because it delivers them in parts.
pub(crate) const UNPACKED_BATCHES_MAX: usize = 64;

/// How long it keeps one. Compaction takes effect that much later.
pub(crate) const UNPACKED_MS_MAX: i64 = 5_000;

/// How long health reports deleted records, and malformed delivery times.
pub(crate) const INCIDENT_REPORT_MS: i64 = 3_600_000;

/// Deliverable records that are further apart are read separately.
pub(crate) const READ_GAP_RECORDS_MAX: i64 = 500;

/// Share-partitions that one node leads.
pub const SHARE_PARTITIONS_MAX: usize = 20_000;

/// The memory budget for each share-partition that stays loaded although nobody reads it.
pub(crate) const BUDGET_BYTES_PER_IDLE_QUEUE: u64 = 128 * 1024;

/// Partitions in one share session, or in one request.
pub(crate) const SESSION_PARTITIONS_MAX: usize = 10_000;

/// Ranges that one request acknowledges in one partition.
pub(crate) const ACK_RANGES_MAX: usize = 2 * ACTIVE_RECORDS_MAX as usize;

/// Characters of a member id, as in Kafka.
pub(crate) const MEMBER_ID_CHARS_MAX: usize = 36;

/// Bytes of one read of the log.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;

/// Bytes of the first read, before the size of records is known.
pub(crate) const FIRST_READ_BYTES: usize = 64 << 10;

/// Reads of one partition before the other partitions and members get their turn.
pub(crate) const READS_PER_TURN_MAX: usize = 32;

/// Batches that a node decompresses at once, for their keys or for dead letters.
pub(crate) const DECODERS_MAX: usize = 2;

/// How long a fetch waits for memory, if it asked for no longer wait itself.
pub(crate) const MEMORY_WAIT_MS: u64 = 1_000;

/// How often an idle share-partition asks the store whether it was reset or deleted.
pub(crate) const CHECK_MS: u64 = 5_000;

/// How often the figures of share-partitions are brought up to date.
pub(crate) const REFRESH_MS: u64 = 1_000;

/// Pause between two downloads that serve only the age of the oldest record.
pub(crate) const AGE_DOWNLOAD_MS: i64 = 300_000;

/// Pause after the bucket failed a search for a group's first offset.
pub(crate) const SEARCH_RETRY_MS: u64 = 2_000;

/// How often a leader looks for share-partitions that no client asks for.
pub(crate) const DISCOVERY_MS: u64 = 5_000;

/// Share-partitions that a leader loads at once without a client.
pub(crate) const DISCOVERY_LOADS_MAX: usize = 64;

/// Share-partitions for which there is no room are looked at only this rarely, since each load writes to the store.
pub(crate) const DISCOVERY_ROUNDS_PER_TURN: usize = 60;

/// Pause after a failed call to the store, or a read that found nothing.
pub(crate) const RETRY_MS: u64 = 100;

/// How long a watch that found jobs keeps its turn, so that its take is not always behind other members.
pub(crate) const WATCH_TURN_MS: u64 = 20;

/// How long health reports that the store was full.
pub(crate) const STORE_FULL_REPORT_MS: i64 = 60_000;

/// Longest wait of a request for the store.
pub(crate) const STORE_WAIT_MS: u64 = 12_000;

/// Dead letters in one call.
pub(crate) const DEAD_LETTERS_PER_CALL_MAX: usize = 2_000;

/// Bytes of dead letters in one call, unless a single one is larger.
pub(crate) const DEAD_LETTER_CALL_BYTES: usize = 1 << 20;

/// Bytes of one dead letter, whatever its topic allows.
pub(crate) const DEAD_LETTER_BYTES_MAX: usize = 8 << 20;

/// Calls with dead letters that a node has in flight to others.
pub(crate) const PEER_CALLS_MAX: usize = 16;

/// Bytes of a dead-letter partition that one call searches for earlier copies.
pub(crate) const DEAD_LETTER_SCAN_BYTES_MAX: usize = 16 << 20;

/// Locks that serialise the dead letters of one source on their leader.
pub(crate) const DEAD_LETTER_LOCKS: usize = 64;

/// Longest wait for dead letters to be replicated.
pub(crate) const DEAD_LETTER_COMMIT_MS: u64 = 4_000;

/// Deadline of a call to the leader of a dead-letter partition.
pub(crate) const DEAD_LETTER_CALL_MS: u64 = 10_000;

/// Longest pause between attempts to write dead letters.
pub(crate) const DEAD_LETTER_RETRY_MS_MAX: u64 = 2_000;

/// A failure that may pass by itself becomes a health finding after this long.
pub(crate) const DEAD_LETTER_GRACE_MS: i64 = 10_000;

/// How often a node finds out which dead letters may be deleted.
pub(crate) const HOLDS_MS: u64 = 5_000;

/// How long it waits for the store, or for the current metadata.
pub(crate) const HOLDS_CALL_MS: u64 = 4_000;

/// Deadline of a call for another node's figures.
pub(crate) const FIGURES_CALL_MS: u64 = 2_000;

const _: () = assert!(2 * DEAD_LETTER_COMMIT_MS < DEAD_LETTER_CALL_MS);
const _: () = assert!(DEAD_LETTER_BYTES_MAX < purlin_rpc::limits::RPC_FRAME_BYTES_MAX);
