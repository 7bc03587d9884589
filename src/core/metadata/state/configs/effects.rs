//! What a change of configs does to partitions, in the same command.
//!
//! Invariant: ISRs, ELRs and leaders fit the new configs as soon as the entry is applied.
//!
//! The ELR is a partition's eligible leader replicas (KIP-966): replicas outside the ISR that still
//! have every committed record. A `Delta` collects what the command has changed.

use super::super::delta::Delta;
use super::super::election::{BrokerStatuses, insync_min};
use super::super::response::{Refusal, RefusalKind};
use super::super::sweep::{self, shared_config, shared_config_of};
use super::ConfigResource;
use super::condition::Condition;
use super::resource::ConfigMap;
use crate::state::model::{Partition, State, Topic};
use purlin_base::types::NodeId;

/// Updates leaders, ISRs and ELRs to fit the configs that have changed since `before`.
///
/// - `unclean.leader.election.enable` may give a leader to partitions without one.
/// - `min.insync.replicas` decides about the ELR. A lower value empties the ELR where the ISR is
///   now large enough. After a higher value, a leader that still uses the old one must not shrink
///   its ISR. Every partition gets a new partition epoch, so that such a proposal is refused.
/// - Once `write.caching` is off, an unclean stop no longer removes a replica from the ELR. A
///   replica that is down may have acknowledged records that it never synced, so it leaves the ELR
///   now if the partition has a leader. (Where nobody leads the change is refused:
///   [`check_write_caching_change`].) Running replicas sync at once.
/// - `purlin.drain` moves leaderships away from a node, and so does a [`Condition`], which is a
///   problem with the node's storage.
pub(super) fn apply_to_partitions<'a>(
    before: &State,
    state: &mut State,
    changed: impl Iterator<Item = &'a ConfigResource>,
    delta: &mut Delta,
) {
    let mut moves_leaders = false;
    for resource in changed {
        if before.configs(resource) == state.configs(resource) {
            continue;
        }
        match resource {
            ConfigResource::Topic(name) => {
                let topic = state.topic_by_name(name.as_str()).cloned();
                topic.iter().for_each(|topic| topic_changed(before, state, topic, delta));
            }
            ConfigResource::BrokerDefault => {
                let topics: Vec<Topic> = state.topics().cloned().collect();
                topics.iter().for_each(|topic| topic_changed(before, state, topic, delta));
            }
            ConfigResource::Broker(id) => {
                moves_leaders |=
                    before.broker_flags(*id).is_draining() != state.broker_flags(*id).is_draining();
                moves_leaders |= state.brokers().any(|broker| {
                    Condition::of(before, broker.id) != Condition::of(state, broker.id)
                });
            }
        }
    }
    if moves_leaders {
        let statuses = BrokerStatuses::of(state);
        let is_affected = |partition: &Partition| {
            partition.leader.is_some_and(|leader| statuses.get(leader).draining)
                || partition.isr.iter().any(|id| statuses.get(*id).slow)
        };
        sweep::sweep(state, delta, &statuses, is_affected, |election, _, partition| {
            let before = partition.clone();
            election.settle(partition, &before, &[])
        });
    }
}

/// Refuses to switch `write.caching` off while a partition has no leader. Which of its replicas
/// hold every record is known only when they return and report whether they stopped cleanly.
pub(super) fn check_write_caching_change(
    state: &State,
    resource: &ConfigResource,
    configs: &ConfigMap,
) -> Result<(), Refusal> {
    let default = state.configs(&ConfigResource::BrokerDefault);
    let next = |topic: &Topic| match resource {
        ConfigResource::Topic(name) if *name == topic.name => {
            shared_config_of(state, name, Some(configs), default)
        }
        ConfigResource::BrokerDefault => {
            let topic_configs = state.configs(&ConfigResource::Topic(topic.name.clone()));
            shared_config_of(state, &topic.name, topic_configs, Some(configs))
        }
        _ => shared_config(state, &topic.name),
    };
    for topic in state.topics() {
        let turns_off =
            shared_config(state, &topic.name).write_caching && !next(topic).write_caching;
        let awaits_election = |(_, partition): &(_, &Partition)| {
            partition.leader.is_none() && !partition.elr.is_empty()
        };
        if turns_off && let Some((index, _)) = topic.partitions().find(awaits_election) {
            return Err(Refusal::new(
                RefusalKind::PolicyViolation,
                format!(
                    "write.caching cannot be switched off while {}-{index} has no leader: start \
                     its brokers first",
                    topic.name
                ),
            ));
        }
    }
    Ok(())
}

/// Updates the partitions of one topic, if the configs that decide about its ISRs and elections
/// have changed.
fn topic_changed(before: &State, state: &mut State, topic: &Topic, delta: &mut Delta) {
    let old = shared_config(before, &topic.name);
    if old == shared_config(state, &topic.name) {
        return;
    }
    let statuses = BrokerStatuses::of(state);
    sweep::sweep_topic(
        state,
        delta,
        &statuses,
        topic,
        |_| true,
        |election, new, partition| {
            let before = partition.clone();
            let caching_turned_off =
                old.write_caching && !new.write_caching && partition.leader.is_some();
            let down = |id: &NodeId| caching_turned_off && !statuses.get(*id).unfenced;
            let old_min = insync_min(old.insync_replicas_min, partition);
            let new_min = insync_min(new.insync_replicas_min, partition);
            let isr_now_suffices = (new_min..old_min).contains(&partition.isr.len());
            let excluded: Vec<NodeId> =
                partition.elr.iter().copied().filter(|id| isr_now_suffices || down(id)).collect();
            let is_min_raised = new_min > old_min;
            let changed = election.settle(partition, &before, &excluded);
            if is_min_raised && !changed {
                partition.partition_epoch = partition.partition_epoch.next();
            }
            changed || is_min_raised
        },
    );
}
