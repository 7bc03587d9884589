//! What stopping a set of nodes would cost. The CLI, the admin port, the Helm chart and the health
//! findings about racks all use this module.
//!
//! Each impact is evaluated twice: in the cluster as it is, and in the cluster as it will be once
//! every other node is back and every reassignment has ended. Waiting helps if only the first has
//! the impact.
//!
//! Only what the stop changes counts, so stopping a node that is already down costs nothing. Other
//! nodes that are stopping or in maintenance count as gone, because they may stop at any time.

mod response;

pub use response::{StopCheckRequest, StopCheckResponse, StopDecision, Target};

use super::election::{BrokerStatuses, Election, insync_min, insync_min_of};
use super::model::{Partition, State};
use super::sweep::shared_config;
use purlin_base::types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many topics a cost names.
const TOPICS_MAX: usize = 20;

/// What a stop can take away, the most severe first. Several can affect one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StopImpact {
    /// No majority of the voters is left.
    Quorum,
    /// No in-sync replica is left to lead.
    Reads,
    /// The ISR is below its minimum.
    Writes,
    /// One in-sync replica is left.
    OneCopy,
}

/// Why a node cannot stand in for those that stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Absence {
    /// It is fenced, or has not registered.
    Down,
    /// It does not respond, but is not fenced yet.
    Silent,
    /// It is handing its partitions over.
    Stopping,
    /// It runs, but is marked as in maintenance, and so may be stopped at any time.
    Maintenance,
    /// It runs, but is fenced or not in the ISR.
    CatchingUp,
    /// A reassignment is still copying a replica to it.
    Receiving,
}

/// One impact of a stop, for all the partitions that it affects in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cost {
    /// What is lost.
    pub harm: StopImpact,
    /// Whether the cost vanishes once the nodes of `waits_for` are back and in sync.
    pub waiting_helps: bool,
    /// How many partitions are affected. It is zero for the quorum.
    pub partitions: usize,
    /// How many topics those belong to.
    pub topic_count: usize,
    /// The names of those topics, up to `TOPICS_MAX`.
    pub topics: Vec<String>,
    /// The nodes to wait for. The map is empty unless waiting helps.
    pub waits_for: BTreeMap<NodeId, Absence>,
}

/// The costs of one stop.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StopCost {
    /// The costs, sorted by impact. An impact has at most two entries: one that waiting avoids, and
    /// one that stays.
    pub costs: Vec<Cost>,
}

impl StopCost {
    /// Whether the stop would have this impact now.
    #[must_use]
    pub fn has(&self, harm: StopImpact) -> bool {
        self.costs.iter().any(|cost| cost.harm == harm)
    }

    /// The part of this impact that the stop also has on a cluster with every node up and in sync.
    #[must_use]
    pub fn unavoidable(&self, harm: StopImpact) -> Option<&Cost> {
        self.costs.iter().find(|cost| cost.harm == harm && !cost.waiting_helps)
    }

    /// Whether the stop would cost less later.
    #[must_use]
    pub fn waiting_helps(&self) -> bool {
        self.costs.iter().any(|cost| cost.waiting_helps)
    }
}

/// The cost of stopping `nodes`, by the metadata alone. It takes one pass over the partitions.
#[must_use]
pub fn of(state: &State, voters: &[NodeId], nodes: &[NodeId]) -> StopCost {
    StopCostBuilder::new(nodes, NodeAvailability::of(state)).cost_for_all_topics(state, voters)
}

/// The registered nodes, each with the reason why it cannot be counted on, if there is one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeAvailability(BTreeMap<NodeId, Option<Absence>>);

impl NodeAvailability {
    /// The nodes' availability according to the metadata alone.
    #[must_use]
    pub fn of(state: &State) -> Self {
        let mut availability = Self::default();
        for broker in state.brokers() {
            let absence = match () {
                () if broker.fenced => Some(Absence::Down),
                () if broker.in_controlled_shutdown => Some(Absence::Stopping),
                () if state.broker_flags(broker.id).is_in_maintenance() => {
                    Some(Absence::Maintenance)
                }
                () => None,
            };
            availability.add(broker.id, absence);
        }
        availability
    }

    /// Records a node and why it is absent. A node that already has a reason keeps it.
    pub fn add(&mut self, node: NodeId, absence: Option<Absence>) {
        let known = self.0.entry(node).or_default();
        *known = known.or(absence);
    }

    /// Why `node` cannot be counted on, or `None` if it can. An unknown node counts as down.
    fn absence(&self, node: NodeId) -> Option<Absence> {
        self.0.get(&node).copied().unwrap_or(Some(Absence::Down))
    }
}

/// Adds up the cost of one stop, topic by topic.
#[derive(Debug)]
pub struct StopCostBuilder<'a> {
    /// The nodes that would stop.
    nodes: &'a [NodeId],
    availability: NodeAvailability,
    /// The costs, keyed by impact and by whether waiting helps. Beside each cost is the number of
    /// the last topic that it counted, so that it counts no topic twice.
    costs_by_impact: BTreeMap<(StopImpact, bool), (Cost, usize)>,
    /// How many topics were added so far, which is also the number of the current one.
    topics_seen: usize,
}

impl<'a> StopCostBuilder<'a> {
    /// Starts adding up the cost of stopping `nodes`.
    #[must_use]
    pub fn new(nodes: &'a [NodeId], availability: NodeAvailability) -> Self {
        Self { nodes, availability, costs_by_impact: BTreeMap::new(), topics_seen: 0 }
    }

    /// Adds all topics of `state`, and returns the cost of the stop.
    #[must_use]
    pub fn cost_for_all_topics(mut self, state: &State, voters: &[NodeId]) -> StopCost {
        for topic in state.topics() {
            let configured_insync_min = shared_config(state, &topic.name).insync_replicas_min;
            let partitions = topic.partitions().map(|(_, partition)| partition);
            self.add_topic(topic.name.as_str(), configured_insync_min, partitions);
        }
        self.cost(voters)
    }

    /// Counts one topic. `configured_insync_min` is its `min.insync.replicas`, if that is set
    /// anywhere.
    pub fn add_topic<'p>(
        &mut self,
        name: &str,
        configured_insync_min: Option<i32>,
        partitions: impl Iterator<Item = &'p Partition>,
    ) {
        self.topics_seen += 1;
        for partition in partitions {
            if partition.isr.iter().any(|id| self.nodes.contains(id)) {
                self.add_partition(name, configured_insync_min, partition);
            }
        }
    }

    /// Returns the cost of the stop for the topics that were added and for the quorum of `voters`.
    #[must_use]
    pub fn cost(mut self, voters: &[NodeId]) -> StopCost {
        let staying: Vec<NodeId> =
            voters.iter().copied().filter(|id| !self.nodes.contains(id)).collect();
        let absent = |id: &NodeId| Some((*id, self.availability.absence(*id)?));
        let absent: Vec<(NodeId, Absence)> = staying.iter().filter_map(absent).collect();
        let is_running = |id: &NodeId| self.availability.absence(*id) != Some(Absence::Down);
        let stops_a_voter = voters.iter().any(|id| self.nodes.contains(id) && is_running(id));
        if stops_a_voter && 2 * (staying.len() - absent.len()) <= voters.len() {
            self.note_impact(StopImpact::Quorum, 2 * staying.len() > voters.len(), &absent);
        }
        StopCost { costs: self.costs_by_impact.into_values().map(|(cost, _)| cost).collect() }
    }

    fn add_partition(
        &mut self,
        topic: &str,
        configured_insync_min: Option<i32>,
        partition: &Partition,
    ) {
        let stays =
            |id: &NodeId| !self.nodes.contains(id) && self.availability.absence(*id).is_none();
        let (copies, needed) = if partition.is_reassigning() {
            // The stop is simulated on a clone, because a smaller ISR can complete the
            // reassignment, which then drops the replicas that it removes.
            let mut after = partition.clone();
            after.isr.retain(stays);
            let statuses = &BrokerStatuses::default();
            let election = Election {
                statuses,
                insync_min: configured_insync_min,
                unclean: false,
                partition_id: None,
            };
            election.complete_reassignment(&mut after);
            (after.isr.len(), insync_min(configured_insync_min, &after))
        } else {
            (
                partition.isr.iter().filter(|id| stays(id)).count(),
                insync_min(configured_insync_min, partition),
            )
        };
        if copies >= needed.max(2) {
            return;
        }
        let mut target = partition.target();
        let needed_later = insync_min_of(configured_insync_min, target.len());
        target.retain(|id| !self.nodes.contains(id));
        let absent = |id: &NodeId| {
            let is_added = partition.adding.contains(id);
            let lag = if is_added { Absence::Receiving } else { Absence::CatchingUp };
            let lag = (!partition.isr.contains(id)).then_some(lag);
            Some((*id, self.availability.absence(*id).or(lag)?))
        };
        let absent: Vec<(NodeId, Absence)> = target.iter().filter_map(absent).collect();
        let topic_number = self.topics_seen;
        for (harm, occurs, waiting_helps) in [
            (StopImpact::Reads, copies == 0, !target.is_empty()),
            (StopImpact::Writes, copies < needed, target.len() >= needed_later),
            (StopImpact::OneCopy, copies == 1, target.len() > 1),
        ] {
            if !occurs {
                continue;
            }
            let (cost, last_counted_topic) = self.note_impact(harm, waiting_helps, &absent);
            cost.partitions += 1;
            if std::mem::replace(last_counted_topic, topic_number) != topic_number {
                cost.topic_count += 1;
                cost.topics.extend((cost.topics.len() < TOPICS_MAX).then(|| topic.to_owned()));
            }
        }
    }

    /// Returns the impact's entry in `costs_by_impact`, and creates it if necessary. If waiting
    /// helps, the `absent` nodes are added to those that it waits for.
    fn note_impact(
        &mut self,
        harm: StopImpact,
        waiting_helps: bool,
        absent: &[(NodeId, Absence)],
    ) -> &mut (Cost, usize) {
        let entry = self.costs_by_impact.entry((harm, waiting_helps)).or_insert_with(|| {
            let cost = Cost {
                harm,
                waiting_helps,
                partitions: 0,
                topic_count: 0,
                topics: Vec::new(),
                waits_for: BTreeMap::new(),
            };
            (cost, 0)
        });
        if waiting_helps {
            entry.0.waits_for.extend(absent.iter().copied());
        }
        entry
    }
}
