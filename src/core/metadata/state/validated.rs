//! Commands that the controller validates before it proposes them.
//!
//! Known config keys, limits and placement change between releases, so only [`validate`] applies
//! those rules. The Raft log holds the outcome, and applying it checks nothing but conflicts.
//!
//! New partitions are *pinned* if the request chose their replicas. A rebalance leaves them alone.
//!
//! An `Extension` is the kind of Raft entry that holds such an outcome. A *conflict* is a change
//! between validating and applying, such as a topic name that has been taken meanwhile.

use super::configs::{ConfigResource, ConfigUpdate};
use super::proposal::Extension;
use super::response::conflict;
use super::{
    Command, ConfigMap, Delta, Refusal, Response, State, Topic, capacity, partitions, rebalance,
    topics,
};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, PartitionIndex, TimestampMs, TopicId, TopicName};
use serde::{Deserialize, Serialize};

/// A new topic, with its replicas by partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddedTopic {
    pub(super) name: TopicName,
    pub(super) id: TopicId,
    pub(super) created_at: TimestampMs,
    pub(super) replicas: Vec<Vec<NodeId>>,
    pub(super) configs: ConfigMap,
}

/// New partitions of a topic, numbered from `first`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddedPartitions {
    pub(super) topic: TopicId,
    pub(super) first: usize,
    replicas: Vec<Vec<NodeId>>,
}

/// Whether this command goes through [`validate`].
pub(crate) fn needs_validation(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateTopics(_) | Command::CreatePartitions(_) | Command::AlterConfigs(_)
    )
}

/// Runs a command that [`needs_validation`] on a copy of the state. Returns the entry that holds
/// its accepted items, and the response to send if applying the entry finds no conflict.
pub(crate) fn validate(state: &State, command: &Command) -> (Extension, Response) {
    let mut after = state.clone();
    let response = capacity::refuse_oversized(state, command)
        .unwrap_or_else(|| super::apply(&mut after, 0, command.clone(), &mut Delta::default()));
    let configs = |state: &State, resource: &ConfigResource| {
        state.configs(resource).cloned().unwrap_or_default()
    };
    let replicas = |topic: &Topic, first: usize| {
        topic.partitions().skip(first).map(|(_, partition)| partition.replicas.clone()).collect()
    };
    let is_pinned = |id: TopicId, index: usize| {
        let index = PartitionIndex(i32::try_from(index).unwrap_or(i32::MAX));
        after.topic_by_id(id).is_some_and(|topic| topic.is_pinned(index))
    };
    let extension = match (command, &response) {
        (Command::CreateTopics(command), Response::CreateTopics(results)) => {
            let accepted = results.iter().filter(|r| r.outcome.is_ok() && !command.validate_only);
            let topics = accepted.filter_map(|result| after.topic_by_name(&result.name));
            let added = topics.map(|topic| AddedTopic {
                name: topic.name.clone(),
                id: topic.id,
                created_at: topic.created_at,
                replicas: replicas(topic, 0),
                configs: configs(&after, &ConfigResource::Topic(topic.name.clone())),
            });
            let added = added.map(|topic| (is_pinned(topic.id, 0), topic));
            let added: WithPins<_> = added.collect();
            // `replenish_to` is the replication factor that a topic grows to as nodes join.
            let target =
                |(_, topic): &(bool, AddedTopic)| after.topic_by_id(topic.id)?.replenish_to;
            let targets = Vec::from_iter(added.iter().map(target));
            if targets.iter().any(Option::is_some) {
                Extension::AddTopicsThatGrow(added, targets)
            } else {
                entry_for_items(added, Extension::AddTopics, Extension::AddTopicsWithPins)
            }
        }
        (Command::CreatePartitions(command), Response::CreatePartitions(results)) => {
            let accepted = results.iter().filter(|r| r.outcome.is_ok() && !command.validate_only);
            let added = accepted.filter_map(|result| {
                let first = state.topic_by_name(&result.name)?.partition_count();
                let topic = after.topic_by_name(&result.name)?;
                Some(AddedPartitions { topic: topic.id, first, replicas: replicas(topic, first) })
            });
            let added = added.map(|more| (is_pinned(more.topic, more.first), more));
            entry_for_items(
                added.collect(),
                Extension::AddPartitions,
                Extension::AddPartitionsWithPins,
            )
        }
        (Command::AlterConfigs(command), Response::AlterConfigs(results)) => {
            let all = command.resources.iter().zip(results);
            let accepted = all.filter(|(_, result)| result.is_ok() && !command.validate_only);
            let updates = accepted.map(|(item, _)| ConfigUpdate {
                resource: item.resource.clone(),
                before: configs(state, &item.resource),
                after: configs(&after, &item.resource),
            });
            Extension::SetConfigs(updates.collect())
        }
        _ => unreachable!("invariant: only commands that need validation are validated"),
    };
    (extension, response)
}

/// Items of a command, each with whether its new partitions are pinned.
pub(crate) type WithPins<T> = Vec<(bool, T)>;

/// Builds the log entry with `pinning` if any item is pinned, and otherwise with `plain`, whose
/// encoding is shorter.
fn entry_for_items<T>(
    items: WithPins<T>,
    plain: fn(Vec<T>) -> Extension,
    pinning: fn(WithPins<T>) -> Extension,
) -> Extension {
    if items.iter().any(|(pinned, _)| *pinned) {
        return pinning(items);
    }
    plain(items.into_iter().map(|(_, item)| item).collect())
}

/// Marks every item as not pinned.
pub(super) fn unpinned<T>(items: Vec<T>) -> WithPins<T> {
    items.into_iter().map(|item| (false, item)).collect()
}

/// Returns the `response` of [`validate`], with an error for each item that met a conflict when its
/// entry was applied. `applied` has one result for each accepted item, and uses the `AlterConfigs`
/// variant for every command.
pub(crate) fn with_conflicts(mut response: Response, applied: Response) -> Response {
    fn fold<'a, T: 'a>(items: impl Iterator<Item = &'a mut Result<T, Refusal>>, applied: Response) {
        let Response::AlterConfigs(outcomes) = applied else { return };
        for (item, outcome) in items.filter(|item| item.is_ok()).zip(outcomes) {
            if let Err(conflict) = outcome {
                *item = Err(conflict);
            }
        }
    }
    match &mut response {
        Response::CreateTopics(all) => fold(all.iter_mut().map(|r| &mut r.outcome), applied),
        Response::CreatePartitions(all) => fold(all.iter_mut().map(|r| &mut r.outcome), applied),
        Response::AlterConfigs(all) => fold(all.iter_mut(), applied),
        _ => {}
    }
    response
}

/// Adds validated topics, unless they conflict. `targets` has the replication factor that each
/// topic grows to as nodes join, and may be empty.
pub(super) fn add_topics(
    state: &mut State,
    added: WithPins<AddedTopic>,
    targets: &[Option<i16>],
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let add = |(index, (pinned, added)): (usize, (bool, AddedTopic))| {
        let AddedTopic { name, id, created_at, replicas, configs } = added;
        topics::check_name_is_free(state, &name)?;
        if state.topic_by_id(id).is_some() {
            return Err(conflict(&format!("topic id {id}")));
        }
        let partitions = partitions::from_assignments(state, &replicas, 0, None)?;
        let first_epoch = state.first_epochs.of(name.as_str());
        let partitions = partitions.into_iter().map(|new| new.starting_at(first_epoch)).collect();
        let resource = ConfigResource::Topic(name.clone());
        let (risky_elections, pins, bounds) = Default::default();
        let replenish_to = targets.get(index).copied().flatten();
        rebalance::note_first_topic(state);
        topics::insert(
            state,
            Topic {
                name,
                id,
                created_at,
                first_epoch,
                partitions,
                risky_elections,
                replenish_to,
                pins,
                bounds,
            },
        );
        if pinned {
            rebalance::pin_new_partitions(state, id, 0);
        }
        delta.create_topic(id);
        super::mirror::note_added_partitions(state, id, 0, delta);
        if !Mutant::TopicConfigsDropped.is_active() {
            super::configs::store(state, &resource, configs, delta);
        }
        Ok(())
    };
    added.into_iter().enumerate().map(add).collect()
}

/// Adds validated partitions, unless their topic is gone or its partition count has changed.
pub(super) fn add_partitions(
    state: &mut State,
    added: &[(bool, AddedPartitions)],
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let add = |(pinned, item): &(bool, AddedPartitions)| {
        let topic = state.topic_by_id(item.topic).filter(|t| t.partition_count() == item.first);
        let topic = topic.cloned().ok_or_else(|| conflict("the topic"))?;
        let partitions = partitions::from_assignments(state, &item.replicas, item.first, None)?;
        partitions::append(state, &topic, partitions, delta);
        super::mirror::note_added_partitions(state, topic.id, item.first, delta);
        if *pinned {
            rebalance::pin_new_partitions(state, topic.id, item.first);
        }
        Ok(())
    };
    added.iter().map(add).collect()
}
