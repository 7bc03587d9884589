//! Sends a schema registry request to one node after another, until one serves it.

use super::Error;
use super::http::Http;
use super::kafka::Kafka;
use crate::limits::schema_client::{BACKOFF_MS, REACH_MS_MAX, RETRY_MS_MAX};
use purlin_admin_api::registry::{NOT_ENABLED, Reply, Request};
use purlin_client_core::cluster::Backoff;
use serde::Deserialize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// How requests reach the registry.
pub(super) enum Backend {
    /// Over the Kafka connections to a Purlin cluster's nodes.
    Kafka(Kafka),
    /// Over the registry's REST API.
    Http(Http),
    Local(Local),
}

/// Serves a request within this process.
pub(super) type Local =
    Box<dyn Fn(Request) -> futures::future::BoxFuture<'static, Reply> + Send + Sync>;

/// Why one node gave no reply.
pub(super) enum AttemptError {
    /// The request did not reach the node, so it was not executed.
    Unreachable(String),
    /// The connection ended. The node may have executed the request, or may not be a registry.
    Dropped(String),
    /// The node was reached but gave no final answer, as on a timeout. It may have executed the
    /// request.
    Interrupted(String),
    /// Another attempt would fail in the same way.
    Final(Error),
}

/// Sends requests to a registry, with failover and retries.
pub(super) struct Transport {
    route: Backend,
    /// The index of the node that served the last request. It is tried first.
    preferred: AtomicUsize,
}

/// A successful or refused request.
pub(super) struct Outcome {
    pub(super) body: Result<String, Error>,
    /// Whether an earlier attempt may have been executed too.
    pub(super) may_be_duplicate: bool,
}

/// The body of a registry's error response.
#[derive(Deserialize)]
struct Problem {
    error_code: u32,
    #[serde(default)]
    message: String,
}

impl Transport {
    pub(super) fn new(route: Backend) -> Self {
        Self { route, preferred: AtomicUsize::new(0) }
    }

    pub(super) async fn call(&self, request: &Request) -> Result<Outcome, Error> {
        let started = Instant::now();
        let mut backoff = Backoff::new(BACKOFF_MS);
        let is_past = |ms| started.elapsed() >= Duration::from_millis(ms);
        let mut may_be_duplicate = false;
        loop {
            let nodes = match &self.route {
                Backend::Kafka(kafka) => kafka.nodes(),
                Backend::Http(http) => http.nodes(),
                Backend::Local(_) => vec!["this node".to_owned()],
            };
            let first = self.preferred.load(Ordering::Relaxed);
            let mut causes = Vec::new();
            let mut is_absent = false;
            let mut is_reached = false;
            for index in (0..nodes.len()).map(|step| (first + step) % nodes.len()) {
                let node = &nodes[index];
                let reply = match &self.route {
                    Backend::Kafka(kafka) => kafka.send(node, request).await,
                    Backend::Http(http) => http.send(node, request).await,
                    Backend::Local(serve) => Ok(serve(request.clone()).await),
                };
                match reply.and_then(|reply| interpret(node, reply)) {
                    Ok(body) => {
                        self.preferred.store(index, Ordering::Relaxed);
                        return Ok(Outcome { body, may_be_duplicate });
                    }
                    Err(AttemptError::Final(Error::Absent)) => is_absent = true,
                    Err(AttemptError::Final(error)) => return Err(error),
                    Err(AttemptError::Unreachable(cause)) => {
                        causes.push(format!("{node}: {cause}"))
                    }
                    Err(AttemptError::Dropped(cause)) => {
                        may_be_duplicate = true;
                        causes.push(format!("{node}: {cause}"));
                    }
                    Err(AttemptError::Interrupted(cause)) => {
                        (may_be_duplicate, is_reached) = (true, true);
                        causes.push(format!("{node}: {cause}"));
                    }
                }
                if is_past(RETRY_MS_MAX) {
                    break;
                }
            }
            if is_absent && !is_reached {
                return Err(Error::Absent);
            }
            if is_past(if is_reached { RETRY_MS_MAX } else { REACH_MS_MAX }) {
                return Err(Error::Unavailable(causes.join("; ")));
            }
            backoff.wait().await;
            if let Backend::Kafka(kafka) = &self.route {
                kafka.refresh().await;
            }
        }
    }
}

/// Returns the reply's body, or the registry's refusal as the inner error. The outer error means
/// that the node did not serve the request.
fn interpret(node: &str, reply: Reply) -> Result<Result<String, Error>, AttemptError> {
    let status = u32::from(reply.status);
    if (200..300).contains(&status) {
        return Ok(Ok(reply.body));
    }
    let problem = serde_json::from_str::<Problem>(&reply.body).ok();
    let (code, message) = match problem {
        // Some registries give the bare status as the code.
        Some(Problem { error_code, message }) if error_code / 100 != status => {
            (status * 100 + 1, message)
        }
        Some(Problem { error_code, message }) => (error_code, message),
        None if matches!(status, 401 | 403 | 408 | 413 | 429 | 500 | 502..=504) => {
            (status * 100 + 1, format!("HTTP status {status}"))
        }
        None => {
            return Err(AttemptError::Final(Error::Settings(format!(
                "{node} does not respond like a schema registry (HTTP status {status}); check the URL"
            ))));
        }
    };
    match status {
        _ if code == NOT_ENABLED => Err(AttemptError::Final(Error::Absent)),
        408 | 429 | 500 | 502..=504 => Err(AttemptError::Interrupted(message)),
        _ => Ok(Err(Error::Refused { code, message })),
    }
}
