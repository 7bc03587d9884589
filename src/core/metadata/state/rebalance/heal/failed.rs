//! Decides when self-healing rebuilds an offline replica on another node. A replica is *offline* if
//! its storage has failed on a running node. It is rebuilt once it has been offline for the *node
//! timeout*, which is the time after which a node that is down is replaced.
//!
//! The timers are in memory, so a new controller restarts them.

use super::timers::timeout_ms;
use crate::state::State;
use purlin_base::types::{NodeId, PartitionIndex, TopicId};
use std::collections::{BTreeMap, BTreeSet};

pub(super) type Replica = (TopicId, PartitionIndex, NodeId);

/// The timers of the replicas that are offline on running nodes.
#[derive(Debug, Default)]
pub(super) struct FailedReplicas {
    /// When this controller first saw each replica offline.
    since_ms: BTreeMap<Replica, u64>,
    /// The replicas that have been offline for the node timeout.
    overdue: BTreeSet<Replica>,
}

impl FailedReplicas {
    /// Updates the timers of offline replicas. It visits every partition. `setting` is the node
    /// timeout in the controller's own settings, in milliseconds.
    pub(super) fn update(&mut self, now_ms: u64, state: &State, setting: Option<i64>) {
        let before = std::mem::take(self).since_ms;
        for topic in state.topics() {
            for (index, partition) in topic.partitions() {
                let is_running = |id: &&NodeId| {
                    state.is_active(**id) && !state.broker_flags(**id).is_in_maintenance()
                };
                for id in partition.offline.iter().filter(is_running) {
                    let replica = (topic.id, index, *id);
                    let since_ms = before.get(&replica).copied().unwrap_or(now_ms);
                    self.since_ms.insert(replica, since_ms);
                    if timeout_ms(state, Some(*id), setting)
                        .is_some_and(|ms| now_ms - since_ms >= ms)
                    {
                        self.overdue.insert(replica);
                    }
                }
            }
        }
    }

    /// The replicas that have been offline for the node timeout.
    pub(super) fn overdue(&self) -> &BTreeSet<Replica> {
        &self.overdue
    }
}
