//! Connects the HTTP API's port to this node. It also serves delegated connections. A node opens
//! one to itself or to a peer, in order to act with the identity of an HTTP caller.

use super::delegation;
use super::http_topics::LocalTopics;
use crate::Error;
use crate::network::listeners::Listeners;
use crate::network::web_ports;
use futures::future::BoxFuture;
use purlin_admin_api::findings as codes;
use purlin_admin_api::health::Finding;
use purlin_base::env::descriptors::Shares;
use purlin_base::env::file_cache::FileCache;
use purlin_base::env::spawn;
use purlin_base::metrics::Page;
use purlin_base::types::memory::Pool;
use purlin_base::types::{LeaderEpoch, NodeId, TopicId};
use purlin_broker::handles::Handles;
use purlin_broker::host_names;
use purlin_broker::kafka::{self, Delegated};
use purlin_client_core::{Cluster, ClusterOptions};
use purlin_http::{Host, Port, TopicFacts};
use purlin_http_server::{Responses, hosts};
use purlin_rpc::{Delegate, DelegatedProtocol};
use purlin_security::access::{Rules, Session};
use purlin_security::tls::Pipe;
use purlin_security::trust::Trust;
use purlin_settings::broker;
use purlin_settings::config::{BrokerConfig, NodeConfig};
use std::any::Any;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::watch;

/// The node's memory budget divided by this number limits the connections of the HTTP port.
const BUDGET_BYTES_PER_CONNECTION: u64 = 96 * 1024;

/// The longest time that a request waits for this node's metadata to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// For how long the health report says that the port has refused a client because it was full.
const REFUSAL_REPORT_DURATION: Duration = Duration::from_secs(60);

/// A node's HTTP service. Its port is only started when a listener opens or another node forwards a
/// request.
pub(crate) struct Gateway {
    node: Arc<Node>,
    /// The server of the HTTP API, once it is started.
    port: OnceLock<Arc<Port>>,
    /// The address of the HTTP listener, if one is open.
    address: OnceLock<SocketAddr>,
    /// The memory budget for the admin port's responses.
    admin_responses: Responses,
}

/// The parts of this node that the HTTP port uses, through the `Host` trait.
struct Node {
    handles: Arc<Handles>,
    /// Accepts the delegated Kafka connections, and counts the HTTP port's sockets.
    delegated: Arc<Delegated>,
    kafka: Arc<kafka::Metrics>,
    /// The HTTP port's direct access to this node's topics.
    topics: LocalTopics,
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Gateway").field(&self.address).finish()
    }
}

impl Gateway {
    pub(crate) fn new(
        handles: &Arc<Handles>,
        kafka: Arc<kafka::Metrics>,
        topics: LocalTopics,
    ) -> Arc<Self> {
        let node = Arc::new(Node {
            handles: Arc::clone(handles),
            delegated: Arc::default(),
            kafka,
            topics,
        });
        let gateway = Arc::new(Self {
            node,
            port: OnceLock::new(),
            address: OnceLock::new(),
            admin_responses: Responses::new(handles.config.memory_budget()),
        });
        handles.peers.set_delegate(Arc::<Self>::downgrade(&gateway));
        gateway
    }

    pub(crate) fn delegated(&self) -> Arc<Delegated> {
        Arc::clone(&self.node.delegated)
    }

    pub(crate) fn topics(&self) -> &LocalTopics {
        &self.node.topics
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address.get().copied()
    }

    /// The memory budget for the admin port's responses. That port opens before the node has
    /// services, and uses this budget once they exist.
    pub(crate) fn admin_responses(&self) -> &Responses {
        &self.admin_responses
    }

    fn port(&self) -> &Arc<Port> {
        self.port.get_or_init(|| Port::start(Arc::<Node>::clone(&self.node)))
    }

    /// Serves the port, if there is one, once the node accepts Kafka clients.
    pub(crate) fn open(
        &self,
        config: &NodeConfig,
        trust: Option<&Trust>,
        listeners: &mut Listeners,
        mut accepts_clients: watch::Receiver<bool>,
    ) -> Result<(), Error> {
        let Some(bound) = listeners.http.take() else { return Ok(()) };
        let guard = web_ports::HTTP.guard(config, listeners, trust, bound.address)?;
        self.address.get_or_init(|| bound.address);
        let _runtime_guard = self.node.handles.peers.data().enter();
        let port = Arc::clone(self.port());
        spawn::spawn("http certificates", async move {
            let serving = async {
                let acceptor = guard.tls.clone();
                let _ = accepts_clients.wait_for(|accepts| *accepts).await;
                purlin_http::listen(&port, bound.socket, guard);
                web_ports::refresh(acceptor).await;
            };
            tokio::select! {
                () = serving => {}
                () = port.stopping() => {}
            }
        });
        Ok(())
    }

    pub(crate) async fn stop(&self) {
        if let Some(port) = self.port.get() {
            port.stop().await;
        }
    }

    /// The bytes that the HTTP port holds, by memory pool.
    pub(crate) fn memory(&self) -> impl Iterator<Item = (Pool, usize)> {
        self.port.get().into_iter().flat_map(|port| port.memory().held())
    }

    /// The bytes that responses of the admin port and the HTTP port hold. They are reported under
    /// the memory pool `listings`.
    pub(crate) fn listing_bytes(&self) -> usize {
        self.admin_responses.held() + self.port.get().map_or(0, |port| port.responses().held())
    }

    pub(crate) fn export_metrics(&self, out: &mut Page) {
        let Some(port) = self.port.get() else { return };
        let open = self.node.delegated.sockets();
        let (connections_max, _) = self.node.connection_caps(None);
        out.gauge("purlin_http_connections", "Open connections of the HTTP port.", open);
        out.gauge(
            "purlin_http_connections_max",
            "Connections that the HTTP port may have.",
            connections_max,
        );
        port.export_metrics(out);
    }

    /// A finding for the health report, if the port has recently refused a client because it was
    /// full.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let port = self.address.get().and(self.port.get())?;
        port.last_refusal().filter(|at| at.elapsed() < REFUSAL_REPORT_DURATION)?;
        let (total, per_address) = self.node.connection_caps(None);
        Some(codes::HTTP_REFUSING.finding(format!(
            "the HTTP port refuses clients: it may have {total} connections, {} of them from one \
             address; spread the clients over more nodes, or raise the lowest of \
             purlin.http.max.connections, max.connections.per.ip, the open file limit and \
             purlin.memory.bytes",
            per_address.min(total)
        )))
    }
}

impl Delegate for Gateway {
    fn accept(self: Arc<Self>, carries: DelegatedProtocol, caller: Session, pipe: Pipe) {
        match carries {
            DelegatedProtocol::Kafka => self.node.delegated.accept(caller, pipe),
            DelegatedProtocol::Http => self.port().serve_forwarded(caller, pipe),
        }
    }
}

impl Host for Node {
    fn node_id(&self) -> NodeId {
        self.handles.node
    }

    fn cluster_id(&self) -> String {
        self.handles.metadata.image().cluster_id().to_string()
    }

    fn config(&self) -> &BrokerConfig {
        &self.handles.config
    }

    fn rules(&self) -> Option<Arc<Rules>> {
        self.handles.current_rules()
    }

    fn applies_groups(&self) -> bool {
        self.handles.enforced(&self.handles.metadata.image()).applies_groups
    }

    fn topic(&self, name: &str) -> Option<TopicFacts> {
        let image = self.handles.metadata.image();
        let topic = image.topic_by_name(name)?;
        Some(TopicFacts { id: topic.id, partitions: topic.partition_count() })
    }

    fn leader_epochs(&self, topic: TopicId) -> Option<Vec<LeaderEpoch>> {
        let image = self.handles.metadata.image();
        Some(
            image
                .topic_by_id(topic)?
                .partitions()
                .map(|(_, partition)| partition.leader_epoch)
                .collect(),
        )
    }

    fn topics(&self) -> &dyn purlin_http::Topics {
        &self.topics
    }

    fn catch_up(&self) -> BoxFuture<'_, Result<(), purlin_http::Error>> {
        Box::pin(async {
            self.handles.catch_up(CATCH_UP_MAX).await.map_err(purlin_http::Error::unavailable)
        })
    }

    fn allows_origin(&self, origin: &str) -> bool {
        let image = self.handles.metadata.image();
        let statics = self.handles.statics();
        broker::HTTP_ALLOWED_ORIGINS
            .has(&image.config_layers(None, self.handles.node, &statics), origin)
    }

    fn knows_name(&self, name: &str) -> bool {
        // The host of an allowed origin is accepted too. A reverse proxy at that origin may pass
        // its own name on in the `Host` header. Accepting it grants nothing new, because pages of
        // that origin may use the port anyway.
        let is_of_origin = || {
            let image = self.handles.metadata.image();
            let statics = self.handles.statics();
            let layers = image.config_layers(None, self.handles.node, &statics);
            let origins = broker::HTTP_ALLOWED_ORIGINS.get(&layers);
            origins.iter().any(|origin| hosts::leads_to(name, origin))
        };
        host_names::is_known(&self.handles, name) || is_of_origin()
    }

    fn advertised_url(&self) -> Option<String> {
        let image = self.handles.metadata.image();
        let statics = self.handles.statics();
        let layers = image.config_layers(None, self.handles.node, &statics);
        broker::HTTP_ADVERTISED_URL.get(&layers).filter(|url| !url.is_empty())
    }

    fn is_confluent_bytes_enabled(&self) -> bool {
        self.handles.metadata.image().state().is_confluent_bytes_enabled()
    }

    fn connection_caps(&self, address: Option<IpAddr>) -> (usize, usize) {
        let image = self.handles.metadata.image();
        let statics = self.handles.statics();
        let layers = image.config_layers(None, self.handles.node, &statics);
        let per_address = address
            .map_or(layers.connection_limits().1, |address| layers.connection_limit_of(address));
        // Kafka and HTTP clients together may use `shared` file descriptors. The HTTP port gets at
        // most `shared / 2`, so that it cannot lock out Kafka clients, and less if their open
        // connections leave fewer.
        let shared = Shares::current().clients();
        let kafka = kafka::Metrics::get(&self.kafka.connections_open);
        let descriptors = (shared / 2).min(shared.saturating_sub(kafka as usize));
        let memory = self.config().memory_budget().bytes() / BUDGET_BYTES_PER_CONNECTION;
        (
            broker::HTTP_MAX_CONNECTIONS.get(&layers).min(descriptors).min(memory as usize),
            per_address,
        )
    }

    fn admit(&self, address: IpAddr) -> BoxFuture<'_, Option<Box<dyn Any + Send>>> {
        Box::pin(async move {
            let descriptor = FileCache::global().lease().await;
            let counted = self.delegated.admit_socket(address).await?;
            Some(Box::new((descriptor, counted)) as _)
        })
    }

    fn connect(
        &self,
        caller: &Session,
        options: ClusterOptions,
    ) -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>> {
        delegation::connect(&self.handles, caller, options)
    }

    fn forward<'a>(&'a self, node: NodeId, caller: &'a Session) -> BoxFuture<'a, io::Result<Pipe>> {
        self.handles.peers.open_as(node, DelegatedProtocol::Http, caller)
    }
}
