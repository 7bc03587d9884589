//! The leader's side of a restore or a mirror: batches keep their offsets, and replicate like any others.

use super::{Appended, Error, Inner, Partition};
use crate::replica::Input;
use purlin_base::env::spawn;
use purlin_base::types::bounds::Writers;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_storage::{AppendError, RestoredBatches};

impl Partition {
    /// Appends the batches that the log lacks. [`Self::committed`] then waits for all of them.
    ///
    /// # Errors
    /// As [`Self::append`], except that a full disk may leave some of the batches appended.
    pub fn restore(&self, batches: &[u8]) -> Result<Appended, Error> {
        spawn::in_place(|| {
            let batches = RestoredBatches::check(batches)?;
            self.change(|inner| inner.restore(batches, LeaderEpoch::NONE))
        })
    }

    /// As [`Self::restore`], for a mirror that copies in `epoch`.
    pub fn append_mirrored(&self, batches: Vec<u8>, epoch: LeaderEpoch) -> Result<Appended, Error> {
        let batches = RestoredBatches::mirrored(batches)?;
        self.change(|inner| inner.restore(batches, epoch))
    }
}

impl Inner {
    fn restore(&mut self, batches: RestoredBatches, epoch: LeaderEpoch) -> Result<Appended, Error> {
        self.check_leader(epoch)?;
        let expected = if epoch.is_known() { Writers::Mirror } else { Writers::All };
        if self.history.writers() != expected {
            return Err(Error::NotLeader);
        }
        if !self.replica.has_enough_replicas() {
            return Err(Error::NotEnoughReplicas);
        }
        let leader_epoch = self.replica.leader_epoch();
        let log = self.log.as_mut().ok_or(Error::NotLeader)?;
        // After a restart, the metadata may be older than the log.
        if log.epochs().first_after(leader_epoch).is_some() {
            return Err(Error::NotLeader);
        }
        let before = log.log_end_offset();
        let last_offset = Offset(batches.end().0 - 1);
        let result = log.append_restored(batches, leader_epoch);
        let log_start_offset = log.log_start_offset();
        let end = log.log_end_offset();
        if let Err(AppendError::Failed(reason)) = result {
            self.fail(&reason);
            return Err(Error::Storage(reason));
        }
        if end > before {
            self.step(Input::Appended { end });
            self.deferred.followers = true;
        }
        result?;
        Ok(Appended {
            base_offset: before,
            last_offset,
            append_time: None,
            log_start_offset,
            duplicate: end == before,
            leader_epoch,
        })
    }
}
