//! Clusters shrink, grow and come together by doing what their refusals say.

use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::finish;
use crate::common::ports::Ports;
use crate::common::shell::{Output, run};
use crate::common::wait::{LIMIT, eventually};
use crate::common::{Node, NodeLocation, purlin, scratch};
use purlin_base::types::{DirectoryId, IncarnationId};
use purlin_metadata::{Admission, admission_call};
use std::path::Path;

const FLAGS: [&str; 4] = [
    "--schema-registry=127.0.0.1:0",
    "--set=offsets.topic.num.partitions=2",
    "--set=transaction.state.log.num.partitions=2",
    "--set=share.coordinator.state.topic.num.partitions=2",
];

fn command(line: &str) -> Output {
    run(purlin().args(line.split(' ')), LIMIT).expect("ends by itself")
}

/// Runs a command that must be refused for `cause`, and then the command that it advises.
fn follow_advice(cluster: &Cluster, line: &str, cause: &str) {
    let refusal = cluster.command(&Vec::from_iter(line.split(' '))).expect_err("refused");
    let (_, advice) = refusal.split_once("try: purlin ").expect(&refusal);
    cluster.output(advice.split([';', ',', '\n']).next().expect("a command"));
    assert!(refusal.contains(cause), "{refusal}");
}

fn join(seed: &str, data: &Path) -> Node {
    Node::in_dir(data).flags(FLAGS.map(str::to_owned).into()).start(&[
        "join",
        "--or-start",
        "--seed",
        seed,
    ])
}

fn controller(cluster: &Cluster) -> i32 {
    eventually("a controller", || cluster.controller())
}

/// Writes a record in a transaction, which a group and a queue must get next, and adds a schema.
fn use_every_coordinator(cluster: &Cluster, folder: &Path, round: u32) {
    let (file, record) = (folder.join("record"), format!("{round}\n"));
    std::fs::write(&file, &record).expect("written");
    cluster.output(&format!("produce orders --transactional-id t {}", file.display()));
    assert_eq!(cluster.output("consume orders --group g -n 1 -q"), record);
    assert_eq!(cluster.output("consume orders --share q --offset earliest -n 1 -q"), record);
    std::fs::write(&file, r#""string""#).expect("written");
    cluster.output(&format!("schema register round{round} {} --type avro", file.display()));
    assert!(cluster.output("schema list").contains("round0"));
    cluster.wait_healthy();
}

fn factor(cluster: &Cluster, topic: &str) -> usize {
    let described = cluster.json(&format!("topic describe {topic}"));
    described[0]["partitions"][0]["replicas"].as_array().expect("replicas").len()
}

#[test]
#[ignore = "tests/tier long"]
fn three_nodes_shrink_to_one_by_losing_their_controllers_and_grow_again() {
    let folder = scratch("shrink-");
    let mut cluster = Cluster::start_with(3, &FLAGS);
    cluster.output("topic create orders -p 1 -r 3 -c min.insync.replicas=2");
    cluster.output("topic create scratch -p 3 -r 1");
    use_every_coordinator(&cluster, folder.path(), 0);
    for (round, left) in [(1, 2), (2, 1)] {
        let leaving = controller(&cluster);
        follow_advice(&cluster, &format!("node remove {leaving}"), "factor of 'orders' (nothing");
        eventually("its end", || (!cluster.node(leaving).runs()).then_some(()));
        use_every_coordinator(&cluster, folder.path(), round);
        assert_eq!((factor(&cluster, "orders"), factor(&cluster, "scratch")), (left, 1));
    }
    let last = controller(&cluster);
    assert!(cluster.node(last).terminate().success());
    cluster.restart(last);
    let seed = cluster.node(last).ready().rpc.clone();
    let _joined = ["4", "5"].map(|name| join(&seed, &folder.path().join(name)));
    for topic in
        ["__consumer_offsets", "__transaction_state", "__share_group_state", "__purlin_schemas"]
    {
        eventually(topic, || (factor(&cluster, topic) == 3).then_some(()));
    }
    cluster.wait_for_output(&["cluster", "health"], "survives 1 voter failure");
    use_every_coordinator(&cluster, folder.path(), 3);
    assert_eq!(cluster.output("consume orders -e -q"), "0\n1\n2\n3\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_stopped_node_is_removed_once_the_users_topics_are_lowered() {
    let mut cluster = Cluster::start_with(3, &FLAGS);
    cluster.create_topic("orders", 1, 3, &[]);
    cluster.output("consume orders --group g -e -q");
    assert!(cluster.node(3).terminate().success());
    cluster.wait_for_output(&["node", "remove", "2", "--dry-run"], "try: start node 3");
    cluster.output("topic alter orders -r 2");
    assert_eq!(cluster.json("node remove 3")["lowered"], serde_json::json!(["__consumer_offsets"]));
    cluster.wait_healthy();
}

// CI has this in `a_leaving_voter_is_succeeded_only_by_a_quorum_that_is_up` and
// `three_nodes_shrink_to_one_by_losing_their_controllers_and_grow_again`.
#[test]
#[ignore = "tests/tier long"]
fn soak_the_only_voter_of_two_nodes_can_be_removed() {
    let mut cluster = Cluster::start(2);
    cluster.output("node remove 1");
    eventually("its end", || (!cluster.node(1).runs()).then_some(()));
    cluster.output("topic create orders");
    cluster.wait_healthy();
}

#[test]
#[ignore = "tests/tier long"]
fn a_removed_learner_ends_although_the_removal_commits_without_it() {
    let mut cluster = Cluster::start(2);
    cluster.wait_for_output(
        &["node", "remove", "--host", "misspelled"],
        "no node advertises the host",
    );
    assert_eq!(
        cluster.json("node remove --host misspelled --if-exists")["nodes"],
        serde_json::json!([])
    );
    cluster.output("node remove 2");
    eventually("its end", || (!cluster.node(2).runs()).then_some(()));
    assert_eq!(cluster.node(2).exit_code(), Some(2));
}

#[test]
#[ignore = "tests/tier long"]
fn the_advice_of_a_refused_drain_or_removal_resolves_it() {
    let cluster = Cluster::start(2);
    cluster.create_topic("orders", 2, 1, &[]);
    cluster.output("node maintenance 1");
    follow_advice(&cluster, "node remove 2", "node 1 is in maintenance");
    cluster.output("node remove 2 --dry-run");
    follow_advice(&cluster, "node drain 2", "goes on leading 1 partition");
    cluster.output("node drain 2");
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_that_never_finished_joining_can_be_removed() {
    let cluster = Cluster::start(1);
    let ports = Ports::reserve();
    let [_, rpc, _] = ports.addresses("127.0.0.1");
    let admission = Admission { directory: DirectoryId([7; 16]), wanted: None, rpc: rpc.clone() };
    let (seed, call) = (&cluster.nodes()[0].ready().rpc, admission_call(&admission));
    block_on(purlin_rpc::admit(seed, IncarnationId([7; 16]), &rpc, call, LIMIT, None))
        .expect("admitted");
    cluster.output("node remove 2");
    let again = cluster.command(&["node", "remove", "2"]).expect_err("it is gone");
    assert!(again.contains("no node 2"), "{again}");
}

#[test]
#[ignore = "tests/tier long"]
fn machines_that_each_created_a_cluster_are_told_so_and_come_together() {
    let (folder, ports) = (scratch("apart-"), Ports::reserve());
    let [_, seed, _] = ports.addresses("127.0.0.1");
    let location = |name: &str| NodeLocation::loopback(&folder.path().join(name));
    let mut second = Node::at(location("2")).start(&["init"]);
    assert!(second.terminate().success());
    second.restart_with(&["--seed", &seed]);
    let health = command(&format!("cluster health -b {}", second.bootstrap()));
    assert!(health.success, "a silent seed is no conflict: {}", health.all());
    let first = Node::at(location("1")).ports(ports).start(&["init"]);
    let ids = [&first, &second].map(|node| node.ready().cluster.clone());
    let names_both = |output: &Output| ids.iter().all(|id| output.all().contains(id));
    let both = format!("-b {},{}", first.bootstrap(), second.bootstrap());
    for (line, code) in [("cluster health", 1), ("node drain 1 --undo", 1), ("topic list", 0)] {
        // An address that responds late counts as silent.
        let output =
            eventually(line, || Some(command(&format!("{line} {both}"))).filter(names_both));
        assert_eq!(output.code, code, "{}", output.all());
    }
    let mut apart = Cluster::of(vec![second]);
    apart.wait_for_output(&["node", "list"], "seed_conflict");
    assert!(apart.node(1).terminate().success());

    let data = folder.path().join("2");
    let refusal = finish(&mut apart.node(1).command(&["join", "--or-start", "--seed", &seed]));
    assert!(refusal.code == 2 && names_both(&refusal), "{}", refusal.all());
    // Either cure works: keeping the cluster, and joining with an empty directory.
    apart.restart(1);
    apart.wait_healthy();
    drop(apart);
    std::fs::remove_dir_all(&data).expect("emptied");
    let mut joined = join(&seed, &data);
    let alias = joined.bootstrap().replace("127.0.0.1", "localhost");
    let line = format!("cluster health -b {},{alias}", first.bootstrap());
    let health = eventually("health", || Some(command(&line)).filter(|output| output.success));
    assert!(health.text().starts_with("healthy: 2 nodes") && health.text().contains("\nworks:\n"));

    // A member starts although its seed's address has gone to another cluster.
    assert!(joined.terminate().success());
    let other = Node::init(&[]);
    let member = join(&other.ready().rpc, &data);
    eventually("a warning", || member.log().contains(&other.ready().cluster).then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn separate_secure_clusters_are_named_although_they_share_no_ca() {
    let [first, mut second] = [(); 2].map(|()| Node::init(&["--secure"]));
    let line = format!(
        "cluster health -b {},{} --command-config {}",
        first.bootstrap(),
        second.bootstrap(),
        first.data().join("admin.properties").display()
    );
    let is_named = |output: &Output| output.text().contains("different clusters");
    assert_eq!(eventually("the conflict", || Some(command(&line)).filter(is_named)).code, 1);
    assert!(second.terminate().success());
    let refusal =
        finish(&mut second.command(&["join", "--or-start", "--seed", &first.ready().rpc]));
    assert!(
        refusal.code == 2 && refusal.all().contains(&first.ready().cluster),
        "{}",
        refusal.all()
    );
}
