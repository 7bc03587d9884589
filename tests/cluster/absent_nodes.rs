//! Nodes that return late or never, with what only they knew.

use crate::common::cluster::Cluster;
use crate::common::commands::well_text;
use crate::common::direct;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, NodeLocation, purlin, scratch};
use crate::recovery::{restore, segment, snapshot};
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::time::Duration;

const COLD_START: &str = "purlin.metadata.cold.start.quorum";
const REPLACE_SOON: &str = "cluster config set purlin.rebalance.node.timeout.ms=1000 --node 1";
const READ: &str = "consume t --offset 0 -e -q";
const HEALTH: [&str; 4] = ["cluster", "health", "-o", "json"];

/// Longer than any wait for a replica that was not in sync.
const LATE: Duration = Duration::from_secs(23);

fn position(path: &Path, text: &str) -> Option<usize> {
    std::fs::read(path).ok()?.windows(text.len()).rposition(|window| window == text.as_bytes())
}

fn flip(path: &Path, text: &str) -> bool {
    let Some(at) = position(path, text) else { return false };
    let mut bytes = std::fs::read(path).expect("readable");
    bytes[at] ^= 1;
    std::fs::write(path, bytes).is_ok()
}

/// Copies a running node's directory, once its segment has `last`.
fn live_snapshot(node: &Node, last: &str) -> PathBuf {
    eventually("the segment's write", || position(&segment(node, 0), last));
    node.signal(Signal::STOP);
    let copy = snapshot(node);
    node.signal(Signal::CONT);
    copy
}

fn wait_for_isr(cluster: &Cluster, isr: &[i32]) {
    cluster.wait_until("the ISR", LIMIT, |view| view[&("t".to_owned(), 0)].isr == isr);
}

/// Node 3 is down, with an uncommitted record where nodes 1 and 2 have `first-of-epoch`.
fn with_one_behind() -> Cluster {
    let mut cluster =
        Cluster::start_with(3, &["--set", "log.flush.offset.checkpoint.interval.ms=3600000"]);
    cluster.fill_with("t", &[3, 1, 2], "common\n");
    let mut leader = cluster.node(3).direct();
    cluster.kill_together(&[1, 2]);
    leader
        .call(&direct::produce("t", 0, "uncommitted", 1), direct::PRODUCE_VERSION)
        .expect("a response");
    cluster.node(3).kill_nine();
    cluster.restart_together(&[1, 2]);
    wait_for_isr(&cluster, &[1, 2]);
    cluster.produce("t", "first-of-epoch\n");
    cluster
}

/// Without the wait of the voters, so that only that of the partition protects it.
fn restart_without_node_2(cluster: &mut Cluster) {
    std::thread::scope(|scope| {
        for node in cluster.nodes_mut().iter_mut().step_by(2) {
            scope.spawn(|| node.restart_with(&[&format!("--set={COLD_START}=majority")]));
        }
    });
}

/// Nodes 1 and 3 start, and node 2 is late.
fn assert_waits_for_node_2(mut cluster: Cluster) {
    restart_without_node_2(&mut cluster);
    std::thread::sleep(LATE);
    assert_eq!(cluster.view().expect("a view")[&("t".to_owned(), 0)].leader, None);
    // A damaged witness does not lead when the wait ends either.
    cluster.output("cluster config set purlin.election.wait.ms=0");
    std::thread::sleep(Duration::from_secs(2));
    cluster.wait_for_output(&HEALTH, "t-0 for node 2");
    cluster.restart(2);
    cluster.wait_healthy();
    cluster.output("cluster verify t");
    assert_eq!(cluster.output(READ), "common\nfirst-of-epoch\nlast-record\n");
}

fn wal_files(node: &Node) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(node.data().join("wal")).expect("listed").map(|it| it.expect("listed").path())
}

/// As [`with_one_behind`]. Then all are down, and node 1's logs lack the acknowledged `last-record`.
fn with_lost_record() -> Cluster {
    let mut cluster = with_one_behind();
    let copy = live_snapshot(cluster.node(1), "first-of-epoch");
    cluster.produce("t", "last-record\n");
    wait_for_isr(&cluster, &[1, 2]);
    cluster.kill_together(&[1, 2]);
    let data = cluster.node(1).data();
    restore(&copy.join("logs"), &data.join("logs"));
    std::fs::rename(copy.join("durable-offsets"), data.join("durable-offsets")).expect("restored");
    cluster
}

// CI has this in `a_damaged_sole_witness_waits_for_another_however_long` and
// `an_accepted_loss_is_exported_and_reported_until_it_is_acknowledged`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_sole_witness_with_a_flipped_bit_in_its_last_write_waits_also_after_another_crash() {
    let mut cluster = with_lost_record();
    assert!(wal_files(cluster.node(1)).any(|path| flip(&path, "last-record")));
    restart_without_node_2(&mut cluster);
    cluster.kill_together(&[1, 3]);
    assert_waits_for_node_2(cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn an_accepted_loss_is_exported_and_reported_until_it_is_acknowledged() {
    let mut cluster = with_lost_record();
    wal_files(cluster.node(1)).for_each(|path| std::fs::remove_file(path).expect("removed"));
    cluster.restart_together(&[1, 3]);
    cluster.wait_for_output(&HEALTH, "purlin partition elect TOPIC:N --unclean");
    cluster.output("partition elect t:0 --unclean --yes");
    cluster.wait_for_output(&HEALTH, "possible_loss");
    cluster.restart(2);
    cluster.wait_in_sync(LIMIT);
    cluster.wait_for_output(&HEALTH, "t-0 offset 2");

    let data = cluster.node(2).data().to_owned();
    let export = |more: &[&str]| {
        well_text(purlin().args(["log", "export", "--data-dir"]).arg(&data).args(more))
    };
    let exported = export(&[]);
    let record: serde_json::Value = serde_json::from_str(&exported).expect("one record");
    assert_eq!((&record["offset"], &record["value"]), (&2.into(), &"last-record".into()));
    assert_eq!(cluster.json("partition acknowledge-loss t")[0]["topic"], "t");
    cluster.wait_healthy();
    assert!(!cluster.output("cluster health").contains("acknowledge-loss"));
    assert_eq!((export(&[]), export(&["--all"])), (String::new(), exported.clone()));

    let stray = data.join("logs/t-0.AAAAAAAAAAAAAAAAAAAAAA.stray");
    std::fs::rename(data.join("quarantine/t-0"), &stray).expect("moved");
    let file = std::fs::read_dir(&stray).expect("listed").flatten().next().expect("a file").path();
    std::fs::rename(file, stray.join(format!("{:020}.log", 2))).expect("renamed");
    assert_eq!(export(&["--all"]), exported);
}

// CI has this in `two_eligible_reports_wait_briefly_for_the_rest` and
// `an_accepted_loss_is_exported_and_reported_until_it_is_acknowledged`.
#[test]
#[ignore = "tests/tier long"]
fn soak_two_nodes_that_crashed_with_a_third_confirm_each_other() {
    let mut cluster = Cluster::start(3);
    cluster.fill_with("t", &[1, 2, 3], "common\n");
    // Frozen, it is as silent as a host without power.
    cluster.node(3).signal(Signal::STOP);
    cluster.kill_together(&[1, 2]);
    cluster.restart_together(&[1, 2]);
    wait_for_isr(&cluster, &[1, 2]);
    assert!(!cluster.logs().contains("may lack acknowledged records"), "{}", cluster.logs());
}

#[test]
#[ignore = "tests/tier long"]
fn voters_that_stopped_at_different_times_notice_a_replacement_by_an_unknown_node() {
    let mut cluster = Cluster::start(3);
    cluster.fill_with("t", &[2, 3, 1], "common\n");
    // The nodes store their applied state in the background.
    let stored = || std::thread::sleep(Duration::from_secs(1));
    cluster.output(REPLACE_SOON);
    stored();
    cluster.node(1).kill_nine();
    wait_for_isr(&cluster, &[2, 3]);
    stored();
    let copy = live_snapshot(cluster.node(2), "common");
    let folder = scratch("witnesses-");
    let seed = cluster.node(3).ready().rpc.clone();
    let location = NodeLocation::loopback(&folder.path().join("4"));
    roll_back(cluster.with(Node::at(location).start(&["join", "--seed", &seed])), &copy);
}

// CI has this in `clean_stops_end_only_the_waits_that_rest_on_silence` and
// `voters_that_stopped_at_different_times_notice_a_replacement_by_an_unknown_node`.
#[test]
#[ignore = "tests/tier long"]
fn soak_voters_that_wait_for_all_notice_a_replacement_by_an_unknown_node() {
    let folder = scratch("witnesses-");
    let start = |name: &str, how: &[&str]| {
        Node::in_dir(&folder.path().join(name))
            .flags(vec![format!("--set={COLD_START}=all")])
            .start(how)
    };
    let first = start("1", &["init"]);
    let seed = first.ready().rpc.clone();
    let mut cluster = Cluster::of(vec![
        first,
        start("2", &["join", "--seed", &seed]),
        start("3", &["join", "--seed", &seed]),
    ]);
    cluster.wait_for_voters();
    cluster.fill_with("t", &[2, 3], "common\n");
    let (copy, seed) =
        (live_snapshot(cluster.node(2), "common"), cluster.node(3).ready().rpc.clone());
    cluster.output(REPLACE_SOON);
    cluster.node(1).kill_nine();
    roll_back(cluster.with(start("4", &["join", "--seed", &seed])), &copy);
}

/// Node 4 takes the vote of the dead node 1. All crash, and node 2 returns from `copy`.
fn roll_back(mut cluster: Cluster, copy: &Path) {
    eventually("node 4's vote", || (cluster.json("node list")[3]["role"] == "voter").then_some(()));
    cluster.fill_with("later", &[2, 3, 4], "kept\n");
    cluster.kill_together(&[2, 3, 4]);
    restore(copy, cluster.node(2).data());
    std::thread::scope(|scope| {
        for (delay_s, node) in [0, 0, 10, 10].into_iter().zip(cluster.nodes_mut()) {
            scope.spawn(move || {
                std::thread::sleep(Duration::from_secs(delay_s));
                node.restart();
            });
        }
    });
    cluster.wait_healthy();
    assert_eq!(cluster.output("consume later --offset 0 -e -q"), "kept\n");
}

#[test]
#[ignore = "tests/tier long"]
fn the_default_of_a_removed_node_stays_until_it_is_unset() {
    let mut cluster = Cluster::start_with(3, &["--set", "log.retention.check.interval.ms=100"]);
    cluster.fill_with("t", &[2, 3], "common\n");
    for (id, ms) in [(1, -1), (2, 1), (3, 1)] {
        cluster.node(id).terminate();
        cluster.node(id).restart_with(&["--set", &format!("log.retention.ms={ms}")]);
    }
    cluster.node(1).kill_nine();
    eventually("the removal", || cluster.command(&["node", "remove", "1"]).ok());
    std::thread::sleep(Duration::from_secs(1));
    let read = || cluster.command(&["consume", "t", "--offset", "earliest", "-e", "-q"]).ok();
    assert_eq!(read().as_deref(), Some("common\n"));
    cluster.wait_for_output(&HEALTH, "-1 on a removed node");
    cluster.output("cluster config unset purlin.retained.defaults");
    eventually("the deletion", || read().filter(String::is_empty));
}
