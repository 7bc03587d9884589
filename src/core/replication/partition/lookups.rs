//! Offset look-ups for ListOffsets and OffsetForLeaderEpoch: on a leader, on a follower (KIP-392),
//! and on a node that cannot reach the metadata quorum.
//!
//! Invariant: the look-ups with `known` in their name report no offset above the local high
//! watermark. Another replica may have committed more, so the end of the partition is unknown.
//!
//! *Evicted* records are no longer on the local disk, and exist only in the remote tier.

use super::history::RemoteOnlyRange;
use super::{Error, Inner, Isolation, ListedOffset, OffsetSpec, Partition};
use purlin_base::env::spawn;
use purlin_base::types::{LeaderEpoch, Offset};

/// The look-ups of offsets by position, time and leader epoch.
#[derive(Debug, Clone, Copy)]
pub struct Lookups<'a>(&'a Partition);

impl Partition {
    /// Gives access to the look-ups of offsets by position, time and leader epoch.
    #[must_use]
    pub fn lookups(&self) -> Lookups<'_> {
        Lookups(self)
    }
}

impl Lookups<'_> {
    /// Looks up a position for a consumer.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::FencedEpoch`], [`Error::UnknownEpoch`], [`Error::Storage`],
    /// [`Error::Corrupt`]; [`Error::OffsetNotAvailable`] while a new leader does not know the high
    /// watermark yet, because it could otherwise report a lower offset than the previous leader
    /// did.
    pub async fn list_offset(
        self,
        spec: OffsetSpec,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, Error> {
        match spec {
            OffsetSpec::MaxTimestamp | OffsetSpec::Timestamp(_) => {
                // May read an index and a few batches from the disk.
                let partition = self.0.weak_self.upgrade().ok_or(Error::NotLeader)?;
                let look_up =
                    move || partition.lock().list_offset(spec, isolation, current_leader_epoch);
                let local = spawn::blocking("offset by time", look_up).await;
                self.0.tiered().search_evicted(spec, local.ok_or(Error::NotLeader)??).await
            }
            _ => Ok(self.0.lock().list_offset(spec, isolation, current_leader_epoch)?.0),
        }
    }

    /// Where `requested_epoch` ends in this log: the largest epoch not above it, and the offset at
    /// which the next one begins (KIP-101, KIP-279). Both are -1 if that is undefined.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::FencedEpoch`], [`Error::UnknownEpoch`], [`Error::Storage`].
    pub fn epoch_end_offset(
        &self,
        current_leader_epoch: LeaderEpoch,
        requested_epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), Error> {
        let inner = self.0.lock();
        let log = inner.leader_log(current_leader_epoch)?;
        let local_epoch = inner.replica.leader_epoch();
        if requested_epoch == local_epoch {
            return Ok((local_epoch, log.log_end_offset()));
        }
        Ok(log.epoch_end_offset(requested_epoch))
    }

    /// As [`Self::epoch_end_offset`], of this replica's own log, leader or not (KIP-392).
    ///
    /// # Errors
    /// As [`Self::epoch_end_offset`].
    pub fn epoch_end_offset_from_any(
        &self,
        current_leader_epoch: LeaderEpoch,
        requested_epoch: LeaderEpoch,
    ) -> Result<(LeaderEpoch, Offset), Error> {
        let inner = self.0.lock();
        if inner.replica.follower().is_none() {
            drop(inner);
            return self.epoch_end_offset(current_leader_epoch, requested_epoch);
        }
        Ok(inner.replica_log(current_leader_epoch)?.epoch_end_offset(requested_epoch))
    }

    /// As [`Self::list_offset`], on a leader or a follower, for a node that cannot reach the
    /// metadata quorum. If later records could change the result, it fails with
    /// [`Error::OffsetNotAvailable`].
    pub async fn list_known_offset(
        self,
        spec: OffsetSpec,
        isolation: Isolation,
    ) -> Result<ListedOffset, Error> {
        let partition = self.0.weak_self.upgrade().ok_or(Error::NotLeader)?;
        let look_up = move || {
            let inner = partition.lock();
            let log = inner.readable_log()?;
            match spec {
                OffsetSpec::Latest | OffsetSpec::MaxTimestamp => Err(Error::OffsetNotAvailable),
                _ => Ok((
                    inner.visible(log).find_offset(spec, isolation)?,
                    inner.history.evicted(log),
                )),
            }
        };
        let local = spawn::blocking("offset without a quorum", look_up).await;
        match (spec, self.0.tiered().search_evicted(spec, local.ok_or(Error::NotLeader)??).await?) {
            (OffsetSpec::Timestamp(_), ListedOffset::NOTHING) => Err(Error::OffsetNotAvailable),
            (_, listed) => Ok(listed),
        }
    }

    /// Looks up a position in this replica's own log, for tools that compare replicas. As in Kafka,
    /// `Latest` gives the log end offset here, although the records below it may be uncommitted.
    pub async fn list_local_offset(
        self,
        spec: OffsetSpec,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, Error> {
        let partition = self.0.weak_self.upgrade().ok_or(Error::NotLeader)?;
        let look_up = move || {
            let inner = partition.lock();
            let log = inner.replica_log(current_leader_epoch)?;
            let listed = inner.visible(log).find_offset(spec, Isolation::ReadUncommitted)?;
            Ok(match spec {
                OffsetSpec::Latest => ListedOffset {
                    offset: log.log_end_offset(),
                    leader_epoch: inner.replica.leader_epoch(),
                    ..listed
                },
                _ => listed,
            })
        };
        spawn::blocking("offset of a replica", look_up).await.unwrap_or(Err(Error::NotLeader))
    }

    /// As [`Self::epoch_end_offset`], on a leader or a follower. Returns `None` unless a committed
    /// record of a later epoch proves where `epoch` ended.
    pub fn known_epoch_end(
        &self,
        epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, Error> {
        let inner = self.0.lock();
        let (found_epoch, end) = inner.readable_log()?.epoch_end_offset(epoch);
        Ok((found_epoch.is_known() && end < inner.replica.high_watermark())
            .then_some((found_epoch, end)))
    }
}

impl Inner {
    fn list_offset(
        &self,
        spec: OffsetSpec,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<(ListedOffset, Option<RemoteOnlyRange>), Error> {
        let log = self.leader_log(current_leader_epoch)?;
        if matches!(spec, OffsetSpec::Latest | OffsetSpec::MaxTimestamp | OffsetSpec::Timestamp(_))
            && !self.replica.knows_high_watermark()
        {
            return Err(Error::OffsetNotAvailable);
        }
        Ok((self.visible(log).find_offset(spec, isolation)?, self.history.evicted(log)))
    }
}
