//! A streamed response that meets corruption or a truncation ends with padding. Every client must
//! discard that, fetch again, and get the records once a replica can serve them.

use super::clients::{CLIENTS, Setup, TOPIC_LIMIT};
use super::cutter::Cutter;
use crate::common::cluster::Cluster;
use crate::common::shell::run_well;
use crate::common::wire::{Client, Topic, batch, fetch_request, row_of};
use crate::common::{Node, tools, wait};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::TopicId;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::slice;
use std::time::Duration;

/// Batches of one record each. They fit one response.
const BATCHES: usize = 60;

const FRANZ_GO: &str = "franz-go";

/// The scrub would find a fault before a fetch does.
const NO_SCRUB: &str = "purlin.scrub.bytes.per.second=0";

/// Only the leader serves a fetch of this version.
const LEADER_ONLY: i16 = 10;

const IN_SYNC_LIMIT: Duration = Duration::from_secs(120);

fn value(offset: usize) -> String {
    format!("{offset:08}").repeat(2_000)
}

fn connect(node: &Node) -> Client {
    Client::connect(node.bootstrap().parse().expect("an address"))
}

fn topic(name: &str) -> Topic {
    Topic { name: Str::from(name), id: TopicId::ZERO }
}

/// The node that serves the topic. It has the segment open afterwards.
fn leader<'a>(nodes: &'a [Node], name: &str) -> &'a Node {
    let request = fetch_request(&topic(name), 0);
    let serves =
        |node: &&Node| row_of(&connect(node).call(&request, LEADER_ONLY)).error_code.is_ok();
    wait::eventually("a leader", || nodes.iter().find(serves))
}

fn segment_of(node: &Node, name: &str) -> PathBuf {
    node.data().join(format!("logs/{name}-0/00000000000000000000.log"))
}

/// Each client has a topic of its name.
fn names() -> impl Iterator<Item = &'static str> {
    CLIENTS.map(|client| client.name()).into_iter().chain([FRANZ_GO])
}

fn fill(node: &Node, name: &str) {
    let mut client = connect(node);
    for offset in 0..BATCHES {
        let produced = client.produce(&topic(name), batch(&[&value(offset)]));
        assert_eq!(produced.error_code, ErrorCode::None);
    }
}

/// The offsets and values that the client of this name reads from its topic.
fn read(name: &str, bootstrap: &str) -> Vec<(String, String)> {
    let Some(client) = CLIENTS.into_iter().find(|client| client.name() == name) else {
        let program = tools::franz_go_program("reader", "conformance/reader.go").expect(FRANZ_GO);
        let mut reader = Command::new(program);
        reader.args([bootstrap, name, &BATCHES.to_string()]);
        return records_of(run_well(&mut reader, TOPIC_LIMIT).expect(FRANZ_GO).text().lines(), 0);
    };
    let setup = Setup { bootstrap, records: &[], folder: Path::new("") };
    let lines = client.install().and_then(|()| client.read(&setup, name));
    let lines = lines.unwrap_or_else(|error| panic!("{name}: {error}"));
    records_of(lines.iter().map(String::as_str), 1)
}

/// Checks that the client reads all records, although `leader` sends it padding.
fn check(leader: &Node, name: &str, bootstrap: &str) {
    let expected: Vec<_> = (0..BATCHES).map(|offset| (offset.to_string(), value(offset))).collect();
    let records = read(name, bootstrap);
    let offsets: Vec<_> = records.iter().map(|(offset, _)| offset).collect();
    assert!(records == expected, "{name} read wrong records, at offsets {offsets:?}");
    let log = leader.log();
    let mut padded = log.lines().filter(|line| line.contains("a fetch response ends early"));
    assert!(
        padded.any(|line| line.contains(&format!("/{name}-0/"))),
        "{name} got no padding:\n{log}"
    );
}

/// The field at `offset` of each line, and its last one.
fn records_of<'a>(lines: impl Iterator<Item = &'a str>, offset: usize) -> Vec<(String, String)> {
    let record = |line: &str| {
        let fields: Vec<_> = line.split('\t').collect();
        (fields[offset].to_owned(), fields[fields.len() - 1].to_owned())
    };
    lines.map(record).collect()
}

pub fn every_client_reads_past_corruption() {
    // An election would hide the corruption.
    let settings = ["--set", NO_SCRUB, "--set", "auto.leader.rebalance.enable=false"];
    let mut cluster = Cluster::start_with(3, &settings);
    for name in names() {
        cluster.create_topic(name, 1, 3, &[]);
        fill(leader(cluster.nodes(), name), name);
    }
    // A restart empties the tail caches.
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
    cluster.restart_all();
    cluster.wait_in_sync(IN_SYNC_LIMIT);

    for name in names() {
        // Only a segment in the page cache is streamed.
        for node in cluster.nodes() {
            std::fs::read(segment_of(node, name)).expect("the segment");
        }
        let leader = leader(cluster.nodes(), name);
        let segment = segment_of(leader, name);
        let stored = std::fs::read(&segment).expect("the segment");
        let wanted = value(BATCHES / 2);
        let position = stored.windows(16).rposition(|bytes| wanted.as_bytes().starts_with(bytes));
        let file = std::fs::OpenOptions::new().write(true).open(&segment).expect("opens");
        file.write_all_at(b"x", position.expect("the record") as u64).expect("written");
        check(leader, name, leader.bootstrap());
    }
    cluster.wait_in_sync(IN_SYNC_LIMIT);
}

pub fn every_client_reads_past_a_truncation() {
    let mut node = Node::init(&["--set", NO_SCRUB]);
    for name in names() {
        connect(&node).create_named(name, 1, &[]);
        fill(leader(slice::from_ref(&node), name), name);
    }
    let cutter = Cutter::start(node.bootstrap().parse().expect("an address"));
    node.terminate();
    node.restart_with(&["--advertise", cutter.address()]);

    for name in names() {
        let segment = segment_of(&node, name);
        std::fs::read(&segment).expect("the segment");
        leader(slice::from_ref(&node), name);
        cutter.aim_at(&segment);
        check(&node, name, cutter.address());
    }
}
