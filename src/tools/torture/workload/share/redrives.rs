//! A client of the torture workload `share` that acts as an operator. It redrives dead letters,
//! which means resending them to their queue, and is often interrupted on purpose.

use super::QueueWorkload;
use purlin_client_core::redrive::{DeadLetters, Options, Stopped};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The time limit of a redrive that is not meant to be interrupted.
const RUN_MS_MAX: u64 = 10_000;

impl QueueWorkload {
    /// Redrives until the run is over. Most attempts are cancelled at a random time within the
    /// duration of the last complete one.
    pub(super) async fn keep_redriving(self) {
        let mut rng = self.new_rng();
        let mut usual_ms = 0;
        while self.back_off().await {
            sleep(Duration::from_millis(rng.below(3_000))).await;
            let limit_ms = if rng.chance(60) { rng.below(usual_ms + 1) } else { RUN_MS_MAX };
            let begun = Instant::now();
            match timeout(Duration::from_millis(limit_ms), self.redrive()).await {
                Ok(Ok(())) => usual_ms = begun.elapsed().as_millis() as u64,
                _ => self.record_reached("redrive interrupted"),
            }
        }
    }

    /// Redrives the queue's dead letters once, if the cluster supports that.
    pub(super) async fn redrive(&self) -> Result<(), Stopped> {
        // This flag says that the cluster supports delayed records and redrives.
        if self.share.has_waiting_jobs.load(Ordering::Relaxed)
            && let Some(letters) = DeadLetters::open(
                self.cluster().await?,
                &self.name(),
                Some(self.dead_letter_topic()),
            )
            .await?
        {
            let options = Options { discards: self.queue.is_compacted, ..Options::default() };
            if letters.redrive(options, &|_| ()).await?.total(|row| row.sent) > 0 {
                self.record_reached("dead letters redriven");
            }
        }
        Ok(())
    }
}
