//! The client's view of the cluster: brokers, topics, leaders, and a connection to each.
//!
//! Starts from a bootstrap list, follows what metadata says, and goes back to the list when no
//! broker it knows can be reached (KIP-899).

pub mod detour;
mod majority;
mod metadata;
pub(crate) mod reach;
mod retry;

pub use metadata::{BrokerInfo, PartitionInfo, Snapshot, TopicInfo};
pub use purlin_base::env::backoff::Backoff;
pub use retry::Retry;

use super::connection::{Connection, ConnectionOptions};
use super::{Address, Error, Security, requests};
use futures::future::BoxFuture;
use purlin_admin_api::tags::NO_QUORUM_TAG;
use purlin_base::env::spawn::{self, AbortOnDrop};
use purlin_base::protocol::messages::metadata::MetadataResponse;
use purlin_base::protocol::{ErrorCode, Request};
use purlin_base::types::{LeaderEpoch, NodeId};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// Settings that producer, consumer and admin share.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// The addresses to connect to first.
    pub bootstrap: Vec<Address>,
    /// What brokers show in their logs and quotas.
    pub client_id: String,
    /// How long to look for any broker that responds.
    pub reach_timeout_ms: u64,
    /// The timeout for opening one connection.
    pub connect_timeout_ms: u64,
    /// The timeout for one request.
    pub request_timeout_ms: u64,
    /// The timeout for the first attempt at a request that any broker can serve. It is shorter,
    /// because that broker may hang while the others work.
    pub first_timeout_ms: u64,
    /// The first pause between two attempts. It doubles, up to ten times this value.
    pub retry_backoff_ms: u64,
    /// The age at which metadata is refreshed even without an error.
    pub metadata_age_ms_max: u64,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            bootstrap: vec![Address::new("127.0.0.1", Address::PORT_DEFAULT)],
            client_id: "purlin".to_owned(),
            reach_timeout_ms: 3_000,
            connect_timeout_ms: 3_000,
            request_timeout_ms: 30_000,
            first_timeout_ms: 5_000,
            retry_backoff_ms: 100,
            metadata_age_ms_max: 300_000,
        }
    }
}

/// What a connection is for: a fetch that waits must not hold up a produce behind it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// Administrative requests, offset look-ups and other short requests.
    Control,
    Produce,
    Fetch,
    /// Requests for a broker's health report. They must not wait behind other requests, because a
    /// broker whose report is late counts as unreachable.
    Report,
    /// Queries about a broker's load. Their replies can be large, and a late one closes the
    /// connection.
    Inspect,
}

/// The client's metadata and connections for one cluster. Hold it in an `Arc`; producer, consumer
/// and admin may share one.
#[derive(Debug)]
pub struct Cluster {
    options: ClusterOptions,
    security: Security,
    state: Mutex<State>,
    /// Lets a method that has only `&self` give an `Arc` of the cluster to a task.
    weak_self: std::sync::Weak<Self>,
}

#[derive(Debug, Default)]
struct State {
    snapshot: Snapshot,
    /// When the last metadata response was merged into `snapshot`.
    refreshed: Option<Instant>,
    /// The pooled connection for each broker and purpose. A cell is empty until its connection has
    /// opened.
    slots: HashMap<(NodeId, Purpose), Arc<OnceCell<Connection>>>,
    /// A working connection, for requests that any broker can serve.
    any: Option<Connection>,
    /// The broker that most recently failed to respond. Others are tried before it.
    unresponsive: Option<Address>,
    /// When the client last failed to find a broker that is in touch with the metadata quorum.
    quorum_search_failed_at: Option<Instant>,
    /// Set if the cluster is a single node whose advertised address is unreachable. The client then
    /// uses the bootstrap address in its place.
    detour: Option<detour::Detour>,
}

impl Cluster {
    /// Reaches some broker of the bootstrap list and learns who the others are.
    ///
    /// # Errors
    /// [`Error::Unreachable`] after `reach_timeout_ms`.
    pub async fn connect(options: ClusterOptions) -> Result<Arc<Self>, Error> {
        Self::connect_with(options, Security::default()).await
    }

    /// As [`Self::connect`], with TLS and a login as `security` says.
    ///
    /// # Errors
    /// [`Error::Unreachable`]; [`Error::Settings`] when TLS fails, or the listener has another
    /// security protocol; [`Error::Refused`] when the login fails.
    pub async fn connect_with(
        options: ClusterOptions,
        security: Security,
    ) -> Result<Arc<Self>, Error> {
        Self::connect_boxed(options, security).await
    }

    /// Returns a cluster that knows no broker, for tests that send nothing.
    #[cfg(test)]
    pub(crate) fn unconnected() -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            options: ClusterOptions::default(),
            security: Security::default(),
            state: Mutex::default(),
            weak_self: weak_self.clone(),
        })
    }

    /// Returns another `Arc` of this cluster.
    pub(crate) fn shared(&self) -> Arc<Self> {
        self.weak_self.upgrade().expect("invariant: a cluster is only made inside an Arc")
    }

    fn connect_boxed(
        options: ClusterOptions,
        security: Security,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            if options.bootstrap.is_empty() {
                return Err(Error::Settings("the bootstrap list is empty".to_owned()));
            }
            if security.tls().is_some() || security.credentials().is_some() {
                // The secure random generator is seeded on first use, which takes about 0.1 s of
                // CPU. This call does that now. During the first handshake it would count against
                // the timeout, which could then expire on a busy machine.
                let _: [u8; 1] = purlin_security::random();
            }
            let cluster = Arc::new_cyclic(|weak_self| Self {
                options,
                security,
                state: Mutex::default(),
                weak_self: weak_self.clone(),
            });
            match cluster.refresh(Some(&[])).await {
                Ok(()) => Ok(cluster),
                Err(error) => Err(cluster.missing_login(&error).await.unwrap_or(error)),
            }
        })
    }

    /// The TLS and SASL settings.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// The settings.
    #[must_use]
    pub fn options(&self) -> &ClusterOptions {
        &self.options
    }

    /// All that is known at this moment.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.lock().snapshot.clone()
    }

    /// What is known of one topic, without asking.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<Arc<TopicInfo>> {
        self.lock().snapshot.topics.get(name).cloned()
    }

    /// The leader of a partition and its epoch, as far as known.
    #[must_use]
    pub fn leader(&self, topic: &str, partition: i32) -> Option<(NodeId, LeaderEpoch)> {
        let info = self.topic(topic)?;
        let partition = info.partition(partition)?;
        Some((partition.leader?, partition.leader_epoch))
    }

    /// The address of a broker, if it is in the metadata.
    pub(crate) fn broker_address(&self, node: NodeId) -> Option<Address> {
        self.lock().snapshot.brokers.get(&node).map(|broker| broker.address.clone())
    }

    /// Records a new leader from a broker's response (KIP-951). Returns whether the client can go
    /// to that leader without refreshing the metadata.
    pub(crate) fn learn_leader(
        &self,
        topic: &str,
        partition: i32,
        leader: (NodeId, LeaderEpoch),
        address: Option<Address>,
    ) -> bool {
        self.lock().snapshot.learn_leader(topic, partition, leader, address)
    }

    /// Whether the metadata is older than `metadata_age_ms_max`, or was never read.
    #[must_use]
    pub(crate) fn is_stale(&self) -> bool {
        let age_max = Duration::from_millis(self.options.metadata_age_ms_max);
        self.lock().refreshed.is_none_or(|at| at.elapsed() > age_max)
    }

    /// Asks a broker for metadata: of these topics, or of all with `None`. An empty list asks
    /// for brokers alone.
    ///
    /// # Errors
    /// [`Error::Unreachable`], [`Error::Protocol`], [`Error::Unsupported`].
    pub async fn refresh(&self, topics: Option<&[&str]>) -> Result<(), Error> {
        self.request_metadata(topics, false).await.map(drop)
    }

    /// Metadata of one topic that must exist.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`] with the names that do exist; [`Error::Refused`]; those of
    /// [`Self::refresh`].
    pub async fn require_topic(&self, name: &str) -> Result<Arc<TopicInfo>, Error> {
        self.find_topic(name, false).await
    }

    /// Metadata of one topic, which the broker may create by its defaults.
    ///
    /// # Errors
    /// Those of [`Self::require_topic`]: also when the broker does not create topics by itself.
    pub async fn require_or_create_topic(&self, name: &str) -> Result<Arc<TopicInfo>, Error> {
        self.find_topic(name, true).await
    }

    async fn find_topic(&self, name: &str, create: bool) -> Result<Arc<TopicInfo>, Error> {
        // The request is repeated, because the broker may not know a new topic yet. A topic that it
        // creates on demand appears only in a later response.
        let attempts = if create { 50 } else { 3 };
        let mut backoff = self.backoff();
        for _ in 0..attempts {
            let response = self.request_metadata(Some(&[name]), create).await?;
            let topic = response.topics.iter().find(|topic| topic.name.as_deref() == Some(name));
            match topic.map(|topic| topic.error_code) {
                Some(ErrorCode::None) => {
                    if let Some(topic) = self.topic(name)
                        && !topic.partitions.is_empty()
                    {
                        return Ok(topic);
                    }
                }
                Some(code) if !code.is_retriable() => {
                    return Err(Error::refused(format!("topic '{name}'"), code, None));
                }
                _ => {}
            }
            backoff.wait().await;
        }
        self.refresh(None).await?;
        if let Some(topic) = self.topic(name).filter(|topic| !topic.partitions.is_empty()) {
            return Ok(topic);
        }
        let known = self.lock().snapshot.topics.keys().cloned().collect();
        Err(Error::UnknownTopic { topic: name.to_owned(), known })
    }

    async fn request_metadata(
        &self,
        topics: Option<&[&str]>,
        create: bool,
    ) -> Result<MetadataResponse, Error> {
        let mut request = requests::metadata(topics, create);
        request.unknown_tagged_fields.push(NO_QUORUM_TAG, bytes::Bytes::new());
        let response = self.ask_any(&request).await?;
        let response = self.prefer_majority(&request, response).await;
        let mut state = self.lock();
        state.snapshot.merge_response(&response, topics);
        state.refreshed = Some(Instant::now());
        Ok(response)
    }

    /// Returns the pooled connection to a broker if it is open already. Never connects.
    pub(crate) fn existing_connection(&self, node: NodeId, purpose: Purpose) -> Option<Connection> {
        let state = self.lock();
        let connection = state.slots.get(&(node, purpose))?.get()?;
        (!connection.is_closed()).then(|| connection.clone())
    }

    /// How long the busiest connection has spent [reading](Connection::taking_in_ns) from its
    /// socket.
    pub(crate) fn taking_in_ns(&self) -> u64 {
        let state = self.lock();
        let open = state.slots.values().filter_map(|slot| slot.get());
        open.map(Connection::taking_in_ns).max().unwrap_or(0)
    }

    /// Returns a retry policy that allows attempts for one request timeout.
    pub(crate) fn retry(&self) -> Retry {
        Retry::new(self.backoff(), Duration::from_millis(self.options.request_timeout_ms))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("invariant: nothing panics under this lock")
    }
}

// Only Purlin's own crates call these methods, so they are no part of the client's API.
#[doc(hidden)]
impl Cluster {
    /// Whether a partition is served by a read-only replica in place of a leader, as far as known.
    pub fn is_read_only(&self, topic: &str, partition: i32) -> bool {
        self.topic(topic)
            .is_some_and(|info| info.partition(partition).is_some_and(PartitionInfo::is_read_only))
    }

    /// Sends any broker a request that may be repeated, until one answers or time is up.
    ///
    /// # Errors
    /// [`Error::Unreachable`], and any error that is not retriable.
    pub async fn ask_any<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        let mut last = None;
        for attempt in 0..3 {
            let connection = self.any_connection().await?;
            // Later attempts get the full timeout, since all brokers may be busy.
            let all_ms = self.options.request_timeout_ms;
            let limit_ms =
                if attempt == 0 { self.options.first_timeout_ms.min(all_ms) } else { all_ms };
            let limit = Duration::from_millis(limit_ms);
            match connection.call_within(request, limit, i16::MAX).await {
                Err(error) if error.is_retriable() => {
                    self.avoid(connection.address());
                    last = Some(error);
                }
                response => return response,
            }
        }
        Err(last.unwrap_or(Error::Closed))
    }

    /// A connection to the controller, or to any broker when no controller is known.
    ///
    /// # Errors
    /// Those of opening a connection.
    pub async fn controller(&self) -> Result<Connection, Error> {
        let controller = self.lock().snapshot.controller;
        match controller {
            Some(node) => self.connection(node, Purpose::Control).await,
            None => self.any_connection().await,
        }
    }

    /// A connection to one broker, opened when there is none.
    ///
    /// # Errors
    /// Those of [`Connection::open`]; [`Error::Closed`] when the broker is not in the metadata.
    pub async fn broker(&self, node: NodeId) -> Result<Connection, Error> {
        self.connection(node, Purpose::Control).await
    }

    /// Returns the pooled connection to `node` for `purpose`, and opens it if necessary.
    pub async fn connection(&self, node: NodeId, purpose: Purpose) -> Result<Connection, Error> {
        let (slot, address) = {
            let mut state = self.lock();
            let Some(address) =
                state.snapshot.brokers.get(&node).map(|broker| broker.address.clone())
            else {
                return Err(Error::Refused {
                    what: format!("broker {node}"),
                    code: ErrorCode::BrokerNotAvailable,
                    message: Some("it is not in the cluster's metadata".to_owned()),
                });
            };
            let routed = state.route(&address);
            let slot = state.slots.entry((node, purpose)).or_default();
            // A broker that came back may have another address.
            if slot.get().is_some_and(|open| {
                open.is_closed() || ![&address, &routed].contains(&open.address())
            }) {
                *slot = Arc::default();
            }
            (slot.clone(), address)
        };
        if let Some(open) = slot.get() {
            return Ok(open.clone());
        }
        // The connection opens in a task of its own, because other callers wait for this attempt,
        // and this future may stop being polled. For example, a consumer keeps its unfinished
        // requests between calls, and does not poll them while the application makes another
        // request.
        let cluster = self.shared();
        let opening = async move { slot.get_or_try_init(|| cluster.open(&address)).await.cloned() };
        let mut task = AbortOnDrop(spawn::spawn("client-connect", opening));
        (&mut task.0).await.ok().flatten().unwrap_or(Err(Error::Closed))
    }

    pub fn backoff(&self) -> Backoff {
        Backoff::new(self.options.retry_backoff_ms)
    }

    /// Forgets all topics, so that the next metadata is accepted even if its leader epochs are
    /// lower than the known ones, as after the cluster was restored from an older copy.
    pub fn forget_topics(&self) {
        self.lock().snapshot.topics.clear();
    }

    pub fn connection_options(&self) -> ConnectionOptions {
        ConnectionOptions {
            client_id: self.options.client_id.clone(),
            connect_timeout_ms: self.options.connect_timeout_ms,
            request_timeout_ms: self.options.request_timeout_ms,
        }
    }
}
