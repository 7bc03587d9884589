//! Replenishing: raising a topic's replication factor as nodes join.
//!
//! A topic's *target* is the factor that it grows to. It has one if its creator chose no factor,
//! and after a forced recovery. The target ends when an operator chooses a factor. It outlasts the
//! removal of a node, so the next node that joins gets a replica again. Before
//! `Feature::GrowingReplication`, it also ends when every partition has reached it.
//!
//! A `Mutant` is a deliberate bug that tests switch on, to check that they detect it.

use super::command::{NewTopic, Reassignment};
use super::delta::Delta;
use super::model::{Partition, REPLICATION_FACTOR_DEFAULT, State, Topic};
use super::plan::{Layout, plan_replication_factor};
use super::response::{Refusal, RefusalKind};
use super::{INTERNAL_TOPICS, sweep};
use purlin_base::types::TopicId;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::point::PIPELINES_TOPIC;
use purlin_base::types::restore::REPLICAS_TARGET_CONFIG;
use purlin_base::types::version::{Feature, MetadataVersion};

impl Topic {
    /// The replication factor that the topic has, or will get once there are enough nodes.
    pub fn replication_factor_intended(&self) -> i16 {
        self.replenish_to().unwrap_or(self.replication_factor())
    }

    /// The topic's target, unless every partition has reached it.
    pub fn replenish_to(&self) -> Option<i16> {
        self.replenish_to
            .filter(|_| self.partitions().any(|(_, partition)| self.is_below_target(partition)))
    }

    fn is_below_target(&self, partition: &Partition) -> bool {
        let factor = self.replenish_to.and_then(|factor| usize::try_from(factor).ok());
        factor.is_some_and(|factor| partition.replicas.len() - partition.adding.len() < factor)
    }

    /// Whether a reassignment of the partition may be adding replicas to reach the topic's target.
    pub(super) fn may_grow(&self, partition: &Partition, version: MetadataVersion) -> bool {
        if keeps_reached_targets(version) {
            self.is_below_target(partition)
        } else {
            self.replenish_to.is_some()
        }
    }

    /// Forgets a target that every partition has reached, unless `version` has
    /// `Feature::GrowingReplication`.
    pub(super) fn forget_reached_target(&mut self, version: MetadataVersion) {
        let has_reached_target = |(_, partition): (_, &Partition)| {
            !partition.is_reassigning() && !self.is_below_target(partition)
        };
        if self.replenish_to.is_some()
            && !keeps_reached_targets(version)
            && self.partitions().all(has_reached_target)
        {
            self.replenish_to = None;
        }
    }

    /// The factor to grow to. The pipelines' topic always grows with the cluster, as the
    /// coordinators' topics do.
    fn target_factor(&self) -> Option<i16> {
        self.replenish_to
            .max((self.name.as_str() == PIPELINES_TOPIC).then_some(REPLICATION_FACTOR_DEFAULT))
    }
}

/// Whether a target stays after every partition has reached it.
fn keeps_reached_targets(version: MetadataVersion) -> bool {
    version.supports(Feature::GrowingReplication) && !Mutant::ReachedTargetForgotten.is_active()
}

/// The target of a new topic. If the creator set it as a config, that config is removed.
/// `has_configured_default` says that the cluster's default replication factor was set explicitly.
pub(super) fn take_target(
    state: &State,
    new: &mut NewTopic,
    has_configured_default: bool,
) -> Result<Option<i16>, Refusal> {
    if !state.metadata_version().supports(Feature::GrowingReplication) {
        return Ok(None);
    }
    if let Some(at) = new.configs.iter().position(|(name, _)| name == REPLICAS_TARGET_CONFIG) {
        let (_, text) = new.configs.remove(at);
        let target = text.and_then(|text| text.parse().ok()).filter(|factor| *factor > 0);
        let message = format!("{REPLICAS_TARGET_CONFIG} must be a replication factor");
        return target.map(Some).ok_or(Refusal::new(RefusalKind::InvalidConfig, message));
    }
    let is_chosen =
        (new.replication_factor != -1 || !new.assignments.is_empty() || has_configured_default)
            && !Mutant::ChosenFactorGrows.is_active();
    // Internal topics get no target, because their coordinators raise the factor by their own
    // settings.
    Ok((!is_chosen && !INTERNAL_TOPICS.contains(&new.name.as_str()))
        .then_some(REPLICATION_FACTOR_DEFAULT))
}

/// Sets or ends a topic's target.
pub(super) fn set_target(state: &mut State, id: TopicId, target: Option<i16>, delta: &mut Delta) {
    let Some(name) = state.topic_names.get(&id) else { return };
    if let Some(topic) = state.topics.get_mut(name).filter(|topic| topic.replenish_to != target) {
        topic.replenish_to = target;
        delta.change_partitions(id, []);
    }
}

/// Ends the target of the named topic, or of all, because an operator chooses their factor.
pub(super) fn clear_targets(state: &mut State, name: Option<&str>, delta: &mut Delta) {
    let named = state.topics().filter(|topic| name.is_none_or(|name| topic.name.as_str() == name));
    for id in Vec::from_iter(named.map(|topic| topic.id)) {
        set_target(state, id, None, delta);
    }
}

/// Ends a topic's target if an operator's accepted reassignment has changed the number of replicas.
pub(super) fn note_assigned(
    state: &mut State,
    previous: &State,
    request: &Reassignment,
    delta: &mut Delta,
) {
    if state.metadata_version().supports(Feature::GrowingReplication)
        && let Some(replicas) = &request.replicas
        && let Ok((topic, before)) = sweep::by_name(previous, &request.topic, request.partition)
        && replicas.len() != before.target().len()
    {
        set_target(state, topic.id, None, delta);
    }
}

/// Plans reassignments that move topics toward their targets, as far as the active brokers allow.
/// Together with the reassignments that are under way, there are at most `moving_max`.
pub fn plan(state: &State, moving_max: usize) -> Vec<Reassignment> {
    let brokers = state.brokers().filter(|broker| state.takes_replicas(broker.id)).count();
    let is_short = |partition: &Partition, factor: usize| {
        partition.leader.is_some() && partition.replicas.len() < factor
    };
    let due_factor = |topic: &Topic| {
        let factor = usize::try_from(topic.target_factor()?).ok()?.min(brokers);
        let partitions = || topic.partitions().map(|(_, partition)| partition);
        let is_due = factor > 1
            && partitions().any(|partition| is_short(partition, factor))
            && !partitions().any(Partition::is_reassigning);
        is_due.then_some(factor)
    };
    let Some(factor) = state.topics().find_map(due_factor) else { return Vec::new() };
    let count_max = moving_max.saturating_sub(state.reassignments().count());
    let topics = state.topics().filter(|topic| due_factor(topic) == Some(factor)).take(count_max);
    let names: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
    if names.is_empty() {
        return Vec::new();
    }
    let replication_factor = i16::try_from(factor).unwrap_or(i16::MAX);
    let mut plan = plan_replication_factor(&Layout::of(state), Some(&names), replication_factor)
        .unwrap_or_default();
    // Only steps that add replicas are kept. `factor` is capped at the number of usable brokers, so
    // the plan could otherwise shrink a partition that has replicas on brokers that are down.
    plan.retain(|step| {
        let topic = state.topic_by_name(&step.topic);
        let partition = topic.and_then(|topic| topic.partition(step.partition));
        partition.is_some_and(|partition| is_short(partition, factor))
    });
    plan.truncate(count_max);
    plan
}
