//! The one thread that makes the Raft log durable.
//!
//! Flushes, votes, truncations and purges all run here, in the order in which they were requested.
//!
//! Invariant: after a sync failed, no flush ever succeeds again.

use crate::limits::METADATA_DISK_FULL_RETRY_MS;
use purlin_base::env::spawn;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_storage::Log;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// The most writes that may be queued for the Raft log's thread.
const METADATA_LOG_QUEUE_MAX: usize = 64;
/// Retries of a metadata flush that found no free file descriptor; about a minute's worth.
const FLUSH_RETRIES_MAX: u32 = 300;

/// The log, with its lock: readers and appenders on one side, the writer thread on the other.
#[derive(Debug)]
pub(super) struct SharedLog(Mutex<Log>);

impl SharedLog {
    pub(super) fn new(log: Log) -> Arc<Self> {
        Arc::new(Self(Mutex::new(log)))
    }

    /// Locks the log. Callers hold the lock briefly, and never across an await or a sync.
    pub(super) fn lock(&self) -> MutexGuard<'_, Log> {
        // No thread sees another's half-done change, because a failed write marks the log as failed
        // for good.
        self.0.lock()
    }

    /// Syncs what was appended so far.
    pub(super) fn flush(&self) -> io::Result<()> {
        for _ in 0..FLUSH_RETRIES_MAX {
            match self.flush_once() {
                // The flush is retried. A failed sync would have marked the log as failed, so this
                // error was a lack of file descriptors.
                Err(_) if self.lock().failure().is_none() => {}
                result => return result,
            }
            std::thread::sleep(Duration::from_millis(METADATA_DISK_FULL_RETRY_MS));
        }
        self.flush_once()
    }

    /// Makes one attempt to sync. The sync itself runs without the log's lock.
    fn flush_once(&self) -> io::Result<()> {
        let job = self.lock().flushing().start_flush();
        let Some(job) = job else {
            return match self.lock().failure() {
                Some(reason) => Err(io::Error::other(reason.to_owned())),
                None => Ok(()),
            };
        };
        let result = job.run();
        let finished = self.lock().flushing().finish_flush(job, result);
        finished.map(|_| ()).map_err(io::Error::other)
    }
}

/// A queued write, which sends its own result.
type Job = Box<dyn FnOnce() + Send>;

/// Sends work to the thread. The thread ends when the last `Writer` is dropped.
#[derive(Debug, Clone)]
pub(super) struct Writer(mpsc::Sender<Job>);

impl Writer {
    pub(super) fn start() -> io::Result<(Self, std::thread::JoinHandle<()>)> {
        let (sender, mut jobs) = mpsc::channel::<Job>(METADATA_LOG_QUEUE_MAX);
        let thread = spawn::thread("raft-log", move || {
            while let Some(job) = jobs.blocking_recv() {
                job();
            }
        })?;
        Ok((Self(sender), thread))
    }

    /// Runs `task` on the thread after all earlier tasks, and returns its result.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        task: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        #[cfg(test)]
        let _held = super::tests::hold_clock();
        let (response, result) = tokio::sync::oneshot::channel();
        let job = Box::new(move || {
            // The caller may have been shut down meanwhile.
            let _ = response.send(task());
        });
        self.0.send(job).await.map_err(|_| thread_ended())?;
        result.await.map_err(|_| thread_ended())?
    }
}

fn thread_ended() -> io::Error {
    io::Error::other("the thread that writes the Raft log has ended")
}
