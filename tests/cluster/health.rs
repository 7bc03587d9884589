//! Health reports agree with what clients see.

use crate::common::cluster::{Cluster, Plan};
use crate::common::{Place, scratch};

/// Three nodes, the third with a planted bug, after a topic with a config was created.
fn with_bug_in_node_3(bug: &str, check: impl FnOnce(&mut Cluster)) {
    let folder = scratch("health-");
    let mut places = ["1", "2", "3"].map(|name| Place::loopback(&folder.path().join(name)));
    places[2].within = vec!["env".to_owned(), format!("PURLIN_MUTANT={bug}")];
    // A single voter keeps the faulty node from becoming the controller.
    let extra = ["--set", "purlin.metadata.voters=1"].map(String::from).to_vec();
    let mut cluster = Cluster::start_plan(Plan { places: places.to_vec(), extra });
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
        assert!(log.contains("stopped applying metadata"), "{log}");
    });
}

#[test]
fn a_node_whose_metadata_diverged_is_reported() {
    with_bug_in_node_3("TopicConfigsDropped", |cluster| {
        cluster.expect_finding(3, "metadata_mismatch", true);
    });
}
