//! The replica map: for each topic and node, one character per partition. Which partitions have a
//! problem is decided by the cluster's health, so that the map agrees with the overview.

use super::call::{Call, to_json};
use crate::error::Error;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::NodeId;
use purlin_client_core::admin::health::{self, Facts, Health, PARTITION_PROBLEMS};
use purlin_client_core::cluster::{PartitionInfo, TopicInfo};
use purlin_security::access::{Operation, Resource};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Some partitions' numbers, by topic.
struct Numbers<'a>(BTreeMap<&'a str, Vec<i32>>);

impl<'a> Numbers<'a> {
    /// The partitions that have one of these problems.
    fn with(health: &'a Health, problems: &[&str]) -> Self {
        let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        let names = problems.iter().flat_map(|problem| health.partitions_with(problem));
        for (topic, number) in names.filter_map(|name| health::split_name(name)) {
            by_topic.entry(topic).or_default().push(number);
        }
        by_topic.values_mut().for_each(|numbers| numbers.sort_dyn());
        Self(by_topic)
    }

    fn of(&self, topic: &TopicInfo) -> &[i32] {
        self.0.get(topic.name.as_str()).map_or(&[], Vec::as_slice)
    }

    fn has(&self, topic: &TopicInfo) -> bool {
        self.0.contains_key(topic.name.as_str())
    }
}

pub(super) async fn map(call: &Call<'_>) -> Result<String, Error> {
    let params = call.params(&["search", "internal", "problem", "skip", "limit"])?;
    call.permissions.require(Operation::Describe, Resource::CLUSTER, "describe the cluster")?;
    let matches = params.search();
    let internal = params.flag("internal")?;
    let problem = params.optional_choice("problem", PARTITION_PROBLEMS)?;
    let facts = call.session().await?.facts().await?;
    let health = health::evaluate(&facts);
    let unreadable = Numbers::with(&health, &["offline", "leader_unreachable"]);
    let unwritable =
        Numbers::with(&health, &["read_only", "below_min_isr", "stalled", "disk_blocked"]);
    let affected = Numbers::with(&health, problem.as_slice());

    let mut topics: Vec<&TopicInfo> = Vec::new();
    let mut unreadable_internal = 0;
    for topic in facts.topics.topics.values() {
        if !call.permissions.can_see_topic(&topic.name) {
            continue;
        }
        if topic.internal && !internal {
            unreadable_internal += unreadable.of(topic).len();
        } else if matches(&topic.name) && (problem.is_none() || affected.has(topic)) {
            topics.push(topic);
        }
    }
    let lacks_a_copy = |partition: &PartitionInfo| {
        let mut symbols = partition.replicas.iter().map(|node| symbol(&facts, partition, *node));
        symbols.any(|symbol| !matches!(symbol, 'L' | 'F'))
    };
    topics.sort_by_cached_key(|topic| {
        let is_degraded = topic.partitions.iter().any(lacks_a_copy);
        Reverse((unreadable.has(topic), unwritable.has(topic), is_degraded))
    });

    let nodes: Vec<NodeId> = facts.cluster.brokers.iter().map(|broker| broker.id).collect();
    let page = params.page(topics)?.map(|topic| {
        let symbols = |node: &NodeId| -> String {
            topic.partitions.iter().map(|partition| symbol(&facts, partition, *node)).collect()
        };
        json!({
            "topic": topic.name,
            "replicas": nodes.iter().map(symbols).collect::<Vec<_>>(),
            "unreadable": unreadable.of(topic),
            "unwritable": unwritable.of(topic),
            "affected": problem.map(|_| affected.of(topic)),
        })
    });
    to_json(&json!({ "nodes": nodes, "topics": page, "unreadable_internal": unreadable_internal }))
}

/// A replica's character in the map: `L` leader, `F` in-sync follower, `B` behind, `R` read-only
/// leader, `O` offline, and `.` for no replica.
fn symbol(facts: &Facts, partition: &PartitionInfo, node: NodeId) -> char {
    let leads = partition.leader == Some(node);
    match () {
        () if !partition.replicas.contains(&node) => '.',
        () if facts.unreachable.contains(&node) => 'O',
        () if leads && partition.is_read_only() => 'R',
        () if partition.offline.contains(&node) => 'O',
        () if leads => 'L',
        () if partition.isr.contains(&node) => 'F',
        () => 'B',
    }
}
