//! The thread that runs searches, at a low priority. The first search starts it.
//!
//! One thread bounds their CPU use to one core. It stays, because the allocator would keep the
//! freed fetch buffers of each new thread.

use super::error::Error;
use super::worker::start_thread;
use crate::env::shutdown::Shutdown;
use crate::env::spawn;
use crate::limits::console::{NODE_WAIT_MS, SEARCH_NICENESS, SEARCHES_MAX};
use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Creates a future on the thread that runs it.
pub(super) type Work = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

type Job = (Work, OwnedSemaphorePermit);

pub(super) struct Searches {
    turns: Arc<Semaphore>,
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
    shutdown: Shutdown,
}

impl Searches {
    pub(super) fn new(shutdown: Shutdown) -> Self {
        Self { turns: Arc::new(Semaphore::new(SEARCHES_MAX)), jobs: Mutex::default(), shutdown }
    }

    /// Starts a search, unless too many are running.
    pub(super) async fn start(&self, search: Work) -> Result<(), Error> {
        // One that was just cancelled needs a moment to end.
        let turn = Arc::clone(&self.turns).acquire_owned();
        let turn = tokio::time::timeout(Duration::from_millis(NODE_WAIT_MS), turn).await;
        let turn = turn.ok().and_then(Result::ok).ok_or(Error::Busy)?;
        let mut jobs = self.jobs.lock().unwrap_or_else(PoisonError::into_inner);
        // A thread that could not start is tried again.
        jobs.take_if(|sender| sender.is_closed());
        let jobs = jobs.get_or_insert_with(|| {
            let (sender, jobs) = mpsc::channel(SEARCHES_MAX);
            let shutdown = self.shutdown.clone();
            start_thread("purlin-search", Box::new(move || serve(jobs, shutdown).boxed_local()));
            sender
        });
        jobs.try_send((search, turn)).map_err(|_| Error::Internal)
    }
}

async fn serve(mut jobs: mpsc::Receiver<Job>, mut shutdown: Shutdown) {
    // On Linux this concerns only this thread, and the jq processes that it starts.
    let _ = rustix::process::nice(SEARCH_NICENESS);
    let run = |(search, turn): Job| async move {
        if let Err(panic) = AssertUnwindSafe(search()).catch_unwind().await {
            spawn::count_panic("console search", panic.as_ref());
        }
        drop(turn);
    };
    let jobs = futures::stream::poll_fn(|context| jobs.poll_recv(context));
    tokio::select! {
        () = jobs.for_each_concurrent(None, run) => {}
        () = shutdown.wait() => {}
    }
}
