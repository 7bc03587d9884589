//! What a response costs in memory and CPU, and how that cost is bounded.
//!
//! Each row of the API table says which of two ways bounds its response:
//!
//! - `estimated`: the request only reads, and its response grows with the stored state. It waits
//!   for the estimated memory, and is then built in turns, beside the threads that serve clients.
//! - `measured`: the request changes something, or may wait for other members or nodes, so it
//!   reserves nothing. Its response is charged once it is encoded. If that fails, the connection
//!   closes. One that is not much larger than its request, as that of a commit, is covered by the
//!   request's reservation.
//!
//! Invariants: a response above [`RESPONSE_BYTES_FREE`] holds a lease until it is written. A turn
//! is held for one poll, never across a wait.

use super::connection::{Outcome, ResponseFrame};
use super::decoders::cores;
use super::dispatch::{Broker, Call};
use super::fair_budget::size_class;
use super::responses::{Exhausted, Reservation};
use crate::limits::CONTROL_REQUEST_WEIGHT;
use crate::limits::quorum::RESPONSE_BYTES_FREE;
use futures::future::BoxFuture;
use purlin_base::env::spawn;
use purlin_base::env::turns::Turns;
use purlin_base::protocol::{ApiKey, Request};
use std::future::poll_fn;
use std::task::Poll;

/// A larger request is estimated in a turn, because each of its names is looked up.
const INLINE_REQUEST_BYTES_MAX: usize = 4 * 1024;

/// The bytes of a response for each byte of its request, whose names it repeats.
const ECHO_WEIGHT: usize = 4;

// A request's own lease lasts until its response is written, and covers such a response's buffer.
const _: () = assert!(2 * ECHO_WEIGHT <= CONTROL_REQUEST_WEIGHT);

/// Removes what a request names more than once, and returns about the memory that its response
/// takes, as structures and encoded.
pub(super) type Estimator<R> = fn(&Broker, &Call, &mut R) -> usize;

/// The most threads that build large responses.
pub(super) fn builder_threads() -> usize {
    (cores() / 2).max(2)
}

/// Limits the threads that build responses whose size grows with the cluster.
#[derive(Debug)]
pub(super) struct Builders {
    /// Turns are shared by kind of work, so that many requests of one kind leave turns for others.
    turns: Turns,
}

impl Builders {
    pub(super) fn new(threads: usize) -> Self {
        Self { turns: Turns::new(threads, threads.div_ceil(2)) }
    }

    async fn run<T>(&self, kind: &str, work: impl FnOnce() -> T) -> T {
        let _turn = self.turns.take(kind).await;
        spawn::in_place(work)
    }

    /// Takes a turn for each poll of `work`.
    async fn drive<T>(&self, kind: &str, mut work: BoxFuture<'_, T>) -> T {
        loop {
            let turn = self.turns.take(kind).await;
            let poll =
                poll_fn(|context| Poll::Ready(spawn::in_place(|| work.as_mut().poll(context))));
            let polled = poll.await;
            drop(turn);
            if let Poll::Ready(output) = polled {
                return output;
            }
            // `work` has registered this task's waker, so yielding here loses no wake-up.
            futures::pending!();
        }
    }
}

/// The memory to reserve for the response to `request`.
pub(super) async fn estimate<R: Request>(
    broker: &Broker,
    call: &Call,
    request: &mut R,
    estimator: Estimator<R>,
) -> usize {
    let bytes = if call.frame_bytes <= INLINE_REQUEST_BYTES_MAX {
        estimator(broker, call, request)
    } else {
        let kind = format!("estimate {}", size_class(call.frame_bytes));
        broker.hooks.pools.builders.run(&kind, move || estimator(broker, call, request)).await
    };
    bytes.saturating_add(call.frame_bytes * ECHO_WEIGHT)
}

/// Runs `respond` once its estimated `bytes` are reserved.
pub(super) async fn build(
    broker: &Broker,
    call: &Call,
    api: ApiKey,
    bytes: usize,
    respond: BoxFuture<'_, ResponseFrame>,
) -> Outcome {
    if bytes <= RESPONSE_BYTES_FREE {
        return charge(broker, None, respond.await);
    }
    let pools = &broker.hooks.pools;
    let reservation = pools.responses.reserve(call.owner(&call.client_host), bytes).await;
    let kind = format!("{api} {}", size_class(bytes));
    let response = pools.builders.drive(&kind, respond).await;
    charge(broker, Some(reservation), response)
}

/// Reserves memory for the response to a `measured` request.
pub(super) fn measure(broker: &Broker, call: &Call, response: ResponseFrame) -> Outcome {
    if response.bytes() <= call.frame_bytes * ECHO_WEIGHT {
        return Outcome::ResponseFrame(response);
    }
    charge(broker, None, response)
}

/// Reserves memory for an encoded response until it is written.
fn charge(broker: &Broker, reserved: Option<Reservation>, response: ResponseFrame) -> Outcome {
    let pools = &broker.hooks.pools;
    match pools.responses.settle(reserved, response.bytes()) {
        Ok(lease) => Outcome::ResponseFrame(ResponseFrame { lease, ..response }),
        Err(Exhausted) => Outcome::Close(pools.refuse_response(response.bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn work_needs_a_turn_to_run_but_holds_none_while_it_waits() {
        let builders = Builders::new(2);
        let (respond, response) = oneshot::channel::<u8>();
        let mut waiting = builders.drive("groups", response.boxed()).boxed();
        assert!(futures::poll!(&mut waiting).is_pending());
        assert_eq!(builders.turns.held(), 0);

        let turn = builders.turns.take("groups").await;
        respond.send(7).unwrap();
        assert!(futures::poll!(&mut waiting).is_pending());
        assert_eq!(builders.run("topics", || 1).await, 1, "another kind of work passes");
        drop(turn);
        assert_eq!(waiting.await, Ok(7));
    }
}
