//! Forced recovery: the state with which the survivors start again after the quorum is lost.
//!
//! The lost majority may have committed more than the survivors know. So leader epochs, partition
//! epochs and producer ids skip ahead, to avoid reusing any that it issued.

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
pub enum Fate {
    /// A member of the ISR or the ELR survives.
    Kept,
    /// Only replicas survive that had fallen behind.
    Stale,
    /// No replica survives.
    Lost,
}

/// The fate of a partition of which only the replicas on `holders` remain.
pub fn fate(partition: &Partition, holders: impl Fn(NodeId) -> bool) -> Fate {
    let any = |ids: &[NodeId]| ids.iter().copied().any(&holders);
    if any(&partition.isr) || any(&partition.elr) {
        Fate::Kept
    } else if any(&partition.replicas) {
        Fate::Stale
    } else {
        Fate::Lost
    }
}

/// Removes every node but the `survivors`, which include `own`, and fences those. Every partition
/// is left leaderless, so that ordinary elections choose among the surviving logs.
pub fn recover(before: &State, own: NodeId, survivors: &BTreeSet<NodeId>) -> State {
    let mut state = before.clone();
    for node in before.nodes().filter(|node| !survivors.contains(&node.id)) {
        state.nodes.update(Node { removed: true, ..Node::clone(node) });
        state.brokers.remove_mut(&node.id);
        state.served.remove_mut(&node.id);
        state.configs.remove_mut(&ConfigResource::Broker(node.id));
    }
    for broker in before.brokers().filter(|broker| survivors.contains(&broker.id)) {
        let fenced =
            Broker { fenced: true, in_controlled_shutdown: false, ..Broker::clone(broker) };
        state.brokers.insert_mut(broker.id, Arc::new(fenced));
    }
    // These are stored unchecked, because a state that has yet to migrate would refuse their key.
    let kept = defaults::kept_by_removal(before, &state);
    let mut cluster = state.configs(&ConfigResource::BrokerDefault).cloned().unwrap_or_default();
    cluster.extend(kept.into_iter().map(|(name, value)| (name.to_owned(), value)));
    let unread = &mut super::Delta::default();
    configs::store(&mut state, &ConfigResource::BrokerDefault, cluster, unread);
    for topic in before.topics() {
        let shrunk = |(_, partition)| Arc::new(shrink(partition, own, survivors));
        let mut next = Topic {
            partitions: topic.partitions().map(shrunk).collect(),
            // The topic may not have regained the replicas that an earlier recovery removed.
            replenish_to: topic.replenish_to.max(Some(topic.replication_factor())),
            ..topic.clone()
        };
        next.note_replenished(before.metadata_version());
        for (index, partition) in topic.partitions() {
            if fate(partition, |id| survivors.contains(&id)) != Fate::Kept {
                next.risky_elections.insert_mut(index, accepted_loss(partition, own));
            }
        }
        state.topics.insert_mut(topic.name.clone(), next);
    }
    state.first_epochs.skip(FORCED_EPOCH_GAP);
    state.diverged.retain(|id| survivors.contains(id));
    state.bucket = Arc::new(before.bucket.moved(None));
    state.producer_id_next.0 = state.producer_id_next.0.saturating_add(FORCED_PRODUCER_ID_GAP);
    state
}

/// As [`recover`], for a copy that becomes the cluster `cluster_id` while its original lives on.
/// The result has no address of the original's nodes or of its mirrors' sources, and owns none of
/// its objects in the bucket.
pub fn separate(
    before: &State,
    own: NodeId,
    survivors: &BTreeSet<NodeId>,
    cluster_id: ClusterId,
) -> State {
    let mut copy = before.clone();
    mirror::disconnect(&mut copy);
    for node in before.nodes() {
        copy.nodes.update(Node { rpc: String::new(), ..Node::clone(node) });
    }
    for broker in before.brokers() {
        let nowhere = Broker { rpc: String::new(), endpoints: Vec::new(), ..Broker::clone(broker) };
        copy.brokers.insert_mut(broker.id, Arc::new(nowhere));
    }
    let mut state = recover(&copy, own, survivors);
    state.bucket = Arc::new(before.bucket.moved(Some(cluster_id)));
    state
}

/// Keeps nodes from deleting unassigned copies of the partition. The operator accepted this loss,
/// so health does not report it.
fn accepted_loss(partition: &Partition, own: NodeId) -> RiskyElection {
    RiskyElection {
        risk: Risk::NoEligibleLog,
        leader: own,
        leader_epoch: partition.leader_epoch,
        absent: partition.replicas.clone(),
        at: RiskyElection::ACKNOWLEDGED,
    }
}

fn shrink(before: &Partition, own: NodeId, survivors: &BTreeSet<NodeId>) -> Partition {
    let surviving = |ids: &[NodeId]| -> Vec<NodeId> {
        ids.iter().copied().filter(|id| survivors.contains(id)).collect()
    };
    let mut replicas = surviving(&before.replicas);
    if replicas.is_empty() {
        replicas.push(own);
    }
    let elr = match replicas.len() {
        1 => replicas.clone(),
        _ => in_order_of(&replicas, &[&before.isr[..], &before.elr].concat()),
    };
    let mut adding = surviving(&before.adding);
    let mut removing = surviving(&before.removing);
    // A reassignment needs both a source and a target.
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
