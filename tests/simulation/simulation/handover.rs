//! Carries the calls by which leaders drain before a planned change, as `controller::handover` does.

use super::Sim;
use super::state::rare::Rare;
use purlin::metadata::state::{self, Command, Delta, State};
use purlin::types::NodeId;
use purlin_base::types::version::Feature;
use purlin_metadata::metadata::state::handover::{self, Transfer};
use std::collections::BTreeSet;

/// How long a caller waits for leaders that do not respond.
pub const HANDOVER_MS_MAX: i64 = 6_000;

/// The progress of one caller.
#[derive(Debug, Clone, Default)]
pub struct Drain {
    since_ms: Option<i64>,
    done: BTreeSet<Transfer>,
}

pub fn hands_over(state: &State) -> bool {
    state.metadata_version().supports(Feature::Handover)
}

impl Sim {
    /// The transfers that must be drained before `command` commits. A failover waits for nobody.
    pub fn transfers_of(&self, command: &Command) -> Vec<Transfer> {
        let is_planned = match command {
            Command::ChangeFencing(fencing) => {
                fencing.changes.iter().all(|it| it.in_controlled_shutdown && !it.fenced)
            }
            other => !matches!(other, Command::ReplicasFailed(_)),
        };
        let before = self.group.newest();
        if !is_planned || !hands_over(before) {
            return Vec::new();
        }
        let (mut after, mut delta) = (before.clone(), Delta::default());
        state::apply(&mut after, self.group.log.len() as u64, command.clone(), &mut delta);
        handover::transfers(before, &after, &delta)
    }

    /// The transfers that a stopping node asks for, from leaders that it leaves in a minority.
    pub fn last_transfers_to(&self, id: NodeId, has_left: bool) -> Vec<Transfer> {
        let (state, voters) = (&self.group.log[self.node(id).applied].state, self.group.voters());
        let staying = voters.iter().filter(|voter| **voter != id && state.is_active(**voter));
        let keeps_quorum = has_left && 2 * staying.count() > voters.len();
        let mut transfers = handover::towards(state, id);
        transfers
            .retain(|it| !keeps_quorum || state.is_left_in_minority(it.topic_id, it.partition));
        transfers
    }

    /// One round of calls. Returns whether none was needed, so that time passes between a leader's
    /// response and the caller's next step.
    pub fn drain(&mut self, caller: NodeId, drain: &mut Drain, mut due: Vec<Transfer>) -> bool {
        due.retain(|transfer| !drain.done.contains(transfer));
        let waited_ms = self.now_ms - *drain.since_ms.get_or_insert(self.now_ms);
        if due.is_empty() || waited_ms >= HANDOVER_MS_MAX {
            return true;
        }
        drain.done.extend(due.into_iter().filter(|transfer| self.hand_over(caller, transfer)));
        false
    }

    fn hand_over(&mut self, caller: NodeId, transfer: &Transfer) -> bool {
        let Transfer { leader, topic_id, partition, leader_epoch, successor } = *transfer;
        let (now_ms, applied) = (self.now_ms, self.node(caller).applied);
        let is_reached = self.passes(caller, leader) && self.passes(leader, caller);
        let node = self.node_mut(leader);
        if !is_reached || node.paused_until_ms > now_ms {
            return false;
        }
        node.set_time(now_ms);
        let Some(partition) = node.table.by_id(topic_id, partition) else {
            let is_gone = !node.up || node.applied >= applied;
            self.count(Rare::StopInHandover);
            return is_gone;
        };
        let is_drained = partition.hand_over(leader_epoch, successor);
        self.count(if is_drained { Rare::Drained } else { Rare::SuccessorBehind });
        is_drained
    }
}
