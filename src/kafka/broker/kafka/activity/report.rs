//! Answers queries about one node's activity.
//!
//! Invariant: what the reader may not see is left out before anything is ranked, limited or added
//! up, so no figure of a reply depends on it.

use super::Activity;
use super::clients::Entry;
use super::history::History;
use super::key::{ClientDigest, Key, Kind};
use super::slowest::Slow;
use super::stages::Replica;
use ahash::HashSet;
use purlin_admin_api::load::{self, ClientKey, ROWS_MAX, Rates, Row, Sample, Sort, Subject, View};
use purlin_admin_api::slow::{self, WaitedFor};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::{NodeId, TimestampMs, TopicName};
use purlin_metadata::Image;
use std::cmp::Ordering;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Members are looked for this long before a window, which may be shorter than the time between two
/// heartbeats or commits.
const MEMBERSHIP_MS: u64 = 60_000;

/// The rights of whoever asks.
pub(crate) trait Reader {
    fn user(&self) -> &str;
    /// Whether any ACL applies to the reader.
    fn is_restricted(&self) -> bool;
    fn may_describe_cluster(&self) -> bool;
    fn may_describe_topic(&self, topic: &str) -> bool;
    fn may_describe_group(&self, group: &str) -> bool;
}

/// One reader's view of a node's activity.
pub(crate) struct Report<'a> {
    pub(crate) activity: &'a Activity,
    pub(crate) reader: &'a dyn Reader,
    pub(crate) image: &'a Image,
    pub(crate) node: NodeId,
    pub(crate) data_dir: &'a Path,
    /// The wall-clock time, from which the times in a reply are counted back.
    pub(crate) now: TimestampMs,
}

impl Report<'_> {
    pub(crate) fn load(&self, query: &load::Query) -> Sample {
        let history = self.activity.collect(self.image);
        let kind = match query.view {
            View::Topics => Kind::Topics,
            View::Partitions => Kind::Partitions,
            View::Clients => Kind::Clients,
            View::Groups => Kind::Groups,
        };
        let membership_ms = query.window_ms.saturating_add(MEMBERSHIP_MS);
        let foreign = match query.view {
            View::Groups => self.foreign_groups(&history, membership_ms),
            _ => HashSet::default(),
        };
        let mut sample = Sample::default();
        let mut rows = Vec::new();
        for (key, rates) in history.rates(kind, query.window_ms) {
            let is_foreign = matches!(key, Key::Group(group) if foreign.contains(group));
            if !is_foreign && self.is_shown(key, query.topic.as_deref()) {
                match subject(key) {
                    Some(subject) => rows.push(Row { subject, rates }),
                    None => sample.others += rates,
                }
            }
        }
        rows.sort_dyn_by(|a, b| {
            largest_first(query.sort, &a.rates, &b.rates).then_with(|| a.subject.cmp(&b.subject))
        });
        for row in rows.drain(rows.len().min(query.limit).min(ROWS_MAX)..) {
            sample.others += row.rates;
        }
        sample.rows = rows;
        if query.view == View::Groups {
            let busiest = |kind, window_ms| {
                let all = history.rates(kind, window_ms).into_iter();
                let mut shown = Vec::from_iter(all.filter(|(key, _)| self.is_shown(key, None)));
                shown.sort_dyn_by(|a, b| largest_first(Sort::Bytes, &a.1, &b.1));
                shown.into_iter().take(ROWS_MAX)
            };
            for (key, rates) in busiest(Kind::Reads, query.window_ms) {
                if let Key::Reads(client, topic) = key {
                    let topic = topic.to_string();
                    sample.reads.push(load::Reads { client: client.hash, topic, rates });
                }
            }
            for (key, _) in busiest(Kind::Members, membership_ms) {
                if let Key::Member(client, group, topic) = key {
                    let topic = topic.as_ref().map(TopicName::to_string);
                    let group = group.to_string();
                    sample.members.push(load::Member { client: client.hash, group, topic });
                }
            }
        }
        sample
    }

    pub(crate) fn clients(&self, query: &load::ClientQuery) -> load::Clients {
        let history = self.activity.collect(self.image);
        let rates = history.rates(Kind::Clients, query.window_ms);
        let now_ms = self.activity.now_ms();
        let is_wanted = |entry: &Entry| {
            let key = &entry.client.key;
            entry.left_ms.is_none_or(|left_ms| now_ms.saturating_sub(left_ms) <= query.window_ms)
                && (query.client_id.is_none() || query.client_id == key.client_id)
                && query.user.as_ref().is_none_or(|user| *user == key.user)
                && self.may_see_client(key)
        };
        // The entries are copied, so that no connection waits for the checks of the ACLs.
        let entries = Vec::from_iter(self.activity.clients.lock().entries().cloned());
        let mut found = Vec::from_iter(entries.into_iter().filter(is_wanted).map(|entry| {
            let key = Key::Client(Arc::clone(&entry.client.key));
            (rates.get(&key).copied().unwrap_or_default(), entry)
        }));
        found.sort_dyn_by(|a, b| {
            largest_first(query.sort, &a.0, &b.0).then_with(|| a.1.client.key.cmp(&b.1.client.key))
        });
        let count = found.len().min(query.limit).min(ROWS_MAX);
        let shown = found[..count].iter().map(|(rates, entry)| self.client(entry, *rates, now_ms));
        load::Clients { clients: shown.collect(), omitted: (found.len() - count) as u64 }
    }

    pub(crate) fn slow(&self, query: &slow::Query) -> slow::Requests {
        let now_ms = self.activity.now_ms();
        let is_recent =
            |request: &&Slow| now_ms.saturating_sub(request.ended_ms) <= query.window_ms;
        let mut found =
            Vec::from_iter(self.activity.slowest.lock().requests().filter(is_recent).cloned());
        found.retain(|request| {
            (query.client_id.is_none() || query.client_id == request.client.client_id)
                && self.may_see_client(&request.client)
        });
        found.sort_dyn_by(|a, b| b.stages.total().cmp(&a.stages.total()));
        let requests = found.iter().map(|request| self.request(request, now_ms));
        let wanted =
            requests.filter(|request| query.topic.is_none() || query.topic == request.topic);
        slow::Requests { requests: wanted.take(query.limit.min(ROWS_MAX)).collect() }
    }

    /// The groups of whose members the reader may see none. Their rows would lack all reads, and
    /// so show a busy group as idle.
    fn foreign_groups(&self, history: &History, window_ms: u64) -> HashSet<Arc<str>> {
        let mut foreign = HashSet::default();
        let mut known = Vec::new();
        for key in history.rates(Kind::Members, window_ms).into_keys() {
            let Key::Member(client, group, _) = key else { continue };
            if self.may_see_digest(client) {
                known.push(group);
            } else {
                foreign.insert(Arc::clone(group));
            }
        }
        for group in known {
            foreign.remove(group);
        }
        foreign
    }

    /// Whether the reader may see a row, and it is not about another topic than `only_topic`.
    fn is_shown(&self, key: &Key, only_topic: Option<&str>) -> bool {
        let is_topic_shown = |topic: &TopicName| {
            only_topic.is_none_or(|only| only == topic.as_str())
                && self.reader.may_describe_topic(topic.as_str())
        };
        match key {
            Key::Partition(topic, _) | Key::OtherPartitions(topic) | Key::Topic(topic) => {
                is_topic_shown(topic)
            }
            Key::Reads(client, topic) => self.may_see_digest(client) && is_topic_shown(topic),
            Key::Client(client) => self.may_see_client(client),
            Key::Group(group) => self.reader.may_describe_group(group),
            Key::Member(client, group, topic) => {
                self.may_see_digest(client)
                    && self.reader.may_describe_group(group)
                    && topic.as_ref().is_none_or(is_topic_shown)
            }
            Key::Rest(Kind::Clients) => self.reader.may_describe_cluster(),
            // It is no longer known whose traffic this is.
            Key::Rest(Kind::Partitions | Kind::Topics) if only_topic.is_some() => false,
            Key::Rest(_) => !self.reader.is_restricted(),
        }
    }

    fn may_see_client(&self, client: &ClientKey) -> bool {
        client.user == self.reader.user() || self.reader.may_describe_cluster()
    }

    fn may_see_digest(&self, client: &ClientDigest) -> bool {
        client.belongs_to(self.reader.user()) || self.reader.may_describe_cluster()
    }

    fn client(&self, entry: &Entry, rates: Rates, now_ms: u64) -> load::Client {
        let labels = entry.client.labels.lock().clone();
        let group = labels.group.filter(|group| self.reader.may_describe_group(group));
        load::Client {
            key: ClientKey::clone(&entry.client.key),
            address: match entry.address.port() {
                0 => entry.address.ip().to_string(),
                _ => entry.address.to_string(),
            },
            software: labels.software.as_deref().map(str::to_owned),
            nodes: vec![self.node],
            connections: entry.connections,
            connected_at: self.wall_time(entry.connected_ms, now_ms),
            left_at: entry.left_ms.map(|left_ms| self.wall_time(left_ms, now_ms)),
            group: group.as_deref().map(str::to_owned),
            rates,
        }
    }

    fn request(&self, request: &Slow, now_ms: u64) -> slow::Request {
        let named = request.partition.and_then(|id| {
            let topic = self.image.topic_by_id(id.topic_id)?.name.as_str();
            self.reader.may_describe_topic(topic).then(|| (topic.to_owned(), id.partition.0))
        });
        let (topic, partition) = named.unzip();
        let waited_for = request.waited_for.map(|replica| match replica {
            Replica::Follower(node) => WaitedFor::Follower { node },
            Replica::OwnDisk => {
                let directory = self.reader.may_describe_cluster().then_some(self.data_dir);
                let directory = directory.map(|path| path.display().to_string());
                WaitedFor::Disk { node: self.node, directory: directory.unwrap_or_default() }
            }
        });
        let ms = |time: Duration| time.as_micros() as f64 / 1e3;
        slow::Request {
            node: self.node,
            time: self.wall_time(request.received_ms, now_ms),
            api: request.api.name().to_owned(),
            client: ClientKey::clone(&request.client),
            topic,
            partition,
            total_ms: ms(request.stages.total()),
            stages: request.stages.iter().map(|(stage, time)| (stage, ms(time))).collect_tree(),
            waited_for,
            error: request.error.map(|code| code.name().to_owned()),
        }
    }

    fn wall_time(&self, time_ms: u64, now_ms: u64) -> TimestampMs {
        TimestampMs(self.now.0 - now_ms.saturating_sub(time_ms).cast_signed())
    }
}

/// Orders by `sort`, and then by requests.
fn largest_first(sort: Sort, a: &Rates, b: &Rates) -> Ordering {
    b.rank(sort).total_cmp(&a.rank(sort)).then(b.requests.total_cmp(&a.requests))
}

/// What a row stands for, unless it is a sum of rows that had no room.
fn subject(key: &Key) -> Option<Subject> {
    match key {
        Key::Partition(topic, index) => {
            Some(Subject::Partition { topic: topic.to_string(), partition: index.0 })
        }
        Key::Topic(topic) => Some(Subject::Topic { topic: topic.to_string() }),
        Key::Client(client) => Some(Subject::Client(ClientKey::clone(client))),
        Key::Group(group) => Some(Subject::Group { group: group.to_string() }),
        Key::OtherPartitions(_) | Key::Reads(..) | Key::Member(..) | Key::Rest(_) => None,
    }
}
