//! Bounds the memory of one port's responses, whose size is known only once they are built. A
//! response is *charged* when its bytes are reserved from the port's memory pool. A *permit* limits
//! how many responses are being built at once.
//!
//! ```text
//! take a permit   → build → small, or it fits → send, and hold its memory until it is sent
//!        ↑            ↓ it does not fit
//!        └─ wait for memory ← drop the response
//! ```
//!
//! Invariants:
//! - A response that grows with the cluster needs one of a few permits to be built.
//! - No permit is held while a client reads, so a small response never waits for a slow client.
//! - A read-only request drops its response while it waits for memory, and builds it again. Other
//!   requests keep theirs, so only `WAITING_RESPONSES_MAX` of them may wait.
//! - A response is charged at most half of the pool, so one slow reader cannot block the others.

use axum::body::{HttpBody as _, to_bytes};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use futures::future::BoxFuture;
use purlin_base::env::budget::{Budget, Lease};
use purlin_base::env::fair_semaphore::FairSemaphore;
use purlin_base::env::spawn;
use purlin_base::types::memory::{MemoryBudget, Pool};
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a request waits for memory before it is refused.
pub const WAIT_MAX: Duration = Duration::from_secs(25);

/// A client that has read nothing for this long is disconnected if others wait for its memory. A
/// slow reader's kernel accepts bytes in steps, which can be several seconds apart.
pub const STALL: Duration = Duration::from_secs(10);

/// Responses up to this size are not charged. A connection has only one at a time, and a port
/// limits its connections.
const UNCHARGED_BYTES_MAX: usize = 32 * 1024;

/// How long a request holds its permit. Work that takes longer is probably waiting for a failed
/// node or disk, so it continues without the permit.
const PERMIT_TIME_MAX: Duration = Duration::from_secs(3);

/// Names the caller that a response is charged to. Permits are shared fairly among such owners.
#[must_use]
pub fn owner(user: &str, address: IpAddr) -> String {
    format!("{user}@{address}")
}

/// How many responses that cannot be built again are kept while they wait for memory.
const WAITING_RESPONSES_MAX: usize = 16;

/// The admin port, the registry and the HTTP port each have a part of the pool, so that the clients
/// of one cannot starve another.
const PORTS_SHARING_POOL: usize = 3;

/// A request has waited too long for a permit, or for memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node is busy with other large responses")]
pub struct ResponsePoolBusy;

/// One port's part of the node's memory for HTTP responses without records (`Pool::LISTINGS`).
#[derive(Debug)]
pub struct Responses {
    pool: Budget,
    /// Lets one request at a time wait for the pool, chosen fairly among owners, so that one
    /// owner's backlog delays the others little.
    turn_to_wait: FairSemaphore,
    /// Bounds the responses that are kept while they wait for memory.
    waiting_responses: Semaphore,
}

/// A response extension that names the pool from which the response has leased memory.
#[derive(Clone)]
pub(super) struct ChargedPool(Budget);

impl ChargedPool {
    /// Whether the response's client must be disconnected, after reading no byte for `stalled`.
    pub(super) fn must_evict(&self, stalled: Duration) -> bool {
        stalled >= STALL && self.0.has_waiters()
    }
}

impl Responses {
    pub fn new(budget: MemoryBudget) -> Self {
        // The size is rounded up to a multiple of 2 KiB, because `Budget` counts whole KiB, and two
        // responses that are each charged half of the pool must fit together.
        let bytes = (budget.share(Pool::LISTINGS) / PORTS_SHARING_POOL).next_multiple_of(2048);
        Self {
            pool: Budget::new(bytes),
            turn_to_wait: FairSemaphore::new(1, 1),
            waiting_responses: Semaphore::new(WAITING_RESPONSES_MAX),
        }
    }

    /// The bytes that are charged now.
    pub fn held(&self) -> usize {
        self.pool.held()
    }

    /// Builds the response to a request that changes nothing. `build` may run several times. If the
    /// response grows with the cluster, `semaphore` must bound how many are built at once.
    pub async fn build<E: From<ResponsePoolBusy> + Send + 'static>(
        &self,
        owner: &str,
        semaphore: Option<&FairSemaphore>,
        mut build: impl FnMut() -> BoxFuture<'static, Result<Response, E>> + Send,
    ) -> Result<Response, E> {
        let deadline = Instant::now() + WAIT_MAX;
        let mut reserved = None;
        loop {
            let work = build();
            let response = match semaphore {
                Some(semaphore) => run_with_permit(semaphore, owner, deadline, work).await?,
                None => work.await?,
            };
            let Some(bytes) = self.charged_bytes(&response) else { return Ok(response) };
            let enough = reserved.take().filter(|lease: &Lease| lease.bytes() >= bytes);
            if let Some(lease) = enough.or_else(|| self.pool.try_take(bytes)) {
                return Ok(self.attach(lease, response).await);
            }
            drop(response);
            // An eighth more is reserved, because the response may be larger when it is built
            // again.
            reserved = Some(self.reserve(owner, bytes + bytes / 8, deadline).await?);
        }
    }

    /// Reserves memory for the response to a request that must not run twice. If this fails, the
    /// request has still had its effect, but its response is lost.
    pub async fn charge(
        &self,
        owner: &str,
        response: Response,
    ) -> Result<Response, ResponsePoolBusy> {
        let Some(bytes) = self.charged_bytes(&response) else { return Ok(response) };
        let lease = match self.pool.try_take(bytes) {
            Some(lease) => lease,
            None => {
                let _permit = self.waiting_responses.try_acquire().map_err(|_| ResponsePoolBusy)?;
                self.reserve(owner, bytes, Instant::now() + WAIT_MAX).await?
            }
        };
        Ok(self.attach(lease, response).await)
    }

    fn charged_bytes_max(&self) -> usize {
        self.pool.bytes() / 2
    }

    /// The bytes to reserve. Returns `None` for a small response, and for a stream, whose source
    /// bounds what it holds.
    fn charged_bytes(&self, response: &Response) -> Option<usize> {
        let bytes = usize::try_from(response.body().size_hint().exact()?).ok()?;
        (bytes > UNCHARGED_BYTES_MAX).then(|| bytes.min(self.charged_bytes_max()))
    }

    /// Waits until `deadline` for the owner's turn and for `bytes` of the pool.
    async fn reserve(
        &self,
        owner: &str,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Lease, ResponsePoolBusy> {
        let wait = async {
            let _first = self.turn_to_wait.take(owner).await;
            self.pool.take(bytes.min(self.charged_bytes_max())).await
        };
        timeout_at(deadline, wait).await.map_err(|_| ResponsePoolBusy)
    }

    /// Keeps the reserved memory (the lease) until the response is sent. The lease is attached to
    /// the bytes and not to the body, because hyper drops a body long before it has sent its bytes.
    async fn attach(&self, mut lease: Lease, response: Response) -> Response {
        let (mut head, body) = response.into_parts();
        let Ok(bytes) = to_bytes(body, usize::MAX).await else { return internal_error() };
        lease.shrink_to(bytes.len());
        head.extensions.insert(ChargedPool(self.pool.clone()));
        Response::from_parts(head, lease.attach(bytes).into())
    }
}

fn internal_error() -> Response {
    StatusCode::INTERNAL_SERVER_ERROR.into_response()
}

/// Runs `work` with a permit, which a separate task holds. If the request's own future held it, a
/// client that disconnects would free the permit while the work goes on in another thread.
async fn run_with_permit<E: From<ResponsePoolBusy> + Send + 'static>(
    semaphore: &FairSemaphore,
    owner: &str,
    deadline: Instant,
    mut work: BoxFuture<'static, Result<Response, E>>,
) -> Result<Response, E> {
    let permit = timeout_at(deadline, semaphore.take(owner)).await.map_err(|_| ResponsePoolBusy)?;
    let running = spawn::spawn("http response", async move {
        let _permit = permit;
        let finished = timeout(PERMIT_TIME_MAX, &mut work).await;
        finished.map_err(|_| work)
    });
    let Ok(Some(finished)) = running.await else { return Ok(internal_error()) };
    match finished {
        Ok(result) => result,
        Err(rest) => rest.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::{FutureExt as _, poll};
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use tokio::time::sleep;

    const LARGE: usize = 1 << 20;

    type Outcome = Result<Response, ResponsePoolBusy>;

    /// Has room for two [`LARGE`] responses, each of which exceeds it.
    fn smallest() -> Responses {
        Responses::new(MemoryBudget::new(0))
    }

    fn sized(bytes: usize) -> Response {
        vec![0_u8; bytes].into_response()
    }

    fn after(pause: Duration, bytes: usize) -> BoxFuture<'static, Outcome> {
        sleep(pause).map(move |()| Ok(sized(bytes))).boxed()
    }

    async fn get(responses: &Responses, owner: &str, bytes: usize) -> Outcome {
        responses.build(owner, None, || std::future::ready(Ok(sized(bytes))).boxed()).await
    }

    async fn fill(responses: &Responses) -> [Response; 2] {
        let first = get(responses, "a", LARGE).await.expect("room");
        [first, get(responses, "a", LARGE).await.expect("room beside one slow reader")]
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_without_room_is_built_again_and_holds_up_no_small_one() {
        let responses = smallest();
        let semaphore = FairSemaphore::new(1, 1);
        let [first, second] = fill(&responses).await;
        let builds = AtomicUsize::new(0);
        let mut third = pin!(responses.build("a", Some(&semaphore), || {
            builds.fetch_add(1, Relaxed);
            after(Duration::ZERO, LARGE)
        }));
        assert!(timeout(STALL, &mut third).await.is_err());
        let small = || after(Duration::ZERO, UNCHARGED_BYTES_MAX);
        assert!(responses.build("a", Some(&semaphore), small).await.is_ok());
        drop(first);
        let body = third.await.expect("room").into_body();
        let bytes = to_bytes(body, usize::MAX).await.expect("whole");
        assert_eq!((bytes.len(), builds.load(Relaxed)), (LARGE, 2));
        drop(second);
        assert_eq!(responses.held(), responses.charged_bytes_max());
        drop(bytes);
        assert_eq!(responses.held(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_yields_only_if_it_has_stalled_and_another_waits() {
        let responses = smallest();
        let held = fill(&responses).await;
        let charged = held[0].extensions().get::<ChargedPool>().expect("charged");
        assert!(!charged.must_evict(10 * STALL));
        let mut waiting = pin!(get(&responses, "b", LARGE));
        assert!(poll!(&mut waiting).is_pending());
        assert!(charged.must_evict(STALL) && !charged.must_evict(STALL / 2));
        assert_eq!(waiting.await.err(), Some(ResponsePoolBusy));
    }

    #[tokio::test(start_paused = true)]
    async fn another_owner_goes_before_a_backlog() {
        let responses = smallest();
        let held = fill(&responses).await;
        let mut waiting = ["a", "a", "a", "b"].map(|owner| get(&responses, owner, LARGE).boxed());
        for request in &mut waiting {
            assert!(poll!(request.as_mut()).is_pending());
        }
        let [head, second, third, other] = waiting;
        drop(held);
        drop(head.await.expect("room"));
        // The second was next already when the other owner came.
        drop(second.await.expect("room"));
        assert!(other.await.is_ok());
        assert!(third.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_turn_outlasts_its_client_but_not_a_wait_for_a_failed_node() {
        let responses = smallest();
        let semaphore = FairSemaphore::new(1, 1);
        let left = responses.build("a", Some(&semaphore), || after(PERMIT_TIME_MAX / 2, 1));
        assert!(timeout(PERMIT_TIME_MAX / 4, left).await.is_err());
        assert_eq!(semaphore.held(), 1);
        let mut slow = pin!(responses.build("a", Some(&semaphore), || after(2 * WAIT_MAX, 1)));
        assert!(timeout(2 * PERMIT_TIME_MAX, &mut slow).await.is_err());
        assert_eq!(semaphore.held(), 0);
        assert!(slow.await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn few_responses_to_changes_wait_for_room() {
        let responses = smallest();
        let held = fill(&responses).await;
        let mut waiting_responses = Vec::new();
        for _ in 0..WAITING_RESPONSES_MAX {
            let mut waiting = responses.charge("a", sized(LARGE)).boxed();
            assert!(poll!(&mut waiting).is_pending());
            waiting_responses.push(waiting);
        }
        let began = Instant::now();
        assert_eq!(responses.charge("a", sized(LARGE)).await.err(), Some(ResponsePoolBusy));
        assert!(responses.charge("a", sized(UNCHARGED_BYTES_MAX)).await.is_ok());
        assert_eq!(began.elapsed(), Duration::ZERO);
        drop(held);
        for waiting in waiting_responses {
            assert!(waiting.await.is_ok());
        }
    }
}
