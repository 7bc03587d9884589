//! Share groups: their backlog, records in flight, oldest record and redeliveries.
//!
//! No Kafka API has these figures, so they come from the leaders over the rpc port.

use super::call::{Call, to_json};
use super::groups;
use crate::error::Error;
use crate::fan_out;
use futures::future::join_all;
use purlin_admin_api::queues::{ClusterQueues, QueueFigures};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use purlin_base::types::NodeId;
use purlin_client_core::admin::GroupListing;
use purlin_security::access::{Operation, Resource};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The partitions of each group, in the topics that the caller may see.
fn by_group<'a>(
    call: &Call<'_>,
    queues: &'a ClusterQueues,
    topic: Option<&str>,
) -> BTreeMap<&'a str, Vec<&'a QueueFigures>> {
    let mut all: BTreeMap<&str, Vec<&QueueFigures>> = BTreeMap::new();
    for one in &queues.partitions {
        if topic.is_none_or(|topic| topic == one.topic) && call.may.see_topic(&one.topic) {
            all.entry(&one.group).or_default().push(one);
        }
    }
    for partitions in all.values_mut() {
        partitions.sort_dyn_by_key(|one| (&one.topic, one.partition));
        // Two nodes may report one partition while its leader changes.
        partitions.dedup_by_key(|one| (&one.topic, one.partition));
    }
    all
}

fn backlog(partitions: &[&QueueFigures]) -> u64 {
    partitions.iter().map(|one| one.backlog).sum()
}

fn oldest_age_ms(partitions: &[&QueueFigures]) -> Option<u64> {
    partitions.iter().filter_map(|one| one.oldest_age_ms).max()
}

/// A group's row. Its figures are null while no leader reports any.
fn summary(group: &GroupListing, members: Option<usize>, partitions: &[&QueueFigures]) -> Value {
    let sum = |figure: fn(&QueueFigures) -> u64| {
        (!partitions.is_empty()).then(|| partitions.iter().map(|one| figure(one)).sum::<u64>())
    };
    json!({
        "id": group.group,
        "state": group.state,
        "coordinator": group.coordinator,
        "members": members,
        "topics": partitions.iter().map(|one| &one.topic).collect_tree::<BTreeSet<_>>(),
        "backlog": sum(|one| one.backlog),
        "in_flight": sum(|one| one.in_flight),
        "backing_off": sum(|one| one.backing_off),
        "delayed": sum(|one| one.waits.delayed),
        "behind_key": sum(|one| one.waits.behind_key),
        "expired": sum(|one| one.waits.expired),
        "retention_risk": partitions.iter().find_map(|one| one.waits.retention_risk.as_ref()),
        "dead_letters_waiting": sum(|one| one.dead_letters_waiting),
        "oldest_age_ms": oldest_age_ms(partitions),
        "accepted": sum(|one| one.accepted),
        "redeliveries": sum(|one| one.redeliveries),
        "dead_letters": sum(|one| one.dead_letters),
        "problem": partitions.iter().find_map(|one| one.problem.as_ref()),
    })
}

fn missing_nodes(coordinators: Vec<NodeId>, queues: &ClusterQueues) -> BTreeSet<NodeId> {
    coordinators.into_iter().chain(queues.unreachable.iter().copied()).collect_tree()
}

pub(super) async fn list(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "topic", "sort", "skip", "limit"])?;
    let sort = params.choice("sort", &["name", "backlog", "age"])?;
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let ((mut listed, missing), queues) =
        tokio::join!(groups::listing(call, &session, &snapshot, true), call.console.queues());
    let topic = params.text("topic");
    let matches = params.search();
    let figures = by_group(call, &queues, topic);
    let of = |one: &GroupListing| figures.get(one.group.as_str()).map_or(&[][..], Vec::as_slice);
    listed.retain(|one| matches(&one.group) && (topic.is_none() || !of(one).is_empty()));
    match sort {
        "backlog" => listed.sort_by_cached_key(|one| Reverse(backlog(of(one)))),
        "age" => listed.sort_by_cached_key(|one| Reverse(oldest_age_ms(of(one)))),
        _ => {}
    }
    let page = params.page(listed)?;
    let members = page.items.iter().map(|one| groups::member_count(&session, one, topic));
    let mut members = join_all(members).await.into_iter();
    let page = page.map(|one| summary(&one, members.next().flatten(), of(&one)));
    to_json(&json!({ "groups": page, "missing_nodes": missing_nodes(missing, &queues) }))
}

pub(super) async fn show(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["id", "sort", "skip", "limit"])?;
    let id = params.text("id").ok_or_else(|| Error::BadRequest("id is required".to_owned()))?;
    let sort = params.choice("sort", &["partition", "backlog", "age"])?;
    call.may.require(Operation::Describe, Resource::group(id), "describe this group")?;
    let session = call.session().await?;
    let snapshot = session.topics().await?;
    let ((listed, missing), queues) =
        tokio::join!(groups::listing(call, &session, &snapshot, true), call.console.queues());
    let listed = groups::find(listed, &missing, id)?;
    let info = session.admin.describe_share_group(id).await?;
    let configs = match call.may.allows(Operation::DescribeConfigs, Resource::group(id)) {
        true => fan_out::within_node_timeout(session.admin.describe_group_configs(id)).await,
        false => None,
    };
    let configs = configs.map(|all| {
        let own = all.into_iter().filter(|one| one.source == "group");
        own.map(|one| (one.name, one.value)).collect_tree::<BTreeMap<_, _>>()
    });
    let mut partitions = by_group(call, &queues, None).remove(id).unwrap_or_default();
    let group = summary(&listed, Some(info.members.len()), &partitions);
    match sort {
        "backlog" => partitions.sort_dyn_by_key(|one| Reverse(one.backlog)),
        "age" => partitions.sort_dyn_by_key(|one| Reverse(one.oldest_age_ms)),
        _ => {}
    }
    let partitions = params.page(partitions)?.map(|one| {
        json!({
            "topic": one.topic,
            "partition": one.partition,
            "leader": one.leader,
            "start_offset": one.start_offset,
            "backlog": one.backlog,
            "in_flight": one.in_flight,
            "backing_off": one.backing_off,
            "delayed": one.waits.delayed,
            "behind_key": one.waits.behind_key,
            "expired": one.waits.expired,
            "retention_risk": one.waits.retention_risk,
            "dead_letters_waiting": one.dead_letters_waiting,
            "oldest_age_ms": one.oldest_age_ms,
            "accepted": one.accepted,
            "redeliveries": one.redeliveries,
            "dead_letters": one.dead_letters,
            "problem": one.problem,
        })
    });
    let members = info.members.iter().map(|member| {
        let visible = member.partitions.iter().filter(|(topic, _)| call.may.see_topic(topic));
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
