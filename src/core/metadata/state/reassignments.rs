//! Partitions that move to other replicas (KIP-455).
//!
//! While one moves, its replicas are those of the target, in the target's order, and behind them
//! those that are being removed. Each election checks whether the move is complete
//! ([`Election::settle`](super::election::Election::settle)).
//!
//! Invariant: no step of a reassignment leaves fewer than `min.insync.replicas` replicas with all
//! committed records, unless there were fewer before.

use super::capacity::ReplicaCounts;
use super::command::{AlterReassignments, Reassignment};
use super::delta::Delta;
use super::election::{self, BrokerStatuses, Election};
use super::model::{Partition, State};
use super::partitions::check_assignment;
use super::response::{Refusal, RefusalKind};
use super::sweep;
use crate::limits::REASSIGNMENTS_MAX;
use purlin_base::types::NodeId;

/// Starts, replaces and cancels reassignments. Each partition succeeds or fails by itself.
pub(super) fn alter(
    state: &mut State,
    command: AlterReassignments,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let statuses = BrokerStatuses::of(state);
    let mut under_way = state.reassignments().count();
    let allows_factor_change = command.allow_replication_factor_change;
    // These counts enforce the limit of replicas per node.
    let mut replica_counts = ReplicaCounts::default();
    let mut alter = |request: Reassignment| {
        let (topic, before) = sweep::by_name(state, &request.topic, request.partition)?;
        let config = sweep::shared_config(state, &topic.name);
        let election = sweep::election(&config, &statuses).of(topic.id, request.partition);
        let mut next = match &request.replicas {
            None => with_reassignment_cancelled(&before)?,
            Some(replicas) => {
                check_assignment(state, replicas, &before.replicas, None)?;
                started(&before, replicas, allows_factor_change)?
            }
        };
        check_enough_copies(&election, &next, &before)?;
        // The limit of replicas per node is not checked if the topic is growing toward its target
        // replication factor.
        if !topic.may_grow(&before, state.metadata_version()) {
            replica_counts.check_move(state, &request.topic, &before, &next)?;
        }
        // `settle` updates the ISR, the ELR and the leader, and completes the move if it can.
        let changed = election.settle(&mut next, &before, &[]);
        // The change is refused if it would replace the leader by a replica that may lack its
        // newest records. A cancellation can do that, because it drops the added replicas at once,
        // and one of them may lead by now.
        election.check_successor(&before, next.leader, RefusalKind::ReassignmentInProgress)?;
        let moves = i8::from(next.is_reassigning()) - i8::from(before.is_reassigning());
        if moves > 0 && under_way >= REASSIGNMENTS_MAX {
            return Err(Refusal::new(
                RefusalKind::PolicyViolation,
                format!("{REASSIGNMENTS_MAX} partitions are moving; let some of them arrive first"),
            ));
        }
        under_way = under_way.saturating_add_signed(moves.into());
        if changed {
            replica_counts.record_move(&before.replicas, &next.replicas);
            sweep::put(state, delta, &topic, vec![(request.partition, next)]);
        }
        Ok(())
    };
    command.partitions.into_iter().map(&mut alter).collect()
}

impl Partition {
    /// Whether an original replica is out of sync, or the ISR is smaller than the target replicas.
    #[must_use]
    pub fn is_under_replicated(&self) -> bool {
        self.lacks_original_replica() || self.isr.len() + self.removing.len() < self.replicas.len()
    }

    /// Whether a replica is out of sync, other than one that a move is adding.
    #[must_use]
    pub fn lacks_original_replica(&self) -> bool {
        self.replicas.iter().any(|id| !self.isr.contains(id) && !self.adding.contains(id))
    }
}

/// The replicas before any reassignment.
fn original_replicas(partition: &Partition) -> Vec<NodeId> {
    let stays = |id: &NodeId| !partition.adding.contains(id);
    partition.replicas.iter().copied().filter(stays).collect()
}

/// The partition with its reassignment cancelled, so that only the original replicas remain.
fn with_reassignment_cancelled(before: &Partition) -> Result<Partition, Refusal> {
    if !before.is_reassigning() {
        return Err(Refusal::new(
            RefusalKind::NoReassignmentInProgress,
            "the partition is not being moved",
        ));
    }
    let replicas = original_replicas(before);
    Ok(with_replicas(before, replicas, Vec::new(), Vec::new()))
}

/// The partition with a reassignment to `target` started. A reassignment that is under way is
/// replaced: the replicas that it added and that `target` lacks are dropped at once.
fn started(
    before: &Partition,
    target: &[NodeId],
    allows_factor_change: bool,
) -> Result<Partition, Refusal> {
    let original = original_replicas(before);
    if !allows_factor_change && original.len() != target.len() {
        return Err(Refusal::new(
            RefusalKind::InvalidReplicationFactor,
            format!(
                "the partition has {} replicas and would have {}, which the request does not allow",
                original.len(),
                target.len()
            ),
        ));
    }
    let without = |nodes: &[NodeId], excluded: &[NodeId]| -> Vec<NodeId> {
        nodes.iter().copied().filter(|id| !excluded.contains(id)).collect()
    };
    let adding = without(target, &original);
    let removing = without(&original, target);
    let replicas = [target, &removing].concat();
    Ok(with_replicas(before, replicas, adding, removing))
}

fn with_replicas(
    before: &Partition,
    replicas: Vec<NodeId>,
    adding: Vec<NodeId>,
    removing: Vec<NodeId>,
) -> Partition {
    let isr = election::in_order_of(&replicas, &before.isr);
    let elr = election::in_order_of(&replicas, &before.elr);
    Partition { replicas, adding, removing, isr, elr, ..before.clone() }
}

/// Refuses a change that would leave too few replicas in the ISR and the ELR. Those replicas have
/// all committed records.
fn check_enough_copies(
    election: &Election<'_>,
    next: &Partition,
    before: &Partition,
) -> Result<(), Refusal> {
    let holders = |partition: &Partition| partition.isr.len() + partition.elr.len();
    let enough = election.insync_min(next).min(holders(before));
    let leaderless = next.isr.is_empty() && !before.isr.is_empty();
    if holders(next) >= enough && !leaderless {
        return Ok(());
    }
    Err(Refusal::new(
        RefusalKind::InvalidReplicaAssignment,
        format!(
            "the replicas that are left would be too few in sync: {} of the {enough} that are \
             needed; wait until others have caught up",
            holders(next)
        ),
    ))
}
