//! Brokers that send heartbeats but cannot do their work: stalled metadata, or a bad disk.
//!
//! An unfenced broker reports a hung or full disk by sending `ready = false`. The controller then
//! *demotes* it: the broker enters the state of controlled shutdown, but its process keeps running.
//! A demoted broker leaves every ISR that has another active member, and keeps the partitions that
//! no other broker can serve.

use super::super::state::State;
use super::SessionHeartbeat;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::collections::BTreeMap;

/// A broker is fenced if it is behind the controller, and applies no metadata entry for this many
/// milliseconds.
const APPLY_STALL_MS: u64 = 5_000;

/// The latest heartbeat of each registered broker, for one controller term.
#[derive(Debug, Default)]
pub(crate) struct Fitness(BTreeMap<NodeId, LastHeartbeat>);

#[derive(Debug)]
struct LastHeartbeat {
    /// The broker's epoch, and the index of the metadata that it has applied.
    position: (BrokerEpoch, u64),
    /// Since when the broker has been at this position while the controller was ahead.
    behind_since_ms: Option<u64>,
    /// False if the broker has reported a hung or full disk.
    ready: bool,
    /// For how long the broker had been stuck at this position when it sent this heartbeat.
    stalled_ms: u64,
}

impl Fitness {
    /// Records a heartbeat of a current registration. `applied_index` is the controller's.
    pub(crate) fn observe(&mut self, now_ms: u64, beat: &SessionHeartbeat, applied_index: u64) {
        let position = (beat.broker_epoch, beat.applied_index);
        let unmoved = self.0.get(&beat.node_id).filter(|last| last.position == position);
        let since_ms = unmoved.and_then(|last| last.behind_since_ms).unwrap_or(now_ms);
        let behind_since_ms = (beat.applied_index < applied_index).then_some(since_ms);
        // `BadDiskKeepsLeading` is a bug that tests inject. It turns stall detection off too,
        // because a hung disk also stalls the metadata, and fencing the broker would hide the bug.
        let is_ignored =
            Mutant::StalledApplyIgnored.is_active() || Mutant::BadDiskKeepsLeading.is_active();
        let stalled_ms = if is_ignored { 0 } else { now_ms - since_ms };
        self.0.insert(
            beat.node_id,
            LastHeartbeat { position, behind_since_ms, ready: beat.ready, stalled_ms },
        );
    }

    /// Whether the broker has stopped applying committed metadata.
    pub(crate) fn is_stalled(&self, node: NodeId) -> bool {
        self.stalled_ms(node) >= APPLY_STALL_MS
    }

    /// For how long the broker had applied nothing, when it sent its last heartbeat.
    pub(super) fn stalled_ms(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |last| last.stalled_ms)
    }

    /// Whether an unfenced broker should be demoted now.
    pub(crate) fn demotes(&self, state: &State, node: NodeId) -> bool {
        let has_bad_disk = |id: NodeId| self.0.get(&id).is_some_and(|last| !last.ready);
        if !has_bad_disk(node) || Mutant::BadDiskKeepsLeading.is_active() {
            return false;
        }
        let unfenced = || state.brokers().filter(|broker| !broker.fenced);
        let bad_disk_count = unfenced().filter(|broker| has_bad_disk(broker.id)).count();
        // The broker is not demoted if most brokers have bad disks, or if a leaderless partition
        // could elect it. A demoted broker cannot be elected, whereas a leader with a full disk
        // still serves reads.
        let mut partitions = state.topics().flat_map(|topic| topic.partitions());
        2 * bad_disk_count <= unfenced().count()
            && !partitions.any(|(_, partition)| {
                partition.leader.is_none()
                    && partition.elr.contains(&node)
                    && !partition.offline.contains(&node)
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::tests::versions::upgraded;
    use purlin_base::types::IncarnationId;

    fn beat(id: i32, applied_index: u64, ready: bool) -> SessionHeartbeat {
        let broker_epoch = BrokerEpoch(1);
        let incarnation = IncarnationId([1; 16]);
        SessionHeartbeat {
            node_id: NodeId(id),
            broker_epoch,
            incarnation,
            applied_index,
            ready,
            wants_shutdown: false,
        }
    }

    #[test]
    fn only_a_broker_that_is_behind_and_does_not_move_is_stalled() {
        let mut fitness = Fitness::default();
        let steps = [
            (5, 5, false),
            (5, 5, false),
            (5, 9, false),
            (6, 9, false),
            (6, 9, true),
            (7, 9, false),
        ];
        for (step, (applied, committed, stalled)) in (0..).zip(steps) {
            fitness.observe(step * APPLY_STALL_MS, &beat(1, applied, true), committed);
            assert_eq!(fitness.is_stalled(NodeId(1)), stalled, "step {step}");
        }
    }

    #[test]
    fn a_bad_disk_demotes_unless_no_peer_is_better_off() {
        let mut script = upgraded();
        let mut fitness = Fitness::default();
        script.by_hand("t", &[&[1, 2, 3]], &[]);
        script.by_hand("sole", &[&[1]], &[]);
        fitness.observe(0, &beat(1, 0, false), 0);
        assert!(fitness.demotes(&script.state, NodeId(1)));
        script.change(1, false, true).unwrap();
        assert_eq!(script.partition("t", 0).isr, [NodeId(2), NodeId(3)]);
        assert_eq!(script.partition("sole", 0).leader, Some(NodeId(1)));

        fitness.observe(0, &beat(2, 0, false), 0);
        assert!(!fitness.demotes(&script.state, NodeId(1)), "most disks are bad");
        fitness.observe(0, &beat(2, 0, true), 0);
        script.change(1, true, true).unwrap();
        script.change(1, false, true).unwrap();
        assert!(!fitness.demotes(&script.state, NodeId(1)), "it must be elected first");
    }
}
