//! A log as clients see it: it starts in the remote tier (object storage), if there is one, and
//! ends at the high watermark or the last stable offset.
//!
//! The caller holds the partition's lock, and has checked the replica's role and leader epoch.

use super::history::History;
use super::{
    Error, Inner, Isolation, ListedOffset, OffsetSpec, Offsets, ReadRequest, ReadResult, Records,
    next_offset,
};
use crate::replica::State;
use bytes::Bytes;
use purlin_base::env::spawn;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, TimestampMs, TopicPartition};
use purlin_storage::Log;
use purlin_storage::compact::empty_batches::{ReaderKind, VisibleBatches, without_empty_batches};

/// A read-only view of a log, with the state that bounds what clients may see of it.
pub(super) struct VisibleLog<'a> {
    log: &'a Log,
    /// The replication state, which has the high watermark and the leader epoch.
    replica: &'a State,
    /// Knows which offsets are in the remote tier.
    history: &'a History,
}

impl Inner {
    pub(super) fn visible<'a>(&'a self, log: &'a Log) -> VisibleLog<'a> {
        VisibleLog { log, replica: &self.replica, history: &self.history }
    }
}

impl VisibleLog<'_> {
    /// The first offset that either the remote tier or the local log has.
    pub(super) fn log_start(&self) -> Offset {
        let log = self.log;
        self.history.start_across_tiers(log.log_start_offset())
    }

    pub(super) fn offsets(&self) -> Offsets {
        let log = self.log;
        let high_watermark = self.replica.high_watermark();
        Offsets {
            log_start: self.log_start(),
            last_stable: log.last_stable_offset(high_watermark),
            high_watermark,
            flushed: log.flushed_offset(),
            log_end: log.log_end_offset(),
            leader_epoch: self.replica.leader_epoch(),
        }
    }

    /// Finds the offset that `spec` asks for, as in a ListOffsets request.
    pub(super) fn find_offset(
        &self,
        spec: OffsetSpec,
        isolation: Isolation,
    ) -> Result<ListedOffset, Error> {
        let log = self.log;
        let high_watermark = self.replica.high_watermark();
        let readable_to = match isolation {
            Isolation::ReadUncommitted => high_watermark,
            Isolation::ReadCommitted => log.last_stable_offset(high_watermark),
        };
        // The pointer describes the part of the log that is in the remote tier.
        let uploaded = self.history.bounds().pointer().map(|pointer| pointer.end);
        let at = |offset: Option<Offset>| {
            offset.map_or(ListedOffset::NOTHING, |offset| self.listed_offset(offset))
        };
        match spec {
            OffsetSpec::Earliest => Ok(self.listed_offset(self.log_start())),
            OffsetSpec::EarliestLocal => Ok(self.listed_offset(log.log_start_offset())),
            OffsetSpec::Latest => Ok(self.listed_offset(readable_to)),
            OffsetSpec::LatestTiered => Ok(at(uploaded.map(|end| end.plus(-1)))),
            OffsetSpec::EarliestPendingUpload => {
                Ok(at(uploaded.map(|end| end.max(self.log_start()))))
            }
            OffsetSpec::MaxTimestamp => Ok(log.by_time().max_timestamp(readable_to)?.into()),
            OffsetSpec::Timestamp(target) => {
                Ok(log.by_time().offset_for_timestamp(target, readable_to)?.into())
            }
        }
    }

    /// The result for `offset`, with its leader epoch and without a timestamp. The offset after the
    /// last record belongs to the current epoch.
    fn listed_offset(&self, offset: Offset) -> ListedOffset {
        let log = self.log;
        let stored_epoch = match self.history.bounds().pointer() {
            Some(pointer) if offset < log.log_start_offset() => Some(pointer.epoch_at(offset)),
            _ if offset < log.log_end_offset() => log.epochs().epoch_for(offset),
            _ => None,
        };
        ListedOffset {
            offset,
            timestamp: TimestampMs::NONE,
            leader_epoch: stored_epoch.unwrap_or_else(|| self.replica.leader_epoch()),
        }
    }

    /// Reads below the high watermark. Several cached batches are returned as `Records::Cold`,
    /// which the caller loads later, so that they are not copied under the lock.
    pub(super) fn read(
        &self,
        request: ReadRequest,
        audience: ReaderKind,
    ) -> Result<ReadResult, Error> {
        let log = self.log;
        let high_watermark = self.replica.high_watermark();
        let last_stable_offset = log.last_stable_offset(high_watermark);
        let mut upto = match request.isolation {
            _ if Mutant::ReadBeyondHighWatermark.is_active() => log.log_end_offset(),
            Isolation::ReadUncommitted => high_watermark,
            Isolation::ReadCommitted => last_stable_offset,
        };
        let records = if request.offset >= upto {
            Records::Ready(Bytes::new())
        } else {
            let mut plan =
                log.read(request.offset, upto, request.bytes_max, request.at_least_one)?;
            // The loop skips batches that have no records. If no other batch follows them, the last
            // one is sent, so that the reader still advances.
            let mut last_empty_batch = Bytes::new();
            loop {
                if let Some(next) = plan.shareable_upto() {
                    upto = next;
                    break Records::Cold(plan);
                }
                let Some(bytes) = plan.bytes_if_cached() else { break Records::Cold(plan) };
                let (bytes, next) = match without_empty_batches(&bytes, audience) {
                    VisibleBatches::None { last, next } => (last, next),
                    VisibleBatches::Some { batches, .. } => break Records::Ready(batches),
                    VisibleBatches::Nothing => break Records::Ready(last_empty_batch),
                };
                match plan.continued_from(log, next) {
                    Some(next_plan) => (plan, last_empty_batch) = (next_plan, bytes),
                    None => break Records::Ready(bytes),
                }
            }
        };
        // Aborted transactions are listed only up to the end of the returned records. Later ones
        // are listed by the fetch that returns their records.
        let upto = match &records {
            Records::Ready(bytes) => next_offset(bytes).unwrap_or(upto),
            Records::Cold(_) => upto,
        };
        let aborted = match request.isolation {
            Isolation::ReadUncommitted => None,
            Isolation::ReadCommitted if records.is_empty() => Some(Vec::new()),
            Isolation::ReadCommitted if !log.segments().has_txn_index_from(request.offset) => {
                Some(Vec::new())
            }
            Isolation::ReadCommitted => Some(
                spawn::in_place(|| log.segments().aborted_transactions(request.offset, upto))?
                    .into_iter()
                    .map(|aborted| (aborted.producer_id, aborted.first_offset))
                    .collect(),
            ),
        };
        Ok(ReadResult {
            records,
            high_watermark,
            last_stable_offset,
            log_start_offset: self.log_start(),
            aborted,
            leader_epoch: self.replica.leader_epoch(),
        })
    }

    /// The offset below which a DeleteRecords request for `upto` deletes.
    pub(super) fn deletable_upto(
        &self,
        name: &TopicPartition,
        upto: Offset,
    ) -> Result<Offset, Error> {
        let log = self.log;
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
}
