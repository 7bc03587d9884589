//! What health says of a single node whose disk blocks or fails.

use super::bench::Bench;
use crate::common::Node;
use crate::common::cluster::Cluster;
use crate::common::commands::purlin_at;
use crate::common::shell::Guard;
use purlin_torture::disk::{Fault, PowerCut, RequestKind};
use std::process::Stdio;

/// Starts a command that the disk keeps from finishing.
fn begin(bench: &Bench, line: &str) -> Guard {
    let mut command = purlin_at(&bench.cluster.bootstrap(), &Vec::from_iter(line.split(' ')));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    Guard(command.spawn().expect("the binary starts"))
}

fn failing(on: RequestKind, path_part: &str) -> Fault {
    Fault { on, path_part: path_part.to_owned(), skip: 0, times: u64::MAX, errno: 5 }
}

#[test]
fn syncs_that_block_are_reported_before_the_disk_counts_as_hung() {
    let patient =
        ["--set=purlin.disk.timeout.ms=600000", "--set=log.retention.check.interval.ms=100"];
    let mut bench = Bench::start(1, &patient);
    bench.disks[0].hang_syncs(true);
    let command = begin(&bench, "topic create u");
    bench.cluster.node(1).wait_for_code("metadata_write_blocked");
    bench.disks[0].hang_syncs(false);
    bench.cluster.node(1).wait_for_no_code("metadata_write_blocked");
    drop(command);

    // Retention syncs under the partition's lock, but only after a metadata write. So this node has
    // only its logs on the bad disk.
    let mut node = Node::init(&patient);
    node.terminate();
    let (logs, moved) = (node.data().join("logs"), bench.disks[0].path().join("logs"));
    std::fs::create_dir(&moved).expect("made");
    std::fs::remove_dir_all(&logs).expect("removed");
    std::os::unix::fs::symlink(moved, logs).expect("linked");
    node.restart();
    bench.cluster = Cluster::of(vec![node]);
    bench.cluster.fill("t", &[1]);
    bench.disks[0].hang_syncs(true);
    let _command = begin(&bench, "topic alter t -c retention.ms=1");
    bench.cluster.node(1).wait_for_code("partitions_blocked");
    bench.disks[0].hang_syncs(false);
    bench.cluster.node(1).wait_for_no_code("partitions_blocked");
}

#[test]
fn a_failed_metadata_sync_and_a_failed_read_are_reported_until_a_restart() {
    let mut bench = Bench::start(1, &[]);
    bench.cluster.fill("t", &[1]);
    bench.disks[0].inject(failing(RequestKind::Sync, "metadata/raft/log"));
    let command = begin(&bench, "topic create u");
    bench.cluster.node(1).wait_for_code("metadata_failed");
    drop(command);

    bench.cluster.node(1).kill_nine();
    bench.disks[0].lift_faults();
    // The new mount has no cached pages.
    bench.disks[0].power_cycle(PowerCut::Everything).expect("mounted again");
    bench.disks[0].inject(failing(RequestKind::Read, "logs/t-0/00000000000000000000.log"));
    bench.cluster.restart(1);
    bench.cluster.node(1).wait_for_no_code("metadata_failed");
    bench.cluster.node(1).wait_for_code("read_errors");

    bench.disks[0].lift_faults();
    bench.power_cycle(|_| PowerCut::Everything);
    bench.cluster.node(1).wait_for_no_code("read_errors");
}
