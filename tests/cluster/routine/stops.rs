//! Clean stops in any order, and the old copies that resemble them.

use crate::common::cluster::Cluster;
use crate::common::direct::{self, Direct};
use crate::common::shell::Guard;
use crate::common::wait::{LIMIT, Wait, eventually};
use crate::common::{Node, send_signal, try_http_get};
use crate::forks::assert_reported;
use crate::recovery::{restore, snapshot};
use purlin_base::protocol::ErrorCode;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

const PARTITIONS: i32 = 5;

/// What a node logs when it waits for absent voters, or suspects a loss.
const ALARMS: [&str; 3] =
    ["may have newer metadata", "may lack acknowledged records", "rolled back"];

fn cluster(nodes: usize, replicas: i32, extra: &[&str]) -> Cluster {
    let cluster = Cluster::start_with(nodes, extra);
    cluster.create_topic("t", PARTITIONS, replicas, &[]);
    cluster.produce("t", "first\n");
    cluster
}

/// Stops the groups in turn, and the nodes of each at once.
fn stop(cluster: &mut Cluster, groups: &[&[i32]]) {
    for group in groups {
        group.iter().for_each(|id| cluster.node(*id).signal(Signal::TERM));
        for id in *group {
            assert_eq!(eventually("the exit", || cluster.node(*id).exit_code()), 0);
        }
    }
}

/// Writes with `acks=1` to whatever a node leads, until it closes the connection.
fn write(mut node: Direct, prefix: &str, acknowledged: &Mutex<Vec<String>>) -> std::io::Result<()> {
    for number in 0..10_000 {
        let value = format!("{prefix}-{number}");
        let mut request = direct::produce("t", number % PARTITIONS, &value, 1_000);
        request.acks = 1;
        node.send(&request, direct::PRODUCE_VERSION)?;
        if node.receive_produced()?.is_ok() {
            acknowledged.lock().expect("not poisoned").push(value);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

/// Stops all nodes, and returns the records that they acknowledged meanwhile.
fn stop_under_load(cluster: &mut Cluster, groups: &[&[i32]]) -> Vec<String> {
    let acknowledged = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for node in cluster.nodes() {
            let (client, prefix, all) = (node.direct(), node.pid().to_string(), &acknowledged);
            scope.spawn(move || write(client, &prefix, all));
        }
        eventually("a write", || acknowledged.lock().expect("not poisoned").first().cloned());
        stop(cluster, groups);
    });
    acknowledged.into_inner().expect("not poisoned")
}

/// Starts these nodes. Every partition that has half of its replicas there takes writes.
fn resume(cluster: &mut Cluster, ids: &[i32]) {
    cluster.restart_together(ids);
    let view = cluster.view().expect("a view");
    for ((_, index), partition) in view.into_iter().filter(|((topic, _), _)| topic == "t") {
        let present = partition.replicas.iter().filter(|id| ids.contains(id)).count();
        if 2 * present >= partition.replicas.len() {
            let accepts = |node: &Node| {
                let mut client = node.direct();
                let request = direct::produce("t", index, "next", 5_000);
                client.send(&request, direct::PRODUCE_VERSION).ok()?;
                client.receive_produced().ok()?.ok()
            };
            eventually("a write", || ids.iter().find_map(|id| accepts(cluster.node(*id))));
        }
    }
    assert_no_alarm(cluster);
}

fn assert_no_alarm(cluster: &Cluster) {
    let logs = cluster.logs();
    let alarm = logs.lines().find(|line| ALARMS.iter().any(|alarm| line.contains(alarm)));
    assert_eq!(alarm, None, "{logs}");
}

/// Starts the remaining nodes, and finds every record.
fn complete(cluster: &mut Cluster, late: &[i32], acknowledged: &[String]) {
    cluster.restart_together(late);
    cluster.wait_in_sync(LIMIT);
    cluster.wait_healthy();
    let read = cluster.output("consume t --offset earliest -e -q");
    let read: BTreeSet<&str> = read.lines().collect();
    let lost: Vec<_> = acknowledged.iter().filter(|it| !read.contains(it.as_str())).collect();
    assert!(lost.is_empty() && read.contains("first"), "lost {lost:?}\n{}", cluster.logs());
    assert!(!cluster.output("cluster health -o json").contains("possible_loss"));
    assert_no_alarm(cluster);
}

fn terminate(mut process: Guard) {
    send_signal(process.0.id(), Signal::TERM);
    assert!(eventually("the exit", || process.0.try_wait().expect("a child")).success());
}

/// The reasons why a node is not ready, once they include `text`.
fn unready(node: &Node, text: &str) -> String {
    eventually(text, || {
        let (_, reasons) = try_http_get(&node.ready().admin, "/readyz").ok()?;
        reasons.contains(text).then_some(reasons)
    })
}

#[test]
#[ignore = "tests/tier long"]
fn the_first_and_the_last_node_to_stop_resume_without_the_third() {
    let mut cluster = cluster(3, 3, &[]);
    stop(&mut cluster, &[&[3], &[2], &[1]]);
    // A start that is given up before the election keeps the evidence.
    let slow = ["--set=purlin.metadata.election.timeout.ms=30000"];
    let electing = [1, 3].map(|id| cluster.node(id).spawn_again(&slow));
    for id in [1, 3] {
        assert!(!unready(cluster.node(id), "most voters are running").contains("node recover"));
    }
    electing.into_iter().for_each(terminate);
    resume(&mut cluster, &[1, 3]);
    stop(&mut cluster, &[&[1]]);
    cluster.restart(1);
    complete(&mut cluster, &[2], &[]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_stop_while_logs_are_opened_for_reading_is_clean() {
    let mut cluster = cluster(3, 3, &[]);
    cluster.create_topic("wide", 300, 3, &[]);
    cluster.wait_in_sync(LIMIT);
    stop(&mut cluster, &[&[3], &[2], &[1]]);
    let node = cluster.node(1);
    let alone = node.spawn_again(&[]);
    let log = node.spawned_log();
    Wait::up_to(LIMIT).every_ms(1).eventually("the outage", || {
        std::fs::read_to_string(&log).ok()?.contains("no controller responds").then_some(())
    });
    terminate(alone);
    resume(&mut cluster, &[1, 3]);
    assert!(!cluster.logs().contains("clean_shutdown=false"), "{}", cluster.logs());
}

#[test]
#[ignore = "tests/tier long"]
fn two_of_three_have_every_record_after_stops_under_load() {
    let mut cluster = cluster(3, 3, &[]);
    for groups in [&[&[1, 2, 3][..]][..], &[&[3], &[2], &[1]]] {
        let acknowledged = stop_under_load(&mut cluster, groups);
        resume(&mut cluster, &[2, 3]);
        complete(&mut cluster, &[1], &acknowledged);
    }
}

// CI has this in `every_pair_keeps_its_promise_through_stops_and_with_slow_followers` and
// `two_of_three_have_every_record_after_stops_under_load`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_first_three_of_five_to_stop_have_every_record() {
    let mut cluster = cluster(5, 3, &["--set=purlin.metadata.voters=5"]);
    eventually("five voters", || (cluster.json("node list")[4]["role"] == "voter").then_some(()));
    let acknowledged = stop_under_load(&mut cluster, &[&[5], &[4], &[3], &[2, 1]]);
    resume(&mut cluster, &[3, 4, 5]);
    complete(&mut cluster, &[1, 2], &acknowledged);
}

#[test]
#[ignore = "tests/tier long"]
fn one_of_two_restarts_alone_and_the_other_reports_a_copy_that_was_put_back() {
    let mut cluster = cluster(2, 2, &[]);
    stop(&mut cluster, &[&[2], &[1]]);
    let copy = snapshot(cluster.node(1));
    resume(&mut cluster, &[1]);
    complete(&mut cluster, &[2], &[]);

    stop(&mut cluster, &[&[2], &[1]]);
    restore(&copy, cluster.node(1).data());
    resume(&mut cluster, &[1]);
    assert_reported(&mut cluster, 2);
}

#[test]
#[ignore = "tests/tier long"]
fn an_undone_run_with_a_later_term_does_not_win_when_all_start_together() {
    let mut cluster = cluster(3, 3, &[]);
    stop(&mut cluster, &[&[3], &[2], &[1]]);
    let copy = snapshot(cluster.node(1));
    resume(&mut cluster, &[1, 2]);
    // An election after a crash skips far more terms than one after a short stop.
    cluster.kill_together(&[1, 2]);
    cluster.restart_together(&[1, 2]);
    cluster.kill_together(&[1, 2]);
    restore(&copy, cluster.node(1).data());
    resume(&mut cluster, &[1, 3]);
    cluster.produce("t", "since\n");
    stop(&mut cluster, &[&[3, 1]]);
    let _witness = cluster.node(2).spawn_again(&[]);
    let (_first, admin) = (cluster.node(1).spawn_again(&[]), cluster.node(1).ready().admin.clone());
    eventually("the standstill", || {
        let (_, health) = try_http_get(&admin, "/healthz").ok()?;
        health.contains("this node and node 2 hold different histories").then_some(())
    });
    cluster.restart(3);
    cluster.wait_for_output(&["cluster", "health"], "the only copy of their records is on node 2;");
    assert!(cluster.output("consume t --offset earliest -e -q").contains("since"));
}

#[test]
#[ignore = "tests/tier long"]
fn a_clean_restart_does_not_vouch_for_what_a_crash_left() {
    let mut cluster = cluster(3, 3, &[]);
    stop(&mut cluster, &[&[3]]);
    cluster.create_topic("later", 1, 2, &[]);
    // The nodes store their applied state in the background.
    std::thread::sleep(Duration::from_secs(1));
    cluster.kill_together(&[1, 2]);
    let alone = cluster.node(1).spawn_again(&[]);
    unready(cluster.node(1), "node recover");
    terminate(alone);
    let waiting = [1, 3].map(|id| cluster.node(id).spawn_again(&[]));
    unready(cluster.node(1), "the quorum waits for node 2");
    let [first, _third] = waiting;
    terminate(first);

    cluster.node(1).restart_with(&["--set=purlin.metadata.cold.start.quorum=majority"]);
    stop(&mut cluster, &[&[1]]);
    cluster.restart(1);
    // Twice the wait of a partition that has a trusted log.
    std::thread::sleep(Duration::from_secs(4));
    assert!(cluster.view().expect("a view").values().all(|one| one.leader.is_none()));
}

/// Waits until node 1 is alone in the ISR, and returns its response to a write with `acks=1`.
fn write_alone(cluster: &mut Cluster) -> Result<i64, ErrorCode> {
    cluster.wait_until("node 1 alone", LIMIT, |view| view[&("t".to_owned(), 0)].isr == [1]);
    let mut request = direct::produce("t", 0, "alone", 1_000);
    request.acks = 1;
    eventually("a leader's response", || {
        let mut client = cluster.node(1).direct();
        client.send(&request, direct::PRODUCE_VERSION).ok()?;
        let response = client.receive_produced().ok()?;
        matches!(response, Ok(_) | Err(ErrorCode::NotEnoughReplicas)).then_some(response)
    })
}

// CI has this in `an_announced_stop_holds_back_acknowledgements_and_a_crash_does_not`,
// `only_a_planned_stop_of_most_replicas_leaves_a_leader_in_the_minority` and
// `two_of_three_have_every_record_after_stops_under_load`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_lone_leader_refuses_acks_1_after_unconfirmed_stops_but_not_after_crashes() {
    let mut cluster = Cluster::start(5);
    cluster.fill_with("t", &[1, 4, 5], "first\n");
    let restart_leader = |cluster: &mut Cluster| {
        stop(cluster, &[&[1]]);
        cluster.restart(1);
    };
    // Nodes 2 and 3 are voters, so no controller hears of the later stops.
    stop(&mut cluster, &[&[3], &[2], &[4, 5]]);
    let stopped = std::time::Instant::now();
    cluster.restart_together(&[2, 3]);
    // Until the seal that the stopping followers asked for has expired.
    std::thread::sleep(Duration::from_secs(31).saturating_sub(stopped.elapsed()));
    assert_eq!(write_alone(&mut cluster), Err(ErrorCode::NotEnoughReplicas));
    restart_leader(&mut cluster);
    assert_eq!(write_alone(&mut cluster), Err(ErrorCode::NotEnoughReplicas));

    // A leader that stopped first has heard nothing.
    cluster.restart_together(&[4, 5]);
    cluster.wait_in_sync(LIMIT);
    stop(&mut cluster, &[&[3], &[2]]);
    // As controller, it could log its own departure, which the next quorum would commit.
    eventually("its resignation", || {
        let log = cluster.node(1).log();
        (log.rfind("this node is the controller") <= log.rfind("not the controller")).then_some(())
    });
    stop(&mut cluster, &[&[1], &[4, 5]]);
    cluster.restart_together(&[1, 2, 3]);
    assert_eq!(write_alone(&mut cluster), Err(ErrorCode::NotEnoughReplicas));

    cluster.restart_together(&[4, 5]);
    cluster.wait_in_sync(LIMIT);
    cluster.kill_together(&[4, 5]);
    assert_eq!(write_alone(&mut cluster), Ok(1));
    restart_leader(&mut cluster);
    assert_eq!(write_alone(&mut cluster), Ok(2));
}
