//! `node recover` after the majority is lost, and restarts at new addresses.

use crate::common::cluster::{Cluster, id_of};
use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::ports::Ports;
use crate::common::shell::Output;
use crate::common::{Node, NodeLocation, purlin};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

fn lines(numbers: Range<u32>) -> String {
    numbers.map(|number| format!("record-{number}\n")).collect()
}

fn write(bootstrap: &str, topic: &str, numbers: Range<u32>) {
    let mut input = tempfile::tempfile().unwrap();
    input.write_all(lines(numbers).as_bytes()).unwrap();
    input.rewind().unwrap();
    well_text(purlin_at(bootstrap, &["produce", topic, "-q"]).stdin(input));
}

fn read(bootstrap: &str, topic: &str, more: &[&str]) -> String {
    let words = ["consume", topic, "--from-beginning", "--exit-at-end"];
    well_text(purlin_at(bootstrap, &words).args(more))
}

/// Topics of one partition on these nodes, each with 100 records.
fn fill(cluster: &mut Cluster, topics: &[(&str, &[i32])]) {
    topics.iter().for_each(|(name, nodes)| cluster.fill_with(name, nodes, &lines(0..100)));
}

fn recover(dir: &Path, more: &[&str]) -> Output {
    finish(purlin().args(["node", "recover", "--data-dir"]).arg(dir).args(more))
}

fn recovered(dir: &Path, more: &[&str]) -> Value {
    let output = recover(dir, &[more, &["-o", "json"]].concat());
    assert_eq!(output.code, 0, "{}", output.all());
    serde_json::from_slice(&output.stdout).unwrap()
}

fn assert_refused(output: &Output, code: i32, text: &str) {
    assert!(output.code == code && output.all().contains(text), "{}", output.all());
}

fn files(dir: &Path, found: &mut BTreeMap<PathBuf, Vec<u8>>) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files(&path, found);
        } else if !path.ends_with("lock") {
            found.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
}

fn start(dir: &Path, how: &[&str]) -> Node {
    Node::in_dir(dir).start(how)
}

fn wait_for_factors(cluster: &Cluster, factors: &[usize]) {
    cluster.wait_until("the former replication factors", LIMIT, |view| {
        view.values().all(|one| one.is_whole())
            && view.values().map(|one| one.replicas.len()).eq(factors.iter().copied())
    });
    cluster.wait_healthy();
}

#[test]
fn one_survivor_of_three_serves_reads_is_recovered_and_grows_back_to_three() {
    let mut old = Cluster::start(3);
    fill(&mut old, &[("a", &[1, 3]), ("b", &[1, 2]), ("c", &[2, 3])]);
    old.output("topic alter b -c retention.ms=123456789");
    assert_eq!(read(&old.bootstrap(), "a", &["--group", "g"]), lines(0..100));
    write(&old.bootstrap(), "a", 100..110);
    old.wait_healthy();
    let dir = old.node(3).data().to_owned();
    assert_refused(&recover(&dir, &["--yes"]), 1, "stop the node first");
    old.node(3).kill_nine();
    assert_refused(&recover(&dir, &["--yes"]), 1, "no recovery is needed");
    old.restart(3);
    old.wait_in_sync(LIMIT);

    old.kill_together(&[1, 2]);
    assert_eq!(read(old.node(3).bootstrap(), "a", &[]), lines(0..110));
    assert_eq!(read(old.node(3).bootstrap(), "c", &[]), lines(0..100));
    old.node(3).kill_nine();

    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    files(&dir, &mut before);
    let plan = recovered(&dir, &[]);
    assert_refused(&recover(&dir, &["--keep", "2", "--yes"]), 1, "no recovery is needed");
    assert_refused(&recover(&dir, &["--keep", "9", "--yes"]), 1, "knows no node 9");
    files(&dir, &mut after);
    assert!(before == after, "a dry run or a refusal changed files");
    assert_eq!((&plan["removed"], &plan["applied"]), (&json!([1, 2]), &json!(false)));
    let topics = plan["topics"].as_array().unwrap().iter();
    let lost: Vec<_> = topics.filter(|it| it["lost"] != json!([])).map(|it| &it["topic"]).collect();
    assert_eq!(lost, ["b"]);

    let segment = dir.join(format!("logs/c-0/{:020}.log", 0));
    std::fs::write(&segment, &before[&segment][..100]).unwrap();
    let plan = recovered(&dir, &[]);
    let of_c = plan["topics"].as_array().unwrap().iter().find(|it| it["topic"] == "c").unwrap();
    assert_eq!((&plan["corrupt"], &of_c["stale"]), (&json!(["c-0"]), &json!([0])));
    std::fs::write(&segment, &before[&segment]).unwrap();

    let outcome = recovered(&dir, &["--yes"]);
    assert_refused(&recover(&dir, &["--yes"]), 1, "no recovery is needed");
    let survivor = start(&dir, &["start"]);
    assert_eq!(outcome["new_cluster"], survivor.ready().cluster);
    let (at, rpc) = (survivor.bootstrap().to_owned(), survivor.ready().rpc.clone());
    assert_eq!(read(&at, "a", &["--group", "g"]), lines(100..110));
    assert_eq!(read(&at, "b", &[]), "");
    assert!(well_text(&mut purlin_at(&at, &["topic", "describe", "b"])).contains("123456789"));
    write(&at, "b", 0..5);
    write(&at, "c", 100..200);

    // A former member learns of the new generation, and stops without having changed it.
    let former = old.node(1).data().to_owned();
    let mut returning = old.node(1).command(&["join", "--or-start", "--seed", &rpc]);
    assert_refused(&finish(&mut returning), 2, "previous generation");
    assert_refused(&recover(&former, &["--seed", &rpc, "--yes"]), 1, "was removed");

    let join = |name: &str| start(&dir.with_extension(name), &["join", "--seed", &rpc]);
    let mut cluster = Cluster::of(vec![survivor, join("4"), join("5")]);
    wait_for_factors(&cluster, &[2, 2, 2]);
    cluster.wait_for_voters();
    cluster.node(3).kill_nine();
    for (topic, count) in [("a", 110), ("b", 5), ("c", 200)] {
        assert_eq!(read(&cluster.bootstrap_without(&[3]), topic, &[]), lines(0..count));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn other_survivors_rejoin_with_their_records_and_the_former_majority_stops() {
    let mut old = Cluster::start(5);
    fill(&mut old, &[("both", &[1, 4, 5]), ("only-4", &[2, 4]), ("only-5", &[5])]);
    // Node 4 falls behind, so the election has to find node 5's log.
    old.node(4).kill_nine();
    write(&old.bootstrap_without(&[4]), "both", 100..200);
    old.kill_together(&[1, 2, 3]);
    let [four, five] = [4, 5].map(|id| old.node(id).data().to_owned());
    assert_refused(&recover(&four, &["--yes"]), 1, "newer metadata");
    old.node(5).kill_nine();

    let plan = recovered(&five, &["--keep", "4", "--yes"]);
    assert_eq!((&plan["survivors"], &plan["removed"]), (&json!([4]), &json!([1, 2, 3])));
    let first = start(&five, &["start"]);
    let rpc = first.ready().rpc.clone();
    assert_eq!(recovered(&four, &["--seed", &rpc])["applied"], false);
    assert_eq!(recovered(&four, &["--seed", &rpc, "--yes"])["applied"], true);
    assert_refused(&recover(&four, &["--seed", &rpc, "--yes"]), 1, "already belongs");
    let cluster = Cluster::of(vec![first, start(&four, &["start"])]);
    assert_eq!(cluster.ids(), [5, 4]);

    std::thread::scope(|scope| {
        for node in &old.nodes()[..2] {
            let mut command = node.command(&["join", "--or-start", "--seed", &rpc]);
            scope.spawn(move || assert_refused(&finish(&mut command), 2, "previous generation"));
        }
    });
    wait_for_factors(&cluster, &[2, 2, 1]);
    for (topic, count) in [("both", 200), ("only-4", 100), ("only-5", 100)] {
        assert_eq!(read(&cluster.bootstrap(), topic, &[]), lines(0..count));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn all_nodes_return_at_new_addresses() {
    let mut old = Cluster::start(4);
    fill(&mut old, &[("t", &[4, 1, 2])]);
    old.kill_together(&old.ids());
    let ports: Vec<Ports> = old.nodes().iter().map(|_| Ports::reserve()).collect();
    let seeds: Vec<String> = ports.iter().map(|it| it.addresses("127.0.0.1")[1].clone()).collect();
    let seeds = seeds.join(",");
    let how = ["join", "--or-start", "--seed", &seeds];
    let nodes = std::thread::scope(|scope| {
        let start = |(node, ports): (&Node, Ports)| {
            let location = NodeLocation::loopback(node.data());
            scope.spawn(move || Node::at(location).ports(ports).start(&how))
        };
        let starting: Vec<_> = old.nodes().iter().zip(ports).map(start).collect();
        starting.into_iter().map(|node| node.join().unwrap()).collect::<Vec<Node>>()
    });
    assert!(nodes.iter().map(|node| id_of(node.ready())).eq(1..=4));
    let mut cluster = Cluster::of(nodes);
    wait_for_factors(&cluster, &[3]);
    write(&cluster.bootstrap(), "t", 100..110);
    // The new addresses are in the metadata: a start without seeds finds the others.
    cluster.node(2).kill_nine();
    cluster.restart(2);
    assert_eq!(read(&cluster.bootstrap(), "t", &[]), lines(0..110));
}
