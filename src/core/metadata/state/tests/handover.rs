//! Planned changes of leader: the clearance, the calls that precede it, and the stop.

use super::super::handover::preparation::{
    APPROACH_MS, DRAIN_MS, FORCED_MS, HandoverRequest, Next, Preparation, RESPONSE_VALID_MS,
    Readiness,
};
use super::super::handover::stop::{Backlog, StopFacts, StopSequence, StopStep, TRANSFER_AFTER_MS};
use super::super::proposal::Proposal;
use super::*;
use crate::state::handover::{ApprovedTransfers, DueTransfers, PlannedChange, Transfer};

const STOP_MS: u64 = 30_000;

/// Node 1 leads two partitions on three nodes.
fn cluster() -> Script {
    let mut script = versions::upgraded();
    script.by_hand("t", &[&[1, 2, 3], &[1, 2, 3]], &[]);
    script
}

fn move_to(partition: i32, replicas: Option<&[i32]>) -> PlannedChange {
    let replicas = replicas.map(|ids| ids.iter().copied().map(NodeId).collect());
    let partitions =
        vec![Reassignment { topic: "t".into(), partition: PartitionIndex(partition), replicas }];
    Command::AlterReassignments(AlterReassignments {
        partitions,
        allow_replication_factor_change: true,
    })
    .into()
}

fn election() -> PlannedChange {
    Command::ElectLeaders(ElectLeaders { kind: ElectionKind::Preferred, partitions: None }).into()
}

fn drain() -> PlannedChange {
    let change = ConfigChange::Replace(vec![(configs::DRAIN.into(), Some("true".into()))]);
    let resources =
        vec![ConfigAlteration { resource: configs::ConfigResource::Broker(NodeId(1)), change }];
    Command::AlterConfigs(AlterConfigs { resources, validate_only: false }).into()
}

fn fencing(script: &Script, id: i32, fenced: bool) -> PlannedChange {
    let broker_epoch = script.epoch(id);
    let change = FencingChange {
        node_id: NodeId(id),
        broker_epoch,
        fenced,
        in_controlled_shutdown: !fenced,
    };
    Command::ChangeFencing(ChangeFencing { changes: vec![change] }).into()
}

fn due(script: &Script, change: &PlannedChange) -> DueTransfers {
    change.dry_run(&script.state, script.index)
}

/// Applies the entry from its stored bytes.
fn write(script: &mut Script, change: PlannedChange, cleared: &[Transfer]) -> Response {
    let entry = change.0.with_approved_transfers(&script.state, cleared.iter().copied().collect());
    let entry: Proposal = codec::decode(1, &codec::encode(1, &entry)).unwrap();
    script.index += 1;
    entry.apply(&mut script.state, script.index, &mut Delta::default())
}

fn write_drained(script: &mut Script, change: PlannedChange) {
    let cleared = due(script, &change).optional;
    write(script, change, &cleared);
}

fn leaders(script: &Script) -> [i32; 2] {
    [0, 1].map(|index| script.partition("t", index).leader.map_or(-1, |id| id.0))
}

/// Both partitions prefer node 2.
fn misplaced() -> (Script, DueTransfers) {
    let mut script = cluster();
    (0..2).for_each(|index| script.reassign("t", index, Some(&[2, 1, 3])).unwrap());
    let due = due(&script, &election());
    (script, due)
}

fn request(next: &Next) -> Option<(HandoverRequest, usize)> {
    let Next::Query(leader_calls) = next else { return None };
    Some((leader_calls[0].request, leader_calls[0].transfers.len()))
}

#[test]
fn an_election_moves_only_the_leaders_that_are_cleared() {
    let (mut script, due) = misplaced();
    let before = script.partition("t", 0);
    let Response::ElectLeaders(results) = write(&mut script, election(), &due.optional[1..]) else {
        panic!("not in kind")
    };
    let kinds: Vec<_> =
        results.into_iter().map(|one| one.outcome.map_err(|refusal| refusal.kind)).collect();
    assert_eq!(kinds, [Err(RefusalKind::PreferredLeaderNotAvailable), Ok(())]);
    assert_eq!((script.partition("t", 0), leaders(&script)), (before, [1, 2]));
}

#[test]
fn a_clearance_counts_only_for_its_successor_and_its_epoch() {
    let mut script = cluster();
    let cleared = due(&script, &drain()).optional;
    script.fence(2);
    write(&mut script, drain(), &cleared);
    assert_eq!(leaders(&script), [1, 1], "node 3 was not drained to");

    let (mut script, due) = misplaced();
    script.reassign("t", 0, Some(&[2, 1])).unwrap();
    write(&mut script, election(), &due.optional);
    assert_eq!(leaders(&script), [1, 2]);
}

#[test]
fn a_postponed_drain_survives_a_failure_and_tries_each_successor() {
    let mut script = cluster();
    assert_eq!(PlannedChange::postponed(&script.state, 0), None);
    write(&mut script, drain(), &[]);
    let successor = |script: &Script, attempt| {
        due(script, &PlannedChange::postponed(&script.state, attempt).unwrap()).optional[0]
            .successor
            .0
    };
    assert_eq!([successor(&script, 0), successor(&script, 1)], [2, 3]);
    let failure = fencing(&script, 3, true);
    write(&mut script, failure, &[]);
    assert_eq!(leaders(&script), [1, 1]);
    let postponed = PlannedChange::postponed(&script.state, 0).unwrap();
    write_drained(&mut script, postponed);
    assert_eq!(leaders(&script), [2, 2]);
    assert_eq!(PlannedChange::postponed(&script.state, 0), None);
    invariants::check(&script.state);
}

#[test]
fn an_isr_change_that_would_complete_a_move_is_made_but_keeps_the_leader() {
    let mut script = cluster();
    script.reassign("t", 0, Some(&[1])).unwrap();
    script.reassign("t", 0, Some(&[2])).unwrap();
    let changes = vec![script.isr_change("t", 0, &[1, 2])];
    let join = AlterPartitions { node_id: NodeId(1), broker_epoch: script.epoch(1), changes };
    write(&mut script, Command::AlterPartitions(join).into(), &[]);
    assert!(script.show("t", 0).starts_with("2,1 / 2,1 /  / 1 @"), "{}", script.show("t", 0));
    let postponed = PlannedChange::postponed(&script.state, 0).unwrap();
    write_drained(&mut script, postponed);
    assert!(script.show("t", 0).starts_with("2 / 2 /  / 2 @"), "{}", script.show("t", 0));
}

#[test]
fn a_cancellation_is_refused_while_it_would_drop_an_undrained_leader() {
    let mut script = cluster();
    script.reassign("t", 0, Some(&[1])).unwrap();
    script.reassign("t", 0, Some(&[2, 3])).unwrap();
    script.isr("t", 0, &[1, 2]);
    write_drained(&mut script, election());
    let Response::AlterReassignments(results) = write(&mut script, move_to(0, None), &[]) else {
        panic!("not in kind")
    };
    assert_eq!(results[0].as_ref().unwrap_err().kind, RefusalKind::ReassignmentInProgress);
    assert_eq!(leaders(&script), [2, 1]);
    write_drained(&mut script, move_to(0, None));
    assert_eq!(leaders(&script), [1, 1]);
}

#[test]
fn a_leader_that_fails_or_stops_needs_no_clearance() {
    for fenced in [true, false] {
        let mut script = cluster();
        let change = fencing(&script, 1, fenced);
        assert_eq!(due(&script, &change).optional, []);
        write(&mut script, change, &[]);
        assert_eq!(leaders(&script), [2, 2]);
    }
}

#[test]
fn nothing_is_sealed_before_it_is_close_and_a_slow_partition_holds_back_no_other() {
    let (script, due) = misplaced();
    let [slow, quick] = due.optional[..] else { panic!("{due:?}") };
    let mut preparation = Preparation::default();
    assert_eq!(
        request(&preparation.next(0, &script.state, &due)),
        Some((HandoverRequest::Approach, 2))
    );
    preparation.record_response(1, HandoverRequest::Approach, quick, Readiness::Ready);
    assert_eq!(
        request(&preparation.next(1, &script.state, &due)),
        Some((HandoverRequest::Approach, 1))
    );
    preparation.record_response(2, HandoverRequest::Approach, slow, Readiness::Unready);
    assert_eq!(
        request(&preparation.next(2, &script.state, &due)),
        Some((HandoverRequest::Drain, 1))
    );
    preparation.record_response(3, HandoverRequest::Drain, quick, Readiness::Ready);
    assert_eq!(
        preparation.next(3, &script.state, &due),
        Next::Write([quick].into_iter().collect())
    );
    let late = preparation.next(3 + RESPONSE_VALID_MS, &script.state, &due);
    assert_eq!(
        late,
        Next::Write(ApprovedTransfers::default()),
        "the seal may expire before the commit"
    );
}

#[test]
fn a_leader_stays_if_it_does_not_respond_or_its_successor_misses_the_seal() {
    let (script, due) = misplaced();
    let mut preparation = Preparation::default();
    preparation.next(0, &script.state, &due);
    preparation.record_response(1, HandoverRequest::Approach, due.optional[0], Readiness::Ready);
    let next = preparation.next(APPROACH_MS, &script.state, &due);
    assert_eq!(request(&next), Some((HandoverRequest::Drain, 1)));
    preparation.record_response(
        APPROACH_MS,
        HandoverRequest::Drain,
        due.optional[0],
        Readiness::Pending,
    );
    let next = preparation.next(APPROACH_MS + DRAIN_MS, &script.state, &due);
    assert_eq!(next, Next::Write(ApprovedTransfers::default()));
}

#[test]
fn a_forced_transfer_gets_its_time_only_while_its_leader_responds() {
    let script = cluster();
    let due = due(&script, &fencing(&script, 1, false));
    let mut preparation = Preparation::collecting(STOP_MS);
    let collect = HandoverRequest::Collect(script.epoch(due.forced[0].successor.0));
    assert_eq!(request(&preparation.next(0, &script.state, &due)), Some((collect, 2)));
    preparation.record_response(FORCED_MS, collect, due.forced[0], Readiness::Pending);
    let next = preparation.next(FORCED_MS, &script.state, &due);
    assert_eq!(request(&next), Some((collect, 1)));
}

/// The step of node 1, whose followers 2 and 3 lack so many offsets of each partition.
fn stop_step(
    sequence: &mut StopSequence,
    script: &Script,
    now_ms: u64,
    missing: [[i64; 2]; 2],
    is_last_upload_done: bool,
) -> StopStep {
    let topic_id = script.state.topic_by_name("t").unwrap().id;
    let backlog = |(index, [two, three]): (i32, [i64; 2])| Backlog {
        topic_id,
        partition: PartitionIndex(index),
        missing: Some((
            script.partition("t", index).leader_epoch,
            vec![(NodeId(2), two), (NodeId(3), three)],
        )),
    };
    let backlogs: Vec<_> = (0..).zip(missing).map(backlog).collect();
    let facts = StopFacts {
        state: &script.state,
        voters: &[],
        backlogs: &backlogs,
        has_quorum: true,
        may_stop: false,
        is_last_upload_done,
    };
    sequence.next(now_ms, &facts)
}

fn pass_on(script: &mut Script, step: StopStep) {
    let StopStep::PassOn(transfers) = step else { panic!("{step:?}") };
    let (change, _) = PlannedChange::for_stopping_leader(&script.state, &transfers);
    write(script, change, &transfers);
}

#[test]
fn a_stop_passes_each_partition_to_its_furthest_follower_as_late_as_it_must() {
    let mut script = cluster();
    let mut sequence = StopSequence::new(NodeId(1), 0, STOP_MS, 0);
    let missing = [[9, 5], [9, 0]];
    assert_eq!(stop_step(&mut sequence, &script, 0, missing, true), StopStep::Wait);
    let step = stop_step(&mut sequence, &script, TRANSFER_AFTER_MS, missing, true);
    pass_on(&mut script, step);
    assert_eq!(leaders(&script), [1, 3]);
    assert_eq!(stop_step(&mut sequence, &script, STOP_MS - 1, missing, true), StopStep::Wait);
    let step = stop_step(&mut sequence, &script, STOP_MS, missing, true);
    pass_on(&mut script, step);
    assert_eq!(leaders(&script), [3, 3]);
    assert_eq!(stop_step(&mut sequence, &script, STOP_MS, missing, true), StopStep::RequestStop);
}

#[test]
fn an_ordinary_stop_asks_at_once_and_one_with_an_upload_moves_its_leaders_first() {
    let mut script = cluster();
    let mut sequence = StopSequence::new(NodeId(1), 0, STOP_MS, 0);
    let drained = [[0; 2]; 2];
    assert_eq!(stop_step(&mut sequence.clone(), &script, 0, drained, true), StopStep::RequestStop);
    assert_eq!(stop_step(&mut sequence, &script, 0, drained, false), StopStep::Wait);
    let step = stop_step(&mut sequence, &script, 1, drained, false);
    pass_on(&mut script, step);
    assert_eq!(leaders(&script), [2, 2]);
    assert_eq!(stop_step(&mut sequence, &script, 2, drained, false), StopStep::StartLastUpload);
    assert_eq!(stop_step(&mut sequence, &script, 3, drained, false), StopStep::Wait);
    assert_eq!(stop_step(&mut sequence, &script, 4, drained, true), StopStep::RequestStop);
}

#[test]
fn a_stop_that_no_controller_confirms_collects_from_the_other_leaders() {
    let script = cluster();
    let mut sequence = StopSequence::new(NodeId(2), 0, STOP_MS, 0);
    assert_eq!(stop_step(&mut sequence, &script, 0, [[0; 2]; 2], true), StopStep::RequestStop);
    let StopStep::Collect(collection) = stop_step(&mut sequence, &script, 1, [[0; 2]; 2], true)
    else {
        panic!("it still waits")
    };
    assert_eq!((collection.transfers.len(), collection.within_ms), (2, STOP_MS - 1));
    assert!(collection.must_announce);
}
