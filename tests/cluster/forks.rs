//! A cluster that went on without a part of its history, and the node that returns with it.

use crate::common::Node;
use crate::common::cluster::Cluster;
use crate::common::commands::{purlin_at, well, well_text};
use crate::common::shell::run;
use crate::common::wait::{LIMIT, eventually};
use crate::recovery::{restore, segment, snapshot};
use rustix::process::Signal;
use std::time::Duration;

const HEALTH: [&str; 2] = ["cluster", "health"];

/// Starts a node whose history the cluster has lost. It must end, and health must name it.
pub fn assert_reported(cluster: &mut Cluster, bystander: i32) {
    let mut start = cluster.node(bystander).command(&["start"]);
    let ended = run(&mut start, LIMIT).expect("the node ends by itself");
    assert!(!ended.success && ended.all().contains("changes were lost"), "{}", ended.all());
    let copy = format!("the only copy of their records is on node {bystander};");
    cluster.wait_for_output(&HEALTH, &copy);
    cluster.wait_for_code("history_forked");
    let health = cluster.command(&HEALTH).expect_err("not healthy");
    assert!(health.contains("impaired:") && health.matches(&copy).count() == 1, "{health}");
    assert!(!health.contains("replaced if it stays down"), "{health}");
}

/// Runs the export that health advises, for one topic, and writes its records back.
fn write_back(cluster: &mut Cluster, bystander: i32, topic: &str) {
    let data = cluster.node(bystander).data().to_owned();
    let mut export = purlin_at(&cluster.bootstrap(), &["log", "export", "--missing", "--data-dir"]);
    let exported = well_text(export.arg(&data));
    let of_topic = |line: &&str| line.contains(&format!("\"topic\":\"{topic}\""));
    let file = data.with_extension("jsonl");
    std::fs::write(&file, exported.lines().filter(of_topic).collect::<Vec<_>>().join("\n"))
        .expect("written");
    well(purlin_at(&cluster.bootstrap(), &["produce", topic, "-i", "jsonl"]).arg(&file));
}

#[test]
#[ignore = "tests/tier long"]
fn health_names_the_intact_voter_and_its_advice_recovers_the_records() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 1, 3, &[]);
    cluster.produce("t", "common-1\n");
    cluster.produce("t", "common-2\n");
    // The nodes store their applied state in the background.
    std::thread::sleep(Duration::from_secs(1));
    cluster.node(1).signal(Signal::STOP);
    let copy = snapshot(cluster.node(1));
    cluster.node(1).signal(Signal::CONT);
    cluster.wait_in_sync(LIMIT);
    cluster.node(3).kill_nine();
    cluster.wait_until("the ISR", LIMIT, |view| view[&("t".to_owned(), 0)].isr == [1, 2]);
    cluster.fill_with("later", &[2, 1], "whole\n");
    cluster.produce("t", "lost-1\n");
    cluster.produce("t", "lost-2\n");
    cluster.kill_together(&[1, 2]);
    // The witness must not depend on that state.
    std::fs::remove_dir_all(cluster.node(2).data().join("metadata/state")).expect("the store");
    restore(&copy, cluster.node(1).data());
    cluster.restart_together(&[1, 3]);
    cluster.produce("t", "since\n");

    assert_reported(&mut cluster, 2);
    let kept = std::fs::read(segment(cluster.node(2), 0)).expect("readable");

    // Neither a replacement, nor restarts of either side, touch the copy or end the report.
    cluster.output("cluster config set purlin.rebalance.node.timeout.ms=1000 --node 2");
    let location =
        crate::common::NodeLocation::loopback(&cluster.node(2).data().with_extension("new"));
    let seed = cluster.node(1).ready().rpc.clone();
    let mut cluster = cluster.with(Node::at(location).start(&["join", "--seed", &seed]));
    cluster.wait_until("the new replica", LIMIT, |view| {
        let now = &view[&("t".to_owned(), 0)];
        now.is_whole() && !now.replicas.contains(&2)
    });
    cluster.node(3).terminate();
    cluster.restart(3);
    assert_reported(&mut cluster, 2);
    assert!(!cluster.command(&HEALTH).expect_err("impaired").contains("holds no replicas"));
    assert_eq!(std::fs::read(segment(cluster.node(2), 0)).expect("readable"), kept);

    cluster.create_topic("later", 1, 3, &[]);
    ["t", "later"].into_iter().for_each(|topic| write_back(&mut cluster, 2, topic));
    let read = |topic| cluster.output(&format!("consume {topic} --offset 0 -e -q"));
    assert_eq!(read("t"), "common-1\ncommon-2\nsince\nlost-1\nlost-2\n");
    assert_eq!(read("later"), "whole\n");
    eventually("the removal", || cluster.command(&["node", "remove", "2"]).ok());
    cluster.wait_healthy();
}
