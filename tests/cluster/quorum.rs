//! `purlin quorum` shows the voters, and sets their number.

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at};
use crate::common::wait::eventually;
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
