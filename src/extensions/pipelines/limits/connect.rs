//! Limits of pipelines (`purlin connect`). An *instance* is one process that runs a pipeline, and
//! the *runner* is its main loop.

/// The largest size of a pipeline file.
pub(crate) const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The most characters in the name of a pipeline or an instance.
pub(crate) const NAME_CHARS_MAX: usize = 100;

/// The largest `max_record_bytes`.
pub(crate) const RECORD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The target size of one batch from a source, and of one batch to a topic.
pub(crate) const BATCH_BYTES: usize = 256 * 1024;

/// The most records in one batch from a source.
pub(crate) const BATCH_RECORDS_MAX: usize = 4_096;

/// The most unacknowledged bytes of a producer, besides one record of the largest size.
pub(crate) const PRODUCER_BYTES: usize = 2 * 1024 * 1024;

/// The bytes that one fetch requests from one broker.
pub(crate) const FETCH_BYTES: usize = 2 * 1024 * 1024;

/// The target size in memory of the records in one write to a sink.
pub(crate) const WRITE_BYTES: usize = 4 * 1024 * 1024;

/// The most topics that one pipeline writes to.
pub(crate) const TOPICS_MAX: usize = 10_000;

/// The longest `commit_interval` that a pipeline may set, unless its sink has a limit of its own.
pub(crate) const COMMIT_INTERVAL_MS_MAX: u64 = 10_000;

/// After this time, the coordinator aborts the transaction of a dead instance.
pub(crate) const TRANSACTION_MS: u64 = 60_000;

/// How long the client retries by itself, before the runner reports an outage.
pub(crate) const CLIENT_RETRY_MS: u64 = 20_000;

/// The first wait after an outage. It doubles with each further one.
pub(crate) const BACKOFF_MS_MIN: u64 = 100;

/// The longest wait after an outage.
pub(crate) const BACKOFF_MS_MAX: u64 = 10_000;

/// How long the last commit may take at shutdown.
pub(crate) const SHUTDOWN_MS: u64 = 20_000;

/// The time limit of an operation whose failure is harmless, such as storing the status.
pub(crate) const BEST_EFFORT_MS: u64 = 5_000;

/// How often an instance stores its status.
pub(crate) const STATUS_MS: u64 = 2_000;

/// An instance whose last status is older than this counts as lost.
pub(crate) const STATUS_STALE_MS: i64 = 20_000;

/// The most characters in a stored error, or in a dead letter's cause.
pub(crate) const CAUSE_CHARS_MAX: usize = 1_000;

/// The number of consecutive bad records at which the log and `describe` warn.
pub(crate) const BAD_RUN_WARNING_LENGTH: u64 = 10;

/// How long the consumer group must be stable before a run with `--exit-at-end` uses the other
/// members' offsets to decide that all input has been read.
pub(crate) const GROUP_SETTLE_MS: u64 = 3_000;

/// The most files that one source follows, rotated ones included.
pub(crate) const FILES_MAX: usize = 10_000;

/// The shortest time between two scans for files.
pub(crate) const POLL_MS: u64 = 50;

/// A file is recognised by two checksums, each over this many bytes. One covers the file's start,
/// and the other the bytes just before the read position.
pub(crate) const FINGERPRINT_BYTES: usize = 1024;

/// How long a jq filter may run on one record.
pub(crate) const JQ_MS_MAX: u64 = 5_000;

const _: () = assert!(2 * RECORD_BYTES_MAX <= purlin_client_core::limits::CLIENT_RECORD_BYTES_MAX);
const _: () = assert!(COMMIT_INTERVAL_MS_MAX + CLIENT_RETRY_MS < TRANSACTION_MS);
const _: () = assert!(STATUS_MS + 2 * BEST_EFFORT_MS < STATUS_STALE_MS as u64);
