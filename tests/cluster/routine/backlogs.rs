//! Planned changes of leader while the followers are in sync, but far behind.

use crate::common::cluster::Cluster;
use crate::common::direct::{Direct, PRODUCE_VERSION, produce};
use crate::common::link::Links;
use crate::common::wait::{LIMIT, eventually};
use purlin_base::protocol::messages::produce::ProduceRequest;
use rustix::process::Signal;
use std::sync::atomic::{AtomicBool, Ordering};

/// No follower leaves an ISR, however slow it is.
const LONG_LAG: &str = "replica.lag.time.max.ms=300000";
const RECORD_BYTES: usize = 10_000;
/// Followers would need minutes for a burst.
const CRAWL: u64 = 20_000;

/// Node 1 leads every partition of topic `t`. No frozen or overloaded node is fenced.
fn cluster(partitions: i32, settings: &[&str]) -> (Cluster, Links) {
    let settings = settings.iter().chain(&["broker.session.timeout.ms=60000"]);
    let flags: Vec<&str> = settings.flat_map(|setting| ["--set", *setting]).collect();
    let (cluster, links) = Cluster::builder(3).args(&flags).start_linked();
    cluster.create_topic("t", partitions, 3, &[]);
    cluster.output("partition reassign t --to 1,2,3");
    cluster.elect_preferred(LIMIT);
    (cluster, links)
}

fn write(leader: &mut Direct, partition: i32) -> Option<i64> {
    let request =
        ProduceRequest { acks: 1, ..produce("t", partition, &"x".repeat(RECORD_BYTES), 20_000) };
    leader.send(&request, PRODUCE_VERSION).ok()?;
    leader.receive_produced().ok()?.ok()
}

/// Has node 1 acknowledge this many records of partition 0.
fn burst(cluster: &mut Cluster, records: i64) {
    let mut leader = cluster.node(1).direct();
    while eventually("a write", || write(&mut leader, 0)) < records - 1 {}
}

fn leader(cluster: &Cluster, partition: i32) -> Option<i32> {
    cluster.view().ok()?.get(&("t".to_owned(), partition))?.leader
}

fn wait_for_leader(cluster: &Cluster, partition: i32, id: i32) {
    eventually("the new leader", || leader(cluster, partition).filter(|leader| *leader == id));
}

/// How many records a new leader of partition 0 has.
fn log_end(cluster: &mut Cluster, id: i32) -> i64 {
    let mut leader = cluster.node(id).direct();
    eventually("a write", || write(&mut leader, 0))
}

fn wait_for_log(cluster: &mut Cluster, id: i32, text: &str) {
    eventually(text, || cluster.node(id).log().contains(text).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn an_election_gives_up_while_the_successor_is_behind_and_succeeds_later() {
    let (mut cluster, links) = cluster(2, &[LONG_LAG, "leader.imbalance.check.interval.seconds=1"]);
    links.set_rate(Some(CRAWL));
    burst(&mut cluster, 400);
    cluster.output("partition reassign t --to 2,1,3");
    let error = cluster.command(&["partition", "elect", "t"]).expect_err("the election fails");
    assert!(
        error.contains("broker 1 still leads") && error.contains("1 of 2 elections"),
        "{error}"
    );
    assert_eq!([leader(&cluster, 0), leader(&cluster, 1)], [Some(1), Some(2)]);
    assert_eq!(write(&mut cluster.node(1).direct(), 0), Some(400), "acks=1 waits for nobody");

    links.set_rate(None);
    wait_for_leader(&cluster, 0, 2);
    assert_eq!(log_end(&mut cluster, 2), 401);
    cluster.wait_healthy();
}

// CI has this in `a_successor_is_close_once_it_fetches_a_backlog_in_time` and
// `no_command_that_moves_a_leader_loses_a_record`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_busy_partition_gets_its_election() {
    let (mut cluster, links) = cluster(1, &[LONG_LAG]);
    links.set_round_trip(std::time::Duration::from_millis(30));
    cluster.output("partition reassign t --to 2,1,3");
    let mut old = cluster.node(1).direct();
    let first = eventually("a write", || write(&mut old, 0));
    let is_over = AtomicBool::new(false);
    let (elected, last) = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut last = first;
            while !is_over.load(Ordering::SeqCst) {
                last = write(&mut old, 0).unwrap_or(last);
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
            last
        });
        let elected = cluster.command(&["partition", "elect", "t"]);
        is_over.store(true, Ordering::SeqCst);
        (elected, writer.join().expect("no panic"))
    });
    assert!(elected.expect("it is elected").contains("elected"));
    assert!(log_end(&mut cluster, 2) > last);
}

#[test]
#[ignore = "tests/tier long"]
fn a_stop_waits_for_the_furthest_follower_which_then_leads() {
    // The lag limit runs out during the stop.
    let (mut cluster, links) = cluster(1, &["replica.lag.time.max.ms=8000"]);
    // An election by the order of the replicas would choose this one.
    cluster.node(2).signal(Signal::STOP);
    links.set_rate(Some(250_000));
    burst(&mut cluster, 400);
    cluster.node(1).signal(Signal::TERM);
    let survivor = cluster.node(3).bootstrap().to_owned();
    cluster.wait_until_at(&survivor, "node 3 leads", LIMIT, |view| {
        view.values().all(|partition| partition.leader == Some(3))
    });
    links.set_rate(None);
    cluster.node(2).signal(Signal::CONT);
    assert_eq!(log_end(&mut cluster, 3), 400);
    assert_eq!(eventually("the exit", || cluster.node(1).exit_code()), 0);
}

/// Node 1 is back, and reports the records that the new leader lacks.
fn assert_saved(cluster: &mut Cluster, links: &Links) {
    let new = eventually("another leader", || leader(cluster, 0).filter(|id| *id != 1));
    links.set_rate(None);
    cluster.wait_in_sync(LIMIT);
    let kept = log_end(cluster, new);
    cluster.node(1).wait_for_code("possible_loss");
    let mut export = crate::common::purlin();
    export.args(["log", "export", "--data-dir"]).arg(cluster.node(1).data());
    let exported = String::from_utf8(export.output().expect("it runs").stdout).expect("text");
    assert!(kept < 400);
    assert_eq!(exported.lines().count() as i64, 400 - kept);
    cluster.output("partition acknowledge-loss t:0");
    cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn what_a_kill_during_the_stop_leaves_behind_is_saved_and_reported() {
    let (mut cluster, links) = cluster(1, &[LONG_LAG]);
    links.set_rate(Some(CRAWL));
    burst(&mut cluster, 400);
    cluster.node(1).signal(Signal::TERM);
    let record = cluster.node(1).data().join("logs/promised-offsets");
    eventually("the record", || record.exists().then_some(()));
    cluster.node(1).kill_nine();
    cluster.restart(1);
    assert_saved(&mut cluster, &links);
    wait_for_log(&mut cluster, 1, "quarantining records that may have been acknowledged");
}

// CI has this in `a_stop_passes_each_partition_to_its_furthest_follower_as_late_as_it_must` and
// `what_a_kill_during_the_stop_leaves_behind_is_saved_and_reported`.
#[test]
#[ignore = "tests/tier long"]
fn soak_what_a_stop_cannot_hand_over_in_time_is_saved_and_reported() {
    let (mut cluster, links) = cluster(1, &[LONG_LAG]);
    links.set_rate(Some(CRAWL));
    burst(&mut cluster, 400);
    cluster.node(1).signal(Signal::TERM);
    assert_eq!(eventually("the exit", || cluster.node(1).exit_code()), 0);
    wait_for_log(&mut cluster, 1, "no follower caught up before the stop");
    cluster.restart(1);
    assert_saved(&mut cluster, &links);
}

// CI has this in `an_isr_change_that_would_complete_a_move_is_made_but_keeps_the_leader` and
// `no_command_that_moves_a_leader_loses_a_record`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_reassignment_keeps_its_leader_until_a_successor_has_caught_up() {
    let (mut cluster, links) = cluster(1, &[LONG_LAG]);
    links.set_rate(Some(CRAWL));
    burst(&mut cluster, 400);
    cluster.output("partition reassign t --to 2,3 --no-wait");
    eventually("a warning", || cluster.logs().contains("waits for followers").then_some(()));
    assert_eq!(leader(&cluster, 0), Some(1));
    links.set_rate(None);
    let new = eventually("another leader", || leader(&cluster, 0).filter(|id| *id != 1));
    assert_eq!(log_end(&mut cluster, new), 400);
    cluster
        .wait_until("the move ends", LIMIT, |view| view.values().all(|one| one.replicas == [2, 3]));
}

/// One response then takes longer than a call may.
#[test]
#[ignore = "tests/tier long"]
fn followers_copy_a_backlog_of_many_partitions_over_a_slow_link() {
    const RECORDS: i64 = 100;
    let (mut cluster, links) = cluster(4, &[]);
    [2, 3].into_iter().for_each(|id| cluster.node(id).signal(Signal::STOP));
    let mut leader = cluster.node(1).direct();
    for partition in 0..4 {
        while eventually("a write", || write(&mut leader, partition)) < RECORDS - 1 {}
    }
    links.set_rate(Some(250_000));
    [2, 3].into_iter().for_each(|id| cluster.node(id).signal(Signal::CONT));
    eventually("the commit of every record", || {
        let described = cluster.command(&["topic", "describe", "t", "-o", "json"]).ok()?;
        let described: serde_json::Value = serde_json::from_str(&described).ok()?;
        let mut partitions = described[0]["partitions"].as_array()?.iter();
        partitions.all(|partition| partition["log_end_offset"] == RECORDS).then_some(())
    });
}
