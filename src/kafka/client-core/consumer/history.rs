//! The leader epochs of what a consumer has read in one partition. This module does no I/O.
//!
//! A leader that never had the consumer's last epoch can only say where an earlier one ends in its
//! own log. The logs may diverge below that, where the missing epoch began. So the consumer
//! remembers those offsets, as a follower does (KIP-279).

use purlin_base::types::{LeaderEpoch, Offset};
use std::ops::Range;

/// The most epochs that are remembered of one partition. The oldest is forgotten first.
const EPOCHS_MAX: usize = 64;

/// Each epoch with the offsets that were read in it. Both ascend.
#[derive(Debug, Clone, Default)]
pub(super) struct EpochHistory(Vec<(LeaderEpoch, Range<Offset>)>);

impl EpochHistory {
    /// Notes that the consumer has passed `offsets`, of which the last is in `epoch`.
    pub(super) fn note(&mut self, epoch: LeaderEpoch, offsets: Range<Offset>) {
        // Epochs can fall, because a committed epoch may be only an upper bound, and because a topic
        // may be recreated.
        while self.0.last().is_some_and(|(last, _)| *last > epoch) {
            self.0.pop();
        }
        match self.0.last_mut() {
            Some((last, read)) if *last == epoch => read.end = offsets.end,
            _ if epoch.is_known() => self.0.push((epoch, offsets)),
            _ => {}
        }
        if self.0.len() > EPOCHS_MAX {
            self.0.remove(0);
        }
    }

    /// The earliest epoch that is known to reach `offset`.
    pub(super) fn epoch_reaching(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.0.iter().find(|(_, read)| read.end >= offset).map(|(epoch, _)| *epoch)
    }

    /// The first offset that was read in an epoch above `epoch`.
    pub(super) fn start_after(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.0.iter().find(|(later, _)| *later > epoch).map(|(_, read)| read.start)
    }

    /// Whether even the first remembered epoch is above `epoch`, so that its start is unknown.
    pub(super) fn begins_after(&self, epoch: LeaderEpoch) -> bool {
        self.0.first().is_some_and(|(first, _)| *first > epoch)
    }

    /// Forgets the offsets from `end` on.
    pub(super) fn truncate(&mut self, end: Offset) {
        self.0.retain(|(_, read)| read.start < end);
        if let Some((_, read)) = self.0.last_mut() {
            read.end = read.end.min(end);
        }
    }
}
