//! A node with other defaults, or with a wrong clock, deletes nothing that the others would keep.

use super::{Transactional, committed, coordinator_of, create, leader, record, send, write};
use crate::common::cluster::{Cluster, metric};
use crate::common::shell::run_well;
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, NodeLocation, now_ms, scratch};
use purlin_base::protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionIndex;
use std::fs::File;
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

/// A wall clock for nodes, which the test can move.
pub struct ShiftedClock {
    file: File,
    /// The words that start a program with this clock.
    within: Vec<String>,
}

impl ShiftedClock {
    pub fn new(dir: &Path) -> Self {
        let (library, path) = (dir.join("shifted_clock.so"), dir.join("shift"));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/audit/shifted_clock.c");
        run_well(
            Command::new("cc").args(["-std=gnu23", "-shared", "-fPIC", source, "-o"]).arg(&library),
            LIMIT,
        )
        .unwrap_or_else(|error| panic!("this test needs a C compiler, `cc`: {error}"));
        let within = vec![
            "env".to_owned(),
            format!("LD_PRELOAD={}", library.display()),
            format!("CLOCK_SHIFT_FILE={}", path.display()),
        ];
        Self { file: File::create(&path).expect("a file"), within }
    }

    /// The shell command that gives a script's later commands this clock.
    pub fn export(&self) -> String {
        format!("export {}", self.within[1..].join(" "))
    }

    /// Sets its difference from the machine's clock.
    pub fn shift(&self, ms: i64) {
        self.file.write_all_at(format!("{:16}", ms / 1000).as_bytes(), 0).expect("written");
    }
}

/// Starts one node per entry, with those settings. `shifted` gives some nodes another clock.
pub fn start(
    dir: &Path,
    settings: &[&[&str]],
    shifted: Option<(&ShiftedClock, &[usize])>,
) -> Cluster {
    let mut nodes: Vec<Node> = Vec::new();
    for (index, own) in settings.iter().enumerate() {
        let mut location = NodeLocation::loopback(&dir.join(index.to_string()));
        if let Some((clock, _)) = shifted.filter(|(_, nodes)| nodes.contains(&(index + 1))) {
            location.within.clone_from(&clock.within);
        }
        let flags = SETTINGS.iter().chain(own.iter()).map(|one| format!("--set={one}")).collect();
        let seed = nodes.first().map(|first| first.ready().rpc.clone());
        nodes.push(match &seed {
            None => Node::at(location).flags(flags).start(&["init"]),
            Some(seed) => Node::at(location).flags(flags).start(&["join", "--seed", seed]),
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
#[ignore = "tests/tier long"]
fn a_node_that_joins_with_a_shorter_default_retention_deletes_nothing() {
    let dir = scratch("defaults-");
    let mut cluster = start(dir.path(), &[&[KEEP], &[KEEP], &[KEEP], &[]], None);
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

// CI has this in `every_node_applies_the_value_that_keeps_more`,
// `a_node_that_joins_with_a_shorter_default_retention_deletes_nothing` and
// `the_default_of_a_removed_node_stays_until_it_is_unset`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_default_that_keeps_more_applies_while_its_node_is_down_and_after_a_start() {
    let dir = scratch("defaults-");
    let small = "log.retention.bytes=1";
    let mut cluster = start(dir.path(), &[&[small], &[small], &[KEEP]], None);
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
pub fn batches(cluster: &Cluster, topic: &str) -> Vec<BatchHeader> {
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
    let requested = TopicRequest {
        name: Str::from(topic),
        partition_indexes: vec![PartitionIndex(0)],
        ..Default::default()
    };
    let request = DescribeProducersRequest { topics: vec![requested], ..Default::default() };
    let described = leader(cluster, topic).call(&request, 0).expect("a response");
    described.topics[0].partitions[0].active_producers.len()
}

/// Gives node 3 the topic `recent` with a producer, and the returned group with an offset.
fn use_node_3(cluster: &mut Cluster) -> String {
    create(cluster, "recent", &[3], "");
    cluster.produce("recent", "record\n");
    let mut groups = (0..100).map(|number| format!("group-{number}"));
    let group = groups.find(|group| coordinator_of(cluster, 0, group) == 3).expect("on node 3");
    cluster.output(&format!("group seek {group} --topic recent --to latest"));
    group
}

fn has_offset(cluster: &Cluster, group: &str) -> bool {
    cluster.command(&["group", "describe", group]).is_ok_and(|text| text.contains("recent"))
}

#[test]
#[ignore = "tests/tier long"]
fn offsets_and_producers_expire_only_after_the_longest_default() {
    let dir = scratch("defaults-");
    let clock = ShiftedClock::new(dir.path());
    let short = ["offsets.retention.minutes=1", "producer.id.expiration.ms=60000"];
    let mut cluster = start(dir.path(), &[&[], &[], &short], Some((&clock, &[1, 2, 3][..])));
    let group = use_node_3(&mut cluster);

    clock.shift(600_000);
    await_retention(&mut cluster, 3, "retention.ms=1000");
    assert!(has_offset(&cluster, &group));
    assert_eq!(producer_count(&cluster, "recent"), 1);

    clock.shift(MONTH_MS);
    eventually("the offset's expiry", || (!has_offset(&cluster, &group)).then_some(()));
    eventually("the producer's expiry", || (producer_count(&cluster, "recent") == 0).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_with_a_wrong_clock_expires_nothing_and_says_so() {
    let dir = scratch("clock-");
    let clock = ShiftedClock::new(dir.path());
    let mut cluster = start(dir.path(), &[&[], &[], &[]], Some((&clock, &[3][..])));

    let group = use_node_3(&mut cluster);
    let compacted = "cleanup.policy=compact segment.bytes=100 min.cleanable.dirty.ratio=0";
    create(&mut cluster, "keys", &[3], compacted);
    write(&cluster, "keys", "deleted", None);
    write(&cluster, "keys", "other", Some("1"));
    let has_tombstone = |cluster: &Cluster| {
        batches(cluster, "keys").first().is_some_and(BatchHeader::has_delete_horizon)
    };
    eventually("the tombstone's delete horizon", || has_tombstone(&cluster).then_some(()));

    clock.shift(MONTH_MS);
    write(&cluster, "keys", "other", Some("2"));
    await_retention(&mut cluster, 3, "retention.bytes=1");
    assert!(!has_deleted(&cluster, "recent"));
    assert_eq!(producer_count(&cluster, "recent"), 1);
    assert!(has_tombstone(&cluster));
    assert!(has_offset(&cluster, &group));
    cluster.expect_finding(3, "clock_wrong", true);
    cluster.wait_for_output(&["cluster", "health"], "node 3: its clock is 2592000 s ahead");
    let finding = "purlin_health_finding{code=\"clock_wrong\"}";
    assert_eq!(metric(&cluster.node(1).ready().admin, finding), None);

    // What a slow clock stamped would look old to the next leader.
    clock.shift(-MONTH_MS);
    create(&mut cluster, "stamped", &[3], "message.timestamp.type=LogAppendTime");
    let before_ms = now_ms();
    write(&cluster, "stamped", "key", Some("value"));
    assert!(batches(&cluster, "stamped")[0].max_timestamp.0 > before_ms - 10_000);
    cluster.wait_for_output(&["cluster", "health"], "node 3: its clock is 2592000 s behind");

    clock.shift(0);
    cluster.wait_healthy();
    await_retention(&mut cluster, 3, "retention.ms=1000");
}

// CI has this in `one_wrong_clock_makes_no_stamp_early_and_stops_no_retention` and
// `a_node_with_a_wrong_clock_expires_nothing_and_says_so`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_node_that_boots_a_month_behind_stamps_nothing_that_expires_early() {
    let dir = scratch("clock-");
    let clock = ShiftedClock::new(dir.path());
    let mut cluster = start(dir.path(), &[&[], &[], &[]], Some((&clock, &[1][..])));
    create(&mut cluster, "stamped", &[1, 2, 3], "message.timestamp.type=LogAppendTime");
    cluster.output("group seek g --to earliest --topic stamped");
    cluster.wait_in_sync(LIMIT);
    cluster.kill_together(&[1, 2, 3]);
    clock.shift(-MONTH_MS);
    cluster.restart_together(&[1, 2]);
    cluster.wait_until("two in sync", LIMIT, |view| view.values().all(|one| one.isr == [1, 2]));
    // Node 1 then leads the topic, and coordinates the group.
    cluster.output("node drain 2 --force");
    eventually("a write", || cluster.node(1).direct().write("stamped", "fresh").ok());
    cluster.output("group seek g --to latest --topic stamped");

    clock.shift(0);
    await_retention(&mut cluster, 1, "retention.ms=1000");
    assert!(!has_deleted(&cluster, "stamped"));
    assert_eq!(cluster.output("consume stamped -g g --offset earliest -e -q"), "");
}

// CI has this in `a_clock_that_may_be_ahead_times_no_transaction_out`,
// `one_wrong_clock_makes_no_stamp_early_and_stops_no_retention` and
// `a_stamp_from_a_fast_peers_clock_does_not_hold_retention_up`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_node_that_boots_a_day_ahead_aborts_no_transaction_and_stops_no_retention() {
    let dir = scratch("clock-");
    let clock = ShiftedClock::new(dir.path());
    let few = ["transaction.state.log.num.partitions=3"];
    let mut cluster = start(dir.path(), &[&few, &few, &few], Some((&clock, &[1][..])));
    create(&mut cluster, "orders", &[1, 2, 3], "message.timestamp.before.max.ms=3600000");
    let mut producer = Transactional::start(&cluster, "id");
    producer.write(&cluster, "orders", "key", Some("before"));
    cluster.wait_in_sync(LIMIT);
    cluster.kill_together(&[1, 2, 3]);
    clock.shift(86_400_000);
    cluster.restart_together(&[1, 2]);
    cluster.wait_until("two in sync", LIMIT, |view| view.values().all(|one| one.isr.len() == 2));

    producer.write(&cluster, "orders", "key", Some("after"));
    producer.end(&cluster, true);
    eventually("the commit", || (committed(&cluster, "orders") == "before\nafter\n").then_some(()));
    cluster.output("topic alter orders -c retention.ms=1");
    eventually("retention", || has_deleted(&cluster, "orders").then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_clock_jump_that_no_node_can_confirm_is_reported() {
    let dir = scratch("clock-");
    let clock = ShiftedClock::new(dir.path());
    let mut cluster = start(dir.path(), &[&[], &[]], Some((&clock, &[2][..])));
    // It is the only voter, so nobody fences it.
    cluster.node(1).kill_nine();
    clock.shift(MONTH_MS);
    cluster.node(2).wait_for_code("clock_unverified");
    cluster.restart(1);
    cluster.node(2).wait_for_no_code("clock_unverified");
}

// CI has this in `one_wrong_clock_makes_no_stamp_early_and_stops_no_retention` and
// `a_stamp_from_a_fast_peers_clock_does_not_hold_retention_up`.
#[test]
#[ignore = "tests/tier long"]
fn soak_retention_goes_on_under_a_leader_whose_clock_is_off() {
    for nodes in [3, 2] {
        let dir = scratch("clock-");
        let clock = ShiftedClock::new(dir.path());
        clock.shift(15_000);
        let mut cluster = start(dir.path(), &vec![&[][..]; nodes], Some((&clock, &[1][..])));
        cluster.wait_for_output(&["cluster", "health"], "node 1: its clock is");
        create_old(&mut cluster, "old", &[1, 2], "");
        eventually("retention", || has_deleted(&cluster, "old").then_some(()));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_stamp_from_a_fast_peers_clock_does_not_hold_retention_up() {
    let dir = scratch("clock-");
    let clock = ShiftedClock::new(dir.path());
    clock.shift(MONTH_MS);
    let mut cluster = start(dir.path(), &[&[], &[]], Some((&clock, &[1][..])));
    create(&mut cluster, "stamped", &[2], "message.timestamp.type=LogAppendTime retention.ms=1000");
    write(&cluster, "stamped", "key", Some("value"));
    eventually("retention", || has_deleted(&cluster, "stamped").then_some(()));
}
