//! Limits the memory of the admin port's responses, and how many are built at once. `/livez` and
//! `/readyz` do not pass through here.

use super::Probes;
use axum::body::Body;
use axum::extract::{Extension, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures::FutureExt as _;
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_http::Error;
use purlin_http_server::ResponsePoolBusy;
use purlin_security::trust::AdminCaller;
use std::sync::Arc;

/// The most pages of metrics that are built at once. The limit is low, because they are built on
/// the same few threads that Raft needs for its disk.
const SCRAPES_MAX: usize = 2;

/// Other responses that are built at once.
const READS_MAX: usize = 8;

/// The responses that are built at once for one client. A browser opens this many connections, so a
/// single user of the console never waits.
const READS_PER_OWNER_MAX: usize = 6;

/// The state of [`bound`].
#[derive(Clone)]
pub(super) struct ResponseLimiter {
    /// Gives access to the node's services, and so to the memory budget, once the node has started.
    probes: Arc<Probes>,
    /// Limits how many pages of metrics are built at once.
    scrapes: FairSemaphore,
    /// Limits how many other responses are built at once.
    reads: FairSemaphore,
}

impl ResponseLimiter {
    pub(super) fn new(probes: Arc<Probes>) -> Self {
        Self {
            probes,
            scrapes: FairSemaphore::new(SCRAPES_MAX, SCRAPES_MAX),
            reads: FairSemaphore::new(READS_MAX, READS_PER_OWNER_MAX),
        }
    }

    /// The semaphore that limits how many responses for `path` are built at once, if any does.
    fn turns_of(&self, path: &str) -> Option<&FairSemaphore> {
        match path {
            "/metrics" => Some(&self.scrapes),
            // `/healthz` does not wait for a permit, because load balancers use it as a probe. It
            // needs no limit here, since its scans of the partitions already run one at a time.
            "/healthz" => None,
            _ => Some(&self.reads),
        }
    }
}

/// Charges each response to the memory budget. It runs after the login, so only authenticated
/// clients can take the semaphores' permits.
pub(super) async fn bound(
    State(limiter): State<ResponseLimiter>,
    Extension(caller): Extension<AdminCaller>,
    request: Request,
    next: Next,
) -> Response {
    // No limit applies while the node is starting, because it has nothing large to show.
    let Some(sources) = limiter.probes.sources.get() else { return next.run(request).await };
    let responses = sources.http.admin_responses();
    let user: &str = caller.login.as_ref().map_or("", |login| &login.user);
    // The owner identifies the client, so that memory and permits are shared out fairly.
    let owner = purlin_http_server::owner(user, caller.address.ip());
    if !request.method().is_safe() {
        let response = next.run(request).await;
        let charged = responses.charge(&owner, response).await;
        return charged.unwrap_or_else(|cause| Error::response_lost(cause).into_response());
    }
    let (head, _) = request.into_parts();
    let turns = limiter.turns_of(head.uri.path());
    let build = move || {
        let request = Request::from_parts(head.clone(), Body::empty());
        next.clone().run(request).map(Ok::<_, ResponsePoolBusy>).boxed()
    };
    let built = responses.build(&owner, turns, build).await;
    built.unwrap_or_else(|cause| Error::from(cause).into_response())
}
