//! Bounds of what nodes compare: replicas, defaults and clocks.

/// Milliseconds that reading a clock may take. Half of it is the error of the reading.
pub(crate) const CLOCK_CALL_MS: u64 = 2_000;

/// Bytes that a replica reads for one call of an audit.
pub(crate) const STEP_BYTES: u64 = 1024 * 1024;

/// Deadline of one call of an audit, in milliseconds.
pub(crate) const CALL_MS: u64 = 15_000;

/// Longest pause between two steps, in milliseconds.
pub(crate) const PAUSE_MS_MAX: u64 = 20_000;

/// Milliseconds without a call after which a replica forgets an audit, and compacts again.
pub(crate) const SESSION_MS: i64 = 60_000;

/// Audits that one node takes part in at a time.
pub(crate) const SESSIONS_MAX: usize = 64;

/// About the memory of one key. An audit gets half of what the others have left.
pub(crate) const KEY_BYTES: usize = 40;

/// Keys that an audit may hold even if others have used up the memory.
pub(crate) const KEYS_MIN: usize = 8 * 1024;

/// Audits that one node runs for `cluster verify` at a time.
pub(crate) const REQUESTS_MAX: usize = 8;

/// Milliseconds that a request of `cluster verify` waits for the result before it reports progress.
pub(crate) const POLL_MS: u64 = 500;

const _: () = assert!(2 * CALL_MS + PAUSE_MS_MAX < SESSION_MS as u64);
const _: () = assert!(5 * CLOCK_CALL_MS <= purlin_metadata::limits::CLOCK_DIFFERENCE_MS_MAX as u64);
