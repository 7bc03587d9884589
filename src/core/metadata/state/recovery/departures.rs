//! Which peers have stopped by plan, and which have failed (decision 022).
//!
//! Replicas that stopped cleanly can later elect a leader among themselves, and that election would
//! lose the records that they lack. The leader that is still running must therefore not acknowledge
//! such records. If the replicas failed instead, the leader may go on acknowledging, as `acks=1`
//! allows. Each node tracks the difference itself, because the metadata shows a clean stop only if
//! a controller confirmed it, and only until the peer registers again.
//!
//! Invariant: a peer counts as failed only if this node saw the failure. That is, this node was
//! running and knew the peer to be running, and the peer was then fenced without having announced a
//! stop.

use super::super::model::{Broker, State, Topic};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, NodeId, PartitionIndex};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum PeerStatus {
    /// The peer is not known to have stopped or failed.
    Running,
    /// The peer was fenced without having announced a stop.
    Failed,
    /// The peer has announced that it stops in this broker epoch. The metadata may still show it in
    /// sync.
    Stopping(BrokerEpoch),
    /// The peer has stopped, or may have while this node was stopped, and has not been in sync
    /// since.
    Away,
}

impl PeerStatus {
    /// The peer's next status. `is_in_sync` says whether it is in an ISR together with this node.
    fn after(self, broker: &Broker, is_in_sync: bool) -> Self {
        match self {
            Self::Stopping(epoch) if epoch == broker.epoch => self,
            _ if broker.in_controlled_shutdown => Self::Away,
            _ if is_in_sync => Self::Running,
            Self::Stopping(_) | Self::Away => Self::Away,
            Self::Running | Self::Failed if broker.fenced => Self::Failed,
            Self::Running | Self::Failed => Self::Running,
        }
    }
}

/// One entry for each node that has shared a partition with this one, or has announced its stop.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Departures(BTreeMap<NodeId, PeerStatus>);

impl Departures {
    /// Records a peer's announcement of its controlled shutdown.
    pub fn note_stop(&mut self, node: NodeId, epoch: BrokerEpoch) {
        if !Mutant::AnnouncedStopIgnored.is_active() {
            self.0.insert(node, PeerStatus::Stopping(epoch));
        }
    }

    /// The peers that have not failed. This node saves the list when it stops cleanly, and passes
    /// it to [`Self::resume`] at its next start.
    pub fn not_failed(&self) -> Vec<NodeId> {
        self.0.iter().filter(|(_, peer)| **peer != PeerStatus::Failed).map(|(id, _)| *id).collect()
    }

    /// Restores the peers after this node's clean stop, during which any of them may have stopped
    /// too.
    pub fn resume(&mut self, not_failed: Vec<NodeId>) {
        self.0.extend(not_failed.into_iter().map(|id| (id, PeerStatus::Away)));
    }

    /// Takes note of a partition's other replicas. Returns whether `local_node`, if it leads, must
    /// restrict its acknowledgements to committed records.
    pub fn observe_partition(
        &mut self,
        state: &State,
        local_node: NodeId,
        topic: &Topic,
        index: PartitionIndex,
    ) -> bool {
        let Some(partition) = topic.partition(index) else { return false };
        let peers = &mut self.0;
        let isr = &partition.isr;
        let others = partition.replicas.iter().filter(|id| **id != local_node);
        for broker in others.filter_map(|id| state.broker(*id)) {
            let peer = peers.entry(broker.id).or_insert(PeerStatus::Running);
            *peer = peer.after(broker, isr.contains(&local_node) && isr.contains(&broker.id));
        }
        let is_stopping = |id: &NodeId| matches!(peers.get(id), Some(PeerStatus::Stopping(_)));
        let has_left = |id| is_stopping(&id) || peers.get(&id) == Some(&PeerStatus::Away);
        isr.iter().any(is_stopping) || state.is_left_in_minority_by(topic.id, index, has_left)
    }
}
