//! Asks every node who loads it, which of its requests were slow, and what changed, and merges the
//! replies. The commands and the console both use this module, so they show the same figures in the
//! same words.
//!
//! Invariants:
//! - A query needs no quorum, and a node that hangs delays it by a few seconds at most.
//! - Every registered node has either contributed to a result, or is named as missing.

mod hot;
mod merge;
mod quota;
mod words;

pub use hot::{HotKey, HotPartition};
pub use quota::{Paces, QuotaCommand};
pub use words::{
    Cause, actor_of, cause_of, causes, change_of, client_name, longest_stage, subject_of,
};

use super::errors::check;
use super::health::is_superseded;
use super::{Admin, ClusterBroker};
use crate::cluster::Purpose;
use crate::connection::Connection;
use crate::{Error, requests};
use futures::future::BoxFuture;
use purlin_admin_api::inspect::{Query, Reply};
use purlin_admin_api::tags::INSPECT_TAG;
use purlin_admin_api::{events, load, slow};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::describe_cluster::DescribeClusterRequest;
use purlin_base::types::NodeId;
use serde::Serialize;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// The most slow requests that one node returns.
pub const SLOW_REQUESTS_MAX: usize = load::ROWS_MAX;

/// How long a node may take to accept a connection and to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The same limit for a fenced node. It is shorter, because such a node is probably down, and would
/// delay every query for as long as it is.
const FENCED_REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// How long one node may take to list the others, before another node is asked.
const LIST_TIMEOUT: Duration = Duration::from_secs(1);
/// The fewest rows that a node is asked for. A subject whose traffic is spread over the nodes can
/// be among the cluster's busiest without being among those of any one node.
const ROWS_PER_NODE_MIN: usize = 500;
/// The window that shows what a client does now.
const PRESENT_MS: u64 = 10_000;

/// The merged replies of the nodes that responded.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Gathered<T> {
    pub value: T,
    /// The nodes whose replies are in `value`. There is at least one.
    pub responded: Vec<NodeId>,
    pub missing: Vec<MissingNode>,
    /// It is empty unless `value` lists clients.
    #[serde(skip)]
    pub paces: Paces,
}

/// A node that contributed nothing to a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MissingNode {
    pub node: NodeId,
    /// Why, as the end of a sentence that starts with the node, such as "is down".
    pub reason: String,
}

impl<T> Gathered<T> {
    /// Says which nodes are missing and why, if any are.
    pub fn incomplete(&self) -> Option<String> {
        (!self.missing.is_empty()).then(|| describe_missing(&self.missing))
    }

    /// The command that limits a client of this result, whose row has `rates`, to half of its pace.
    pub fn quota_command(&self, client: &load::ClientKey, rates: &load::Rates) -> QuotaCommand {
        QuotaCommand::new(client, self.paces.of(client).unwrap_or(rates))
    }
}

/// Says which nodes are missing, and why.
pub fn describe_missing(missing: &[MissingNode]) -> String {
    let clause = |missing: &MissingNode| format!("node {} {}", missing.node, missing.reason);
    Vec::from_iter(missing.iter().map(clause)).join("; ")
}

/// Why a node gave no reply.
enum Silence {
    /// The node is Apache Kafka or an older release, which ignore the query.
    Unsupported,
    /// The reply is of a later release.
    Unreadable,
    TimedOut,
    Failed(Error),
}

impl From<Error> for Silence {
    fn from(error: Error) -> Self {
        match error {
            Error::Timeout { .. } => Self::TimedOut,
            Error::Unsupported { .. } => Self::Unsupported,
            other => Self::Failed(other),
        }
    }
}

impl Silence {
    fn reason(&self, node: &ClusterBroker) -> String {
        match self {
            Self::Unsupported => {
                "runs an older release or Apache Kafka, which do not record this".to_owned()
            }
            Self::Unreadable => "sent a reply that this tool cannot read; upgrade it".to_owned(),
            Self::TimedOut if node.fenced => "is fenced, and timed out".to_owned(),
            Self::TimedOut => format!("timed out after {} s", REPLY_TIMEOUT.as_secs()),
            Self::Failed(Error::Disconnected { .. }) if node.fenced => "is down".to_owned(),
            Self::Failed(Error::Disconnected { cause, .. }) => {
                format!("is down or unreachable ({cause})")
            }
            Self::Failed(error) => format!("failed ({error})"),
        }
    }
}

/// Shows what goes on inside the cluster, as far as the caller's ACLs allow.
///
/// A query fails only if no node replies.
#[derive(Debug, Clone, Copy)]
pub struct Inspector<'a> {
    admin: &'a Admin,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(admin: &'a Admin) -> Self {
        Self { admin }
    }

    /// The busiest topics, partitions, clients or groups.
    pub fn load(self, query: &load::Query) -> BoxFuture<'a, Result<Gathered<load::Sample>, Error>> {
        let query = query.clone();
        let of_node =
            Query::Load(load::Query { limit: rows_per_node(query.limit), ..query.clone() });
        let pick = |reply| if let Reply::Load(sample) = reply { Some(sample) } else { None };
        let load::Query { view, sort, window_ms, limit, .. } = query;
        let sample = self.gather(of_node, pick, move |samples: Vec<load::Sample>| {
            merge::samples(samples, &query)
        });
        if view != load::View::Clients {
            return sample;
        }
        let limit = rows_per_node(limit);
        let clients = load::ClientQuery { sort, window_ms, client_id: None, user: None, limit };
        self.with_paces(sample, clients)
    }

    /// The clients that are connected, or that left within the query's window.
    pub fn clients(
        self,
        query: &load::ClientQuery,
    ) -> BoxFuture<'a, Result<Gathered<load::Clients>, Error>> {
        let query = query.clone();
        let of_node = load::ClientQuery { limit: rows_per_node(query.limit), ..query.clone() };
        let merge_lists = move |lists: Vec<load::Clients>| merge::clients(lists, &query);
        let clients = self.gather(Query::Clients(of_node.clone()), clients_of, merge_lists);
        self.with_paces(clients, of_node)
    }

    /// The slowest recent requests of each node, up to the query's limit and [`SLOW_REQUESTS_MAX`].
    /// There is no limit for the cluster, so that one node's throttled requests hide no other cause.
    pub fn slow(
        self,
        query: &slow::Query,
    ) -> BoxFuture<'a, Result<Gathered<slow::Requests>, Error>> {
        let limit = query.limit.min(SLOW_REQUESTS_MAX);
        let of_node = Query::Slow(slow::Query { limit, ..query.clone() });
        let pick = |reply| if let Reply::Slow(requests) = reply { Some(requests) } else { None };
        self.gather(of_node, pick, merge::slow)
    }

    /// A page of the cluster's history, from the most current node that replies.
    pub fn events(
        self,
        query: &events::Query,
    ) -> BoxFuture<'a, Result<Gathered<events::Page>, Error>> {
        let pick = |reply| if let Reply::Events(page) = reply { Some(page) } else { None };
        self.gather(Query::Events(query.clone()), pick, merge::events)
    }

    /// The partitions that take most of their topic's writes, in the result of [`Self::load`] for
    /// `query`. It reads the keys only of topics for which `may_read` holds.
    pub fn hot_partitions(
        self,
        query: &'a load::Query,
        sample: &'a Gathered<load::Sample>,
        may_read: &'a (dyn Fn(&str) -> bool + Sync),
    ) -> BoxFuture<'a, Vec<HotPartition>> {
        Box::pin(hot::find(self, query, sample, may_read))
    }

    /// Adds the paces of the clients that match `query` to `result`.
    fn with_paces<T: Send + 'a>(
        self,
        result: BoxFuture<'a, Result<Gathered<T>, Error>>,
        query: load::ClientQuery,
    ) -> BoxFuture<'a, Result<Gathered<T>, Error>> {
        let mut windows_ms = vec![query.window_ms, query.window_ms.min(PRESENT_MS)];
        windows_ms.dedup();
        let mut calls = Vec::new();
        for window_ms in windows_ms {
            let of_node = Query::Clients(load::ClientQuery { window_ms, ..query.clone() });
            let measure = move |lists: Vec<load::Clients>| (lists, window_ms);
            calls.push(self.gather(of_node, clients_of, measure));
        }
        let measured = futures::future::join_all(calls);
        let both = futures::future::join(result, measured);
        Box::pin(futures::FutureExt::map(both, |(result, measured)| {
            let mut paces = Paces::default();
            for Gathered { value: (lists, window_ms), .. } in measured.into_iter().flatten() {
                for client in lists.into_iter().flat_map(|list| list.clients) {
                    paces.note(client, window_ms);
                }
            }
            result.map(|gathered| Gathered { paces, ..gathered })
        }))
    }

    /// Sends `query` to every node. `pick` unwraps a reply, and `merge` combines them.
    fn gather<R: Send + 'a, T: Send + 'a>(
        self,
        query: Query,
        pick: fn(Reply) -> Option<R>,
        merge: impl FnOnce(Vec<R>) -> T + Send + 'a,
    ) -> BoxFuture<'a, Result<Gathered<T>, Error>> {
        Box::pin(async move {
            let Gathered { value, responded, missing, paces } = self.ask_all(query).await?;
            let value = merge(value.into_iter().filter_map(pick).collect());
            Ok(Gathered { value, responded, missing, paces })
        })
    }

    async fn ask_all(self, query: Query) -> Result<Gathered<Vec<Reply>>, Error> {
        let nodes = self.nodes().await?;
        let request = requests::command(INSPECT_TAG, &query);
        let mut calls = Vec::new();
        for node in &nodes {
            calls.push(self.ask(node, &request));
        }
        let replies = futures::future::join_all(calls).await;
        let mut gathered = Gathered {
            value: Vec::new(),
            responded: Vec::new(),
            missing: Vec::new(),
            paces: Paces::default(),
        };
        let mut code = ErrorCode::BrokerNotAvailable;
        let mut refusal = None;
        for (node, reply) in nodes.iter().zip(replies) {
            match reply {
                Ok(reply) => {
                    gathered.value.push(reply);
                    gathered.responded.push(node.id);
                }
                Err(silence) => {
                    let reason = silence.reason(node);
                    gathered.missing.push(MissingNode { node: node.id, reason });
                    match silence {
                        Silence::Failed(error @ Error::Refused { .. }) => refusal = Some(error),
                        Silence::Unsupported | Silence::Unreadable => {
                            code = ErrorCode::UnsupportedVersion;
                        }
                        Silence::TimedOut | Silence::Failed(_) => {}
                    }
                }
            }
        }
        if gathered.responded.is_empty() {
            let why = describe_missing(&gathered.missing);
            return Err(refusal.unwrap_or_else(|| Error::refused(SUBJECT, code, Some(&why))));
        }
        Ok(gathered)
    }

    /// Every registered node, also the fenced ones.
    async fn nodes(self) -> Result<Vec<ClusterBroker>, Error> {
        let cluster = &self.admin.cluster;
        let connection = cluster.any_connection().await?;
        let info = match timeout(LIST_TIMEOUT, self.admin.describe_cluster()).await {
            Ok(info) => info?,
            Err(_) => {
                cluster.avoid(connection.address());
                self.admin.describe_cluster().await?
            }
        };
        let mut nodes = info.brokers.clone();
        nodes.retain(|node| !is_superseded(node, &info.brokers));
        if nodes.iter().any(|node| !node.fenced && !self.is_pooled(node)) {
            // A node has joined or moved. If the refresh fails, that node is reached outside the pool.
            let _ = timeout(LIST_TIMEOUT, cluster.refresh(Some(&[]))).await;
        }
        Ok(nodes)
    }

    /// Whether the client's metadata has the node at its current address.
    fn is_pooled(self, node: &ClusterBroker) -> bool {
        self.admin.cluster.broker_address(node.id).is_some_and(|address| address == node.address)
    }

    async fn connect(self, node: &ClusterBroker) -> Result<Connection, Error> {
        let cluster = &self.admin.cluster;
        if self.is_pooled(node) {
            cluster.connection(node.id, Purpose::Inspect).await
        } else {
            cluster.open(&node.address).await
        }
    }

    async fn ask(
        self,
        node: &ClusterBroker,
        request: &DescribeClusterRequest,
    ) -> Result<Reply, Silence> {
        let limit = if node.fenced { FENCED_REPLY_TIMEOUT } else { REPLY_TIMEOUT };
        let deadline = Instant::now() + limit;
        let connection = timeout_at(deadline, self.connect(node)).await;
        let connection = connection.map_err(|_| Silence::TimedOut)??;
        let Ok(response) = timeout_at(deadline, connection.call(request)).await else {
            // Later queries must not pile up behind one that hangs.
            connection.give_up("it did not reply in time");
            return Err(Silence::TimedOut);
        };
        let response = response?;
        check(SUBJECT.to_owned(), response.error_code, response.error_message.as_deref())?;
        let json = response.unknown_tagged_fields.get(INSPECT_TAG).ok_or(Silence::Unsupported)?;
        serde_json::from_slice(json).map_err(|_| Silence::Unreadable)
    }
}

/// The name of the operation, for error messages.
const SUBJECT: &str = "inspecting the nodes";

fn clients_of(reply: Reply) -> Option<load::Clients> {
    if let Reply::Clients(clients) = reply { Some(clients) } else { None }
}

fn rows_per_node(limit: usize) -> usize {
    limit.saturating_mul(2).clamp(ROWS_PER_NODE_MIN, load::ROWS_MAX)
}
