//! Repeating an attempt after transient errors, for a limited time.

use crate::Error;
use purlin_base::env::backoff::Backoff;
use std::time::Duration;
use tokio::time::Instant;

/// The attempts of one call. The time limit only prevents further attempts, and interrupts none.
#[derive(Debug)]
pub struct Retry {
    backoff: Backoff,
    started: Instant,
    limit: Duration,
}

impl Retry {
    pub fn new(backoff: Backoff, limit: Duration) -> Self {
        Self { backoff, started: Instant::now(), limit }
    }

    /// Repeats an idempotent `attempt` while its errors are transient.
    pub async fn run<T, F: Future<Output = Result<T, Error>>>(
        mut self,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        loop {
            match attempt().await {
                Err(error) => self.after(error).await?,
                done => return done,
            }
        }
    }

    /// Waits for the next attempt. Returns `error` if it is permanent, or the time is up.
    pub(crate) async fn after(&mut self, error: Error) -> Result<(), Error> {
        if error.is_retriable() && self.wait().await { Ok(()) } else { Err(error) }
    }

    /// Waits for the next attempt. Returns false at once if the time is up.
    pub(crate) async fn wait(&mut self) -> bool {
        let has_time = self.has_time();
        if has_time {
            self.pause().await;
        }
        has_time
    }

    /// Waits for the next attempt, even if the time is up.
    pub(crate) async fn pause(&mut self) {
        self.backoff.wait().await;
    }

    pub(crate) fn has_time(&self) -> bool {
        self.elapsed() < self.limit
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::protocol::ErrorCode::{InvalidRequest, LeaderNotAvailable};

    #[tokio::test(start_paused = true)]
    async fn only_transient_errors_are_retried_and_only_until_the_limit() {
        for (code, expected_ms) in [(InvalidRequest, 0), (LeaderNotAvailable, 100 + 200 + 400)] {
            let started = Instant::now();
            let retry = Retry::new(Backoff::new(100), Duration::from_millis(500));
            let outcome = retry.run(|| async { Err::<(), _>(Error::refused("x", code, None)) });
            assert_eq!(outcome.await.unwrap_err().code(), Some(code));
            assert_eq!(started.elapsed().as_millis(), expected_ms);
        }
    }
}
