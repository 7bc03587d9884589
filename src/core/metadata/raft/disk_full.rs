//! Retries metadata writes while the disk is full.
//!
//! openraft treats every storage error as fatal. A full disk is not: nothing was written, and space
//! may be freed at any time. While a write waits here, this Raft member responds to nobody, like a
//! paused process. The rest of the group goes on, and elects another leader if necessary.
//!
//! Only idempotent writes, or those that changed nothing, are retried. A shutdown ends every wait.

use crate::limits::METADATA_DISK_FULL_RETRY_MS;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Tells a full disk from a broken one, and waits for space. Clones share one shutdown.
#[derive(Debug, Clone)]
pub(super) struct DiskFullRetry(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Becomes true when the member shuts down, which ends all waits.
    stopping: watch::Sender<bool>,
    /// How many writes wait.
    waiting: AtomicUsize,
}

/// Counts one waiting write until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn begin(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl DiskFullRetry {
    pub(super) fn new() -> Self {
        let stopping = watch::Sender::new(false);
        let waiting = AtomicUsize::new(0);
        Self(Arc::new(Shared { stopping, waiting }))
    }

    /// Whether a write waits for space. The member responds to nobody meanwhile.
    pub(super) fn has_waiting_write(&self) -> bool {
        self.0.waiting.load(Ordering::Acquire) > 0
    }

    /// Ends all present and future waits, so that a write to a full disk fails.
    pub(super) fn stop_waiting(&self) {
        self.0.stopping.send_replace(true);
    }

    /// Resolves once the member shuts down.
    pub(super) async fn stopped(&self) {
        // The sender lives as long as `self`.
        let _ = self.0.stopping.subscribe().wait_for(|stopping| *stopping).await;
    }

    /// Repeats `work` until the disk has space for it.
    ///
    /// # Errors
    /// Returns the error of `work`. A full disk is an error only after [`Self::stop_waiting`].
    pub(super) async fn wait_for<T, F: Future<Output = io::Result<T>>>(
        &self,
        what: &str,
        mut work: impl FnMut() -> F,
    ) -> io::Result<T> {
        let mut waiting = None;
        loop {
            let error = match work().await {
                Err(error) if is_full(&error) => error,
                result => {
                    if waiting.is_some() && result.is_ok() {
                        purlin_base::info!(what, "disk space recovered; accepting metadata writes");
                    }
                    return result;
                }
            };
            if waiting.is_none() {
                purlin_base::error!(
                    what, %error,
                    "a metadata write is waiting for disk space or a file descriptor"
                );
                waiting = Some(Waiting::begin(&self.0.waiting));
            }
            let pause = Duration::from_millis(METADATA_DISK_FULL_RETRY_MS);
            if tokio::time::timeout(pause, self.stopped()).await.is_ok() {
                return Err(error);
            }
        }
    }
}

/// Whether the error is a lack of disk space, of quota or of file descriptors.
fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        || matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}
