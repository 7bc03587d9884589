//! Reads and commits the offsets of many consumer groups, for backups and mirrors. `Bulk::retrying`
//! repeats a step after transient errors, and refreshes the metadata of the given topics before
//! each repetition.

use super::shares::is_share_group;
use super::{Bulk, PARTITIONS_PER_REQUEST, check, concurrently, omitted};
use crate::admin::GroupListing;
use crate::cluster::Purpose;
use crate::coordinator::Coordinator;
use crate::group::offsets::{commit_request, first_error};
use crate::limits::CLIENT_IN_FLIGHT_MAX;
use crate::{Error, requests};
use futures::{StreamExt as _, stream};
use purlin_base::ordered::{CollectTree as _, Tree};
use purlin_base::protocol::messages::offset_fetch::{
    OffsetFetchPartitionResult, OffsetFetchRequest, OffsetFetchResponse,
};
use purlin_base::protocol::{ErrorCode, Request, Str};
use purlin_base::types::{LeaderEpoch, NodeId, Offset, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

const GROUPS_PER_REQUEST: usize = 200;
/// The first version of OffsetFetch that takes several groups.
const BATCHED_SINCE: i16 = 8;
/// The last version of OffsetFetch that identifies topics by name.
const TOPIC_NAMES_UNTIL: i16 = 9;

/// What was read of each group, by its name.
pub(super) type Outcomes<T> = BTreeMap<String, Result<T, Error>>;

/// The committed offsets of one group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    pub offsets: Vec<GroupOffset>,
}

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GroupOffset {
    pub topic: String,
    pub partition: i32,
    pub offset: Offset,
    pub metadata: String,
}

/// Describes the read of a group's offsets for an error message.
fn describe_read(name: &str) -> String {
    format!("reading the offsets of group '{name}'")
}

/// Parses the groups of a response. Before Kafka 3.0, a response covers one group without naming
/// it, so `first` gives the name of the first group in the request.
fn parse(first: &str, response: &OffsetFetchResponse) -> Outcomes<Group> {
    if response.groups.is_empty() {
        let topics = response.topics.iter().map(|topic| (&topic.name, &topic.partitions));
        return Tree::of([(first.to_owned(), parse_group(first, response.error_code, topics))]);
    }
    let groups = response.groups.iter().map(|group| {
        let topics = group.topics.iter().map(|topic| (&topic.name, &topic.partitions));
        (group.group_id.to_string(), parse_group(&group.group_id, group.error_code, topics))
    });
    groups.collect_tree()
}

fn parse_group<'a>(
    name: &str,
    code: ErrorCode,
    topics: impl Iterator<Item = (&'a Str, &'a Vec<OffsetFetchPartitionResult>)>,
) -> Result<Group, Error> {
    if code != ErrorCode::GroupIdNotFound {
        check(code, None, || describe_read(name))?;
    }
    let mut offsets = Vec::new();
    for (topic, rows) in topics {
        for row in rows {
            check(row.error_code, None, || describe_read(name))?;
            if row.committed_offset >= Offset::ZERO {
                offsets.push(GroupOffset {
                    topic: topic.to_string(),
                    partition: row.partition_index.0,
                    offset: row.committed_offset,
                    metadata: row.metadata.as_deref().unwrap_or_default().to_owned(),
                });
            }
        }
    }
    Ok(Group { name: name.to_owned(), offsets })
}

impl Bulk {
    /// Lists every group of the cluster.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let list = async |_| self.admin.list_groups().await;
        self.retrying(Some(&[]), async || self.query_coordinators(OFFSETS_TOPIC, &list).await).await
    }

    /// The committed offsets of the consumer groups among `listed`, by name.
    pub async fn read_groups(&self, listed: &[GroupListing]) -> Result<Vec<Group>, Error> {
        self.read_each_group(listed).await?.into_values().collect()
    }

    /// As [`Self::read_groups`], but a group that is refused does not fail the others.
    pub async fn read_each_group(&self, listed: &[GroupListing]) -> Result<Outcomes<Group>, Error> {
        let send_request = async |node, names: &[&str]| {
            let request = requests::offset_fetch(names);
            Some(parse(names.first()?, &self.try_call(node, &request, TOPIC_NAMES_UNTIL).await?))
        };
        let connection =
            self.retrying(Some(&[]), async || self.cluster.any_connection().await).await?;
        let allows_several_groups =
            connection.version_of::<OffsetFetchRequest>(TOPIC_NAMES_UNTIL) >= Some(BATCHED_SINCE);
        let listed = listed.iter().filter(|listing| !is_share_group(listing));
        self.read_each(listed, allows_several_groups, send_request, async |name| {
            self.read_group(name).await
        })
        .await
    }

    /// Reads the groups by sending concurrent requests to the brokers that listed them.
    /// `allows_several_groups` says whether one call of `send_request` may name several groups. A
    /// group that has moved since, or did not fit a response, is then read with `read_single`.
    /// Fails if a coordinator stays unavailable.
    pub(super) async fn read_each<T>(
        &self,
        listed: impl Iterator<Item = &GroupListing>,
        allows_several_groups: bool,
        send_request: impl AsyncFn(NodeId, &[&str]) -> Option<Outcomes<T>>,
        read_single: impl AsyncFn(&str) -> Result<T, Error>,
    ) -> Result<Outcomes<T>, Error> {
        let mut by_node = BTreeMap::<_, Vec<&str>>::new();
        listed.for_each(|group| by_node.entry(group.coordinator).or_default().push(&group.group));
        let (size, in_flight) = if allows_several_groups {
            (GROUPS_PER_REQUEST, super::CONCURRENCY)
        } else {
            (1, CLIENT_IN_FLIGHT_MAX)
        };
        let parts =
            by_node.iter().flat_map(|(node, names)| names.chunks(size).map(|chunk| (*node, chunk)));
        let requests = stream::iter(parts).map(|(node, names)| send_request(node, names));
        let responses: Vec<_> = requests.buffer_unordered(in_flight).collect().await;
        let mut all: Outcomes<T> = responses.into_iter().flatten().flatten().collect_tree();
        let is_final = |error: &Error| error.code() == Some(ErrorCode::GroupAuthorizationFailed);
        all.retain(|_, outcome| outcome.as_ref().err().is_none_or(is_final));

        let read_again = async |name: &&str| match self
            .retrying(Some(&[]), async || read_single(name).await)
            .await
        {
            Err(error) if error.is_retriable() => Err(error),
            outcome => Ok((name.to_string(), outcome)),
        };
        let missing = by_node.values().flatten().filter(|name| !all.contains_key(**name));
        let rest = concurrently(missing.map(read_again)).await?;
        all.extend(rest);
        Ok(all)
    }

    /// Sends a request to one broker, once. Returns `None` if no response arrives.
    pub(super) async fn try_call<R: Request>(
        &self,
        node: NodeId,
        request: &R,
        version_max: i16,
    ) -> Option<R::Response> {
        let connection = self.cluster.connection(node, Purpose::Control).await.ok()?;
        let timeout = Duration::from_millis(self.cluster.options().request_timeout_ms);
        let call = connection.call_within(request, timeout, version_max);
        self.cluster.unless_gone(&connection, Vec::new, call).await.ok()
    }

    async fn read_group(&self, name: &str) -> Result<Group, Error> {
        let coordinator = Coordinator::new(Arc::clone(&self.cluster), name);
        // The request does not set `require_stable`. So if an open transaction has committed an
        // offset, the broker returns the previous one instead of an error.
        let request = requests::offset_fetch(&[name]);
        let code = |response: &OffsetFetchResponse| {
            response.groups.first().map_or(response.error_code, |group| group.error_code)
        };
        let response = coordinator.call("reading the offsets", &request, 2..=9, code).await?;
        parse(name, &response).remove(name).unwrap_or_else(|| Err(omitted(describe_read(name))))
    }

    /// Commits offsets without leader epochs: the epochs of the cluster that the offsets were read
    /// from mean nothing in this cluster, and would make a consumer suspect a truncated log.
    pub async fn commit(&self, group: &str, offsets: &[&GroupOffset]) -> Result<(), Error> {
        let coordinator = Coordinator::new(Arc::clone(&self.cluster), group);
        for offsets in offsets.chunks(PARTITIONS_PER_REQUEST) {
            let id = TopicId::ZERO;
            let epoch = LeaderEpoch::NONE;
            let rows = offsets.iter().map(|commit| {
                (&*commit.topic, id, commit.partition, commit.offset, epoch, &*commit.metadata)
            });
            let request = commit_request(&coordinator, rows);
            let commit = async || {
                let call = coordinator.call("committing offsets", &request, 2..=9, first_error);
                let what = || format!("committing offsets of group '{group}'");
                check(first_error(&call.await?), None, what)
            };
            self.retrying(Some(&[]), commit).await?;
        }
        Ok(())
    }
}
