//! Data written by a release opens whole. `make-fixture.sh` shows what the fixture holds.

use crate::common::cluster::Cluster;
use crate::common::load::{Plan, Run};
use crate::common::ports::Ports;
use crate::common::shell::run_well;
use crate::common::{Node, Place, binary, scratch};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(120);

/// The ports that the stored metadata names. Another test process may hold them for a while.
fn ports(node: u16) -> Ports {
    let (first, started) = (10_900 + 3 * node, Instant::now());
    loop {
        if let Some(ports) = Ports::at(first) {
            return ports;
        }
        assert!(started.elapsed() < LIMIT, "the fixture needs three free ports from {first}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn open(release: &str, folder: &Path) -> Cluster {
    let archive = format!("{}/tests/upgrade/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    run_well(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(folder), LIMIT).expect("tar");
    // All at once: none is ready without a quorum.
    Cluster::of(std::thread::scope(|scope| {
        let starting = [1, 2, 3].map(|node| {
            let (place, ports) =
                (Place::loopback(&folder.join(format!("node-{node}"))), ports(node));
            scope.spawn(move || Node::start_on(&binary(), ports, place, &["start"], Vec::new()))
        });
        starting.map(|node| node.join().expect("the node starts")).into()
    }))
}

/// The last record of each key. The cleaner may remove the others at any time.
fn latest(jsonl: &str) -> BTreeMap<String, Value> {
    let records = jsonl.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    records.map(|record| (record["key"].to_string(), record)).collect()
}

fn columns(rows: &Value, names: &[&str]) -> Vec<Vec<Value>> {
    let row = |row: &Value| names.iter().map(|name| row.get(name).expect(name).clone()).collect();
    rows.as_array().expect("rows").iter().map(row).collect()
}

fn assert_whole(cluster: &Cluster, folder: &Path) {
    let expected =
        |name: &str| std::fs::read_to_string(folder.join("expected").join(name)).expect(name);
    for (topic, keys) in [("orders", 600), ("stock", 24)] {
        let read = cluster.output(&format!("consume {topic} --from-beginning -e -q -o jsonl"));
        let written = expected(&format!("{topic}.jsonl"));
        assert_eq!(latest(&read), latest(&written), "{topic}");
        assert!((keys..=written.lines().count()).contains(&read.lines().count()), "{topic}");
    }
    for (noun, names) in [
        ("topic", ["topic", "id", "partitions", "replication_factor"]),
        ("group", ["group", "type", "partitions", "lag"]),
    ] {
        let written = serde_json::from_str(&expected(&format!("{noun}s.json"))).expect("JSON");
        assert_eq!(
            columns(&cluster.json(&format!("{noun} list")), &names),
            columns(&written, &names)
        );
    }
    let described = cluster.output("topic describe orders");
    assert!(described.contains("1234567"), "max.message.bytes is missing:\n{described}");
}

#[test]
fn data_of_4cae6ba_is_whole_before_and_after_finalising() {
    let folder = scratch("fixture-");
    let mut cluster = open("4cae6ba", folder.path());
    cluster.wait_healthy();
    assert_whole(&cluster, folder.path());
    assert_eq!(cluster.json("cluster upgrade status")["finalized"], 1);
    let input = folder.path().join("input");
    std::fs::write(&input, "value\n").expect("written");
    let transact = |cluster: &Cluster, topic: &str| {
        cluster.command(&["produce", topic, "--transactional-id", "id", &input.to_string_lossy()])
    };
    let refusal = transact(&cluster, "orders").expect_err("transactions need finalising");
    assert!(refusal.contains("purlin cluster upgrade finalize"), "{refusal}");

    // A backup works before finalising; a restore does not.
    let (new, backups) = (Cluster::start(1), scratch("fixture-backups-"));
    let [of_new, of_old] =
        ["new", "old"].map(|name| backups.path().join(name).display().to_string());
    new.create_topic("extra", 1, 1, &[]);
    new.command(&["cluster", "backup", &of_new]).expect("a backup");
    let refused = cluster.command(&["cluster", "restore", &of_new]).expect_err("refused");
    assert!(refused.contains("needs metadata version 4"), "{refused}");
    cluster.command(&["cluster", "backup", &of_old]).expect("a backup");
    new.command(&["cluster", "restore", &of_old, "-c", "retention.ms=-1"]).expect("a restore");
    let orders = "consume orders --from-beginning -e -q -o jsonl";
    assert_eq!(latest(&new.output(orders)), latest(&cluster.output(orders)));
    drop(new);

    cluster.output("cluster upgrade finalize");
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
    cluster.restart_all();
    cluster.wait_healthy();
    let status = cluster.json("cluster upgrade status");
    assert_eq!(status["finalized"], status["latest"]);
    // Reads now come from node 3, which stopped uncleanly and was behind.
    cluster.output("node drain 1");
    cluster.output("node drain 2");
    cluster
        .wait_until("node 3 leads", LIMIT, |view| view.values().all(|one| one.leader == Some(3)));
    assert_whole(&cluster, folder.path());
    assert_eq!(cluster.output("consume orders --group modern -e -q").lines().count(), 100);

    cluster.create_topic("later", 3, 3, &[]);
    let run = Run::start(&cluster.clients(), Plan::native("later", 3));
    run.load.wait_for_more(100, LIMIT);
    run.finish(false).assert_faultless("writes after the upgrade");
    transact(&cluster, "later").expect("a transaction after finalising");
}
