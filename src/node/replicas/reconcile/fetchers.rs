//! The reconciler's interface to replica fetching, which a simulation replaces. The reconciler
//! makes this node's replicas match the cluster's metadata.

use purlin_base::types::{BrokerEpoch, LeaderEpoch, NodeId, PartitionIndex, TopicId};
use purlin_replication::partition::Partition;
use purlin_replication::partition::fetcher::{ListedReplicas, Manager};
use std::sync::Arc;

/// Copies partitions from their leaders. The methods are those of [`Manager`].
pub(crate) trait Fetchers: Send + Sync {
    /// Whether the node may start threads. A deterministic simulation may not.
    const THREADED: bool;

    fn assign(&self, partition: &Arc<Partition>, leader: NodeId, address: &str, epoch: LeaderEpoch);
    fn remove(&self, topic_id: TopicId, partition: PartitionIndex);
    fn set_broker_epoch(&self, epoch: BrokerEpoch);
    fn set_address(&self, leader: NodeId, address: &str);
    /// Sets the rate at which lagging replicas catch up. The `listed` replicas, which their topics
    /// list as throttled, get a rate of their own.
    fn set_throttles(&self, bytes_per_second: u64, listed: Option<ListedReplicas>);
    /// Limits the new replicas of throttled reassignments, with one entry for each rate.
    fn set_throttled_moves(&self, moves: Vec<ListedReplicas>);
}

impl Fetchers for Manager {
    const THREADED: bool = true;

    fn assign(
        &self,
        partition: &Arc<Partition>,
        leader: NodeId,
        address: &str,
        epoch: LeaderEpoch,
    ) {
        Self::assign(self, partition, leader, address, epoch);
    }

    fn remove(&self, topic_id: TopicId, partition: PartitionIndex) {
        Self::remove(self, topic_id, partition);
    }

    fn set_broker_epoch(&self, epoch: BrokerEpoch) {
        Self::set_broker_epoch(self, epoch);
    }

    fn set_address(&self, leader: NodeId, address: &str) {
        Self::set_address(self, leader, address);
    }

    fn set_throttles(&self, bytes_per_second: u64, listed: Option<ListedReplicas>) {
        // The replicas that topics list as throttled are set first, so that they never copy at the
        // general rate.
        self.set_listed_replicas(listed);
        self.set_throttled_rate(bytes_per_second);
    }

    fn set_throttled_moves(&self, moves: Vec<ListedReplicas>) {
        Self::set_throttled_moves(self, moves);
    }
}
