//! The limit on the partitions of one node, and the refusal of requests that cannot fit.
//!
//! Only growth is refused. A node above the limit keeps its partitions, and internal topics and
//! moves that relieve another node are exempt, so that groups and repairs keep working.

use super::command::{Command, CreateTopics, MorePartitions, NewTopic};
use super::migration::OldRule;
use super::model::{INTERNAL_TOPICS, Partition, State};
use super::response::{Refusal, RefusalKind, Response, TopicResult};
use super::{partitions, topics};
use crate::limits::PARTITIONS_PER_TOPIC_MAX;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::{NodeId, TopicId};
use std::collections::BTreeMap;

/// The most replicas on one node. Every node checks it when it applies a reassignment, and all must
/// reach the same result. Changing this value therefore needs a new metadata version.
pub(crate) const NODE_PARTITIONS_MAX: usize = 100_000;

/// If a request asks for at most this many new partitions in all, each of its topics succeeds or
/// fails by itself. A larger request is refused as a whole if its topics cannot fit together. Kafka
/// refuses every larger CreateTopics, whether it fits or not.
const INDIVIDUAL_RESULTS_PARTITIONS_MAX: usize = 10_000;

/// The replicas on each node, during one command. It is `None` until the cluster has so many
/// partitions that a node could pass the limit, which saves counting.
#[derive(Debug, Default)]
pub(super) struct ReplicaCounts(Option<BTreeMap<NodeId, usize>>);

impl ReplicaCounts {
    /// The replicas on each node, or `None` if no node can pass the limit when `topic` gets `more`
    /// partitions.
    fn count_if_limit_reachable(
        &mut self,
        state: &State,
        topic: &str,
        more: usize,
    ) -> Option<&BTreeMap<NodeId, usize>> {
        // Log entries of old metadata versions were applied without this limit, and still are.
        let applies = !state.old_rules().has(OldRule::NodesUnlimited)
            && state.partition_count() + more > NODE_PARTITIONS_MAX
            && !INTERNAL_TOPICS.contains(&topic);
        let all =
            || state.topics().flat_map(|topic| topic.partitions()).map(|(_, partition)| partition);
        applies.then(|| &*self.0.get_or_insert_with(|| count_replicas_by_node(all())))
    }

    /// The nodes that new partitions of `topic` would take above the limit, with the refusal for
    /// each.
    pub(super) fn overloaded(
        &mut self,
        state: &State,
        topic: &str,
        new: &[Partition],
    ) -> BTreeMap<NodeId, Refusal> {
        let Some(counts) = self.count_if_limit_reachable(state, topic, new.len()) else {
            return BTreeMap::new();
        };
        let check = |(node, more)| Some((node, check_room_on_node(counts, node, more).err()?));
        count_replicas_by_node(new.iter()).into_iter().filter_map(check).collect_tree()
    }

    /// Adds new partitions of `topic` to the counts. It refuses them if they would take a node
    /// above the limit.
    pub(super) fn add(
        &mut self,
        state: &State,
        topic: &str,
        new: &[Partition],
    ) -> Result<(), Refusal> {
        if let Some((_, refusal)) = self.overloaded(state, topic, new).pop_first() {
            return Err(refusal);
        }
        new.iter().for_each(|partition| self.record_move(&[], &partition.replicas));
        Ok(())
    }

    /// Refuses a reassignment that adds a replica to a full node, unless it replaces one on a node
    /// that is fuller, down or draining.
    pub(super) fn check_move(
        &mut self,
        state: &State,
        topic: &str,
        before: &Partition,
        next: &Partition,
    ) -> Result<(), Refusal> {
        let Some(counts) = self.count_if_limit_reachable(state, topic, 0) else { return Ok(()) };
        let relieves = |target: &NodeId| {
            next.removing.iter().any(|source| {
                counts.get(source) > counts.get(target)
                    || !state.is_active(*source)
                    || state.broker_flags(*source).is_draining()
            })
        };
        let added = next.replicas.iter().filter(|node| !before.replicas.contains(node));
        added
            .filter(|node| !relieves(node))
            .try_for_each(|node| check_room_on_node(counts, *node, 1))
    }

    /// Counts a change of one partition's replicas.
    pub(super) fn record_move(&mut self, from: &[NodeId], to: &[NodeId]) {
        let Some(counts) = &mut self.0 else { return };
        for node in to {
            *counts.entry(*node).or_default() += 1;
        }
        for node in from {
            counts.entry(*node).and_modify(|count| *count = count.saturating_sub(1));
        }
    }
}

/// The number of replicas that each node has of these partitions.
fn count_replicas_by_node<'a>(
    partitions: impl Iterator<Item = &'a Partition>,
) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for node in partitions.flat_map(|partition| &partition.replicas) {
        *counts.entry(*node).or_default() += 1;
    }
    counts
}

/// Refuses `more` replicas on `node` if they would take it above the limit.
fn check_room_on_node(
    counts: &BTreeMap<NodeId, usize>,
    node: NodeId,
    more: usize,
) -> Result<(), Refusal> {
    let held = counts.get(&node).copied().unwrap_or(0);
    if held + more <= NODE_PARTITIONS_MAX {
        return Ok(());
    }
    Err(Refusal::new(
        RefusalKind::PolicyViolation,
        format!(
            "node {node} has {held} partitions, and {more} more would exceed the limit of \
             {NODE_PARTITIONS_MAX} per node; add nodes or delete topics"
        ),
    ))
}

/// The new partitions that a request asks for in one topic.
struct PartitionDemand {
    partitions: usize,
    /// The replication factor.
    factor: usize,
}

impl PartitionDemand {
    /// Returns `None` if the topic is exempt, or is refused for a fault of its own before it is
    /// placed.
    fn new(state: &State, topic: &str, partitions: usize, factor: usize) -> Option<Self> {
        let is_counted = !INTERNAL_TOPICS.contains(&topic)
            && partitions <= PARTITIONS_PER_TOPIC_MAX
            && (1..=state.brokers().count()).contains(&factor);
        is_counted.then_some(Self { partitions, factor })
    }

    /// The demand of one topic in a CreateTopics request.
    fn of_topic(state: &State, command: &CreateTopics, new: &NewTopic) -> Option<Self> {
        if state.topic_by_name(&new.name).is_some() {
            return None;
        }
        if let Some((_, replicas)) = new.assignments.first() {
            return Self::new(state, &new.name, new.assignments.len(), replicas.len());
        }
        let partitions = match new.partitions {
            -1 => command.partitions_default.max(1),
            requested => requested,
        };
        let factor = match (new.replication_factor, command.replication_factor_default) {
            (-1, ..=0) => state.fallback_replication_factor(),
            (-1, configured) => configured,
            (requested, _) => requested,
        };
        let partitions = usize::try_from(partitions).ok()?;
        Self::new(state, &new.name, partitions, usize::try_from(factor).ok()?)
    }

    /// The demand of one topic in a CreatePartitions request.
    fn of_added_partitions(state: &State, more: &MorePartitions) -> Option<Self> {
        let topic = state.topic_by_name(&more.name)?;
        let count = usize::try_from(more.count).ok();
        let count = count.filter(|count| *count <= PARTITIONS_PER_TOPIC_MAX)?;
        let partitions = count.checked_sub(topic.partition_count())?;
        Self::new(state, &more.name, partitions, usize::try_from(topic.replication_factor()).ok()?)
    }
}

/// The response to a large request whose topics cannot fit together. It counts replicas without
/// placing them, so the controller never places more partitions for one request than the cluster
/// has capacity for.
///
/// Only the validation before a proposal may call this. Applying an entry must not, because older
/// logs hold oversized requests of which some topics were created, and a replay must give the same
/// result.
pub(super) fn refuse_oversized(state: &State, command: &Command) -> Option<Response> {
    fn refused<T>(name: &str, refusal: &Refusal) -> TopicResult<T> {
        TopicResult { name: name.to_owned(), outcome: Err(refusal.clone()) }
    }
    match command {
        Command::CreateTopics(command) => {
            let topics = &command.topics;
            let demands =
                topics.iter().filter_map(|new| PartitionDemand::of_topic(state, command, new));
            let refusal = check_total_demand(state, &Vec::from_iter(demands)).err()?;
            let results = topics.iter().map(|new| refused(&new.name, &refusal));
            Some(Response::CreateTopics(results.collect()))
        }
        Command::CreatePartitions(command) => {
            let topics = &command.topics;
            let demands =
                topics.iter().filter_map(|more| PartitionDemand::of_added_partitions(state, more));
            let refusal = check_total_demand(state, &Vec::from_iter(demands)).err()?;
            let results = topics.iter().map(|more| refused(&more.name, &refusal));
            Some(Response::CreatePartitions(results.collect()))
        }
        _ => None,
    }
}

/// Refuses a large request whose partitions together exceed the cluster's limit, or the room that
/// is left on all nodes.
fn check_total_demand(state: &State, demands: &[PartitionDemand]) -> Result<(), Refusal> {
    let partitions: usize = demands.iter().map(|demand| demand.partitions).sum();
    if partitions <= INDIVIDUAL_RESULTS_PARTITIONS_MAX {
        return Ok(());
    }
    topics::check_cluster_partition_limit(state, partitions)?;
    let mut load = ReplicaCounts::default();
    let Some(counts) = load.count_if_limit_reachable(state, "", partitions) else { return Ok(()) };
    let capacity_of =
        |node: NodeId| NODE_PARTITIONS_MAX.saturating_sub(counts.get(&node).copied().unwrap_or(0));
    let capacity: usize = state.brokers().map(|broker| capacity_of(broker.id)).sum();
    let replicas: usize = demands.iter().map(|demand| demand.partitions * demand.factor).sum();
    if replicas <= capacity {
        return Ok(());
    }
    Err(Refusal::new(
        RefusalKind::PolicyViolation,
        format!(
            "the nodes have room for {capacity} replicas, and {replicas} more would exceed the limit of \
             {NODE_PARTITIONS_MAX} per node; add nodes or delete topics"
        ),
    ))
}

impl State {
    /// Why a partition limit forbids a new topic of this size, if one does. A replication factor
    /// below 1 means the default.
    pub fn partition_limit_refusal(&self, count: usize, factor: i16) -> Option<Refusal> {
        let factor = if factor > 0 { factor } else { self.fallback_replication_factor() };
        let try_placement = |()| {
            let request = partitions::PlacementRequest {
                topic: "",
                id: TopicId::ZERO,
                first: 0,
                count,
                factor: factor.unsigned_abs().into(),
            };
            partitions::place_new(self, &mut ReplicaCounts::default(), &request)
        };
        let refusal = topics::check_bounds(self, count).and_then(try_placement).err();
        refusal.filter(|refusal| refusal.kind == RefusalKind::PolicyViolation)
    }
}
