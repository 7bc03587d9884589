//! A data directory: what its logs share, and each log's handle on it.
//!
//! The write-ahead log, the write stage (batches queued in memory), the quarantine (copies of bytes
//! that were removed from logs) and the budgets for memory and disk space span all logs. These
//! modules use each other, because the write-ahead log syncs and replays the files of the logs that
//! write to it.

pub(crate) mod failure;
pub(crate) mod gap_index;
pub(crate) mod job_memory;
pub(crate) mod layout;
pub(crate) mod listing;
pub(crate) mod log_dir;
pub(crate) mod quarantine;
pub(crate) mod removed;
pub(crate) mod segment_files;
pub(crate) mod shared;
pub(crate) mod space;
pub(crate) mod stage;
pub(crate) mod wal;
pub(crate) mod walk;
