//! The view of a log that scrubs, repairs and rebuilds of a transaction index use. A scrub scans a
//! segment for corruption, and a repair replaces a corrupt range.
//!
//! The [`Repairer`] starts and finishes each job under the log's lock. The slow part of the job
//! runs without the lock.

use super::corruption::CorruptRanges;
use crate::config::LogConfig;
use crate::directory::log_dir::LogDir;
use crate::directory::wal::WalMember;
use crate::local::log::Log;
use crate::local::rebuild::DerivedState;
use crate::segments::editor::Editor;
use crate::segments::ledger::CorruptionLedger;
use crate::segments::list::Segments;
use crate::state::checkpoints::Checkpoints;
use crate::state::epochs::Epochs;
use crate::state::producers::Producers;
use crate::state::replacement::PendingReplacement;
use crate::state::rewrite_counter::RewriteCounter;
use crate::state::tail::Tail;
use crate::state::txn_provenance::TxnProvenance;
use crate::state::unsynced::UnsyncedChanges;
use std::sync::Arc;

/// Finds and replaces corrupt batches, and then corrects the epochs and producer state that were
/// derived from them.
#[derive(Debug)]
pub struct Repairer<'a> {
    pub(super) dir: &'a mut LogDir,
    pub(super) config: &'a LogConfig,
    /// The log's state in the write-ahead log.
    wal_member: &'a Option<Arc<WalMember>>,
    pub(super) segments: &'a mut Segments,
    /// The log's known corrupt ranges.
    pub(super) corruption: &'a mut CorruptionLedger,
    /// Segments that compaction has replaced, and whose files may not be deleted yet.
    replacement: &'a mut PendingReplacement,
    pub(super) epochs: &'a mut Epochs,
    pub(super) producers: &'a mut Producers,
    /// What the producer state and the transaction indexes were derived from.
    pub(super) txn_provenance: &'a mut TxnProvenance,
    checkpoints: &'a mut Checkpoints,
    /// The log's changes that have yet to be synced to the disk.
    pub(super) unsynced: &'a mut UnsyncedChanges,
    /// The cache of the log's most recent batches.
    tail: &'a Tail,
    /// Counts the log's truncations, repairs and replaced segments.
    pub(super) rewrites: &'a mut RewriteCounter,
}

impl Log {
    /// Starts and finishes scrubs and repairs.
    pub fn repairer(&mut self) -> Repairer<'_> {
        let Self {
            dir,
            config,
            wal_member,
            segments,
            corruption,
            replacement,
            epochs,
            producers,
            txn_provenance,
            checkpoints,
            unsynced,
            tail,
            rewrites,
            ..
        } = self;
        Repairer {
            dir,
            config,
            wal_member,
            segments,
            corruption,
            replacement,
            epochs,
            producers,
            txn_provenance,
            checkpoints,
            unsynced,
            tail,
            rewrites,
        }
    }
}

impl Repairer<'_> {
    /// The view of the log that can change its segment files.
    pub(super) fn editor(&mut self) -> Editor<'_> {
        let Self {
            dir,
            segments,
            corruption,
            replacement,
            unsynced,
            tail,
            rewrites,
            wal_member,
            checkpoints,
            ..
        } = self;
        Editor {
            dir,
            segments,
            corruption,
            replacement,
            unsynced,
            tail,
            rewrites,
            wal_member,
            checkpoints,
        }
    }

    /// The view of the state that the log derives from its batches: producers and transaction
    /// indexes.
    pub(super) fn derived(&mut self) -> DerivedState<'_> {
        let Self { dir, segments, producers, txn_provenance, unsynced, tail, config, .. } = self;
        let is_compacted = config.compact;
        DerivedState { dir, segments, producers, txn_provenance, unsynced, tail, is_compacted }
    }

    pub(super) fn corrupt_ranges(&self) -> CorruptRanges<'_> {
        CorruptRanges { dir: self.dir, segments: self.segments, ledger: self.corruption }
    }
}
