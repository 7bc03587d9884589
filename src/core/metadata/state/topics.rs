//! CreateTopics and DeleteTopics, with Kafka's checks and error codes.
//!
//! Each topic succeeds or fails by itself. Invariant: [`insert`] and [`remove`] keep the state's
//! indexes by id and by colliding name, and its partition count, in step with the topics.

use super::capacity::ReplicaCounts;
use super::command::{ConfigChange, CreateTopics, DeleteTopics, NewTopic, TopicSelector};
use super::configs::{ConfigMap, ConfigResource};
use super::delta::Delta;
use super::election::{self, BrokerStatuses};
use super::model::{Partition, State, Topic};
use super::partitions::{self, check_assignment};
use super::response::{CreatedTopic, DeletedTopic, Refusal, RefusalKind, TopicResult};
use super::{configs, rebalance, replenish};
use crate::limits::{PARTITIONS_PER_TOPIC_MAX, TOPICS_MAX};
use purlin_base::limits::PARTITIONS_MAX;
use purlin_base::types::{PartitionIndex, TimestampMs, TopicId, TopicName};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Creates topics, one by one; each sees those before it.
pub(super) fn create(
    state: &mut State,
    command: CreateTopics,
    delta: &mut Delta,
) -> Vec<TopicResult<CreatedTopic>> {
    // The topics are created in a clone of the state, even with `validate_only`, so that conflicts
    // between two topics of one request are found. A clone costs a few reference counts.
    let mut copy = state.clone();
    let mut name_counts: BTreeMap<String, usize> = BTreeMap::new();
    for topic in &command.topics {
        *name_counts.entry(topic.name.clone()).or_default() += 1;
    }
    let factor = command.replication_factor_default;
    let defaults = Defaults {
        partitions: command.partitions_default,
        replication_factor: if factor > 0 { factor } else { state.fallback_replication_factor() },
        is_factor_configured: factor > 0,
        now: command.now,
    };
    let mut results = Vec::with_capacity(command.topics.len());
    let mut created = Vec::new();
    let mut replica_counts = ReplicaCounts::default();
    for new in command.topics {
        let name = new.name.clone();
        let outcome = if name_counts.get(&name).is_some_and(|count| *count > 1) {
            Err(Refusal::new(
                RefusalKind::InvalidRequest,
                "the topic is named more than once in one request",
            ))
        } else {
            create_one(&mut copy, &mut replica_counts, new, defaults)
        };
        let outcome = outcome.map(|(topic, configs)| {
            let response = CreatedTopic {
                id: if command.validate_only { TopicId::ZERO } else { topic.id },
                partitions: i32::try_from(topic.partition_count()).unwrap_or(i32::MAX),
                replication_factor: topic.replication_factor(),
                configs: configs.clone().into_iter().collect(),
            };
            created.push((topic, !configs.is_empty()));
            response
        });
        results.push(TopicResult { name, outcome });
    }
    if !command.validate_only {
        *state = copy;
        for (topic, has_configs) in created {
            delta.create_topic(topic.id);
            if has_configs {
                delta.configs.insert(ConfigResource::Topic(topic.name));
            }
        }
    }
    results
}

/// The values that a CreateTopics command supplies for all of its topics.
#[derive(Debug, Clone, Copy)]
struct Defaults {
    partitions: i32,
    replication_factor: i16,
    /// Whether the default replication factor was set explicitly, not derived from the cluster's
    /// size.
    is_factor_configured: bool,
    /// The creation time that the topics get.
    now: TimestampMs,
}

/// Creates one topic in `state`. `replica_counts` counts the replicas on each node during the
/// command.
fn create_one(
    state: &mut State,
    replica_counts: &mut ReplicaCounts,
    mut new: NewTopic,
    defaults: Defaults,
) -> Result<(Topic, ConfigMap), Refusal> {
    let name = check_name(state, &new.name)?;
    if state.topic_count() >= TOPICS_MAX {
        return Err(Refusal::new(
            RefusalKind::PolicyViolation,
            format!("the cluster has {TOPICS_MAX} topics, and may not have more"),
        ));
    }
    // This is the replication factor to which the topic grows as nodes join, if any.
    let replenish_to = replenish::take_target(state, &mut new, defaults.is_factor_configured)?;
    let configs = check_configs(state, &name, &new.configs)?;
    let partitions = if new.assignments.is_empty() {
        auto_placed_partitions(state, replica_counts, &new, defaults)?
    } else {
        manually_assigned_partitions(state, &new)?
    };
    check_bounds(state, partitions.len())?;
    if new.id.is_zero() || state.topic_names.contains_key(&new.id) {
        // The proposer generates random ids, so this is its mistake, not a client's.
        return Err(Refusal::new(RefusalKind::InvalidRequest, "the topic id is not a new one"));
    }
    replica_counts.add(state, &new.name, &partitions)?;
    // Leader epochs start above those of a deleted topic with the same name. Clients remember
    // epochs by topic name, and would ignore metadata with a lower one.
    let first_epoch = state.first_epochs.of(name.as_str());
    let topic = Topic {
        name: name.clone(),
        id: new.id,
        created_at: defaults.now,
        first_epoch,
        partitions: partitions.into_iter().map(|new| new.starting_at(first_epoch)).collect(),
        risky_elections: Default::default(),
        replenish_to,
        pins: Arc::default(),
        bounds: Default::default(),
    };
    rebalance::note_first_topic(state);
    insert(state, topic.clone());
    if !new.assignments.is_empty() {
        // Pinning keeps a rebalance from moving the replicas that the request placed.
        rebalance::pin_new_partitions(state, topic.id, 0);
    }
    if !configs.is_empty() {
        state.configs.insert_mut(ConfigResource::Topic(name), Arc::new(configs.clone()));
    }
    Ok((topic, configs))
}

/// Adds a topic to the state and to its indexes.
pub(super) fn insert(state: &mut State, topic: Topic) {
    state.partition_count += topic.partition_count();
    state.topic_names.insert_mut(topic.id, topic.name.clone());
    state.collision_keys.insert_mut(topic.name.collision_key(), topic.name.clone());
    state.topics.insert_mut(topic.name.clone(), topic);
}

fn check_name(state: &State, text: &str) -> Result<TopicName, Refusal> {
    if text == "__cluster_metadata" {
        return Err(Refusal::new(
            RefusalKind::InvalidRequest,
            "the name __cluster_metadata is reserved",
        ));
    }
    let name = TopicName::new(text)
        .map_err(|error| Refusal::new(RefusalKind::InvalidTopic, error.to_string()))?;
    check_name_is_free(state, &name)?;
    Ok(name)
}

pub(super) fn check_name_is_free(state: &State, name: &TopicName) -> Result<(), Refusal> {
    let text = name.as_str();
    if state.topic_by_name(text).is_some() {
        return Err(Refusal::new(
            RefusalKind::TopicExists,
            format!("topic '{text}' already exists"),
        ));
    }
    if let Some(other) = state.collision_keys.get(&name.collision_key()) {
        return Err(Refusal::new(
            RefusalKind::InvalidTopic,
            format!("topic '{text}' differs from topic '{other}' only in '.' and '_'"),
        ));
    }
    Ok(())
}

fn check_configs(
    state: &State,
    name: &TopicName,
    given: &[(String, Option<String>)],
) -> Result<ConfigMap, Refusal> {
    let nulls: Vec<&str> =
        given.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name.as_str()).collect();
    if !nulls.is_empty() {
        return Err(Refusal::new(
            RefusalKind::InvalidConfig,
            format!("topic configs without a value: {}", nulls.join(", ")),
        ));
    }
    let change = ConfigChange::Replace(given.to_vec());
    configs::changed(state, &ConfigResource::Topic(name.clone()), &ConfigMap::new(), &change)
}

/// The partitions of a new topic whose replicas the controller chooses.
fn auto_placed_partitions(
    state: &State,
    replica_counts: &mut ReplicaCounts,
    new: &NewTopic,
    defaults: Defaults,
) -> Result<Vec<Partition>, Refusal> {
    if new.replication_factor < -1 || new.replication_factor == 0 {
        return Err(Refusal::new(
            RefusalKind::InvalidReplicationFactor,
            "the replication factor must be at least 1, or -1 for the default",
        ));
    }
    if new.partitions < -1 || new.partitions == 0 {
        return Err(Refusal::new(
            RefusalKind::InvalidPartitions,
            "the number of partitions must be at least 1, or -1 for the default",
        ));
    }
    let or_default =
        |requested: i32, default: i32| if requested == -1 { default.max(1) } else { requested };
    let count = or_default(new.partitions, defaults.partitions);
    let factor = or_default(new.replication_factor.into(), defaults.replication_factor.into());
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let factor = usize::try_from(factor).unwrap_or(usize::MAX);
    check_bounds(state, count)?;
    let request =
        partitions::PlacementRequest { topic: &new.name, id: new.id, first: 0, count, factor };
    partitions::place_new(state, replica_counts, &request)
}

/// The partitions of a new topic whose replicas the request lists.
fn manually_assigned_partitions(state: &State, new: &NewTopic) -> Result<Vec<Partition>, Refusal> {
    let invalid = |what: &str| {
        let message = format!("where replicas are given by hand, the {what} must be -1");
        Err(Refusal::new(RefusalKind::InvalidRequest, message))
    };
    if new.replication_factor != -1 {
        return invalid("replication factor");
    }
    if new.partitions != -1 {
        return invalid("number of partitions");
    }
    let refuse = |message: String| Refusal::new(RefusalKind::InvalidReplicaAssignment, message);
    let statuses = BrokerStatuses::of(state);
    let mut by_index: BTreeMap<PartitionIndex, Partition> = BTreeMap::new();
    let mut factor = None;
    for (index, replicas) in &new.assignments {
        check_assignment(state, replicas, &[], factor)?;
        factor = Some(replicas.len());
        let partition = election::new_partition(replicas.clone(), &statuses);
        let partition = partition.ok_or_else(|| {
            refuse(format!("no broker among the replicas given for partition {index} is active"))
        })?;
        if by_index.insert(*index, partition).is_some() {
            return Err(refuse(format!(
                "replicas were given more than once for partition {index}"
            )));
        }
    }
    let consecutive = by_index.keys().zip(0..).all(|(index, expected)| index.0 == expected);
    if !consecutive {
        return Err(refuse(
            "replicas must be given for partitions 0, 1, 2 and so on, without a gap".to_owned(),
        ));
    }
    Ok(by_index.into_values().collect())
}

/// Refuses `more_partitions` if they exceed the partition limit of a topic or of the cluster.
pub(super) fn check_bounds(state: &State, more_partitions: usize) -> Result<(), Refusal> {
    if more_partitions > PARTITIONS_PER_TOPIC_MAX {
        let message = format!(
            "{more_partitions} partitions are more than the {PARTITIONS_PER_TOPIC_MAX} that one \
             topic may have"
        );
        return Err(Refusal::new(RefusalKind::PolicyViolation, message));
    }
    check_cluster_partition_limit(state, more_partitions)
}

/// Refuses `more_partitions` if the cluster would then exceed its partition limit.
pub(super) fn check_cluster_partition_limit(
    state: &State,
    more_partitions: usize,
) -> Result<(), Refusal> {
    if state.partition_count().saturating_add(more_partitions) > PARTITIONS_MAX {
        let message = format!(
            "the cluster has {} partitions; {more_partitions} more would exceed its bound of \
             {PARTITIONS_MAX}",
            state.partition_count()
        );
        return Err(Refusal::new(RefusalKind::PolicyViolation, message));
    }
    Ok(())
}

/// Deletes topics, by name or id.
pub(super) fn delete(
    state: &mut State,
    command: DeleteTopics,
    delta: &mut Delta,
) -> Vec<DeletedTopic> {
    let results: Vec<_> =
        command.topics.into_iter().map(|selector| delete_one(state, selector, delta)).collect();
    let ids: Vec<_> =
        results.iter().filter(|result| result.outcome.is_ok()).map(|result| result.id).collect();
    // The ids are remembered, so that a node that misses the deletion can later tell it from a
    // rollback of the metadata to before the topic's creation.
    super::deletions::note(state, &ids);
    results
}

fn delete_one(state: &mut State, selector: TopicSelector, delta: &mut Delta) -> DeletedTopic {
    let existing = match &selector {
        TopicSelector::Name(name) => state.topic_by_name(name).cloned(),
        TopicSelector::Id(id) => state.topic_by_id(*id).cloned(),
    };
    let Some(topic) = existing else {
        return match selector {
            TopicSelector::Name(name) => DeletedTopic {
                outcome: Err(Refusal::new(
                    RefusalKind::UnknownTopic,
                    format!("there is no topic '{name}'"),
                )),
                name: Some(name),
                id: TopicId::ZERO,
            },
            TopicSelector::Id(id) => DeletedTopic {
                name: None,
                id,
                outcome: Err(Refusal::new(
                    RefusalKind::UnknownTopicId,
                    format!("there is no topic with id {id}"),
                )),
            },
        };
    };
    if let Some(refusal) = state.deletion_refusal(&topic.name) {
        return DeletedTopic { name: Some(topic.name.into()), id: topic.id, outcome: Err(refusal) };
    }
    // These record what outlives the topic: that it may have objects in the bucket, that a mirror
    // copied it, and its leader epochs.
    super::bucket::note_deleted(state, &topic);
    super::mirror::note_deleted(state, &topic);
    super::first_epochs::note_deleted(state, &topic);
    remove(state, &topic);
    let resource = ConfigResource::Topic(topic.name.clone());
    if state.configs.remove_mut(&resource) {
        delta.configs.insert(resource);
    }
    delta.delete_topic(topic.id, topic.name.clone());
    DeletedTopic { name: Some(topic.name.into()), id: topic.id, outcome: Ok(()) }
}

/// Removes a topic from the state and from its indexes. Its configs stay.
pub(super) fn remove(state: &mut State, topic: &Topic) {
    state.partition_count = state.partition_count.saturating_sub(topic.partition_count());
    state.topics.remove_mut(&topic.name);
    state.topic_names.remove_mut(&topic.id);
    state.collision_keys.remove_mut(&topic.name.collision_key());
}
