//! Limits of the schema registry's server.

/// A subject's name, with its context.
pub(crate) const SUBJECT_BYTES_MAX: usize = 1024;

/// All stored schemas, versions and settings. The leader keeps them in memory.
pub const STORE_BYTES_MAX: usize = 512 * 1024 * 1024;

/// What an entry is charged besides its text.
pub(crate) const ENTRY_BYTES_AROUND: usize = 256;

/// The texts that one schema refers to, directly or not.
pub(crate) const REFERENCED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Versions that one batch deletes, and entries that one call imports.
pub const ENTRIES_PER_STEP_MAX: usize = 1_000;

/// `segment.bytes` of the topic.
pub(crate) const SEGMENT_BYTES: i32 = 32 * 1024 * 1024;
