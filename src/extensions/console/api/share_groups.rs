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
use purlin_client_core::admin::{GroupListing, ShareOffset, TopicPartition};
use purlin_client_core::redrive::is_own_group;
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How many groups of a list have their stored state read at a time.
const LOOKUPS_MAX: usize = 8;

/// What the cluster stores about a group. The commands show the same, and unlike the leaders'
/// figures it survives their restarts.
#[derive(Default)]
struct Stored {
    letters: Count,
    /// The partitions in which the group has started, and which the caller may see.
    offsets: BTreeMap<TopicPartition, ShareOffset>,
}

impl Stored {
    async fn of(call: &Call<'_>, session: &Session, group: &str) -> Self {
        let (letters, offsets) = tokio::join!(
            dead_letters::count(call, session, group),
            fan_out::within_node_timeout(session.admin.share_offsets(group)),
        );
        let mut offsets = offsets.unwrap_or_default();
        offsets.retain(|(topic, _), offset| {
            offset.start.is_some() && call.permissions.can_see_topic(topic)
        });
        Self { letters, offsets }
    }

    /// Keeps only the partitions for which no leader has figures, because it has not loaded them
    /// yet or does not respond.
    fn keep_unreported(&mut self, reported: &[&QueueFigures]) {
        for figures in reported {
            self.offsets.remove(&(figures.topic.clone(), figures.partition));
        }
    }
}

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

/// A group's row. Its figures are null while no leader reports any, except for the backlog of the
/// partitions that are left in `stored`.
fn summary(
    group: &GroupListing,
    members: Option<usize>,
    partitions: &[&QueueFigures],
    stored: &Stored,
) -> Value {
    let sum = |figure: fn(&QueueFigures) -> u64| {
        (!partitions.is_empty())
            .then(|| partitions.iter().map(|partition| figure(partition)).sum::<u64>())
    };
    let mut topics: BTreeSet<&String> =
        stored.offsets.keys().map(|(topic, _)| topic).collect_tree();
    topics.extend(partitions.iter().map(|partition| &partition.topic));
    let unreported: Option<i64> = stored.offsets.values().map(|offset| offset.lag).sum();
    let total = unreported.map(|lag| backlog(partitions) + lag.unsigned_abs());
    let mut row = json!({
        "id": group.group,
        "state": group.state,
        "coordinator": group.coordinator,
        "members": members,
        "topics": topics,
        "backlog": total.filter(|_| !topics.is_empty()),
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
    if let (Value::Object(fields), Value::Object(added)) = (&mut row, json!(stored.letters)) {
        fields.extend(added);
    }
    row
}

/// Reads the stored state of each group. That of the groups for which no time is left is unknown.
async fn stored_of(call: &Call<'_>, session: &Session, groups: &[GroupListing]) -> Vec<Stored> {
    let mut all = Vec::new();
    let mut calls = Vec::new();
    for (index, listed_group) in groups.iter().enumerate() {
        all.push(Stored { letters: Count::late(), offsets: BTreeMap::new() });
        let lookup = Stored::of(call, session, &listed_group.group);
        calls.push(Box::pin(async move { (index, lookup.await) }));
    }
    let deadline = tokio::time::Instant::now() + 2 * fan_out::NODE_WAIT;
    let mut results = futures::stream::iter(calls).buffer_unordered(LOOKUPS_MAX);
    while let Ok(Some((index, stored))) = tokio::time::timeout_at(deadline, results.next()).await {
        all[index] = stored;
    }
    all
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
    let (members, stored) = tokio::join!(members, stored_of(call, &session, &page.items));
    let mut details = members.into_iter().zip(stored);
    let page = page.map(|listed_group| {
        let (members, mut stored) = details.next().unwrap_or_default();
        stored.offsets.retain(|(name, _), _| topic.is_none_or(|topic| topic == name));
        stored.keep_unreported(figures_of(&listed_group));
        summary(&listed_group, members, figures_of(&listed_group), &stored)
    });
    to_json(&json!({ "groups": page, "missing_nodes": missing_nodes(missing, &queues) }))
}

/// One partition on a group's page.
enum Row<'a> {
    Reported(&'a QueueFigures),
    /// No leader has figures, so only the stored start offset and the lag are known.
    Stored(&'a TopicPartition, ShareOffset),
}

impl Row<'_> {
    fn to_json(&self) -> Value {
        let figures = match self {
            Self::Reported(figures) => Some(*figures),
            Self::Stored(..) => None,
        };
        let figure = |of: fn(&QueueFigures) -> u64| figures.map(of);
        let mut row = json!({
            "leader": figures.map(|known| known.leader),
            "in_flight": figure(|known| known.in_flight),
            "backing_off": figure(|known| known.backing_off),
            "delayed": figure(|known| known.waits.delayed),
            "behind_key": figure(|known| known.waits.behind_key),
            "expired": figure(|known| known.waits.expired),
            "retention_risk": figures.and_then(|known| known.waits.retention_risk.as_ref()),
            "dead_letters_waiting": figure(|known| known.dead_letters_waiting),
            "oldest_age_ms": figures.and_then(|known| known.oldest_age_ms),
            "accepted": figure(|known| known.accepted),
            "redeliveries": figure(|known| known.redeliveries),
            "dead_letters": figure(|known| known.dead_letters),
            "problem": figures.and_then(|known| known.problem.as_ref()),
        });
        match self {
            Self::Reported(known) => {
                row["topic"] = json!(known.topic);
                row["partition"] = json!(known.partition);
                row["start_offset"] = json!(known.start_offset);
                row["backlog"] = json!(known.backlog);
            }
            Self::Stored(place, offset) => {
                row["topic"] = json!(place.0);
                row["partition"] = json!(place.1);
                row["start_offset"] = json!(offset.start.map(|start| start.0));
                row["backlog"] = json!(offset.lag);
            }
        }
        row
    }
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
    let mut stored = Stored::of(call, &session, id).await;
    let mut partitions = by_group(call, &queues, None).remove(id).unwrap_or_default();
    stored.keep_unreported(&partitions);
    let group = summary(&listed, Some(info.members.len()), &partitions, &stored);
    match sort {
        "backlog" => partitions.sort_dyn_by_key(|partition| Reverse(partition.backlog)),
        "age" => partitions.sort_dyn_by_key(|partition| Reverse(partition.oldest_age_ms)),
        _ => {}
    }
    let reported = partitions.into_iter().map(Row::Reported);
    let unreported = stored.offsets.iter().map(|(place, offset)| Row::Stored(place, *offset));
    let rows: Vec<Row<'_>> = reported.chain(unreported).collect();
    let partitions = params.page(rows)?.map(|row| row.to_json());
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
