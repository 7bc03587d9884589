//! Stores the log of a partition's replica on the local disk.
//!
//! The crate is synchronous. A caller holds its own lock around a [`Log`], and releases it for
//! the slow steps, such as [`ReadPlan::execute`] and [`FlushJob::run`].
//!
//! # A batch's way to the disk
//!
//! ```text
//! Log::append_as_leader               Log::append_as_follower
//!   validates, detects a retry,         verifies checksums and offsets
//!   stamps offset and epoch                       │
//!             └─────────────────┬─────────────────┘
//!                               ▼
//!         write stage (memory), or else the segment file     the log end offset moves
//!                               │
//!                       Log::start_flush                     under the lock
//!                               │
//!                         FlushJob::run                      without the lock
//!             ┌───── small ─────┴───── large ─────┐
//!             ▼                                   ▼
//!   write-ahead log: one sync for       segment: written and synced
//!   many logs, the segment later                  │
//!             └─────────────────┬─────────────────┘
//!                               ▼
//!                       Log::finish_flush                    the flushed offset moves
//! ```
//!
//! # Map
//!
//! Start with `local`. A folder uses only those above it, beside `config`, `error`, `limits` and
//! [`checkpoint`], which has Kafka's small text files.
//!
//! | Folder | Job |
//! |---|---|
//! | `batch` | Validates, decodes and scans record batches |
//! | `file` | File names, index layouts and the cache of open files |
//! | `state` | What a log keeps in memory: leader epochs, producers and the tail cache |
//! | `durability` | The evidence of what was flushed |
//! | `directory` | What the logs of a data directory share, such as the write-ahead log |
//! | `segments` | A log's segments and their indexes |
//! | [`flush`] | Group commit, and the threads that sync |
//! | `local` | [`Log`] itself: append, read, truncation and retention |
//! | [`compact`] | Compaction |
//! | `recovery` | Opens a log after a stop or a crash |
//! | `integrity` | Finds and repairs corruption |
//! | [`dump`] | Decodes any stored file for an operator |
//!
//! # Invariants
//!
//! - What `flushed_offset` covers survives a power cut: bytes, file names, epochs. Bytes from the
//!   recovery point on may be durable only in the node's write-ahead log.
//! - Segment files hold whole record batches as they were sent, until compaction rewrites them.
//!   The leader stamps only the base offset, the leader epoch, the largest timestamp if the
//!   header's was wrong, and the append time if the topic asks for it.
//! - Indexes and snapshots are hints: whatever they hold, a read gives the right batches or an
//!   error. Batches are the truth, guarded by their checksums.
//! - Corruption costs only the batches that it touches, and their offsets are not assigned again.
//! - A failed sync, or a violated assertion, is final for the log.
//!
//! The crate must never serve bytes whose checksum is wrong, wait for another node, or touch a
//! file other than through `env::disk`.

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
