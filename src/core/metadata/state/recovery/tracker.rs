//! The controller's log reports and timers for recovery elections, which choose a leader for a
//! partition with an empty ISR by comparing its replicas' logs.
//!
//! The reports and timers are not replicated, and last one Raft term: nodes repeat their reports,
//! and a new controller starts every wait again.

use super::super::election::BrokerStatuses;
use super::super::model::{Partition, State, Topic};
use super::super::sweep;
use super::choice::{Candidate, Choice, Policy, Wait, choose};
use super::command::{ElectRecovered, Recovered};
use super::report::{LogReport, LogReports};
use crate::limits::recovery::{
    BATCH_PARTITIONS_MAX, STARTING_VALID_MS, WAIT_FOR_ALL_MS, WAIT_FOR_SECOND_MS,
    WAIT_FOR_STARTING_MS,
};
use crate::state::configs::ConfigResource;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{
    BrokerEpoch, IncarnationId, LeaderEpoch, NodeId, PartitionId, PartitionIndex, TimestampMs,
};
use purlin_settings::SingleLayer;
use purlin_settings::broker::ELECTION_WAIT_MS;
use std::collections::BTreeMap;

/// The recovery elections in progress. Holds at most one report per replica.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Recovery {
    /// The reports for each leaderless partition.
    rounds: BTreeMap<PartitionId, Round>,
    /// When each node was last seen starting.
    seen_starting_at_ms: BTreeMap<NodeId, u64>,
}

/// The reports on one partition in one leaderless epoch.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Round {
    leader_epoch: LeaderEpoch,
    /// When the wait for absent replicas began, in monotonic milliseconds.
    since_ms: u64,
    /// Each node's report on its log, with the broker epoch in which it was sent.
    reports: BTreeMap<NodeId, (BrokerEpoch, LogReport)>,
}

impl Recovery {
    /// Records a node's reports, ignoring outdated ones. `now_ms` is monotonic.
    pub fn report(&mut self, now_ms: u64, state: &State, reports: LogReports) {
        let LogReports { node_id, broker_epoch, logs } = reports;
        let registered = state.broker(node_id).is_some_and(|broker| broker.epoch == broker_epoch);
        if !registered {
            return;
        }
        for (partition_id, log) in logs {
            // A mutant is a deliberate bug that tests can turn on. Without it, the report's own
            // leader epoch is used.
            let mutant_partition = Mutant::OutdatedReportCounts.is_active().then_some(partition_id);
            let current = mutant_partition.and_then(|partition_id| {
                state.topic_by_id(partition_id.topic_id)?.partition(partition_id.partition)
            });
            let leader_epoch = current.map_or(log.leader_epoch, |partition| partition.leader_epoch);
            let awaiting_leader = find_leaderless(state, partition_id, leader_epoch);
            if !awaiting_leader.is_some_and(|(_, partition)| partition.replicas.contains(&node_id))
            {
                continue;
            }
            let fresh = || Round { leader_epoch, since_ms: now_ms, reports: BTreeMap::new() };
            let round = self.rounds.entry(partition_id).or_insert_with(fresh);
            if round.leader_epoch != leader_epoch {
                *round = fresh();
            }
            let before = round.reports.insert(node_id, (broker_epoch, log));
            // A replica's first report restarts the wait for absent replicas, so that the others
            // get the full time even if this replica reports long after the round began. A replica
            // that reports again after a restart does so only once `WAIT_FOR_SECOND_MS` has passed,
            // so that a crash loop cannot extend the wait forever.
            let expired = now_ms.saturating_sub(round.since_ms) >= WAIT_FOR_SECOND_MS;
            if before.is_none_or(|(epoch, _)| epoch != broker_epoch && expired) {
                round.since_ms = now_ms;
            }
        }
    }

    /// Notes that a probe found the process `incarnation` at a node's address. The node counts as
    /// starting unless that process has registered and been unfenced.
    pub(crate) fn note_probe_result(
        &mut self,
        now_ms: u64,
        state: &State,
        node: NodeId,
        incarnation: IncarnationId,
    ) {
        let Some(broker) = state.broker(node) else { return };
        if broker.incarnation != incarnation || state.last_served(node) != Some(broker.epoch) {
            self.seen_starting_at_ms.insert(node, now_ms);
        }
    }

    /// Whether no election is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.rounds.is_empty()
    }

    /// The elections whose wait is over. They are returned again until `state` shows a leader.
    pub fn due(&mut self, now_ms: u64, state: &State, at: TimestampMs) -> Option<ElectRecovered> {
        self.rounds.retain(|partition_id, round| {
            find_leaderless(state, *partition_id, round.leader_epoch).is_some()
        });
        self.seen_starting_at_ms
            .retain(|_, seen_ms| now_ms.saturating_sub(*seen_ms) < STARTING_VALID_MS);
        let elr_ms = elr_wait_ms(state);
        self.elections(state, at, BATCH_PARTITIONS_MAX, |topic, _, round, choice| {
            let starting =
                || choice.absent.iter().any(|id| self.seen_starting_at_ms.contains_key(id));
            let unclean = || sweep::shared_config(state, &topic.name).unclean_leader_election;
            // `choice.wait` says whose report is still worth waiting for: those of all replicas,
            // that of a second replica, or that of an eligible leader replica (ELR). With
            // `ForOperator`, an absent replica probably has records that all others lack.
            let wait_ms = match choice.wait {
                Wait::None => 0,
                Wait::ForAll => WAIT_FOR_ALL_MS,
                _ if unclean() => WAIT_FOR_ALL_MS,
                Wait::ForSecond if starting() => WAIT_FOR_STARTING_MS,
                Wait::ForSecond => WAIT_FOR_SECOND_MS,
                Wait::ForElrMember if starting() => elr_ms.saturating_add(WAIT_FOR_STARTING_MS),
                Wait::ForElrMember => elr_ms,
                Wait::ForOperator => return false,
            };
            now_ms.saturating_sub(round.since_ms) >= wait_ms
        })
    }

    /// The elections that an operator has `requested`, without any wait.
    pub(crate) fn forced_elections(
        &self,
        state: &State,
        at: TimestampMs,
        requested: impl Fn(&str, PartitionIndex) -> bool,
    ) -> Option<ElectRecovered> {
        let all = self.rounds.len();
        self.elections(state, at, all, |topic, index, _, _| requested(topic.name.as_str(), index))
    }

    /// Chooses leaders for at most `count_max` of the partitions that `is_due` accepts. `at` is the
    /// wall-clock time that the command records.
    fn elections(
        &self,
        state: &State,
        at: TimestampMs,
        count_max: usize,
        is_due: impl Fn(&Topic, PartitionIndex, &Round, &Choice) -> bool,
    ) -> Option<ElectRecovered> {
        let statuses = BrokerStatuses::of(state);
        let insists_on_elr_member = elr_wait_ms(state) == u64::MAX;
        let decide = |(partition_id, round): (&PartitionId, &Round)| {
            let (topic, partition) = find_leaderless(state, *partition_id, round.leader_epoch)?;
            let candidates = round.candidates(state, &statuses, partition);
            let insync_min = state.insync_replicas_min(&topic.name, partition);
            let policy = Policy { insync_min, insists_on_elr_member };
            let commit = topic.commit_required_of_leader(partition_id.partition);
            let committed = topic.bounds(partition_id.partition).committed();
            let choice = choose(partition, commit, committed, policy, &statuses, &candidates)?;
            let (broker_epoch, _) = round.reports.get(&choice.leader)?;
            is_due(topic, partition_id.partition, round, &choice).then_some(Recovered {
                topic_id: partition_id.topic_id,
                partition: partition_id.partition,
                partition_epoch: partition.partition_epoch,
                leader: choice.leader,
                broker_epoch: *broker_epoch,
                risk: choice.risk,
                absent: choice.absent,
            })
        };
        let elections: Vec<_> = self.rounds.iter().filter_map(decide).take(count_max).collect();
        (!elections.is_empty()).then_some(ElectRecovered { elections, at })
    }
}

impl Round {
    fn candidates(
        &self,
        state: &State,
        statuses: &BrokerStatuses,
        partition: &Partition,
    ) -> Vec<Candidate<'_>> {
        let candidate = |node: NodeId| {
            let (epoch, log) = self.reports.get(&node)?;
            let active = statuses.is_active(node)
                && state.broker(node).is_some_and(|broker| broker.epoch == *epoch)
                && !partition.offline.contains(&node);
            Some(Candidate { node, log, active, draining: statuses.get(node).draining })
        };
        partition.replicas.iter().copied().filter_map(candidate).collect()
    }
}

/// How long an election waits for an absent member of the ELR (eligible leader replicas).
fn elr_wait_ms(state: &State) -> u64 {
    let ms = ELECTION_WAIT_MS.get(&SingleLayer(state.configs(&ConfigResource::BrokerDefault)));
    // -1 waits for ever.
    u64::try_from(ms).unwrap_or(u64::MAX)
}

/// The partition, if it has no leader and is still in leader epoch `epoch`.
fn find_leaderless(
    state: &State,
    partition_id: PartitionId,
    epoch: LeaderEpoch,
) -> Option<(&Topic, &Partition)> {
    let topic = state.topic_by_id(partition_id.topic_id)?;
    let partition = topic.partition(partition_id.partition)?;
    (partition.leader.is_none() && partition.leader_epoch == epoch).then_some((topic, partition))
}
