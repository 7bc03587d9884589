//! Bounds of a node's logs: their number, open files, recovery, quarantine, scrubbing and repair.

/// Files that are closed at once when the descriptors are used up, if some need a sync.
pub(crate) const CLOSE_BATCH_FILES_MAX: usize = 128;

/// Threads that sync the files of such a batch.
pub(crate) const CLOSE_THREADS: usize = 8;

/// How long a new connection waits for files to be closed.
pub(crate) const DESCRIPTOR_WAIT_MS: u64 = 1_000;
