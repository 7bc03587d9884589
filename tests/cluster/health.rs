//! Health reports agree with what clients see.

use crate::common::cluster::Cluster;
use crate::common::{Node, Place, scratch};

/// Three nodes, the third with a planted bug, after a topic with a config was created.
fn with_bug_in_node_3(bug: &str, check: impl FnOnce(&mut Cluster)) {
    let folder = scratch("health-");
    let mut places = ["1", "2", "3"].map(|name| Place::loopback(&folder.path().join(name)));
    places[2].within = vec!["env".to_owned(), format!("PURLIN_MUTANT={bug}")];
    // A single voter keeps the faulty node from becoming the controller.
    let extra = ["--set", "purlin.metadata.voters=1"].map(String::from).to_vec();
    let [first, others @ ..] = places;
    let mut nodes = vec![Node::start_at(first, &["init"], extra.clone())];
    let seed = nodes[0].ready().rpc.clone();
    nodes.extend(
        others.map(|place| Node::start_at(place, &["join", "--seed", &seed], extra.clone())),
    );
    let mut cluster = Cluster::of(nodes);
    cluster.wait_healthy();
    cluster.command(&["topic", "create", "t", "--config", "retention.ms=5000"]).unwrap();
    check(&mut cluster);
}

#[test]
fn a_node_that_cannot_decode_the_log_is_fenced_and_reported() {
    with_bug_in_node_3("ExtensionsUndecodable", |cluster| {
        cluster.wait_for_output(&["cluster", "health"], "node 3 is fenced");
        cluster.expect_finding(3, "metadata_stalled", false);
        let log = cluster.node(3).log();
        assert!(
            log.contains("stopped applying metadata") && log.contains("cannot decode"),
            "{log}"
        );
    });
}

#[test]
fn a_node_whose_metadata_diverged_is_reported() {
    with_bug_in_node_3("TopicConfigsDropped", |cluster| {
        cluster.expect_finding(3, "metadata_mismatch", true);
    });
}

#[test]
fn commands_reach_the_cluster_when_the_first_bootstrap_node_is_frozen() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 3, 3, &[]);
    cluster.node(1).signal(rustix::process::Signal::STOP);
    cluster.wait_for_output(&["cluster", "health"], "node 1 is down");
    cluster.expect_finding(2, "under_replicated", true);
}
