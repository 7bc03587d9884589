//! The web console's API for consumer groups and their lag.

use super::call::{Call, to_json};
use super::topics;
use crate::error::Error;
use crate::fan_out::{self, Bounds, ByPartition};
use crate::limits::console::GROUPS_PER_REQUEST;
use crate::session::Session;
use futures::StreamExt as _;
use futures::future::join_all;
use purlin_admin_api::lag::{Detail, GroupPosition};
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, Offset};
use purlin_client_core::admin::positions::owners;
use purlin_client_core::admin::{GroupListing, GroupMember, TopicPartition};
use purlin_client_core::cluster::Snapshot;
use purlin_client_core::requests::{
    OFFSET_FETCH_BY_NAME_VERSION_MAX, committed_positions, positions,
};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most groups that can be sorted by lag, which reads the offsets of all of them.
const LAG_SORT_GROUPS_MAX: usize = 2_000;

/// A group's committed offset in each partition. The `Detail` has the age of the next record, and
/// the number of offsets that were deleted unread.
type Offsets = BTreeMap<TopicPartition, (Offset, Option<Detail>)>;

/// Lists the groups that the caller may see, sorted by name: the share groups if
/// `lists_share_groups` is set, and otherwise all others. Also returns the coordinators that did
/// not respond.
pub(super) async fn listing(
    call: &Call<'_>,
    session: &Session,
    snapshot: &Snapshot,
    lists_share_groups: bool,
) -> (Vec<GroupListing>, Vec<NodeId>) {
    let nodes: Vec<NodeId> = snapshot.brokers.keys().copied().collect();
    let lists =
        nodes.iter().map(|node| fan_out::within_node_timeout(session.admin.groups_of(*node)));
    let mut groups = BTreeMap::new();
    let mut missing = snapshot.absent_group_coordinators();
    for (node, list) in nodes.iter().zip(join_all(lists).await) {
        match list {
            Some(list) => groups.extend(
                list.into_iter().map(|listed_group| (listed_group.group.clone(), listed_group)),
            ),
            None => _ = missing.insert(*node),
        }
    }
    groups.retain(|name, listed_group| {
        (listed_group.kind.as_deref() == Some("share")) == lists_share_groups
            && call.permissions.allows(Operation::Describe, Resource::group(name))
    });
    (groups.into_values().collect(), missing.into_iter().collect())
}

/// Finds one group in a [`listing`]. `missing` names the coordinators that did not respond.
pub(super) fn find(
    groups: Vec<GroupListing>,
    missing: &[NodeId],
    id: &str,
) -> Result<GroupListing, Error> {
    groups.into_iter().find(|listed_group| listed_group.group == id).ok_or_else(|| {
        match missing.first() {
            Some(node) => Error::Unavailable(format!("node {node} does not list its groups")),
            None => Error::NotFound("there is no such group".to_owned()),
        }
    })
}

/// One member as JSON. `partitions` is the number of partitions that it is assigned.
pub(super) fn member_row(member: &GroupMember, partitions: usize) -> Value {
    json!({
        "id": member.id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": member.host,
        "partitions": partitions,
    })
}

/// The committed offsets of each group whose coordinator responds.
async fn fetch_committed_offsets(
    call: &Call<'_>,
    session: &Session,
    groups: &[GroupListing],
) -> BTreeMap<String, Offsets> {
    let mut by_node: BTreeMap<NodeId, Vec<&str>> = BTreeMap::new();
    for listed_group in groups {
        by_node.entry(listed_group.coordinator).or_default().push(&listed_group.group);
    }
    let mut calls = Vec::new();
    for (node, groups) in by_node {
        for groups in groups.chunks(GROUPS_PER_REQUEST) {
            let request = positions(groups);
            calls.push(fan_out::within_node_timeout(async move {
                let connection = session.cluster.broker(node).await?;
                connection
                    .call_within(&request, fan_out::NODE_WAIT, OFFSET_FETCH_BY_NAME_VERSION_MAX)
                    .await
            }));
        }
    }
    let mut offsets_by_group = BTreeMap::new();
    let results = join_all(calls).await.into_iter().flatten().flat_map(|response| response.groups);
    for mut group in results.filter(|group| group.error_code.is_ok()) {
        group.topics.retain(|topic| call.permissions.can_see_topic(&topic.name));
        let mut offsets = Offsets::new();
        for (topic_partition, offset, detail) in committed_positions(&group) {
            offsets.insert(topic_partition, (offset, detail));
        }
        offsets_by_group.insert(group.group_id.to_string(), offsets);
    }
    offsets_by_group
}

/// The committed offsets of some groups, and the log start and end of their partitions.
struct Progress {
    committed: BTreeMap<String, Offsets>,
    bounds: ByPartition<Bounds>,
}

impl Progress {
    async fn fetch(
        call: &Call<'_>,
        session: &Session,
        snapshot: &Snapshot,
        groups: &[GroupListing],
        extra_partitions: &[TopicPartition],
    ) -> Self {
        let committed = fetch_committed_offsets(call, session, groups).await;
        let topic_partitions = committed.values().flat_map(BTreeMap::keys).chain(extra_partitions);
        let topic_partitions =
            topic_partitions.map(|(topic, partition)| (topic.as_str(), *partition)).collect();
        let bounds = fan_out::bounds(&session.cluster, snapshot, topic_partitions).await;
        Self { committed, bounds }
    }

    fn bounds(&self, (topic, number): &TopicPartition) -> Bounds {
        self.bounds.get(topic, *number).copied().unwrap_or_default()
    }

    /// Combines the group's partitions into one position. It has the lag in offsets and in time,
    /// and the number of offsets that were deleted unread.
    fn total_position(&self, group: &str) -> GroupPosition {
        let offsets = self.committed.get(group).into_iter().flatten();
        GroupPosition::total(offsets.map(|(topic_partition, (at, detail))| {
            self.bounds(topic_partition).position(*at, *detail)
        }))
    }

    /// One group as JSON, with its total lag. `members` is its member count, if that is known.
    fn summary(&self, group: &GroupListing, members: Option<usize>) -> Value {
        let offsets = self.committed.get(&group.group).into_iter().flat_map(BTreeMap::keys);
        let position = self.total_position(&group.group);
        json!({
            "id": group.group,
            "type": group.kind,
            "state": group.state,
            "coordinator": group.coordinator,
            "members": members,
            "topics": offsets.map(|(topic, _)| topic).collect_tree::<BTreeSet<_>>(),
            "lag": position.lag,
            "age_ms": position.age_ms,
            "deleted_unread": position.deleted_unread,
        })
    }
}

/// Responds with one page of the groups, sorted by name or by lag.
pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "sort", "skip", "limit"])?;
    let by_lag = params.choice("sort", &["name", "lag"])? == "lag";
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let (mut groups, missing) = listing(call, &session, &snapshot, false).await;
    let matches = params.search();
    groups.retain(|listed_group| matches(&listed_group.group));
    let mut progress_of_all = None;
    if by_lag {
        if groups.len() > LAG_SORT_GROUPS_MAX {
            let limit = format!("at most {LAG_SORT_GROUPS_MAX} groups can be sorted by lag");
            return Err(Error::BadRequest(format!("{limit}; narrow them down with a search")));
        }
        let progress = Progress::fetch(call, &session, &snapshot, &groups, &[]).await;
        groups.sort_by_cached_key(|listed_group| {
            Reverse(progress.total_position(&listed_group.group).lag)
        });
        progress_of_all = Some(progress);
    }
    let page = params.page(groups)?;
    let progress = match progress_of_all {
        Some(progress) => progress,
        None => Progress::fetch(call, &session, &snapshot, &page.items, &[]).await,
    };
    let members =
        join_all(page.items.iter().map(|listed_group| member_count(&session, listed_group, None)))
            .await;
    let mut members = members.into_iter();
    let page = page.map(|listed_group| progress.summary(&listed_group, members.next().flatten()));
    to_json(&json!({ "groups": page, "missing_nodes": missing }))
}

/// The groups that have offsets in a topic or members on it, with their lag in that topic alone.
pub(super) async fn of_topic(call: &Call<'_>, topic: &str) -> Result<String, Error> {
    let params = call.params(&["search", "skip", "limit"])?;
    let (session, snapshot, _) = topics::find(call, topic).await?;
    let (mut groups, missing) = listing(call, &session, &snapshot, false).await;
    let matches = params.search();
    groups.retain(|listed_group| matches(&listed_group.group));
    if groups.len() > LAG_SORT_GROUPS_MAX {
        let limit = format!("at most {LAG_SORT_GROUPS_MAX} groups can be checked for this topic");
        return Err(Error::BadRequest(format!("{limit}; narrow them down with a search")));
    }
    let mut committed = fetch_committed_offsets(call, &session, &groups).await;
    committed.values_mut().for_each(|offsets| offsets.retain(|(name, _), _| name == topic));
    let topic_partitions =
        committed.values().flat_map(BTreeMap::keys).map(|(_, number)| (topic, *number));
    let bounds = fan_out::bounds(&session.cluster, &snapshot, topic_partitions.collect()).await;
    let progress = Progress { committed, bounds };
    let counts: Vec<_> = groups
        .iter()
        .map(|listed_group| member_count(&session, listed_group, Some(topic)))
        .collect();
    let counts: Vec<_> = futures::stream::iter(counts).buffered(GROUPS_PER_REQUEST).collect().await;
    let mut rows: Vec<(&GroupListing, Option<usize>)> = groups.iter().zip(counts).collect();
    rows.retain(|(listed_group, members)| {
        members.is_some_and(|count| count > 0)
            || progress
                .committed
                .get(&listed_group.group)
                .is_some_and(|offsets| !offsets.is_empty())
    });
    rows.sort_by_cached_key(|(listed_group, _)| {
        Reverse(progress.total_position(&listed_group.group).lag)
    });
    let page =
        params.page(rows)?.map(|(listed_group, members)| progress.summary(listed_group, members));
    to_json(&json!({ "groups": page, "missing_nodes": missing }))
}

/// Counts the group's members, or only those that have partitions of `topic`.
pub(super) async fn member_count(
    session: &Session,
    group: &GroupListing,
    topic: Option<&str>,
) -> Option<usize> {
    if group.state.as_deref() == Some("Empty") {
        return Some(0);
    }
    let members =
        fan_out::within_node_timeout(session.admin.describe_group(&group.group)).await?.members;
    let counts = |member: &&GroupMember| {
        topic.is_none_or(|topic| member.partitions.iter().any(|(name, _)| name == topic))
    };
    Some(members.iter().filter(counts).count())
}

/// Responds with one group, its members, and one page of its partitions with their lag.
pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["id", "sort", "skip", "limit"])?;
    let id = params.text("id").ok_or_else(|| Error::BadRequest("id is required".to_owned()))?;
    let by_lag = params.choice("sort", &["partition", "lag"])? == "lag";
    call.permissions.require(Operation::Describe, Resource::group(id), "describe this group")?;
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let (groups, missing) = listing(call, &session, &snapshot, false).await;
    let listed = find(groups, &missing, id)?;
    let mut info = session.admin.describe_group(id).await?;
    for member in &mut info.members {
        member.partitions.retain(|(topic, _)| call.permissions.can_see_topic(topic));
    }
    let owners = owners(&info.members);
    let assigned: Vec<TopicPartition> =
        owners.keys().map(|topic_partition| (*topic_partition).clone()).collect();
    let listed = [listed];
    let progress = Progress::fetch(call, &session, &snapshot, &listed, &assigned).await;
    let no_offsets = Offsets::new();
    let offsets = progress.committed.get(id).unwrap_or(&no_offsets);
    let topic_partitions: BTreeSet<&TopicPartition> =
        offsets.keys().chain(&assigned).collect_tree();
    let mut topic_partitions: Vec<&TopicPartition> = topic_partitions.into_iter().collect();
    let position = |topic_partition: &TopicPartition| {
        let known = offsets
            .get(topic_partition)
            .map(|(at, detail)| progress.bounds(topic_partition).position(*at, *detail));
        known.unwrap_or_default()
    };
    if by_lag {
        topic_partitions
            .sort_by_cached_key(|topic_partition| Reverse(position(topic_partition).lag));
    }
    let partitions = params.page(topic_partitions)?.map(|topic_partition| {
        json!({
            "topic": topic_partition.0,
            "partition": topic_partition.1,
            "committed": offsets.get(topic_partition).map(|(at, _)| at.0),
            "end_offset": progress.bounds(topic_partition).end,
            "lag": position(topic_partition).lag,
            "age_ms": position(topic_partition).age_ms,
            "deleted_unread": position(topic_partition).deleted_unread,
            "member": owners.get(topic_partition).map(|member| &member.id),
        })
    });
    let tasks = purlin_client_core::admin::streams::tasks(&session.admin, &info).await?;
    let members = info.members.iter().map(|member| {
        let mut row = member_row(member, member.partitions.len());
        if let Some(tasks) = tasks.get(&member.id) {
            row["tasks"] = json!(tasks);
        }
        row
    });
    to_json(&json!({
        "group": progress.summary(&listed[0], Some(info.members.len())),
        "assignor": Some(&info.assignor).filter(|name| !name.is_empty()),
        "members": members.collect::<Vec<_>>(),
        "partitions": partitions,
    }))
}
