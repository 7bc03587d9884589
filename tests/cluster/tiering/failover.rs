//! Leader changes, new replicas, and the loss of the quorum.

use super::s3::Action;
use super::tiered_cluster::{
    EARLIEST, LOCAL, PENDING, TIERED_TOPIC, TieredCluster, is_put, numbered,
};
use crate::audit::{Transactional, committed};
use crate::common::commands::{purlin_at, well_text};
use crate::common::direct::{PRODUCE_VERSION, produce};
use crate::common::wait::{LIMIT, eventually};
use crate::common::{now_ms, purlin};
use crate::recovery::{back_up, restore};
use purlin_base::protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{ProducerEpoch, ProducerId, Sequence};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

// CI has this in `every_replica_shows_one_history` and
// `a_stop_moves_its_leaders_before_it_waits_for_the_bucket`.
#[test]
#[ignore = "tests/tier long"]
fn soak_scenario_4_the_late_requests_of_a_deposed_leader_change_nothing() {
    let site = TieredCluster::with_topic(2, &[1, 2]);
    site.write(0..6);
    let steps = [("PUT", ".data"), ("PUT", ".index"), ("PUT", "/heads/"), ("DELETE", "/heads/")];
    for (round, (method, part)) in (0..).zip(steps) {
        let (start, old, new) = (6 + 6 * round, 1 + round % 2, 2 - round % 2);
        site.wait_for_exactly(0..start);
        let key = format!("node-key-{old}");
        let late = site.when(
            move |it| it.access_key == key && it.method == method && it.key.contains(part),
            Action::Hang,
        );
        site.write(start..start + 3);
        late.wait_for(1);
        site.move_to(&format!("{new},{old}"));
        site.write(start + 3..start + 6);
        site.wait_tiered(start + 6);
        site.heal();
        site.assert_log(0..start + 6);
    }
    site.wait_for_exactly(0..30);
    assert_eq!(site.offset(PENDING), 30);
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_5_and_7_a_leader_with_other_segments_covers_counts_and_expires_each_offset_once() {
    let mut site = TieredCluster::start(3, "purlin.remote.sweep.interval.ms=300");
    site.cluster.output("cluster config set log.segment.bytes=4096");
    site.cluster.output("cluster config set log.segment.bytes=3000 --node 2");
    site.create(
        &[1, 2, 3],
        "remote.storage.enable=true local.retention.bytes=8000 retention.bytes=26000",
    );
    site.write(0..11);
    site.wait_for(PENDING, 11);
    let has_segment = |site: &mut TieredCluster, id| {
        site.cluster.node(id).data().join(format!("logs/t-0/{:020}.log", 9)).exists()
    };
    assert!(has_segment(&mut site, 1) && !has_segment(&mut site, 2));
    site.move_to("2,1,3");
    site.write(11..24);
    site.wait_for_exactly(0..24);
    site.wait_for(LOCAL, 16);
    site.assert_log(0..24);

    site.write(24..36);
    let reported = site.wait_for(EARLIEST, 8);
    site.cluster.node(2).kill_nine();
    site.wait_for_leader(Some(1));
    assert!(site.offset(EARLIEST) >= reported);
    site.wait_for(PENDING, 36);
    let start = site.offset(EARLIEST);
    assert!(start <= 11, "fewer than 26,000 bytes are left from {start}");
    site.assert_log(start..36);
}

fn elect_uncleanly(site: &mut TieredCluster, from: i32, to: i32) {
    site.cluster.node(from).kill_nine();
    site.cluster.restart(to);
    site.wait_for_leader(None);
    site.cluster.output("partition elect t --unclean");
    site.wait_for_leader(Some(to));
}

// CI has this in `an_unclean_leader_hides_its_own_records_at_uploaded_offsets` and
// `scenario_8_failed_uploads_and_a_retention_beyond_the_clock_expire_nothing`.
#[test]
#[ignore = "tests/tier long"]
fn soak_scenario_6_an_unclean_leader_continues_after_the_last_upload() {
    let mut site = TieredCluster::with_topic(3, &[2, 3]);
    site.alter("min.insync.replicas=1 local.retention.bytes=-2");
    site.write(0..3);
    site.cluster.node(3).kill_nine();
    site.write(3..9);
    site.wait_for_exactly(0..9);
    eventually("their manifest", || (site.look_up(0, PENDING).offset.0 == 9).then_some(()));
    // These reach the bucket, but no manifest.
    let refused =
        site.when(|it| it.access_key == "node-key-2" && is_put(it, ".index"), Action::Status(403));
    site.send_to(0, numbered(666, now_ms()).build());
    refused.wait_for(1);

    elect_uncleanly(&mut site, 2, 3);
    site.heal();
    site.write(9..12);
    site.assert_log(0..12);
    site.wait_for_exactly(0..12);
    site.cluster.restart(2);
    site.cluster.wait_in_sync(LIMIT);
    site.move_to("2,3");
    site.assert_log(0..12);
}

#[test]
#[ignore = "tests/tier long"]
fn an_unclean_leader_hides_its_own_records_at_uploaded_offsets() {
    let mut site = TieredCluster::start(3, "broker.session.timeout.ms=20000");
    site.create(&[2, 3], "remote.storage.enable=true min.insync.replicas=1");
    site.write(0..3);
    // The follower's fetch may be answered once more. All later records stay on the leader.
    site.cluster.node(3).signal(rustix::process::Signal::STOP);
    let mut leader = site.cluster.node(2).direct();
    for _ in 0..3 {
        let request = ProduceRequest { acks: 1, ..produce("t", 0, "never committed", 1000) };
        leader.call(&request, PRODUCE_VERSION).unwrap();
    }
    site.cluster.kill_together(&[2, 3]);
    site.cluster.restart(3);
    eventually("a leader", || {
        let _ = site.cluster.command(&["partition", "elect", "t", "--unclean"]);
        site.cluster.view().ok()?.values().all(|it| it.leader == Some(3)).then_some(())
    });
    site.write(3..6);
    site.wait_for(PENDING, 6);
    elect_uncleanly(&mut site, 3, 2);
    site.write(6..9);
    site.assert_log(0..9);
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_10_a_new_replica_copies_the_local_part_and_knows_duplicates_epochs_and_aborts() {
    let mut site = TieredCluster::start(2, "transaction.state.log.replication.factor=1");
    site.create(&[1], TIERED_TOPIC);
    let idempotent = |sequence: i32| {
        let mut batch = numbered(sequence.into(), now_ms());
        batch.set_producer(ProducerId(777), ProducerEpoch(0), Sequence(sequence));
        batch.build()
    };
    assert_eq!([0, 1, 2].map(|sequence| site.send_to(0, idempotent(sequence))), [0, 1, 2]);
    let first_epoch = site.look_up(0, EARLIEST).leader_epoch;
    site.crash_and_restart(1);
    // The transaction spans both tiers.
    let mut producer = Transactional::start(&site.cluster, "id");
    producer.write(&site.cluster, "t", "key", Some("aborted"));
    site.write(4..13);
    producer.write(&site.cluster, "t", "key", Some("aborted"));
    producer.end(&site.cluster, false);
    site.wait_for(PENDING, 15);
    assert_eq!(site.wait_for(LOCAL, 10), 10);

    // Not even an outage of the bucket holds it up.
    site.when(|_| true, Action::Status(403));
    site.move_to("2");
    let files = std::fs::read_dir(site.cluster.node(2).data().join("logs/t-0")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    assert_eq!(
        Vec::from_iter(names.filter(|it| it.ends_with(".log"))),
        [format!("{:020}.log", 10)]
    );
    for _ in 0..2 {
        assert_eq!([0, 1, 2].map(|sequence| site.send_to(0, idempotent(sequence))), [0, 1, 2]);
        site.heal();
        site.crash_and_restart(2);
    }
    let read = committed(&site.cluster, "t");
    assert!(read.lines().count() == 12 && !read.contains("aborted"), "{read}");

    assert_eq!(site.look_up(0, EARLIEST).leader_epoch, first_epoch);
    let partitions =
        vec![OffsetForLeaderPartition { leader_epoch: first_epoch, ..Default::default() }];
    let topics =
        vec![OffsetForLeaderTopic { topic: Str::from("t"), partitions, ..Default::default() }];
    let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
    let ended = eventually("the end of the epoch", || {
        let row = site.leader().call(&request, 4).unwrap().topics[0].partitions[0].clone();
        row.error_code.is_ok().then_some((row.leader_epoch, row.end_offset.0))
    });
    assert_eq!(ended, (first_epoch, 3));
}

#[test]
#[ignore = "tests/tier long"]
fn a_survivor_serves_the_tier_without_a_quorum_and_after_a_forced_recovery() {
    let mut site = TieredCluster::with_topic(3, &[1, 2, 3]);
    site.write(0..9);
    site.wait_tiered(9);
    let follower = &mut site.cluster.node(3).direct();
    let is_referred = |code| (code == ErrorCode::NotLeaderOrFollower).then_some(());
    eventually("a referral to the leader", || is_referred(follower.fetch("t", 0).error_code));
    // The survivor's metadata will point to a manifest that is deleted.
    let copy = back_up(&mut site.cluster, 3);
    site.write(9..18);
    site.wait_tiered(18);
    site.wait_for_exactly(0..18);

    site.cluster.kill_together(&[1, 2]);
    let words = ["consume", "t", "--from-beginning", "-n", "12"];
    let read = well_text(&mut purlin_at(site.cluster.node(3).bootstrap(), &words));
    assert!(read.starts_with("<<00000000>>") && read.lines().count() == 12);

    let survivor = site.cluster.node(3);
    survivor.kill_nine();
    restore(&copy, survivor.data());
    let plan =
        well_text(purlin().args(["node", "recover", "--yes", "--data-dir"]).arg(survivor.data()));
    assert!(plan.contains("cannot be read: there are no credentials"), "{plan}");
    let before = site.objects("/topics/");
    site.cluster.node(3).restart_with(&[]);
    site.wait_for_leader(Some(3));
    site.write(9..15);
    site.wait_tiered(15);
    site.assert_log(0..15);
    let after = site.objects("/topics/");
    assert!(before.iter().all(|object| after.contains(object)), "the old cluster's objects stay");
}

#[test]
#[ignore = "tests/tier long"]
fn corrupt_local_records_are_repaired_before_they_are_uploaded() {
    let mut site = TieredCluster::start(2, "");
    site.create(&[2, 1], "segment.bytes=4096");
    site.write(0..9);
    assert!(site.cluster.node(2).terminate().success());
    let segment = site.cluster.node(2).data().join(format!("logs/t-0/{:020}.log", 0));
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[1500] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    site.cluster.restart(2);
    site.cluster.wait_in_sync(LIMIT);
    site.cluster.elect_preferred(LIMIT);
    site.alter(TIERED_TOPIC);
    site.wait_tiered(9);
    site.assert_log(0..9);
    assert!(!committed(&site.cluster, "t").contains('!'));
    site.cluster.output("cluster verify");
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_alone_cannot_reach_the_bucket_yields_its_leaders_and_the_catalog() {
    let mut site = TieredCluster::start(3, "leader.imbalance.check.interval.seconds=1");
    site.create(&[1, 2, 3], TIERED_TOPIC);
    site.write(0..6);
    site.wait_tiered(6);
    site.when(|it| it.access_key == "node-key-1", Action::Status(403));
    site.write(6..12);
    site.wait_for_leader(Some(2));
    site.wait_tiered(12);
    site.assert_log(0..12);
    site.wait_for_finding("cannot use s3://bucket/prod");
    eventually("a restore point", || site.point().to_string().contains("\"end\":12").then_some(()));
    site.heal();
    site.wait_for_leader(Some(1));
    site.cluster.wait_healthy();

    // Nobody would do better.
    let epoch = site.look_up(0, -1).leader_epoch;
    site.when(|_| true, Action::Status(403));
    site.write(12..15);
    let probes = Arc::new(AtomicUsize::new(0));
    let counter = probes.clone();
    site.when(
        move |it| {
            counter.fetch_add(usize::from(it.access_key == "node-key-3"), Ordering::SeqCst);
            true
        },
        Action::Status(403),
    );
    eventually("probes", || (probes.load(Ordering::SeqCst) >= 4).then_some(()));
    assert_eq!(site.look_up(0, -1).leader_epoch, epoch);
}
