//! Brokers that send heartbeats but cannot do their work: stalled metadata, or a bad disk.
//!
//! An unfenced broker reports a hung or full disk by sending `ready = false`. It is then demoted:
//! put in controlled shutdown without stopping. It leaves every ISR that has another active member,
//! and keeps the partitions that no other broker can serve.

use super::super::state::State;
use super::Beat;
use crate::limits::health::APPLY_STALL_MS;
use crate::types::mutant::Planted;
use crate::types::version::Feature;
use crate::types::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;

/// The latest heartbeat of each registered broker, for one controller term.
#[derive(Debug, Default)]
pub(crate) struct Fitness(BTreeMap<NodeId, Seen>);

#[derive(Debug)]
struct Seen {
    /// The registration, and its applied index.
    position: (BrokerEpoch, u64),
    /// Since when it has been at this position while the controller was ahead.
    behind_since_ms: Option<u64>,
    ready: bool,
    stalled: bool,
}

impl Fitness {
    /// Records a heartbeat of a current registration. `applied_index` is the controller's.
    pub(crate) fn observe(&mut self, now_ms: u64, beat: &Beat, applied_index: u64) {
        let position = (beat.broker_epoch, beat.applied_index);
        let unmoved = self.0.get(&beat.node_id).filter(|seen| seen.position == position);
        let since_ms = unmoved.and_then(|seen| seen.behind_since_ms).unwrap_or(now_ms);
        let behind_since_ms = (beat.applied_index < applied_index).then_some(since_ms);
        let stalled =
            now_ms - since_ms >= APPLY_STALL_MS && !Planted::StalledApplyIgnored.is_active();
        self.0.insert(beat.node_id, Seen { position, behind_since_ms, ready: beat.ready, stalled });
    }

    /// Whether the broker has stopped applying committed metadata.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|seen| seen.stalled)
    }

    /// Whether an unfenced broker should be demoted now.
    pub(crate) fn demotes(&self, state: &State, node: NodeId) -> bool {
        let has_bad_disk = |id: NodeId| self.0.get(&id).is_some_and(|seen| !seen.ready);
        if !has_bad_disk(node)
            || !state.metadata_version().supports(Feature::DiskDemotion)
            || Planted::BadDiskKeepsLeading.is_active()
        {
            return false;
        }
        let unfenced = || state.brokers().filter(|broker| !broker.fenced);
        let bad = unfenced().filter(|broker| has_bad_disk(broker.id)).count();
        // A demoted broker cannot be elected, and a full disk still serves reads.
        let mut partitions = state.topics().flat_map(|topic| topic.partitions());
        2 * bad <= unfenced().count()
            && !partitions.any(|(_, partition)| {
                partition.leader.is_none()
                    && partition.elr.contains(&node)
                    && !partition.offline.contains(&node)
            })
    }
}
