//! The web console's API for consumer groups, their lag and its causes.

use super::call::{Call, to_json};
use super::topics;
use crate::error::Error;
use crate::fan_out;
use crate::limits::console::GROUPS_PER_REQUEST;
use crate::session::Session;
use futures::StreamExt as _;
use futures::future::join_all;
use purlin_admin_api::lag::GroupPosition;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, Offset};
use purlin_client_core::admin::causes;
use purlin_client_core::admin::positions::{GroupPositions, owners};
use purlin_client_core::admin::{GroupListing, GroupMember};
use purlin_client_core::cluster::Snapshot;
use purlin_client_core::redrive::is_own_group;
use purlin_client_core::requests::{OFFSET_FETCH_BY_NAME_VERSION_MAX, positions};
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The most groups that can be sorted by lag, which reads the offsets of all of them.
const LAG_SORT_GROUPS_MAX: usize = 2_000;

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
            Some(node) => Error::Unavailable(format!(
                "the group's state is unknown, because node {node} does not list its groups and \
                 may be its coordinator"
            )),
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

/// The offsets of each group whose coordinator responds, in the topics that the caller may see.
async fn fetch_offsets(
    call: &Call<'_>,
    session: &Session,
    groups: &[GroupListing],
) -> BTreeMap<String, GroupPositions> {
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
    let mut by_group = BTreeMap::new();
    let results = join_all(calls).await.into_iter().flatten().flat_map(|response| response.groups);
    for group in results.filter(|group| group.error_code.is_ok()) {
        by_group.insert(group.group_id.to_string(), GroupPositions::from_response(&group));
    }
    // A coordinator of an older release does not list the assigned partitions without a commit.
    let mut descriptions = Vec::new();
    for GroupListing { group, state, .. } in groups {
        let lacks_assigned = by_group.get(group).is_some_and(GroupPositions::lacks_assigned);
        if lacks_assigned && state.as_deref() != Some("Empty") {
            descriptions.push(async move {
                (group, fan_out::within_node_timeout(session.admin.describe_group(group)).await)
            });
        }
    }
    let descriptions = futures::stream::iter(descriptions).buffer_unordered(GROUPS_PER_REQUEST);
    for (group, info) in descriptions.collect::<Vec<_>>().await {
        if let Some((mut positions, info)) = by_group.remove(group).zip(info) {
            positions.add_assigned(&info.members);
            by_group.insert(group.clone(), positions);
        }
    }
    for positions in by_group.values_mut() {
        positions.partitions.retain(|(topic, _), _| call.permissions.can_see_topic(topic));
    }
    by_group
}

/// The positions of the groups whose coordinators responded.
struct Progress(BTreeMap<String, GroupPositions>);

impl Progress {
    /// Reads the groups' positions in all topics, or only in `topic`.
    async fn fetch(
        call: &Call<'_>,
        session: &Session,
        snapshot: &Snapshot,
        groups: &[GroupListing],
        topic: Option<&str>,
    ) -> Self {
        let mut by_group = fetch_offsets(call, session, groups).await;
        let mut wanted = Vec::new();
        for positions in by_group.values_mut() {
            positions.partitions.retain(|(name, _), _| topic.is_none_or(|topic| name == topic));
        }
        for (name, number) in by_group.values().flat_map(|positions| positions.partitions.keys()) {
            wanted.push((name.as_str(), *number));
        }
        let bounds = fan_out::bounds(&session.cluster, snapshot, wanted).await;
        for positions in by_group.values_mut() {
            for ((name, number), partition) in &mut positions.partitions {
                let known = bounds.get(name, *number).copied().unwrap_or_default();
                partition.range = known.start.map(Offset).zip(known.end.map(Offset));
            }
        }
        Self(by_group)
    }

    /// Combines the group's partitions into one position, which is unknown if its coordinator did
    /// not respond.
    fn total_position(&self, group: &str) -> GroupPosition {
        self.0.get(group).map(GroupPositions::total).unwrap_or_default()
    }

    /// One group as JSON, with its total lag. `members` is its member count, if that is known.
    fn summary(&self, group: &GroupListing, members: Option<usize>) -> Value {
        let partitions = self.0.get(&group.group).into_iter().flat_map(|all| all.partitions.keys());
        let position = self.total_position(&group.group);
        json!({
            "id": group.group,
            "type": group.kind,
            "state": group.state,
            "coordinator": group.coordinator,
            "members": members,
            "topics": partitions.map(|(topic, _)| topic).collect_tree::<BTreeSet<_>>(),
            "lag": position.lag,
            "lag_at_least": position.lag_at_least,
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
    groups.retain(|listed| matches(&listed.group) && !is_own_group(&listed.group));
    let mut progress_of_all = None;
    if by_lag {
        if groups.len() > LAG_SORT_GROUPS_MAX {
            let limit = format!("at most {LAG_SORT_GROUPS_MAX} groups can be sorted by lag");
            return Err(Error::BadRequest(format!("{limit}; narrow them down with a search")));
        }
        let progress = Progress::fetch(call, &session, &snapshot, &groups, None).await;
        groups.sort_by_cached_key(|listed_group| {
            Reverse(progress.total_position(&listed_group.group).known_lag())
        });
        progress_of_all = Some(progress);
    }
    let page = params.page(groups)?;
    let progress = match progress_of_all {
        Some(progress) => progress,
        None => Progress::fetch(call, &session, &snapshot, &page.items, None).await,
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
    groups.retain(|listed| matches(&listed.group) && !is_own_group(&listed.group));
    if groups.len() > LAG_SORT_GROUPS_MAX {
        let limit = format!("at most {LAG_SORT_GROUPS_MAX} groups can be checked for this topic");
        return Err(Error::BadRequest(format!("{limit}; narrow them down with a search")));
    }
    let progress = Progress::fetch(call, &session, &snapshot, &groups, Some(topic)).await;
    let counts: Vec<_> = groups
        .iter()
        .map(|listed_group| member_count(&session, listed_group, Some(topic)))
        .collect();
    let counts: Vec<_> = futures::stream::iter(counts).buffered(GROUPS_PER_REQUEST).collect().await;
    let mut rows: Vec<(&GroupListing, Option<usize>)> = groups.iter().zip(counts).collect();
    rows.retain(|(listed_group, members)| {
        members.is_some_and(|count| count > 0)
            || progress.0.get(&listed_group.group).is_some_and(|all| !all.partitions.is_empty())
    });
    rows.sort_by_cached_key(|(listed_group, _)| {
        Reverse(progress.total_position(&listed_group.group).known_lag())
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

/// Responds with one group, its members, why it is behind, and one page of its partitions.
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
    let listed = [listed];
    let progress = Progress::fetch(call, &session, &snapshot, &listed, None).await;
    let Some(positions) = progress.0.get(id) else {
        let node = info.coordinator;
        let message =
            format!("the group's offsets are unknown, because node {node} did not send them");
        return Err(Error::Unavailable(message));
    };
    let holds = session.admin.holds().within(&call.permissions);
    let explanation = causes::explain(&session.admin, holds, &info, positions).await;
    let mut partitions = Vec::from_iter(&positions.partitions);
    if by_lag {
        partitions.sort_by_cached_key(|(_, known)| Reverse(known.position().known_lag()));
    }
    let partitions = params.page(partitions)?.map(|(topic_partition, known)| {
        let position = known.position();
        json!({
            "topic": topic_partition.0,
            "partition": topic_partition.1,
            "committed": known.committed.map(|offset| offset.0),
            "end_offset": known.range.map(|(_, end)| end.0),
            "lag": position.lag,
            "lag_at_least": position.lag_at_least,
            "age_ms": position.age_ms,
            "deleted_unread": position.deleted_unread,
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
        "causes": explanation.causes,
        "notes": explanation.notes,
    }))
}
