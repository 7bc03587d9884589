//! What the delivery of share groups needs of a partition, each within one leader epoch.

use super::{Acks, Appended, Error, Offsets, Partition};
use crate::log::Origin;
use crate::types::LeaderEpoch;
use bytes::Bytes;
use tokio::time::Instant;

impl Partition {
    /// The offsets, if this node leads in `epoch`, or in any if that is negative.
    pub(crate) fn led_offsets(&self, epoch: LeaderEpoch) -> Result<Offsets, Error> {
        let inner = self.lock();
        let log = inner.led_log(epoch)?;
        let high_watermark = inner.replica.high_watermark();
        Ok(Offsets {
            log_start: log.log_start_offset(),
            last_stable: log.last_stable_offset(high_watermark),
            high_watermark,
            flushed: log.flushed_offset(),
            log_end: log.log_end_offset(),
            leader_epoch: inner.replica.leader_epoch(),
        })
    }

    /// Waits until everything that was in the log at `offsets` is committed.
    pub(crate) async fn drained(&self, offsets: &Offsets, deadline: Instant) -> Result<(), Error> {
        if offsets.high_watermark >= offsets.log_end {
            return Ok(());
        }
        let tail = Appended {
            base_offset: offsets.high_watermark,
            last_offset: offsets.log_end.plus(-1),
            append_time: None,
            log_start_offset: offsets.log_start,
            duplicate: false,
            leader_epoch: offsets.leader_epoch,
        };
        self.committed(&tail, deadline).await
    }

    /// As [`Self::append`] with [`Acks::All`], but only in `epoch`.
    pub(crate) fn append_in(&self, batch: Bytes, epoch: LeaderEpoch) -> Result<Appended, Error> {
        self.append_with(batch, Origin::Client, |inner, batch| {
            inner.check_leader(epoch)?;
            Ok(inner.append(batch, Acks::All, Origin::Client))
        })
    }
}
