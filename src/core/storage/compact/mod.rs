//! Compaction keeps the last record of every key, at its original offset.
//!
//! [`compact`] does one round over one log: it notes the newest offset of each key in the part that
//! was not compacted yet, then rewrites the segments, from the first on, without the superseded
//! records. The log's lock is held only for short steps: planning the round, and putting finished
//! segments in the place of old ones (`replace`).
//!
//! Invariants:
//! - Only flushed records below the last stable offset are touched, and never the segment that is
//!   written to. Segments are replaced oldest first, so a tombstone is never removed before the
//!   records that it deletes.
//! - Offsets, leader epochs, and what the log knows of active producers stay as they were. A
//!   rewritten segment keeps its end offset, if need be by ending with a batch without records, so
//!   a gap between segments always means that something was lost.
//! - Corruption never spreads: the round ends with an error, and the segment stays as it is.
//! - At any moment, a crash leaves each record in an old segment or in a new one.
//!
//! A round never holds the lock while it reads or writes records. Its caller decides when it runs.

pub mod empty_batches;
mod filter;
mod keys;
mod output;
mod plan;
mod replace;
mod round;

pub(super) use replace::finish_interrupted_replacements;
pub use round::compact;

use super::local::log::Log;
use purlin_base::types::Offset;

/// A log that can be compacted. It takes the log's lock itself.
pub trait CompactTarget {
    /// Does one short step under the lock. `None` when the log was closed, deleted or abandoned.
    fn with_log<T>(&self, step: impl FnOnce(&mut Log) -> T) -> Option<T>;
}

/// What one round may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionLimits {
    /// Records at this offset and later are left alone: the last stable offset.
    pub stable: Offset,
    /// Bytes of memory for the newest offset of each key (`log.cleaner.dedupe.buffer.size`). When
    /// the keys do not fit, the rest of the log waits for the next round.
    pub keys_bytes_max: usize,
}

/// Whether tombstones and transaction markers may be removed once their delete horizon has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// They may be removed below this offset, the partition's compaction horizon. A replica whose
    /// log ends below the horizon may have missed a removed tombstone or marker, so it copies the
    /// partition afresh.
    Below(Offset),
    /// None may be removed. A replica that is out of sync and never received a removed tombstone or
    /// marker would keep a deleted or aborted record.
    Deferred,
}

/// How much of a log waits to be compacted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dirtiness {
    /// Bytes of segments that earlier rounds went through.
    pub clean_bytes: u64,
    /// Bytes of segments that the next round would go through for the first time.
    pub dirty_bytes: u64,
    /// Whether a record has waited for longer than `max.compaction.lag.ms`.
    pub is_overdue: bool,
}

impl Dirtiness {
    /// The fraction of the bytes that is dirty, which means not compacted yet, from 0 to 1.
    #[must_use]
    pub fn ratio(&self) -> f64 {
        match self.clean_bytes + self.dirty_bytes {
            0 => 0.0,
            all => self.dirty_bytes as f64 / all as f64,
        }
    }
}

/// What a round did.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionStats {
    /// The offset up to which the log is now compacted.
    pub upto: Offset,
    /// The number of distinct keys in the dirty range.
    pub keys: usize,
    /// Bytes of segments that were read, each counted once.
    pub bytes_before: u64,
    /// Bytes of the segments that took their place.
    pub bytes_after: u64,
    /// The number of records that were removed.
    pub records_removed: u64,
    /// The number of segments that the round read.
    pub segments_before: usize,
    /// The number of segments that took their place.
    pub segments_after: usize,
}
