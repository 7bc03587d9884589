//! Looks up and stores existing partitions, one at a time or in a sweep over all that an event
//! affects.
//!
//! Commands change an existing partition through [`put`], so that the delta (the list of what a
//! command changed) names it. `put` also ends the throttle of a finished reassignment. After an
//! election that may have lost records, it notes which absent replicas have returned. The caller
//! raises the epochs, usually through [`Election::settle`].

use super::configs::{ConfigMap, ConfigResource, SharedConfig};
use super::delta::Delta;
use super::election::{BrokerStatuses, Election, insync_min};
use super::migration::OldRule;
use super::model::{INTERNAL_TOPICS, Partition, State, Topic};
use super::response::{Refusal, RefusalKind};
use purlin_base::types::{PartitionIndex, TopicId, TopicName};
use std::sync::Arc;

/// A topic's configs that govern replication, which are the same on every node.
pub(super) fn shared_config(state: &State, topic: &TopicName) -> SharedConfig {
    let topic_configs = state.configs(&ConfigResource::Topic(topic.clone()));
    shared_config_of(state, topic, topic_configs, state.configs(&ConfigResource::BrokerDefault))
}

/// As [`shared_config`], with these configs of the topic and of the cluster.
pub(super) fn shared_config_of(
    state: &State,
    topic: &TopicName,
    topic_configs: Option<&ConfigMap>,
    default: Option<&ConfigMap>,
) -> SharedConfig {
    let mut config = SharedConfig::of(topic_configs, default);
    if config.write_caching && INTERNAL_TOPICS.contains(&topic.as_str()) {
        // Internal topics ignore `write.caching`. Old metadata versions applied it to them too, and
        // their entries must still be replayed that way.
        config.write_caching = state.old_rules().has(OldRule::InternalTopicsCached);
    }
    config
}

/// The election rules for a topic with these configs.
pub(super) fn election<'a>(config: &SharedConfig, statuses: &'a BrokerStatuses) -> Election<'a> {
    Election {
        statuses,
        insync_min: config.insync_replicas_min,
        unclean: config.unclean_leader_election,
        partition_id: None,
    }
}

/// Calls `change` on every `is_affected` partition, and stores those for which it returns true.
pub(super) fn sweep(
    state: &mut State,
    delta: &mut Delta,
    statuses: &BrokerStatuses,
    is_affected: impl Fn(&Partition) -> bool,
    change: impl Fn(&Election<'_>, &SharedConfig, &mut Partition) -> bool,
) {
    let has_affected =
        |topic: &&Topic| topic.partitions().any(|(_, partition)| is_affected(partition));
    let topics: Vec<Topic> = state.topics().filter(has_affected).cloned().collect();
    for topic in topics {
        sweep_topic(state, delta, statuses, &topic, &is_affected, &change);
    }
}

/// As [`sweep()`], for the partitions of one topic.
pub(super) fn sweep_topic(
    state: &mut State,
    delta: &mut Delta,
    statuses: &BrokerStatuses,
    topic: &Topic,
    is_affected: impl Fn(&Partition) -> bool,
    change: impl Fn(&Election<'_>, &SharedConfig, &mut Partition) -> bool,
) {
    let config = shared_config(state, &topic.name);
    let election = election(&config, statuses);
    let mut changed = Vec::new();
    for (index, partition) in topic.partitions().filter(|(_, partition)| is_affected(partition)) {
        let mut next = partition.clone();
        if change(&election.of(topic.id, index), &config, &mut next) {
            changed.push((index, next));
        }
    }
    put(state, delta, topic, changed);
}

/// Stores changed partitions of a topic, and names them in the delta.
pub(super) fn put(
    state: &mut State,
    delta: &mut Delta,
    topic: &Topic,
    changed: Vec<(PartitionIndex, Partition)>,
) {
    if changed.is_empty() {
        return;
    }
    delta.change_partitions(topic.id, changed.iter().map(|(index, _)| *index));
    super::move_throttles::end(state, delta, topic, &changed);
    // An election that may have lost records lists the replicas that were absent. Those that are in
    // the ISR again are taken off that list, except in entries of old metadata versions.
    let notes_returned_replicas = !state.old_rules().has(OldRule::WitnessesIgnored);
    let version = state.metadata_version();
    if let Some(topic) = state.topics.get_mut(&topic.name) {
        for (index, partition) in changed {
            if notes_returned_replicas {
                topic.note_returned_replicas(index);
            }
            let at = usize::try_from(index.0).unwrap_or(usize::MAX);
            topic.partitions.set_mut(at, Arc::new(partition));
        }
        // This may forget the topic's target replication factor, once every partition has reached
        // it.
        topic.forget_reached_target(version);
    }
}

/// A partition by its topic's id.
pub(super) fn by_id(
    state: &State,
    topic: TopicId,
    partition: PartitionIndex,
) -> Result<(Topic, Partition), Refusal> {
    let Some(existing) = state.topic_by_id(topic) else {
        return Err(Refusal::new(
            RefusalKind::UnknownTopicId,
            format!("there is no topic with id {topic}"),
        ));
    };
    clone_topic_and_partition(existing, partition)
}

/// A partition by its topic's name.
pub(super) fn by_name(
    state: &State,
    topic: &str,
    partition: PartitionIndex,
) -> Result<(Topic, Partition), Refusal> {
    let Some(existing) = state.topic_by_name(topic) else {
        return Err(Refusal::new(
            RefusalKind::UnknownTopic,
            format!("there is no topic '{topic}'"),
        ));
    };
    clone_topic_and_partition(existing, partition)
}

fn clone_topic_and_partition(
    topic: &Topic,
    index: PartitionIndex,
) -> Result<(Topic, Partition), Refusal> {
    match topic.partition(index) {
        Some(partition) => Ok((topic.clone(), partition.clone())),
        None => Err(Refusal::new(
            RefusalKind::UnknownTopic,
            format!("topic '{}' has no partition {index}", topic.name),
        )),
    }
}

impl State {
    /// How many in-sync replicas an acknowledgement of this partition needs. The controller
    /// maintains the ELR by this number, so a leader must use it too, rather than a local setting
    /// (KIP-966).
    #[must_use]
    pub fn insync_replicas_min(&self, topic: &TopicName, partition: &Partition) -> usize {
        let config = shared_config(self, topic);
        insync_min(config.insync_replicas_min, partition)
    }
}
