//! Connections that a node opens for a caller whom it has authenticated itself.
//!
//! They arrive from this process or through the rpc port, never through a listener. From then on
//! they are served like any other, so ACLs, quotas and the audit log apply to the caller.

use super::connection::{self, ConnectionOptions};
use super::dispatch::{Broker, Requests};
use purlin_base::env::repoll::repolled;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::types::NodeId;
use purlin_security::access::Session;
use purlin_security::tls::{Pipe, Stream};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// One delegated connection is allowed for each this many bytes of the memory budget.
const BUDGET_BYTES_EACH: u64 = 32 * 1024;
const CONNECTIONS_MAX: u64 = 100_000;

const HOST_PREFIX: &str = "node-";

/// The client port's entry for delegated connections.
#[derive(Debug, Default)]
pub struct Delegated {
    serving: Mutex<Option<Arc<Serving>>>,
    /// Counts the connections of the HTTP port, each of which holds a clone.
    sockets: Arc<()>,
}

#[derive(Debug)]
struct Serving {
    broker: Arc<Broker>,
    options: ConnectionOptions,
    slots: Arc<Semaphore>,
    runtime: Handle,
    shutdown: Shutdown,
}

/// Stops serving when dropped, which frees the broker even if its node is abandoned.
struct Closing<'a>(&'a Delegated);

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        self.0.serving.lock().take();
    }
}

impl Delegated {
    /// The listener name of delegated sessions, which see brokers by id and not by their advertised
    /// addresses. It cannot collide with a real listener, whose name is in upper case.
    pub const LISTENER: &str = "http";

    /// The host that stands for a node on [`Self::LISTENER`].
    pub fn host_of(node: NodeId) -> String {
        format!("{HOST_PREFIX}{node}")
    }

    pub fn node_of(host: &str) -> Option<NodeId> {
        host.strip_prefix(HOST_PREFIX)?.parse().ok().map(NodeId)
    }

    /// Accepts connections until the shutdown, and returns once they have ended.
    pub(super) async fn serve(
        broker: &Arc<Broker>,
        options: ConnectionOptions,
        mut stop: Shutdown,
    ) {
        let budget = broker.context.config.memory_budget().bytes();
        let count = (budget / BUDGET_BYTES_EACH).min(CONNECTIONS_MAX) as u32;
        let slots = Arc::new(Semaphore::new(count as usize));
        let closing = Closing(&broker.hooks.delegated);
        *closing.0.serving.lock() = Some(Arc::new(Serving {
            broker: Arc::clone(broker),
            options,
            slots: Arc::clone(&slots),
            runtime: Handle::current(),
            shutdown: stop.clone(),
        }));
        stop.wait().await;
        drop(closing);
        let _ = slots.acquire_many(count).await;
    }

    /// Serves `pipe` as a connection of `caller`, or closes it if the node takes no more clients.
    pub fn accept(&self, caller: Session, pipe: Pipe) {
        let Some(serving) = self.serving.lock().clone() else { return };
        let Ok(slot) = Arc::clone(&serving.slots).try_acquire_owned() else {
            return super::Metrics::add(&serving.broker.context.metrics.connections_refused, 1);
        };
        let runtime = serving.runtime.clone();
        let _inside = runtime.enter();
        spawn::spawn("delegated connection", async move {
            let Serving { broker, options, shutdown, .. } = &*serving;
            let requests = Requests::new(Arc::clone(broker), caller.address, caller.listener);
            requests.authenticate(caller.principal, caller.groups);
            let stream = Stream::Pipe(pipe);
            let peer = SocketAddr::new(caller.address, 0);
            repolled(pin!(connection::run(stream, peer, options, &requests, shutdown.clone())))
                .await;
            drop(slot);
        });
    }

    /// Applies the connection quota to a socket of the HTTP port, and returns `None` if it must
    /// close. Until the result is dropped, the socket counts against the file descriptors of Kafka
    /// clients.
    pub async fn admit_socket(&self, address: IpAddr) -> Option<Arc<()>> {
        let serving = self.serving.lock().clone();
        match serving {
            Some(serving) if !serving.broker.admit_connection(address).await => None,
            _ => Some(Arc::clone(&self.sockets)),
        }
    }

    /// The open connections of the HTTP port.
    pub fn sockets(&self) -> usize {
        Arc::strong_count(&self.sockets) - 1
    }
}
