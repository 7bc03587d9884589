//! Leader election after an outage, with real processes.
//!
//! Each topic has several partitions, so that the bad node is the preferred leader of one.

use crate::common::cluster::Cluster;
use crate::common::direct::Direct;
use crate::common::node::spawn;
use crate::common::wait::Wait;
use crate::common::{Node, msg, purlin, scratch, send_signal};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::elect_leaders::ElectLeadersRequest;
use purlin_base::protocol::records::BatchIter;
use purlin_base::types::{LeaderEpoch, Offset};
use rustix::process::Signal;
use std::io::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
const PARTITIONS: i32 = 3;

fn record_lines(numbers: Range<u32>) -> String {
    numbers.map(|number| format!("record-{number}\n")).collect()
}

/// Writes these numbers to every partition.
fn write(bootstrap: &str, numbers: Range<u32>) {
    (0..PARTITIONS).for_each(|partition| write_to(bootstrap, partition, numbers.clone()));
}

fn write_to(bootstrap: &str, partition: i32, numbers: Range<u32>) {
    let lines = record_lines(numbers);
    let mut command = purlin();
    command.args(["produce", "t", "-q", "--partition", &partition.to_string(), "-b", bootstrap]);
    let mut producer = command.stdin(Stdio::piped()).spawn().expect("the binary runs");
    producer.stdin.take().expect("piped").write_all(lines.as_bytes()).expect("written");
    assert!(producer.wait().expect("ends").success());
}

/// Three nodes, and the first 100 records.
fn cluster(replicas: i32) -> Cluster {
    let cluster = Cluster::start(3);
    cluster.create_topic("t", PARTITIONS, replicas, &[]);
    write(&cluster.bootstrap(), 0..100);
    cluster
}

pub fn segment(node: &Node, partition: i32) -> PathBuf {
    node.data().join(format!("logs/t-{partition}/{:020}.log", 0))
}

/// A segment without its preallocated space.
fn batches(path: &Path) -> Vec<u8> {
    let bytes = std::fs::read(path).unwrap_or_default();
    BatchIter::new(&bytes).map_while(Result::ok).flat_map(|(_, raw)| raw).copied().collect()
}

fn kill_all(cluster: &mut Cluster) {
    cluster.nodes_mut().iter_mut().for_each(Node::kill_soon);
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
}

/// Copies the directory of a stopped or frozen node.
pub fn snapshot(node: &Node) -> PathBuf {
    let copy = node.data().with_extension("copy");
    assert!(
        Command::new("cp").arg("-a").arg(node.data()).arg(&copy).status().expect("cp").success()
    );
    copy
}

/// Stops a node, copies its directory, and lets it catch up again.
pub fn back_up(cluster: &mut Cluster, id: i32) -> PathBuf {
    let node = cluster.node(id);
    assert!(node.terminate().success());
    let copy = snapshot(node);
    node.restart();
    cluster.wait_in_sync(LIMIT);
    copy
}

pub fn restore(copy: &Path, to: &Path) {
    std::fs::remove_dir_all(to).expect("removed");
    std::fs::rename(copy, to).expect("restored");
}

/// Starts all nodes, one of them after the others have had time to elect without it.
fn start_all(cluster: &mut Cluster, late: i32) {
    std::thread::scope(|scope| {
        for (id, node) in (1..).zip(cluster.nodes_mut()) {
            scope.spawn(move || {
                std::thread::sleep(Duration::from_secs(if id == late { 3 } else { 0 }));
                node.restart();
            });
        }
    });
}

/// All 1,000 records are served, and every replica stores the same bytes.
fn assert_nothing_lost(cluster: &mut Cluster) {
    cluster.wait_in_sync(LIMIT);
    let deadline = Wait::up_to(LIMIT).every_ms(100).start();
    for ((_, partition), view) in cluster.view().expect("a view") {
        let paths: Vec<_> =
            view.replicas.iter().map(|id| segment(cluster.node(*id), partition)).collect();
        while paths.iter().any(|path| batches(path) != batches(&paths[0])) {
            deadline.pause(|| format!("t-{partition} is not repaired\n{}", cluster.logs()));
        }
        let read =
            cluster.output(&format!("consume t --partition {partition} --offset earliest -e -q"));
        assert_eq!(read.lines().count(), 1_000, "t-{partition}\n{}", cluster.logs());
        assert!(read.lines().zip(0..).all(|(line, number)| line == format!("record-{number}")));
    }
    cluster.assert_alive();
    assert!(!cluster.logs().contains("panicked"), "{}", cluster.logs());
}

// CI has this in `no_storage_fault_of_the_leader_loses_a_record` and
// `a_corrupt_write_ahead_log_is_reported_and_a_peer_repairs_the_records`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_bit_flip_in_one_copy_during_an_outage_loses_nothing() {
    let mut cluster = cluster(3);
    write(&cluster.bootstrap(), 100..1_000);
    let deadline = Wait::up_to(LIMIT).every_ms(50).start();
    for partition in 0..PARTITIONS {
        let path = segment(cluster.node(partition + 1), partition);
        // Acknowledged batches reach their segment later.
        while !batches(&path).ends_with(b"record-999\0") {
            deadline.pause(|| format!("{} is incomplete", path.display()));
        }
    }
    kill_all(&mut cluster);
    // Each partition has its corrupt copy on another node, so the start order cannot avoid them all.
    for partition in 0..PARTITIONS {
        let path = segment(cluster.node(partition + 1), partition);
        let mut bytes = std::fs::read(&path).expect("readable");
        bytes[batches(&path).len() / 8] ^= 1;
        std::fs::write(&path, bytes).expect("written");
    }
    cluster.restart_all();
    assert_nothing_lost(&mut cluster);
}

// CI has this in `a_bad_copy_never_wins_whichever_node_has_it_and_whenever_it_returns` and
// `a_restored_voter_and_a_lagging_one_wait_for_the_third`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_last_node_to_stop_is_rolled_back_and_the_only_complete_one_returns_late() {
    let mut cluster = cluster(3);
    let copy = back_up(&mut cluster, 3);
    write(&cluster.bootstrap(), 100..500);
    assert!(cluster.node(1).terminate().success());
    write(&cluster.bootstrap_without(&[1]), 500..1_000);
    for id in [2, 3] {
        assert!(cluster.node(id).terminate().success());
    }
    restore(&copy, cluster.node(3).data());
    start_all(&mut cluster, 2);
    assert_nothing_lost(&mut cluster);
    assert!(cluster.node(3).log().contains("rolled back"), "{}", cluster.logs());
}

/// Stops both replicas of `t-0` and removes the last leader's directory. Returns the node with the
/// intact replica, and the last leader.
fn wipe_last_leader(cluster: &mut Cluster) -> (i32, i32) {
    write(&cluster.bootstrap(), 100..1_000);
    let replicas = cluster.view().expect("a view")[&("t".to_owned(), 0)].replicas.clone();
    for id in &replicas {
        assert!(cluster.node(*id).terminate().success());
    }
    std::fs::remove_dir_all(cluster.node(replicas[1]).data().join("logs/t-0")).expect("removed");
    (replicas[0], replicas[1])
}

// CI has this in `a_replica_that_lost_records_waits_for_its_peer_or_an_operator` and
// `an_operator_ends_the_wait_with_an_unclean_election`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_intact_replica_leads_when_the_last_leader_lost_its_directory() {
    let mut cluster = cluster(2);
    let (intact, wiped) = wipe_last_leader(&mut cluster);
    cluster.restart(wiped);
    // The second start finds an empty directory, and must still know of the loss.
    cluster.node(wiped).kill_nine();
    cluster.restart(wiped);
    cluster.restart(intact);
    assert_nothing_lost(&mut cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn an_operator_ends_the_wait_with_an_unclean_election() {
    let mut cluster = cluster(2);
    let (intact, wiped) = wipe_last_leader(&mut cluster);
    cluster.restart(wiped);
    let first = ("t".to_owned(), 0);
    assert_eq!(cluster.view().expect("a view")[&first].leader, None);
    let codes = ["offline", "election_waiting"];
    codes.iter().for_each(|code| cluster.node(wiped).wait_for_code(code));
    let request =
        ElectLeadersRequest { election_type: 1, timeout_ms: 30_000, ..Default::default() };
    let mut node = Direct::connect(cluster.node(wiped).bootstrap(), LIMIT).expect("connects");
    let response = node.call(&request, 2).expect("a response");
    let results = &response.replica_election_results[0].partition_result;
    assert!(results.iter().all(|one| one.error_code == ErrorCode::None), "{results:?}");
    cluster.wait_until("a leader", LIMIT, |view| view[&first].leader == Some(wiped));
    codes.iter().for_each(|code| cluster.node(wiped).wait_for_no_code(code));

    cluster.restart(intact);
    cluster.node(intact).wait_for_code("committed_truncated");
    cluster.output("partition acknowledge-loss t:0");
    cluster.node(intact).wait_for_no_code("committed_truncated");
}

#[test]
#[ignore = "tests/tier long"]
fn a_running_consumer_reads_the_records_that_replace_lost_ones() {
    let mut cluster = Cluster::start(3);
    let unclean = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
    cluster.create_topic("t", 1, 2, &unclean);
    let key = ("t".to_owned(), 0);
    let state = cluster.view().expect("a view").remove(&key).expect("the partition");
    let first = state.leader.expect("a leader");
    let second = *state.replicas.iter().find(|id| **id != first).expect("a follower");
    let dir = scratch("consume-");
    let output = dir.path().join("output");
    let words = ["consume", "t", "--from-beginning", "-b", &cluster.bootstrap()];
    let consumer = spawn(purlin().args(words), &output);
    // The file holds both the records and the warnings.
    let printed_through = |last: &str| {
        let read = || std::fs::read_to_string(&output).expect("readable");
        Wait::up_to(LIMIT).last(read, |text| text.contains(last))
    };
    write_to(&cluster.bootstrap(), 0, 0..10);
    assert_eq!(printed_through("record-9\n"), record_lines(0..10));

    assert!(cluster.node(first).terminate().success());
    write_to(&cluster.bootstrap_without(&[first]), 0, 10..20);
    assert_eq!(printed_through("record-19\n"), record_lines(0..20), "after a clean failover");

    send_signal(consumer.0.id(), Signal::STOP);
    cluster.node(second).kill_nine();
    cluster.restart(first);
    let others = cluster.bootstrap_without(&[second]);
    cluster.wait_until_at(&others, "an election", LIMIT, |view| view[&key].leader == Some(first));
    write_to(&others, 0, 100..130);
    send_signal(consumer.0.id(), Signal::CONT);
    let printed = printed_through("record-129\n");
    assert!(printed.ends_with(&record_lines(100..130)), "{printed}");
    assert!(printed.contains("t-0 has other records from offset 10 on"), "{printed}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_group_whose_committed_offset_was_truncated_reads_the_records_that_replace_lost_ones() {
    let mut cluster = Cluster::start(3);
    let unclean = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
    cluster.create_topic("t", 1, 2, &unclean);
    let key = ("t".to_owned(), 0);
    let state = cluster.view().expect("a view").remove(&key).expect("the partition");
    let first = state.leader.expect("a leader");
    let second = *state.replicas.iter().find(|id| **id != first).expect("a follower");
    let consume = |bootstrap: &str| {
        let words = ["consume", "t", "-g", "g", "--from-beginning", "-e", "-q", "-b", bootstrap];
        let output = purlin().args(words).output().expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    write_to(&cluster.bootstrap(), 0, 0..10);
    assert_eq!(consume(&cluster.bootstrap()), record_lines(0..10));

    assert!(cluster.node(first).terminate().success());
    let others = cluster.bootstrap_without(&[first]);
    write_to(&others, 0, 10..20);
    assert_eq!(consume(&others), record_lines(10..20), "after a clean failover");

    cluster.node(second).kill_nine();
    cluster.restart(first);
    let others = cluster.bootstrap_without(&[second]);
    cluster.wait_until_at(&others, "an election", LIMIT, |view| view[&key].leader == Some(first));
    write_to(&others, 0, 100..130);
    assert_eq!(consume(&others), record_lines(100..130));
}

#[test]
#[ignore = "tests/tier long"]
fn an_offset_committed_with_epoch_0_repeats_nothing_after_a_clean_election() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 1, 3, &[]);
    let first = cluster.view().expect("a view")[&("t".to_owned(), 0)].leader.expect("a leader");
    let consume = |bootstrap: &str| {
        let words = ["consume", "t", "-g", "g", "--from-beginning", "-e", "-q", "-b", bootstrap];
        let output = purlin().args(words).output().expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    write_to(&cluster.bootstrap(), 0, 0..10);
    assert_eq!(consume(&cluster.bootstrap()), record_lines(0..10));

    // Epoch 0 ends at offset 10.
    assert!(cluster.node(first).terminate().success());
    let others = cluster.bootstrap_without(&[first]);
    write_to(&others, 0, 10..20);

    // A client that always sends epoch 0 commits an offset of the next epoch.
    let partitions = vec![msg!(offset_commit::OffsetCommitPartition {
        committed_offset: Offset(15),
        committed_leader_epoch: LeaderEpoch::ZERO
    })];
    let topics = vec![msg!(offset_commit::OffsetCommitTopic { name: "t".into(), partitions })];
    let request = msg!(offset_commit::OffsetCommitRequest { group_id: "g".into(), topics });
    Wait::up_to(LIMIT).eventually("a coordinator that accepts the commit", || {
        (1..=3).filter(|id| *id != first).find(|id| {
            let response = cluster.node(*id).direct().call(&request, 8).expect("a response");
            response.topics[0].partitions[0].error_code.is_ok()
        })
    });
    assert_eq!(consume(&others), record_lines(15..20));
}

#[test]
#[ignore = "tests/tier long"]
fn corrupt_text_files_neither_delete_records_nor_hide_a_partition() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("t", PARTITIONS, 1, &[]);
    write(&cluster.bootstrap(), 0..1_000);
    let logs = cluster.node(1).data().join("logs");
    for has_checksummed_file in [true, false] {
        assert!(cluster.node(1).terminate().success());
        let starts = "0\n3\nt 0 8\nt 1 0\nt 2 0\n";
        std::fs::write(logs.join("log-start-offset-checkpoint"), starts).expect("written");
        let identity = logs.join("t-1/partition.metadata");
        let mut text = std::fs::read(&identity).expect("readable");
        text[30] = if text[30] == b'B' { b'C' } else { b'B' };
        std::fs::write(identity, text).expect("written");
        std::fs::write(logs.join("t-2/partition.metadata"), [0; 44]).expect("written");
        if !has_checksummed_file {
            std::fs::remove_file(logs.join("replica-checkpoint")).expect("removed");
        }
        cluster.restart(1);
        assert_nothing_lost(&mut cluster);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_directory_that_was_set_aside_returns_once_the_metadata_knows_it() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("t", PARTITIONS, 1, &[]);
    write(&cluster.bootstrap(), 0..1_000);
    assert!(cluster.node(1).terminate().success());
    let dir = cluster.node(1).data().join("logs/t-0");
    let identity = std::fs::read_to_string(dir.join("partition.metadata")).expect("readable");
    let id = identity.split_whitespace().last().expect("a topic id");
    std::fs::rename(&dir, dir.with_extension(format!("{id}.stray"))).expect("renamed");
    cluster.restart(1);
    assert_nothing_lost(&mut cluster);
}
