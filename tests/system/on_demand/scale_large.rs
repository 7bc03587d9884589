//! The cases of `scale` at full size, which take minutes with a debug build.

use crate::common::cluster::Cluster;
use crate::common::scale::{connect, creation, outnumber_descriptors};
use crate::common::scratch;
use purlin_base::protocol::ErrorCode;
use serde_json::Value;
use std::fs;

#[test]
fn three_thousand_partitions_work_with_1024_descriptors() {
    outnumber_descriptors(3_000, 1_024, 500);
}

#[test]
fn topics_beyond_the_limit_of_a_node_are_refused() {
    let cluster = Cluster::start(1);
    let mut client = connect(&cluster.nodes()[0]);
    let request = creation(&[("a", 50_000), ("b", 50_000), ("c", 1)], true);
    let topics = client.call(&request, 7).expect("a response").topics;
    let codes: Vec<_> = topics.iter().map(|topic| topic.error_code).collect();
    assert_eq!(codes, [ErrorCode::PolicyViolation; 3]);
    let message = topics[2].error_message.as_deref().unwrap_or_default();
    assert!(message.contains("room for 100000 replicas, and 100001 more"), "{message}");
}

#[test]
fn a_restore_beyond_the_limit_of_a_node_creates_nothing() {
    let (cluster, dir) = (Cluster::start(1), scratch("scale-backup-"));
    let backup = dir.path().to_str().expect("text");
    cluster.output("topic create a b c");
    cluster.command(&["cluster", "backup", backup]).expect("saved");
    cluster.output("topic delete a b c");
    // Each topic fits by itself.
    let path = dir.path().join("snapshots/000001");
    let saved = fs::read_to_string(&path).expect("read");
    let mut snapshot: Value =
        serde_json::from_str(saved.split_once('\n').expect("a header").1).expect("JSON");
    for topic in snapshot["topics"].as_array_mut().expect("a list") {
        topic["partitions"] = vec![topic["partitions"][0].clone(); 34_000].into();
    }
    let body = format!("{snapshot}\n");
    let header = format!("purlin-backup 1 {:08x}", crc32c::crc32c(body.as_bytes()));
    fs::write(path, format!("{header}\n{body}")).expect("written");

    let refusal = cluster.command(&["cluster", "restore", backup]).expect_err("refused");
    assert!(refusal.contains("limit of 100000 per node"), "{refusal}");
    assert_eq!(cluster.view(), Ok(Default::default()));
}
