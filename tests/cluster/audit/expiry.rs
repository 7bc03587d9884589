//! A node with other defaults, or with a wrong clock, deletes nothing that the others would keep.

use super::{coordinator_of, create, leader, record, send, write};
use crate::common::cluster::{Cluster, metric};
use crate::common::shell::run_well;
use crate::common::survivor::{LIMIT, eventually};
use crate::common::{Node, Place, now_ms, scratch};
use purlin::protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use purlin::protocol::records::{BatchHeader, BatchIter};
use purlin::protocol::{ErrorCode, Str};
use purlin::types::PartitionIndex;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

const MONTH_MS: i64 = 30 * 86_400_000;
const KEEP: &str = "log.retention.ms=-1";
const SETTINGS: [&str; 5] = [
    // On a busy machine, a node must not be fenced between a step and its check.
    "broker.session.timeout.ms=10000",
    "log.retention.check.interval.ms=100",
    "log.cleaner.backoff.ms=100",
    "offsets.retention.check.interval.ms=100",
    "offsets.topic.num.partitions=3",
];

/// Starts one node per entry, with those settings. The last one also gets `environment`.
fn start(dir: &Path, settings: &[&[&str]], environment: &[String]) -> Cluster {
    let mut nodes: Vec<Node> = Vec::new();
    for (index, own) in settings.iter().enumerate() {
        let mut place = Place::loopback(&dir.join(index.to_string()));
        place.within.push("env".to_owned());
        if index + 1 == settings.len() {
            place.within.extend_from_slice(environment);
        }
        let flags = SETTINGS.iter().chain(own.iter()).map(|one| format!("--set={one}")).collect();
        let seed = nodes.first().map(|first| first.ready().rpc.clone());
        nodes.push(match &seed {
            None => Node::start_at(place, &["init"], flags),
            Some(seed) => Node::start_at(place, &["join", "--seed", seed], flags),
        });
    }
    let cluster = Cluster::of(nodes);
    cluster.wait_for_voters();
    cluster
}

/// A topic with month-old records, each in a segment of its own.
fn create_old(cluster: &mut Cluster, topic: &str, replicas: &[i32], configs: &str) {
    create(cluster, topic, replicas, &format!("segment.bytes=100 {configs}"));
    for _ in 0..4 {
        send(cluster, topic, record(now_ms() - MONTH_MS, "key", Some("old")).build(), None);
    }
}

/// Whether the first record is gone.
fn has_deleted(cluster: &Cluster, topic: &str) -> bool {
    eventually("the log start", || {
        let mut leader = leader(cluster, topic);
        match leader.fetch(topic, 0) {
            found if found.error_code == ErrorCode::None => Some(false),
            found if found.error_code == ErrorCode::OffsetOutOfRange => Some(true),
            _ => None,
        }
    })
}

/// Waits until retention has been through all partitions of a node, with the given settings.
fn await_retention(cluster: &mut Cluster, node: i32, configs: &str) {
    for _ in 0..2 {
        let canary = format!("canary-{}", cluster.view().expect("a view").len());
        create_old(cluster, &canary, &[node], configs);
        eventually("retention", || has_deleted(cluster, &canary).then_some(()));
    }
}

#[test]
fn a_node_that_joins_with_a_shorter_default_retention_deletes_nothing() {
    let dir = scratch("defaults-");
    let mut cluster = start(dir.path(), &[&[KEEP], &[KEEP], &[KEEP], &[]], &[]);
    create_old(&mut cluster, "orders", &[1, 2, 3], "");
    cluster.output("partition reassign orders --to 4,1,2");
    cluster.elect_preferred(LIMIT);
    await_retention(&mut cluster, 4, "retention.ms=1000");

    assert!(!has_deleted(&cluster, "orders"));
    let health = cluster.output("cluster health");
    let named = "log.retention.ms=-1 (-1 on nodes 1,2,3; 604800000 on node 4)";
    assert!(health.contains(named), "{health}");
    cluster.expect_finding(4, "defaults_differ", true);

    cluster.output("cluster config set log.retention.ms=86400000");
    eventually("the cluster's default", || has_deleted(&cluster, "orders").then_some(()));
    assert!(!cluster.output("cluster health").contains("settings differ"));
}

#[test]
fn the_default_that_keeps_more_applies_while_its_node_is_down_and_after_a_start() {
    let dir = scratch("defaults-");
    let small = "log.retention.bytes=1";
    let mut cluster = start(dir.path(), &[&[small], &[small], &[KEEP]], &[]);
    create_old(&mut cluster, "by-time", &[2], "retention.bytes=-1");
    create_old(&mut cluster, "by-size", &[2], "retention.ms=-1");
    cluster.node(3).kill_nine();
    cluster.node(2).terminate();
    cluster.restart(2);
    await_retention(&mut cluster, 2, "retention.ms=1000");
    assert!(!has_deleted(&cluster, "by-time") && !has_deleted(&cluster, "by-size"));

    cluster.node(3).restart_with(&["--set", small]);
    eventually("the new defaults", || has_deleted(&cluster, "by-size").then_some(()));
    assert!(!has_deleted(&cluster, "by-time"));
}

/// The batches that have records.
fn batches(cluster: &Cluster, topic: &str) -> Vec<BatchHeader> {
    let (mut leader, mut all, mut next) = (leader(cluster, topic), Vec::new(), 0);
    loop {
        let records = leader.fetch(topic, next).records.unwrap_or_default();
        let headers: Vec<_> = BatchIter::new(&records).flatten().map(|one| one.0).collect();
        let Some(last) = headers.last() else { return all };
        next = last.next_offset().0;
        all.extend(headers.into_iter().filter(|header| header.record_count > 0));
    }
}

fn producer_count(cluster: &Cluster, topic: &str) -> usize {
    let asked = TopicRequest {
        name: Str::from(topic),
        partition_indexes: vec![PartitionIndex(0)],
        ..Default::default()
    };
    let request = DescribeProducersRequest { topics: vec![asked], ..Default::default() };
    let described = leader(cluster, topic).call(&request, 0).expect("a response");
    described.topics[0].partitions[0].active_producers.len()
}

#[test]
fn a_node_with_a_wrong_clock_expires_nothing_and_says_so() {
    let dir = scratch("clock-");
    let (library, shift_path) = (dir.path().join("shifted_clock.so"), dir.path().join("shift"));
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/audit/shifted_clock.c");
    run_well(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library), LIMIT)
        .unwrap_or_else(|error| panic!("this test needs a C compiler, `cc`: {error}"));
    let shift_file = std::fs::File::create(&shift_path).expect("a file");
    let shift = |ms: i64| {
        shift_file.write_all_at(format!("{:16}", ms / 1000).as_bytes(), 0).expect("written");
    };
    let environment = [
        format!("LD_PRELOAD={}", library.display()),
        format!("CLOCK_SHIFT_FILE={}", shift_path.display()),
    ];
    let mut cluster = start(dir.path(), &[&[], &[], &[]], &environment);

    create(&mut cluster, "recent", &[3], "");
    cluster.produce("recent", "record\n");
    let mut groups = (0..100).map(|number| format!("group-{number}"));
    let group = groups.find(|group| coordinator_of(&cluster, 0, group) == 3).expect("on node 3");
    cluster.output(&format!("group seek {group} --topic recent --to latest"));
    let compacted = "cleanup.policy=compact segment.bytes=100 min.cleanable.dirty.ratio=0";
    create(&mut cluster, "keys", &[3], compacted);
    write(&cluster, "keys", "deleted", None);
    write(&cluster, "keys", "other", Some("1"));
    let has_tombstone = |cluster: &Cluster| {
        batches(cluster, "keys").first().is_some_and(BatchHeader::has_delete_horizon)
    };
    eventually("the tombstone's delete horizon", || has_tombstone(&cluster).then_some(()));

    shift(MONTH_MS);
    write(&cluster, "keys", "other", Some("2"));
    await_retention(&mut cluster, 3, "retention.bytes=1");
    assert!(!has_deleted(&cluster, "recent"));
    assert_eq!(producer_count(&cluster, "recent"), 1);
    assert!(has_tombstone(&cluster));
    assert!(cluster.output(&format!("group describe {group}")).contains("recent"));
    cluster.expect_finding(3, "clock_wrong", true);
    cluster.wait_for_output(&["cluster", "health"], "node 3: its clock is 2592000 s ahead");
    let finding = "purlin_health_finding{code=\"clock_wrong\"}";
    assert_eq!(metric(&cluster.node(1).ready().admin, finding), None);

    // What a slow clock stamped would look old to the next leader.
    shift(-MONTH_MS);
    create(&mut cluster, "stamped", &[3], "message.timestamp.type=LogAppendTime");
    let before_ms = now_ms();
    write(&cluster, "stamped", "key", Some("value"));
    assert!(batches(&cluster, "stamped")[0].max_timestamp.0 > before_ms - 10_000);
    cluster.wait_for_output(&["cluster", "health"], "node 3: its clock is 2592000 s behind");

    shift(0);
    cluster.wait_healthy();
    await_retention(&mut cluster, 3, "retention.ms=1000");
}
