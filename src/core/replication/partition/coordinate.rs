//! What a group or transaction coordinator needs of the partition that holds its records: to write in
//! one leadership and no other, and to know how far that is committed.

use super::{Acks, Appended, Error, Partition};
use bytes::Bytes;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::Origin;

impl Partition {
    /// The epoch in which this node leads, and the high watermark; nothing on a follower.
    #[must_use]
    pub fn leadership(&self) -> Option<(LeaderEpoch, Offset)> {
        let inner = self.lock();
        inner.check_leader(LeaderEpoch::NONE).ok()?;
        Some((inner.replica.leader_epoch(), inner.replica.high_watermark()))
    }

    /// Whether [`Self::append_as_coordinator`] would be taken now.
    ///
    /// # Errors
    /// As that would give.
    pub fn check_coordinator(&self, epoch: LeaderEpoch) -> Result<(), Error> {
        let inner = self.lock();
        inner.check_leader(epoch)?;
        if !inner.replica.has_enough_replicas() {
            return Err(Error::NotEnoughReplicas);
        }
        inner.log.as_ref().ok_or(Error::NotLeader)?.home().check_disk_space(Origin::Coordinator)?;
        Ok(())
    }

    /// Appends a batch of a coordinator that loaded its state in `epoch`. Whether it is committed is
    /// to be asked with [`Self::committed`].
    ///
    /// # Errors
    /// [`Error::FencedEpoch`] and [`Error::NotLeader`] when that leadership is over, and as
    /// [`Self::append`]. Nothing was written in any of these.
    pub fn append_as_coordinator(
        &self,
        batch: Bytes,
        epoch: LeaderEpoch,
    ) -> Result<Appended, Error> {
        self.append_with(batch, Origin::Coordinator, |inner, batch| {
            inner.check_leader(epoch)?;
            inner.append(batch, Acks::All, Origin::Coordinator)
        })
    }
}
