//! A real file system that runs out of space.

use crate::common::cluster::Cluster;
use crate::common::{Node, Place, purlin, scratch};
use std::process::Stdio;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

/// A follower that has no room leaves the ISR, costs nobody an acknowledgement, and comes back by
/// itself once there is room.
#[test]
fn a_follower_without_disk_space_leaves_the_isr_and_comes_back() {
    let folder = scratch("full-");
    // A file system of its own, seen by that process alone, with a ballast to be taken away.
    let mount = "mount -t tmpfs -o size=160m none \"$0\" && \
                 head -c 70000000 /dev/zero > \"$0/ballast\" && exec \"$@\"";
    let small = folder.path().join("small");
    std::fs::create_dir(&small).expect("made");
    let small_text = small.to_string_lossy().into_owned();
    let words = ["unshare", "--mount", "--propagation", "private", "sh", "-c", mount, &small_text];
    let within: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    let extra: Vec<String> = ["--set", "replica.lag.time.max.ms=2000"].map(str::to_owned).to_vec();
    let place = |name: &str| Place::loopback(&folder.path().join(name));
    let first = Node::start_at(place("1"), &["init"], extra.clone());
    let seed = first.ready().rpc.clone();
    let second = Node::start_at(place("2"), &["join", "--seed", &seed], extra.clone());
    let tight = Place { data: small.join("data"), ip: "127.0.0.1".to_owned(), within };
    let third = Node::start_at(tight, &["join", "--seed", &seed], extra);
    let cluster = Cluster::of(vec![first, second, third]);
    cluster.create_topic("orders", 1, 3, &[]);
    // Led elsewhere, whatever the placement was.
    let _ = cluster.command(&["node", "drain", "3"]);

    let mut command = purlin();
    command.args(["produce", "orders", "-q", "-b", &cluster.bootstrap()]);
    let mut producer = command.stdin(Stdio::piped()).spawn().expect("starts");
    let line = "x".repeat(9_999) + "\n";
    let mut stdin = producer.stdin.take().expect("piped");
    for _ in 0..4_000 {
        std::io::Write::write_all(&mut stdin, line.as_bytes()).expect("taken");
    }
    drop(stdin);
    assert!(producer.wait().expect("ends").success(), "the others go on\n{}", cluster.logs());
    let place = ("orders".to_owned(), 0);
    cluster.wait_until("the full one out of the ISR", LIMIT, |view| view[&place].isr == [1, 2]);
    let health = cluster.command(&["cluster", "health"]).expect_err("degraded");
    assert!(health.contains("orders-0") && health.contains("acks=all: 1 of 1"), "{health}");
    let log = cluster.nodes()[2].log();
    assert!(log.contains("orders-0") && log.contains("space"), "its log says why:\n{log}");

    let pid = cluster.nodes()[2].pid();
    let inside = format!("/proc/{pid}/root{}/ballast", small.display());
    std::fs::remove_file(inside).expect("room is made");
    cluster.wait_in_sync(LIMIT);
}
