//! Who loads a node: its traffic by topic, partition, client and group, and its clients.

use purlin_base::types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

/// The longest time for which a node remembers traffic, and clients that have left.
pub const WINDOW_MS_MAX: u64 = 15 * 60 * 1_000;
/// The most rows in one reply.
pub const ROWS_MAX: usize = 2_000;

/// What the rows of a [`Sample`] stand for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum View {
    Topics,
    Partitions,
    Clients,
    Groups,
}

/// The figure by which rows are ranked, largest first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sort {
    #[default]
    Bytes,
    Records,
    Requests,
    Errors,
    Throttling,
}

/// Traffic per second, averaged over a window.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    pub bytes_in: f64,
    pub bytes_out: f64,
    pub records_in: f64,
    pub records_out: f64,
    pub requests: f64,
    /// Responses with an error code. In a topic's or a partition's row, only its own errors count.
    pub errors: f64,
    /// The milliseconds of delay that quotas imposed.
    pub throttled_ms: f64,
}

impl Rates {
    /// The figure that `sort` ranks by.
    pub fn rank(&self, sort: Sort) -> f64 {
        match sort {
            Sort::Bytes => self.bytes_in + self.bytes_out,
            Sort::Records => self.records_in + self.records_out,
            Sort::Requests => self.requests,
            Sort::Errors => self.errors,
            Sort::Throttling => self.throttled_ms,
        }
    }
}

impl std::ops::AddAssign for Rates {
    fn add_assign(&mut self, other: Self) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.records_in += other.records_in;
        self.records_out += other.records_out;
        self.requests += other.requests;
        self.errors += other.errors;
        self.throttled_ms += other.throttled_ms;
    }
}

/// Asks for the busiest rows of one view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub view: View,
    pub sort: Sort,
    /// How far back from now the rates reach, up to [`WINDOW_MS_MAX`].
    pub window_ms: u64,
    /// Keeps only this topic, in the views of topics and partitions.
    pub topic: Option<String>,
    /// The most rows to return, up to [`ROWS_MAX`].
    pub limit: usize,
}

/// What caused some traffic. Nodes report the same subject under the same value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Subject {
    Topic { topic: String },
    Partition { topic: String, partition: i32 },
    Client(ClientKey),
    Group { group: String },
}

/// The connections that share a client id, a user and a host count as one client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientKey {
    /// `None` stands for all ids of a connection that keeps changing its id.
    pub client_id: Option<String>,
    /// The principal's name, as a quota names it.
    pub user: String,
    /// The IP address.
    pub host: String,
}

/// One subject's traffic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Row {
    #[serde(flatten)]
    pub subject: Subject,
    pub rates: Rates,
}

/// One node's reply to a [`Query`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub rows: Vec<Row>,
    /// The traffic that has no row, because of the query's limit or the node's bounds. It includes
    /// nothing that the caller may not see.
    pub others: Rates,
}

/// Asks for the clients that are connected, or that left within the window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientQuery {
    pub sort: Sort,
    /// How far back from now the rates reach, up to [`WINDOW_MS_MAX`].
    pub window_ms: u64,
    pub client_id: Option<String>,
    pub user: Option<String>,
    /// The most clients to return, up to [`ROWS_MAX`].
    pub limit: usize,
}

/// A client of one node or, after a merge, of several.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Client {
    #[serde(flatten)]
    pub key: ClientKey,
    /// The address and port of its latest connection.
    pub address: String,
    /// The library's name and version, if the client has sent them (KIP-511).
    pub software: Option<String>,
    pub nodes: Vec<NodeId>,
    /// How many of its connections are open.
    pub connections: u32,
    pub connected_at: TimestampMs,
    /// When its last connection closed, if none is open.
    pub left_at: Option<TimestampMs>,
    /// The group that it last joined or committed for.
    pub group: Option<String>,
    pub rates: Rates,
}

/// One node's reply to a [`ClientQuery`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Clients {
    pub clients: Vec<Client>,
    /// How many further clients match, beyond the query's limit.
    pub omitted: u64,
}
