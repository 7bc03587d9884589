//! `purlin quorum` shows the voters, sets their number, and moves a vote or the controller.
//! A crash moves a vote too.

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at};
use crate::common::load::{Plan, Run};
use crate::common::wait::{LIMIT, eventually};
use crate::operations::on_terminal;
use serde_json::{Value, json};

fn column(rows: &Value, key: &str) -> Value {
    Value::Array(rows.as_array().expect("rows").iter().map(|row| row[key].clone()).collect())
}

#[test]
#[ignore = "tests/tier long"]
fn only_the_command_changes_the_number_of_voters_and_it_asks_before_shrinking() {
    let mut cluster = Cluster::start(3);
    cluster.node(3).terminate();
    cluster.node(3).restart_with(&["--set=purlin.metadata.voters=1"]);
    let is_warned = |log: String| log.contains("purlin quorum set-voters 1").then_some(());
    eventually("the warning", || is_warned(cluster.node(3).log()));
    assert!(!cluster.node(1).log().contains("set-voters"));
    let settings = cluster.json("cluster config get purlin.metadata.voters --node 3");
    assert_eq!(column(&settings, "value"), json!(["3"]));

    let set = |count: &str| purlin_at(&cluster.bootstrap(), &["quorum", "set-voters", count]);
    assert_eq!(finish(&mut set("2")).code, 2);
    let (succeeded, shown) = on_terminal(set("1"), "n\n");
    assert!(!succeeded && shown.contains("from 3 voters to 1"), "{shown}");
    assert_eq!(cluster.json("quorum set-voters 1 --dry-run")["changed"], false);
    assert_eq!(cluster.json("quorum")["voters_target"], 3);

    // Three nodes have three voters either way, so neither change costs anything.
    for count in ["5", "3"] {
        let (succeeded, shown) = on_terminal(set(count), "n\n");
        assert!(succeeded && !shown.contains("[y/N]"), "{shown}");
    }
    assert_eq!(cluster.json("quorum set-voters 1")["voters"], 1);
    assert_eq!(cluster.json("quorum set-voters 3")["voters"], 3);
}

#[test]
#[ignore = "tests/tier long"]
fn a_node_without_a_quorum_shows_the_voters_and_leaves_the_rest_unknown() {
    let mut cluster = Cluster::start(3);
    let text = cluster.output("quorum");
    assert!(text.contains("3 voters") && text.contains("LAST CONTACT"), "{text}");
    cluster.node(2).kill_nine();
    cluster.node(3).kill_nine();
    let quorum = eventually("the loss of the controller", || {
        let output = cluster.command(&["quorum", "-o", "json"]).ok()?;
        let quorum: Value = serde_json::from_str(&output).expect("JSON");
        quorum["controller"].is_null().then_some(quorum)
    });
    let nodes = &quorum["nodes"];
    assert_eq!(column(nodes, "role"), json!(["voter", "voter", "voter"]));
    assert_eq!(column(nodes, "reachable"), json!([true, false, false]));
    assert_eq!(column(nodes, "lag"), json!([null, null, null]));
    assert!(nodes[0]["log_end"].is_u64() && nodes[1]["log_end"].is_null(), "{quorum}");
}

/// The nodes with this role, apart from the controller. Empty while there is no controller.
fn followers(cluster: &Cluster, role: &str) -> Vec<i32> {
    let output = cluster.command(&["quorum", "-o", "json"]).unwrap_or_default();
    let quorum: Value = serde_json::from_str(&output).unwrap_or_default();
    let rows = quorum["nodes"].as_array().filter(|_| !quorum["controller"].is_null());
    let is_wanted = |row: &&Value| row["role"] == role && row["node"] != quorum["controller"];
    let id = |row: &Value| serde_json::from_value::<i32>(row["node"].clone()).expect("an id");
    rows.into_iter().flatten().filter(is_wanted).map(id).collect()
}

#[test]
#[ignore = "tests/tier long"]
fn a_vote_moves_by_command_and_after_a_crash_so_that_five_nodes_survive_a_second_one() {
    let mut cluster = Cluster::start(5);
    cluster.create_topic("orders", 1, 5, &[("min.insync.replicas", "2")]);
    let first = |role: &str| eventually(role, || followers(&cluster, role).first().copied());
    let old = first("voter");
    let new = first("learner");
    let order = format!("quorum move-vote --from {old} --to {new}");
    assert_eq!(cluster.json(&format!("{order} --dry-run"))["changed"], false);
    let moved = cluster.json(&order);
    assert_eq!(moved["changed"], true);
    let voters: Vec<i32> = serde_json::from_value(moved["voters"].clone()).expect("ids");
    assert!(voters.len() == 3 && voters.contains(&new) && !voters.contains(&old), "{moved}");
    assert_eq!(cluster.json(&order)["changed"], false);
    let words = ["quorum", "move-vote", "--from", &new.to_string(), "--to", "9"];
    let refusal = cluster.command(&words).expect_err("a refusal");
    assert!(refusal.contains("there is no node 9"), "{refusal}");

    let run = Run::start(&cluster.clients(), Plan { rate: 20, ..Plan::native("orders", 1) });
    run.load.wait_for_each(0, LIMIT);
    let order = format!("quorum move-controller --to {new}");
    assert_eq!(cluster.json(&order)["changed"], true);
    assert_eq!(cluster.json(&order), json!({"from": new, "to": new, "changed": false}));
    assert_eq!(cluster.json("quorum move-controller")["from"], new);
    cluster.node(new).kill_nine();
    // The limit of this wait is a minute, which is the promise.
    eventually("the move", || followers(&cluster, "learner").contains(&new).then_some(()));

    // The new voters show before their entry is committed. A later entry proves that it is.
    cluster.output("topic create later -p 1 -r 3");
    let second = voters.into_iter().find(|id| *id != new).expect("another voter");
    cluster.node(second).kill_nine();
    run.load.wait_for_each(run.start.us(), LIMIT);
    let change = ["cluster", "config", "set", "purlin.rebalance.auto.enable=false"];
    eventually("a change of the metadata", || cluster.command(&change).ok());
    run.load.wait_for_each(run.start.us(), LIMIT);
    cluster.restart(new);
    cluster.restart(second);
    run.finish(false).assert_faultless("two voters killed in turn");
}
