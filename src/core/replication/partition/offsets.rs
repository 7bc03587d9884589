//! Offset look-ups for ListOffsets and OffsetForLeaderEpoch, and the checks of DeleteRecords.

use super::tiers::Evicted;
use super::{Error, Inner, Isolation, Partition};
use purlin_base::env::spawn;
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use purlin_storage::{Log, TimestampedOffset};
use std::sync::Arc;

/// The offsets of one replica at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    /// The first offset that can be read.
    pub log_start: Offset,
    /// Where `read_committed` consumers stop.
    pub last_stable: Offset,
    /// Where `read_uncommitted` consumers stop.
    pub high_watermark: Offset,
    /// Every record below this offset is on this node's disk.
    pub flushed: Offset,
    /// Where the next record goes.
    pub log_end: Offset,
    /// The newest leader epoch that this replica knows.
    pub leader_epoch: LeaderEpoch,
}

/// What a ListOffsets request looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// -2: the log start offset.
    Earliest,
    /// -1: where the reader would stop.
    Latest,
    /// -3: the record with the largest timestamp (KIP-734).
    MaxTimestamp,
    /// -4: the first offset on this node's own disk (KIP-405).
    EarliestLocal,
    /// -5: the last offset that was tiered (KIP-1005).
    LatestTiered,
    /// -6: the first offset that waits to be tiered (KIP-1023).
    EarliestPendingUpload,
    /// The first record with this timestamp or a later one.
    Timestamp(TimestampMs),
}

impl OffsetSpec {
    /// Parses the `timestamp` field of a request. Returns `None` for an unknown negative value.
    #[must_use]
    pub fn from_wire(timestamp: i64) -> Option<Self> {
        match timestamp {
            -1 => Some(Self::Latest),
            -2 => Some(Self::Earliest),
            -3 => Some(Self::MaxTimestamp),
            -4 => Some(Self::EarliestLocal),
            -5 => Some(Self::LatestTiered),
            -6 => Some(Self::EarliestPendingUpload),
            time if time >= 0 => Some(Self::Timestamp(TimestampMs(time))),
            _ => None,
        }
    }
}

/// The result of a look-up. If nothing was found, it is [`Self::NOTHING`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedOffset {
    /// The offset.
    pub offset: Offset,
    /// The timestamp of the record, where one was looked for.
    pub timestamp: TimestampMs,
    /// The epoch of that offset.
    pub leader_epoch: LeaderEpoch,
}

impl ListedOffset {
    /// The result if there is no such record. All fields are -1, because other negative numbers
    /// make the Java client throw.
    pub const NOTHING: Self = Self {
        offset: Offset::NONE,
        timestamp: TimestampMs::NONE,
        leader_epoch: LeaderEpoch::NONE,
    };
}

impl From<Option<TimestampedOffset>> for ListedOffset {
    fn from(found: Option<TimestampedOffset>) -> Self {
        found.map_or(Self::NOTHING, |found| Self {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        })
    }
}

impl Partition {
    /// The offsets of this replica, leader or not.
    ///
    /// # Errors
    /// [`Error::NotLeader`] once the partition was closed or deleted.
    pub fn offsets(&self) -> Result<Offsets, Error> {
        let inner = self.lock();
        Ok(inner.offsets(inner.log.as_ref().ok_or(Error::NotLeader)?))
    }

    /// Looks up a position for a consumer.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::FencedEpoch`], [`Error::UnknownEpoch`], [`Error::Storage`],
    /// [`Error::Corrupt`]; [`Error::OffsetNotAvailable`] while a new leader does not know the high
    /// watermark yet, because positions must never go back.
    pub async fn list_offset(
        self: &Arc<Self>,
        spec: OffsetSpec,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<ListedOffset, Error> {
        match spec {
            OffsetSpec::MaxTimestamp | OffsetSpec::Timestamp(_) => {
                // May read an index and a few batches from the disk.
                let partition = Arc::clone(self);
                let look =
                    move || partition.lock().list_offset(spec, isolation, current_leader_epoch);
                let local = spawn::blocking("offset by time", look).await;
                self.tiered().search_evicted(spec, local.ok_or(Error::NotLeader)??).await
            }
            _ => Ok(self.lock().list_offset(spec, isolation, current_leader_epoch)?.0),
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
        let inner = self.lock();
        let log = inner.led_log(current_leader_epoch)?;
        let ours = inner.replica.leader_epoch();
        if requested_epoch == ours {
            return Ok((ours, log.log_end_offset()));
        }
        Ok(log.epoch_end_offset(requested_epoch))
    }

    /// Checks a deletion of the records below `upto`; [`Offset::NONE`] (-1) means the high
    /// watermark. Returns the log start that the metadata has to decide, with the leader epoch.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Storage`]; [`Error::OffsetOutOfRange`] above the high
    /// watermark; [`Error::NotDeletable`] where the topic is compacted and nothing else.
    pub fn deletion(&self, upto: Offset) -> Result<(Offset, LeaderEpoch), Error> {
        let inner = self.lock();
        let wanted = inner.deletable_upto(&self.name, upto)?;
        let start = inner.history.start_below(inner.replica.log().start);
        Ok((wanted.max(start), inner.replica.leader_epoch()))
    }
}

impl Inner {
    pub(super) fn offsets(&self, log: &Log) -> Offsets {
        let high_watermark = self.replica.high_watermark();
        Offsets {
            log_start: self.log_start(log),
            last_stable: log.last_stable_offset(high_watermark),
            high_watermark,
            flushed: log.flushed_offset(),
            log_end: log.log_end_offset(),
            leader_epoch: self.replica.leader_epoch(),
        }
    }

    fn deletable_upto(&self, name: &TopicPartition, upto: Offset) -> Result<Offset, Error> {
        let log = self.led_log(LeaderEpoch::NONE)?;
        if !log.config().delete {
            // A compacted log keeps each key's last record, so deleting its front would lose keys.
            return Err(Error::NotDeletable(name.clone()));
        }
        let start = log.log_start_offset();
        let high_watermark = self.replica.high_watermark();
        let wanted = if upto == Offset::NONE { high_watermark } else { upto };
        if wanted > high_watermark || wanted < Offset::ZERO {
            return Err(Error::OffsetOutOfRange { requested: upto, start, end: high_watermark });
        }
        Ok(wanted)
    }

    fn list_offset(
        &self,
        spec: OffsetSpec,
        isolation: Isolation,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<(ListedOffset, Option<Evicted>), Error> {
        let log = self.led_log(current_leader_epoch)?;
        if matches!(spec, OffsetSpec::Latest | OffsetSpec::MaxTimestamp | OffsetSpec::Timestamp(_))
            && !self.replica.knows_high_watermark()
        {
            return Err(Error::OffsetNotAvailable);
        }
        Ok((self.find_offset(log, spec, isolation)?, self.history.evicted(log)))
    }

    /// Looks up a position below the local high watermark.
    pub(super) fn find_offset(
        &self,
        log: &Log,
        spec: OffsetSpec,
        isolation: Isolation,
    ) -> Result<ListedOffset, Error> {
        let high_watermark = self.replica.high_watermark();
        let readable_to = match isolation {
            Isolation::ReadUncommitted => high_watermark,
            Isolation::ReadCommitted => log.last_stable_offset(high_watermark),
        };
        let uploaded = self.history.bounds().pointer().map(|pointer| pointer.end);
        let at = |offset: Option<Offset>| {
            offset.map_or(ListedOffset::NOTHING, |offset| self.at(log, offset))
        };
        match spec {
            OffsetSpec::Earliest => Ok(self.at(log, self.log_start(log))),
            OffsetSpec::EarliestLocal => Ok(self.at(log, log.log_start_offset())),
            OffsetSpec::Latest => Ok(self.at(log, readable_to)),
            OffsetSpec::LatestTiered => Ok(at(uploaded.map(|end| end.plus(-1)))),
            OffsetSpec::EarliestPendingUpload => {
                Ok(at(uploaded.map(|end| end.max(self.log_start(log)))))
            }
            OffsetSpec::MaxTimestamp => Ok(log.by_time().max_timestamp(readable_to)?.into()),
            OffsetSpec::Timestamp(target) => {
                Ok(log.by_time().offset_for_timestamp(target, readable_to)?.into())
            }
        }
    }

    /// The result for `offset`, with its leader epoch and without a timestamp. The offset after the
    /// last record belongs to the current epoch.
    fn at(&self, log: &Log, offset: Offset) -> ListedOffset {
        let own = match self.history.bounds().pointer() {
            Some(pointer) if offset < log.log_start_offset() => Some(pointer.epoch_at(offset)),
            _ if offset < log.log_end_offset() => log.epochs().epoch_for(offset),
            _ => None,
        };
        ListedOffset {
            offset,
            timestamp: TimestampMs::NONE,
            leader_epoch: own.unwrap_or_else(|| self.replica.leader_epoch()),
        }
    }
}
