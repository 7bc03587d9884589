//! Bounds of what nodes compare: replicas, defaults and clocks.

/// Milliseconds between two checks whether a node's published defaults are current.
pub(crate) const DEFAULTS_CHECK_MS: u64 = 1_000;

/// Milliseconds between two attempts to read the clocks that are due.
pub(crate) const CLOCK_CHECK_MS: u64 = 1_000;

/// Age in milliseconds at which another node's clock is read again.
pub(crate) const CLOCK_REFRESH_MS: i64 = 5_000;

/// Age in milliseconds at which the reading of an unreachable node's clock is dropped.
pub(crate) const CLOCK_READING_MS_MAX: i64 = 3_600_000;

/// Milliseconds that reading a clock may take. Half of it is the error of the reading.
pub(crate) const CLOCK_CALL_MS: u64 = 2_000;

/// Milliseconds without any reading after which health reports that, or, if all other nodes are
/// fenced, the node trusts its own clock.
pub(crate) const CLOCK_ALONE_MS: i64 = 30_000;

/// Bytes that a replica reads for one call of an audit.
pub(crate) const STEP_BYTES: u64 = 1024 * 1024;

/// What a record of a compacted log counts beyond its size, for the cost of hashing it alone.
pub(crate) const RECORD_COST_BYTES: u64 = 1024;

/// What the background audit counts for the calls that open and close a partition.
pub(crate) const PARTITION_COST_BYTES: u64 = 256 * 1024;

/// Deadline of one call of an audit, in milliseconds.
pub(crate) const CALL_MS: u64 = 15_000;

/// Longest pause between two steps, in milliseconds.
pub(crate) const PAUSE_MS_MAX: u64 = 20_000;

/// Milliseconds without a call after which a replica forgets an audit, and compacts again.
pub(crate) const SESSION_MS: i64 = 60_000;

/// Milliseconds that the cleaner waits for an audit, which runs at full speed meanwhile.
pub(crate) const COMPACTION_PAUSE_MS_MAX: i64 = 3_600_000;

/// The same once `max.compaction.lag.ms` has passed.
pub(crate) const OVERDUE_PAUSE_MS_MAX: i64 = 60_000;

/// Milliseconds after its last attempt for which a waiting cleaner goes before the next audit.
pub(crate) const CLEANER_CLAIM_MS: i64 = 5_000;

/// Audits that one node takes part in at a time.
pub(crate) const SESSIONS_MAX: usize = 64;

/// Milliseconds that an audit waits for a replica that compacts or lags.
pub(crate) const BUSY_MS_MAX: u64 = 60_000;

/// Milliseconds between two calls to such a replica.
pub(crate) const BUSY_RETRY_MS: u64 = 50;

/// About the memory of one key. An audit gets half of what the others have left.
pub(crate) const KEY_BYTES: usize = 40;

/// Keys that an audit may hold even if others have used up the memory.
pub(crate) const KEYS_MIN: usize = 8 * 1024;

/// How often the keys of a log are compared again because retention overtook the audit.
pub(crate) const OVERTAKEN_MAX: u32 = 3;

/// Milliseconds between two checks of the background audit's settings.
pub(crate) const SETTINGS_CHECK_MS: u64 = 1_000;

/// Milliseconds for which health names a replica that was outvoted.
pub(crate) const OUTVOTED_NOTICE_MS: i64 = 24 * 3_600_000;

/// Audits that one node runs for `cluster verify` at a time.
pub(crate) const REQUESTS_MAX: usize = 8;

/// Milliseconds that a request of `cluster verify` waits for the result before it reports progress.
pub(crate) const POLL_MS: u64 = 500;

/// Milliseconds without a request after which such an audit is abandoned.
pub(crate) const ABANDONED_MS: i64 = 10_000;

const _: () = assert!(2 * CALL_MS + PAUSE_MS_MAX < SESSION_MS as u64);
const _: () = assert!(5 * CLOCK_CALL_MS <= purlin_metadata::limits::CLOCK_DIFFERENCE_MS_MAX as u64);
