//! One partition's bytes: segments, indexes, recovery, retention.
//!
//! Floor 1. Synchronous: callers hold their own lock around a [`Log`], and do without it what is
//! slow: [`ReadPlan::execute`] and [`FlushJob::run`].
//!
//! Invariants:
//! - What `flushed_offset` covers survives a power cut: bytes, file names, epochs. Bytes from the
//!   recovery point on may be durable only in the node's write-ahead log.
//! - Segment files hold whole record batches as they were sent, until compaction packs them anew.
//!   Stamped are base offset, leader epoch, the largest timestamp if the header had another than
//!   the records, and, where the topic asks for it, the append time.
//! - Indexes and snapshots are hints: whatever they hold, a read gives the right batches or an
//!   error. Batches are the truth, guarded by their checksums.
//! - Corruption costs only the batches that it touches, and their offsets are not assigned again.
//! - A failed sync, or a violated assertion, is final for the log.
//!
//! Must never: serve bytes whose checksum is wrong, wait for another node, or touch a file other
//! than through `env::disk`.

mod ages;
mod ahead;
mod append;
pub mod checkpoint;
mod checkpoints;
mod column;
pub mod compact;
mod config;
mod core;
mod corruption;
mod dir;
mod discards;
pub mod dump;
mod durable;
mod editor;
mod epoch_reader;
mod epoch_starts;
mod epochs;
mod error;
mod failure;
mod files;
pub mod flush;
mod flush_batch;
mod flush_delay;
mod flusher;
mod flushing;
mod gap_index;
mod group;
mod hints;
mod index;
mod index_check;
mod job_memory;
mod layout;
mod ledger;
mod lifecycle;
pub mod limits;
mod listing;
mod lookup;
mod moves;
mod offline;
mod old_logs;
mod open;
mod page_window;
mod pipelining;
mod placeholder;
mod preallocation;
mod producers;
mod quarantine;
mod read;
mod read_only;
mod rebuild;
mod records;
mod recover;
mod recover_epochs;
mod recover_txns;
mod recovery_scan;
mod removed;
mod repair;
mod restore;
mod resume;
mod retain;
mod scan;
mod scrub;
mod segment;
mod segment_files;
mod segments;
mod shared;
mod slots;
mod space;
mod stage;
mod streams;
#[cfg(test)]
mod switch_tests;
mod tail;
mod tier;
mod truncate;
mod txn_index;
mod txn_rebuild;
mod unreadable;
mod unsynced;
mod validate;
mod wal;
mod walk;

pub use self::core::Log;
pub use ahead::{AheadPlan, Piece};
pub use config::{
    AbortedTransaction, ActiveProducer, Appended, LogConfig, Origin, TimestampedOffset,
};
pub use discards::Discards;
pub use error::{AppendError, Error, RecordError};
pub use files::{read_small, replace_small};
pub use flush::{FlushJob, LoggedFlush};
pub use flush_batch::batch_flushes;
pub use hints::{OpenHints, RecoveryReport, Redundancy};
pub use job_memory::{JobMemory, MemoryTaken, Queueing};
pub use ledger::{CorruptRange, CorruptionKind};
pub use lifecycle::CheckpointJob;
pub use offline::OfflineLogs;
pub use old_logs::{is_old_log, prepare_old_logs};
pub use placeholder::is_filler;
pub use producers::{KeyError, Keys};
pub use quarantine::{Quarantined, Reason, list_quarantine, list_segments, list_strays};
pub use read::BatchLimit;
pub use read::{Cursors, Outgoing, Part, ReadPlan, RecordStream, yield_for};
pub use removed::remove_dir;
pub use repair::RepairJob;
pub use restore::RestoredBatches;
pub use segments::Removed;
pub use shared::{Integrity, Shared, SharedBounds};
pub use tier::Position;
pub use validate::Incoming;
pub use wal::DIR as WAL_DIR;
pub use wal::WalBounds;
pub use wal::WalStats;

#[cfg(test)]
mod tests;
