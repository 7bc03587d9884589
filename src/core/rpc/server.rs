//! The rpc port: accepts connections, checks their handshakes and passes their calls to the
//! handlers.
//!
//! A caller first sends a *hello*, which names its node, its *incarnation* (one run of its process)
//! and the connection's *class*: Raft, control, bulk (replication) or probe. A probe only asks
//! which node this is.
//!
//! Invariants:
//! - No call is read before the caller's hello and certificate have been checked.
//! - Connections are limited in total and per address, and more tightly until they have identified
//!   themselves.

use super::connect::peer::claim;
use super::connect::{dial, relay};
use super::connection_table::{CLOSED_LOCALLY, ConnectionSlot};
use super::dispatch::Calls;
use super::gate::{AcceptedSocket, TlsGate};
use super::handshake::{
    Class, Hello, HelloError, Reason, Refusal, VERSIONS, Welcome, read_hello, response_bytes,
    write_response,
};
use super::service::{
    Cluster as _, ClusterRequest, ClusterResponse, Raft as _, RaftRequest, RaftResponse,
    Replica as _, ReplicaRequest,
};
use super::tls::{self, Io as _, Socket};
use super::transport::{CloseSignal, Transport};
use super::{
    Caller, ControlHandler, Handlers, Identity, Pool, RaftHandler, ReplicaHandler, bulk,
    frame_bytes_max, tunnel,
};
use crate::limits::{
    JOIN_MS_MAX, RPC_CALLS_PER_CONNECTION_MAX, RPC_CONNECTIONS_PER_ADDRESS_MAX,
    RPC_HANDSHAKE_MS_MAX, RPC_HANDSHAKES_MAX, RPC_HANDSHAKES_PER_ADDRESS_MAX,
};
use futures::{FutureExt as _, StreamExt as _};
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::env::sync::Mutex;
use purlin_base::limits::RPC_CONNECTIONS_MAX;
use purlin_base::metrics;
use purlin_security::trust::Subject;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tarpc::server::{BaseChannel, Channel as _, Serve as _};
use tarpc::{ClientMessage, Request, Response};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime;
use tokio::time::{Instant, timeout_at};

/// The least time between two warnings about rejected connections, in milliseconds.
const REJECTION_WARNING_INTERVAL_MS: u64 = 10_000;

/// Responds to other nodes on the rpc port.
#[derive(Debug)]
pub struct Server<R, C, P>(Arc<Inner<R, C, P>>);

/// The state that a server shares with the tasks of its connections.
#[derive(Debug)]
struct Inner<R, C, P> {
    /// This node's outgoing connections, and its table of the incarnations that are connected.
    pool: Pool,
    /// How this node identifies itself to callers.
    identity: Arc<Identity>,
    handlers: Handlers<R, C, P>,
    /// The runtime for bulk connections, if they have a separate one.
    bulk: Option<runtime::Handle>,
    counts: Mutex<ConnectionCounts>,
    /// Runs the TLS handshakes, and limits their rate.
    gate: TlsGate,
}

/// A number of connections.
#[derive(Debug, Default, Clone, Copy)]
struct Count {
    open: usize,
    /// Those of the connections that have not identified themselves yet.
    unidentified: usize,
}

/// The counts of open connections, by which the port enforces its limits.
#[derive(Debug, Default)]
struct ConnectionCounts {
    /// How many of the process's file descriptors are allotted to this port, if that was set.
    descriptor_share: Option<usize>,
    all: Count,
    by_address: BTreeMap<IpAddr, Count>,
    /// When the last warning about a rejected connection was logged.
    warned_at: Option<Instant>,
}

impl<R: RaftHandler, C: ControlHandler, P: ReplicaHandler> Server<R, C, P> {
    /// A server for the node that `pool` speaks for. The two share the table of live incarnations
    /// and the events of lost connections.
    #[must_use]
    pub fn new(pool: Pool, handlers: Handlers<R, C, P>) -> Self {
        let identity = Arc::new(pool.identity());
        let counts = Mutex::default();
        Self(Arc::new(Inner {
            pool,
            identity,
            handlers,
            bulk: None,
            counts,
            gate: TlsGate::default(),
        }))
    }

    /// Serves bulk connections on another runtime than the one that [`Server::serve`] runs on.
    #[must_use]
    pub fn with_bulk_runtime(self, runtime: runtime::Handle) -> Self {
        let Inner { pool, identity, handlers, .. } = &*self.0;
        let pool = pool.clone();
        let identity = Arc::clone(identity);
        let handlers = handlers.clone();
        let counts = Mutex::new(ConnectionCounts {
            descriptor_share: self.0.counts.lock().descriptor_share,
            ..ConnectionCounts::default()
        });
        Self(Arc::new(Inner {
            pool,
            identity,
            handlers,
            bulk: Some(runtime),
            counts,
            gate: TlsGate::default(),
        }))
    }

    /// Limits the port by its `descriptor_share`, a number of file descriptors. With a share of
    /// 100, it accepts 150 connections, of which at most 50 may be unidentified.
    pub fn with_descriptor_share(self, descriptor_share: usize) -> Self {
        self.0.counts.lock().descriptor_share = Some(descriptor_share);
        self
    }

    /// Serves until the shutdown begins; then every connection is closed. A borrowed listener can
    /// go to another server afterwards.
    pub async fn serve(self, listener: impl Borrow<TcpListener>, mut shutdown: Shutdown) {
        let listener: &TcpListener = listener.borrow();
        loop {
            let accepted = tokio::select! {
                () = shutdown.wait() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((socket, from)) => self.accept_connection(socket, from, &shutdown),
                Err(error) => {
                    // The process is most likely out of descriptors. Without a pause, this loop
                    // would spin.
                    purlin_base::warn!(%error, "cannot accept a node's connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn accept_connection(&self, socket: TcpStream, from: SocketAddr, shutdown: &Shutdown) {
        let inner = Arc::clone(&self.0);
        match ConnectionPermit::acquire(&inner, from.ip().to_canonical()) {
            Ok(permit) => {
                let shutdown = shutdown.clone();
                spawn::spawn("rpc handshake", inner.relay_or_serve(socket, from, permit, shutdown));
            }
            Err(reason) => {
                inner.log_rejection(from, reason);
                // The refusal is written without blocking, because a surplus connection is not
                // worth a wait.
                let refusal = Refusal::new((*inner.identity).clone(), Reason::Busy, reason);
                let _ = socket.try_write(&response_bytes(&Err(refusal)));
            }
        }
    }
}

/// A connection's share of the port's limits, which is released when it is dropped.
struct ConnectionPermit<R, C, P> {
    inner: Arc<Inner<R, C, P>>,
    address: IpAddr,
    /// Whether the connection still counts among those that have not identified themselves.
    unidentified: bool,
}

impl<R, C, P> ConnectionPermit<R, C, P> {
    fn acquire(inner: &Arc<Inner<R, C, P>>, address: IpAddr) -> Result<Self, &'static str> {
        let mut counts = inner.counts.lock();
        let of_address = counts.by_address.get(&address).copied().unwrap_or_default();
        let descriptor_share = counts.descriptor_share.unwrap_or(RPC_CONNECTIONS_MAX);
        // The limit is 1.5 times the share, because pings and relaying need extra connections.
        // Unidentified callers cannot use up the extra connections, because a check below limits
        // such callers to half the share.
        if counts.all.open >= descriptor_share + descriptor_share / 2 {
            return Err("there are too many connections of nodes");
        }
        if of_address.open >= RPC_CONNECTIONS_PER_ADDRESS_MAX {
            return Err("there are too many connections from this address");
        }
        if counts.all.unidentified >= RPC_HANDSHAKES_MAX.min(descriptor_share / 2) {
            return Err("too many connections have not said who they are");
        }
        if of_address.unidentified >= RPC_HANDSHAKES_PER_ADDRESS_MAX {
            return Err("too many connections from this address have not said who they are");
        }
        counts.change(address, |count| {
            count.open += 1;
            count.unidentified += 1;
        });
        Ok(Self { inner: Arc::clone(inner), address, unidentified: true })
    }

    /// Notes that the caller has identified itself.
    fn mark_identified(&mut self) {
        if std::mem::take(&mut self.unidentified) {
            self.inner.counts.lock().change(self.address, |count| count.unidentified -= 1);
        }
    }
}

impl<R, C, P> Drop for ConnectionPermit<R, C, P> {
    fn drop(&mut self) {
        self.mark_identified();
        self.inner.counts.lock().change(self.address, |count| count.open -= 1);
    }
}

impl ConnectionCounts {
    /// Applies `change` both to the total count and to the count of `address`.
    fn change(&mut self, address: IpAddr, change: impl Fn(&mut Count)) {
        change(&mut self.all);
        let of_address = self.by_address.entry(address).or_default();
        change(of_address);
        if of_address.open == 0 {
            self.by_address.remove(&address);
        }
    }
}

impl<R, C, P> Inner<R, C, P> {
    /// Logs a refused connection, at bounded cost: hostile callers must not fill the log.
    fn log_rejection(&self, from: SocketAddr, reason: &str) {
        let mut counts = self.counts.lock();
        let interval = Duration::from_millis(REJECTION_WARNING_INTERVAL_MS);
        if counts.warned_at.is_none_or(|warned_at| warned_at.elapsed() >= interval) {
            counts.warned_at = Some(Instant::now());
            drop(counts);
            purlin_base::warn!(%from, reason, "a connection to the rpc port was rejected");
        } else {
            drop(counts);
            purlin_base::debug!(%from, reason, "a connection to the rpc port was rejected");
        }
    }
}

/// The address at which a caller can be reached. One that listens on all interfaces is reached at
/// the address that it called from.
fn reachable_address(rpc: String, from: SocketAddr) -> String {
    match rpc.parse::<SocketAddr>() {
        Ok(listens) if listens.ip().is_unspecified() => {
            SocketAddr::new(from.ip().to_canonical(), listens.port()).to_string()
        }
        _ => rpc,
    }
}

/// Serves the calls of one connection until it ends. Dropping the future cancels the calls in
/// progress. This is a macro, because the compiler sees that a service's futures are `Send` only if
/// it knows the service.
macro_rules! run {
    ($socket:expr, $class:expr, $close_signal:expr, $serve:expr, $request:ty, $response:ty) => {{
        let transport = Transport::<_, ClientMessage<$request>, Response<$response>>::new(
            $socket,
            frame_bytes_max($class),
            $close_signal.clone(),
        );
        let calls_max = RPC_CALLS_PER_CONNECTION_MAX;
        let config = tarpc::server::Config { pending_response_buffer: calls_max };
        let calls =
            BaseChannel::new(config, transport).max_concurrent_requests(calls_max).execute($serve);
        calls
            .for_each(|call| {
                spawn::spawn("rpc call", call);
                futures::future::ready(())
            })
            .await;
    }};
}

impl<R: RaftHandler, C: ControlHandler, P: ReplicaHandler> Inner<R, C, P> {
    /// If the connection is meant for another node, relays it by passing its bytes on to that node.
    /// Runs the handshake on any other connection.
    async fn relay_or_serve(
        self: Arc<Self>,
        mut socket: TcpStream,
        from: SocketAddr,
        mut permit: ConnectionPermit<R, C, P>,
        mut shutdown: Shutdown,
    ) {
        if let Err(error) = socket.set_nodelay(true) {
            purlin_base::debug!(%error, "TCP_NODELAY was refused");
        }
        let until = Instant::now() + Duration::from_millis(RPC_HANDSHAKE_MS_MAX);
        let accepting = timeout_at(until, async {
            let mut first = [0];
            match socket.peek(&mut first).await {
                Ok(1..) if relay::is_relayed(first[0]) => {
                    self.pool.relay.accept(&mut socket, until).await
                }
                _ => Ok(None),
            }
        });
        let accepted = tokio::select! {
            () = shutdown.wait() => return,
            accepted = accepting => accepted,
        };
        let (mut onward, relay_request) = match accepted {
            Ok(Ok(Some(relayed))) => relayed,
            Ok(Ok(None)) => {
                return self.handshake_and_serve(socket, from, until, permit, shutdown).await;
            }
            Ok(Err(error)) => return self.log_rejection(from, &dial::describe_io_error(&error)),
            Err(_) => return purlin_base::debug!(%from, "a connection timed out in the handshake"),
        };
        permit.mark_identified();
        let _runtime_guard =
            self.bulk.as_ref().filter(|_| relay_request.is_bulk).map(runtime::Handle::enter);
        if let Err(error) =
            socket.move_to_current_runtime().and_then(|()| onward.move_to_current_runtime())
        {
            return purlin_base::warn!(%from, %error, "a relayed connection was lost");
        }
        spawn::spawn("rpc relay", async move {
            tokio::select! {
                () = shutdown.wait() => {}
                () = relay::splice(socket, onward) => {}
            }
            drop(permit);
        });
    }

    /// Runs the handshake, and serves the caller if it passes.
    async fn handshake_and_serve(
        self: Arc<Self>,
        socket: TcpStream,
        from: SocketAddr,
        until: Instant,
        mut permit: ConnectionPermit<R, C, P>,
        mut shutdown: Shutdown,
    ) {
        let close_signal = CloseSignal::default();
        let handshaking = timeout_at(until, async {
            // `trust` is set if the nodes use TLS. `peer` is whom the caller's certificate names.
            let passed: Option<AcceptedSocket> = match &self.pool.connection_table.trust {
                Some(trust) => {
                    let is_refused = |node| self.handlers.control.refuses(node).is_some();
                    self.gate.pass(socket, from, trust, &self.identity, is_refused).await?
                }
                None => Some((Box::new(socket), None)),
            };
            let Some((mut socket, peer)) = passed else { return Ok(None) };
            let verified =
                self.run_handshake(&mut socket, from, peer.as_ref(), &close_signal).await?;
            Ok::<_, String>(verified.map(|verified| (socket, verified)))
        });
        let verified = tokio::select! {
            () = shutdown.wait() => return,
            verified = handshaking => verified,
        };
        let (mut socket, (class, caller, slot)) = match verified {
            Ok(Ok(Some(verified))) => verified,
            Ok(Ok(None)) => return,
            Ok(Err(reason)) => return self.log_rejection(from, &reason),
            Err(_) => return purlin_base::debug!(%from, "a connection timed out in the handshake"),
        };
        permit.mark_identified();
        if let Some(node) = caller.node {
            self.pool.reset_backoff(node);
        }
        let has_records = matches!(class, Class::Bulk | Class::Probe);
        let Some(runtime) = self.bulk.clone().filter(|_| has_records) else {
            return self.serve(socket, class, caller, slot, close_signal, permit, shutdown).await;
        };
        let _runtime_guard = runtime.enter();
        // The socket moves to the bulk runtime. Otherwise the runtime that accepted it would have
        // to wake the bulk runtime for each frame.
        match socket.move_to_current_runtime() {
            Ok(()) => {
                let connection =
                    self.serve(socket, class, caller, slot, close_signal, permit, shutdown);
                spawn::spawn("rpc bulk connection", connection);
            }
            Err(error) => purlin_base::warn!(%from, %error, "a connection for records was lost"),
        }
    }

    /// Runs the handshake. Returns `Ok(None)` if the caller wanted only the response, as a probe
    /// does.
    async fn run_handshake(
        &self,
        socket: &mut Socket,
        from: SocketAddr,
        peer: Option<&Subject>,
        close_signal: &CloseSignal,
    ) -> Result<Option<(Class, Caller, Option<ConnectionSlot>)>, String> {
        let (class, hello) = match read_hello(socket).await {
            Ok((class, hello)) => {
                (class, Hello { rpc: reachable_address(hello.rpc, from), ..hello })
            }
            Err(hello_error) => {
                let refusal = match &hello_error {
                    HelloError::TooNew => Some(Reason::Version),
                    HelloError::Malformed(_) => Some(Reason::Malformed),
                    HelloError::Other(_) | HelloError::Incomplete(_) => None,
                };
                if let Some(reason) = refusal {
                    let refusal = self.refusal(reason, hello_error.to_string());
                    let _ = write_response(socket, &Err(refusal)).await;
                }
                return Err(hello_error.to_string());
            }
        };
        // A tunnel, which carries requests on behalf of a member's HTTP callers, arrives with the
        // probe class. It is checked as a bulk connection, because the checks of probes are weaker.
        let checked = if tunnel::is_requested(class, &hello) { Class::Bulk } else { class };
        let admitted = match self.check_hello(checked, &hello, peer) {
            Ok(version) => self
                .register_incarnation(checked, &hello, close_signal)
                .await
                .map(|slot| (version, slot)),
            Err(refusal) => Err(refusal),
        };
        let (response, slot) = match admitted {
            Ok((version, slot)) => {
                let identity = (*self.identity).clone();
                (Ok(Welcome { identity, version }), slot)
            }
            Err(refusal) => (Err(refusal), None),
        };
        write_response(socket, &response).await.map_err(|error| error.to_string())?;
        match response {
            Ok(_) if checked == Class::Probe => Ok(None),
            Ok(_) => {
                let Hello { node_id, incarnation, rpc, .. } = hello;
                Ok(Some((class, Caller { node: node_id, incarnation, rpc }, slot)))
            }
            Err(refusal) => Err(match hello.node_id {
                Some(node) => format!("node {node} at {}: {}", hello.rpc, refusal.text),
                None => refusal.text,
            }),
        }
    }

    fn refusal(&self, reason: Reason, text: impl Into<String>) -> Refusal {
        let versions = self.pool.connection_table.versions();
        Refusal { versions, ..Refusal::new((*self.identity).clone(), reason, text) }
    }

    /// Checks whether the hello and the certificate allow this caller in, and returns the protocol
    /// version to use.
    fn check_hello(
        &self,
        class: Class,
        hello: &Hello,
        peer: Option<&Subject>,
    ) -> Result<u16, Refusal> {
        let local = self.pool.own();
        let (oldest, newest) = self.pool.connection_table.versions();
        // A probe is accepted in any version, so that every release can identify this node.
        let oldest = if class == Class::Probe { VERSIONS.0 } else { oldest };
        let version = hello.versions.1.min(newest);
        if version < hello.versions.0.max(oldest) {
            if hello.cluster_id == Some(local.cluster_id) {
                *self.pool.connection_table.last_incompatible_caller.lock() =
                    Some(hello.rpc.clone());
            }
            let text = format!("release {} speaks other protocol versions", dial::release());
            return Err(self.refusal(Reason::Version, text));
        }
        if let Some(theirs) = hello.cluster_id.filter(|theirs| *theirs != local.cluster_id) {
            let text = format!("this is cluster {}, not {theirs}", local.cluster_id);
            return Err(self.refusal(Reason::OtherCluster, text));
        }
        if let Some(wanted) = hello.wanted.filter(|wanted| *wanted != local.node_id) {
            let text = format!("this is node {}, not {wanted}", local.node_id);
            return Err(self.refusal(Reason::OtherNode, text));
        }
        if let (Some(node), Some(peer)) = (hello.node_id, peer)
            && peer.node != Some(node)
        {
            let text = format!("the certificate is for {peer}, not for node {node}");
            return Err(self.refusal(Reason::NotAdmitted, tls::count_failure("wrong_name", text)));
        }
        let member = hello.cluster_id.is_some() && hello.node_id.is_some();
        if !member && !matches!(class, Class::Control | Class::Probe) {
            let text = "only members of the cluster may do that";
            return Err(self.refusal(Reason::NotAdmitted, text));
        }
        if class == Class::Probe {
            return Ok(version);
        }
        match hello.node_id.or(peer.and_then(|peer| peer.node)) {
            Some(node) if node == local.node_id && hello.incarnation != local.incarnation => {
                let text = format!("this process is node {node} itself");
                Err(self.refusal(Reason::Duplicate, text))
            }
            Some(node) => match self.handlers.control.refuses(node) {
                Some(text) => {
                    if peer.is_some() {
                        metrics::authentication_failed("node_certificate", "removed");
                    }
                    Err(self.refusal(Reason::Removed, text))
                }
                None => Ok(version),
            },
            None => Ok(version),
        }
    }

    /// Registers a member, a node that has joined the cluster, in the table of live incarnations.
    async fn register_incarnation(
        &self,
        class: Class,
        hello: &Hello,
        close_signal: &CloseSignal,
    ) -> Result<Option<ConnectionSlot>, Refusal> {
        let (Some(node), true) = (hello.node_id, class != Class::Probe) else { return Ok(None) };
        claim(&self.pool.connection_table, node, hello.incarnation, &hello.rpc, class, close_signal)
            .await
            .map(Some)
            .map_err(|text| self.refusal(Reason::Duplicate, text))
    }

    /// Serves a connection that has passed the handshake, until it ends. `slot` is its entry in the
    /// table of live incarnations.
    #[expect(clippy::too_many_arguments, reason = "all that a connection consists of")]
    async fn serve(
        self: Arc<Self>,
        socket: Socket,
        class: Class,
        caller: Caller,
        slot: Option<ConnectionSlot>,
        close_signal: CloseSignal,
        permit: ConnectionPermit<R, C, P>,
        mut shutdown: Shutdown,
    ) {
        let Handlers { raft, control, replica } = self.handlers.clone();
        let local = Arc::clone(&self.identity);
        let relay = Arc::clone(&self.pool.relay);
        // With TLS, the connection of a process that is still joining gets a time limit. It has no
        // node id, and without one nothing would close the connection when its certificate is no
        // longer trusted.
        let is_temporary = caller.node.is_none() && self.pool.connection_table.trust.is_some();
        let serving = async {
            match class {
                Class::Raft => {
                    let calls = Calls { handler: raft, caller, local, relay };
                    run!(socket, class, &close_signal, calls.serve(), RaftRequest, RaftResponse);
                }
                Class::Control => {
                    let calls = Calls { handler: control, caller, local, relay };
                    run!(
                        socket,
                        class,
                        &close_signal,
                        calls.serve(),
                        ClusterRequest,
                        ClusterResponse
                    );
                }
                Class::Bulk => {
                    let calls = Calls { handler: replica, caller, local, relay };
                    let service = calls.serve();
                    let serve = move |request: Request<ReplicaRequest>| {
                        service.clone().serve(request.context, request.message).boxed()
                    };
                    bulk::Connection::new(socket, close_signal.clone(), Box::new(serve)).await;
                }
                Class::Probe => self.pool.tunnels.serve(socket, close_signal.clone()).await,
            }
        };
        tokio::select! {
            () = shutdown.wait() => close_signal.set(CLOSED_LOCALLY.to_owned()),
            () = close_signal.wait() => {}
            () = tokio::time::sleep(Duration::from_millis(JOIN_MS_MAX)), if is_temporary => {}
            () = serving => {}
        }
        purlin_base::debug!(?class, reason = close_signal.reason(), "a connection of a node ended");
        if let Some(slot) = slot {
            slot.release_and_report(&close_signal);
        }
        drop(permit);
    }
}
