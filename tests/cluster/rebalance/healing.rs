//! Dead nodes, maintenance, disks that fill, and nodes that share an address.

use super::*;
use crate::common::cluster::metric;
use crate::common::node::refused;

const HEALTH: [&str; 2] = ["cluster", "health"];
const TIMEOUT: &str = "purlin.rebalance.node.timeout.ms";

/// Makes a copy last until [`UNTHROTTLE`].
const THROTTLE: &str = "cluster config set follower.replication.throttled.rate=1000";
const UNTHROTTLE: &str = "cluster config unset follower.replication.throttled.rate";

impl Growing {
    /// The `node list` column of one node, or null if nobody responds.
    fn listed(&self, id: i32, column: &str) -> Value {
        let text = self.cluster.command(&["node", "list", "-o", "json"]).unwrap_or_default();
        let rows: Vec<Value> = serde_json::from_str(&text).unwrap_or_default();
        rows.iter().find(|row| row["node"] == id).map_or(Value::Null, |row| row[column].clone())
    }

    fn wait_healthy(&self) {
        self.wait("a healthy cluster", || self.cluster.command(&HEALTH).is_ok());
    }

    /// The largest value that a node of the original cluster shows.
    fn metric(&self, name: &str) -> Option<i64> {
        self.cluster.nodes().iter().filter_map(|node| metric(&node.ready().admin, name)).max()
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_dead_voter_of_five_is_replaced_so_a_second_may_crash_and_it_is_used_again_on_its_return() {
    let mut five = Growing::start(
        5,
        &[
            "--set",
            &format!("{TIMEOUT}=2000"),
            "--set",
            "offsets.topic.num.partitions=5",
            "--set",
            "group.initial.rebalance.delay.ms=0",
        ],
    );
    five.cluster.create_topic("orders", 5, 3, &[]);
    five.cluster.create_topic("read", 1, 3, &[]);
    five.fill("read", 0, 3);
    five.cluster.output("consume read --group g -e -q");
    let run = Run::start(&five.cluster.clients(), Plan { rate: 20, ..Plan::native("orders", 5) });
    run.load.wait_for_each(0, LIMIT);

    let nodes = five.cluster.json("node list");
    let voters: Vec<i32> =
        (1..=5).filter(|id| nodes[*id as usize - 1]["role"] == "voter").collect();
    let dead = five.cluster.controller().unwrap_or(voters[0]);
    let second = *voters.iter().find(|id| **id != dead).expect("three voters");
    five.cluster.node(dead).kill_nine();
    five.wait("its vote and its replicas move", || {
        five.listed(dead, "state") == "replaced" && five.listed(dead, "role") == "learner"
    });
    assert_eq!(five.listed(dead, "replicas"), 0, "those of the internal topics too");
    five.wait_healthy();
    five.cluster.wait_for_output(&HEALTH, &format!("warning: node {dead} is down and holds no"));
    assert_eq!(five.metric("purlin_replacement_brokers{state=\"replaced\"}"), Some(1));

    five.cluster.output(&format!("node maintenance {second}"));
    five.cluster.node(second).kill_nine();
    five.cluster.wait_for_output(&HEALTH, &format!("node {second} is down"));
    run.load.wait_for_each(run.start.us(), LIMIT);
    assert_eq!(five.cluster.output("consume read --group g -e -q"), "", "the offsets moved along");
    five.cluster.wait_for_output(&HEALTH, &format!("node {second} is in maintenance"));
    assert_eq!(five.listed(second, "state"), "maintenance");
    assert_eq!(five.metric("purlin_brokers_maintenance"), Some(1));

    five.cluster.restart(second);
    five.cluster.output(&format!("node maintenance {second} --undo"));
    five.cluster.restart(dead);
    five.wait_even(&["orders"], 5);
    run.load.wait_for_each(run.start.us(), LIMIT);
    run.finish(false).assert_faultless("replacement");
    five.wait("no stale directory", || {
        let held = directories(&five.cluster.nodes()[dead as usize - 1]).len();
        five.listed(dead, "replicas") == held
    });
}

#[test]
#[ignore = "tests/tier long"]
fn health_says_why_a_node_cannot_be_replaced_until_another_joins() {
    let mut three = Growing::start(3, &MANUAL);
    assert_eq!(three.status()["healing"]["node_timeout_ms"], 900_000);
    three.cluster.create_topic("t", 2, 3, &[]);
    three.cluster.create_topic("single", 3, 1, &[]);
    (0..3).for_each(|partition| three.fill("single", partition, 2));
    three.fill("t", 0, 20);
    three.cluster.node(3).kill_nine();
    three.cluster.wait_for_output(&HEALTH, "restart it, because other nodes cannot replace it");
    three.cluster.output(&format!("cluster config set {TIMEOUT}=1000"));
    let no_spare = "node 3 cannot be replaced in t-0, t-1: no suitable node lacks a replica";
    three.cluster.wait_for_output(&HEALTH, no_spare);
    three.cluster.wait_for_code("replacement_blocked");
    three.cluster.wait_for_output(&["cluster", "rebalance", "--status"], "no leader to copy from");
    assert_eq!(three.metric("purlin_replacement_replicas{state=\"blocked\"}"), Some(3));
    assert_eq!(three.listed(3, "role"), "voter");

    three.cluster.output(THROTTLE);
    three.join();
    three.cluster.wait_for_code("node_replacing");
    three.cluster.output(UNTHROTTLE);
    three.cluster.wait_until("t is rebuilt", LIMIT, |view| {
        view.iter().all(|((topic, _), one)| topic != "t" || one.isr == [1, 2, 4])
    });
    three.wait("the vote moves", || three.listed(4, "role") == "voter");
    three.cluster.restart(3);
    three.wait_healthy();
    assert_eq!((three.count("t"), three.count("single")), (20, 6));
    three.wait_tidy();
}

#[test]
#[ignore = "tests/tier long"]
fn two_dead_nodes_of_three_pause_the_replacement_until_one_returns() {
    // With a single voter, the controller outlasts the others.
    let (folder, extra) = (scratch("outage-"), ["--set=purlin.metadata.voters=1".to_owned()]);
    let start = |name, how: &[&str]| {
        Node::in_dir(&folder.path().join(name)).flags(extra.to_vec()).start(how)
    };
    let first = start("1", &["init"]);
    let seed = format!("--seed={}", first.ready().rpc);
    let mut cluster =
        Cluster::of(vec![first, start("2", &["join", &seed]), start("3", &["join", &seed])]);
    cluster.create_topic("t", 3, 2, &[]);
    cluster.kill_together(&[2, 3]);
    // A node that was fenced first must not be replaced before the other is down.
    cluster.wait_for_output(&HEALTH, "node 2 is down");
    cluster.wait_for_output(&HEALTH, "node 3 is down");
    cluster.output(&format!("cluster config set {TIMEOUT}=2000"));
    cluster.node(1).wait_for_code("replacement_paused");
    cluster.restart(2);
    cluster.node(1).wait_for_no_code("replacement_paused");
}

#[test]
#[ignore = "tests/tier long"]
fn a_small_disk_gets_fewer_replicas_and_sheds_them_before_it_is_full() {
    let two = Growing::start(2, &["--set", "purlin.rebalance.disk.capacity.bytes=30000000"]);
    two.cluster.output("cluster config set purlin.rebalance.disk.capacity.bytes=10000000 --node 2");
    two.wait("both disks are known", || {
        let nodes = &two.cluster.json("cluster rebalance --dry-run")["nodes"];
        nodes[0]["disk_bytes"] == 30_000_000 && nodes[1]["disk_bytes"] == 10_000_000
    });
    two.cluster.create_topic("t", 12, 1, &[]);
    let view = two.cluster.view().expect("a response");
    assert_eq!(replicas(&view, "t", 2), [9, 3]);

    two.cluster.output(THROTTLE);
    let small = view.iter().filter(|(_, one)| one.replicas == [2]);
    small.for_each(|((_, partition), _)| two.fill("t", *partition, 300));
    two.cluster.wait_for_code("disk_shedding");
    two.cluster.output(UNTHROTTLE);
    two.cluster.wait_until("one replica has left", LIMIT, |view| replicas(view, "t", 2) == [10, 2]);
    two.wait("no disk is crowded", || two.metric("purlin_disks_crowded") == Some(0));
    assert_eq!(two.count("t"), 900);
    two.wait_tidy();

    two.cluster.output("topic alter t --pin");
    two.cluster.output("cluster config set purlin.rebalance.disk.threshold.percent=50 --node 2");
    two.cluster.wait_for_output(&HEALTH, "the disk of node 2 has passed 50% and cannot shed t-");
    two.cluster.wait_for_code("disk_crowded");
}

#[test]
#[ignore = "tests/tier long"]
fn a_removal_and_a_higher_replication_factor_favour_the_larger_disk() {
    let three = Growing::start(3, &["--set", "purlin.rebalance.disk.capacity.bytes=300000000"]);
    three
        .cluster
        .output("cluster config set purlin.rebalance.disk.capacity.bytes=100000000 --node 2");
    three.wait("the disks are known", || {
        let weights = &three.cluster.json("cluster rebalance --status")["healing"]["weights"];
        [0, 1, 2].map(|at| weights[at]["share"].as_u64()) == [1_000, 333, 1_000].map(Some)
    });
    three.cluster.create_topic("t", 28, 1, &[]);
    assert_eq!(replicas(&three.cluster.view().expect("a response"), "t", 3), [12, 4, 12]);
    let moves = three.cluster.json("node remove 3 --dry-run")["moves"].clone();
    let to_small = moves.as_array().expect("moves").iter().filter(|one| one["to"][0] == 2);
    assert_eq!(to_small.count(), 3, "{moves}");

    three.cluster.output("topic alter t --replication-factor 2");
    let held = replicas(&three.cluster.view().expect("a response"), "t", 3);
    assert!(held[1] <= 12 && held.iter().sum::<usize>() == 56, "{held:?}");
}

#[test]
#[ignore = "tests/tier long"]
fn nodes_that_advertise_one_address_are_reported_unless_a_proxy_is_declared() {
    let mut grown = Growing::start(1, &[]);
    let rpc = &grown.cluster.nodes()[0].ready().rpc;
    let how = ["join", "--seed", rpc, "--advertise-rpc", rpc];
    let refusal = refused(&grown.scratch.path().join("refused"), &how);
    let is_explained = refusal.all().contains("is the address of node 1");
    assert!(refusal.code == 2 && is_explained, "{}", refusal.all());

    let copied = grown.cluster.bootstrap();
    grown.extra.extend(["--advertise".to_owned(), copied.clone()]);
    grown.join();
    let finding = format!("nodes 1, 2 advertise the same address {copied}");
    grown.cluster.wait_for_output(&HEALTH, &finding);
    let report = grown.cluster.command(&HEALTH).expect_err("it is not healthy");
    assert!(report.contains("impaired") && report.matches(&finding).count() == 1, "{report}");
    grown.cluster.wait_for_code("address_shared");
    grown.wait("both nodes report it", || {
        grown.joined[0].admin_get("/healthz").1.contains(&finding)
    });

    grown.cluster.output("cluster config set purlin.advertised.proxy.enable=true");
    grown.wait_healthy();

    // An address that is set after the start counts too.
    grown.cluster.output("cluster config set purlin.advertised.proxy.enable=false");
    grown.cluster.wait_for_output(&HEALTH, &finding);
    let own = format!("advertised.listeners=PLAINTEXT://{}", grown.joined[0].ready().kafka);
    grown.cluster.output(&format!("cluster config set {own} --node 2"));
    grown.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_reassigned_replica_is_rebuilt_and_one_that_was_pinned_by_hand_is_not() {
    let mut four = Growing::start(3, &MANUAL);
    for topic in ["raised", "pinned"] {
        four.cluster.create_topic(topic, 1, 1, &[]);
        four.fill(topic, 0, 5);
        four.assign(topic, &[&[1, 2, 3]]);
    }
    four.cluster.output("topic alter pinned --pin");
    four.cluster.wait_in_sync(LIMIT);
    four.join();
    four.cluster.node(3).kill_nine();
    four.cluster.wait_for_output(&HEALTH, "node 3 is down");
    four.cluster.output(&format!("cluster config set {TIMEOUT}=1000"));
    four.cluster.wait_until("the replica is rebuilt", LIMIT, |view| {
        let raised = &view[&("raised".to_owned(), 0)];
        raised.replicas == [1, 2, 4] && raised.is_whole()
    });
    four.cluster.wait_for_output(&HEALTH, "cannot be replaced in pinned-0: pinned");
    let pins = block_on(async {
        let admin = Admin::new(native::connect(&four.cluster.bootstrap(), LIMIT).await);
        [
            admin.rebalancer().pins("raised").await,
            admin.rebalancer().soft_pins("raised").await,
            admin.rebalancer().soft_pins("pinned").await,
        ]
    });
    assert_eq!(pins.map(|pins| pins.expect("a response")), [vec![0], vec![0], vec![]]);
}
