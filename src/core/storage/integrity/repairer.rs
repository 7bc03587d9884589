//! The parts of a log that a scrub, a repair and the rebuild of a transaction index borrow.
//!
//! Each of the three is a job, which the [`Repairer`] starts and finishes under the log's lock.

use super::corruption::CorruptRanges;
use crate::config::LogConfig;
use crate::directory::log_dir::LogDir;
use crate::directory::wal::Member;
use crate::local::log::Log;
use crate::local::rebuild::Derived;
use crate::local::txn_index::TxnBasis;
use crate::segments::editor::{Editor, Replaced};
use crate::segments::ledger::Ledger;
use crate::segments::list::Segments;
use crate::state::checkpoints::Checkpoints;
use crate::state::epochs::Epochs;
use crate::state::moves::Moves;
use crate::state::producers::Producers;
use crate::state::tail::Tail;
use crate::state::unsynced::Unsynced;
use std::sync::Arc;

/// Finds and replaces corrupt batches, and then corrects the epochs and producer state that were
/// derived from them.
#[derive(Debug)]
pub struct Repairer<'a> {
    pub(super) dir: &'a mut LogDir,
    pub(super) config: &'a LogConfig,
    member: &'a Option<Arc<Member>>,
    pub(super) segments: &'a mut Segments,
    pub(super) corruption: &'a mut Ledger,
    replaced: &'a mut Option<Replaced>,
    pub(super) epochs: &'a mut Epochs,
    pub(super) producers: &'a mut Producers,
    pub(super) txn_basis: &'a mut TxnBasis,
    checkpoints: &'a mut Checkpoints,
    pub(super) unsynced: &'a mut Unsynced,
    tail: &'a Tail,
    pub(super) moves: &'a Moves,
}

impl Log {
    /// Starts and finishes scrubs and repairs.
    pub fn repairer(&mut self) -> Repairer<'_> {
        let Self {
            dir,
            config,
            member,
            segments,
            corruption,
            replaced,
            epochs,
            producers,
            txn_basis,
            checkpoints,
            unsynced,
            tail,
            moves,
            ..
        } = self;
        Repairer {
            dir,
            config,
            member,
            segments,
            corruption,
            replaced,
            epochs,
            producers,
            txn_basis,
            checkpoints,
            unsynced,
            tail,
            moves,
        }
    }
}

impl Repairer<'_> {
    pub(super) fn editor(&mut self) -> Editor<'_> {
        let Self {
            dir,
            segments,
            corruption,
            replaced,
            unsynced,
            tail,
            moves,
            member,
            checkpoints,
            ..
        } = self;
        Editor { dir, segments, corruption, replaced, unsynced, tail, moves, member, checkpoints }
    }

    pub(super) fn derived(&mut self) -> Derived<'_> {
        let Self { dir, segments, producers, txn_basis, unsynced, tail, config, .. } = self;
        let is_compacted = config.compact;
        Derived { dir, segments, producers, txn_basis, unsynced, tail, is_compacted }
    }

    pub(super) fn corrupt_ranges(&self) -> CorruptRanges<'_> {
        CorruptRanges { dir: self.dir, segments: self.segments, ledger: self.corruption }
    }
}
