//! Limits of the schema registry's stored state.

/// The most bytes of all stored schemas, versions and settings. The node that leads the registry
/// keeps them all in memory.
pub const STORE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The most versions that one write deletes, and the most entries that one request imports or
/// exports.
pub const ENTRIES_PER_STEP_MAX: usize = 1_000;

/// `segment.bytes` of the topic in which the registry stores its state.
pub(crate) const SEGMENT_BYTES: i32 = 32 * 1024 * 1024;
