//! The thread that serves the web console's API requests. The first request starts it.

use super::error::Error;
use super::state::Console;
use super::{Host, api};
use crate::limits::console::{REQUEST_MS_MAX, REQUESTS_MAX, SESSION_IDLE_MS};
use axum::extract::Request;
use axum::response::Response;
use futures::{FutureExt as _, StreamExt as _};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::metrics;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// One API request, and the channel for its response.
struct Job {
    request: Request,
    reply: oneshot::Sender<Result<Response, Error>>,
}

pub(super) struct Worker {
    /// The node that the console runs on.
    host: Arc<dyn Host>,
    shutdown: Shutdown,
    /// The queue of the console's thread, or `None` until the thread is started.
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
}

impl Worker {
    pub(super) fn new(host: Arc<dyn Host>, shutdown: Shutdown) -> Self {
        Self { host, shutdown, jobs: Mutex::default() }
    }

    /// Serves a request on the console's thread. Dropping the future cancels the work.
    pub(super) async fn call(&self, request: Request) -> Result<Response, Error> {
        let timeout_error = if request.uri().path().starts_with("/api/v1/actions/") {
            Error::OutcomeUnknown(Error::Timeout.to_string())
        } else {
            Error::Timeout
        };
        let (reply, response) = oneshot::channel();
        let jobs = self.jobs();
        let call = async {
            jobs.send(Job { request, reply }).await.map_err(|_| Error::Internal)?;
            response.await.unwrap_or(Err(Error::Internal))
        };
        let limit = Duration::from_millis(REQUEST_MS_MAX);
        tokio::time::timeout(limit, call).await.unwrap_or(Err(timeout_error))
    }

    /// Returns the thread's queue, and starts the thread if it does not run.
    fn jobs(&self) -> mpsc::Sender<Job> {
        let mut jobs = self.jobs.lock();
        // A closed channel means that the thread could not start. It is dropped, so that the thread
        // is started again.
        jobs.take_if(|sender| sender.is_closed());
        jobs.get_or_insert_with(|| self.start()).clone()
    }

    fn start(&self) -> mpsc::Sender<Job> {
        let (sender, jobs) = mpsc::channel(REQUESTS_MAX);
        let host = Arc::clone(&self.host);
        let shutdown = self.shutdown.clone();
        // The node's metrics count the console's denials too.
        let recorder = metrics::current();
        spawn::runtime_thread(
            "purlin-console",
            Box::new(move || {
                metrics::install(recorder);
                serve(host, jobs, shutdown).boxed_local()
            }),
        );
        sender
    }
}

async fn serve(host: Arc<dyn Host>, mut jobs: mpsc::Receiver<Job>, mut shutdown: Shutdown) {
    let console = Console::new(host, shutdown.clone());
    let jobs = futures::stream::poll_fn(|context| jobs.poll_recv(context));
    let close_idle_sessions = async {
        let pause = Duration::from_millis(SESSION_IDLE_MS / 4);
        while tokio::time::timeout(pause, shutdown.wait()).await.is_err() {
            console.sessions.close_idle();
        }
    };
    tokio::select! {
        () = jobs.for_each_concurrent(REQUESTS_MAX, |job| run(&console, job)) => {}
        () = close_idle_sessions => {}
    }
}

async fn run(console: &Console, Job { request, mut reply }: Job) {
    let (head, body) = request.into_parts();
    let outcome = tokio::select! {
        outcome = AssertUnwindSafe(api::respond(console, &head, body)).catch_unwind() => outcome,
        () = reply.closed() => return,
    };
    match outcome {
        Ok(response) => drop(reply.send(response)),
        Err(panic) => spawn::count_panic("console request", panic.as_ref()),
    }
}
