//! The operations on a partition that share groups need.

use super::{Acks, Appended, Error, Offsets, Partition};
use bytes::Bytes;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::Origin;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::time::Instant;

/// The offset below which no dead letter is needed. It is not stored, so a replica that has just
/// opened keeps all its dead letters.
#[derive(Debug, Default)]
pub struct Settled(AtomicI64);

impl Settled {
    /// No share group will search for a dead letter below this offset.
    pub fn offset(&self) -> Offset {
        Offset(self.0.load(Ordering::Relaxed))
    }

    pub fn set_offset(&self, offset: Offset) {
        self.0.store(offset.0, Ordering::Relaxed);
    }
}

impl Partition {
    /// Whether every replica that could be elected has fetched in `epoch`, and so has truncated the
    /// records that this leader lacks.
    pub fn have_candidates_fetched(&self, epoch: LeaderEpoch) -> bool {
        let inner = self.lock();
        inner.replica.leader().filter(|leader| leader.epoch() == epoch).is_some_and(|leader| {
            leader.followers().all(|(node, progress)| {
                progress.end.is_some() || !inner.replicas.is_electable(node)
            })
        })
    }

    /// The offsets, if this node leads in `epoch`. A negative epoch is not checked.
    pub fn led_offsets(&self, epoch: LeaderEpoch) -> Result<Offsets, Error> {
        let inner = self.lock();
        Ok(inner.offsets(inner.led_log(epoch)?))
    }

    /// Waits until everything that was in the log at `offsets` is committed.
    pub async fn drained(&self, offsets: &Offsets, deadline: Instant) -> Result<(), Error> {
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
    pub fn append_in(&self, batch: Bytes, epoch: LeaderEpoch) -> Result<Appended, Error> {
        self.append_with(batch, Origin::Client, |inner, batch| {
            inner.check_leader(epoch)?;
            inner.append(batch, Acks::All, Origin::Client)
        })
    }
}
