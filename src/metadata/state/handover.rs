//! Which leaders must drain their logs before a planned change, and to whom.
//!
//! The controller applies a command to a copy of the state, and compares. So no command needs a rule
//! of its own, and one that moves a leader only as a side effect is covered too.

use super::proposal::{Extension, Proposal};
use super::{Command, Delta, Partition, State, TopicChange};
use crate::types::version::Feature;
use crate::types::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use serde::{Deserialize, Serialize};

/// A leadership that is about to end. It travels in a control call, so the order of fields is a format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Transfer {
    /// The present leader.
    pub leader: NodeId,
    /// The topic.
    pub topic_id: TopicId,
    /// Its partition.
    pub partition: PartitionIndex,
    /// The epoch that ends.
    pub leader_epoch: LeaderEpoch,
    /// The replica that needs the leader's whole log.
    pub successor: NodeId,
}

impl Transfer {
    fn of(
        topic_id: TopicId,
        partition: PartitionIndex,
        now: &Partition,
        successor: NodeId,
    ) -> Option<Self> {
        let leader = now.leader.filter(|leader| *leader != successor)?;
        Some(Self { leader, topic_id, partition, leader_epoch: now.leader_epoch, successor })
    }
}

/// The leaderships that pass from a running node to another between two states.
#[must_use]
pub fn transfers(before: &State, after: &State, delta: &Delta) -> Vec<Transfer> {
    let mut found = Vec::new();
    for (id, change) in &delta.topics {
        let TopicChange::Changed(changed) = change else { continue };
        let Some((old, new)) = before.topic_by_id(*id).zip(after.topic_by_id(*id)) else {
            continue;
        };
        found.extend(changed.iter().filter_map(|index| {
            Transfer::of(*id, *index, old.partition(*index)?, new.partition(*index)?.leader?)
        }));
    }
    found.retain(|transfer| after.broker(transfer.leader).is_some_and(|broker| !broker.fenced));
    found
}

/// The leaderships that `node` could inherit after a stop of the whole cluster.
#[must_use]
pub fn towards(state: &State, node: NodeId) -> Vec<Transfer> {
    let all = state.topics().flat_map(|topic| {
        let eligible = (topic.partitions())
            .filter(move |(_, now)| now.isr.contains(&node) || now.elr.contains(&node));
        eligible.filter_map(move |(index, now)| Transfer::of(topic.id, index, now, node))
    });
    all.collect()
}

impl State {
    /// Whether leaders have anybody to drain to, and understand the request.
    pub(crate) fn hands_over(&self) -> bool {
        self.broker_count() > 1 && self.metadata_version().supports(Feature::Handover)
    }
}

impl Proposal {
    /// Whether this can take a partition from a leader that still serves it.
    pub(crate) fn may_transfer(&self) -> bool {
        matches!(
            self,
            Self::Command(
                Command::ChangeFencing(_)
                    | Command::AlterConfigs(_)
                    | Command::AlterPartitions(_)
                    | Command::ElectLeaders(_)
                    | Command::AlterReassignments(_)
            ) | Self::Extension(
                Extension::SetConfigs(_) | Extension::Rebalance(_) | Extension::MoveLeaders(_)
            )
        )
    }

    /// The transfers that applying this at `index` would make.
    pub(crate) fn transfers(self, state: &State, index: u64) -> Vec<Transfer> {
        let (mut after, mut delta) = (state.clone(), Delta::default());
        self.apply(&mut after, index, &mut delta);
        transfers(state, &after, &delta)
    }
}
