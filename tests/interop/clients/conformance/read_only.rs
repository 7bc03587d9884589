//! Third-party clients without a quorum.

use super::java::{CONSUMER, tool};
use crate::common::cluster::Cluster;
use crate::common::shell::run_well;
use crate::common::survivor::RECORDS;
use crate::common::tools;
use crate::common::wait::{LIMIT, eventually};
use std::process::Command;

fn kcat(bootstrap: &str, topic: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(tools::kcat().expect("kcat"));
    command.args(["-b", bootstrap, "-t", topic, "-q"]).args(arguments);
    command
}

fn output(mut command: Command) -> String {
    run_well(&mut command, LIMIT).unwrap_or_else(|error| panic!("{error}")).text()
}

/// Reads `count` records with Java's consumer; `--partition` makes it use `assign`.
fn java(bootstrap: &str, topic: &str, count: &str) -> String {
    let target_args = ["--bootstrap-server", bootstrap, "--topic", topic, "--partition", "0"];
    let read = tool(
        CONSUMER,
        &[&target_args[..], &["--offset", "earliest", "--max-messages", count]].concat(),
    );
    assert!(read.success, "{}", read.all());
    read.text()
}

#[test]
fn kcat_and_java_read_from_a_survivor_before_and_after_its_restart() {
    let _shared = super::beside_others();
    let mut cluster = Cluster::start(3);
    cluster.fill("led", &[3, 1]);
    cluster.fill("followed", &[2, 3]);
    cluster.kill_together(&[1, 2]);
    let node = cluster.node(3);
    let bootstrap = node.bootstrap().to_owned();
    let read_all = || {
        for topic in ["led", "followed"] {
            assert_eq!(output(kcat(&bootstrap, topic, &["-C", "-e"])), RECORDS, "{topic}");
            assert_eq!(java(&bootstrap, topic, "3"), RECORDS, "{topic}");
        }
    };
    node.wait_for_metric("purlin_read_only", 1);
    read_all();
    node.kill_nine();
    let _process = node.spawn_again(&[]);
    node.wait_for_metric("purlin_read_only", 1);
    read_all();
}

#[test]
fn kcat_and_java_leave_an_isolated_node_for_the_majority() {
    let _shared = super::beside_others();
    // Node 1 is the only voter of two nodes, so cutting the link leaves the majority with it.
    // A longer session keeps a busy machine from fencing it.
    let (mut cluster, links) =
        Cluster::builder(2).args(&["--set", "broker.session.timeout.ms=3000"]).start_linked();
    cluster.fill("t", &[2, 1]);
    cluster.output("topic alter t --config min.insync.replicas=1");
    cluster.wait_in_sync(LIMIT);
    links.set_round_trip(LIMIT * 20);
    cluster.node(2).wait_for_metric("purlin_read_only", 1);
    let mut writer = cluster.node(1).direct();
    let is_alone = |view: &crate::common::cluster::View| view.values().all(|one| one.isr == [1]);
    let majority = cluster.node(1).bootstrap().to_owned();
    cluster.wait_until_at(&majority, "a new leader", LIMIT, is_alone);
    eventually("a write on the majority", || writer.write("t", "four").ok());

    let isolated = cluster.node(2).bootstrap().to_owned();
    let input = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&input, "five\n").expect("written");
    let mut producer = kcat(&isolated, "t", &["-P"]);
    producer.stdin(input.reopen().expect("readable"));
    output(producer);
    let all = format!("{RECORDS}four\nfive\n");
    assert_eq!(output(kcat(&isolated, "t", &["-C", "-c", "5"])), all);
    assert_eq!(java(&isolated, "t", "5"), all);
}
