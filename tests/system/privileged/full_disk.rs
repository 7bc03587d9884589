//! A real file system that runs out of space.

use crate::common::cluster::Cluster;
use crate::common::neighbours::{connect, megabyte, write};
use crate::common::share::{configure, records_in};
use crate::common::wait::eventually;
use crate::common::wire::{Client, Topic, fetch_request, row_of};
use crate::common::{Node, NodeLocation, purlin, scratch};
use purlin_base::protocol::messages::fetch::{FetchRequest, PartitionData};
use purlin_base::types::{NodeId, TopicId};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(60);

/// A place on a file system that only the node sees. `mount` is a script that mounts it at `$0`.
fn mounted(folder: &Path, mount: &str) -> NodeLocation {
    let small = folder.join("small");
    std::fs::create_dir(&small).expect("made");
    let script = format!("{mount} && exec \"$@\"");
    let words = [
        "unshare",
        "--mount",
        "--propagation",
        "private",
        "sh",
        "-c",
        &script,
        small.to_str().expect("UTF-8"),
    ];
    NodeLocation {
        within: words.map(str::to_owned).to_vec(),
        ..NodeLocation::loopback(&small.join("data"))
    }
}

fn ballast(node: &Node) -> String {
    format!("/proc/{}/root{}", node.pid(), node.data().with_file_name("ballast").display())
}

fn alone(folder: &Path, mount: &str, setting: &str) -> (Node, Client) {
    let node = Node::at(mounted(folder, mount))
        .flags(vec!["--set".to_owned(), setting.to_owned()])
        .start(&["init"]);
    let client = connect(node.bootstrap());
    (node, client)
}

/// Writes to each partition in turn until one refuses. Returns the megabytes that were acknowledged.
fn fill(client: &mut Client, topic: &Topic, partitions: i32) -> i32 {
    let batch = megabyte();
    (0..2000)
        .find(|number| !write(client, topic, number % partitions, &batch).is_ok())
        .expect("a full disk")
}

#[test]
fn the_cleaner_frees_a_disk_that_a_compacted_topic_has_filled() {
    let folder = scratch("full-");
    let (_node, mut client) = alone(
        folder.path(),
        "mount -t tmpfs -o size=256m none \"$0\"",
        "log.cleaner.backoff.ms=1000",
    );
    let topic = client.create_named(
        "t",
        1,
        &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "3600000")],
    );
    assert!(fill(&mut client, &topic, 1) > 100);
    configure(&mut client, 2, "t", &[("min.compaction.lag.ms", "0")]);
    let batch = megabyte();
    for _ in 0..300 {
        eventually("free space", || write(&mut client, &topic, 0, &batch).is_ok().then_some(()));
    }
}

#[test]
fn reservations_are_given_back_before_the_disk_counts_as_full() {
    let folder = scratch("full-");
    let (_node, mut client) = alone(
        folder.path(),
        "mount -t tmpfs -o size=1g none \"$0\"",
        "purlin.scrub.bytes.per.second=0",
    );
    let topic = client.create_named("t", 100, &[]);
    let megabytes = fill(&mut client, &topic, 100);
    assert!(megabytes > 900, "full at {megabytes} MB");
}

#[test]
fn direct_writes_resume_after_overlayfs_on_btrfs_was_full() {
    let mount = "cd \"$0/..\" && truncate -s 400M image && mkfs.btrfs -q image >&2 && mkdir disk lower && \
                 mount -o loop image disk && mkdir disk/upper disk/work && \
                 mount -t overlay -o lowerdir=lower,upperdir=disk/upper,workdir=disk/work none \"$0\"";
    let folder = scratch("full-");
    let (node, mut client) = alone(folder.path(), mount, "purlin.direct.writes=all");
    let (topic, batch) = (client.create_named("t", 1, &[]), megabyte());
    let mut acknowledged = 0;
    for _ in 0..4 {
        for _ in 0..5 {
            eventually("a write", || write(&mut client, &topic, 0, &batch).is_ok().then_some(()));
        }
        // At once, so that writes are admitted before the node sees it.
        let (file, mut size) = (std::fs::File::create(ballast(&node)).expect("made"), 0);
        for step in (12..26).rev().map(|bits| 1 << bits) {
            while rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), size, step)
                .is_ok()
            {
                size += step;
            }
        }
        acknowledged += 5 + i64::from(fill(&mut client, &topic, 1));
        file.set_len(0).expect("room is made");
        rustix::fs::syncfs(&file).expect("synced");
    }
    eventually("a write", || write(&mut client, &topic, 0, &batch).is_ok().then_some(()));
    for number in 0..=acknowledged {
        assert_eq!(
            records_in(&client.fetch(&topic, 100 * number).records.expect("records")).len(),
            100
        );
    }
}

/// A follower that has no room leaves the ISR, costs nobody an acknowledgement, and comes back by
/// itself once there is room.
// CI has this in `a_node_whose_disk_is_full_steps_aside_and_rejoins` and
// `the_cleaner_frees_a_disk_that_a_compacted_topic_has_filled`.
#[test]
fn soak_a_follower_without_disk_space_leaves_the_isr_and_comes_back() {
    let folder = scratch("full-");
    // A file system of its own, seen by that process alone, with a ballast to be taken away.
    let mount = "mount -t tmpfs -o size=160m none \"$0\" && \
                 head -c 70000000 /dev/zero > \"$0/ballast\"";
    let tight = mounted(folder.path(), mount);
    let extra: Vec<String> = ["--set", "replica.lag.time.max.ms=2000"].map(str::to_owned).to_vec();
    let location = |name: &str| NodeLocation::loopback(&folder.path().join(name));
    let first = Node::at(location("1")).flags(extra.clone()).start(&["init"]);
    let seed = first.ready().rpc.clone();
    let second = Node::at(location("2")).flags(extra.clone()).start(&["join", "--seed", &seed]);

    let third = Node::at(tight).flags(extra).start(&["join", "--seed", &seed]);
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
    let location = ("orders".to_owned(), 0);
    cluster.wait_until("the full one out of the ISR", LIMIT, |view| view[&location].isr == [1, 2]);
    let health = cluster.command(&["cluster", "health"]).expect_err("degraded");
    assert!(health.contains("orders-0") && health.contains("acks=all: 1 of 1"), "{health}");
    let log = cluster.nodes()[2].log();
    assert!(log.contains("orders-0") && log.contains("space"), "its log says why:\n{log}");

    std::fs::remove_file(ballast(&cluster.nodes()[2])).expect("room is made");
    cluster.wait_in_sync(LIMIT);
}

/// A fetch of topic `t` from rack `b`. `None` if the node closes the connection.
fn fetch_nearby(node: &Node, offset: i64) -> Option<PartitionData> {
    let topic = Topic { name: "t".into(), id: TopicId::ZERO };
    let request =
        FetchRequest { rack_id: "b".into(), max_wait_ms: 0, ..fetch_request(&topic, offset) };
    node.direct().call(&request, 12).ok().map(|response| row_of(&response))
}

#[test]
fn a_follower_whose_disk_fills_sends_its_consumers_to_the_leader() {
    let folder = scratch("full-");
    let first = Cluster::start(1);
    let seed = first.nodes()[0].ready().rpc.clone();
    let location = mounted(folder.path(), "mount -t tmpfs -o size=256m none \"$0\"");
    let rack = vec!["--rack".to_owned(), "b".to_owned()];
    let mut cluster = first.with(Node::at(location).flags(rack).start(&["join", "--seed", &seed]));
    cluster.fill("t", &[1, 2]);
    let leader = &cluster.nodes()[0];
    let follower = &cluster.nodes()[1];
    let refers = |node: &Node, other: i32| {
        fetch_nearby(node, 3).filter(|row| row.preferred_read_replica == NodeId(other))
    };
    let serves = |node: &Node| fetch_nearby(node, 3)?.records.filter(|records| !records.is_empty());
    eventually("an offer", || refers(leader, 2));

    let mut file = std::fs::File::create(ballast(follower)).expect("made");
    std::io::copy(&mut std::io::repeat(0), &mut file).expect_err("a full disk");
    let filled = Instant::now();
    cluster.produce("t", "four\n");
    eventually("the way back", || refers(follower, 1));
    eventually("the record from the leader", || serves(leader));
    assert!(filled.elapsed() < Duration::from_secs(40), "after {:?}", filled.elapsed());

    file.set_len(0).expect("room is made");
    eventually("another offer", || refers(leader, 2));
    eventually("the record from the follower", || serves(follower));
}

#[test]
fn a_mirror_waits_for_space_and_leaves_no_gap() {
    let (folder, source) = (scratch("full-"), Node::init(&[]));
    let (target, _) = alone(
        folder.path(),
        "mount -t tmpfs -o size=256m none \"$0\"",
        "purlin.scrub.bytes.per.second=0",
    );
    crate::common::mirror::Pair::new(source.bootstrap(), target.bootstrap(), "t").run(&format!(r#"
        a topic create t -p 2; mirror; cat /dev/zero >{0} || true; seq -f %0500g 60000 | a produce t -q
        soon says 'cannot append' m describe; soon says 'copying fails' b cluster health
        soon says mirror_failing b cluster health -o json; rm {0}; soon m verify; same"#, ballast(&target)));
}
