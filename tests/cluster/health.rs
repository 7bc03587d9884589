//! Health reports agree with what clients see.

use crate::common::cluster::Cluster;
use crate::common::wait::eventually;
use crate::common::{Node, NodeLocation, scratch};
use purlin_base::protocol::messages::metadata::MetadataRequest;
use serde_json::{Value, json};

/// Three nodes, the third with a planted bug, after a topic with a config was created.
fn with_bug_in_node_3(bug: &str, check: impl FnOnce(&mut Cluster)) {
    let folder = scratch("health-");
    let mut locations =
        ["1", "2", "3"].map(|name| NodeLocation::loopback(&folder.path().join(name)));
    locations[2].within = crate::common::with_bug(bug);
    // A single voter keeps the faulty node from becoming the controller.
    let extra = ["--set", "purlin.metadata.voters=1"].map(String::from).to_vec();
    let [first, others @ ..] = locations;
    let mut nodes = vec![Node::at(first).flags(extra.clone()).start(&["init"])];
    let seed = nodes[0].ready().rpc.clone();
    nodes.extend(
        others.map(|location| {
            Node::at(location).flags(extra.clone()).start(&["join", "--seed", &seed])
        }),
    );
    let mut cluster = Cluster::of(nodes);
    cluster.wait_healthy();
    cluster.command(&["topic", "create", "t", "--config", "retention.ms=5000"]).unwrap();
    check(&mut cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_cannot_decode_the_log_is_fenced_and_reported() {
    with_bug_in_node_3("ExtensionsUndecodable", |cluster| {
        cluster.wait_for_output(&["cluster", "health"], "node 3 is fenced");
        cluster.expect_finding(3, "metadata_stalled", false);
        cluster.node(3).wait_for_code("fenced");
        let log = cluster.node(3).log();
        assert!(
            log.contains("stopped applying metadata") && log.contains("cannot decode"),
            "{log}"
        );
    });
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_whose_metadata_diverged_is_reported() {
    with_bug_in_node_3("TopicConfigsDropped", |cluster| {
        cluster.expect_finding(3, "metadata_mismatch", true);
    });
}

#[test]
fn single_replicas_are_a_warning_once_there_are_several_nodes() {
    let mut cluster = Cluster::start(1);
    cluster.create_topic("logs", 1, 1, &[]);
    cluster.wait_healthy();
    assert_eq!(cluster.json("cluster health")["warnings"], json!([]));

    let (folder, seed) = (scratch("health-"), cluster.node(1).ready().rpc.clone());
    let _second = Node::in_dir(folder.path()).start(&["join", "--seed", &seed]);
    let health = ["cluster", "health"];
    cluster.wait_for_output(
        &health,
        "healthy: 2 nodes, 1 topic, 1 partition\n  warning: 1 of 1 partitions have a single replica \
         (unavailable while its node is down): logs-0; run `purlin topic alter TOPIC \
         --replication-factor 2`\n",
    );
    let report = || -> Value {
        let changes = cluster.output("cluster health --until-healthy -o jsonl");
        serde_json::from_str(changes.lines().last().unwrap()).unwrap()
    };
    assert_eq!(report()["single_replica"], json!(["logs-0"]));
    let (_, console) = cluster.nodes()[0].admin_get("/api/v1/health");
    let console: Value = serde_json::from_str(&console).unwrap();
    let mut reasons = console["reasons"].as_array().unwrap().iter();
    let warning = reasons.find(|one| one["code"] == "single_replica").expect("a warning");
    assert_eq!(warning["severity"], "warning");

    cluster.output("topic alter logs --replication-factor 2");
    assert_eq!(report()["warnings"], json!([]));
}

#[test]
#[ignore = "tests/tier long"]
fn commands_reach_the_cluster_when_the_first_bootstrap_node_is_frozen() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 3, 3, &[]);
    cluster.node(1).signal(rustix::process::Signal::STOP);
    cluster.wait_for_output(&["cluster", "health"], "node 1 is down");
    cluster.expect_finding(2, "under_replicated", true);
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_at_its_connection_limit_says_so_until_a_client_leaves() {
    let node = Node::init(&["--set", "max.connections=1"]);
    // The node's own check of its advertised address may have the only connection at first.
    let client = eventually("a connection", || {
        let mut client = node.direct();
        client.call(&MetadataRequest::default(), 12).is_ok().then_some(client)
    });
    node.wait_for_code("connections_exhausted");
    drop(client);
    node.wait_for_no_code("connections_exhausted");
}
