//! Distinguishes a slow reader from one that has stopped.
//!
//! A blocked write resumes only after many bytes have left, so a slow reader can block it for a
//! long time. The socket's count of unsent bytes shows that such a reader still makes progress.

use purlin_base::env::socket;
use std::os::fd::RawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// How often a blocked write checks whether its client still reads.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Watches a socket's progress for as long as a write to it is blocked.
pub(super) struct StallDetector {
    socket: RawFd,
    /// The timer for the next check.
    check: Pin<Box<Sleep>>,
    last_progress: Instant,
    /// The socket's count of unsent bytes at the previous check.
    unsent_bytes: usize,
}

impl StallDetector {
    pub(super) fn new(socket: RawFd) -> Self {
        let unsent_bytes = socket::unsent_bytes(socket);
        Self {
            socket,
            check: Box::pin(sleep(CHECK_INTERVAL)),
            last_progress: Instant::now(),
            unsent_bytes,
        }
    }

    /// Becomes ready at each check, with the time since the last progress, or `None` if bytes were
    /// sent since the previous check.
    pub(super) fn poll_check(&mut self, context: &mut Context<'_>) -> Poll<Option<Duration>> {
        ready!(self.check.as_mut().poll(context));
        self.check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        let bytes = socket::unsent_bytes(self.socket);
        if std::mem::replace(&mut self.unsent_bytes, bytes) == bytes {
            return Poll::Ready(Some(self.last_progress.elapsed()));
        }
        self.last_progress = Instant::now();
        Poll::Ready(None)
    }
}
