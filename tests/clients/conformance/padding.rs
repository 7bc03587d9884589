//! A streamed response that meets a corrupt batch ends with padding. Every client must discard
//! that, fetch again, and get the records once a replica can serve them.

use super::clients::{CLIENTS, Setup, TOPIC_LIMIT};
use crate::common::cluster::Cluster;
use crate::common::shell::run_well;
use crate::common::wire::{Client, Topic, batch, fetch_request, row_of};
use crate::common::{Node, tools, wait};
use purlin::protocol::{ErrorCode, Str};
use purlin::types::TopicId;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Batches of one record each. They fit one response.
const BATCHES: usize = 30;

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
fn leader<'a>(cluster: &'a Cluster, name: &str) -> &'a Node {
    let request = fetch_request(&topic(name), 0);
    let serves =
        |node: &&Node| row_of(&connect(node).call(&request, LEADER_ONLY)).error_code.is_ok();
    wait::eventually("a leader", || cluster.nodes().iter().find(serves))
}

/// Corrupts a batch on the leader, and checks the offsets and values that `read` then gives.
fn check(cluster: &Cluster, name: &str, read: impl Fn(&str) -> Vec<(String, String)>) {
    let expected: Vec<_> = (0..BATCHES).map(|offset| (offset.to_string(), value(offset))).collect();
    let path = format!("logs/{name}-0/00000000000000000000.log");
    // Only a segment in the page cache is streamed.
    for node in cluster.nodes() {
        std::fs::read(node.data().join(&path)).expect("the segment");
    }
    let leader = leader(cluster, name);
    let segment = leader.data().join(&path);
    let stored = std::fs::read(&segment).expect("the segment");
    let wanted = value(BATCHES / 2);
    let position = stored.windows(16).position(|bytes| wanted.as_bytes().starts_with(bytes));
    let file = std::fs::OpenOptions::new().write(true).open(&segment).expect("opens");
    file.write_all_at(b"x", position.expect("the record") as u64).expect("written");

    let records = read(leader.bootstrap());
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

pub fn every_client_discards_padding() {
    let franz = tools::franz_go_program("reader", "conformance/reader.go").expect("franz-go");
    // The scrub would find the corruption first, and an election would hide it.
    let settings =
        ["--set", "purlin.scrub.bytes.per.second=0", "--set", "auto.leader.rebalance.enable=false"];
    let mut cluster = Cluster::start_with(3, &settings);
    for name in CLIENTS.map(|client| client.name()).into_iter().chain(["franz-go"]) {
        cluster.create_topic(name, 1, 3, &[]);
        let mut client = connect(leader(&cluster, name));
        for offset in 0..BATCHES {
            let produced = client.produce(&topic(name), batch(&[&value(offset)]));
            assert_eq!(produced.error_code, ErrorCode::None);
        }
    }
    // A restart empties the tail caches.
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
    cluster.restart_all();
    cluster.wait_in_sync(IN_SYNC_LIMIT);

    for client in CLIENTS {
        client.install().unwrap_or_else(|error| panic!("{}: {error}", client.name()));
        check(&cluster, client.name(), |bootstrap| {
            let setup = Setup { bootstrap, records: &[], folder: Path::new("") };
            let lines = client.read(&setup, client.name());
            let lines = lines.unwrap_or_else(|error| panic!("{}: {error}", client.name()));
            records_of(lines.iter().map(String::as_str), 1)
        });
    }
    check(&cluster, "franz-go", |bootstrap| {
        let mut reader = Command::new(&franz);
        reader.args([bootstrap, "franz-go", &BATCHES.to_string()]);
        records_of(run_well(&mut reader, TOPIC_LIMIT).expect("franz-go").text().lines(), 0)
    });
    cluster.wait_in_sync(IN_SYNC_LIMIT);
}
