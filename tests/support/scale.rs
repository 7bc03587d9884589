//! A cluster with more partitions than file descriptors, at a size that the test chooses.

use crate::cluster::{Cluster, metric};
use crate::direct::{self, Direct, PRODUCE_VERSION};
use crate::wait::Wait;
use crate::{Node, NodeLocation, scratch};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use purlin_base::protocol::messages::metadata::MetadataRequest;
use purlin_base::protocol::messages::produce::PartitionProduceData;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::PartitionIndex;
use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

pub const TIMEOUT: Duration = Duration::from_secs(300);

/// Waits for a step, and prints how long it took.
#[track_caller]
fn timed(what: &str, done: impl FnMut() -> bool) {
    let began = Instant::now();
    Wait::up_to(TIMEOUT).every_ms(200).until(what, done);
    println!("{what}: {} ms", began.elapsed().as_millis());
}

pub fn connect(node: &Node) -> Direct {
    Direct::connect(node.bootstrap(), TIMEOUT).expect("the node listens")
}

pub fn creation(topics: &[(&str, i32)], validate_only: bool) -> CreateTopicsRequest {
    let topic = |&(name, num_partitions): &(&str, i32)| CreatableTopic {
        name: Str::from(name),
        num_partitions,
        replication_factor: -1,
        ..Default::default()
    };
    let topics = topics.iter().map(topic).collect();
    CreateTopicsRequest { topics, timeout_ms: 600_000, validate_only, ..Default::default() }
}

/// Writes a record with the key `key` to every partition, through whichever node leads it.
pub fn write_all(nodes: &mut [Direct], topic: &str, partitions: i32, key: &str, value: &str) {
    let mut left: BTreeSet<i32> = (0..partitions).collect();
    timed(&format!("{value} in every partition of {topic}"), || {
        let mut batch = BatchBuilder::new(Compression::None);
        batch.append(SystemClock.now(), Some(key.as_bytes()), Some(value.as_bytes()), &[]);
        let records = Some(batch.build());
        for node in nodes.iter_mut() {
            let row = |index: &i32| PartitionProduceData {
                index: PartitionIndex(*index),
                records: records.clone(),
                ..Default::default()
            };
            let mut request = direct::produce(topic, 0, "", 120_000);
            request.topic_data[0].partition_data = left.iter().map(row).collect();
            let response = node.call(&request, PRODUCE_VERSION).expect("a response");
            let rows = response.responses.iter().flat_map(|topic| &topic.partition_responses);
            for row in rows.filter(|row| row.error_code.is_ok()) {
                left.remove(&row.index.0);
            }
        }
        left.is_empty()
    });
}

/// A set, because a write that is repeated after a leader change may be stored twice.
fn read_all(cluster: &Cluster, topic: &str) -> BTreeSet<String> {
    let text = cluster.command(&["consume", topic, "-e", "-f", "%p %s\n"]).expect("consumed");
    text.lines().map(str::to_owned).collect()
}

fn records(partitions: i32, values: &[&str]) -> BTreeSet<String> {
    let of = |index| values.iter().map(move |value| format!("{index} {value}"));
    (0..partitions).flat_map(of).collect()
}

fn connect_all(cluster: &Cluster) -> Vec<Direct> {
    cluster.nodes().iter().map(connect).collect()
}

const LARGE_PARTITIONS: i32 = 100;

/// The life of `total` partitions on three nodes with `limit` descriptors, and `idle` clients each on two.
pub fn outnumber_descriptors(total: i32, limit: usize, idle: usize) {
    purlin_base::env::descriptors::raise_limit();
    let (plain, compacted) = (total - 20, 20);
    let dir = scratch("scale-");
    let script = format!(r#"ulimit -n {limit} && exec "$0" "$@""#);
    let within = ["sh", "-c", &script].map(str::to_owned).to_vec();
    let location = |name| NodeLocation {
        within: within.clone(),
        ..NodeLocation::loopback(&dir.path().join(name))
    };
    // Kills are noticed without a timeout, and a busy machine must not look like a failure.
    let settings = [
        "log.cleaner.backoff.ms=500",
        "broker.session.timeout.ms=20000",
        "purlin.metadata.election.timeout.ms=4000",
    ];
    let extra = settings.iter().flat_map(|setting| ["--set", setting]).map(str::to_owned).collect();
    let mut cluster =
        Cluster::at(["1", "2", "3"].map(location).into()).flags(extra).start_cluster();

    // These clients come first, and the logs get what they leave.
    let mut clients: Vec<_> = (0..idle).map(|_| connect(&cluster.nodes()[0])).collect();
    let created = clients[0].call(&creation(&[("plain", plain)], false), 7).expect("a response");
    assert_eq!(created.topics[0].error_code, ErrorCode::None);
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "100"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    cluster.create_topic("compacted", compacted, 3, &configs);
    let mut nodes = connect_all(&cluster);
    write_all(&mut nodes, "compacted", compacted, "key", "old");
    write_all(&mut nodes, "plain", plain, "key", "first");
    write_all(&mut nodes, "compacted", compacted, "key", "new");

    // And these take descriptors from the logs.
    clients.extend((0..idle).map(|_| connect(&cluster.nodes()[1])));
    let no_topics = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    clients.iter_mut().for_each(|client| drop(client.call(&no_topics, 4).expect("served")));
    write_all(&mut nodes, "plain", plain, "key", "second");
    // Smaller appends wait for a checkpoint instead of reopening their segments.
    let large = "x".repeat(33 * 1024);
    write_all(&mut nodes, "plain", LARGE_PARTITIONS, "key", &large);
    write_all(&mut nodes, "compacted", compacted, "other", "last");
    let kept = records(compacted, &["new", "last"]);
    timed("compaction", || read_all(&cluster, "compacted") == kept);
    for node in cluster.nodes() {
        let open = fs::read_dir(format!("/proc/{}/fd", node.pid())).expect("it runs").count();
        assert!(open < limit * 9 / 10, "{open} descriptors");
        assert!(metric(&node.ready().admin, "purlin_log_file_reopens_total") > Some(0));
    }
    drop(clients);

    let ids = cluster.ids();
    cluster.node(ids[2]).kill_nine();
    write_all(&mut nodes[..2], "plain", plain, "key", "third");
    cluster.restart(ids[2]);
    cluster.wait_in_sync(TIMEOUT);
    assert!(cluster.node(ids[1]).terminate().success());
    cluster.restart(ids[1]);
    cluster.wait_in_sync(TIMEOUT);
    // Only the two restarted nodes are left to serve.
    cluster.node(ids[0]).kill_nine();
    cluster.wait_until("new leaders", TIMEOUT, |view| {
        view.values().all(|one| one.leader.is_some_and(|leader| leader != ids[0]))
    });
    let small = records(plain, &["first", "second", "third"]);
    assert!(read_all(&cluster, "plain") == &small | &records(LARGE_PARTITIONS, &[&large]));
    assert_eq!(read_all(&cluster, "compacted"), kept);

    cluster.output("topic delete plain compacted");
    for node in &cluster.nodes()[1..] {
        let entries = || fs::read_dir(node.data().join("logs")).expect("listed").flatten();
        timed("the directories' removal", || entries().all(|entry| !entry.path().is_dir()));
    }
    assert!(!cluster.logs().contains("Too many open files"), "{}", cluster.logs());
}
