//! Bounds the parsing, comparing and listing of schemas that one node's registry does at once.

use crate::limits::COMPUTATIONS_MAX;
use crate::state::{Error, code};
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::spawn;
use tokio::sync::{Mutex, MutexGuard};

/// The number of locks for registrations. Subjects whose names hash to the same lock share it.
const SUBJECT_LOCKS: usize = 64;

/// Bounds the slow work of a node.
#[derive(Debug)]
pub(super) struct WorkerPools {
    /// The pool that parses and compares schemas.
    pub(super) parsing: WorkerPool,
    /// The pool for reads, which is separate so that slow comparisons do not delay them.
    pub(super) reading: WorkerPool,
    /// The locks that serialise the registrations of each subject.
    subjects: [Mutex<()>; SUBJECT_LOCKS],
}

/// A few threads of the blocking pool.
#[derive(Debug)]
pub(super) struct WorkerPool(FairSemaphore);

impl Default for WorkerPools {
    fn default() -> Self {
        let pool = || WorkerPool(FairSemaphore::new(COMPUTATIONS_MAX + 1, COMPUTATIONS_MAX));
        let subjects = std::array::from_fn(|_| Mutex::new(()));
        Self { parsing: pool(), reading: pool(), subjects }
    }
}

impl WorkerPools {
    /// Locks a subject for a registration. Concurrent registrations would keep invalidating each
    /// other's compatibility checks.
    pub(super) async fn lock_subject(&self, subject: &str) -> MutexGuard<'_, ()> {
        self.subjects[crc32c::crc32c(subject.as_bytes()) as usize % SUBJECT_LOCKS].lock().await
    }
}

impl WorkerPool {
    /// Runs `work` on the blocking pool, once a thread is free for the user `owner`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        owner: &str,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let slot = self.0.take(owner).await;
        let done = spawn::blocking("schema registry", move || {
            let _slot = slot;
            work()
        });
        let failed = || Err(Error::new(code::TIMEOUT, "The request failed; see the node's log."));
        done.await.unwrap_or_else(failed)
    }
}
