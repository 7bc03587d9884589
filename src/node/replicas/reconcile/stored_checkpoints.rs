//! Reads the previous run's checkpoints and decides which offsets to believe.
//!
//! Invariant: the text checkpoint files have no checksum, so an offset from one of them is compared
//! with a second file wherever such a file could contradict it. Every offset is safe to
//! underestimate, so the lower value is used if the files disagree.

use super::replica_checkpoint::{CheckpointRow, ReplicaCheckpoint};
use purlin_base::env::disk::Disk;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, Offset, TopicPartition};
use purlin_storage::checkpoint::{self, COMPACTED, HIGH_WATERMARK, LOG_START, RECOVERY_POINT};
use purlin_storage::read_small;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The checkpoint files of the previous run.
#[derive(Debug)]
pub(super) struct StoredCheckpoints<'a> {
    disk: &'a dyn Disk,
    logs_dir: &'a Path,
    /// The checksummed `replica-checkpoint`, if it is intact. The maps below come from the text
    /// files.
    checked: Option<ReplicaCheckpoint>,
    /// Each partition's recovery point, below which its log is on disk.
    flushed: BTreeMap<TopicPartition, Offset>,
    high_watermark: BTreeMap<TopicPartition, Offset>,
    log_start: BTreeMap<TopicPartition, Offset>,
    /// The offset up to which each partition was compacted.
    compacted: BTreeMap<TopicPartition, Offset>,
}

impl<'a> StoredCheckpoints<'a> {
    pub(super) fn read(disk: &'a Arc<dyn Disk>, logs_dir: &'a Path) -> Self {
        let read = |file| {
            checkpoint::read_offsets(disk, logs_dir, file).unwrap_or_else(|error| {
                purlin_base::warn!(%error, "a checkpoint cannot be read; recovery takes longer");
                BTreeMap::new()
            })
        };
        Self {
            disk: &**disk,
            logs_dir,
            checked: ReplicaCheckpoint::read(&**disk, logs_dir),
            flushed: read(RECOVERY_POINT),
            high_watermark: read(HIGH_WATERMARK),
            log_start: read(LOG_START),
            compacted: read(COMPACTED),
        }
    }

    /// The broker epoch under which this node last wrote the checkpoints, if known.
    pub(super) fn broker_epoch(&self) -> Option<BrokerEpoch> {
        self.checked.as_ref().map(|checked| checked.broker_epoch)
    }

    /// The offsets of one partition that can be believed.
    pub(super) fn of(&self, name: &TopicPartition) -> CheckpointRow {
        let text = CheckpointRow {
            flushed: self.flushed.get(name).copied(),
            high_watermark: self.high_watermark.get(name).copied(),
            log_start: self.plausible_log_start(name),
            compacted: self.compacted.get(name).copied(),
            ..CheckpointRow::default()
        };
        // A `Mutant` is a deliberate bug that only tests turn on.
        if Mutant::CheckpointsTrusted.is_active() {
            return text;
        }
        if let Some(checked) = &self.checked {
            // The checksummed file is written first, so a row that only the text files have is
            // outdated.
            return checked.rows.get(name).copied().unwrap_or_default();
        }
        let lower = text.flushed.into_iter().chain(text.high_watermark).min();
        CheckpointRow {
            flushed: text.flushed.and(lower),
            high_watermark: text.high_watermark.and(lower),
            log_start: text.log_start.and_then(|start| self.confirm_log_start(name, start)),
            // The compacted offset is discarded, so the log is compacted again from its start. No
            // second file confirms that offset, and too high a value would drop tombstones before
            // the records that they delete.
            ..CheckpointRow::default()
        }
    }

    /// The checkpointed log start, unless it is above the high watermark, which cannot be right.
    fn plausible_log_start(&self, name: &TopicPartition) -> Option<Offset> {
        let start = self.log_start.get(name)?;
        let high_watermark = self.high_watermark.get(name);
        if high_watermark.is_some_and(|high_watermark| start > high_watermark) {
            purlin_base::error!(
                partition = %name, %start, ?high_watermark,
                "the checkpointed log start lies above the high watermark, so it is wrong and not used"
            );
            return None;
        }
        Some(*start)
    }

    /// Checks a log start against `leader-epoch-checkpoint`, whose first epoch begins at the log
    /// start. A log without epochs is empty, so its start must equal the checkpointed high
    /// watermark instead.
    fn confirm_log_start(&self, name: &TopicPartition, start: Offset) -> Option<Offset> {
        if start == Offset::ZERO {
            return Some(start);
        }
        let confirmed = match self.first_epoch_start(name) {
            Some(first) => Some(start.min(first)),
            None => (self.high_watermark.get(name) == Some(&start)).then_some(start),
        };
        if confirmed != Some(start) {
            purlin_base::warn!(
                partition = %name, %start, ?confirmed,
                "no second file confirms the checkpointed log start; keeping the records below it"
            );
        }
        confirmed
    }

    fn first_epoch_start(&self, name: &TopicPartition) -> Option<Offset> {
        let path = self.logs_dir.join(name.to_string()).join("leader-epoch-checkpoint");
        let text = String::from_utf8(read_small(self.disk, &path).ok()??).ok()?;
        // A version and a count precede the rows.
        let (_, start) = text.lines().nth(2)?.split_once(' ')?;
        start.parse().ok().map(Offset)
    }
}
