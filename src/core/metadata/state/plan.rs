//! Plans the reassignments and elections that bring a cluster to a wanted layout.
//!
//! Plans change nothing: the controller or a tool proposes the result. Those for reassignments work
//! on a [`Layout`], which the controller takes from its state, and a tool from any broker's
//! Metadata response.

pub mod removal;

use super::command::Reassignment;
use super::delta::{Delta, TopicChange};
use super::model::{Broker, Partition, State, Topic};
use super::rebalance::planner::{Item, balance_leaders};
use super::response::{Refusal, RefusalKind};
use purlin_admin_api::rebalance::DiskWeight;
use purlin_base::types::{NodeId, PartitionIndex};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A broker as plans see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutBroker {
    /// Its id.
    pub id: NodeId,
    /// Its rack.
    pub rack: Option<String>,
    /// Whether it is registered, unfenced and not about to stop.
    pub active: bool,
    /// Whether it should get no replicas: it is drained (being emptied) or cordoned (closed to new
    /// replicas), or its storage is slow or has failed.
    pub draining: bool,
}

impl LayoutBroker {
    pub(super) fn all(state: &State) -> Vec<Self> {
        let broker = |broker: &Arc<Broker>| Self {
            id: broker.id,
            rack: broker.rack.clone(),
            active: broker.is_active(),
            draining: state.is_avoided(broker.id) || state.broker_flags(broker.id).is_cordoned(),
        };
        state.brokers().map(broker).collect()
    }
}

/// A partition as plans see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayoutPartition {
    /// The topic.
    pub topic: String,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The replicas that it is to have in the end (without those that a reassignment removes).
    pub replicas: Vec<NodeId>,
    /// The in-sync ones.
    pub isr: Vec<NodeId>,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// Whether a reassignment is under way.
    pub reassigning: bool,
}

/// Brokers and partitions of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Layout {
    /// The brokers.
    pub brokers: Vec<LayoutBroker>,
    /// The partitions, by topic and index.
    pub partitions: Vec<LayoutPartition>,
}

impl Layout {
    /// The layout of a state.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let partitions = state.topics().flat_map(|topic| {
            topic.partitions().map(|(index, partition)| LayoutPartition {
                topic: topic.name.to_string(),
                partition: index,
                replicas: partition.target(),
                isr: partition.isr.clone(),
                leader: partition.leader,
                reassigning: partition.is_reassigning(),
            })
        });
        Self { brokers: LayoutBroker::all(state), partitions: partitions.collect() }
    }

    fn broker(&self, id: NodeId) -> Option<&LayoutBroker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }
}

/// The replicas on each broker, by topic and in total, updated as the plan grows.
#[derive(Debug, Default)]
struct ClusterLoad<'a> {
    topics: BTreeMap<&'a str, BrokerCounts>,
    total: BrokerCounts,
    /// The relative sizes of the brokers' disks. If it is empty, all count alike.
    weights: &'a [DiskWeight],
}

impl<'a> ClusterLoad<'a> {
    fn of(layout: &'a Layout, weights: &'a [DiskWeight]) -> Self {
        let mut load = Self { weights, ..Self::default() };
        layout
            .partitions
            .iter()
            .for_each(|partition| load.add(&partition.topic, &partition.replicas));
        load
    }

    fn add(&mut self, topic: &'a str, replicas: &[NodeId]) {
        self.topics.entry(topic).or_default().add(replicas);
        self.total.add(replicas);
    }

    fn subtract(&mut self, topic: &'a str, replicas: &[NodeId]) {
        self.topics.entry(topic).or_default().subtract(replicas);
        self.total.subtract(replicas);
    }

    /// Applies `count` to the topic's replicas and to those of all topics. Callers rank brokers by
    /// the returned pair. The topic's count comes first, so that the total only breaks ties.
    fn count(&self, topic: &str, count: impl Fn(&BrokerCounts) -> usize) -> (usize, usize) {
        (self.topics.get(topic).map_or(0, &count), count(&self.total))
    }
}

/// For each broker, how many replicas it holds and how many partitions prefer it as their leader.
#[derive(Debug, Default)]
struct BrokerCounts {
    replicas: BTreeMap<NodeId, usize>,
    preferred: BTreeMap<NodeId, usize>,
}

impl BrokerCounts {
    fn add(&mut self, replicas: &[NodeId]) {
        for id in replicas {
            *self.replicas.entry(*id).or_default() += 1;
        }
        if let Some(id) = replicas.first() {
            *self.preferred.entry(*id).or_default() += 1;
        }
    }

    fn subtract(&mut self, replicas: &[NodeId]) {
        for id in replicas {
            self.replicas.entry(*id).and_modify(|count| *count = count.saturating_sub(1));
        }
        if let Some(id) = replicas.first() {
            self.preferred.entry(*id).and_modify(|count| *count = count.saturating_sub(1));
        }
    }

    fn replicas(&self, id: NodeId) -> usize {
        self.replicas.get(&id).copied().unwrap_or(0)
    }

    /// The number of partitions whose preferred leader is this broker.
    fn preferred(&self, id: NodeId) -> usize {
        self.preferred.get(&id).copied().unwrap_or(0)
    }
}

/// Ranks a broker as the place for one more replica of a partition that has `other_replicas`. The
/// lowest rank is the best.
fn placement_rank(
    broker: &LayoutBroker,
    topic: &str,
    other_replicas: &[NodeId],
    layout: &Layout,
    load: &ClusterLoad<'_>,
) -> impl Ord + use<> {
    let rack = |id: &NodeId| layout.broker(*id).and_then(|other| other.rack.as_deref());
    let same_rack = other_replicas.iter().filter(|id| rack(id) == broker.rack.as_deref()).count();
    let weight = load.weights.iter().find(|weight| weight.node == broker.id);
    // A node that joined after the weights were read counts as the largest.
    let largest = || load.weights.iter().map(|weight| weight.share).max().unwrap_or(1);
    let share = weight.map_or_else(largest, |weight| weight.share).max(1);
    let per_share = |replicas: usize| ((replicas as u64 + 1) << 20) / share;
    let (of_topic, of_all) = load.count(topic, |counts| counts.replicas(broker.id));
    let held = (per_share(of_topic), per_share(of_all));
    let is_crowded = weight.is_some_and(|weight| weight.crowded);
    (!broker.active, broker.draining, same_rack, is_crowded, held, broker.id)
}

/// The partitions that need a preferred [`ElectLeaders`](super::ElectLeaders). A broker gets its
/// partitions back if others lead more than `imbalance_percent_max` percent of those that prefer
/// it. Returns at most `count_max`; call again for the rest.
#[must_use]
pub fn plan_preferred_leaders(
    state: &State,
    imbalance_percent_max: u32,
    count_max: usize,
) -> Vec<(String, PartitionIndex)> {
    // For each broker, this counts the partitions that prefer it, and those of them that others
    // lead.
    let mut counts: BTreeMap<NodeId, (u64, u64)> = BTreeMap::new();
    for (_, partition) in state.topics().flat_map(Topic::partitions) {
        if let Some(preferred) = partition.replicas.first() {
            let (all, led_by_others) = counts.entry(*preferred).or_default();
            *all += 1;
            *led_by_others += u64::from(partition.leader != Some(*preferred));
        }
    }
    let may_lead = |id: NodeId| state.is_active(id) && !state.is_avoided(id);
    counts.retain(|id, (all, led_by_others)| {
        *led_by_others > 0
            && *led_by_others * 100 > u64::from(imbalance_percent_max) * *all
            && may_lead(*id)
    });
    let due = |partition: &Partition| {
        let preferred = partition.replicas.first().filter(|id| counts.contains_key(id));
        let in_sync = preferred.filter(|id| partition.isr.contains(id));
        in_sync.is_some_and(|id| partition.leader != Some(*id))
    };
    let topics = state.topics().flat_map(|topic| {
        let partitions = topic.partitions().filter(|(_, partition)| due(partition));
        partitions.map(|(index, _)| (topic.name.to_string(), index))
    });
    topics.take(count_max).collect()
}

/// The partitions that have just finished gaining replicas and are not led by their preferred one.
/// Electing their preferred replicas spreads the leaders without waiting for the periodic check.
pub(crate) fn plan_elections_after_growth(
    before: &State,
    after: &State,
    delta: &Delta,
) -> Vec<(String, PartitionIndex)> {
    let mut due = Vec::new();
    for (id, change) in &delta.topics {
        let (TopicChange::Changed(indexes), Some(old), Some(new)) =
            (change, before.topic_by_id(*id), after.topic_by_id(*id))
        else {
            continue;
        };
        let grew = |index: &&PartitionIndex| {
            old.partition(**index).zip(new.partition(**index)).is_some_and(|(old, new)| {
                !new.is_reassigning()
                    && new.replicas.len() + old.adding.len() > old.replicas.len()
                    && new.leader != new.replicas.first().copied()
            })
        };
        due.extend(indexes.iter().filter(grew).map(|index| (new.name.to_string(), *index)));
    }
    due
}

/// Plans the reassignments that give each partition of `topics` `replication_factor` replicas.
/// `None` stands for all topics. Existing replicas are kept where possible, above all those in
/// sync. New replicas are spread over racks, and then by load. The preferred leaders of the changed
/// partitions spread over their replicas, so that newly added brokers also lead. Partitions that
/// have that many replicas already are left out.
///
/// # Errors
/// When there are too few brokers, a topic is not known, or a reassignment is under way.
pub fn plan_replication_factor(
    layout: &Layout,
    topics: Option<&[String]>,
    replication_factor: i16,
) -> Result<Vec<Reassignment>, Refusal> {
    plan_weighted_replication_factor(layout, &[], topics, replication_factor)
}

/// As [`plan_replication_factor`], with the load of each broker relative to its disk.
pub fn plan_weighted_replication_factor(
    layout: &Layout,
    weights: &[DiskWeight],
    topics: Option<&[String]>,
    replication_factor: i16,
) -> Result<Vec<Reassignment>, Refusal> {
    let refuse =
        |message: String| Err(Refusal::new(RefusalKind::InvalidReplicationFactor, message));
    let factor = match usize::try_from(replication_factor) {
        Ok(factor) if factor > 0 => factor,
        _ => return refuse("the replication factor must be at least 1".to_owned()),
    };
    if factor > layout.brokers.len() {
        return refuse(format!(
            "a replication factor of {factor} needs as many brokers, and there are {}",
            layout.brokers.len()
        ));
    }
    for topic in topics.into_iter().flatten() {
        if !layout.partitions.iter().any(|partition| partition.topic == *topic) {
            let message = format!("there is no topic '{topic}'");
            return Err(Refusal::new(RefusalKind::UnknownTopic, message));
        }
    }
    let named = |partition: &&LayoutPartition| {
        topics.is_none_or(|topics| topics.contains(&partition.topic))
    };
    let mut load = ClusterLoad::of(layout, weights);
    let mut topic_numbers: BTreeMap<&str, usize> = BTreeMap::new();
    let mut items = Vec::new();
    for partition in &layout.partitions {
        let fixed = !named(&partition) || partition.replicas.len() == factor;
        if !fixed && partition.reassigning {
            let message = format!(
                "{}-{} is being moved already; wait until that is done, or cancel it",
                partition.topic, partition.partition
            );
            return Err(Refusal::new(RefusalKind::ReassignmentInProgress, message));
        }
        let replicas = if fixed {
            partition.replicas.clone()
        } else {
            resize_replicas(layout, partition, factor, &mut load)
        };
        let next = topic_numbers.len();
        let topic = *topic_numbers.entry(&partition.topic).or_insert(next);
        items.push(Item { topic, replicas, leader: partition.leader, bytes: 0, fixed });
    }
    let targets = layout.partitions.iter().zip(balance_leaders(&layout.brokers, &items));
    let changed = targets.zip(&items).filter(|(_, item)| !item.fixed);
    let reassignment = |((partition, replicas), _): ((&LayoutPartition, _), _)| Reassignment {
        topic: partition.topic.clone(),
        partition: partition.partition,
        replicas: Some(replicas),
    };
    Ok(changed.map(reassignment).collect())
}

/// Adds or drops replicas until the partition has `factor` of them, and returns the new list.
/// `load` is updated to match.
fn resize_replicas<'a>(
    layout: &Layout,
    partition: &'a LayoutPartition,
    factor: usize,
    load: &mut ClusterLoad<'a>,
) -> Vec<NodeId> {
    let topic = partition.topic.as_str();
    load.subtract(topic, &partition.replicas);
    let mut replicas = partition.replicas.clone();
    while replicas.len() > factor {
        let worst = |id: &&NodeId| {
            let others: Vec<NodeId> =
                replicas.iter().copied().filter(|other| other != *id).collect();
            let broker_rank = layout
                .broker(**id)
                .map(|broker| placement_rank(broker, topic, &others, layout, load));
            let leads = partition.leader == Some(**id);
            // The replica with the greatest key is dropped. That is a follower, preferably one that
            // is out of sync, then one on an unregistered broker, and then the one with the worst
            // `placement_rank`.
            (!leads, !partition.isr.contains(id), broker_rank.is_none(), broker_rank)
        };
        let Some(worst) = replicas.iter().max_by_key(worst).copied() else { break };
        replicas.retain(|id| *id != worst);
    }
    while replicas.len() < factor {
        let others = layout.brokers.iter().filter(|broker| !replicas.contains(&broker.id));
        let best =
            others.min_by_key(|broker| placement_rank(broker, topic, &replicas, layout, load));
        let Some(best) = best else { break };
        replicas.push(best.id);
    }
    let preferred = (0..replicas.len()).min_by_key(|at| {
        let broker = replicas.get(*at).and_then(|id| layout.broker(*id));
        let may_lead = broker.is_some_and(|broker| broker.active && !broker.draining);
        (!may_lead, broker.map(|broker| load.count(topic, |counts| counts.preferred(broker.id))))
    });
    if let Some(at) = preferred {
        replicas.get_mut(..=at).into_iter().for_each(|front| front.rotate_right(1));
    }
    load.add(topic, &replicas);
    replicas
}

/// Reassignments that take every replica off a node, so that it can be removed. Each goes to the
/// broker that suits best, and takes the old replica's position in the list, so that leaders stay
/// spread.
///
/// # Errors
/// Returns one refusal for each obstacle and topic: too few other brokers, a partition without a
/// leader to copy from, or no other active broker. Nothing is planned then.
pub fn plan_removal(layout: &Layout, node: NodeId) -> Result<Vec<Reassignment>, Vec<Refusal>> {
    removal::plan(layout, &[], node, &|_| false)
        .map_err(|blockers| blockers.iter().map(|blocker| blocker.refusal(node)).collect())
}

#[cfg(test)]
mod tests;
