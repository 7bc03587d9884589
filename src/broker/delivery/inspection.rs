//! What a leader reads of a queue's log without a fetch, a bounded amount at each refresh.

use super::Error;
use super::queue::{Inner, Queue};
use super::state::{Round, Scan, Take};
use crate::limits::delivery::{FIRST_READ_BYTES, REFRESH_MS};
use crate::partition::Isolation;
use crate::types::Offset;
use std::ops::Range;
use std::time::Duration;

/// How far the search for ignored delays may fall behind the log's end. A busier queue is only sampled.
const SAMPLE_LAG_MAX: i64 = 10_000;

fn unread_ahead(inner: &Inner, _: &Take) -> Option<Range<Offset>> {
    inner.state.unread_ahead().filter(|offsets| offsets.start < inner.readable_end())
}

impl Queue {
    /// Ignores failed reads, which a fetch reports.
    pub(super) async fn inspect(&self, is_compacted: bool) {
        let _ = self.look_ahead().await;
        let _ = self.find_ignored_delay().await;
        if is_compacted {
            let _ = self.verify(Round::Blocking).await;
            let _ = self.verify(Round::All).await;
        }
        let mut inner = self.lock();
        inner.state.refresh_index();
        if inner.state.needs_write() {
            self.work.notify_one();
        }
    }

    /// Learns of delayed jobs while the members are busy or away.
    async fn look_ahead(&self) -> Result<(), Error> {
        let (offsets, follows_retention) = {
            let inner = self.lock();
            let Some(offsets) = unread_ahead(&inner, &Take::probe()) else { return Ok(()) };
            (offsets, inner.state.totals().expired > 0)
        };
        // An abandoned group would download every block on its way out.
        if follows_retention && self.partition.tiered().is_remote(offsets.start) {
            return Ok(());
        }
        let Ok(mut reader) = self.turn.try_lock() else { return Ok(()) };
        let result = self.scan(&Take::probe(), unread_ahead, None, &mut reader.sizes).await;
        // A job may be due before the store's task would wake.
        self.work.notify_one();
        result.map(drop)
    }

    async fn sample(&self, from: Offset) -> Result<Scan, Error> {
        let read =
            self.read(from, FIRST_READ_BYTES, true, Isolation::ReadUncommitted, None).await?;
        let (scan, _) = self.unpack(read.is_compressed(), move || read.scan(from, None)).await?;
        Ok(scan)
    }

    /// Looks for a delayed job in a group without the config, whose fetches do not open batches.
    async fn find_ignored_delay(&self) -> Result<(), Error> {
        let (from, end) = {
            let mut inner = self.lock();
            let end = inner.offsets.high_watermark;
            if inner.settings.delays || inner.settings.has_delay_config {
                inner.hazards.set_ignored_delay(None, self.clock.monotonic_ms());
                inner.sampled = inner.state.start();
                return Ok(());
            }
            // Records that cannot be read are not tried again.
            let from = std::mem::replace(&mut inner.sampled, end);
            (from.max(inner.offsets.log_start).max(end.plus(-SAMPLE_LAG_MAX)), end)
        };
        if from >= end || self.partition.tiered().is_remote(from) {
            return Ok(());
        }
        let (scan, now) = (self.sample(from).await?, self.clock.now());
        let mut inner = self.lock();
        inner.sampled = scan.offsets.end;
        if let Some(job) = scan.records.iter().find(|job| job.deliver_at > Some(now)) {
            inner.hazards.set_ignored_delay(Some(job.offset), self.clock.monotonic_ms());
        }
        Ok(())
    }

    /// Follows the downloads that fetches begin and do not wait for, so that health knows of a
    /// failure while the members work on other jobs. Never returns.
    pub(super) async fn watch_downloads(&self) {
        loop {
            self.downloads.notified().await;
            while let Some(why) = Box::pin(self.download_failure()).await {
                self.lock().hazards.set_unreadable(Some(why));
                tokio::time::sleep(Duration::from_millis(REFRESH_MS)).await;
            }
            self.lock().hazards.set_unreadable(None);
        }
    }

    /// Why the next job cannot be read, if only the bucket has it.
    async fn download_failure(&self) -> Option<String> {
        let log = self.partition.tiered();
        let (offset, isolation, _) =
            self.next_read().ok()?.filter(|(at, ..)| log.is_remote(*at))?;
        match Error::from(log.read_loaded(self.request(offset, 0, true, isolation)).await.err()?) {
            Error::Storage(cause) => Some(format!("offset {offset}: {cause}")),
            _ => None,
        }
    }

    /// Looks for a few waiting jobs in a compacted log. A removed one is counted, and frees its key.
    async fn verify(&self, round: Round) -> Result<(), Error> {
        let Some(offset) = self.lock().state.next_to_verify(round) else { return Ok(()) };
        let scan = self.sample(offset).await?;
        self.current()?.state.verify(round, &scan);
        Ok(())
    }
}
