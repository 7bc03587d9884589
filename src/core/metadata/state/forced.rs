//! Forced recovery: the state with which the survivors start again after the quorum is lost.
//!
//! The lost majority may have committed more than the survivors know. So leader epochs, partition
//! epochs and producer ids skip ahead, to avoid reusing any that it issued. The ELR of a partition
//! is its set of eligible leader replicas (KIP-966).

use super::configs::{ConfigResource, defaults};
use super::election::in_order_of;
use super::model::{Broker, Partition, State, Topic};
use super::node_registry::Node;
use super::recovery::{Risk, RiskyElection};
use super::{configs, mirror};
use purlin_base::types::{ClusterId, LeaderEpoch, NodeId, PartitionEpoch};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A forced recovery skips this many leader and partition epochs, which the lost majority may have
/// issued. It leaves space for 20,000 recoveries.
pub(crate) const FORCED_EPOCH_GAP: i32 = 100_000;
/// A forced recovery skips this many producer ids, for the same reason.
const FORCED_PRODUCER_ID_GAP: i64 = 1 << 32;

/// What remains of a partition's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SurvivingData {
    /// A member of the ISR or the ELR survives.
    Complete,
    /// Only replicas that had fallen behind survive.
    Stale,
    /// No replica survives.
    Lost,
}

/// What remains of a partition if only the nodes for which `survives` returns true survive.
pub fn surviving_data(partition: &Partition, survives: impl Fn(NodeId) -> bool) -> SurvivingData {
    let any = |ids: &[NodeId]| ids.iter().copied().any(&survives);
    if any(&partition.isr) || any(&partition.elr) {
        SurvivingData::Complete
    } else if any(&partition.replicas) {
        SurvivingData::Stale
    } else {
        SurvivingData::Lost
    }
}

/// Removes every node but the `survivors`, which include `local_node`, and fences the survivors.
/// Every partition is left leaderless, so that ordinary elections choose among the surviving logs.
pub fn recover(before: &State, local_node: NodeId, survivors: &BTreeSet<NodeId>) -> State {
    let mut state = before.clone();
    for node in before.nodes().filter(|node| !survivors.contains(&node.id)) {
        state.nodes.update(Node { removed: true, ..Node::clone(node) });
        state.brokers.remove_mut(&node.id);
        // `served` has the epoch of each broker's latest unfenced registration.
        state.served.remove_mut(&node.id);
        state.configs.remove_mut(&ConfigResource::Broker(node.id));
    }
    for broker in before.brokers().filter(|broker| survivors.contains(&broker.id)) {
        let fenced =
            Broker { fenced: true, in_controlled_shutdown: false, ..Broker::clone(broker) };
        state.brokers.insert_mut(broker.id, Arc::new(fenced));
    }
    // Topic defaults can depend on the removed nodes' settings, so those that would change are
    // stored as cluster configs. This skips validation, because a state at an old metadata version
    // would refuse their key.
    let retained_defaults = defaults::configs_to_set_after_removal(before, &state);
    let mut cluster = state.configs(&ConfigResource::BrokerDefault).cloned().unwrap_or_default();
    cluster.extend(retained_defaults.into_iter().map(|(name, value)| (name.to_owned(), value)));
    let unused_delta = &mut super::Delta::default();
    configs::store(&mut state, &ConfigResource::BrokerDefault, cluster, unused_delta);
    for topic in before.topics() {
        let shrunk =
            |(_, partition)| Arc::new(surviving_partition(partition, local_node, survivors));
        let mut next = Topic {
            partitions: topic.partitions().map(shrunk).collect(),
            // The topic grows back to its replication factor as nodes join. A higher target from an
            // earlier recovery stays, because the topic may not have reached it yet.
            replenish_to: topic.replenish_to.max(Some(topic.replication_factor())),
            ..topic.clone()
        };
        next.forget_reached_target(before.metadata_version());
        for (index, partition) in topic.partitions() {
            if surviving_data(partition, |id| survivors.contains(&id)) != SurvivingData::Complete {
                next.risky_elections.insert_mut(index, accepted_loss_record(partition, local_node));
            }
        }
        state.topics.insert_mut(topic.name.clone(), next);
    }
    // `first_epochs` has the leader epochs at which new topics start.
    state.first_epochs.skip(FORCED_EPOCH_GAP);
    // `diverged` lists the nodes that returned with committed entries which the cluster has lost.
    state.diverged.retain(|id| survivors.contains(id));
    state.bucket = Arc::new(before.bucket.with_prefix(None));
    state.producer_id_next.0 = state.producer_id_next.0.saturating_add(FORCED_PRODUCER_ID_GAP);
    state
}

/// As [`recover`], but turns a copy of a cluster's data into the new cluster `cluster_id`. The
/// original cluster may keep running. The result has no address of the original's nodes or of the
/// clusters that it mirrors, and owns none of the original's objects in the object store.
pub fn separate(
    before: &State,
    local_node: NodeId,
    survivors: &BTreeSet<NodeId>,
    cluster_id: ClusterId,
) -> State {
    let mut copy = before.clone();
    mirror::disconnect(&mut copy);
    copy.history = Default::default();
    for node in before.nodes() {
        copy.nodes.update(Node { rpc: String::new(), ..Node::clone(node) });
    }
    for broker in before.brokers() {
        let without_addresses =
            Broker { rpc: String::new(), endpoints: Vec::new(), ..Broker::clone(broker) };
        copy.brokers.insert_mut(broker.id, Arc::new(without_addresses));
    }
    let mut state = recover(&copy, local_node, survivors);
    state.bucket = Arc::new(before.bucket.with_prefix(Some(cluster_id)));
    state
}

/// Builds the record that a partition may have lost data, because no member of its ISR or ELR
/// survives. It keeps nodes from deleting unassigned copies of the partition. It is marked as
/// acknowledged, so that health checks do not report a loss that the operator has accepted.
fn accepted_loss_record(partition: &Partition, local_node: NodeId) -> RiskyElection {
    RiskyElection {
        risk: Risk::NoEligibleLog,
        leader: local_node,
        leader_epoch: partition.leader_epoch,
        absent: partition.replicas.clone(),
        at: RiskyElection::ACKNOWLEDGED,
    }
}

/// The partition with only its surviving replicas, no leader, and raised epochs.
fn surviving_partition(
    before: &Partition,
    local_node: NodeId,
    survivors: &BTreeSet<NodeId>,
) -> Partition {
    let surviving = |ids: &[NodeId]| -> Vec<NodeId> {
        ids.iter().copied().filter(|id| survivors.contains(id)).collect()
    };
    let mut replicas = surviving(&before.replicas);
    if replicas.is_empty() {
        replicas.push(local_node);
    }
    let elr = match replicas.len() {
        1 => replicas.clone(),
        _ => in_order_of(&replicas, &[&before.isr[..], &before.elr].concat()),
    };
    let mut adding = surviving(&before.adding);
    let mut removing = surviving(&before.removing);
    // A reassignment is dropped if none of its original or none of its target replicas survive.
    if adding.len() == replicas.len() || removing.len() == replicas.len() {
        (adding, removing) = (Vec::new(), Vec::new());
    }
    Partition {
        isr: Vec::new(),
        elr,
        leader: None,
        leader_epoch: LeaderEpoch(before.leader_epoch.0.saturating_add(FORCED_EPOCH_GAP)),
        partition_epoch: PartitionEpoch(before.partition_epoch.0.saturating_add(FORCED_EPOCH_GAP)),
        adding,
        removing,
        offline: Vec::new(),
        leader_last_known: before.leader_last_known.filter(|id| replicas.contains(id)),
        recovery: before.recovery,
        replicas,
    }
}
