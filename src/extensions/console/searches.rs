//! The thread that runs the web console's record searches, at a low priority. The first search
//! starts it.
//!
//! A single thread limits searches to one core. The thread stays alive between searches. The
//! allocator keeps freed fetch buffers for each thread, so a new thread for every search would use
//! more and more memory.

use super::error::Error;
use crate::limits::console::{NODE_WAIT_MS, SEARCHES_MAX};
use futures::{FutureExt as _, StreamExt as _};
use purlin_base::env::fair_semaphore::{FairPermit, FairSemaphore};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::sync::mpsc;

/// How much higher the search thread's nice value is than that of the node's other threads.
const SEARCH_NICENESS: i32 = 10;

pub(super) struct Searches {
    /// Limits the searches that run at once, in all and per user. Each holds one permit, its
    /// *turn*.
    turns: FairSemaphore,
    /// Sends searches to the thread. It is `None` until the first search.
    jobs: Mutex<Option<mpsc::Sender<spawn::LocalWork>>>,
    shutdown: Shutdown,
}

impl Searches {
    pub(super) fn new(shutdown: Shutdown) -> Self {
        Self {
            turns: FairSemaphore::new(SEARCHES_MAX, SEARCHES_MAX / 2),
            jobs: Mutex::default(),
            shutdown,
        }
    }

    /// Takes a permit to run one search. It waits briefly before it refuses, because a search that
    /// was cancelled, or must make room for this user, needs a moment to end.
    pub(super) async fn turn(&self, user: &str) -> Result<FairPermit, Error> {
        tokio::time::timeout(Duration::from_millis(NODE_WAIT_MS), self.turns.take(user))
            .await
            .map_err(|_| Error::Busy)
    }

    /// Starts a search that holds a turn.
    pub(super) fn start(&self, search: spawn::LocalWork) -> Result<(), Error> {
        let mut jobs = self.jobs.lock();
        // A closed channel means that the thread could not start. The sender is dropped, so that
        // the thread is started again.
        jobs.take_if(|sender| sender.is_closed());
        let jobs = jobs.get_or_insert_with(|| {
            let (sender, jobs) = mpsc::channel(SEARCHES_MAX);
            let shutdown = self.shutdown.clone();
            spawn::runtime_thread(
                "purlin-search",
                Box::new(move || serve(jobs, shutdown).boxed_local()),
            );
            sender
        });
        jobs.try_send(search).map_err(|_| Error::Internal)
    }
}

async fn serve(mut jobs: mpsc::Receiver<spawn::LocalWork>, mut shutdown: Shutdown) {
    purlin_base::env::process::lower_thread_priority(SEARCH_NICENESS);
    let run = |search: spawn::LocalWork| async move {
        if let Err(panic) = AssertUnwindSafe(search()).catch_unwind().await {
            spawn::count_panic("console search", panic.as_ref());
        }
    };
    let jobs = futures::stream::poll_fn(|context| jobs.poll_recv(context));
    tokio::select! {
        () = jobs.for_each_concurrent(None, run) => {}
        () = shutdown.wait() => {}
    }
}
