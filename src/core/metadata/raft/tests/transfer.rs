//! The controller hands its role to another voter.

use super::mesh::{Group, wait};
use super::*;
use crate::controller::membership::succession::RESIGN_PAUSE_MS;
use crate::state::configs::ConfigResource;
use crate::state::{
    AlterConfigs, Command, ConfigAlteration, ConfigChange, UnregisterBroker, configs,
};
use purlin_admin_api::quorum::{ControllerMove, ControllerOutcome, MoveOutcome, VoteMove};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A group at the latest version, whose voters have ended the waits after their start.
async fn finalised(nodes: i32, voters: usize) -> Group {
    let group = Group::new(nodes, voters).await;
    group.finalize().await;
    sleep(Duration::from_secs(5)).await;
    group.agree().await;
    group
}

async fn order(group: &Group, through: NodeId, to: Option<NodeId>) -> ControllerOutcome {
    let member = group.node(through.0).handle();
    member.handover().move_controller(ControllerMove { to }, false).await.expect("answered")
}

#[track_caller]
fn assert_failed(outcome: &ControllerOutcome, words: &str) {
    let has_words = matches!(outcome, ControllerOutcome::Failed(text) if text.contains(words));
    assert!(has_words, "{outcome:?}");
}

fn term(group: &Group, id: NodeId) -> u64 {
    group.node(id.0).handle().status().term
}

async fn drain(group: &Group, id: NodeId) {
    let change = ConfigChange::Replace(vec![(configs::DRAIN.into(), Some("true".into()))]);
    let resources = vec![ConfigAlteration { resource: ConfigResource::Broker(id), change }];
    let command = Command::AlterConfigs(AlterConfigs { resources, validate_only: false });
    let member = group.node(id.0).handle();
    member.propose(command).await.expect("committed");
    assert!(member.image().state().broker_flags(id).is_draining());
}

#[tokio::test(start_paused = true)]
async fn the_role_moves_within_a_lease_and_no_broker_is_fenced() {
    let group = finalised(3, 3).await;
    let [from, other, to] = group.roles().await;
    let member = group.node(other.0).handle();
    let entries = member.image().applied_count();
    let dry_run_result =
        member.handover().move_controller(ControllerMove { to: Some(to) }, true).await;
    assert_eq!(dry_run_result.expect("answered"), ControllerOutcome::Moved { from, to });
    assert_eq!(order(&group, other, Some(from)).await, ControllerOutcome::Unchanged(from));

    let began = Instant::now();
    assert_eq!(order(&group, other, Some(to)).await, ControllerOutcome::Moved { from, to });
    assert!(began.elapsed() < RaftTiming::default().lease(), "{:?}", began.elapsed());
    sleep(Duration::from_secs(5)).await;
    assert_eq!(group.controller().await, to);
    let written = member.image().applied_count() - entries;
    assert_eq!(written, 2, "only the new leader's first entry, and one event for the move");

    let outcome = order(&group, to, None).await;
    let next = group.controller().await;
    assert_eq!(outcome, ControllerOutcome::Moved { from: to, to: next });
    group.commit(other).await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_role_moves_to_the_named_voter_although_every_call_is_delayed() {
    const ROUND_TRIP_MS: u64 = 200;
    let group = finalised(3, 3).await;
    let [from, other, to] = group.roles().await;
    group.mesh.set_round_trip(ROUND_TRIP_MS);
    sleep(Duration::from_secs(2)).await;
    let began = Instant::now();
    assert_eq!(order(&group, from, Some(to)).await, ControllerOutcome::Moved { from, to });
    // The confirmation takes up to two, the leader's survey one, and the transfer three.
    let limit = Duration::from_millis(8 * ROUND_TRIP_MS);
    assert!(began.elapsed() < limit, "{:?}", began.elapsed());

    let elected = term(&group, to);
    group.commit(other).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(group.controller().await, to);
    assert_eq!(term(&group, to), elected, "the previous leader's fallback deposes nobody");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_role_stays_until_the_upgrade_is_finalised() {
    let group = Group::new(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let before = term(&group, leader);
    assert_failed(&order(&group, follower, None).await, "purlin cluster upgrade finalize");
    group.node(leader.0).handle().handover().resign().await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(term(&group, leader), before);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_successor_is_refused_without_an_election() {
    let group = finalised(3, 3).await;
    let [leader, follower, absent] = group.roles().await;
    let before = term(&group, leader);
    group.mesh.isolate(absent, &group.ids(), true);
    assert_failed(&order(&group, follower, Some(absent)).await, "is down");
    group.commit(follower).await;
    assert_eq!(term(&group, leader), before);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_nobody_hears_of_ends_in_an_ordinary_election() {
    let group = finalised(3, 3).await;
    let [leader, follower, successor] = group.roles().await;
    let before = term(&group, leader);
    group.mesh.lose_releases();
    let began = Instant::now();
    order(&group, follower, Some(successor)).await;
    group.commit(follower).await;
    assert!(began.elapsed() < RaftTiming::default().overdue(), "{:?}", began.elapsed());
    assert!(term(&group, follower) > before);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_steps_down_if_it_is_cut_off_during_a_transfer() {
    let group = finalised(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let before = term(&group, leader);
    group.mesh.lose_releases();
    let cut = async {
        sleep(RaftTiming::default().lease() / 2).await;
        group.mesh.isolate(leader, &group.ids(), true);
    };
    let (outcome, ()) = tokio::join!(order(&group, leader, Some(follower)), cut);
    assert_failed(&outcome, "did not take over");
    assert_eq!(term(&group, leader), before + 1);
    group.mesh.isolate(leader, &group.ids(), false);
    group.commit(leader).await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_drained_controller_yields_unless_all_voters_are_drained() {
    let group = finalised(3, 3).await;
    let [leader, drained, last] = group.roles().await;
    drain(&group, drained).await;
    drain(&group, leader).await;
    wait("the move", async || (group.controller().await == last).then_some(())).await;
    let before = term(&group, last);
    drain(&group, last).await;
    sleep(Duration::from_millis(RESIGN_PAUSE_MS) + Duration::from_secs(2)).await;
    assert_eq!(term(&group, last), before);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_controllers_vote_moves_and_so_does_an_only_voters() {
    for (nodes, voters) in [(4, 3), (2, 1)] {
        let group = finalised(nodes, voters).await;
        let from = group.controller().await;
        let member = group.node(from.0).handle();
        let to = member.status().learners[0];
        let outcome =
            member.handover().move_vote(VoteMove { from, to }, false).await.expect("answered");
        let MoveOutcome::Moved(after) = outcome else { panic!("{outcome:?}") };
        assert!(after.len() == voters && after.contains(&to) && !after.contains(&from));
        assert!(after.contains(&group.controller().await));
        group.commit(from).await;
        group.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_controller_hands_over_before_it_stops() {
    let mut group = finalised(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let before = term(&group, leader);
    group.node(follower.0).handle().handover().resign().await;
    assert_eq!(term(&group, leader), before);

    let began = Instant::now();
    group.node(leader.0).handle().handover().resign().await;
    let mesh = group.mesh.clone();
    group.node_mut(leader).halt(&mesh, true).await;
    group.commit(follower).await;
    assert!(began.elapsed() < RaftTiming::default().lease(), "{:?}", began.elapsed());
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn another_controller_commits_the_controllers_removal() {
    let mut group = finalised(4, 3).await;
    let removed = group.controller().await;
    let staying = group.ids().into_iter().find(|id| *id != removed).expect("another");
    let member = group.node(staying.0).handle().clone();
    let removal = Command::UnregisterBroker(UnregisterBroker { node_id: removed });
    member.propose(removal).await.expect("committed");
    assert!(member.image().broker(removed).is_none());
    assert!(member.status().controller.is_some_and(|controller| controller != removed));
    group.kill(removed, None).await;
    group.stop().await;
}
