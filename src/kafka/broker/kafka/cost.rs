//! What a response costs in memory and CPU, and how that cost is bounded.
//!
//! The table of Kafka APIs assigns each API one of two ways to bound the memory of its response:
//!
//! - `estimated`: the request only reads, and its response grows with the stored state. It waits
//!   for the estimated memory, and is then built on a builder thread, not on the threads that serve
//!   clients.
//! - `measured`: the request changes something, or may wait for other members or nodes, so it
//!   reserves nothing. Its response is charged once it is encoded. If the memory budget has no room
//!   for it, the connection closes. A response that is not much larger than its request, as that of
//!   a commit, is covered by the request's reservation.
//!
//! Invariant: a response above [`RESPONSE_BYTES_FREE`] holds a *lease* (a reservation in the node's
//! memory budget) until it is written.

use super::broker::Broker;
use super::call::Call;
use super::fair_budget::size_class;
use super::outcome::{Outcome, ResponseFrame};
use super::responses::{MemoryExhausted, Reservation};
use crate::limits::CONTROL_REQUEST_WEIGHT;
use crate::limits::memory::RESPONSE_BYTES_FREE;
use futures::future::BoxFuture;
use purlin_base::protocol::{ApiKey, Request};

/// The largest request whose response size is estimated in place. A larger one is estimated on a
/// builder thread, because every topic or group that it names is looked up.
const INLINE_REQUEST_BYTES_MAX: usize = 4 * 1024;

/// The bytes that a response is assumed to take for each byte of its request, because it repeats
/// the names in the request.
const ECHO_WEIGHT: usize = 4;

// A response within `ECHO_WEIGHT` times its request needs no lease. The request's own lease lasts
// until the response is written, and must be large enough to cover the response's buffer.
const _: () = assert!(2 * ECHO_WEIGHT <= CONTROL_REQUEST_WEIGHT);

/// A function that removes duplicate entries from a request, and estimates the bytes that the
/// response takes, both as structures and in encoded form.
pub(super) type Estimator<R> = fn(&Broker, &Call, &mut R) -> usize;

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
    let reserving = pools.responses.reserve(call.owner(&call.client_host), bytes);
    let reservation = call.trace.memory(reserving).await;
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
    match pools.responses.lease_encoded(reserved, response.bytes()) {
        Ok(lease) => Outcome::ResponseFrame(ResponseFrame { lease, ..response }),
        Err(MemoryExhausted) => Outcome::Close(pools.refuse_response(response.bytes())),
    }
}
