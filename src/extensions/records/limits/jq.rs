//! Limits of the jq filters that select records.

/// Bytes of a filter's source.
pub(crate) const CODE_BYTES_MAX: usize = 16 * 1024;

/// Milliseconds that a filter may run on one record.
pub(crate) const RECORD_MS_MAX: u64 = 2_000;

/// Memory of the process that runs it.
pub(crate) const MEMORY_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Bytes of the largest record that a filter sees. A larger one counts as failed.
pub(crate) const RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Records that are read before the filter judges them.
pub(crate) const CHUNK_RECORDS_MAX: usize = 4_096;

/// Bytes after which a chunk ends.
pub const CHUNK_BYTES: usize = 1024 * 1024;

/// Nesting beyond which text does not count as JSON, as in jq.
pub(crate) const JSON_DEPTH_MAX: usize = 256;

/// Digits after the point, or zeros before it, beyond which arithmetic rounds to a double.
pub(crate) const EXACT_SCALE_MAX: u64 = 20_000;

/// Characters of a filter's error that are reported.
pub(crate) const CAUSE_CHARS_MAX: usize = 200;

/// Bytes read of the last output of a jq process that has ended.
pub(crate) const STDERR_BYTES_MAX: u64 = 1_000;

/// Bytes of the largest record that a shortcut rejects. On a larger one, jq might exceed its limits.
pub(crate) const SHORTCUT_RECORD_BYTES_MAX: usize = 1024 * 1024;

/// Work of a shortcut, as scans of the whole record.
pub(crate) const SHORTCUT_SCANS_MAX: usize = 128;

/// Bytes that one of its steps counts for, besides those that it scans.
pub(crate) const SHORTCUT_STEP_BYTES: usize = 32;

/// Nesting of its expression. Each level takes up to four of the 128 that serde_json parses.
pub(crate) const SHORTCUT_NESTING_MAX: usize = 24;

/// Steps that it has on the stack.
pub(crate) const SHORTCUT_DEPTH_MAX: usize = 96;
