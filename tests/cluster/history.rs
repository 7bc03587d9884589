//! A deleted key stays deleted through a rollback. The simulation has outages and repairs too.

use crate::common::Node;
use crate::common::cluster::Cluster;
use crate::common::commands::{purlin_at, well};
use crate::recovery::{back_up, restore};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(90);

fn produce(cluster: &Cluster, records: &[(&str, Option<&str>)]) {
    let line =
        |(key, value): &(_, _)| format!("{}\n", serde_json::json!({"key": key, "value": value}));
    let input = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&input, records.iter().map(line).collect::<String>()).expect("written");
    let words = ["produce", "t", "-q", "-i", "jsonl"];
    well(purlin_at(&cluster.bootstrap(), &words).arg(input.path()));
}

/// The value that a reader ends up with for each key.
fn table(cluster: &Cluster) -> BTreeMap<String, String> {
    let mut table = BTreeMap::new();
    for line in cluster.output("consume t --offset earliest -e -q -o jsonl").lines() {
        let record: serde_json::Value = serde_json::from_str(line).expect("JSON");
        let key = record["key"].as_str().expect("a key").to_owned();
        match record["value"].as_str() {
            Some(value) => table.insert(key, value.to_owned()),
            None => table.remove(&key),
        };
    }
    table
}

fn segments(node: &Node) -> Vec<PathBuf> {
    let files = std::fs::read_dir(node.data().join("logs/t-0")).expect("a directory").flatten();
    let mut paths: Vec<_> = files.map(|file| file.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "log"));
    paths.sort();
    paths
}

fn holds(node: &Node, text: &str) -> bool {
    // A segment that compaction has just replaced may have held it.
    segments(node).iter().map(std::fs::read).any(|bytes| {
        bytes.map_or(true, |bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes()))
    })
}

/// Writes until compaction has removed every trace of the key `doomed` from these nodes.
fn expire_tombstone(cluster: &mut Cluster, ids: &[i32]) {
    produce(cluster, &[("doomed", None)]);
    let began = Instant::now();
    loop {
        for _ in 0..2 {
            produce(cluster, &[("churn", Some("x"))]);
            std::thread::sleep(Duration::from_millis(150));
        }
        if !ids.iter().any(|id| holds(cluster.node(*id), "doomed")) {
            return;
        }
        assert!(began.elapsed() < LIMIT, "the tombstone stays\n{}", cluster.logs());
    }
}

/// Three replicas of a compacted partition with the keys `doomed` and `kept`, preferred one first.
fn compacted() -> (Cluster, Vec<i32>) {
    let cluster = Cluster::start_with(3, &["--set", "log.cleaner.backoff.ms=50"]);
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("delete.retention.ms", "100"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    cluster.create_topic("t", 1, 3, &configs);
    produce(&cluster, &[("doomed", Some("old"))]);
    produce(&cluster, &[("kept", Some("value"))]);
    let replicas = replicas(&cluster);
    (cluster, replicas)
}

fn replicas(cluster: &Cluster) -> Vec<i32> {
    cluster.view().expect("a view")[&("t".to_owned(), 0)].replicas.clone()
}

// CI has this in `a_log_that_ends_below_the_horizon_is_copied_afresh_from_each_leader` and
// `every_replica_shows_one_history_after_an_old_copy_returns`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_copy_from_before_an_expired_tombstone_is_copied_afresh() {
    let (mut cluster, replicas) = compacted();
    let copy = back_up(&mut cluster, replicas[0]);
    expire_tombstone(&mut cluster, &replicas);
    let node = cluster.node(replicas[0]);
    assert!(node.terminate().success());
    restore(&copy, node.data());
    node.restart();
    cluster.wait_in_sync(LIMIT);
    cluster.elect_preferred(LIMIT);
    assert_eq!(table(&cluster).into_keys().collect::<Vec<_>>(), ["churn", "kept"]);
}
