//! Reads a queue's log in the background, without a fetch. Each refresh reads a bounded amount.
//!
//! A *queue* is a loaded share-partition, a *job* is one of its records, and a *refresh* is the
//! node's periodic pass over all queues. The reads find jobs with a later delivery time, and
//! waiting jobs that compaction has removed.
//!
//! A job is *delayed* if its header names a later delivery time, and it *waits* while a delay, a
//! back-off or an earlier job of its key holds it back.

use super::Error;
use super::batches::Read;
use super::memory::WaitingMemory;
use super::queue::{Inner, Queue};
use super::read::Reader;
use super::state::{Acquisition, Scan, VerificationScope};
use crate::limits::delivery::{FIRST_READ_BYTES, REFRESH_MS};
use purlin_base::types::Offset;
use purlin_replication::partition::Isolation;
use std::ops::Range;
use std::time::Duration;

/// Bytes that a node reads in one refresh, for all of its queues.
const REFRESH_READ_BYTES_MAX: usize = 8 << 20;

/// How many offsets the search for a queue's first delayed job may fall behind the log's end. If it
/// falls further behind, it skips ahead, so a busy queue is only sampled.
const SAMPLE_LAG_MAX: i64 = 10_000;

/// The offsets in which to look for delayed jobs next, if the log has any of them yet.
fn read_ahead_range(inner: &Inner, _: &Acquisition) -> Option<Range<Offset>> {
    inner.state.read_ahead_range().filter(|offsets| offsets.start < inner.readable_end())
}

/// The background reads of one refresh of a node's queues, which share a budget of bytes.
pub(super) struct Inspection<'a> {
    /// The node's memory budget for waiting jobs.
    memory: &'a WaitingMemory,
    /// The bytes that this refresh has read so far.
    bytes: usize,
}

impl<'a> Inspection<'a> {
    pub(super) fn new(memory: &'a WaitingMemory) -> Self {
        Self { memory, bytes: 0 }
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.bytes >= REFRESH_READ_BYTES_MAX
    }

    /// Runs the background reads of one queue. Failed reads are ignored, since a fetch reports
    /// them.
    pub(super) async fn inspect(&mut self, queue: &Queue, is_compacted: bool) {
        if !self.is_exhausted() {
            let _ = self.find_first_delay(queue).await;
            let _ = self.read_ahead(queue).await;
            if is_compacted {
                let _ = self.verify_waiting_jobs(queue, VerificationScope::Blocking).await;
                let _ = self.verify_waiting_jobs(queue, VerificationScope::All).await;
            }
        }
        let mut inner = queue.lock();
        // The index is the stored list of waiting jobs, from which a new leader loads them.
        inner.state.refresh_index();
        if inner.state.needs_write() {
            queue.store_wakeup.notify_one();
        }
    }

    /// Reads ahead of the group's fetches, to find delayed jobs while the members are busy or away.
    async fn read_ahead(&mut self, queue: &Queue) -> Result<(), Error> {
        let Ok(mut reader) = queue.reader.try_lock() else { return Ok(()) };
        let Reader { sizes, ahead, .. } = &mut *reader;
        if ahead.is_exhausted() || !self.memory.allows_read_ahead() {
            return Ok(());
        }
        let before = self.bytes;
        let admit = |scan: &mut Scan, bytes: usize| {
            ahead.admit(scan, bytes, queue.clock.now());
            self.bytes += bytes;
            !ahead.is_exhausted() && !self.is_exhausted() && self.memory.allows_read_ahead()
        };
        let result = queue.scan(&Acquisition::probe(), read_ahead_range, None, sizes, admit).await;
        if self.bytes > before {
            // The task that writes to the share coordinator also times the delayed jobs. It is
            // woken, because a job that was just read may be due before its next wakeup.
            queue.store_wakeup.notify_one();
        }
        result.map(drop)
    }

    /// Reads a few batches at `from`, and charges them to the budget.
    async fn read_sample(&mut self, queue: &Queue, from: Offset) -> Result<Read, Error> {
        let read =
            queue.read(from, FIRST_READ_BYTES, true, Isolation::ReadUncommitted, None).await?;
        self.bytes += read.bytes.len();
        Ok(read)
    }

    /// Looks for a first delayed job, so that the metrics count it although no member fetches.
    async fn find_first_delay(&mut self, queue: &Queue) -> Result<(), Error> {
        let offsets = {
            let mut inner = queue.lock();
            if inner.delay_watch.searched(&inner.settings).is_none() {
                return Ok(());
            }
            let end = inner.offsets.high_watermark;
            let earliest = inner.offsets.log_start.max(end.plus(-SAMPLE_LAG_MAX));
            inner.delay_watch.next_sample(earliest, end)..end
        };
        if offsets.is_empty() || queue.partition.tiered().is_remote(offsets.start) {
            return Ok(());
        }
        let read = self.read_sample(queue, offsets.start).await?;
        if !queue.detect_first_delay(&read).await?
            && let Some(offsets) = read.offsets()
        {
            queue.lock().delay_watch.record_sampled(offsets.end);
        }
        Ok(())
    }

    /// Checks that a few waiting jobs are still in a compacted log. A job that compaction removed
    /// is counted as expired, and no longer blocks its key.
    async fn verify_waiting_jobs(
        &mut self,
        queue: &Queue,
        scope: VerificationScope,
    ) -> Result<(), Error> {
        let compactions = queue.partition.compaction().runs();
        let Some(offset) = queue.lock().state.next_to_verify(scope, compactions) else {
            return Ok(());
        };
        let read = self.read_sample(queue, offset).await?;
        let (scan, _) = queue.unpack(read.is_compressed(), move || read.scan(offset, None)).await?;
        queue.lock_refreshed()?.state.verify(scope, &scan);
        Ok(())
    }
}

impl Queue {
    /// Reports failed downloads from the bucket. A fetch starts such a download but does not wait
    /// for it, so this task does. The health report thus shows a failure even while the members
    /// work on other jobs. Never returns.
    pub(super) async fn watch_downloads(&self) {
        loop {
            self.downloads_wakeup.notified().await;
            while let Some(why) = Box::pin(self.probe_download()).await {
                self.lock().risks.set_unreadable(Some(why));
                tokio::time::sleep(Duration::from_millis(REFRESH_MS)).await;
            }
            self.lock().risks.set_unreadable(None);
        }
    }

    /// Downloads the next job if only the bucket (the object store) has it. Returns the cause if
    /// that fails.
    async fn probe_download(&self) -> Option<String> {
        let log = self.partition.tiered();
        let (offset, isolation, _) =
            self.next_read().ok()?.filter(|(at, ..)| log.is_remote(*at))?;
        match Error::from(
            log.read_awaiting_downloads(self.request(offset, 0, true, isolation)).await.err()?,
        ) {
            Error::Storage(cause) => Some(format!("offset {offset}: {cause}")),
            _ => None,
        }
    }
}
