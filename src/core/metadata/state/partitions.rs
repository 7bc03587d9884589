//! CreatePartitions, and the choice and checks of replicas for any new partition.
//!
//! A topic's partition count only grows. Every new partition needs a replica on an active broker,
//! so that it starts with a leader. A broker is *active* if it is neither fenced nor shutting down.
//! An operator *cordons* a broker so that it gets no new replicas.

use super::capacity::ReplicaCounts;
use super::command::{CreatePartitions, MorePartitions};
use super::delta::Delta;
use super::election::{self, BrokerStatuses};
use super::model::{Partition, State, Topic};
use super::placement::{self, Candidate};
use super::rebalance;
use super::response::{Refusal, RefusalKind, TopicResult};
use super::topics::check_bounds;
use crate::limits::PARTITIONS_PER_TOPIC_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::version::Feature;
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// Adds partitions, topic by topic.
pub(super) fn create(
    state: &mut State,
    command: CreatePartitions,
    delta: &mut Delta,
) -> Vec<TopicResult<()>> {
    let mut copy = state.clone();
    let mut changes = Delta::default();
    let mut replica_counts = ReplicaCounts::default();
    let mut name_counts: BTreeMap<String, usize> = BTreeMap::new();
    for topic in &command.topics {
        *name_counts.entry(topic.name.clone()).or_default() += 1;
    }
    let results = command
        .topics
        .into_iter()
        .map(|more| {
            let name = more.name.clone();
            let outcome = if name_counts.get(&name).is_some_and(|count| *count > 1) {
                Err(Refusal::new(RefusalKind::InvalidRequest, "Duplicate topic name."))
            } else {
                create_one(&mut copy, &mut replica_counts, more, &mut changes)
            };
            TopicResult { name, outcome }
        })
        .collect();
    if !command.validate_only {
        *state = copy;
        delta.merge(changes);
    }
    results
}

/// Adds the partitions of one topic. `replica_counts` counts each node's replicas, to enforce their
/// limit.
fn create_one(
    state: &mut State,
    replica_counts: &mut ReplicaCounts,
    more: MorePartitions,
    delta: &mut Delta,
) -> Result<(), Refusal> {
    let Some(topic) = state.topic_by_name(&more.name).cloned() else {
        return Err(Refusal::new(
            RefusalKind::UnknownTopic,
            format!("there is no topic '{}'", more.name),
        ));
    };
    let added = added_partitions(state, replica_counts, &topic, &more)?;
    replica_counts.add(state, &more.name, &added)?;
    append(state, &topic, added, delta);
    if more.assignments.is_some() {
        // Manually assigned partitions are pinned, which keeps a rebalance from moving them.
        rebalance::pin_new_partitions(state, topic.id, topic.partition_count());
    }
    Ok(())
}

/// Appends the `added` partitions to the topic, without any check.
pub(super) fn append(state: &mut State, topic: &Topic, added: Vec<Partition>, delta: &mut Delta) {
    let first = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    let indexes: Vec<PartitionIndex> = (first..).take(added.len()).map(PartitionIndex).collect();
    state.partition_count += added.len();
    if let Some(topic) = state.topics.get_mut(&topic.name) {
        for partition in added {
            topic.partitions.push_back_mut(partition.starting_at(topic.first_epoch));
        }
    }
    delta.change_partitions(topic.id, indexes);
}

/// Validates the request `more`, and returns the partitions that it adds.
fn added_partitions(
    state: &State,
    replica_counts: &mut ReplicaCounts,
    topic: &Topic,
    more: &MorePartitions,
) -> Result<Vec<Partition>, Refusal> {
    let current = topic.partition_count();
    let refuse = |message: String| Err(Refusal::new(RefusalKind::InvalidPartitions, message));
    let count = usize::try_from(more.count).unwrap_or(0);
    if count == current {
        return refuse(format!("topic '{}' has {current} partitions already", topic.name));
    }
    if count < current {
        return refuse(format!(
            "topic '{}' has {current} partitions; their number can only grow, not become {}",
            topic.name, more.count
        ));
    }
    if count > PARTITIONS_PER_TOPIC_MAX {
        return Err(Refusal::new(
            RefusalKind::PolicyViolation,
            format!(
                "{count} partitions are more than the {PARTITIONS_PER_TOPIC_MAX} that one topic \
                 may have"
            ),
        ));
    }
    let additional = count - current;
    check_bounds(state, additional)?;
    let factor = topic.partitions.first().map_or(1, |first| first.target().len());
    match &more.assignments {
        Some(assignments) => from_exact_assignment(state, assignments, additional, current, factor),
        None => {
            let request = PlacementRequest {
                topic: &more.name,
                id: topic.id,
                first: current,
                count: additional,
                factor,
            };
            place_new(state, replica_counts, &request)
        }
    }
}

/// A request to choose `factor` replicas for each of a topic's partitions `first .. first + count`.
pub(super) struct PlacementRequest<'a> {
    pub(super) topic: &'a str,
    pub(super) id: TopicId,
    pub(super) first: usize,
    pub(super) count: usize,
    pub(super) factor: usize,
}

/// Builds new partitions on automatically chosen brokers, with the topic's id as the seed. Cordoned
/// nodes are left out, and so are nodes that would exceed their limit of replicas.
pub(super) fn place_new(
    state: &State,
    replica_counts: &mut ReplicaCounts,
    request: &PlacementRequest<'_>,
) -> Result<Vec<Partition>, Refusal> {
    let mut candidates = Candidate::all(state);
    let cordoned =
        candidates.iter().map(|node| node.id).find(|id| state.broker_flags(*id).is_cordoned());
    let registered = candidates.len();
    candidates.retain(|node| !state.broker_flags(node.id).is_cordoned());
    if let Some(id) =
        cordoned.filter(|_| (candidates.len() + 1..=registered).contains(&request.factor))
    {
        let message = format!(
            "a replication factor of {} is out of reach: {}",
            request.factor,
            cordon_advice(id)
        );
        return Err(Refusal::new(RefusalKind::InvalidReplicationFactor, message));
    }
    loop {
        let partitions = place_among(state, &candidates, request)?;
        let overloaded = replica_counts.overloaded(state, request.topic, &partitions);
        let Some(refusal) = overloaded.values().next() else { return Ok(partitions) };
        candidates.retain(|node| {
            !overloaded.contains_key(&node.id)
                && state.is_active(node.id)
                && !state.broker_flags(node.id).is_draining()
        });
        if candidates.len() < request.factor {
            return Err(refusal.clone());
        }
    }
}

/// Builds the requested partitions on brokers that are chosen among `candidates`.
fn place_among(
    state: &State,
    candidates: &[Candidate],
    &PlacementRequest { id, first, count, factor, .. }: &PlacementRequest<'_>,
) -> Result<Vec<Partition>, Refusal> {
    let statuses = BrokerStatuses::of(state);
    // Replaying an old Raft entry runs this placement again and must give the same result, so the
    // even spread over racks is used only from the metadata version that introduced it.
    let spreads_over_racks = state.metadata_version().supports(Feature::RackSpread)
        && candidates.iter().any(|node| node.rack.is_some());
    let earlier: Option<Vec<Vec<NodeId>>> = spreads_over_racks.then(|| {
        let partitions = state.topic_by_id(id).into_iter().flat_map(|topic| topic.partitions());
        partitions.take(first).map(|(_, partition)| partition.target()).collect()
    });
    placement::place(candidates, placement_seed(id), first, count, factor, earlier.as_deref())?
        .into_iter()
        .map(|replicas| {
            election::new_partition(replicas, &statuses).ok_or_else(|| {
                Refusal::new(
                    RefusalKind::InvalidReplicationFactor,
                    "no broker is active to hold the partition",
                )
            })
        })
        .collect()
}

/// Builds the `additional` partitions from a manual assignment, which must cover exactly those.
fn from_exact_assignment(
    state: &State,
    assignments: &[Vec<NodeId>],
    additional: usize,
    first: usize,
    factor: usize,
) -> Result<Vec<Partition>, Refusal> {
    let refuse = |message: String| Refusal::new(RefusalKind::InvalidReplicaAssignment, message);
    if assignments.len() != additional {
        return Err(refuse(format!(
            "{additional} partitions are to be added, but replicas were given for {}",
            assignments.len()
        )));
    }
    from_assignments(state, assignments, first, Some(factor))
}

/// New partitions on the given replicas, numbered from `first`.
pub(super) fn from_assignments(
    state: &State,
    assignments: &[Vec<NodeId>],
    first: usize,
    factor: Option<usize>,
) -> Result<Vec<Partition>, Refusal> {
    let refuse = |message: String| Refusal::new(RefusalKind::InvalidReplicaAssignment, message);
    let statuses = BrokerStatuses::of(state);
    (first..)
        .zip(assignments)
        .map(|(index, replicas)| {
            check_assignment(state, replicas, &[], factor)?;
            election::new_partition(replicas.clone(), &statuses).ok_or_else(|| {
                refuse(format!(
                    "no broker among the replicas given for partition {index} is active"
                ))
            })
        })
        .collect()
}

fn cordon_advice(id: NodeId) -> String {
    format!(
        "broker {id} is cordoned; undo that with `purlin cluster config unset cordoned.log.dirs --node {id}`"
    )
}

/// Checks a manual assignment of one partition. `current` are the replicas that it has now, which
/// may stay on cordoned brokers. `factor` is the required number of replicas, if any.
pub(super) fn check_assignment(
    state: &State,
    replicas: &[NodeId],
    current: &[NodeId],
    factor: Option<usize>,
) -> Result<(), Refusal> {
    let refuse =
        |message: String| Err(Refusal::new(RefusalKind::InvalidReplicaAssignment, message));
    if replicas.is_empty() {
        return refuse("a partition was given an empty list of replicas".into());
    }
    let mut sorted = replicas.to_vec();
    sorted.sort_dyn();
    if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        return refuse(format!("a partition was given broker {} more than once", pair[0]));
    }
    if let Some(unknown) = sorted.iter().find(|id| state.broker(**id).is_none()) {
        return refuse(format!("a partition was given broker {unknown}, which is not registered"));
    }
    if let Some(id) =
        sorted.iter().find(|id| !current.contains(id) && state.broker_flags(**id).is_cordoned())
    {
        return refuse(cordon_advice(*id));
    }
    match factor {
        Some(factor) if factor != replicas.len() => refuse(format!(
            "a partition was given {} replicas, where the topic's others have {factor}",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// The seed of a topic's placement, which is part of its random id.
fn placement_seed(id: TopicId) -> u64 {
    // The first bytes of a version 4 id carry fixed bits; the last eight are random but for two.
    id.0[8..].iter().fold(0, |seed, byte| (seed << 8) | u64::from(*byte))
}
