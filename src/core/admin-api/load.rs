//! Who loads a node: its traffic by topic, partition, client and group, and its clients.

use purlin_base::types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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

impl std::ops::Mul<f64> for Rates {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self {
            bytes_in: self.bytes_in * factor,
            bytes_out: self.bytes_out * factor,
            records_in: self.records_in * factor,
            records_out: self.records_out * factor,
            requests: self.requests * factor,
            errors: self.errors * factor,
            throttled_ms: self.throttled_ms * factor,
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
    /// `None` stands for the further ids of a user and host that use many ids, each briefly. An id
    /// that was shortened ends in `…`.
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
    /// In the view of groups, the fetches from this node. They name no group, so they are in no row
    /// until [`group_reads`] has joined them with the `members` of all nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<Reads>,
    /// In the view of groups, the clients of the groups that this node coordinates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<Member>,
}

/// Stands for a [`ClientKey`] without naming it. All nodes compute the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientHash(u64);

impl ClientHash {
    pub fn of(key: &ClientKey) -> Self {
        // No UTF-8 text has the byte 0xff, so it separates the parts.
        let parts = [key.client_id.as_deref(), Some(&key.user), Some(&key.host)];
        let bytes = parts.into_iter().flatten().flat_map(|part| part.bytes().chain([0xff]));
        Self(purlin_base::types::hash::fnv1a(bytes))
    }
}

/// One client's fetches from one topic.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reads {
    pub client: ClientHash,
    pub topic: String,
    pub rates: Rates,
}

/// A client that has joined a group or committed for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub client: ClientHash,
    pub group: String,
    /// The topic for which it has committed. It is `None` for a join or a heartbeat.
    pub topic: Option<String>,
}

/// Attributes the fetches in the samples of all nodes to groups, and returns a row for each group.
///
/// Several consumers may count as one client, because they share a host and a default client id.
/// So a client's reads of a topic belong to those of its groups that commit for that topic or, if
/// there is none, to those that have committed nothing. Several such groups get equal parts.
pub fn group_reads(samples: &[Sample]) -> Vec<Row> {
    let mut topics: BTreeMap<ClientHash, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for member in samples.iter().flat_map(|sample| &sample.members) {
        let committed = topics.entry(member.client).or_default().entry(&member.group).or_default();
        committed.extend(member.topic.as_deref());
    }
    let mut by_group: BTreeMap<&str, Rates> = BTreeMap::new();
    for reads in samples.iter().flat_map(|sample| &sample.reads) {
        let Some(groups) = topics.get(&reads.client) else { continue };
        let mut readers =
            Vec::from_iter(groups.iter().filter(|(_, topics)| topics.contains(&&*reads.topic)));
        if readers.is_empty() {
            readers.extend(groups.iter().filter(|(_, topics)| topics.is_empty()));
        }
        for &(&group, _) in &readers {
            *by_group.entry(group).or_default() += reads.rates * (1.0 / readers.len() as f64);
        }
    }
    let row = |(group, rates): (&str, Rates)| Row {
        subject: Subject::Group { group: group.to_owned() },
        rates,
    };
    by_group.into_iter().map(row).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: &str) -> ClientHash {
        let client_id = Some(id.to_owned());
        ClientHash::of(&ClientKey { client_id, user: "u".to_owned(), host: "h".to_owned() })
    }

    #[test]
    fn reads_go_to_the_groups_that_commit_for_their_topic_on_any_node() {
        let reads = [("rdkafka", "a", 10.0), ("rdkafka", "b", 8.0), ("rdkafka", "c", 100.0)];
        let reads = reads.into_iter().chain([("new", "a", 3.0), ("alone", "a", 100.0)]);
        let reads = reads.map(|(id, topic, bytes_out)| Reads {
            client: client(id),
            topic: topic.to_owned(),
            rates: Rates { bytes_out, ..Rates::default() },
        });
        let members = [
            ("rdkafka", "one", None),
            ("rdkafka", "one", Some("a")),
            ("rdkafka", "one", Some("b")),
            ("rdkafka", "two", Some("b")),
            ("new", "uncommitted", None),
        ];
        let members = members.map(|(id, group, topic)| Member {
            client: client(id),
            group: group.to_owned(),
            topic: topic.map(str::to_owned),
        });
        let leader = Sample { reads: reads.collect(), ..Sample::default() };
        let coordinator = Sample { members: members.into(), ..Sample::default() };
        let rows = group_reads(&[leader, coordinator]);
        let found = Vec::from_iter(rows.into_iter().map(|row| (row.subject, row.rates.bytes_out)));
        let expected = [("one", 14.0), ("two", 4.0), ("uncommitted", 3.0)];
        assert_eq!(found, expected.map(|(id, bytes)| (Subject::Group { group: id.into() }, bytes)));
    }
}
