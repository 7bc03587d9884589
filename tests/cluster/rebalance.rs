//! Growth: rebalancing by command and after a join, pins, the throttle, and moved replicas' files.

mod factors;
mod healing;
mod racks;
mod throttles;

use crate::common::cluster::{Cluster, View, block_on};
use crate::common::load::{Load, Plan, Run, Start, native};
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, purlin, scratch};
use purlin_base::types::NodeId;
use purlin_client_core::admin::{Admin, Move};
use serde_json::Value;
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);
const MANUAL: [&str; 2] = ["--set", "purlin.rebalance.auto.enable=false"];

/// Nodes that joined a running cluster. `Cluster` itself has a fixed set.
struct Growing {
    cluster: Cluster,
    joined: Vec<Node>,
    extra: Vec<String>,
    scratch: tempfile::TempDir,
}

impl Growing {
    fn start(nodes: usize, extra: &[&str]) -> Self {
        // On a busy machine a short session would move leaders after they were balanced.
        let extra = [extra, &["--set", "broker.session.timeout.ms=10000"]].concat();
        let cluster = Cluster::start_with(nodes, &extra);
        let extra = extra.iter().map(|word| (*word).to_owned()).collect();
        Self { cluster, joined: Vec::new(), extra, scratch: scratch("growth-") }
    }

    fn join(&mut self) {
        let location =
            NodeLocation::loopback(&self.scratch.path().join(self.joined.len().to_string()));
        let how = ["join", "--seed", &self.cluster.nodes()[0].ready().rpc];
        self.joined.push(Node::at(location).flags(self.extra.clone()).start(&how));
    }

    fn status(&self) -> Value {
        let words = ["cluster", "rebalance", "--status", "-o", "json"];
        let text = self.cluster.command(&words).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    fn wait(&self, what: &str, done: impl Fn() -> bool) {
        let deadline = Wait::up_to(LIMIT).every_ms(200).start();
        while !done() {
            deadline.pause(|| format!("{what}: {}\n{}", self.status(), self.cluster.logs()));
        }
    }

    /// Waits until no rebalance runs and the topics' replicas and leaders are even on `nodes`.
    fn wait_even(&self, topics: &[&str], nodes: i32) {
        self.wait("an even cluster", || {
            let is_even =
                |counts: Vec<usize>| counts.iter().all(|a| counts.iter().all(|b| *a <= b + 1));
            let even = self.cluster.view().is_ok_and(|view| {
                view.values().all(|partition| partition.is_whole())
                    && topics.iter().all(|topic| {
                        is_even(replicas(&view, topic, nodes))
                            && is_even(leaders(&view, topic, nodes))
                    })
            });
            even && self.status()["state"] == "completed"
        });
    }

    /// Waits until every node has exactly the directories of its replicas.
    fn wait_tidy(&self) {
        self.wait("no directory is left behind", || {
            let Ok(view) = self.cluster.view() else { return false };
            self.cluster.nodes().iter().chain(&self.joined).all(|node| {
                let id = node.ready().node.parse().expect("a number");
                let held = view.iter().filter(|(_, partition)| partition.replicas.contains(&id));
                let mut names: Vec<_> =
                    held.map(|((topic, n), _)| format!("{topic}-{n}")).collect();
                names.sort();
                directories(node) == names
            })
        });
    }

    /// Writes `count` records of 10 kB to one partition.
    fn fill(&self, topic: &str, partition: i32, count: usize) {
        let mut command = purlin();
        command.args(["produce", topic, "-q", "--partition", &partition.to_string()]);
        let command = command.args(["-b", &self.cluster.bootstrap()]).stdin(Stdio::piped());
        let mut producer = command.spawn().expect("starts");
        let lines = ("x".repeat(10_000) + "\n").repeat(count);
        producer.stdin.take().expect("piped").write_all(lines.as_bytes()).expect("written");
        assert!(producer.wait().expect("ends").success());
    }

    fn count(&self, topic: &str) -> usize {
        self.cluster.output(&format!("consume {topic} --from-beginning -e -q")).lines().count()
    }

    /// Assigns replicas as `kafka-reassign-partitions` does, and waits until they are there.
    fn assign(&self, topic: &str, targets: &[&[i32]]) {
        let one = |(partition, ids): (i32, &&[i32])| Move {
            topic: topic.to_owned(),
            partition,
            replicas: Some(ids.iter().copied().map(NodeId).collect()),
        };
        let moves: Vec<Move> = (0..).zip(targets).map(one).collect();
        let outcomes = block_on(async {
            Admin::new(native::connect(&self.cluster.bootstrap(), LIMIT).await)
                .reassign(&moves)
                .await
        });
        assert!(outcomes.expect("a response").iter().all(Result::is_ok));
        self.cluster.wait_until("the assigned replicas", LIMIT, |view| {
            (0..).zip(targets).all(|(n, ids)| view[&(topic.to_owned(), n)].replicas == **ids)
        });
    }
}

fn directories(node: &Node) -> Vec<String> {
    let entries = std::fs::read_dir(node.data().join("logs")).expect("listed").flatten();
    let dirs = entries.filter(|entry| entry.path().is_dir());
    let mut names: Vec<_> = dirs.map(|entry| entry.file_name().to_string_lossy().into()).collect();
    names.sort();
    names
}

fn replicas(view: &View, topic: &str, nodes: i32) -> Vec<usize> {
    let on = |id| view.iter().filter(|(key, p)| key.0 == topic && p.replicas.contains(&id)).count();
    (1..=nodes).map(on).collect()
}

fn leaders(view: &View, topic: &str, nodes: i32) -> Vec<usize> {
    let on = |id| view.iter().filter(|(key, p)| key.0 == topic && p.leader == Some(id)).count();
    (1..=nodes).map(on).collect()
}

// CI has this in `a_join_starts_a_rebalance_and_nodes_that_joined_an_empty_cluster_do_not`,
// `raising_the_replication_factor_spreads_leaders_without_a_rebalance` and
// `a_dead_voter_of_five_is_replaced_so_a_second_may_crash_and_it_is_used_again_on_its_return`.
#[test]
#[ignore = "tests/tier long"]
fn soak_growing_from_one_node_to_three_to_five_under_load_evens_leaders_and_loses_nothing() {
    let mut grown = Growing::start(1, &[]);
    grown.cluster.create_topic("orders", 12, 1, &[]);
    grown.cluster.create_topic("single", 7, 1, &[]);
    grown.fill("single", 3, 20);
    let run = Run::start(&grown.cluster.clients(), Plan { rate: 40, ..Plan::native("orders", 12) });
    for nodes in [3, 5] {
        run.load.wait_for_more(20, LIMIT);
        grown.join();
        grown.join();
        if nodes == 3 {
            grown.wait("a rebalance starts", || grown.status()["run"].as_u64() > Some(0));
            grown.cluster.output("topic alter orders --replication-factor 3");
        }
        grown.wait_even(&["orders", "single"], nodes);
    }
    assert_eq!(grown.status()["automatic"], true);
    run.load.wait_for_each(run.start.us(), LIMIT);
    run.finish(false).assert_faultless("growth");
    assert_eq!(grown.count("single"), 20);
    grown.wait_tidy();
}

#[test]
fn raising_the_replication_factor_spreads_leaders_without_a_rebalance() {
    let mut grown = Growing::start(1, &MANUAL);
    grown.cluster.create_topic("other", 6, 1, &[]);
    grown.cluster.create_topic("orders", 12, 1, &[]);
    grown.join();
    grown.join();
    grown.cluster.output("topic alter orders --replication-factor 3 --no-wait");
    grown.cluster.wait_until("4 leaders each", LIMIT, |view| leaders(view, "orders", 3) == [4; 3]);
    let status = grown.status();
    assert!(status["state"] == "none" && status["auto_enabled"] == false, "{status}");
    assert_eq!(grown.cluster.json("cluster rebalance --auto on")["auto_enabled"], true);
}

#[test]
#[ignore = "tests/tier long"]
fn a_throttled_rebalance_is_cancelled_and_the_next_outlives_its_controller() {
    let mut grown = Growing::start(3, &MANUAL);
    grown.cluster.create_topic("t", 4, 3, &[]);
    (0..4).for_each(|partition| grown.fill("t", partition, 600));
    grown.join();
    let plan = grown.cluster.json("cluster rebalance --dry-run");
    assert_eq!(plan["total"]["replicas"], 3, "{plan}");
    assert!(plan["total"]["bytes"].as_u64() > Some(18_000_000), "{plan}");
    assert_eq!(grown.status()["state"], "none");

    let start = |grown: &Growing| {
        grown.cluster.output("cluster rebalance --throttle 1kB --no-wait");
        grown.cluster.wait_until("copying", LIMIT, |view| replicas(view, "t", 4) == [4, 4, 4, 3]);
    };
    start(&grown);
    assert_eq!(grown.cluster.json("cluster rebalance --cancel")["state"], "cancelled");
    grown.cluster.wait_until("reverted", LIMIT, |view| replicas(view, "t", 4) == [4, 4, 4, 0]);

    start(&grown);
    grown.wait("a controller", || grown.cluster.controller().is_some());
    let controller = grown.cluster.controller().unwrap_or(1);
    grown.cluster.node(controller).kill_nine();
    grown.cluster.restart(controller);
    grown.joined[0].kill_nine();
    grown.joined[0].restart();
    // Time enough to copy everything, had the restarted node forgotten the throttle.
    std::thread::sleep(Duration::from_secs(2));
    grown.wait("the same run", || {
        let status = grown.status();
        status["run"] == 2 && status["state"] == "running" && status["moving"][0].is_object()
    });
    grown.cluster.output("cluster rebalance --throttle 1GB --no-wait");
    grown.wait("the end", || grown.status()["state"] == "completed");
    grown.cluster.wait_in_sync(LIMIT);
    grown.cluster.output("cluster rebalance");
    grown.wait_even(&["t"], 4);
    assert_eq!(grown.count("t"), 2_400);
    grown.wait_tidy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_is_removed_while_a_rebalance_moves_replicas_off_it() {
    let mut grown = Growing::start(2, &MANUAL);
    grown.cluster.create_topic("t", 2, 1, &[]);
    grown.assign("t", &[&[2], &[2]]);
    grown.cluster.output("topic alter t --unpin");
    (0..2).for_each(|partition| grown.fill("t", partition, 300));
    grown.cluster.output("cluster rebalance --throttle 2MB --no-wait");
    grown.cluster.wait_until("a move", LIMIT, |view| replicas(view, "t", 1) == [1]);
    grown.cluster.output("node remove 2");
    grown.cluster.node(2).kill_soon();
    grown.wait("the end", || grown.status()["state"] == "completed");
    assert_eq!(grown.count("t"), 600);
}

// CI has this in `explicit_assignments_are_pinned_until_they_are_released`,
// `a_node_drained_after_planning_gets_nothing`, `large_partitions_are_exchanged_for_small_ones` and
// `a_node_is_removed_while_a_rebalance_moves_replicas_off_it`.
#[test]
#[ignore = "tests/tier long"]
fn soak_assigned_replicas_stay_put_a_drained_node_gets_nothing_and_bytes_are_evened() {
    let grown = Growing::start(3, &[]);
    grown.cluster.create_topic("t", 4, 1, &[]);
    grown.assign("t", &[&[1], &[1], &[2], &[2]]);
    (0..2).for_each(|partition| grown.fill("t", partition, 500));
    let outcome = grown.cluster.json("cluster rebalance");
    assert!(outcome["done"]["replicas"] == 0 && outcome["left"]["pinned"] == 4, "{outcome}");
    assert_eq!(grown.cluster.json("topic describe t")[0]["partitions"][0]["pinned"], true);

    grown.cluster.output("topic alter t --unpin");
    grown.cluster.output("node drain 3");
    let outcome = grown.cluster.json("cluster rebalance");
    let nodes = outcome["left"]["nodes"].as_array().expect("an array");
    let of = |key: &str| nodes.iter().map(|n| n["before"][key].as_u64()).collect::<Vec<_>>();
    assert_eq!(of("replicas"), [Some(2), Some(2), Some(0)], "{outcome}");
    assert!(of("bytes")[..2].iter().all(|bytes| *bytes > Some(5_000_000)), "{outcome}");
    assert_eq!(grown.count("t"), 1_000);
}

// CI has this in `only_progress_on_the_backlog_is_charged` and
// `a_rate_slows_only_listed_replicas_while_there_are_any_and_health_names_it`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_follower_catches_up_with_a_topic_that_is_faster_than_the_throttle() {
    let throttle = ["--set", "follower.replication.throttled.rate=1000000"];
    let mut grown = Growing::start(1, &[MANUAL, throttle].concat());
    grown.cluster.create_topic("fast", 1, 1, &[]);
    grown.fill("fast", 0, 300);
    let plan = Plan { rate: 100, value_bytes: 20_000, ..Plan::native("fast", 1) };
    let load = Load::start(&grown.cluster.bootstrap(), plan, Start::now());
    grown.join();
    grown.cluster.output("topic alter fast --replication-factor 2 --no-wait");
    grown.cluster.wait_until("the follower is in sync", LIMIT, |view| {
        view.values().all(|partition| partition.isr == [1, 2])
    });
    load.wait_for_more(10, LIMIT);
    load.stop();
}

#[test]
#[ignore = "tests/tier long"]
fn replicas_that_moved_while_their_node_was_down_are_removed_once_the_others_are_whole() {
    let mut grown = Growing::start(3, &[]);
    grown.join();
    grown.cluster.create_topic("t", 2, 2, &[]);
    grown.assign("t", &[&[1, 3], &[4, 3]]);
    (0..2).for_each(|partition| grown.fill("t", partition, 5));
    grown.wait("both replicas on node 3", || {
        directories(&grown.cluster.nodes()[2]) == ["t-0", "t-1"]
    });
    assert!(grown.cluster.node(3).terminate().success());
    grown.assign("t", &[&[1, 2], &[4]]);
    // Node 3 now has the only copy of t-1 that can be reached.
    grown.joined[0].kill_nine();
    grown
        .cluster
        .wait_until("t-1 is offline", LIMIT, |view| view[&("t".to_owned(), 1)].leader.is_none());
    grown.cluster.restart(3);
    grown.wait("t-0 goes and t-1 stays", || directories(&grown.cluster.nodes()[2]) == ["t-1"]);
    grown.joined[0].restart();
    grown.wait_tidy();
    assert_eq!(grown.count("t"), 10);
}
