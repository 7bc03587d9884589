//! One voter of three is rolled back, corrupt, slow, hung or full.

use super::super::inspect::Inspection;
use super::super::segments;
use super::members::{propose_on, purge_the_log, register};
use super::mesh::{DIR, Group, wait};
use super::slow_disk::HUNG;
use super::*;
use crate::messages::consensus::VoteRequest;
use crate::messages::types::{LogId, Vote};
use crate::raft::vote_check::RANDOM_TERMS_MAX;
use crate::raft::voter::RESTART_LEASES;
use crate::state::{Command, UnregisterBroker};
use crate::{RaftCall, wire};
use purlin_base::env::disk_memory::MemoryDisk;
use purlin_base::types::mutant::Mutant;
use purlin_security::access::{Change, ScramCredential, ScramMechanism};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// On one thread, which is the reach of a planted bug.
fn block_on<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(test)
}

impl Group {
    /// Commits an entry. The results increase, unless an entry is lost.
    pub(super) async fn commit(&self, through: NodeId) -> i64 {
        let node = self.node(through.0);
        wait("the registration", async || node.handle().image().broker(node.id).map(drop)).await;
        propose_on(node, node.handle()).await
    }

    /// The controller, then its followers.
    pub(super) async fn roles(&self) -> [NodeId; 3] {
        let controller = self.controller().await;
        let mut ids = self.ids();
        ids.sort_by_key(|id| *id != controller);
        ids.try_into().expect("three nodes")
    }

    /// Waits until every member is up to date and votes.
    pub(super) async fn recovered(&self) {
        wait("recovery", async || {
            self.alive().for_each(|node| assert_eq!(node.handle().status().failure, None));
            self.alive().all(|node| !node.handle().faults().recovering).then_some(())
        })
        .await;
        self.agree().await;
    }

    pub(super) fn restore(&mut self, id: NodeId, copy: MemoryDisk) {
        let node = self.node_mut(id);
        node.disk = copy;
        std::fs::remove_dir_all(node.state_dir()).expect("removed");
    }

    pub(super) async fn elects_nobody(&self) -> bool {
        let time_limit = RaftTiming::default().lease() * (RESTART_LEASES + 4);
        timeout(time_limit, self.controller()).await.is_err()
    }

    /// Stops node 1, commits an entry without it, and stops the others.
    async fn stop_in_turn(&mut self) -> i64 {
        self.agree().await;
        self.kill(NodeId(1), None).await;
        let committed = self.commit(NodeId(2)).await;
        self.kill(NodeId(2), None).await;
        self.kill(NodeId(3), None).await;
        committed
    }
}

/// Nodes 1 and 3 run, and both lack the entry that is returned.
async fn rolled_back_beside_a_lagging_voter() -> (Group, i64) {
    let mut group = Group::new(3, 3).await;
    group.kill(NodeId(3), None).await;
    let copy = group.node(3).disk.fork();
    group.restart(NodeId(3)).await;
    register(group.node(3)).await;
    let committed = group.stop_in_turn().await;
    group.restore(NodeId(3), copy);
    group.restart(NodeId(1)).await;
    group.restart(NodeId(3)).await;
    (group, committed)
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_voter_is_detected_and_counts_only_once_it_has_caught_up() {
    let (mut group, committed) = rolled_back_beside_a_lagging_voter().await;
    assert!(group.elects_nobody().await);
    assert_eq!(group.node(1).handle().faults().rolled_back, [NodeId(3)]);
    group.restart(NodeId(2)).await;
    assert!(group.commit(NodeId(1)).await > committed);
    group.recovered().await;
    group.kill(NodeId(2), None).await;
    assert!(group.commit(NodeId(3)).await > committed);
    group.stop().await;
}

#[test]
fn an_undetected_rollback_loses_an_entry_and_its_holder_says_so() {
    Mutant::RolledBackVoterVotes.with(|| {
        block_on(async {
            tokio::time::pause();
            let (mut group, committed) = rolled_back_beside_a_lagging_voter().await;
            assert!(group.commit(NodeId(1)).await <= committed, "the ids are given out again");
            group.restart(NodeId(2)).await;
            let failure = async || group.alive().find_map(|node| node.handle().status().failure);
            let failure = wait("the divergence", failure).await;
            assert!(failure.contains("committed changes were lost"), "{failure}");
            group.stop().await;
        });
    });
}

/// Has a member that knows no leader vote in `term`.
async fn raise_term(group: &Group, id: i32, term: u64) {
    grant_vote(group, id, Vote::new(term, 0)).await;
}

pub(super) async fn grant_vote(group: &Group, id: i32, vote: Vote) {
    let term = vote.leader_id.term;
    let request = VoteRequest::new(vote, Some(LogId::new(vote.leader_id, 1_000)));
    let member = group.node(id).handle();
    let call = wire::pack(&request);
    wait("the later term", async || {
        member.serve_raft(RaftCall::Vote(call.clone())).await.ok()?;
        (member.status().term >= term).then_some(())
    })
    .await;
}

/// Nodes 1 and 3 have gone on without entries that the stopped node 2 has applied. With
/// `outranks`, those are of a later term than their own, and otherwise of an earlier one.
async fn forked(outranks: bool) -> Group {
    // Only the process dies. A power cut could lose the unsynced commit mark, by which node 2 knows
    // what it has applied.
    let kill = async |group: &mut Group| {
        let mesh = group.mesh.clone();
        group.node_mut(NodeId(2)).halt(&mesh, false).await;
    };
    fork_with(outranks, kill).await
}

async fn fork_with(outranks: bool, silence_bystander: impl AsyncFnOnce(&mut Group)) -> Group {
    let mut group = Group::with_entries_kept(3, 3, 0).await;
    group.finalize().await;
    group.agree().await;
    group.kill(NodeId(3), None).await;
    let copy = group.node(3).disk.fork();
    group.restart(NodeId(3)).await;
    register(group.node(3)).await;
    group.agree().await;
    group.kill(NodeId(1), None).await;
    if outranks {
        group.kill(NodeId(2), None).await;
        group.kill(NodeId(3), None).await;
        group.restart(NodeId(2)).await;
        raise_term(&group, 2, 100 * RANDOM_TERMS_MAX).await;
        group.restart(NodeId(3)).await;
    }
    for _ in 0..10 {
        group.commit(NodeId(2)).await;
    }
    silence_bystander(&mut group).await;
    group.kill(NodeId(3), None).await;
    group.restore(NodeId(3), copy);
    group.restart(NodeId(1)).await;
    if !outranks {
        raise_term(&group, 1, 100 * RANDOM_TERMS_MAX).await;
    }
    group.restart(NodeId(3)).await;
    group.commit(NodeId(1)).await;
    register(group.node(1)).await;
    group
}

#[test]
fn a_diverged_voter_is_recorded_although_it_has_a_later_term_or_gets_a_snapshot() {
    for has_later_term in [true, false] {
        let test = async {
            tokio::time::pause();
            let mut group = forked(false).await;
            let term = group.node(1).handle().status().term;
            group.mesh.isolate(NodeId(2), &group.ids(), true);
            group.restart(NodeId(2)).await;
            if has_later_term {
                raise_term(&group, 2, term + 1_000).await;
            } else {
                for _ in 0..20 {
                    group.commit(NodeId(1)).await;
                }
                let controller = group.node(1).handle().status().controller.expect("elected");
                purge_the_log(group.node(controller.0).handle()).await;
            }
            group.mesh.isolate(NodeId(2), &group.ids(), false);
            let failure = wait("the divergence", async || group.node(2).handle().status().failure);
            let failure = failure.await;
            // An append that was prepared before the purge can still overtake the snapshot.
            let evidence: &[&str] = match has_later_term {
                true => &["the controller has committed"],
                false => &["is a registration", "the controller has T"],
            };
            assert!(evidence.iter().any(|phrase| failure.contains(phrase)), "{failure}");
            assert!(group.node(2).handle().report_divergence().await);
            group.commit(NodeId(1)).await;
            let cluster = group.node(1).handle();
            assert_eq!((cluster.status().term, cluster.status().failure), (term, None));
            assert_eq!(cluster.image().state().diverged_nodes(), [NodeId(2)]);
            group.stop().await;
        };
        Mutant::RolledBackVoterVotes.with(|| block_on(test));
    }
}

#[test]
fn the_majority_keeps_its_history_if_all_start_together_and_the_lost_one_has_the_later_term() {
    // The lost history is first the longer one, and then the shorter.
    for commits in [0, 20] {
        let test = async {
            tokio::time::pause();
            let mut group = forked(true).await;
            for _ in 0..commits {
                group.commit(NodeId(1)).await;
            }
            group.agree().await;
            group.kill(NodeId(1), None).await;
            group.kill(NodeId(3), None).await;
            std::fs::remove_dir_all(group.node(2).state_dir()).expect("removed");
            for id in [2, 1, 3] {
                group.restart(NodeId(id)).await;
            }
            goes_on_without_node_2(group).await;
        };
        Mutant::RolledBackVoterVotes.with(|| block_on(test));
    }
}

async fn goes_on_without_node_2(mut group: Group) {
    let failed = async || group.alive().find(|node| node.handle().status().failure.is_some());
    assert_eq!(wait("the divergence", failed).await.id, NodeId(2));
    assert!(group.node(2).handle().report_divergence().await);
    group.kill(NodeId(2), None).await;
    group.commit(NodeId(1)).await;
    assert_eq!(group.node(1).handle().image().state().diverged_nodes(), [NodeId(2)]);
    group.stop().await;
}

#[test]
fn a_witness_that_was_only_cut_off_yields_although_it_has_the_later_term() {
    let test = async {
        tokio::time::pause();
        let cut_off = async |group: &mut Group| group.mesh.isolate(NodeId(2), &group.ids(), true);
        let group = fork_with(true, cut_off).await;
        sleep(Duration::from_secs(10)).await;
        group.mesh.isolate(NodeId(2), &group.ids(), false);
        goes_on_without_node_2(group).await;
    };
    Mutant::RolledBackVoterVotes.with(|| block_on(test));
}

#[test]
fn a_restart_of_all_does_not_wait_for_the_longer_log_of_a_diverged_voter() {
    let test = async {
        tokio::time::pause();
        let mut group = forked(true).await;
        for _ in 0..20 {
            group.commit(NodeId(1)).await;
        }
        group.restart(NodeId(2)).await;
        wait("the divergence", async || group.node(2).handle().status().failure).await;
        assert!(group.node(2).handle().report_divergence().await);
        group.kill(NodeId(2), None).await;
        group.commit(NodeId(1)).await;
        group.agree().await;
        let mesh = group.mesh.clone();
        for id in [1, 3] {
            group.node_mut(NodeId(id)).halt(&mesh, true).await;
        }
        for id in [2, 1, 3] {
            group.restart(NodeId(id)).await;
        }
        let began = tokio::time::Instant::now();
        group.commit(NodeId(1)).await;
        assert!(began.elapsed() < Duration::from_secs(60), "{:?}", began.elapsed());
        assert_eq!(group.node(1).handle().image().state().diverged_nodes(), [NodeId(2)]);
        group.kill(NodeId(2), None).await;
        group.stop().await;
    };
    Mutant::RolledBackVoterVotes.with(|| block_on(test));
}

/// Node 4 has replaced voter 1. Only nodes 1 and 2 run, and neither knows that.
async fn replaced_beside_a_rolled_back_voter() -> (Group, i64) {
    let mut group = Group::new(4, 3).await;
    group.commit(NodeId(2)).await;
    group.agree().await;
    let copy = group.node(2).disk.fork();
    group.kill(NodeId(1), None).await;
    group.commit(NodeId(2)).await;
    let removal = Command::UnregisterBroker(UnregisterBroker { node_id: NodeId(1) });
    group.node(2).handle().propose(removal).await.expect("committed");
    let voters = [2, 3, 4].map(NodeId);
    wait("the new voters", async || {
        group.alive().all(|node| node.handle().status().voters == voters).then_some(())
    })
    .await;
    let committed = group.commit(NodeId(2)).await;
    for id in voters {
        group.kill(id, None).await;
    }
    group.restore(NodeId(2), copy);
    group.restart(NodeId(1)).await;
    group.restart(NodeId(2)).await;
    (group, committed)
}

#[test]
fn a_replaced_and_a_rolled_back_voter_elect_nobody() {
    block_on(async {
        tokio::time::pause();
        let (mut group, committed) = replaced_beside_a_rolled_back_voter().await;
        assert!(group.elects_nobody().await);
        group.restart(NodeId(3)).await;
        group.restart(NodeId(4)).await;
        assert!(group.commit(NodeId(3)).await > committed);
        group.kill(NodeId(1), None).await;
        group.recovered().await;
        group.stop().await;
    });
    Mutant::ColdStartUnchecked.with(|| {
        block_on(async {
            tokio::time::pause();
            let (group, committed) = replaced_beside_a_rolled_back_voter().await;
            assert!(group.commit(NodeId(2)).await <= committed, "the ids are given out again");
            group.stop().await;
        })
    });
}

#[tokio::test(start_paused = true)]
async fn a_voter_with_a_corrupt_log_abstains_across_restarts() {
    let mut group = Group::new(3, 3).await;
    let committed = group.stop_in_turn().await;
    group.node(3).disk.flip_bit(&segments::path(Path::new(DIR), 0), 70, 0);
    group.restart(NodeId(3)).await;
    group.kill(NodeId(3), Some(1)).await;
    group.restart(NodeId(3)).await;
    group.restart(NodeId(1)).await;
    assert!(group.elects_nobody().await);
    assert!(group.node(3).handle().faults().recovering);
    group.restart(NodeId(2)).await;
    assert!(group.commit(NodeId(1)).await > committed);
    group.recovered().await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_or_follower_that_is_rolled_back_or_wiped_beside_running_peers_catches_up() {
    let mut group = Group::new(3, 3).await;
    for (role, wiped) in [(0, false), (1, false), (0, true), (1, true)] {
        let victim = group.roles().await[role];
        let copy = group.node(victim.0).disk.fork();
        let committed = group.commit(victim).await;
        group.kill(victim, None).await;
        match wiped {
            true => group.node_mut(victim).disk = MemoryDisk::new(),
            false => group.restore(victim, copy),
        }
        group.restart(victim).await;
        assert!(group.commit(victim).await > committed);
        group.recovered().await;
    }
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_from_the_time_as_sole_voter_does_not_lead_alone() {
    let mut group = Group::new(2, 3).await;
    let copy = group.node(1).disk.fork();
    group.join(3).await;
    group.settle().await;
    let committed = group.commit(NodeId(2)).await;
    group.kill(NodeId(1), None).await;
    group.restore(NodeId(1), copy);
    group.restart(NodeId(1)).await;
    assert!(group.commit(NodeId(1)).await > committed);
    group.recovered().await;
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_files_rot_still_brings_up_a_new_member() {
    let mut group = Group::new(1, 1).await;
    // Empties the cache of recent entries.
    group.kill(NodeId(1), None).await;
    group.restart(NodeId(1)).await;
    let disk = group.node(1).disk.clone();
    disk.flip_bit(&segments::path(Path::new(DIR), 0), 70, 0);
    group.join(2).await;
    let dir = Path::new(DIR).join("snapshots");
    disk.flip_bit(&dir.join(disk.list(&dir).expect("listed").pop().expect("one").name), 30, 0);
    group.join(3).await;
    group.recovered().await;
    group.stop().await;
}

#[test]
fn a_snapshot_tells_a_running_node_which_users_were_created_again() {
    block_on(async {
        let group = Group::with_entries_kept(3, 3, 0).await;
        group.finalize().await;
        let [leader, away, other] = group.roles().await;
        let set = |user: &str| Change::SetCredential {
            user: user.to_owned(),
            mechanism: ScramMechanism::Sha256,
            credential: ScramCredential::generate(ScramMechanism::Sha256, "password"),
        };
        let controller = group.node(leader.0).handle();
        controller.alter_access(vec![set("ann"), set("bob")]).await.expect("created");
        group.agree().await;
        let rules = || Arc::clone(group.node(away.0).handle().image().state().access());
        let at_login = rules();

        group.mesh.isolate(away, &[leader, other], true);
        controller.alter_access(vec![set("bob").removal(), set("bob")]).await.expect("replaced");
        purge_the_log(controller).await;
        group.mesh.isolate(away, &[leader, other], false);
        group.agree().await;
        assert!(group.mesh.pieces() > 0, "no snapshot was sent");
        assert_eq!(
            ["ann", "bob"].map(|user| rules().user_exists_since(user, &at_login)),
            [true, false]
        );
        assert!(!rules().has_no_deleted_users_since(&at_login));
        group.stop().await;
    });
}

/// Whether a kill during the installation of a snapshot leaves the log purged without one.
async fn purges_before_the_snapshot_is_durable() -> bool {
    let mut group = Group::with_entries_kept(3, 3, 0).await;
    let [leader, away, _] = group.roles().await;
    super::sweep::snapshot(group.node(away.0)).await;
    group.kill(away, None).await;
    purge_the_log(group.node(leader.0).handle()).await;
    group.node(away.0).delay.set(".snapshot.tmp", HUNG);
    group.restart(away).await;
    let node = group.node(away.0);
    let installing = async || (node.delay.waiting.load(Ordering::Relaxed) > 0).then_some(());
    wait("the installation", installing).await;
    let early = wait("the purge to run or to wait", async || {
        let found = Inspection::of(&node.disk.fork(), Path::new(DIR), node.owner()).expect("read");
        let early = found.purged > found.snapshot.last;
        (early || node.handle().faults().sync_overdue.is_some()).then_some(early)
    })
    .await;
    group.kill(away, None).await;
    group.restart(away).await;
    group.recovered().await;
    group.stop().await;
    early
}

#[tokio::test]
async fn a_purge_waits_for_the_durable_snapshot() {
    assert!(!purges_before_the_snapshot_is_durable().await);
}

#[tokio::test]
async fn slow_syncs_neither_depose_a_busy_controller_nor_prevent_an_election() {
    let mut group = Group::new(3, 3).await;
    let [leader, follower, _] = group.roles().await;
    let term = |group: &Group| group.node(follower.0).handle().status().term;
    let before = term(&group);
    group.alive().for_each(|node| node.delay.set("", Duration::from_millis(250)));
    futures::future::join_all((0..6).map(|_| group.commit(leader))).await;
    assert_eq!(term(&group), before);
    group.kill(leader, None).await;
    // Each term takes a slow sync, so none is missed.
    let mut terms = std::collections::BTreeSet::new();
    let watch = async {
        loop {
            terms.extend(Some(term(&group)).filter(|term| *term > before));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        _ = group.commit(follower) => {}
        () = watch => {}
    }
    assert!((1..=5).contains(&terms.len()), "three elections and a skip by each voter: {terms:?}");
    group.alive().for_each(|node| node.delay.set("", Duration::ZERO));
    group.stop().await;
}

#[tokio::test]
async fn a_hung_or_full_voter_is_left_behind_and_returns_by_itself() {
    let case = async |(role, hung): (usize, bool)| {
        let group = Group::new(3, 3).await;
        let roles = group.roles().await;
        let sick = group.node(roles[role].0);
        let healthy = roles[2];
        match hung {
            true => sick.delay.set("", HUNG),
            false => sick.disk.set_capacity(1),
        }
        let reported = || match hung {
            true => sick.handle().faults().sync_overdue.is_some(),
            false => sick.handle().faults().disk_full,
        };
        wait("the fault to be reported", async || {
            group.commit(healthy).await;
            sleep(Duration::from_millis(20)).await;
            reported().then_some(())
        })
        .await;
        let committed = group.commit(healthy).await;
        assert!(group.alive().all(|node| node.handle().status().controller != Some(sick.id)));
        sick.delay.set("", Duration::ZERO);
        sick.disk.set_capacity(u64::MAX);
        assert!(group.commit(sick.id).await > committed);
        wait("the fault to clear", async || (!reported()).then_some(())).await;
        group.recovered().await;
        group.stop().await;
    };
    futures::future::join_all([(0, true), (0, false), (1, true), (1, false)].map(&case)).await;
}

#[tokio::test(start_paused = true)]
async fn a_voter_starts_on_a_full_disk() {
    let mut group = Group::new(3, 3).await;
    let [_, full, healthy] = group.roles().await;
    group.kill(full, None).await;
    group.node(full.0).disk.set_capacity(1);
    group.restart(full).await;
    let committed = group.commit(healthy).await;
    group.node(full.0).disk.set_capacity(u64::MAX);
    assert!(group.commit(full).await > committed);
    group.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_rejects_a_snapshot_only_if_it_has_forgotten_one_of_its_runs() {
    let [voter, learner] = [1, 2].map(NodeId);
    for is_put_back in [false, true] {
        let mut group = Group::with_entries_kept(2, 1, 0).await;
        group.finalize().await;
        let mesh = group.mesh.clone();
        let mut copy = None;
        for run in 0..3 {
            group.agree().await;
            group.node_mut(learner).halt(&mesh, true).await;
            group.node_mut(voter).halt(&mesh, true).await;
            let previous = copy.replace(group.node(1).disk.fork());
            if run == 2 && is_put_back {
                group.restore(voter, previous.expect("copied"));
            }
            group.node(1).clock.advance(10_000);
            for id in if run == 2 { vec![voter] } else { vec![voter, learner] } {
                group.restart(id).await;
                register(group.node(id.0)).await;
            }
        }
        for _ in 0..30 {
            group.commit(voter).await;
        }
        let leader = group.node(1).handle().clone();
        leader.trigger_snapshot().await.expect("asked");
        wait("the snapshot", async || leader.status().snapshot_index).await;
        sleep(Duration::from_secs(1)).await;
        group.restart(learner).await;
        if is_put_back {
            let failure = async || group.node(2).handle().status().failure;
            let failure = wait("the divergence", failure).await;
            assert!(failure.contains("served with broker epoch"), "{failure}");
        } else {
            group.agree().await;
        }
        assert!(mesh.pieces() > 0);
        group.stop().await;
    }
}
