//! Scripts: a partition's life in a few lines, and what must hold after each.

use super::*;
use purlin_base::types::{BrokerEpoch, PartitionEpoch};
use std::collections::BTreeSet;

const ME: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// A replica with a log that ends at `end`, all of it flushed, and a high watermark of 0.
struct Script {
    state: State,
    now_ms: i64,
}

impl Script {
    fn new(end: i64) -> Self {
        let log = LogView { start: Offset(0), end: Offset(end), flushed: Offset(end) };
        Self { state: State::new(ME, Settings::default(), log, Offset(0)), now_ms: 0 }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        step(&mut self.state, input)
    }

    fn lead(
        &mut self,
        epoch: i32,
        version: i32,
        replicas: &[NodeId],
        isr: &[NodeId],
    ) -> Vec<Effect> {
        let replicas = replicas
            .iter()
            .map(|node| (*node, Some(BrokerEpoch(i64::from(node.0) * 10))))
            .collect();
        self.step(Input::Lead {
            epoch: LeaderEpoch(epoch),
            partition_epoch: PartitionEpoch(version),
            replicas,
            isr: isr.iter().copied().collect(),
            elr: BTreeSet::new(),
            now_ms: self.now_ms,
        })
    }

    fn append(&mut self, end: i64) -> Vec<Effect> {
        self.step(Input::Appended { end: Offset(end) })
    }

    fn flush(&mut self, upto: i64) -> Vec<Effect> {
        self.step(Input::Flushed { upto: Offset(upto) })
    }

    fn fetch(&mut self, follower: NodeId, epoch: i32, end: i64, flushed: i64) -> Vec<Effect> {
        self.step(Input::Fetched {
            follower,
            leader_epoch: LeaderEpoch(epoch),
            broker_epoch: BrokerEpoch(i64::from(follower.0) * 10),
            end: Offset(end),
            flushed: Offset(flushed),
            now_ms: self.now_ms,
        })
    }

    fn watermark(&self) -> i64 {
        self.state.high_watermark().0
    }
}

fn proposed(effects: &[Effect]) -> Option<Vec<NodeId>> {
    effects.iter().find_map(|effect| match effect {
        Effect::ProposeIsr(proposal) => Some(proposal.isr.iter().map(|(node, _)| *node).collect()),
        _ => None,
    })
}

#[test]
fn a_group_of_one_commits_what_it_flushed() {
    let mut script = Script::new(5);
    let effects = script.lead(3, 0, &[ME], &[ME]);
    assert_eq!(
        effects,
        [
            Effect::RecordEpoch { epoch: LeaderEpoch(3), start: Offset(5) },
            Effect::AdvanceHighWatermark(Offset(5))
        ]
    );
    assert_eq!(script.append(8), [Effect::RequestFlush]);
    assert_eq!(script.watermark(), 5, "appended is not committed");
    assert_eq!(script.flush(7), [Effect::AdvanceHighWatermark(Offset(7))]);
    assert_eq!(script.flush(7), []);
    assert_eq!(script.flush(8), [Effect::AdvanceHighWatermark(Offset(8))]);
}

#[test]
fn write_caching_commits_what_is_appended() {
    let mut script = Script::new(0);
    script.step(Input::Configured(Settings { write_caching: true, ..Settings::default() }));
    script.lead(0, 0, &[ME], &[ME]);
    assert_eq!(script.append(4), [Effect::AdvanceHighWatermark(Offset(4))]);
    // Turning it off asks for the flush that was saved, and never takes anything back.
    let effects = script.step(Input::Configured(Settings::default()));
    assert_eq!(effects, [Effect::RequestFlush]);
    assert_eq!(script.watermark(), 4);
    assert_eq!(script.append(6), [Effect::RequestFlush]);
    assert_eq!(script.watermark(), 4);
}

/// A leader with `write.caching` that has committed 4 records, and appended a marker and a record.
fn cached_with_marker(isr: &[NodeId]) -> (Script, Vec<Effect>) {
    let mut script = Script::new(0);
    script.step(Input::Configured(Settings { write_caching: true, ..Settings::default() }));
    script.lead(0, 0, &[ME, TWO, THREE], isr);
    script.append(4);
    script.fetch(TWO, 0, 4, 0);
    script.state.note_markers(Offset(5));
    let effects = script.append(5);
    script.append(6);
    script.fetch(TWO, 0, 6, 0);
    (script, effects)
}

#[test]
fn write_caching_commits_a_marker_only_once_the_isr_has_flushed_it() {
    let (mut script, effects) = cached_with_marker(&[ME, TWO]);
    assert_eq!((effects, script.watermark()), (vec![Effect::RequestFlush], 4));
    script.flush(5);
    assert_eq!(script.watermark(), 4, "the follower has not flushed it");
    script.fetch(TWO, 0, 6, 5);
    assert_eq!(script.watermark(), 6);
    assert_eq!(script.append(7), [], "records are cached again");

    assert_eq!(proposed(&script.fetch(THREE, 0, 7, 4)), None, "it could lose the marker");
    assert_eq!(proposed(&script.fetch(THREE, 0, 7, 5)), Some(vec![ME, TWO, THREE]));
}

#[test]
fn an_unflushed_tail_of_an_earlier_run_is_not_committed_by_an_election() {
    let log = LogView { start: Offset(0), end: Offset(9), flushed: Offset(6) };
    let mut state = State::new(ME, Settings::default(), log, Offset(4));
    let effects = step(
        &mut state,
        Input::Lead {
            epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(0),
            replicas: vec![(ME, Some(BrokerEpoch(1)))],
            isr: BTreeSet::from([ME]),
            elr: BTreeSet::new(),
            now_ms: 0,
        },
    );
    assert!(effects.contains(&Effect::RequestFlush));
    assert_eq!(state.high_watermark(), Offset(6));
    assert!(!state.knows_high_watermark(), "the epoch starts at 9");
    step(&mut state, Input::Flushed { upto: Offset(9) });
    assert!(state.knows_high_watermark());
}

#[test]
fn the_watermark_waits_for_every_member_of_the_isr_in_this_epoch() {
    let mut script = Script::new(10);
    script.lead(1, 0, &[ME, TWO, THREE], &[ME, TWO, THREE]);
    assert_eq!(script.watermark(), 0, "nobody reported in this epoch yet");
    script.fetch(TWO, 1, 10, 10);
    assert_eq!(script.watermark(), 0);
    script.fetch(THREE, 1, 10, 7);
    assert_eq!(script.watermark(), 7, "flushed counts, not fetched");
    script.fetch(THREE, 1, 10, 10);
    assert_eq!(script.watermark(), 10);
}

#[test]
fn scenario_06_a_fetch_of_an_older_epoch_counts_for_nothing() {
    let mut script = Script::new(10);
    script.lead(2, 0, &[ME, TWO], &[ME, TWO]);
    assert_eq!(script.fetch(TWO, 1, 10, 10), []);
    assert_eq!(script.watermark(), 0);
    // Nor does a fetch by an earlier registration of the follower (scenario 12).
    let stale = script.step(Input::Fetched {
        follower: TWO,
        leader_epoch: LeaderEpoch(2),
        broker_epoch: BrokerEpoch(19),
        end: Offset(10),
        flushed: Offset(10),
        now_ms: 0,
    });
    assert_eq!(stale, []);
}

#[test]
fn scenario_07_an_open_expansion_counts_with_the_union() {
    let mut script = Script::new(0);
    script.lead(1, 0, &[ME, TWO], &[ME]);
    let effects = script.fetch(TWO, 1, 0, 0);
    assert_eq!(proposed(&effects), Some(vec![ME, TWO]));
    script.append(5);
    script.flush(5);
    assert_eq!(script.watermark(), 0, "the joiner counts before the controller answered");
    script.fetch(TWO, 1, 5, 5);
    assert_eq!(script.watermark(), 5);
}

#[test]
fn scenario_08_and_09_an_open_shrink_never_commits_on_the_smaller_set() {
    let mut script = Script::new(0);
    script.lead(1, 0, &[ME, TWO], &[ME, TWO]);
    script.fetch(TWO, 1, 0, 0);
    script.append(5);
    script.flush(5);
    script.now_ms = 60_000;
    let effects = script.step(Input::Tick { now_ms: 60_000 });
    assert_eq!(proposed(&effects), Some(vec![ME]));
    assert_eq!(script.watermark(), 0);
    // No answer, more time: still no second proposal and no commit.
    assert_eq!(script.step(Input::Tick { now_ms: 120_000 }), []);
    assert_eq!(script.watermark(), 0);
    // The controller's decision alone ends it.
    script.lead(1, 1, &[ME, TWO], &[ME]);
    assert_eq!(script.watermark(), 5);
}

#[test]
fn a_refused_proposal_leaves_the_decided_isr() {
    let mut script = Script::new(0);
    script.lead(1, 4, &[ME, TWO], &[ME]);
    script.fetch(TWO, 1, 0, 0);
    script.append(3);
    script.flush(3);
    assert_eq!(script.step(Input::IsrRefused { partition_epoch: PartitionEpoch(3) }), []);
    assert_eq!(
        script.step(Input::IsrRefused { partition_epoch: PartitionEpoch(4) }),
        [Effect::AdvanceHighWatermark(Offset(3))]
    );
}

#[test]
fn a_follower_that_was_refused_while_it_stopped_joins_right_after_its_restart() {
    let mut script = Script::new(0);
    script.lead(1, 4, &[ME, TWO], &[ME]);
    assert_eq!(proposed(&script.fetch(TWO, 1, 0, 0)), Some(vec![ME, TWO]));
    script.step(Input::IsrRefused { partition_epoch: PartitionEpoch(4) });
    script.lead(1, 4, &[ME, TWO], &[ME]);
    assert_eq!(proposed(&script.fetch(TWO, 1, 0, 0)), None, "it would be refused again");
    script.step(Input::Lead {
        epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(4),
        replicas: vec![(ME, Some(BrokerEpoch(10))), (TWO, None)],
        isr: [ME].into(),
        elr: BTreeSet::new(),
        now_ms: 0,
    });
    script.lead(1, 4, &[ME, TWO], &[ME]);
    assert_eq!(proposed(&script.fetch(TWO, 1, 0, 0)), None, "proposed already");
    assert_eq!(script.state.leader().expect("leads").isr_maximal(), [ME, TWO].into());
}

#[test]
fn scenario_13_a_follower_below_the_start_of_the_epoch_may_not_join() {
    let mut script = Script::new(10);
    script.lead(5, 0, &[ME, TWO, THREE], &[ME, THREE]);
    assert_eq!(proposed(&script.fetch(TWO, 5, 9, 9)), None);
    assert_eq!(proposed(&script.fetch(TWO, 5, 10, 9)), None, "fetched is not flushed");
    assert_eq!(proposed(&script.fetch(TWO, 5, 10, 10)), Some(vec![ME, TWO, THREE]));
}

#[test]
fn scenario_14_a_follower_that_registered_anew_is_unknown_again() {
    let mut script = Script::new(0);
    script.lead(1, 0, &[ME, TWO], &[ME, TWO]);
    script.fetch(TWO, 1, 0, 0);
    script.append(4);
    script.flush(4);
    script.fetch(TWO, 1, 4, 3);
    assert_eq!(script.watermark(), 3);
    let replicas = vec![(ME, Some(BrokerEpoch(10))), (TWO, Some(BrokerEpoch(99)))];
    script.step(Input::Lead {
        epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(1),
        replicas,
        isr: BTreeSet::from([ME, TWO]),
        elr: BTreeSet::new(),
        now_ms: 0,
    });
    script.append(9);
    script.flush(9);
    assert_eq!(script.watermark(), 3);
    let leader = script.state.leader().expect("leads");
    let (_, progress) = leader.followers().next().expect("one follower");
    assert_eq!(progress.end, None);
}

/// A follower that has everything does not say so again, so no change of ISR or fencing may make
/// the leader forget it.
#[test]
fn a_follower_stays_known_over_changes_that_are_not_its_own() {
    let mut script = Script::new(0);
    script.lead(1, 0, &[ME, TWO], &[ME, TWO]);
    script.append(4);
    script.flush(4);
    script.fetch(TWO, 1, 4, 4);
    assert_eq!(script.watermark(), 4);
    let known = |epoch: Option<i64>, partition_epoch: i32, isr: &[NodeId]| Input::Lead {
        epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(partition_epoch),
        replicas: vec![(ME, Some(BrokerEpoch(10))), (TWO, epoch.map(BrokerEpoch))],
        isr: isr.iter().copied().collect(),
        elr: BTreeSet::new(),
        now_ms: 0,
    };
    let of_two = |script: &Script| {
        let leader = script.state.leader().expect("leads");
        let (_, progress) = leader.followers().next().expect("one follower");
        (progress.end, progress.broker_epoch)
    };
    let registered = of_two(&script).1;
    script.step(known(None, 1, &[ME]));
    assert_eq!(of_two(&script), (Some(Offset(4)), None), "fenced, and out of the ISR");
    script.step(known(registered.map(|epoch| epoch.0), 2, &[ME]));
    assert_eq!(of_two(&script), (Some(Offset(4)), registered), "unfenced, the same process");
}

#[test]
fn scenario_16_the_watermark_is_frozen_below_min_isr() {
    let mut script = Script::new(0);
    script.step(Input::Configured(Settings { min_insync_replicas: 2, ..Settings::default() }));
    script.lead(1, 0, &[ME, TWO], &[ME]);
    assert!(!script.state.has_enough_replicas());
    script.append(5);
    assert_eq!(script.flush(5), []);
    // A group of one caps the wanted number (KIP-966), or it could never be written.
    script.lead(2, 1, &[ME], &[ME]);
    assert!(script.state.has_enough_replicas());
    assert_eq!(script.watermark(), 5);
}

#[test]
fn a_follower_that_keeps_up_with_the_last_fetch_stays_in() {
    let mut script = Script::new(0);
    script.lead(1, 0, &[ME, TWO], &[ME, TWO]);
    for round in 1..=10 {
        script.now_ms = round * 20_000;
        // Each fetch has what the leader had at the fetch before, while the leader goes on.
        script.fetch(TWO, 1, (round - 1) * 5, (round - 1) * 5);
        script.append(round * 5);
        script.flush(round * 5);
        assert_eq!(proposed(&script.step(Input::Tick { now_ms: round * 20_000 })), None);
    }
    assert_eq!(proposed(&script.step(Input::Tick { now_ms: 300_000 })), Some(vec![ME]));
}

/// Three records are committed, and then follower two fetches from offset 1.
fn with_a_loss() -> (Script, Vec<Effect>) {
    let mut script = Script::new(3);
    script.lead(1, 0, &[ME, TWO], &[ME, TWO]);
    script.fetch(TWO, 1, 3, 3);
    assert_eq!(script.watermark(), 3);
    let effects = script.fetch(TWO, 1, 1, 1);
    (script, effects)
}

#[test]
fn a_member_that_has_lost_committed_records_leaves_the_isr_and_the_elr() {
    let (_, effects) = with_a_loss();
    let [Effect::ProposeIsr(proposal)] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!((proposed(&effects), &proposal.lost), (Some(vec![ME]), &vec![TWO]));
}

#[test]
fn a_report_from_before_a_loss_does_not_bring_a_follower_back() {
    let (mut script, _) = with_a_loss();
    script.lead(1, 1, &[ME, TWO], &[ME]);
    let late = Input::Reported {
        follower: TWO,
        leader_epoch: LeaderEpoch(1),
        broker_epoch: BrokerEpoch(20),
        end: Offset(3),
        flushed: Offset(3),
        now_ms: 0,
    };
    assert_eq!(proposed(&script.step(late)), None);
    assert_eq!(proposed(&script.fetch(TWO, 1, 3, 3)), Some(vec![ME, TWO]));
}

#[test]
fn a_log_that_has_matched_is_not_truncated_in_that_epoch() {
    let mut script = Script::new(3);
    script.step(Input::Follow { leader: TWO, epoch: LeaderEpoch(5) });
    let mut respond = |reply| {
        script.step(Input::FetchResponded {
            leader_epoch: LeaderEpoch(5),
            fetch_offset: Offset(3),
            reply,
        })
    };
    let shorter = FetchReply::OutOfRange { start: Offset(0), end: Offset(1) };
    assert_eq!(respond(shorter), [Effect::Truncate { to: Offset(1), unclean: false }]);
    respond(FetchReply::Records { high_watermark: Offset(0), log_start: Offset(0) });
    assert_eq!(respond(shorter), []);
}

#[test]
fn a_fetch_outside_the_leaders_range_is_not_served_and_the_follower_moves_into_it() {
    let mut leader = Script::new(9);
    leader.lead(1, 0, &[ME, TWO], &[ME]);
    leader.step(Input::StartRaised { start: Offset(5) });
    let validations = [4, 5, 9, 10].map(|end| {
        let claim = FetchClaim {
            follower: TWO,
            broker_epoch: BrokerEpoch(20),
            leader_epoch: LeaderEpoch(1),
            end: Offset(end),
            last_epoch: LeaderEpoch::NONE,
        };
        leader.state.validate_fetch(&claim, (LeaderEpoch::NONE, Offset::NONE))
    });
    let out = FetchValidation::OutOfRange;
    let served = FetchValidation::Serve;
    assert_eq!(validations, [out, served, served, out]);

    let restart = Effect::Restart { at: Offset(5), unclean: false };
    for (end, effect) in [(4, restart), (10, Effect::Truncate { to: Offset(9), unclean: false })] {
        let mut follower = Script::new(end);
        follower.step(Input::Follow { leader: TWO, epoch: LeaderEpoch(1) });
        let reply = FetchReply::OutOfRange { start: Offset(5), end: Offset(9) };
        let response = Input::FetchResponded {
            leader_epoch: LeaderEpoch(1),
            fetch_offset: Offset(end),
            reply,
        };
        assert_eq!(follower.step(response), [effect]);
    }
}

#[test]
fn a_log_that_ends_at_the_leaders_start_in_a_forgotten_epoch_begins_anew() {
    let mut leader = Script::new(9);
    leader.lead(3, 0, &[ME, TWO], &[ME]);
    leader.step(Input::StartRaised { start: Offset(5) });
    let is_sent_back = |start, end, last_epoch, epoch_end| {
        let claim = FetchClaim {
            follower: TWO,
            broker_epoch: BrokerEpoch(20),
            leader_epoch: LeaderEpoch(3),
            end: Offset(end),
            last_epoch: LeaderEpoch(last_epoch),
        };
        leader.state.cannot_compare(&claim, Offset(start), Offset(epoch_end))
    };
    assert!(is_sent_back(0, 5, 1, 5));
    assert!(!is_sent_back(5, 5, 1, 5), "it has no records");
    assert!(!is_sent_back(0, 5, 1, 7) && !is_sent_back(0, 7, 1, 7), "its epoch is known here");
    assert!(!is_sent_back(0, 5, 3, 5), "it copied from this leader");

    let epoch = LeaderEpoch(1);
    let end = Offset(5);
    let mut follower = Script::new(5);
    follower.step(Input::Follow { leader: TWO, epoch: LeaderEpoch(3) });
    let input_of =
        |reply| Input::FetchResponded { leader_epoch: LeaderEpoch(3), fetch_offset: end, reply };
    follower.step(input_of(FetchReply::Records { high_watermark: end, log_start: Offset(0) }));
    let reply = FetchReply::Diverging { epoch, end, log_start: end, local: (epoch, end) };
    assert_eq!(follower.step(input_of(reply)), [Effect::Restart { at: end, unclean: false }]);
}

#[test]
fn losing_the_leadership_is_told_once_and_old_news_is_ignored() {
    let mut script = Script::new(0);
    script.lead(4, 0, &[ME, TWO], &[ME]);
    assert_eq!(script.step(Input::Follow { leader: TWO, epoch: LeaderEpoch(3) }), []);
    assert!(script.state.leader().is_some());
    let effects = script.step(Input::Follow { leader: TWO, epoch: LeaderEpoch(5) });
    assert_eq!(effects, [Effect::LeadershipLost]);
    assert_eq!(script.lead(4, 9, &[ME], &[ME]), [], "epoch 4 is over");
    script.append(3);
    assert_eq!(
        script.step(Input::FetchResponded {
            leader_epoch: LeaderEpoch(5),
            fetch_offset: Offset(3),
            reply: FetchReply::Records { high_watermark: Offset(7), log_start: Offset(0) },
        }),
        [Effect::AppendFetched, Effect::AdvanceHighWatermark(Offset(3))],
        "never past the own end"
    );
}

#[test]
fn scenario_31_a_failed_storage_gives_up_and_never_comes_back() {
    let mut script = Script::new(0);
    script.lead(1, 0, &[ME], &[ME]);
    script.append(5);
    let effects = script.step(Input::StorageFailed);
    assert_eq!(effects, [Effect::LeadershipLost, Effect::GiveUpLeadership]);
    assert_eq!(script.flush(5), []);
    assert_eq!(script.lead(2, 1, &[ME], &[ME]), []);
    assert_eq!(script.watermark(), 0);
}

/// Or the leader never heard that this replica has everything on disk, and it stayed out of the ISR
/// until the next write (seed 1007353922268 of `replicas`).
#[test]
fn a_follower_reports_its_flush_also_when_all_was_deleted_meanwhile() {
    let mut script = Script::new(0);
    script.step(Input::Follow { leader: TWO, epoch: LeaderEpoch(5) });
    let reply = |fetch_offset, log_start| Input::FetchResponded {
        leader_epoch: LeaderEpoch(5),
        fetch_offset: Offset(fetch_offset),
        reply: FetchReply::Records { high_watermark: Offset(2), log_start: Offset(log_start) },
    };
    script.step(reply(0, 0));
    script.append(2);
    let effects = script.step(reply(2, 2));
    assert!(effects.contains(&Effect::RaiseStart(Offset(2))), "{effects:?}");
    script.step(Input::StartRaised { start: Offset(2) });
    let effects = script.flush(2);
    assert!(matches!(effects[..], [Effect::ReportFlushed(FlushReport { flushed: Offset(2), .. })]));
}

#[test]
fn deleting_records_raises_the_watermark_with_the_start() {
    let mut script = Script::new(10);
    script.lead(0, 0, &[ME, TWO], &[ME, TWO]);
    let effects = script.step(Input::StartRaised { start: Offset(6) });
    assert_eq!(effects, [Effect::AdvanceHighWatermark(Offset(6))]);
    assert_eq!(script.state.log().start, Offset(6));
}

#[test]
fn a_follower_that_fetches_but_never_flushes_leaves_the_isr_until_it_does() {
    let stall = || {
        let mut script = Script::new(0);
        script.step(Input::Configured(Settings { min_insync_replicas: 2, ..Settings::default() }));
        script.lead(1, 0, &[ME, TWO], &[ME, TWO]);
        script.append(5);
        script.flush(5);
        script.fetch(TWO, 1, 5, 0);
        assert_eq!(script.step(Input::Tick { now_ms: 0 }), []);
        script.now_ms = Settings::default().lag_ms_max + 1;
        script.fetch(TWO, 1, 5, 0);
        (proposed(&script.step(Input::Tick { now_ms: script.now_ms })), script)
    };
    assert_eq!(purlin_base::types::mutant::Mutant::LagByLogEnd.with(stall).0, None);
    let (shrunk, mut script) = stall();
    assert_eq!(shrunk, Some(vec![ME]));
    assert_eq!(proposed(&script.lead(1, 1, &[ME, TWO], &[ME])), None);
    assert_eq!(proposed(&script.fetch(TWO, 1, 5, 0)), None);
    assert_eq!(proposed(&script.fetch(TWO, 1, 5, 5)), Some(vec![ME, TWO]));
}

/// A leader of epoch 1 whose followers lack offsets 5 to 8.
fn ahead_of_its_followers() -> Script {
    let mut script = Script::new(5);
    script.lead(1, 1, &[ME, TWO, THREE], &[ME, TWO, THREE]);
    script.fetch(TWO, 1, 5, 5);
    script.fetch(THREE, 1, 5, 5);
    script.append(9);
    script
}

#[test]
fn a_handover_waits_for_the_successor_and_a_stop_for_the_whole_isr() {
    let mut script = ahead_of_its_followers();
    let mut handover = HandoverState::default();
    assert_eq!(handover.drain_to(&script.state, LeaderEpoch(0), TWO, 0), Drain::Done);
    assert_eq!(handover.drain_to(&script.state, LeaderEpoch(2), TWO, 0), Drain::Pending);
    assert_eq!(
        handover.write_admission(&script.state, || 0),
        WriteAdmission::Open,
        "other epochs seal nothing"
    );
    assert_eq!(handover.drain_to(&script.state, LeaderEpoch(1), TWO, 0), Drain::Pending);
    script.fetch(TWO, 1, 9, 5);
    assert_eq!(handover.drain_to(&script.state, LeaderEpoch(1), TWO, 1), Drain::Done);
    assert_eq!(handover.stop(&script.state, 1), Some(vec![(TWO, 0), (THREE, 4)]));
    script.fetch(THREE, 1, 9, 5);
    script.append(12);
    let later = handover.stop(&script.state, seal::SEAL_MS);
    assert_eq!(later, Some(vec![(TWO, 0), (THREE, 0)]), "a stop seals only once");
    script.lead(3, 3, &[ME, TWO, THREE], &[ME, TWO]);
    assert_eq!(
        handover.write_admission(&script.state, || 3),
        WriteAdmission::CommitFirst,
        "it still stops"
    );
}

#[test]
fn the_seal_of_a_collection_ends_when_its_collector_is_back_in_sync() {
    let mut script = ahead_of_its_followers();
    let mut handover = HandoverState::default();
    let write_admission = |handover: &HandoverState, script: &Script| {
        handover.write_admission(&script.state, || 2_000)
    };
    // The script's registration of this follower is 20.
    let [earlier, current] = [19, 20].map(|epoch| (TWO, BrokerEpoch(epoch)));
    script.lead(1, 2, &[ME, TWO, THREE], &[ME]);
    assert_eq!(handover.collect(&script.state, LeaderEpoch(1), earlier, 0), Drain::Pending);
    assert_eq!(write_admission(&handover, &script), WriteAdmission::CommitFirst);
    script.fetch(TWO, 1, 9, 9);
    script.lead(1, 3, &[ME, TWO, THREE], &[ME, TWO]);
    assert_eq!(write_admission(&handover, &script), WriteAdmission::Open);

    script.append(12);
    assert_eq!(handover.collect(&script.state, LeaderEpoch(1), current, 1), Drain::Pending);
    handover.collect(&script.state, LeaderEpoch(1), earlier, 2);
    assert_eq!(
        write_admission(&handover, &script),
        WriteAdmission::CommitFirst,
        "a late call ends no seal"
    );

    let mut handover = HandoverState::default();
    handover.drain_to(&script.state, LeaderEpoch(1), TWO, 0);
    handover.collect(&script.state, LeaderEpoch(1), earlier, 0);
    assert_eq!(
        write_admission(&handover, &script),
        WriteAdmission::CommitFirst,
        "a change may rest on that seal"
    );
}

#[test]
fn a_successor_is_close_once_it_fetches_a_backlog_in_time() {
    use seal::CATCH_UP_MS_MAX;
    let mut script = ahead_of_its_followers();
    let mut handover = HandoverState::default();
    let mut approach =
        |script: &Script, now_ms| handover.approach(&script.state, LeaderEpoch(1), TWO, now_ms);
    assert_eq!(approach(&script, 0), Drain::Pending);
    assert_eq!(approach(&script, CATCH_UP_MS_MAX + 1), Drain::Behind);
    script.append(20);
    script.fetch(TWO, 1, 9, 9);
    assert_eq!(approach(&script, 5 * CATCH_UP_MS_MAX), Drain::Pending, "it came too late");
    script.append(30);
    script.fetch(TWO, 1, 20, 20);
    assert_eq!(approach(&script, 6 * CATCH_UP_MS_MAX), Drain::Done, "although writes go on");
    assert_eq!(
        handover.write_admission(&script.state, || 6 * CATCH_UP_MS_MAX),
        WriteAdmission::Open
    );
}

#[test]
fn a_handover_that_does_not_finish_stalls_no_writes() {
    use seal::{PAUSE_MS, RETRY_MS, SEAL_MS};
    let mut script = ahead_of_its_followers();
    let mut handover = HandoverState::default();
    let drains = [0, RETRY_MS - 1]
        .map(|now_ms| handover.drain_to(&script.state, LeaderEpoch(1), TWO, now_ms));
    assert_eq!(drains, [Drain::Pending, Drain::Pending]);
    let admissions =
        [0, PAUSE_MS, SEAL_MS].map(|now_ms| handover.write_admission(&script.state, || now_ms));
    assert_eq!(
        admissions,
        [WriteAdmission::Paused, WriteAdmission::CommitFirst, WriteAdmission::Open]
    );

    script.fetch(TWO, 1, 9, 9);
    script.append(12);
    let again = handover.drain_to(&script.state, LeaderEpoch(1), TWO, SEAL_MS);
    assert_eq!(again, Drain::Pending, "the next attempt seals the new end");
    script.lead(3, 3, &[ME, TWO, THREE], &[ME, TWO]);
    assert_eq!(
        handover.write_admission(&script.state, || SEAL_MS),
        WriteAdmission::Open,
        "a new leadership"
    );
}

/// A hundred records a tick, which `THREE` fetches `behind` records late. Returns the ticks after
/// which a commit waited, and whether the follower was proposed.
fn catch_up(behind: i64, last_fetch: i64) -> (Vec<i64>, bool) {
    let mut script = Script::new(100);
    script.lead(0, 0, &[ME, TWO, THREE], &[ME, TWO]);
    let mut waits = Vec::new();
    let mut joins = false;
    for end in 101..800 {
        script.append(end);
        script.flush(end);
        script.fetch(TWO, 0, end, end);
        if script.watermark() < end {
            waits.push((end - 101) / 100);
        }
        if end <= last_fetch
            && proposed(&script.fetch(THREE, 0, end - behind, end - behind)).is_some()
        {
            joins = true;
            script.step(Input::IsrRefused { partition_epoch: PartitionEpoch(0) });
            assert_eq!(script.watermark(), end, "a refusal ends the wait");
        }
        if end % 100 == 0 {
            script.step(Input::Tick { now_ms: 0 });
        }
    }
    waits.dedup();
    (waits, joins)
}

#[test]
fn commits_wait_for_a_distant_follower_to_join_and_back_off_if_it_is_refused() {
    assert_eq!(catch_up(3, i64::MAX), (vec![2, 3, 5], true));
}

#[test]
fn commits_do_not_wait_for_a_follower_that_is_far_behind_or_has_stopped() {
    assert_eq!(catch_up(15, i64::MAX), (vec![], false));
    assert_eq!(catch_up(3, 300), (vec![2], false));
}
