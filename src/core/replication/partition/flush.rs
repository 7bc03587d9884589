//! Lets the node's flusher sync a partition, and reports the new durable offset to the replica.
//!
//! The sync runs without the partition's lock. A failed sync stops the replica, because a later
//! sync could succeed although data was lost.
//!
//! A *small* flush is one that the write-ahead log can take. If the partition is in sync, such a
//! flush avoids the partition's lock. Its `FlushJob`, which describes what to sync, comes from the
//! [inbox](super::inbox), a buffer with its own lock. The flush's result waits in the inbox too,
//! unless it lets the high watermark advance. To *deliver* the inbox is to apply its contents to
//! the replica. Whoever takes the partition's lock normally does that.

use super::inbox::FlushDisposition;
use super::{Inner, Partition};
use crate::replica::Input;
use purlin_base::env::spawn;
use purlin_storage::flush::FlushTarget;
use purlin_storage::{FlushJob, Log};
use std::io;
use std::sync::MutexGuard;
use std::task::Poll;

impl FlushTarget for Partition {
    fn start_flush(&self) -> Option<FlushJob> {
        self.start_flush_by(|log| log.flushing().start_flush())
    }

    fn start_segment_flush(&self) -> Option<FlushJob> {
        self.start_flush_by(|log| log.flushing().start_segment_flush())
    }

    fn start_small_flush(&self) -> Poll<Option<FlushJob>> {
        if let Some(job) = self.inbox.take_job() {
            return Poll::Ready(Some(job));
        }
        let Some(mut inner) = self.try_lock_without_delivery() else { return Poll::Pending };
        self.inbox.deliver(&mut inner, None);
        let is_closing = inner.condition.is_closing();
        let started =
            match inner.log.as_mut().filter(|log| !is_closing && !log.durability().is_flushed()) {
                Some(log) => log
                    .flushing()
                    .start_small_flush()
                    .map_or(Poll::Pending, |job| Poll::Ready(Some(job))),
                None => Poll::Ready(None),
            };
        self.release(inner);
        started
    }

    fn is_busy(&self) -> bool {
        spawn::try_lock_spinning(&self.inner).is_none()
    }

    fn finish_small_flush(&self, job: FlushJob) -> Option<FlushJob> {
        match job.logged().map(|flush| self.inbox.post_flush(flush)) {
            // The inbox keeps the result, because the leader's commit still waits for its
            // followers.
            Some(FlushDisposition::Held) => self.flusher.note_leader_flush(false),
            Some(FlushDisposition::Reported(report)) => {
                self.notices.flushed_as_follower(&self.name, self.topic_id, report);
            }
            // The result must be applied under the partition's lock. If that is taken, the job goes
            // back to the flusher.
            Some(FlushDisposition::Refused) => match self.try_lock_without_delivery() {
                Some(inner) => self.end_flush(inner, job, Ok(())),
                None => return Some(job),
            },
            None if self.is_busy() => return Some(job),
            None => self.finish_flush(job, Ok(())),
        }
        None
    }

    fn finish_flush(&self, job: FlushJob, result: io::Result<()>) {
        // The flushed offset is written to the file `durable-offsets` before the records are
        // acknowledged, so that recovery can detect a log that has lost them. The write happens
        // without the lock, because it may wait for the disk.
        let update =
            || self.lock().log.as_ref()?.durability().prepare_durable_update(result.is_ok());
        if let Some(update) = (!job.is_recorded()).then(update).flatten() {
            update.write();
        }
        self.end_flush(self.lock_without_delivery(), job, result);
    }
}

impl Partition {
    /// Calls `start` on the log under the partition's lock, unless the partition is closing.
    fn start_flush_by(&self, start: fn(&mut Log) -> Option<FlushJob>) -> Option<FlushJob> {
        self.change(|inner| {
            let job = start(inner.log.as_mut().filter(|_| !inner.condition.is_closing())?);
            if job.is_none() {
                // Either there is nothing to flush, or the log has failed and cannot be flushed.
                inner.fail_if_log_failed();
            }
            job
        })
    }

    /// Applies a flush's result to the log and the replica's state machine, and releases the lock.
    fn end_flush(&self, mut inner: MutexGuard<'_, Inner>, job: FlushJob, result: io::Result<()>) {
        // The partition was closed or deleted meanwhile, so no request waits for this flush.
        let Some(log) = inner.log.as_mut() else { return };
        match log.flushing().finish_flush(job, result) {
            Ok(upto) if inner.replica.leader().is_some() => {
                let before = inner.replica.high_watermark();
                self.inbox.deliver(&mut inner, Some(upto));
                if inner.replica.awaits_followers() {
                    self.flusher.note_leader_flush(inner.replica.high_watermark() > before);
                }
            }
            Ok(upto) => inner.step(Input::Flushed { upto }),
            Err(error) if error.is_postponed() => {
                inner.condition.postpone_flush();
                let Inner { activity, replica, clock, .. } = &mut *inner;
                activity.wake(replica, &**clock);
            }
            Err(error) => inner.fail(&error.to_string()),
        }
        self.release(inner);
    }
}
