//! Uploads through crashes and outages.

use super::s3::{Action, Server};
use super::tiered_cluster::{LOCAL, PENDING, TIERED, TIERED_TOPIC, TieredCluster, is_get, is_put};
use crate::audit::{Transactional, committed};
use crate::common::wait::{LIMIT, Wait, eventually};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, Instant};

// CI has this in `every_replica_shows_one_history`,
// `scenario_8_failed_uploads_and_a_retention_beyond_the_clock_expire_nothing` and
// `scenario_12_delete_records_holds_within_a_block_and_past_the_last_upload`.
#[test]
#[ignore = "tests/tier long"]
fn soak_scenario_2_and_21_a_crash_at_each_step_of_an_upload_is_made_up_without_more_writes() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    site.write(0..6);
    site.wait_tiered(6);
    let steps = [("PUT", ".data"), ("PUT", ".index"), ("PUT", "/heads/"), ("DELETE", "/heads/")];
    let faults = steps.into_iter().flat_map(|it| [(it, Action::Status(403)), (it, Action::Hang)]);
    for (((method, part), action), start) in faults.zip((6..).step_by(6)) {
        site.wait_for_exactly(0..start);
        let hits = site.when(move |it| it.method == method && it.key.contains(part), action);
        site.write(start..start + 6);
        hits.wait_for(1);
        if method == "PUT" {
            assert!(site.offset(LOCAL) <= start, "{part}: evicted before the head was written");
        }
        site.cluster.node(1).kill_nine();
        // A hanging request takes effect now.
        site.heal();
        site.cluster.restart(1);
        site.wait_tiered(start + 6);
    }
    site.wait_for_exactly(0..54);
    site.assert_log(0..54);
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_3_a_put_whose_response_is_lost_is_stored_once_and_stays() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    let seen = Mutex::new(BTreeSet::new());
    let is_first = move |key: &str| seen.lock().unwrap().insert(key.to_owned());
    let hits = site.when(move |it| is_put(it, "") && is_first(&it.key), Action::LoseResponse);
    for start in [0, 6] {
        site.write(start..start + 6);
        site.wait_tiered(start + 6);
    }
    assert!(hits.count() >= 6);
    site.wait_for_exactly(0..12);
    site.crash_and_restart(1);
    site.assert_log(0..12);
}

// CI has this in `tiered_topics_stay_writable_and_whole_through_a_bucket_fault`,
// `findings_and_metrics_appear_and_clear` and
// `scenario_8_failed_uploads_and_a_retention_beyond_the_clock_expire_nothing`.
#[test]
#[ignore = "tests/tier long"]
fn soak_scenario_9_an_outage_costs_no_local_write_and_deletes_nothing() {
    let s3 = Server::start().unwrap();
    s3.set_rule(|_| Action::Status(503));
    let mut site = TieredCluster::start_on(s3, 1, "");
    site.create(&[1], &format!("{TIERED_TOPIC} retention.bytes=1"));
    site.write(0..9);
    site.wait_for_finding("bucket");
    site.assert_log(0..9);

    site.when(|_| true, Action::Hang);
    site.crash_and_restart(1);
    site.write(9..12);
    site.wait_for_finding("did not respond");

    site.when(|it| is_put(it, ".data"), Action::Status(403)).wait_for(2);
    site.wait_for_finding("t-0");
    site.assert_log(0..12);
    assert_eq!((site.offset(LOCAL), site.offset(TIERED)), (0, -1));

    site.alter("retention.bytes=-1");
    site.heal();
    site.wait_tiered(12);
    site.assert_log(0..12);
    site.cluster.wait_healthy();
    assert!(!site.cluster.logs().contains("node-key-1"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_stop_moves_its_leaders_before_it_waits_for_the_bucket() {
    let mut site = TieredCluster::with_topic(3, &[1, 2, 3]);
    site.write(0..3);
    site.wait_tiered(3);
    let hanging = site.when(|_| true, Action::Hang);
    site.write(3..9);
    hanging.wait_for(1);
    site.cluster.node(1).signal(rustix::process::Signal::TERM);
    site.wait_for_leader(Some(2));
    let log = site.cluster.node(1).log();
    assert!(!log.contains("stopping before all records are in the bucket"), "{log}");
    site.heal();
    site.assert_log(0..9);
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_11_uploads_stop_at_an_open_transaction_whose_abort_holds_in_the_bucket() {
    let mut site = TieredCluster::start(1, "");
    site.create(&[1], TIERED_TOPIC);
    site.write(0..3);
    let mut producer = Transactional::start(&site.cluster, "id");
    producer.write(&site.cluster, "t", "key", Some("aborted"));
    site.write(4..22);
    site.wait_for(LOCAL, 3);
    assert_eq!((site.offset(PENDING), site.offset(LOCAL), site.stored()), (3, 3, vec![0, 1, 2]));

    producer.end(&site.cluster, false);
    producer.write(&site.cluster, "t", "key", Some("committed"));
    producer.end(&site.cluster, true);
    site.wait_for(PENDING, 25);
    site.write(25..31);
    site.wait_tiered(31);
    let gets = site.when(|it| is_get(it, "/topics/"), Action::Serve);
    let read = committed(&site.cluster, "t");
    assert_eq!(read.lines().filter(|it| !it.starts_with("<<")).collect::<Vec<_>>(), ["committed"]);
    assert_eq!(read.lines().count(), 28);
    let blocks_max = site.objects(".data").len() + 27 / 4;
    assert!((1..=blocks_max).contains(&gets.count()), "{} requests", gets.count());
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_13_a_topic_that_is_deleted_during_an_upload_leaves_nothing_to_its_successor() {
    let mut site = TieredCluster::with_topic(3, &[1, 2, 3]);
    site.write(0..9);
    site.wait_tiered(9);
    let hanging = site.when(|it| is_put(it, ".data"), Action::Hang);
    site.write(9..12);
    hanging.wait_for(1);
    site.cluster.node(3).kill_nine();
    site.cluster.output("topic delete t");
    eventually("an empty tier", || site.objects("/topics/").is_empty().then_some(()));
    site.create(&[1, 2], TIERED_TOPIC);
    site.heal();
    site.cluster.restart(3);
    site.write(0..6);
    site.wait_tiered(6);
    site.wait_for_exactly(0..6);
    site.assert_log(0..6);
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_reaches_another_bucket_uploads_nothing() {
    let s3 = Server::start().unwrap();
    s3.set_rule(|it| match it.access_key == "node-key-2" && is_get(it, "/owner") {
        true => Action::Status(404),
        false => Action::Serve,
    });
    let mut site = TieredCluster::start_on(s3, 2, "");
    site.create(&[2], TIERED_TOPIC);
    site.write(0..6);
    site.wait_for_finding("marker");
    assert_eq!((site.offset(LOCAL), site.stored()), (0, Vec::new()));
    site.move_to("1");
    site.wait_tiered(6);
}

#[test]
#[ignore = "tests/tier long"]
fn a_bucket_that_refuses_listings_takes_uploads_and_is_not_called_unusable() {
    let site = TieredCluster::with_topic(1, &[1]);
    site.write(0..3);
    site.wait_tiered(3);
    site.when(|it| it.method == "LIST", Action::Status(403));
    site.write(3..9);
    site.wait_tiered(9);
    site.cluster.output("topic delete t");
    site.wait_for_finding("deleted topics");
    site.cluster.wait_for_code("remote_cleanup_failing");
    let health = site.cluster.command(&["cluster", "health"]).unwrap_or_else(|output| output);
    assert!(!health.contains("uploads nothing"), "{health}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_copy_lag_keeps_the_newest_segments_local() {
    let mut site = TieredCluster::start(1, "");
    let lag = "remote.copy.lag.ms=-1 remote.copy.lag.bytes=6000";
    site.create(&[1], &format!("remote.storage.enable=true segment.bytes=4096 {lag}"));
    site.write(0..12);
    assert_eq!(site.wait_for(PENDING, 6), 6);
    site.alter("remote.copy.lag.ms=1");
    site.wait_for(PENDING, 12);
    assert_eq!(site.offset(LOCAL), 0);
}

#[test]
#[ignore = "tests/tier long"]
fn uploads_follow_a_rotated_key_file_and_a_demand_for_checksums() {
    let mut site = TieredCluster::with_topic(1, &[1]);
    site.write(0..3);
    site.wait_tiered(3);
    site.s3.set_rule(|it| match &*it.access_key {
        "rotated-key" if is_put(it, "") && !it.has_checksum => Action::DemandChecksum,
        "rotated-key" => Action::Serve,
        _ => Action::Status(403),
    });
    std::fs::write(site.cluster.node(1).data().with_extension("key"), "rotated-key\n").unwrap();
    site.write(3..9);
    site.wait_tiered(9);
    site.assert_log(0..9);
}

#[test]
#[ignore = "tests/tier long"]
fn a_clean_stop_uploads_the_last_interval_and_the_last_offsets() {
    let mut site = TieredCluster::start(1, "purlin.remote.upload.interval.ms");
    site.create(&[1], "remote.storage.enable=true");
    eventually("a catalog", || site.objects("/catalog/").pop());
    site.write(0..3);
    site.cluster.output("group seek readers --topic t --to 2");
    site.write(3..6);
    assert!(site.cluster.node(1).terminate().success());
    let site = TieredCluster::start_on(site.s3, 1, "");
    site.with_keys("cluster restore s3://bucket/prod");
    site.assert_log(0..6);
    assert_eq!(site.cluster.output("consume t -g readers -e -q").lines().count(), 4);
}

#[test]
#[ignore = "tests/tier long"]
fn a_clean_stop_waits_for_the_first_check_of_the_bucket() {
    let (s3, once) = (Server::start().unwrap(), Mutex::new(Some(Duration::from_secs(2))));
    s3.set_rule(move |_| once.lock().unwrap().take().map_or(Action::Serve, Action::Delay));
    let mut site = TieredCluster::start_on(s3, 1, "");
    site.create(&[1], "remote.storage.enable=true");
    site.write(0..3);
    assert!(site.cluster.node(1).terminate().success());
    let site = TieredCluster::start_on(site.s3, 1, "");
    site.with_keys("cluster restore s3://bucket/prod");
    site.assert_log(0..3);
}

#[test]
#[ignore = "tests/tier long"]
fn a_trickle_is_uploaded_once_per_interval() {
    const INTERVAL_MS: u128 = 3_000;
    let settings =
        format!("purlin.remote.delete.grace.ms purlin.remote.upload.interval.ms={INTERVAL_MS}");
    let mut site = TieredCluster::start(1, &settings);
    site.create(&[1], "remote.storage.enable=true");
    let uploads = site.when(|it| is_put(it, ".data"), Action::Delay(Duration::from_millis(100)));
    let mut offset = 0;
    let mut trickle_until = |count| {
        Wait::up_to(LIMIT).every_ms(50).until("uploads", || {
            site.write(offset..offset + 1);
            offset += 1;
            uploads.count() >= count
        });
    };
    trickle_until(2);
    let (begun, before) = (Instant::now(), uploads.count());
    trickle_until(before + 4);
    // The first may have been an interval late. A slow machine only adds time.
    assert!(begun.elapsed().as_millis() >= 3 * INTERVAL_MS, "{:?}", begun.elapsed());
}
