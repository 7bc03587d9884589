//! Writes that wait are reported, and pauses and restarts interrupt them only briefly.

use crate::common::cluster::Cluster;
use crate::common::direct::{Direct, PRODUCE_VERSION, produce};
use crate::common::wait::Wait;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use purlin_base::types::Offset;
use rustix::process::Signal;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

fn connect(cluster: &mut Cluster, id: i32) -> Direct {
    Direct::connect(cluster.node(id).bootstrap(), TIMEOUT).unwrap()
}

#[test]
#[ignore = "tests/tier long"]
fn health_reports_writes_that_wait_for_a_replica_in_sync() {
    let mut cluster = Cluster::start_with(3, &["--set", "broker.session.timeout.ms=60000"]);
    cluster.create_topic("t", 3, 3, &[]);
    let controller = cluster.controller().unwrap();
    let view = cluster.view().unwrap();
    let ((_, index), _) = view.iter().find(|(_, one)| one.leader == Some(controller)).unwrap();
    let (paused, mut writer) = (controller % 3 + 1, connect(&mut cluster, controller));
    cluster.node(paused).signal(Signal::STOP);
    writer.send(&produce("t", *index, "waits", 60_000), PRODUCE_VERSION).unwrap();

    let bootstrap = cluster.node(controller).bootstrap().to_owned();
    let health = || {
        let mut command = crate::common::purlin();
        command.args(["cluster", "health", "-o", "json", "-b", &bootstrap]);
        let said = crate::common::shell::run(&mut command, TIMEOUT).unwrap().stdout;
        serde_json::from_slice::<serde_json::Value>(&said).unwrap()
    };
    let wait = Wait::up_to(TIMEOUT / 3).every_ms(200);
    let report = wait.last(health, |report| report["stalled"][0].is_string());
    assert_eq!(report["stalled"], serde_json::json!([format!("t-{index}")]), "{report:#}");
    assert!(
        report["reasons"].to_string().contains(&format!(" s, for node {paused})")),
        "{report:#}"
    );
    assert_eq!(report["works"][1], "writes with acks=all: 1 of 3 partitions");
    cluster.node(controller).wait_for_code("writes_stalled");

    cluster.node(paused).signal(Signal::CONT);
    assert_eq!(writer.receive_produced().unwrap(), Ok(0));
    assert_eq!(health()["stalled"], serde_json::json!([]));
    cluster.node(controller).wait_for_no_code("writes_stalled");
}

#[test]
#[ignore = "tests/tier long"]
fn requests_that_wait_at_an_isolated_leader_end_with_its_lease() {
    // Node 1 is the only voter. A longer session keeps a busy machine from fencing node 2 early.
    let (mut cluster, links) =
        Cluster::builder(2).args(&["--set", "broker.session.timeout.ms=3000"]).start_linked();
    cluster.fill("t", &[2, 1]);
    let [mut writer, mut reader] = [2, 2].map(|id| connect(&mut cluster, id));
    links.set_round_trip(TIMEOUT * 10);
    let began = Instant::now();
    writer.send(&produce("t", 0, "waits", 50_000), PRODUCE_VERSION).unwrap();
    let partitions = vec![FetchPartition { fetch_offset: Offset(3), ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let fetch = FetchRequest { max_wait_ms: 30_000, min_bytes: 1, topics, ..Default::default() };
    reader.call(&fetch, 12).unwrap();
    assert_eq!(writer.receive_produced().unwrap(), Err(ErrorCode::NotLeaderOrFollower));
    assert!(began.elapsed() < Duration::from_secs(30), "the fetch lasted until its timeout");
}

/// Prints the gaps; run it alone with a release binary to measure them.
#[test]
#[ignore = "tests/tier long"]
fn soak_writes_resume_after_a_pause_and_a_restarted_node_rejoins() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 3, 3, &[]);
    for is_controller in
        [false, true].repeat(crate::common::setting("PURLIN_GAP_ROUNDS", 1) as usize)
    {
        cluster.elect_preferred(TIMEOUT);
        let controller = cluster.controller().unwrap();
        let node = if is_controller { controller } else { controller % 3 + 1 };
        let view = cluster.view().unwrap();
        let ((_, index), _) = view.iter().find(|(_, one)| one.leader == Some(node)).unwrap();
        let mut writers = [node % 3 + 1, (node + 1) % 3 + 1].map(|id| connect(&mut cluster, id));
        let mut write = || {
            writers.iter_mut().any(|writer| {
                writer.send(&produce("t", *index, "after", 10_000), PRODUCE_VERSION).unwrap();
                writer.receive_produced().unwrap().is_ok()
            })
        };
        cluster.node(node).signal(Signal::STOP);
        let deadline = Wait::up_to(TIMEOUT).every_ms(10).start();
        while !write() {
            deadline.pause(|| cluster.logs());
        }
        let gap = deadline.elapsed();
        cluster.node(node).kill_nine();
        cluster.restart(node);
        let rejoined = cluster.wait_in_sync(TIMEOUT);
        cluster.node(node).terminate();
        cluster.restart(node);
        let rejoined = [rejoined, cluster.wait_in_sync(TIMEOUT)];
        println!("controller: {is_controller}; gap {gap:?}; in sync {rejoined:?} after ready");
    }
}
