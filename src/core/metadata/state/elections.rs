//! ElectLeaders: the preferred and unclean elections that are requested by a command (KIP-460).
//!
//! Each partition succeeds or fails by itself. An unclean election here does not compare the
//! replicas' logs, so for a replicated partition it is recorded as a `RiskyElection`: one that may
//! have lost records. [`super::election`] has the rules that choose the leader.

use super::command::{ElectLeaders, ElectionKind};
use super::delta::Delta;
use super::election::{BrokerStatuses, Election};
use super::migration::OldRule;
use super::model::{Partition, State};
use super::recovery::{Risk, RiskyElection};
use super::response::{ElectionResult, Refusal, RefusalKind};
use super::sweep;
use purlin_base::types::PartitionIndex;

/// Runs the requested elections, and returns one result for each partition.
pub(super) fn elect(
    state: &mut State,
    command: &ElectLeaders,
    delta: &mut Delta,
) -> Vec<ElectionResult> {
    let mut statuses = BrokerStatuses::of(state);
    // Normally a replica outside the ISR must report its log to the controller before it may lead.
    // An unclean election waives that, because no report can be expected. If a replica had
    // reported, the controller would already have elected a leader.
    statuses.need_reports &= command.kind != ElectionKind::Unclean;
    let mut elect = |topic: &str, partition| ElectionResult {
        topic: topic.to_owned(),
        partition,
        outcome: elect_one(state, &statuses, command.kind, topic, partition, delta),
    };
    if let Some(partitions) = &command.partitions {
        return partitions.iter().map(|(topic, partition)| elect(topic, *partition)).collect();
    }
    let kind = command.kind;
    let needs_election = |partition: &Partition| match kind {
        ElectionKind::Preferred => partition.leader != partition.replicas.first().copied(),
        ElectionKind::Unclean => partition.leader.is_none(),
    };
    let all: Vec<(String, PartitionIndex)> = (state.topics())
        .flat_map(|topic| {
            let partitions = topic.partitions().filter(|(_, partition)| needs_election(partition));
            partitions.map(|(index, _)| (topic.name.to_string(), index))
        })
        .collect();
    let mut elect = |(topic, partition): (String, PartitionIndex)| {
        let outcome = elect_one(state, &statuses, kind, &topic, partition, delta);
        ElectionResult { topic, partition, outcome }
    };
    all.into_iter().map(&mut elect).collect()
}

fn elect_one(
    state: &mut State,
    statuses: &BrokerStatuses,
    kind: ElectionKind,
    topic: &str,
    index: PartitionIndex,
    delta: &mut Delta,
) -> Result<(), Refusal> {
    let (topic, before) = sweep::by_name(state, topic, index)?;
    let mut next = before.clone();
    let config = sweep::shared_config(state, &topic.name);
    let election = sweep::election(&config, statuses).of(topic.id, index);
    match kind {
        ElectionKind::Preferred => elect_preferred(&election, &mut next)?,
        ElectionKind::Unclean if next.leader.is_some() => {
            return Err(not_needed("the partition has a leader"));
        }
        ElectionKind::Unclean => {}
    }
    let is_unclean = kind == ElectionKind::Unclean;
    let election = Election { unclean: election.unclean || is_unclean, ..election };
    let intended_leader = next.leader;
    // `settle` applies the election rules to `next`, and returns whether it differs from `before`.
    let changed = election.settle(&mut next, &before, &[]);
    if next.leader == before.leader {
        election.check_successor(
            &before,
            intended_leader,
            RefusalKind::PreferredLeaderNotAvailable,
        )?;
    }
    if next.leader.is_none() {
        return Err(Refusal::new(
            RefusalKind::EligibleLeadersNotAvailable,
            "no replica is on an active broker with storage that works",
        ));
    }
    // Nothing shows that an uncleanly elected leader has all committed records, so the election is
    // recorded as risky, except in entries of old metadata versions.
    let is_recorded = !state.old_rules().has(OldRule::WitnessesIgnored);
    let risky = next.leader.filter(|_| is_unclean && next.replicas.len() > 1 && is_recorded);
    let risky = risky.and_then(|id| state.broker(id)).map(|leader| RiskyElection {
        risk: Risk::NoEligibleLog,
        leader: leader.id,
        leader_epoch: next.leader_epoch,
        absent: next.replicas.iter().copied().filter(|id| *id != leader.id).collect(),
        at: leader.registered_at,
    });
    if changed {
        sweep::put(state, delta, &topic, vec![(index, next)]);
    }
    if let Some(election) = risky {
        state.record_risk(&topic.name, index, election);
    }
    Ok(())
}

impl State {
    /// Keeps the partitions whose preferred replica may be elected. It does not check that the
    /// replica has the current leader's newest records.
    pub(crate) fn retain_electable(&self, partitions: &mut Vec<(String, PartitionIndex)>) {
        let statuses = BrokerStatuses::of(self);
        partitions.retain(|(topic, index)| {
            sweep::by_name(self, topic, *index).is_ok_and(|(topic, mut partition)| {
                let config = sweep::shared_config(self, &topic.name);
                elect_preferred(&sweep::election(&config, &statuses), &mut partition).is_ok()
            })
        });
    }
}

fn not_needed(message: &str) -> Refusal {
    Refusal::new(RefusalKind::ElectionNotNeeded, message)
}

/// Makes the preferred replica the leader, or returns why it cannot lead.
fn elect_preferred(election: &Election<'_>, partition: &mut Partition) -> Result<(), Refusal> {
    let refuse =
        |message: String| Err(Refusal::new(RefusalKind::PreferredLeaderNotAvailable, message));
    let Some(preferred) = partition.replicas.first().copied() else {
        return refuse("the partition has no replicas".to_owned());
    };
    if partition.leader == Some(preferred) {
        return Err(not_needed("the preferred replica leads already"));
    }
    let status = election.statuses.get(preferred);
    if !status.is_active() {
        return refuse(format!(
            "the preferred replica is on broker {preferred}, which is not active"
        ));
    }
    if !partition.isr.contains(&preferred) {
        return refuse(format!("the preferred replica, on broker {preferred}, is not in sync"));
    }
    let leader_can_stay = partition.leader.is_some_and(|id| !election.statuses.get(id).draining);
    if status.slow && leader_can_stay {
        return refuse(format!("the disk of broker {preferred} is slow"));
    }
    if status.draining && leader_can_stay {
        return refuse(format!(
            "broker {preferred} is being drained; `purlin node drain {preferred} --undo` ends that"
        ));
    }
    partition.leader = Some(preferred);
    Ok(())
}
