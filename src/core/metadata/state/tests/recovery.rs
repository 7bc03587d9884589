//! Recovery elections: who wins, and after which wait.

use super::super::bounds::{self, Advance, Bound};
use super::super::recovery::{
    Departures, Inspection, LogReport, LogReports, Recovery, Risk, Trust,
};
use super::*;
use crate::limits::recovery::WAIT_FOR_ABSENT_NODE_MS;
use crate::limits::recovery::{WAIT_FOR_ALL_MS, WAIT_FOR_SECOND_MS, WAIT_FOR_STARTING_MS};
use purlin_base::types::bounds::LogBounds;
use purlin_base::types::mutant::Mutant;
use purlin_base::types::version::{FEATURE_NAME, MetadataVersion};
use purlin_base::types::{LeaderEpoch, Offset, PartitionId};

const NOW: TimestampMs = TimestampMs(5);
const LEVEL: i16 = MetadataVersion::LATEST.level();

/// Topic `t` after its replicas went down in order, so that the last ones are in the ELR.
struct Outage {
    script: Script,
    recovery: Recovery,
    now_ms: u64,
    starts: u8,
}

fn log(epochs: &[(i32, i64)], end: i64) -> LogReport {
    LogReport {
        leader_epoch: LeaderEpoch::NONE,
        start: Offset::ZERO,
        end: Offset(end),
        high_watermark: Offset::ZERO,
        epochs: epochs.iter().map(|(epoch, at)| (LeaderEpoch(*epoch), Offset(*at))).collect(),
        corrupt: 0,
        trust: Trust::Restarted,
    }
}

fn upto(end: i64) -> LogReport {
    log(&[(0, 0)], end)
}

fn wiped() -> LogReport {
    LogReport { trust: Trust::Incomplete, ..log(&[], 0) }
}

impl Outage {
    fn new(replicas: &[i32]) -> Self {
        Self::with(replicas, 1, &[])
    }

    fn with(replicas: &[i32], partitions: usize, configs: &[(&str, &str)]) -> Self {
        let mut script = Script::with_brokers(3);
        script.by_hand("t", &vec![replicas; partitions], configs);
        script.state.features.insert_mut(FEATURE_NAME.to_owned(), LEVEL);
        replicas.iter().for_each(|id| script.fence(*id));
        Self { script, recovery: Recovery::default(), now_ms: 0, starts: 1 }
    }

    /// With a minimum of one, the `followers` stop by plan in this order. Node 1 still leads.
    fn after_stops(replicas: &[i32], followers: &[i32]) -> Self {
        let mut script = Script::with_brokers(3);
        script.by_hand("t", &[replicas], &[("min.insync.replicas", "1")]);
        script.state.features.insert_mut(FEATURE_NAME.to_owned(), LEVEL);
        for id in followers {
            script.change(*id, false, true).expect("grants the stop");
            script.change(*id, true, true).expect("fences");
        }
        Self { script, recovery: Recovery::default(), now_ms: 0, starts: 1 }
    }

    /// The node reports that its replica has stopped, or that it works again.
    fn set_usable(&mut self, id: i32, usable: bool) {
        let topic = self.script.state.topic_by_name("t").expect("there").id;
        let broker_epoch = self.script.epoch(id);
        let partitions = vec![PartitionId::new(topic, PartitionIndex(0))];
        let command = ReplicasFailed { node_id: NodeId(id), broker_epoch, partitions, usable };
        self.script.apply(Command::ReplicasFailed(command));
    }

    fn restart(&mut self, id: i32) {
        self.starts += 1;
        let features = vec![(FEATURE_NAME.to_owned(), LEVEL)];
        let command = RegisterBroker { features, ..registration(id, self.starts, false) };
        self.script.apply(Command::RegisterBroker(command));
        self.script.change(id, false, false).expect("unfences");
    }

    fn report(&mut self, id: i32, log: &LogReport) {
        let topic = self.script.state.topic_by_name("t").expect("there");
        let logs = topic.partitions().map(|(index, partition)| {
            (
                PartitionId::new(topic.id, index),
                LogReport { leader_epoch: partition.leader_epoch, ..log.clone() },
            )
        });
        let broker_epoch = self.script.epoch(id);
        let reports = LogReports { node_id: NodeId(id), broker_epoch, logs: logs.collect() };
        self.recovery.report(self.now_ms, &self.script.state, reports);
    }

    /// Restarts a node with this log, and returns the leader.
    fn returns(&mut self, id: i32, log: &LogReport) -> Option<i32> {
        self.restart(id);
        self.report(id, log);
        self.after(0)
    }

    fn after(&mut self, ms: u64) -> Option<i32> {
        self.now_ms += ms;
        while let Some(due) = self.recovery.due(self.now_ms, &self.script.state, NOW) {
            assert!(self.commit(due) > 0);
        }
        self.script.partition("t", 0).leader.map(|id| id.0)
    }

    fn commit(&mut self, command: super::super::recovery::ElectRecovered) -> usize {
        let script = &mut self.script;
        let elected = super::super::recovery::elect(&mut script.state, command, &mut script.delta);
        invariants::check(&script.state);
        elected.len()
    }

    fn advance(&mut self, bound: Bound) {
        let script = &mut self.script;
        let index = PartitionIndex(0);
        let id = script.state.topic_by_name("t").expect("there").id;
        let epoch = script.partition("t", 0).leader_epoch;
        bounds::advance(
            &mut script.state,
            [Advance::new(id, index, epoch, bound)].into_iter().collect(),
            &mut script.delta,
        );
    }

    fn risk(&self) -> Option<Risk> {
        self.script.state.risky_elections().next().map(|(_, _, election)| election.risk)
    }
}

#[test]
fn a_bad_copy_never_wins_whichever_node_has_it_and_whenever_it_returns() {
    let good = log(&[(0, 0), (1, 500)], 1_000);
    let corrupt = LogReport { corrupt: 10, ..good.clone() };
    let longer = LogReport { end: Offset(1_010), ..corrupt.clone() };
    for copy in [upto(100), upto(2_000), log(&[], 0), wiped(), corrupt, longer] {
        for bad in 1..=3 {
            for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
                let mut outage = Outage::new(&[1, 2, 3]);
                for id in order {
                    outage.returns(id, if id == bad { &copy } else { &good });
                    outage.after(WAIT_FOR_ALL_MS);
                }
                assert!(outage.after(0).is_some_and(|id| id != bad), "{bad} {order:?} {copy:?}");
                assert_eq!(outage.risk(), None);
            }
        }
    }
}

#[test]
fn the_old_rule_elects_the_first_eligible_replica_unseen() {
    let first = || Outage::new(&[1, 2, 3]).returns(3, &upto(100));
    assert_eq!(first(), None);
    assert_eq!(Mutant::RestartedIsrTrusted.with(first), Some(3));
}

#[test]
fn a_sole_replica_and_a_replica_that_kept_running_do_not_wait() {
    let mut outage = Outage::new(&[1]);
    outage.restart(1);
    assert_eq!(outage.after(0), Some(1));

    let mut outage = Outage::new(&[1, 2, 3]);
    for (id, leader) in [(1, None), (2, Some(2))] {
        outage.script.change(id, false, false).expect("unfences");
        outage.report(id, &LogReport { trust: Trust::Continuous, ..upto(10) });
        assert_eq!(outage.after(0), leader, "only an eligible one");
    }
}

#[test]
fn a_replica_that_kept_running_yields_only_to_a_longer_copy_of_its_log() {
    let other_history = log(&[(0, 0), (1, 9)], 11);
    for (reported, leader) in [(upto(11), 3), (upto(10), 2), (other_history, 2)] {
        let mut outage = Outage::new(&[1, 2, 3]);
        assert_eq!(outage.returns(3, &reported), None);
        outage.script.change(2, false, false).expect("unfences");
        outage.report(2, &LogReport { trust: Trust::Continuous, ..upto(10) });
        assert_eq!(outage.after(0), Some(leader), "{reported:?}");
    }
}

#[test]
fn two_eligible_reports_wait_briefly_for_the_rest() {
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.returns(2, &upto(10));
    outage.returns(3, &upto(20));
    assert_eq!(outage.after(WAIT_FOR_ALL_MS - 1), None);
    assert_eq!((outage.after(1), outage.risk()), (Some(3), None));
}

#[test]
fn one_eligible_report_waits_longer_and_is_recorded_until_the_others_are_in_sync() {
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.returns(1, &upto(5));
    assert_eq!(outage.after(WAIT_FOR_STARTING_MS), None, "an ineligible replica never leads alone");
    outage.returns(3, &upto(10));
    let awaited: Vec<_> = outage.script.state.awaited_replicas().map(|one| one.2).collect();
    assert_eq!(awaited, [[NodeId(2)]]);
    assert_eq!(outage.after(WAIT_FOR_ABSENT_NODE_MS - 1), None);
    let before = outage.script.state.clone();
    assert_eq!((outage.after(1), outage.risk()), (Some(3), Some(Risk::Unconfirmed)));

    let state = &outage.script.state;
    let mut loader = record::Loader::default();
    record::visit(state, |key, value| loader.add(&key, &value).expect("a record"));
    assert_eq!(loader.finish().as_ref(), Ok(state));
    let changes = record::changes(&before, state, &outage.script.delta);
    assert_eq!(changes.iter().map(|change| change.key[0]).collect::<Vec<_>>(), b"pr");

    outage.restart(2);
    outage.script.isr("t", 0, &[2, 3]);
    assert_eq!(outage.risk(), None);
    outage.script.fence(2);
    assert_eq!(outage.risk(), None, "a disproved risk does not return");
}

#[test]
fn a_node_that_is_opening_its_logs_extends_the_wait_up_to_a_bound() {
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.returns(3, &upto(10));
    let bound_ms = WAIT_FOR_ABSENT_NODE_MS + WAIT_FOR_STARTING_MS;
    for (now_ms, leader) in [(bound_ms - 1, None), (bound_ms, Some(3))] {
        outage.now_ms = now_ms;
        outage.recovery.note_probe_result(
            now_ms,
            &outage.script.state,
            NodeId(2),
            IncarnationId([99; 16]),
        );
        assert_eq!(outage.after(0), leader);
    }
}

#[test]
fn a_replica_that_lost_records_waits_for_its_peer_or_an_operator() {
    let mut outage = Outage::new(&[1, 2]);
    outage.returns(2, &wiped());
    assert_eq!(outage.after(10 * WAIT_FOR_STARTING_MS), None);
    assert!(outage.recovery.forced_elections(&outage.script.state, NOW, |_, _| true).is_some());
    assert_eq!(outage.returns(1, &upto(1_000)), Some(1));
    assert_eq!(outage.risk(), Some(Risk::NoEligibleLog));
}

#[test]
fn an_unclean_election_picks_the_most_complete_replica() {
    let configs = [("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];
    let mut outage = Outage::with(&[1, 2, 3], 1, &configs);
    outage.returns(1, &upto(5));
    outage.returns(2, &upto(9));
    assert_eq!(outage.after(WAIT_FOR_ALL_MS), Some(2));
    assert_eq!(outage.risk(), Some(Risk::NoEligibleLog));
}

#[test]
fn a_newer_epoch_beats_an_eligible_log_only_if_it_was_committed() {
    for (high_watermark, leader) in [(5, 2), (6, 1)] {
        let mut outage = Outage::new(&[1, 2]);
        let newer = log(&[(0, 0), (1, 5)], 6);
        outage.returns(1, &LogReport { high_watermark: Offset(high_watermark), ..newer });
        assert_eq!(outage.returns(2, &upto(6)), Some(leader));
    }
}

#[test]
fn a_log_whose_corrupt_range_hides_an_epoch_discredits_no_intact_one() {
    let mut outage = Outage::new(&[1, 2, 3]);
    let intact = log(&[(0, 0), (1, 12)], 15);
    let corrupt =
        LogReport { corrupt: 3, high_watermark: Offset(13), ..log(&[(0, 0), (2, 15)], 21) };
    outage.returns(3, &corrupt);
    outage.returns(2, &intact);
    assert_eq!((outage.returns(1, &intact), outage.risk()), (Some(1), None));
}

#[test]
fn a_log_emptied_by_retention_beats_an_older_copy() {
    let mut outage = Outage::new(&[1, 2]);
    outage.returns(1, &LogReport { start: Offset(1_000), ..log(&[], 1_000) });
    assert_eq!(outage.returns(2, &upto(100)), Some(1));
}

#[test]
fn a_deposed_controllers_choice_is_void_once_the_winner_has_restarted() {
    let mut outage = Outage::new(&[1, 2]);
    outage.returns(1, &upto(10));
    outage.restart(2);
    outage.report(2, &upto(10));
    let late = outage.recovery.due(0, &outage.script.state, NOW).expect("all have reported");
    outage.recovery = Recovery::default();
    assert_eq!(outage.returns(1, &upto(1)), None);
    assert_eq!(outage.commit(late), 0);
    outage.report(2, &upto(10));
    assert_eq!(outage.after(0), Some(2));
}

#[test]
fn ten_thousand_partitions_get_their_preferred_leaders_back() {
    let mut outage = Outage::with(&[1, 2, 3], 10_000, &[]);
    for id in [3, 2, 1] {
        outage.returns(id, &upto(10));
    }
    let topic = outage.script.state.topic_by_name("t").expect("there");
    assert!(topic.partitions().all(|(_, partition)| partition.leader == Some(NodeId(1))));
    assert!(outage.recovery.is_idle());
}

#[test]
fn a_damaged_sole_witness_waits_for_another_however_long() {
    for corrupted in
        [LogReport { corrupt: 1, ..upto(10) }, LogReport { trust: Trust::Suspect, ..upto(10) }]
    {
        let mut outage = Outage::new(&[1, 2, 3]);
        outage.returns(1, &upto(10));
        outage.returns(2, &corrupted);
        assert_eq!(outage.after(100 * WAIT_FOR_ABSENT_NODE_MS), None);
        assert_eq!((outage.returns(3, &upto(20)), outage.risk()), (Some(3), None));
    }
}

#[test]
fn a_possible_loss_stays_until_it_is_acknowledged() {
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.returns(3, &upto(10));
    assert_eq!(outage.after(WAIT_FOR_ABSENT_NODE_MS), Some(3));
    assert_eq!(outage.script.state.risky_elections().count(), 1);
    outage.advance(Bound::LossAcknowledged);
    assert_eq!(outage.risk(), None);
}

#[test]
fn a_recorded_commit_outranks_a_newer_epoch_that_a_snapshot_brings_back() {
    for (is_recorded, leader) in [(false, 2), (true, 1)] {
        let mut outage = Outage::new(&[1, 2, 3]);
        (1..=3).for_each(|id| _ = outage.returns(id, &upto(10)));
        outage.script.isr("t", 0, &[1, 2, 3]);
        if is_recorded {
            outage.advance(Bound::Commit(Offset(10), LeaderEpoch(0)));
        }
        let mut loader = record::Loader::default();
        record::visit(&outage.script.state, |key, value| {
            loader.add(&key, &value).expect("a record")
        });
        outage.script.state = loader.finish().expect("a state");
        (1..=3).for_each(|id| outage.script.fence(id));
        outage.returns(1, &upto(10));
        outage.returns(2, &log(&[(0, 0), (1, 5)], 7));
        assert_eq!((outage.returns(3, &upto(10)), outage.risk()), (Some(leader), None));
    }
}

#[test]
fn a_stale_tail_does_not_extend_a_log_that_retention_emptied() {
    let emptied = LogReport { start: Offset(10), ..log(&[], 10) };
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.returns(1, &upto(12));
    outage.returns(2, &emptied);
    assert_eq!(outage.returns(3, &emptied), Some(2));
}

fn stopped(end: i64) -> LogReport {
    LogReport { trust: Trust::Stopped, ..upto(end) }
}

#[test]
fn after_clean_stops_any_majority_elects_as_after_a_crash() {
    for [behind, ahead] in [[1, 2], [1, 3], [2, 3]] {
        let mut outage = Outage::new(&[1, 2, 3]);
        outage.returns(behind, &stopped(5));
        outage.returns(ahead, &stopped(10));
        assert_eq!((outage.after(WAIT_FOR_ALL_MS), outage.risk()), (Some(ahead), None));
    }
}

#[test]
fn a_clean_stop_lets_a_replica_lead_alone_only_if_none_went_on_without_it() {
    for replicas in [&[2, 3][..], &[1, 2, 3]] {
        for (id, leader) in [(2, None), (3, Some(3))] {
            let mut outage = Outage::new(replicas);
            outage.returns(id, &stopped(10));
            assert_eq!((outage.after(WAIT_FOR_ALL_MS), outage.risk()), (leader, None));
        }
    }
}

#[test]
fn a_clean_stop_does_not_vouch_for_a_corrupt_a_contradicted_or_another_log() {
    for (ineligible, elr_member) in [
        (stopped(5), LogReport { corrupt: 1, ..stopped(10) }),
        (LogReport { high_watermark: Offset(11), ..stopped(11) }, stopped(10)),
        (stopped(10), upto(10)),
    ] {
        let mut outage = Outage::new(&[1, 2, 3]);
        outage.returns(1, &ineligible);
        outage.returns(3, &elr_member);
        assert_eq!(outage.after(WAIT_FOR_ABSENT_NODE_MS - 1), None, "{elr_member:?}");
    }
}

#[test]
fn a_cluster_that_waits_for_ever_does_so_after_clean_stops_too() {
    let mut outage = Outage::new(&[1, 2, 3]);
    let wait = [("purlin.election.wait.ms".to_owned(), "-1".to_owned())];
    let cluster = super::super::configs::ConfigResource::BrokerDefault;
    outage.script.state.configs.insert_mut(cluster, std::sync::Arc::new(wait.into()));
    outage.returns(1, &stopped(10));
    outage.returns(3, &stopped(10));
    assert_eq!(outage.after(100 * WAIT_FOR_ABSENT_NODE_MS), None);
    assert_eq!(outage.returns(2, &stopped(10)), Some(1));
}

#[test]
fn only_a_planned_stop_of_most_replicas_leaves_a_leader_in_the_minority() {
    for (replicas, insync_min, is_planned, expected) in [
        (&[1, 2, 3][..], "2", true, true),
        (&[1, 2, 3], "2", false, false),
        (&[1, 2, 3], "1", true, true),
        (&[1, 2, 3], "1", false, false),
        (&[1, 2], "2", true, false),
    ] {
        let mut script = Script::with_brokers(3);
        script.by_hand("t", &[replicas], &[("min.insync.replicas", insync_min)]);
        script.state.features.insert_mut(FEATURE_NAME.to_owned(), LEVEL);
        let topic = script.state.topic_by_name("t").expect("there").id;
        for (id, expected) in [(3, false), (2, expected)] {
            script.change(id, true, is_planned).expect("fences");
            assert_eq!(script.state.is_left_in_minority(topic, PartitionIndex(0)), expected);
        }
    }
}

#[test]
fn with_a_minimum_of_one_the_last_follower_to_stop_resumes_without_its_leader() {
    for (replicas, followers) in [(&[1, 2, 3][..], &[3, 2][..]), (&[1, 2], &[2])] {
        let mut outage = Outage::after_stops(replicas, followers);
        // They register before the controller has missed node 1.
        followers.iter().for_each(|id| outage.restart(*id));
        outage.script.fence(1);
        followers.iter().for_each(|id| outage.report(*id, &stopped(10)));
        assert_eq!((outage.after(WAIT_FOR_ALL_MS), outage.risk()), (Some(2), None));
        assert_eq!(outage.script.partition("t", 0).elr, []);
    }
}

#[test]
fn a_released_replica_waits_for_the_leader_that_went_on_without_it() {
    let mut outage = Outage::after_stops(&[1, 2, 3], &[3, 2]);
    let release = IsrChange { lost: vec![NodeId(2)], ..outage.script.isr_change("t", 0, &[1]) };
    assert_eq!(outage.script.alter_isr(1, release).map(|partition| partition.elr), Ok(Vec::new()));
    outage.script.fence(1);
    outage.returns(2, &stopped(10));
    outage.returns(3, &stopped(10));
    assert_eq!(outage.after(100 * WAIT_FOR_ABSENT_NODE_MS), None);
    assert_eq!((outage.returns(1, &stopped(11)), outage.risk()), (Some(1), None));
}

#[test]
fn a_retained_replica_does_not_delay_a_leader_that_has_crashed() {
    let mut outage = Outage::after_stops(&[1, 2], &[2]);
    outage.returns(1, &LogReport { trust: Trust::Suspect, ..upto(10) });
    assert_eq!(outage.after(WAIT_FOR_SECOND_MS), Some(1));
}

#[test]
fn before_version_11_no_replica_is_retained() {
    let mut outage = Outage::after_stops(&[1, 2], &[]);
    outage.script.state.features.insert_mut(FEATURE_NAME.to_owned(), 10);
    outage.script.change(2, false, true).expect("grants the stop");
    assert_eq!(outage.script.partition("t", 0).elr, []);
}

/// Node 2 has stepped aside with the longest log, and the other witness has lost its tail.
fn reopening() -> Outage {
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.restart(2);
    outage.set_usable(2, false);
    outage.returns(1, &upto(9));
    outage.returns(3, &LogReport { trust: Trust::Incomplete, ..upto(9) });
    outage
}

#[test]
fn an_election_waits_for_a_replica_that_is_being_reopened() {
    let mut outage = reopening();
    assert_eq!(outage.after(WAIT_FOR_SECOND_MS - 1), None);
    outage.set_usable(2, true);
    assert_eq!(outage.after(0), None, "its report is yet to come");
    outage.report(2, &upto(10));
    assert_eq!(outage.after(0), Some(2));
}

#[test]
fn a_replica_that_stays_offline_delays_an_election_only_for_a_while() {
    let mut outage = reopening();
    assert_eq!(outage.after(WAIT_FOR_SECOND_MS), Some(1));
    let (_, _, election) = outage.script.state.risky_elections().next().expect("recorded");
    assert_eq!((election.risk, &election.absent[..]), (Risk::NoEligibleLog, &[NodeId(2)][..]));

    let mut outage = Outage::new(&[1, 2, 3]);
    outage.restart(1);
    outage.set_usable(1, false);
    outage.returns(2, &upto(10));
    outage.returns(3, &upto(10));
    assert_eq!((outage.after(WAIT_FOR_ALL_MS), outage.risk()), (Some(2), None));
}

#[test]
fn a_log_that_an_offline_replica_did_not_confirm_is_a_risk_until_that_is_in_sync() {
    let mut outage = Outage::new(&[1, 2]);
    outage.restart(1);
    outage.set_usable(1, false);
    outage.returns(2, &upto(10));
    assert_eq!(outage.after(WAIT_FOR_SECOND_MS), Some(2));
    assert_eq!(outage.risk(), Some(Risk::Unconfirmed));
    outage.set_usable(1, true);
    outage.script.isr("t", 0, &[1, 2]);
    assert_eq!(outage.risk(), None);
}

#[test]
fn a_report_counts_only_in_its_leader_epoch() {
    let mut outage = Outage::new(&[1, 2]);
    outage.returns(1, &upto(10));
    outage.restart(2);
    let topic = outage.script.state.topic_by_name("t").expect("there").id;
    let earlier = LeaderEpoch(outage.script.partition("t", 0).leader_epoch.0 - 1);
    let logs = vec![(
        PartitionId::new(topic, PartitionIndex(0)),
        LogReport { leader_epoch: earlier, ..upto(10) },
    )];
    let reports = LogReports { node_id: NodeId(2), broker_epoch: outage.script.epoch(2), logs };
    outage.recovery.report(0, &outage.script.state, reports);
    assert_eq!(outage.after(WAIT_FOR_ABSENT_NODE_MS), None);
}

#[test]
fn a_log_is_reported_only_once_it_is_flushed() {
    let report = |flushed| {
        let inspection = Inspection {
            leader_epoch: LeaderEpoch(1),
            start: Offset::ZERO,
            end: Offset(10),
            flushed: Offset(flushed),
            high_watermark: Offset::ZERO,
            epochs: vec![(LeaderEpoch(0), Offset::ZERO)],
            holes: 0,
            lost_tail: false,
            lacks_committed: false,
        };
        inspection.report(Trust::Restarted)
    };
    assert_eq!(report(9), None);
    assert_eq!(report(10), Some(LogReport { leader_epoch: LeaderEpoch(1), ..upto(10) }));
}

#[test]
fn an_announced_stop_holds_back_acknowledgements_and_a_crash_does_not() {
    for is_announced in [true, false] {
        let mut outage = Outage::new(&[1, 2, 3]);
        (1..=3).for_each(|id| _ = outage.returns(id, &upto(10)));
        outage.script.isr("t", 0, &[1, 2, 3]);
        let mut departures = Departures::default();
        if is_announced {
            departures.note_stop(NodeId(2), outage.script.epoch(2));
        }
        for id in [3, 2] {
            outage.script.fence(id);
            let state = &outage.script.state;
            let topic = state.topic_by_name("t").expect("there");
            assert_eq!(
                departures.observe_partition(state, NodeId(1), topic, PartitionIndex(0)),
                is_announced
            );
        }
    }
}

#[test]
fn two_logs_that_were_never_created_outvote_a_corrupt_one() {
    for (corrupt, high_watermark, leader) in [(1, 0, 2), (0, 0, 3), (1, 1, 3)] {
        let mut outage = Outage::new(&[1, 2, 3]);
        let written = LogReport { corrupt, high_watermark: Offset(high_watermark), ..upto(4) };
        outage.returns(1, &wiped());
        outage.returns(2, &wiped());
        assert_eq!(outage.returns(3, &written), Some(leader));
    }
}

/// A log that was missing at the start, and has since copied up to `end` without getting in sync.
fn copied(end: i64) -> LogReport {
    LogReport { trust: Trust::Incomplete, ..upto(end) }
}

#[test]
fn two_logs_that_were_created_late_outvote_a_corrupt_one_that_they_have_copied_from() {
    let corrupt = LogReport { corrupt: 3, ..log(&[(0, 0), (1, 11)], 15) };
    for (second, third, leader) in
        [(copied(8), copied(8), 2), (copied(4), copied(8), 3), (wiped(), copied(8), 3)]
    {
        // Node 1 is outside the ELR, as it is once it has yielded.
        let mut outage = Outage::new(&[1, 2, 3]);
        outage.returns(2, &second);
        assert_eq!(outage.returns(3, &third), None);
        assert_eq!(outage.returns(1, &corrupt), Some(leader), "{second:?} {third:?}");
        assert_eq!(outage.risk(), None);
    }
}

#[test]
fn two_incomplete_copies_do_not_outvote_a_log_that_may_hold_committed_records() {
    let corrupt = LogReport { corrupt: 3, ..upto(15) };
    let committed = |report| LogReport { high_watermark: Offset(2), ..report };
    for (case, first, second) in [
        ("the longest log is intact", upto(15), copied(8)),
        ("it knows of a commit", committed(corrupt.clone()), copied(8)),
        ("a copy knows of a commit", corrupt.clone(), committed(copied(8))),
        ("a log is no copy of it", LogReport { corrupt: 3, ..log(&[(1, 0)], 15) }, copied(8)),
    ] {
        let mut outage = Outage::new(&[1, 2, 3]);
        outage.returns(2, &second);
        outage.returns(3, &wiped());
        assert_eq!(outage.returns(1, &first), Some(1), "{case}");
        assert_eq!(outage.risk(), Some(Risk::NoEligibleLog), "{case}");
    }

    let mut outage = Outage::new(&[1, 2, 3]);
    let topic = outage.script.state.topics.get_mut("t").expect("there");
    let bounds = LogBounds { log_start: Offset(2), ..LogBounds::default() };
    topic.bounds.insert_mut(PartitionIndex(0), bounds);
    outage.returns(2, &copied(8));
    outage.returns(3, &copied(8));
    assert_eq!(outage.returns(1, &corrupt), Some(1), "the log start proves a commit");
    assert_eq!(outage.risk(), Some(Risk::NoEligibleLog));

    let mut outage = Outage::new(&[2, 1, 3]);
    outage.returns(2, &upto(8));
    outage.returns(3, &copied(8));
    let incomplete = LogReport { trust: Trust::Incomplete, ..corrupt };
    assert_eq!(outage.returns(1, &incomplete), Some(1), "only one copy was missing");
    assert_eq!(outage.risk(), Some(Risk::NoEligibleLog));
}

#[test]
fn an_incomplete_copy_and_a_corrupt_log_wait_for_an_absent_witness() {
    for (third, leader) in [(upto(15), 3), (copied(4), 2)] {
        let mut outage = Outage::new(&[1, 2, 3]);
        outage.returns(1, &LogReport { corrupt: 3, ..upto(15) });
        outage.returns(2, &copied(8));
        assert_eq!(
            outage.after(2 * WAIT_FOR_ABSENT_NODE_MS),
            None,
            "node 3 may have the only copy"
        );
        assert_eq!(outage.returns(3, &third), Some(leader), "{third:?}");
        assert_eq!(outage.risk(), None);
    }
}

#[test]
fn a_corrupt_witness_leads_two_incomplete_copies_which_may_repair_it() {
    let mut outage = Outage::new(&[1, 2, 3]);
    outage.returns(1, &copied(8));
    outage.returns(2, &copied(8));
    assert_eq!(outage.returns(3, &LogReport { corrupt: 3, ..upto(15) }), Some(3));
    assert_eq!(outage.risk(), None);
}
