//! The client port: Kafka's protocol over TCP or TLS.
//!
//! From the top down:
//!
//! - `listener` accepts, and `login` and `sasl` authenticate. `frame` and `connection` carry
//!   requests in and responses out, in order.
//! - `dispatch` checks versions, and finds the request's entry in the table of `apis`. `rules`
//!   authorises the request, and `cost` bounds the memory and CPU of its response.
//! - `handlers` holds one file per API.
//! - Each handler gets the `broker`, which all connections share, and the `call`, which describes
//!   one request. `errors` turns the errors of other crates into Kafka's codes.
//! - `activity` records every request, and `inspect` reports the load and the slow requests.
//!
//! Invariants: whatever a peer sends, it costs bounded memory and at worst its own connection;
//! responses leave in the order of their requests; an error code that Kafka would not give for an
//! API and version is never sent.
//!
//! The port decides nothing about replication, storage or metadata. It calls those layers, and
//! reports their results.

mod access;
mod activity;
mod apis;
mod audit;
mod batch_size;
mod broker;
mod builders;
mod call;
mod commands;
mod connection;
mod context;
mod cost;
mod decoders;
mod delegated;
mod delegated_server;
mod deletions;
mod dispatch;
mod errors;
mod events;
mod fair_budget;
mod fetch_session;
mod fetch_watch;
mod follower_offers;
mod frame;
mod handlers;
mod hooks;
mod inspect;
mod listener;
mod login;
mod metrics;
mod outcome;
mod output;
mod oversized_batches;
mod pools;
pub(crate) mod produce_targets;
mod producer_ids;
mod read_only;
pub(crate) mod recompress;
mod registry;
mod request_admission;
mod responses;
mod rules;
mod sasl;
mod tap;
#[cfg(test)]
mod testing;
mod throttle;
pub mod tiered_storage;
pub(crate) mod topics;
mod trust;
mod view;
mod writability;

pub use activity::Activity;
pub use context::Context;
pub use decoders::Decoder;
pub use decoders::decoder_threads;
pub use delegated::Delegated;
pub use errors::partition_code;
pub use hooks::ClientSockets;
pub use hooks::CommittedAt;
pub use hooks::Hooks;
pub use hooks::Reporter;
pub use login::Listener;
pub use login::Sasl;
pub use login::Tls;
pub use metrics::Metrics;
pub use pools::Pools;
pub use read_only::Outage;
pub use read_only::ReadOnly;
pub use registry::{Registry, Rejection};
pub use tap::{Interest, Tap, TappedConnection};

use broker::Broker;
use futures::future::BoxFuture;
use purlin_settings::broker::{CONNECTIONS_MAX_IDLE_MS, MAX_CONNECTION_CREATION_RATE};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;

use purlin_base::env::descriptors::Shares;
use purlin_base::env::shutdown::Shutdown;

/// Milliseconds that a partly received frame may go without new bytes.
const FRAME_STALL_MS_MAX: u64 = 30_000;
/// Milliseconds that a client may read nothing of its responses before it is disconnected.
const WRITE_STALL_MS_MAX: u64 = 60_000;

/// Serves clients on `listeners`, which share the node's budgets, until the shutdown begins. It
/// returns once every connection has ended. Responses that are pending are still written, within
/// `DRAIN_MS_MAX` milliseconds.
pub fn serve(
    context: Context,
    hooks: Hooks,
    listeners: Vec<(TcpListener, Listener)>,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    Box::pin(serve_unboxed(context, hooks, listeners, shutdown))
}

async fn serve_unboxed(
    context: Context,
    hooks: Hooks,
    listeners: Vec<(TcpListener, Listener)>,
    shutdown: Shutdown,
) {
    let caps_context = context.clone();
    let caps = move |address| {
        let image = caps_context.metadata.image();
        let statics = caps_context.statics();
        let configs = image.config_layers(None, caps_context.node_id, &statics);
        listener::ConnectionCaps {
            total: configs.connection_limits().0,
            per_address: configs.connection_limit_of(address),
            per_second: MAX_CONNECTION_CREATION_RATE.get(&configs).max(1),
        }
    };
    // Delegated connections are those that are opened on behalf of HTTP callers. The HTTP port's
    // sockets count against the file descriptors that Kafka clients may use.
    let http = Arc::clone(&hooks.delegated);
    let descriptors = || Shares::current().clients().saturating_sub(http.sockets());
    let options = connection::ConnectionOptions {
        pools: Arc::clone(&hooks.pools),
        frames: frame::FrameOptions {
            bytes_max: context.config.request_bytes_max(),
            idle_max: Duration::from_millis(CONNECTIONS_MAX_IDLE_MS.get(&context.config)),
            stall_max: Duration::from_millis(FRAME_STALL_MS_MAX),
        },
        write_stall_max: Duration::from_millis(WRITE_STALL_MS_MAX),
    };
    let metrics = Arc::clone(&context.metrics);
    if let Some(delivery) = &hooks.delivery {
        delivery.set_client_shutdown(shutdown.clone());
    }
    let broker = Arc::new(Broker::new(context, hooks));
    let delegated = delegated_server::serve(&broker, options.clone(), shutdown.clone());
    let login_state = Arc::new(login::SharedLoginState::new(options, shutdown.clone()));
    let (sockets, listeners): (Vec<_>, Vec<_>) =
        listeners.into_iter().map(|(socket, listener)| (socket, Arc::new(listener))).unzip();
    let accepting = listener::accept_all(
        sockets,
        caps,
        descriptors,
        metrics,
        shutdown,
        |index, socket, peer| {
            Arc::clone(&login_state).serve(
                Arc::clone(&broker),
                Arc::clone(&listeners[index]),
                socket,
                peer,
            )
        },
    );
    tokio::select! {
        biased;
        () = login_state.deletions.follow(&broker.context.metadata) => {}
        () = broker.hooks.activity.run(&broker.context.metadata) => {}
        _ = futures::future::join(delegated, accepting) => {}
    }
}
