//! What the HTTP port needs from the node that it runs in. None of the data is filtered by ACLs.

use futures::future::BoxFuture;
use purlin_base::types::{LeaderEpoch, NodeId, TopicId};
use purlin_client_core::{Cluster, ClusterOptions};
use purlin_security::access::{Rules, Session};
use purlin_security::tls::Pipe;
use purlin_settings::config::BrokerConfig;
use std::any::Any;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

/// A topic in this node's current metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicFacts {
    pub id: TopicId,
    pub partitions: usize,
}

/// The node that serves the port. The methods without a future are cheap enough for each request.
pub trait Host: Send + Sync {
    fn node_id(&self) -> NodeId;

    fn cluster_id(&self) -> String;

    fn config(&self) -> &BrokerConfig;

    /// The ACLs, users and quotas, or `None` while a restarted node's copy of them may be outdated.
    fn rules(&self) -> Option<Arc<Rules>>;

    /// Whether this node applies ACLs whose principal is a group of users.
    fn applies_groups(&self) -> bool;

    fn topic(&self, name: &str) -> Option<TopicFacts>;

    /// The leader epoch of each partition.
    fn leader_epochs(&self, topic: TopicId) -> Option<Vec<LeaderEpoch>>;

    /// Access to the node's topics and the rules that apply to them.
    fn topics(&self) -> &dyn crate::Topics;

    /// Waits until this node's metadata has all that the quorum has committed by now.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), crate::Error>>;

    /// Whether `purlin.http.allowed.origins` lists this origin.
    fn allows_origin(&self, origin: &str) -> bool;

    /// Whether the settings or the metadata contain this host name.
    fn knows_name(&self, name: &str) -> bool;

    /// The value of `purlin.http.advertised.url`, if it is set.
    fn advertised_url(&self) -> Option<String>;

    /// The current value of `purlin.http.confluent.bytes.enable`.
    fn is_confluent_bytes_enabled(&self) -> bool;

    /// The current limits on the port's connections: in total, and from one address. If `address`
    /// has a limit of its own, that is the second value.
    fn connection_caps(&self, address: Option<IpAddr>) -> (usize, usize);

    /// Applies the address's connection quota to a new connection, and returns `None` to refuse it.
    /// The connection's file descriptor counts as in use until the returned guard is dropped.
    fn admit(&self, address: IpAddr) -> BoxFuture<'_, Option<Box<dyn Any + Send>>>;

    /// A Kafka client whose connections act as `caller`.
    fn connect(
        &self,
        caller: &Session,
        options: ClusterOptions,
    ) -> BoxFuture<'static, Result<Arc<Cluster>, purlin_client_core::Error>>;

    /// A connection to [`Port::serve_forwarded`](crate::Port::serve_forwarded) on another node.
    fn forward<'a>(&'a self, node: NodeId, caller: &'a Session) -> BoxFuture<'a, io::Result<Pipe>>;
}
