//! Changes of the ISR: a leader's AlterPartition requests, and replicas whose storage failed.
//!
//! Invariant: an ISR change is accepted only from the current leader, at the current leader and
//! partition epochs, and only if each member is named with its current broker epoch.
//!
//! The *ELR* is the set of eligible leader replicas (KIP-966). A `Delta` collects what a command
//! has changed. A `Mutant` is a deliberate bug that tests switch on.

use super::brokers::require_registration;
use super::command::{AlterPartitions, IsrChange, LeaderRecoveryState, ReplicasFailed};
use super::delta::Delta;
use super::election::{self, BrokerStatuses};
use super::model::{Partition, State};
use super::response::{Refusal, RefusalKind};
use super::sweep;
use purlin_base::ordered::CollectTree as _;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{NodeId, PartitionId};
use std::collections::BTreeSet;

/// Applies a leader's ISR changes (KIP-497). Each partition succeeds or fails by itself.
pub(super) fn alter(
    state: &mut State,
    command: &AlterPartitions,
    delta: &mut Delta,
) -> Vec<Result<Partition, Refusal>> {
    if let Err(refusal) = require_registration(state, command.node_id, command.broker_epoch)
        && !Mutant::AskersBrokerEpochNotChecked.is_active()
    {
        return command.changes.iter().map(|_| Err(refusal.clone())).collect();
    }
    let statuses = BrokerStatuses::of(state);
    let alter = |change| alter_one(state, &statuses, command.node_id, change, delta);
    command.changes.iter().map(alter).collect()
}

fn alter_one(
    state: &mut State,
    statuses: &BrokerStatuses,
    requester: NodeId,
    change: &IsrChange,
    delta: &mut Delta,
) -> Result<Partition, Refusal> {
    let (topic, before) = sweep::by_id(state, change.topic_id, change.partition)?;
    check_epochs(&before, requester, change)?;
    check_members(&before, requester, change)?;
    for (id, epoch) in &change.isr {
        check_eligible(state, statuses, &before, requester, (*id, *epoch))?;
    }
    let isr: Vec<NodeId> = change.isr.iter().map(|(id, _)| *id).collect();
    let mut next = before.clone();
    next.isr = election::in_order_of(&next.replicas, &isr);
    next.recovery = change.recovery;
    let config = sweep::shared_config(state, &topic.name);
    let election = sweep::election(&config, statuses).of(topic.id, change.partition);
    // `settle` brings the ISR, the ELR and the leader in line with the brokers' statuses, and
    // returns whether the partition has changed. `lost` names the replicas that are known to lack
    // committed records.
    if election.settle(&mut next, &before, &change.lost) {
        sweep::put(state, delta, &topic, vec![(change.partition, next.clone())]);
    } else if let Some(id) = isr.iter().find(|id| statuses.get(**id).slow && !next.isr.contains(id))
    {
        // The slow replica was left out, so nothing changed. The request is refused, because the
        // leader would otherwise keep waiting for a new partition epoch.
        return Err(Refusal::new(
            RefusalKind::IneligibleReplica,
            format!("the disk of broker {id} is slow"),
        ));
    }
    Ok(next)
}

/// Refuses a change that is based on an outdated leader epoch or partition epoch.
fn check_epochs(
    partition: &Partition,
    requester: NodeId,
    change: &IsrChange,
) -> Result<(), Refusal> {
    let leads =
        change.leader_epoch == partition.leader_epoch && partition.leader == Some(requester);
    if !leads && !Mutant::OldLeaderAltersIsr.is_active() {
        return Err(Refusal::new(
            RefusalKind::FencedLeaderEpoch,
            format!(
                "node {requester} asked as leader of epoch {}; by now {} in epoch {}",
                change.leader_epoch,
                match partition.leader {
                    Some(leader) => format!("node {leader} leads"),
                    None => "the partition has no leader".to_owned(),
                },
                partition.leader_epoch
            ),
        ));
    }
    let current = change.partition_epoch == partition.partition_epoch;
    if !current && !Mutant::StaleAlterPartitionAccepted.is_active() {
        return Err(Refusal::new(
            RefusalKind::InvalidUpdateVersion,
            format!(
                "the leader knows partition epoch {}, and it is {} by now",
                change.partition_epoch, partition.partition_epoch
            ),
        ));
    }
    Ok(())
}

/// Refuses a new ISR or recovery state that is invalid, whatever the brokers' statuses are.
fn check_members(
    partition: &Partition,
    requester: NodeId,
    change: &IsrChange,
) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(RefusalKind::InvalidRequest, message));
    let members: BTreeSet<NodeId> = change.isr.iter().map(|(id, _)| *id).collect_tree();
    if members.len() != change.isr.len() {
        return refuse("a broker stands in the new ISR more than once".to_owned());
    }
    if !members.contains(&requester) {
        return refuse(format!("leader {requester} left itself out of the new ISR"));
    }
    if let Some(non_replica) = members.iter().find(|id| !partition.replicas.contains(id)) {
        return refuse(format!("broker {non_replica} of the new ISR is not a replica"));
    }
    if let Some(conflicting) = change.lost.iter().find(|id| members.contains(id)) {
        return refuse(format!(
            "broker {conflicting} cannot be in sync and lack committed records"
        ));
    }
    match change.recovery {
        LeaderRecoveryState::Recovering if members.len() > 1 => {
            refuse("while the leader is recovering, the ISR is the leader alone".to_owned())
        }
        LeaderRecoveryState::Recovering if partition.recovery == LeaderRecoveryState::Recovered => {
            refuse("a leader that has recovered cannot begin to recover again".to_owned())
        }
        _ => Ok(()),
    }
}

/// A member must be unfenced, online, not stopping, and in the broker epoch that the leader names.
/// Otherwise it may have lost what the leader saw it fetch (KIP-841, KIP-903). A stopping leader
/// may keep itself in the ISR.
fn check_eligible(
    state: &State,
    statuses: &BrokerStatuses,
    partition: &Partition,
    requester: NodeId,
    (id, epoch): (NodeId, purlin_base::types::BrokerEpoch),
) -> Result<(), Refusal> {
    let refuse = |message: String| Err(Refusal::new(RefusalKind::IneligibleReplica, message));
    if let Err(refusal) = require_registration(state, id, epoch)
        && !Mutant::MembersBrokerEpochNotChecked.is_active()
    {
        return refuse(refusal.message);
    }
    let status = statuses.get(id);
    if !status.unfenced {
        return refuse(format!("broker {id} is fenced"));
    }
    if status.stopping && id != requester {
        return refuse(format!("broker {id} is about to stop"));
    }
    if partition.offline.contains(&id) {
        return refuse(format!("the storage of broker {id} has failed"));
    }
    Ok(())
}

/// Takes failed replicas out of the ISR and the ELR, and elects other leaders where it can
/// (KIP-858). With `usable` set, the replicas work but lack records. They then lose their offline
/// mark, but still leave the ELR.
pub(super) fn replicas_failed(
    state: &mut State,
    command: &ReplicasFailed,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let id = command.node_id;
    if let Err(refusal) = require_registration(state, id, command.broker_epoch) {
        return command.partitions.iter().map(|_| Err(refusal.clone())).collect();
    }
    let statuses = BrokerStatuses::of(state);
    let fail = |partition_id: &PartitionId| {
        apply_replica_failure(state, &statuses, (id, command.usable), *partition_id, delta)
    };
    command.partitions.iter().map(fail).collect()
}

/// Applies `replicas_failed` to one partition.
fn apply_replica_failure(
    state: &mut State,
    statuses: &BrokerStatuses,
    (id, usable): (NodeId, bool),
    PartitionId { topic_id, partition: index }: PartitionId,
    delta: &mut Delta,
) -> Result<(), Refusal> {
    let (topic, before) = sweep::by_id(state, topic_id, index)?;
    if !before.replicas.contains(&id) {
        return Err(Refusal::new(
            RefusalKind::InvalidRequest,
            format!("broker {id} holds no replica of {}-{index}", topic.name),
        ));
    }
    let mut next = before.clone();
    if usable {
        next.offline.retain(|offline| *offline != id);
    } else if !next.offline.contains(&id) {
        next.offline.push(id);
        next.offline = election::in_order_of(&next.replicas, &next.offline);
    }
    let config = sweep::shared_config(state, &topic.name);
    let election = sweep::election(&config, statuses);
    if election.settle(&mut next, &before, &[id]) {
        sweep::put(state, delta, &topic, vec![(index, next)]);
    }
    Ok(())
}
