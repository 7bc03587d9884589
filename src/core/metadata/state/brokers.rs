//! Broker registration and fencing, and the elections that follow from them.
//!
//! Invariant: a new incarnation (one run of a broker's process) starts fenced and outside every
//! ISR. Its broker epoch is the Raft index of its registration, so the requests of an earlier
//! incarnation can be refused.

use super::command::{ChangeFencing, FencingChange, RegisterBroker};
use super::delta::Delta;
use super::election::BrokerStatuses;
use super::migration::OldRule;
use super::model::{Broker, Partition, State};
use super::nodes;
use super::response::{Refusal, RefusalKind};
use super::sweep::sweep;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{BrokerEpoch, NodeId};
use std::sync::Arc;

/// Registers a broker as fenced, so that it leads nothing until it reports that it is ready.
pub(super) fn register(
    state: &mut State,
    index: u64,
    command: RegisterBroker,
    delta: &mut Delta,
) -> Result<BrokerEpoch, Refusal> {
    let id = command.node_id;
    nodes::check_admitted(state, id, &command.directories)?;
    super::diverged::refuse_registration(state, id)?;
    check_features(state, &command)?;
    let same_incarnation =
        state.broker(id).filter(|before| before.incarnation == command.incarnation);
    if let Some(before) = same_incarnation {
        // This is a retry whose first response was lost.
        return Ok(before.epoch);
    }
    nodes::update_rpc_address(state, id, &command.rpc, delta);
    super::configs::advertised::reset(state, id, delta);
    let epoch = BrokerEpoch(i64::try_from(index).unwrap_or(i64::MAX));
    let broker = Broker {
        id,
        incarnation: command.incarnation,
        epoch,
        endpoints: command.endpoints,
        rpc: command.rpc,
        rack: command.rack,
        directories: command.directories,
        features: command.features,
        // A `Mutant` is a deliberate bug that only tests can switch on.
        fenced: !Mutant::RegistrationKeepsIsr.is_active(),
        in_controlled_shutdown: false,
        registered_at: command.now,
    };
    state.brokers.insert_mut(id, Arc::new(broker));
    delta.brokers.insert(id);
    reset_replicas(state, id, !command.clean_shutdown, delta);
    Ok(epoch)
}

/// Takes a new incarnation out of the ISRs, because it has yet to show which records it still has.
/// If its last stop was `unclean`, it may have lost unsynced records, so it also leaves the
/// eligible leader replicas (ELR) of topics with `write.caching`. Its offline replicas count as
/// online again; the broker later reports those that it still cannot open.
fn reset_replicas(state: &mut State, id: NodeId, unclean: bool, delta: &mut Delta) {
    let statuses = BrokerStatuses::of(state);
    let is_affected = |partition: &Partition| {
        partition.isr.contains(&id)
            || partition.elr.contains(&id)
            || partition.offline.contains(&id)
    };
    sweep(state, delta, &statuses, is_affected, |election, config, partition| {
        let before = partition.clone();
        partition.offline.retain(|offline| *offline != id);
        let may_have_lost_records =
            unclean && config.write_caching && !Mutant::LossyStopKeepsEligible.is_active();
        let excluded: &[NodeId] = if may_have_lost_records { &[id] } else { &[] };
        election.settle(partition, &before, excluded)
    });
}

/// Refuses a broker that does not support every feature level that the cluster uses.
fn check_features(state: &State, command: &RegisterBroker) -> Result<(), Refusal> {
    for (name, level) in state.features() {
        let supported = command
            .features
            .iter()
            .find(|(feature, _)| feature == name)
            .map_or(0, |(_, max_level)| *max_level);
        if supported < level {
            return Err(Refusal::new(
                RefusalKind::UnsupportedVersion,
                format!(
                    "the cluster uses level {level} of feature {name}; this node's version \
                     understands at most {supported}: upgrade it"
                ),
            ));
        }
    }
    Ok(())
}

/// Fences and unfences, then holds the elections that follow.
pub(super) fn change_fencing(
    state: &mut State,
    command: ChangeFencing,
    delta: &mut Delta,
) -> Vec<Result<(), Refusal>> {
    let results: Vec<Result<bool, Refusal>> =
        command.changes.iter().map(|change| change_broker_fencing(state, change, delta)).collect();
    let changed: Vec<NodeId> = (command.changes.iter().zip(&results))
        .filter(|(_, result)| matches!(result, Ok(true)))
        .map(|(change, _)| change.node_id)
        .collect();
    if !changed.is_empty() {
        let statuses = BrokerStatuses::of(state);
        let is_affected = |partition: &Partition| {
            partition.leader.is_none() || changed.iter().any(|id| partition.isr.contains(id))
        };
        sweep(state, delta, &statuses, is_affected, |election, _, partition| {
            let before = partition.clone();
            election.settle(partition, &before, &[])
        });
    }
    results.into_iter().map(|result| result.map(|_| ())).collect()
}

/// Applies one broker's change, and returns whether anything changed.
fn change_broker_fencing(
    state: &mut State,
    change: &FencingChange,
    delta: &mut Delta,
) -> Result<bool, Refusal> {
    let before = require_registration(state, change.node_id, change.broker_epoch)?;
    let is_unchanged = before.fenced == change.fenced
        && before.in_controlled_shutdown == change.in_controlled_shutdown;
    if is_unchanged {
        return Ok(false);
    }
    let mut broker = Broker::clone(before);
    broker.fenced = change.fenced;
    broker.in_controlled_shutdown = change.in_controlled_shutdown;
    state.brokers.insert_mut(change.node_id, Arc::new(broker));
    // `served` keeps the epoch in which each broker was last unfenced. An `OldRule` is a behaviour
    // of an earlier release, which still applies to some entries.
    if !change.fenced && !state.old_rules().has(OldRule::ServedEpochsForgotten) {
        state.served.insert_mut(change.node_id, change.broker_epoch);
    }
    delta.brokers.insert(change.node_id);
    Ok(true)
}

/// Returns the broker. Fails unless it is registered with this broker epoch.
pub(super) fn require_registration(
    state: &State,
    id: NodeId,
    epoch: BrokerEpoch,
) -> Result<&Arc<Broker>, Refusal> {
    let Some(broker) = state.broker(id) else {
        return Err(Refusal::new(
            RefusalKind::BrokerNotRegistered,
            format!("broker {id} is not registered"),
        ));
    };
    if broker.epoch != epoch {
        return Err(Refusal::new(
            RefusalKind::StaleBrokerEpoch,
            format!("broker {id} is registered with epoch {}, not {epoch}", broker.epoch),
        ));
    }
    Ok(broker)
}
