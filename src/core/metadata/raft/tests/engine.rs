//! What the group needs from openraft, and does not get from its defaults.

use super::members::purge_the_log;
use super::mesh::{Group, wait};
use super::*;
use crate::limits::RAFT_SNAPSHOT_PIECE_BYTES;
use crate::messages::consensus::{AppendRequest, AppendResponse, VoteRequest, VoteResponse};
use crate::messages::types::{Vote, log_id, raft_id};
use crate::state::{Command, UnregisterBroker};
use crate::{RaftCall, wire};
use purlin_security::access::{Change, ScramCredential, ScramMechanism};
use std::time::Duration;
use tokio::time::{Instant, sleep};

async fn is_granted(group: &Group, voter: NodeId, candidate: NodeId, term: u64) -> bool {
    let last = log_id(term, raft_id(candidate), 1_000);
    let request = VoteRequest::new(Vote::new(term, raft_id(candidate)), Some(last));
    let call = RaftCall::Vote(wire::pack(&request));
    let response = group.node(voter.0).handle().serve_raft(call).await.expect("answered");
    wire::unpack::<VoteResponse>(&response).expect("a response").vote_granted
}

#[tokio::test(start_paused = true)]
async fn a_follower_votes_for_another_only_after_a_lease_of_silence() {
    let group = Group::new(3, 3).await;
    let [_, follower, competitor] = group.roles().await;
    let term = group.node(follower.0).handle().status().term + 1;
    let half_lease = RaftTiming::default().lease() / 2;
    sleep(20 * half_lease).await;
    group.mesh.isolate(follower, &group.ids(), true);
    sleep(half_lease).await;
    assert!(!is_granted(&group, follower, competitor, term).await);
    sleep(half_lease + Duration::from_millis(5)).await;
    assert!(is_granted(&group, follower, competitor, term).await);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_commits_although_a_round_trip_takes_as_long_as_the_lease() {
    let group = Group::new(3, 3).await;
    let [leader, ..] = group.roles().await;
    let term = group.node(leader.0).handle().status().term;
    let round_trip = RaftTiming::default().lease();
    group.mesh.slow(RaftTiming::default().election_ms_max);
    for _ in 0..5 {
        let began = Instant::now();
        group.commit(leader).await;
        assert!(began.elapsed() < 3 * round_trip, "{:?}", began.elapsed());
    }
    assert_eq!(group.node(leader.0).handle().status().term, term);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_distant_voter_takes_over_in_a_lease_and_a_few_round_trips() {
    const ROUND_TRIP_MS: u64 = 200;
    let mut group = Group::new(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    group.mesh.slow(ROUND_TRIP_MS);
    sleep(Duration::from_secs(2)).await;
    group.kill(leader, None).await;
    let began = Instant::now();
    group.commit(follower).await;
    let limit = RaftTiming::default().lease() + Duration::from_millis(6 * ROUND_TRIP_MS);
    assert!(began.elapsed() < limit, "{:?}", began.elapsed());
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn distant_voters_elect_a_lasting_leader_although_votes_and_surveys_are_delayed() {
    const ROUND_TRIP_MS: u64 = 200;
    let mut group = Group::new(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let member = group.node(follower.0).handle().clone();
    let before = member.status().term;
    group.mesh.set_round_trip(ROUND_TRIP_MS);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(member.status().term, before, "distance alone causes no election");

    group.kill(leader, None).await;
    let began = Instant::now();
    group.commit(follower).await;
    // The voters' stagger is shorter than a round trip, so both may stand.
    let limit = RaftTiming::default().lease() + Duration::from_millis(10 * ROUND_TRIP_MS);
    assert!(began.elapsed() < limit, "{:?}", began.elapsed());
    let elected = member.status().term;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(member.status().term, elected);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_leader_calls_each_member_about_once_in_a_heartbeat() {
    let group = Group::new(5, 3).await;
    sleep(Duration::from_secs(1)).await;
    let before = group.mesh.appends();
    sleep(Duration::from_millis(100 * RaftTiming::default().heartbeat_ms)).await;
    let calls_each = (group.mesh.appends() - before) / 4;
    // The brokers' heartbeats share a confirmation for 50 ms, and no Raft heartbeat goes beside those.
    assert!((50..=120).contains(&calls_each), "{calls_each}");
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_does_not_believe_the_commit_of_a_deposed_leader() {
    let group = Group::new(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let member = group.node(follower.0).handle();
    let own = Vote::new_committed(member.status().term, raft_id(leader));
    group.mesh.isolate(follower, &group.ids(), true);
    sleep(Duration::from_millis(50)).await;
    let next = member.status().last_log_index.expect("it has entries") + 1;
    let id = |index| log_id(own.leader_id.term, own.leader_id.node_id, index);
    let append = async |vote, entries, leader_commit| {
        let request =
            AppendRequest { vote, prev_log_id: Some(id(next - 1)), entries, leader_commit };
        let response = member.serve_raft(RaftCall::Append(wire::pack(&request))).await;
        wire::unpack::<AppendResponse>(&response.expect("answered")).expect("a response")
    };
    let blank = || openraft::Entry { log_id: id(next), payload: openraft::EntryPayload::Blank };
    assert_eq!(append(own, vec![blank()], None).await, AppendResponse::Success);
    let deposed = Vote::new_committed(0, raft_id(leader));
    assert_eq!(append(deposed, vec![], Some(id(next))).await, AppendResponse::HigherVote(own));
    sleep(Duration::from_millis(50)).await;
    assert!(member.image().applied_count() <= next);
    assert_eq!(append(own, vec![blank()], Some(id(next))).await, AppendResponse::Success);
    wait("the commit", async || (member.image().applied_count() > next).then_some(())).await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_removed_gives_way() {
    let mut group = Group::new(4, 3).await;
    let removed = group.controller().await;
    let leader = group.node(removed.0).handle().clone();
    let removal = Command::UnregisterBroker(UnregisterBroker { node_id: removed });
    leader.propose(removal).await.expect("committed");
    let staying = group.ids().into_iter().find(|id| *id != removed).expect("another");
    let successor =
        async || group.node(staying.0).handle().status().controller.filter(|id| *id != removed);
    let successor = wait("another controller", successor).await;
    assert_ne!(leader.status().controller, Some(removed));
    group.commit(successor).await;
    group.kill(removed, None).await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_several_pieces_arrives_although_calls_are_lost_and_repeated() {
    const NAME_BYTES: usize = 200;
    let mut group = Group::with_entries_kept(1, 1, 0).await;
    group.finalize().await;
    let leader = group.node(1).handle().clone();
    let credential = ScramCredential::generate(ScramMechanism::Sha256, "password");
    let user = |number| Change::SetCredential {
        user: format!("{number:0NAME_BYTES$}"),
        mechanism: ScramMechanism::Sha256,
        credential: credential.clone(),
    };
    let users = (0..=RAFT_SNAPSHOT_PIECE_BYTES / NAME_BYTES).map(user).collect();
    leader.alter_access(users).await.expect("created");
    purge_the_log(&leader).await;
    group.mesh.make_noise(1, 30);
    group.join(2).await;
    group.mesh.quiet();
    group.agree().await;
    assert!(group.mesh.pieces() > 1);
    group.stop().await;
}
