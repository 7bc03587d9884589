//! A cluster in which libfaketime gives node 1 a wrong clock.

use crate::common::cluster::{Cluster, Plan};
use crate::common::wait::eventually;
use crate::common::{Place, now_ms, scratch};
use std::path::Path;
use std::time::Duration;

const READ: &str = "consume t --offset earliest -e -q";

fn set_clock(folder: &Path, offset: &str) {
    std::fs::write(folder.join("clock.new"), offset).expect("written");
    std::fs::rename(folder.join("clock.new"), folder.join("clock")).expect("renamed");
}

fn start(folder: &Path, offset: &str) -> Cluster {
    let library =
        format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    assert!(Path::new(&library).exists(), "{library} is missing; install faketime");
    set_clock(folder, offset);
    let mut places = ["1", "2", "3"].map(|name| Place::loopback(&folder.join(name))).to_vec();
    places[0].within = vec![
        "env".to_owned(),
        format!("LD_PRELOAD={library}"),
        format!("FAKETIME_TIMESTAMP_FILE={}", folder.join("clock").display()),
        "FAKETIME_NO_CACHE=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
    ];
    let settings = [
        "log.retention.check.interval.ms=200",
        "offsets.retention.check.interval.ms=200",
        "offsets.topic.num.partitions=1",
    ];
    let extra = settings.iter().flat_map(|one| ["--set", one]).map(str::to_owned).collect();
    let mut cluster = Cluster::start_plan(Plan { places, extra });
    cluster.fill_with("t", &[1, 2, 3], "old\n");
    cluster
}

#[test]
fn a_node_that_boots_a_month_behind_stamps_nothing_that_expires_early() {
    let folder = scratch("clocks-");
    let mut cluster = start(folder.path(), "+0");
    cluster.output("cluster config set log.message.timestamp.type=LogAppendTime");
    cluster.output("group seek g --to earliest --topic t");
    cluster.kill_together(&[1, 2, 3]);
    set_clock(folder.path(), "-30d");
    cluster.restart_together(&[1, 2]);
    // Node 1 leads the topic, and coordinates the group.
    cluster.output("node drain 2");
    let before = now_ms();
    eventually("a write", || cluster.node(1).direct().write("t", "fresh").ok());
    cluster.output("group seek g --to latest --topic t");
    set_clock(folder.path(), "+0");
    std::thread::sleep(Duration::from_secs(3));
    let records = cluster.json(READ);
    assert!(records[1]["timestamp"].as_i64() > Some(before - 10_000), "{records}");
    assert_eq!(cluster.output("consume t -g g --offset earliest -e -q"), "");
}

#[test]
fn retention_goes_on_under_a_leader_whose_clock_is_off() {
    let folder = scratch("clocks-");
    let mut cluster = start(folder.path(), "+15");
    cluster.expect_finding(1, "clock_wrong", true);
    cluster.output("cluster config set log.retention.ms=500");
    eventually("the deletion", || {
        cluster.command(&Vec::from_iter(READ.split(' '))).ok().filter(String::is_empty)
    });
}
