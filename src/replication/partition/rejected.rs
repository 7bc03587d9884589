//! Keeps an idempotent producer's batches in order after one was rejected for a temporary cause.
//!
//! The batches in flight behind it get the same retriable error. Otherwise they would fail with
//! OUT_OF_ORDER_SEQUENCE_NUMBER, on which clients change their epoch and lose deduplication, or,
//! from a producer that is new to the log, be appended ahead of it.

use super::Error;
use crate::limits::PRODUCER_BATCHES_KEPT;
use crate::limits::health::REJECTED_PRODUCERS_MAX;
use crate::log::AppendError;
use crate::protocol::records::BatchHeader;
use crate::types::mutant::Planted;
use crate::types::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};
use std::collections::BTreeMap;

/// The first rejected batch of each producer, until it is retried.
#[derive(Debug, Default)]
pub(super) struct Rejected(BTreeMap<ProducerId, Batch>);

#[derive(Debug)]
struct Batch {
    epochs: (LeaderEpoch, ProducerEpoch),
    sequence: Sequence,
    disk_full: bool,
    /// Later batches still to hold back. A producer that never retries must not be stuck.
    holds: usize,
}

impl Rejected {
    /// Fails if an earlier batch of this producer has to be retried first.
    pub(super) fn check(&mut self, header: &BatchHeader, epoch: LeaderEpoch) -> Result<(), Error> {
        let Some(first) = self.first(header, epoch) else { return Ok(()) };
        // Sequences wrap around at 2^31.
        let ahead = header.base_sequence.0.wrapping_sub(first.sequence.0) & i32::MAX;
        if !(1..i32::MAX / 2).contains(&ahead)
            || first.holds == 0
            || Planted::RejectionForgotten.is_active()
        {
            return Ok(());
        }
        first.holds -= 1;
        if first.disk_full {
            return Err(
                AppendError::DiskFull("an earlier batch must be retried first".into()).into()
            );
        }
        Err(Error::NotEnoughReplicas)
    }

    /// Records the outcome of a batch that passed [`Self::check`].
    pub(super) fn record(
        &mut self,
        header: &BatchHeader,
        epoch: LeaderEpoch,
        error: Option<&Error>,
    ) {
        let disk_full = matches!(error, Some(Error::Append(AppendError::DiskFull(_))));
        let (id, sequence) = (header.producer_id, header.base_sequence);
        if disk_full || matches!(error, Some(Error::NotEnoughReplicas)) {
            if self.0.len() >= REJECTED_PRODUCERS_MAX {
                self.0.pop_first();
            }
            self.0.insert(
                id,
                Batch {
                    epochs: (epoch, header.producer_epoch),
                    sequence,
                    disk_full,
                    holds: 2 * PRODUCER_BATCHES_KEPT,
                },
            );
        } else if self.first(header, epoch).is_none_or(|first| first.sequence == sequence) {
            self.0.remove(&id);
        }
    }

    fn first(&mut self, header: &BatchHeader, epoch: LeaderEpoch) -> Option<&mut Batch> {
        self.0
            .get_mut(&header.producer_id)
            .filter(|first| first.epochs == (epoch, header.producer_epoch))
    }
}
