//! The changes that a leader pushes to the fetch sessions of followers that are in sync, so that
//! the sessions need not take the partition's lock.

use crate::replica::State;
use bytes::Bytes;
use purlin_base::types::{LeaderEpoch, Offset};

/// A batch that the leader has just appended.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Batch {
    /// The offset of its first record.
    pub(crate) base: Offset,
    /// The offset after its last record.
    pub(crate) end: Offset,
    pub(crate) bytes: Bytes,
}

/// All that has happened since a session last looked at the partition.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Update {
    pub(super) epoch: LeaderEpoch,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    pub(super) batch: Option<Batch>,
}

impl Update {
    pub(crate) fn of(leader: &State, batch: Option<Batch>) -> Self {
        let epoch = leader.leader_epoch();
        let high_watermark = leader.high_watermark();
        Self { epoch, high_watermark, log_start: leader.log().start, batch }
    }

    /// Merges two updates, in whatever order they were made. Returns `None` if their epochs differ
    /// or both have a batch. The session then reads from the log.
    pub(super) fn merged(self, other: &Self) -> Option<Self> {
        let fits = self.epoch == other.epoch && (self.batch.is_none() || other.batch.is_none());
        fits.then(|| Self {
            epoch: self.epoch,
            high_watermark: self.high_watermark.max(other.high_watermark),
            log_start: self.log_start.max(other.log_start),
            batch: self.batch.or_else(|| other.batch.clone()),
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, |batch| batch.bytes.len())
    }
}
