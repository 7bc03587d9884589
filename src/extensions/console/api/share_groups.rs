//! The web console's API for share groups: their backlog, records in flight, oldest record and
//! redeliveries.
//!
//! No Kafka API has these figures, so they come from the leaders over the port for calls between
//! nodes.
//!
//! A *queue* is one partition as a share group consumes it. Among its figures, `backing_off` counts
//! the records that wait for a retry, `behind_key` those that wait for an earlier record of their
//! key, and `expired` those that were deleted from the log before the group had finished them.

use super::call::{Call, to_json};
use super::dead_letters::{self, Count};
use super::groups;
use crate::error::Error;
use crate::fan_out;
use crate::session::Session;
use futures::StreamExt as _;
use futures::future::join_all;
use purlin_admin_api::queues::{ClusterQueues, QueueFigures};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::NodeId;
use purlin_client_core::admin::GroupListing;
use purlin_client_core::redrive::is_own_group;
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How many groups of a list have their dead letters counted at a time.
const COUNTS_MAX: usize = 8;

/// The partitions of each group, in the topics that the caller may see.
fn by_group<'a>(
    call: &Call<'_>,
    queues: &'a ClusterQueues,
    topic: Option<&str>,
) -> BTreeMap<&'a str, Vec<&'a QueueFigures>> {
    let mut all: BTreeMap<&str, Vec<&QueueFigures>> = BTreeMap::new();
    for partition in &queues.partitions {
        if topic.is_none_or(|topic| topic == partition.topic)
            && call.permissions.can_see_topic(&partition.topic)
        {
            all.entry(&partition.group).or_default().push(partition);
        }
    }
    for partitions in all.values_mut() {
        partitions.sort_dyn_by_key(|partition| (&partition.topic, partition.partition));
        // Two nodes may report one partition while its leader changes.
        partitions.dedup_by_key(|partition| (&partition.topic, partition.partition));
    }
    all
}

fn backlog(partitions: &[&QueueFigures]) -> u64 {
    partitions.iter().map(|partition| partition.backlog).sum()
}

fn oldest_age_ms(partitions: &[&QueueFigures]) -> Option<u64> {
    partitions.iter().filter_map(|partition| partition.oldest_age_ms).max()
}

/// A group's row. Its figures are null while no leader reports any.
fn summary(
    group: &GroupListing,
    members: Option<usize>,
    partitions: &[&QueueFigures],
    letters: &Count,
) -> Value {
    let sum = |figure: fn(&QueueFigures) -> u64| {
        (!partitions.is_empty())
            .then(|| partitions.iter().map(|partition| figure(partition)).sum::<u64>())
    };
    let mut row = json!({
        "id": group.group,
        "state": group.state,
        "coordinator": group.coordinator,
        "members": members,
        "topics": partitions.iter().map(|partition| &partition.topic).collect_tree::<BTreeSet<_>>(),
        "backlog": sum(|partition| partition.backlog),
        "in_flight": sum(|partition| partition.in_flight),
        "backing_off": sum(|partition| partition.backing_off),
        "delayed": sum(|partition| partition.waits.delayed),
        "behind_key": sum(|partition| partition.waits.behind_key),
        "expired": sum(|partition| partition.waits.expired),
        "retention_risk": partitions.iter().find_map(|partition| partition.waits.retention_risk.as_ref()),
        "dead_letters_waiting": sum(|partition| partition.dead_letters_waiting),
        "oldest_age_ms": oldest_age_ms(partitions),
        "accepted": sum(|partition| partition.accepted),
        "redeliveries": sum(|partition| partition.redeliveries),
        "dead_letters": sum(|partition| partition.dead_letters),
        "problem": partitions.iter().find_map(|partition| partition.problem.as_ref()),
    });
    if let (Value::Object(fields), Value::Object(added)) = (&mut row, json!(letters)) {
        fields.extend(added);
    }
    row
}

/// Counts the dead letters of each group. The groups for which no time is left have no count.
async fn count_letters(call: &Call<'_>, session: &Session, groups: &[GroupListing]) -> Vec<Count> {
    let mut counts = Vec::from_iter(groups.iter().map(|_| Count::late()));
    let mut calls = Vec::new();
    for (index, listed_group) in groups.iter().enumerate() {
        let count = dead_letters::count(call, session, &listed_group.group);
        calls.push(Box::pin(async move { (index, count.await) }));
    }
    let deadline = tokio::time::Instant::now() + 2 * fan_out::NODE_WAIT;
    let mut results = futures::stream::iter(calls).buffer_unordered(COUNTS_MAX);
    while let Ok(Some((index, count))) = tokio::time::timeout_at(deadline, results.next()).await {
        counts[index] = count;
    }
    counts
}

/// Merges the nodes that did not respond. `coordinators` failed to list their groups, and `queues`
/// names the leaders that failed to report their figures.
fn missing_nodes(coordinators: Vec<NodeId>, queues: &ClusterQueues) -> BTreeSet<NodeId> {
    coordinators.into_iter().chain(queues.unreachable.iter().copied()).collect_tree()
}

/// Serves one page of the share groups, each with its totals. The groups that only track redrives
/// are listed with `internal`.
pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "topic", "internal", "sort", "skip", "limit"])?;
    let sort = params.choice("sort", &["name", "backlog", "age"])?;
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let ((mut listed, missing), queues) =
        tokio::join!(groups::listing(call, &session, &snapshot, true), call.console.queues());
    let topic = params.text("topic");
    let matches = params.search();
    let internal = params.flag("internal")?;
    let figures = by_group(call, &queues, topic);
    let figures_of = |listed_group: &GroupListing| {
        figures.get(listed_group.group.as_str()).map_or(&[][..], Vec::as_slice)
    };
    listed.retain(|listed_group| {
        (internal || !is_own_group(&listed_group.group))
            && matches(&listed_group.group)
            && (topic.is_none() || !figures_of(listed_group).is_empty())
    });
    match sort {
        "backlog" => {
            listed.sort_by_cached_key(|listed_group| Reverse(backlog(figures_of(listed_group))))
        }
        "age" => listed
            .sort_by_cached_key(|listed_group| Reverse(oldest_age_ms(figures_of(listed_group)))),
        _ => {}
    }
    let page = params.page(listed)?;
    let members =
        page.items.iter().map(|listed_group| groups::member_count(&session, listed_group, topic));
    let members = join_all(members);
    let (members, letters) = tokio::join!(members, count_letters(call, &session, &page.items));
    let mut details = members.into_iter().zip(letters);
    let page = page.map(|listed_group| {
        let (members, letters) = details.next().unwrap_or_default();
        summary(&listed_group, members, figures_of(&listed_group), &letters)
    });
    to_json(&json!({ "groups": page, "missing_nodes": missing_nodes(missing, &queues) }))
}

/// Serves one share group's totals, configs and members, and one page of its partitions.
pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["id", "sort", "skip", "limit"])?;
    let id = params.text("id").ok_or_else(|| Error::BadRequest("id is required".to_owned()))?;
    let sort = params.choice("sort", &["partition", "backlog", "age"])?;
    call.permissions.require(Operation::Describe, Resource::group(id), "describe this group")?;
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let ((listed, missing), queues) =
        tokio::join!(groups::listing(call, &session, &snapshot, true), call.console.queues());
    let listed = groups::find(listed, &missing, id)?;
    let info = session.admin.describe_share_group(id).await?;
    let configs = match call.permissions.allows(Operation::DescribeConfigs, Resource::group(id)) {
        true => fan_out::within_node_timeout(session.admin.describe_group_configs(id)).await,
        false => None,
    };
    let configs = configs.map(|all| {
        let overrides = all.into_iter().filter(|entry| entry.source == "group");
        overrides.map(|entry| (entry.name, entry.value)).collect_tree::<BTreeMap<_, _>>()
    });
    let letters = dead_letters::count(call, &session, id).await;
    let mut partitions = by_group(call, &queues, None).remove(id).unwrap_or_default();
    let group = summary(&listed, Some(info.members.len()), &partitions, &letters);
    match sort {
        "backlog" => partitions.sort_dyn_by_key(|partition| Reverse(partition.backlog)),
        "age" => partitions.sort_dyn_by_key(|partition| Reverse(partition.oldest_age_ms)),
        _ => {}
    }
    let partitions = params.page(partitions)?.map(|partition| {
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "leader": partition.leader,
            "start_offset": partition.start_offset,
            "backlog": partition.backlog,
            "in_flight": partition.in_flight,
            "backing_off": partition.backing_off,
            "delayed": partition.waits.delayed,
            "behind_key": partition.waits.behind_key,
            "expired": partition.waits.expired,
            "retention_risk": partition.waits.retention_risk,
            "dead_letters_waiting": partition.dead_letters_waiting,
            "oldest_age_ms": partition.oldest_age_ms,
            "accepted": partition.accepted,
            "redeliveries": partition.redeliveries,
            "dead_letters": partition.dead_letters,
            "problem": partition.problem,
        })
    });
    let members = info.members.iter().map(|member| {
        let visible =
            member.partitions.iter().filter(|(topic, _)| call.permissions.can_see_topic(topic));
        groups::member_row(member, visible.count())
    });
    to_json(&json!({
        "group": group,
        "configs": configs,
        "members": members.collect::<Vec<_>>(),
        "partitions": partitions,
        "missing_nodes": queues.unreachable,
    }))
}
