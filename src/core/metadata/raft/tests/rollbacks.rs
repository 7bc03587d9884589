//! Rollbacks that the model has traces for, on openraft and the real shells.

use super::faults::grant_vote;
use super::members::{purge_the_log, register};
use super::mesh::{Group, wait};
use crate::messages::types::Vote;
use crate::state::{AllocateProducerIds, Command, UnregisterBroker};
use purlin_base::types::NodeId;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_commits_nothing_with_a_voter_that_forgot_its_vote() {
    let mut group = Group::new(3, 3).await;
    let [deposed, faulty, bystander] = group.roles().await;
    let copy = group.node(faulty.0).disk.fork();
    group.mesh.isolate(deposed, &group.ids(), true);
    let leader = group.node(deposed.0).handle().clone();
    let broker_epoch = leader.image().broker(deposed).expect("registered").epoch;
    let command =
        Command::AllocateProducerIds(AllocateProducerIds { node_id: deposed, broker_epoch });
    assert!(leader.propose_within(command, Duration::from_millis(100)).await.is_err());
    let committed = group.commit(bystander).await;
    let applied = leader.status().last_applied_index;
    assert!(leader.status().last_log_index > applied, "it has an entry to commit");

    group.kill(faulty, None).await;
    group.restore(faulty, copy);
    group.mesh.isolate(bystander, &group.ids(), true);
    group.mesh.isolate(deposed, &[faulty], false);
    group.restart(faulty).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(leader.status().last_applied_index, applied);
    group.mesh.isolate(bystander, &group.ids(), false);
    assert!(group.commit(bystander).await > committed);
    group.recovered().await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_meets_its_own_vote_of_a_later_term_is_elected_anew() {
    let group = Group::new(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let forgotten = group.node(leader.0).handle().status().term + 100;
    group.mesh.isolate(follower, &group.ids(), true);
    grant_vote(&group, follower.0, Vote::new(forgotten, leader.0.unsigned_abs().into())).await;
    group.mesh.isolate(follower, &group.ids(), false);
    let status = async || {
        Some(group.node(leader.0).handle().status()).filter(|status| status.term >= forgotten)
    };
    assert!(wait("the later term", status).await.term > forgotten);
    group.commit(leader).await;
    group.recovered().await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_start_that_a_voter_knows_only_from_a_snapshot_exposes_a_rollback() {
    let mut group = Group::with_entries_kept(3, 3, 0).await;
    group.finalize().await;
    group.agree().await;
    group.kill(NodeId(3), None).await;
    let copy = group.node(3).disk.fork();
    group.kill(NodeId(1), None).await;
    group.restart(NodeId(3)).await;
    register(group.node(3)).await;
    purge_the_log(group.node(group.controller().await.0).handle()).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    group.restart(NodeId(1)).await;
    group.agree().await;
    assert!(group.mesh.pieces() > 0);

    group.kill(NodeId(2), None).await;
    group.kill(NodeId(3), None).await;
    group.restore(NodeId(3), copy);
    group.restart(NodeId(3)).await;
    assert!(group.elects_nobody().await);
    assert_eq!(group.node(1).handle().faults().rolled_back, [NodeId(3)]);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_alone_knows_of_its_demotion_still_helps_to_elect_another() {
    let mut group = Group::new(4, 3).await;
    let leaving = group.controller().await;
    let leader = group.node(leaving.0).handle().clone();
    let voters = leader.status().voters;
    let others: Vec<NodeId> = voters.into_iter().filter(|id| *id != leaving).collect();
    group.mesh.lose_new_voters(true);
    let removal = Command::UnregisterBroker(UnregisterBroker { node_id: leaving });
    assert!(leader.propose_within(removal, Duration::from_millis(500)).await.is_err());
    assert!(leader.status().learners.contains(&leaving));
    assert!(group.node(others[1].0).handle().status().is_changing_voters);

    drop(leader);
    group.kill(leaving, None).await;
    group.kill(others[0], None).await;
    group.mesh.lose_new_voters(false);
    group.restart(leaving).await;
    assert!(!group.elects_nobody().await);
    group.commit(others[1]).await;
    group.stop().await;
}
