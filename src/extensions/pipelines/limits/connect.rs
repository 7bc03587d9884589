//! Limits of connectors.

/// Bytes of a pipeline file.
pub(crate) const FILE_BYTES_MAX: u64 = 64 * 1024;

/// Characters of a pipeline's or an instance's name.
pub(crate) const NAME_CHARS_MAX: usize = 100;

/// Key, value and headers of one record, unless `max_record_bytes` is set.
pub(crate) const RECORD_BYTES_DEFAULT: usize = 1024 * 1024;

/// The largest `max_record_bytes`.
pub(crate) const RECORD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Bytes of one batch from a source, and of one batch to a topic.
pub(crate) const BATCH_BYTES: usize = 256 * 1024;

/// Records of one batch from a source.
pub(crate) const BATCH_RECORDS_MAX: usize = 4_096;

/// Batches that a source reads ahead of the producer.
pub(crate) const READ_AHEAD_BATCHES: usize = 4;

/// Unacknowledged bytes of a producer, besides one record of the largest size.
pub(crate) const PRODUCER_BYTES: usize = 2 * 1024 * 1024;

/// Bytes of one fetch from one broker.
pub(crate) const FETCH_BYTES: usize = 2 * 1024 * 1024;

/// Memory of the records in one write to a sink.
pub(crate) const WRITE_BYTES: usize = 4 * 1024 * 1024;

/// Topics that one pipeline writes to.
pub(crate) const TOPICS_MAX: usize = 10_000;

/// How long records are collected for one commit, unless `commit_interval` is set.
pub(crate) const COMMIT_INTERVAL_MS_DEFAULT: u64 = 100;

/// The longest `commit_interval`, unless the sink has its own.
pub(crate) const COMMIT_INTERVAL_MS_MAX: u64 = 10_000;

/// After this time, the coordinator aborts the transaction of a dead instance.
pub(crate) const TRANSACTION_MS: u64 = 60_000;

/// How long the client retries by itself, before the runner reports an outage.
pub(crate) const CLIENT_RETRY_MS: u64 = 20_000;

/// How long a dead instance's transaction may keep the stored positions from being read.
pub(crate) const LOAD_MS_MAX: u64 = TRANSACTION_MS + 30_000;

/// An idle source commits this often, to find out whether it is fenced.
pub(crate) const FENCE_CHECK_MS: u64 = 3_000;

/// How long a source whose epoch is refused waits for a successor to store itself as the owner.
pub(crate) const SUCCESSOR_WAIT_MS: u64 = CLIENT_RETRY_MS;

/// The first wait after an outage. It doubles with each further one.
pub(crate) const BACKOFF_MS_MIN: u64 = 100;

/// The longest wait after an outage.
pub(crate) const BACKOFF_MS_MAX: u64 = 10_000;

/// How long the last commit may take at shutdown.
pub(crate) const SHUTDOWN_MS: u64 = 20_000;

/// How long a step may take whose failure is harmless, such as storing the status.
pub(crate) const BEST_EFFORT_MS: u64 = 5_000;

/// How often an instance stores its status.
pub(crate) const STATUS_MS: u64 = 2_000;

/// An instance without a newer status counts as lost.
pub(crate) const STATUS_STALE_MS: i64 = 20_000;

/// A starting instance removes older statuses of other instances.
pub(crate) const STATUS_KEPT_MS: i64 = 3_600_000;

/// Characters of a stored error, or of a dead letter's cause.
pub(crate) const CAUSE_CHARS_MAX: usize = 1_000;

/// Bad records in a row from which the log and `describe` warn.
pub(crate) const BAD_RUN_WARNED: u64 = 10;

/// Dead letters in a row of a keyed sink, unless `max_consecutive` is set.
pub(crate) const KEYED_BAD_RUN_DEFAULT: u64 = 100;

/// Instances of one pipeline on one host.
pub(crate) const INSTANCES_PER_HOST_MAX: usize = 1_000;

/// With `--exit-at-end`: how long a group must be stable before other members' offsets count.
pub(crate) const GROUP_SETTLE_MS: u64 = 3_000;

/// Files that one source follows, rotated ones included.
pub(crate) const FILES_MAX: usize = 10_000;

/// The shortest time between two scans for files.
pub(crate) const POLL_MS: u64 = 50;

/// How long a rotated or deleted file may stay unchanged before it counts as complete.
pub(crate) const ROTATE_WAIT_MS_DEFAULT: u64 = 10_000;

/// How long the position of a file that has disappeared is kept, in case it returns.
pub(crate) const FILE_REMEMBERED_MS: u64 = 600_000;

/// How long a record of several lines waits for more, unless `multiline_wait` is set.
pub(crate) const MULTILINE_WAIT_MS_DEFAULT: u64 = 1_000;

/// Bytes at the start of a line that a multi-line pattern sees.
pub(crate) const MULTILINE_MATCH_BYTES: usize = 1024;

/// Bytes of one unpacked archive.
pub(crate) const ARCHIVE_BYTES_MAX: u64 = 16 * 1024 * 1024 * 1024;

/// Time before an archive that could not be unpacked is tried again.
pub(crate) const ARCHIVE_RETRY_MS: u64 = 60_000;

/// A file is recognised by a checksum of this many bytes at its start, and before its position.
pub(crate) const FINGERPRINT_BYTES: usize = 1024;

/// How long a jq filter may run on one record.
pub(crate) const JQ_MS_MAX: u64 = 5_000;

/// Memory of the jq process, besides [`JQ_MEMORY_PER_RECORD_BYTE`].
pub(crate) const JQ_MEMORY_BYTES: u64 = 256 * 1024 * 1024;

/// More memory for each byte of `max_record_bytes`: parsed JSON is larger than its text.
pub(crate) const JQ_MEMORY_PER_RECORD_BYTE: u64 = 64;

/// Results of a jq filter for one record.
pub(crate) const JQ_RESULTS_MAX: usize = 100_000;

/// Bytes of those results, besides one record of the largest size.
pub(crate) const JQ_RESULT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Tables of one pipeline that are opened at once.
pub(crate) const FANOUT_REQUESTS_MAX: usize = 8;

/// Tables of one pipeline that commit at once. Each encodes its files meanwhile.
pub(crate) const FANOUT_COMMITS_MAX: usize = 4;

/// Bytes of records for all tables of a pipeline that force a commit.
pub(crate) const FANOUT_PENDING_BYTES_MAX: usize = 128 << 20;

const _: () = assert!(2 * RECORD_BYTES_MAX <= purlin_client_core::limits::CLIENT_RECORD_BYTES_MAX);
const _: () = assert!(COMMIT_INTERVAL_MS_MAX + CLIENT_RETRY_MS < TRANSACTION_MS);
const _: () = assert!(STATUS_MS + 2 * BEST_EFFORT_MS < STATUS_STALE_MS as u64);
