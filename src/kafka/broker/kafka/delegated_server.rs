//! Serves the connections that arrive through [`Delegated`](super::Delegated), up to a number that
//! the memory budget allows.
//!
//! A *delegated* connection is a Kafka connection that a node opens on behalf of an HTTP caller
//! whom it has authenticated itself.

use super::broker::Broker;
use super::connection::{self, ConnectionOptions};
use super::delegated::Acceptor;
use super::dispatch::Requests;
use futures::future::BoxFuture;
use purlin_base::env::repoll::repolled;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_security::access::Session;
use purlin_security::tls::{Pipe, Stream};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// One delegated connection is allowed for each this many bytes of the memory budget.
const BUDGET_BYTES_EACH: u64 = 32 * 1024;
/// The most delegated connections, however large the memory budget is.
const CONNECTIONS_MAX: u64 = 100_000;

#[derive(Debug)]
struct DelegatedServer {
    broker: Arc<Broker>,
    options: ConnectionOptions,
    /// One permit for each connection that may be open.
    slots: Arc<Semaphore>,
    runtime: Handle,
    shutdown: Shutdown,
}

/// Accepts connections until the shutdown, and returns once they have ended.
pub(super) async fn serve(broker: &Arc<Broker>, options: ConnectionOptions, mut stop: Shutdown) {
    let budget = broker.context.config.memory_budget().bytes();
    let count = (budget / BUDGET_BYTES_EACH).min(CONNECTIONS_MAX) as u32;
    let slots = Arc::new(Semaphore::new(count as usize));
    let registration = broker.hooks.delegated.register(Arc::new(DelegatedServer {
        broker: Arc::clone(broker),
        options,
        slots: Arc::clone(&slots),
        runtime: Handle::current(),
        shutdown: stop.clone(),
    }));
    stop.wait().await;
    drop(registration);
    let _ = slots.acquire_many(count).await;
}

impl Acceptor for DelegatedServer {
    fn accept(self: Arc<Self>, caller: Session, pipe: Pipe) {
        let Ok(slot) = Arc::clone(&self.slots).try_acquire_owned() else {
            return super::Metrics::add(&self.broker.context.metrics.connections_refused, 1);
        };
        let runtime = self.runtime.clone();
        let _inside = runtime.enter();
        spawn::spawn("delegated connection", async move {
            let Self { broker, options, shutdown, .. } = &*self;
            let peer = SocketAddr::new(caller.address, 0);
            let requests = Requests::new(Arc::clone(broker), peer, caller.listener);
            requests.authenticate(caller.principal, caller.groups);
            let stream = Stream::Pipe(pipe);
            repolled(pin!(connection::run(stream, peer, options, &requests, shutdown.clone())))
                .await;
            drop(slot);
        });
    }

    fn admit_connection(&self, address: IpAddr) -> BoxFuture<'_, bool> {
        Box::pin(self.broker.admit_connection(address))
    }
}
