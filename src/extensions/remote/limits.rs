//! Bounds of tiered storage.
//!
//! A *block* is the unit in which a partition's log is uploaded. A *head* is an object that points
//! to a partition's list of uploaded blocks, and *index pages* hold parts of that list. A *slice*
//! is a part of a block that is downloaded on its own.

const MIB: u64 = 1024 * 1024;

/// Largest head that is read.
pub(crate) const HEAD_BYTES_MAX: u64 = 4 * MIB;

/// Smallest cache of index pages.
pub(crate) const INDEX_CACHE_BYTES_MIN: u64 = 2 * MIB;

/// How long an unread slice stays cached, and a partition's readers are remembered.
pub(crate) const SLICE_IDLE_MS: u64 = 600_000;

/// The most bytes that are downloaded ahead for all slow readers together.
pub(crate) const SHARED_READ_AHEAD_BYTES_MAX: u64 = 24 * MIB;

/// The most reader positions that are remembered for one partition.
pub(crate) const READ_POSITIONS_MAX: usize = 16;

/// How long a request may take, plus the time to transfer its body.
pub(crate) const REQUEST_MS: u64 = 10_000;

/// The largest object that is read to rebuild a lost list of blocks. It allows for a full object
/// plus one batch of the largest size.
pub(crate) const OBJECT_BYTES_MAX: u64 = 1024 * MIB;
