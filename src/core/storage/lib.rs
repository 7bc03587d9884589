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
//!                    Flushing::start_flush                   under the lock
//!                               │
//!                         FlushJob::run                      without the lock
//!             ┌───── small ─────┴───── large ─────┐
//!             ▼                                   ▼
//!   write-ahead log: one sync for       segment: written and synced
//!   many logs, the segment later                  │
//!             └─────────────────┬─────────────────┘
//!                               ▼
//!                    Flushing::finish_flush                  the flushed offset moves
//! ```
//!
//! # Map
//!
//! Start with `local`. A folder imports only from the folders above it in the table, and from
//! `config`, `error`, `limits` and [`checkpoint`], which has Kafka's small text files. A folder
//! further down may add methods to an imported type, and code in any folder may call those.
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
//! | [`dump`] | Decodes segments, indexes and checkpoints for an operator |
//!
//! # Invariants
//!
//! - What `flushed_offset` covers survives a power cut: bytes, file names, epochs. The *recovery
//!   point* is the offset below which a restart need not verify the log. Flushed bytes from that
//!   offset on may be durable in the node's write-ahead log, but not yet in their segment.
//! - Segment files hold whole record batches as they were sent, until compaction rewrites them.
//!   The leader stamps only the base offset, the leader epoch, the largest timestamp if the
//!   header's was wrong, and the append time if the topic asks for it.
//! - Indexes and producer snapshots are hints: whatever they hold, a read gives the right batches
//!   or an error. Only the batches are authoritative, and their checksums protect them.
//! - Corruption of flushed batches loses only the batches that it touches, and their offsets are
//!   not assigned again.
//! - A failed sync, or a violated assertion, fails the log: it takes no more writes.
//!
//! The crate must never serve bytes whose checksum is wrong, wait for another node, or touch a
//! file other than through `env::disk`.

mod batch;
pub mod checkpoint;
pub mod compact;
mod config;
mod directory;
pub mod dump;
mod durability;
mod error;
mod file;
pub mod flush;
mod integrity;
pub mod limits;
mod local;
mod recovery;
mod segments;
mod state;
#[cfg(test)]
mod switch_tests;

pub use self::local::log::Log;
pub use batch::placeholder::is_filler;
pub use batch::validate::IncomingBatch;
pub use config::{
    AbortedTransaction, ActiveProducer, LogAppendInfo, LogConfig, Origin, TimestampedOffset,
};
pub use directory::job_memory::{JobMemory, MemoryExhausted, Queueing};
pub use directory::quarantine::{
    QuarantinedFile, Reason, list_quarantine, list_segments, list_strays,
};
pub use directory::removed::remove_dir;
pub use directory::shared::{IntegrityStats, SharedBounds, SharedResources};
pub use directory::wal::DIR as WAL_DIR;
pub use directory::wal::WalBounds;
pub use directory::wal::WalStats;
pub use durability::discards::Discards;
pub use error::{AppendError, Error, RecordError};
pub use file::access::{read_small, replace_small};
pub use flush::batching::batch_flushes;
pub use flush::{FlushJob, LoggedFlush};
pub use integrity::offline::OfflineLogs;
pub use integrity::repair::RepairJob;
pub use integrity::repairer::Repairer;
pub use local::checkpointer::{CheckpointJob, Checkpointer};
pub use local::durability::Durability;
pub use local::flushing::Flushing;
pub use local::read::BatchLimit;
pub use local::read::{Cursors, OutgoingRecords, Part, ReadPlan, RecordStream, yield_for_bytes};
pub use local::read_ahead::{ReadAheadPiece, ReadAheadPlan};
pub use local::restore::RestoredBatches;
pub use recovery::hints::{OpenHints, RecoveryReport, Redundancy};
pub use recovery::old_logs::{is_old_log, prepare_old_logs};
pub use segments::ledger::{CorruptRange, CorruptionKind};
pub use segments::list::RemovedSegment;
pub use segments::tier::SegmentPosition;
pub use state::producers::{KeyError, Keys};

#[cfg(test)]
mod tests;
