//! Limits for comparing the nodes' clocks, and for audits. An audit compares the replicas of a
//! partition in steps, each of which is a call that makes a replica read part of its log.

/// Milliseconds that reading another node's clock may take. The limit matters because the result
/// may be wrong by half of the call's duration.
pub(crate) const CLOCK_CALL_MS: u64 = 2_000;

/// Bytes that a replica reads for one call of an audit.
pub(crate) const STEP_BYTES: u64 = 1024 * 1024;

/// Deadline of one call of an audit, in milliseconds.
pub(crate) const CALL_MS: u64 = 15_000;

/// Longest pause between two steps, in milliseconds.
pub(crate) const PAUSE_MS_MAX: u64 = 20_000;

/// Milliseconds without a call after which a replica forgets an audit, and resumes the compaction
/// that it paused for the audit.
pub(crate) const SESSION_MS: i64 = 60_000;

/// Audits that one node takes part in at a time.
pub(crate) const SESSIONS_MAX: usize = 64;

/// The approximate memory for each record key that an audit of a compacted log remembers. An audit
/// gets half of the memory that the other running audits have left.
pub(crate) const KEY_BYTES: usize = 40;

/// Record keys that an audit may remember even if other audits have used up the memory.
pub(crate) const KEYS_MIN: usize = 8 * 1024;

/// Audits that one node runs for `cluster verify` at a time.
pub(crate) const REQUESTS_MAX: usize = 8;

/// Milliseconds that a request of `cluster verify` waits for the result before it reports progress.
pub(crate) const POLL_MS: u64 = 500;

const _: () = assert!(2 * CALL_MS + PAUSE_MS_MAX < SESSION_MS as u64);
const _: () = assert!(5 * CLOCK_CALL_MS <= purlin_metadata::limits::CLOCK_DIFFERENCE_MS_MAX as u64);
