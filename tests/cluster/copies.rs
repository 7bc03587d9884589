//! Copies of data directories beside their originals, and the moves that look like them.

use crate::common::cluster::{Cluster, id_of};
use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::mirror::Pair;
use crate::common::ports::Ports;
use crate::common::shell::Output;
use crate::common::{Node, NodeLocation, purlin, scratch};
use crate::recovery::snapshot;
use rustix::process::Signal;
use std::path::{Path, PathBuf};

const IP: &str = "127.0.0.1";
const RECORDS: &str = "one\ntwo\n";

/// An image of a running node's disk.
fn image(node: &Node) -> PathBuf {
    node.signal(Signal::STOP);
    let copy = snapshot(node);
    node.signal(Signal::CONT);
    copy
}

fn rpc(ports: &Ports) -> String {
    ports.addresses(IP)[1].clone()
}

/// The rpc addresses of all these ports, as seeds.
fn seeds(ports: &[Ports]) -> String {
    ports.iter().map(rpc).collect::<Vec<_>>().join(",")
}

/// Starts a node as a service does, with one command line for every start.
fn serve(dir: &Path, ports: Ports, seeds: &str) -> Node {
    let how = ["join", "--or-start", "--seed", seeds];
    Node::in_dir(dir).ports(ports).start(&how)
}

/// As [`serve`], for a start that must be refused for good.
fn assert_barred(dir: &Path, ports: &Ports, seeds: &str) -> String {
    let output =
        finish(&mut Node::in_dir(dir).command_on(ports, &["join", "--or-start", "--seed", seeds]));
    assert!(output.code == 2 && output.all().contains("barred as a copy"), "{}", output.all());
    output.all()
}

fn assert_all_barred(dirs: &[PathBuf], ports: &[Ports], seeds: &str) -> Vec<String> {
    std::thread::scope(|scope| {
        let start = |(dir, ports)| scope.spawn(move || assert_barred(dir, ports, seeds));
        let starts: Vec<_> = dirs.iter().map(PathBuf::as_path).zip(ports).map(start).collect();
        starts.into_iter().map(|start| start.join().unwrap()).collect()
    })
}

fn attempt(command: &str, dir: &Path, flags: &[&str]) -> Output {
    finish(purlin().args(["node", command, "--data-dir"]).arg(dir).args(flags))
}

/// Runs `purlin node COMMAND` on a stopped directory.
pub fn decide(command: &str, dir: &Path, flags: &[&str]) -> String {
    let output = attempt(command, dir, flags);
    assert_eq!(output.code, 0, "{}", output.all());
    output.text()
}

/// Runs the command in `advice` that contains `part`, with `seed` for its placeholder.
fn follow(advice: &str, part: &str, seed: &str) -> String {
    let mut commands =
        advice.split(['`', '\n']).filter_map(|text| text.trim().strip_prefix("purlin "));
    let command = commands.find(|command| command.contains(part));
    let command = command.unwrap_or_else(|| panic!("no command with {part} in: {advice}"));
    well_text(purlin().args(command.replace("RPC_ADDR", seed).split(' ')))
}

fn read(bootstrap: &str, topic: &str) -> String {
    well_text(&mut purlin_at(bootstrap, &["consume", topic, "--from-beginning", "--exit-at-end"]))
}

#[test]
#[ignore = "tests/tier long"]
fn staging_copies_stay_out_while_production_restarts_and_become_their_own_cluster() {
    let mut production = Cluster::start(3);
    production.fill_with("single", &[3], RECORDS);
    production.fill_with("triple", &[1, 2, 3], RECORDS);
    let dirs: Vec<PathBuf> = production.nodes().iter().map(image).collect();
    // The image of an earlier release lacks this file.
    std::fs::remove_file(dirs[2].join("address")).unwrap();
    production.produce("single", "three\n");
    let ports: Vec<Ports> = dirs.iter().map(|_| Ports::reserve()).collect();
    let seeds = seeds(&ports);
    assert_all_barred(&dirs, &ports, &seeds);

    production.node(3).kill_nine();
    let refusals = assert_all_barred(&dirs, &ports, &seeds);
    production.restart(3);
    assert_eq!(read(&production.bootstrap(), "single"), "one\ntwo\nthree\n");

    let first = rpc(&ports[0]);
    let choices: Vec<String> =
        refusals.iter().map(|refusal| follow(refusal, "node separate", "")).collect();
    follow(&choices[0], "--keep 2,3", "");
    let repeated = attempt("separate", &dirs[0], &["--yes"]);
    assert!(repeated.code == 1 && repeated.all().contains("separated already"), "{repeated:?}");
    // By mistake, the second copy is separated on its own first, and the third is sent to production.
    follow(&choices[1], "--keep 1,3", "");
    let original = production.nodes()[0].ready().clone();
    assert_eq!(attempt("separate", &dirs[2], &["--seed", &original.rpc, "--yes"]).code, 1);
    let mut nodes = Vec::new();
    for ((dir, ports), choices) in dirs.iter().zip(ports).zip(&choices) {
        if nodes.is_empty() {
            nodes.push(serve(dir, ports, &seeds));
        } else {
            follow(choices, "--seed", &first);
            nodes.push(serve(dir, ports, &format!("{},{seeds}", original.rpc)));
        }
    }
    let staging = Cluster::of(nodes);
    assert_eq!(staging.ids(), [1, 2, 3]);
    assert_ne!(staging.nodes()[0].ready().cluster, original.cluster);
    staging.wait_healthy();
    staging.produce("triple", "staged\n");
    assert_eq!(read(&staging.bootstrap(), "single"), RECORDS);
    assert_eq!(read(&staging.bootstrap(), "triple"), "one\ntwo\nstaged\n");
    assert_eq!(read(&production.bootstrap(), "triple"), RECORDS);
    production.wait_healthy();
    production.assert_alive();
    let logs = production.logs();
    assert!(!logs.contains("this is cluster"), "staging has called production:\n{logs}");
}

// CI has this in `one_process_owns_an_id_however_often_copies_restart` and
// `a_secure_copy_is_barred_until_the_move_is_confirmed_or_it_has_the_stored_address`.
#[test]
#[ignore = "tests/tier long"]
fn soak_nodes_that_swap_addresses_and_an_old_image_of_a_dead_one_start_unaided() {
    let home = scratch("moves-");
    let dirs: Vec<PathBuf> = (1..=3).map(|id| home.path().join(format!("node-{id}"))).collect();
    let locations = dirs.iter().map(|dir| NodeLocation::loopback(dir)).collect();
    let mut old = Cluster::at(locations).start_cluster();
    old.fill_with("t", &[1, 2, 3], RECORDS);
    let old_image = image(old.node(3));
    old.produce("t", "three\n");

    let first_port = |node: &Node| node.bootstrap().rsplit_once(':').unwrap().1.parse().unwrap();
    let firsts: Vec<u16> = old.nodes().iter().map(first_port).collect();
    drop(old);
    // Another test may take a block of ports in this moment.
    let take = |first: &u16| Ports::at(*first).unwrap_or_else(Ports::reserve);
    let mut ports: Vec<Ports> = firsts.iter().map(take).collect();
    ports.rotate_left(1);
    let seeds = &seeds(&ports);
    let mut cluster = Cluster::of(std::thread::scope(|scope| {
        let start = |(dir, ports)| scope.spawn(move || serve(dir, ports, seeds));
        let starts: Vec<_> = dirs.iter().map(PathBuf::as_path).zip(ports).map(start).collect();
        starts.into_iter().map(|start| start.join().unwrap()).collect()
    }));
    assert_eq!(cluster.ids(), [1, 2, 3]);
    cluster.wait_healthy();

    cluster.node(3).kill_nine();
    let replacement = serve(&old_image, Ports::reserve(), seeds);
    assert_eq!(id_of(replacement.ready()), 3);
    assert_eq!(read(replacement.bootstrap(), "t"), "one\ntwo\nthree\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_secure_copy_is_barred_until_the_move_is_confirmed_or_it_has_the_stored_address() {
    let mut original = Node::init(&["--secure"]);
    let copy = image(&original);
    let ports = Ports::reserve();
    let seed = rpc(&ports);
    let refusal = assert_barred(&copy, &ports, &seed);
    assert!(refusal.contains(&format!("node 1 also ran at {}", original.ready().rpc)), "{refusal}");
    follow(&refusal, "confirm-move", "");
    assert_barred(&copy, &ports, &seed);

    original.kill_nine();
    std::fs::copy(copy.join("barred"), original.data().join("barred")).unwrap();
    original.restart();
    assert!(!original.data().join("barred").exists());
    original.kill_nine();

    follow(&refusal, "confirm-move", "");
    let mut moved = serve(&copy, ports, &seed);
    moved.kill_nine();
    // The new address is its own now, whatever runs at the former one.
    original.restart();
    moved.restart();
}

#[test]
#[ignore = "tests/tier long"]
fn a_copy_that_advertises_its_originals_addresses_never_sends_clients_there() {
    let home = scratch("advertised-");
    let ports = Ports::reserve();
    let [kafka, advertised_rpc, _] = ports.addresses(IP);
    let flags = ["--advertise", &kafka, "--advertise-rpc", &advertised_rpc].map(str::to_owned);
    let location = NodeLocation::loopback(&home.path().join("original"));
    let mut original = Node::at(location).ports(ports).flags(flags.to_vec()).start(&["init"]);
    let copy = image(&original);
    let ports = Ports::reserve();
    let seed = rpc(&ports);
    assert_barred(&copy, &ports, &seed);
    original.kill_nine();
    let refusal = assert_barred(&copy, &ports, &seed);
    original.restart();

    assert!(refusal.contains("purlin node separate"), "{refusal}");
    decide("separate", &copy, &["--yes"]);
    let [own_kafka, ..] = ports.addresses(IP);
    let kept = finish(
        &mut Node::in_dir(&copy).command_on(&ports, &["start", "--advertise-rpc", &advertised_rpc]),
    );
    assert!(kept.code == 2 && kept.all().contains("its own --advertise"), "{}", kept.all());
    let staging = Node::in_dir(&copy).ports(ports).start(&["start"]);
    let nodes = well_text(&mut purlin_at(staging.bootstrap(), &["node", "list"]));
    assert!(nodes.contains(&own_kafka) && !nodes.contains(&kafka), "{nodes}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_separated_copy_of_a_standby_leaves_the_source_alone() {
    let small = ["--set=offsets.topic.num.partitions=1"];
    let source = Node::init(&small);
    let standby = Node::init(&small);
    let pair = Pair::new(source.bootstrap(), standby.bootstrap(), "t");
    pair.run("a topic create t -p 1; put a 1 2; mirror; m verify");
    let copy = image(&standby);
    decide("separate", &copy, &["--yes"]);
    let staging = Node::in_dir(&copy).start(&["start"]);
    Pair::new(source.bootstrap(), staging.bootstrap(), "t").run(
        r#"put a 3; soon put b staged; is '1 2 staged' values b
        m describe -o json >described; is 0 awk -v source="$A" 'index($0, source) { n++ } END { print n + 0 }' described
        soon b cluster health; put a 4"#,
    );
    pair.run("m verify; is '1 2 3 4' values b");
}
