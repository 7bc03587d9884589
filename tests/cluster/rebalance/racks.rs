//! Six nodes in three racks, of which each is lost in turn.

use super::{LIMIT, leaders, replicas};
use crate::common::cluster::Cluster;
use crate::common::load::{Plan, Run};
use crate::common::wait::Wait;
use crate::common::{Node, scratch};
use serde_json::Value;
use std::path::Path;

const HEALTH: [&str; 2] = ["cluster", "health"];
const RACKS: [(&str, [i32; 2]); 3] = [("a", [1, 4]), ("b", [2, 5]), ("c", [3, 6])];

/// Node 6 joins without its rack, and gets it as health advises.
fn start(folder: &Path) -> Cluster {
    let start = |id: i32, how: &[&str], rack: Option<&str>| {
        let flags = Vec::from_iter(rack.map(|rack| format!("--rack={rack}")));
        Node::in_dir(&folder.join(id.to_string())).flags(flags).start(how)
    };
    let first = start(1, &["init"], Some("a"));
    let seed = format!("--seed={}", first.ready().rpc);
    let mut nodes = vec![first];
    for (id, rack) in (2..).zip([Some("b"), Some("c"), Some("a"), Some("b"), None]) {
        nodes.push(start(id, &["join", &seed], rack));
    }
    let mut cluster = Cluster::of(nodes);
    cluster.wait_for_voters();
    cluster.wait_for_code("rack_missing");
    cluster.node(6).kill_nine();
    let file = cluster.node(6).data().join("node.toml");
    let saved = std::fs::read_to_string(&file).expect("the saved settings");
    std::fs::write(&file, format!("rack = \"c\"\n{saved}")).expect("written");
    cluster.restart(6);
    cluster
}

fn is_one_in_each_rack(nodes: &[i32]) -> bool {
    nodes.len() == 3 && RACKS.iter().all(|(_, ids)| ids.iter().any(|id| nodes.contains(id)))
}

/// Waits until each rack has one vote and one replica of each partition, and health has no complaint.
fn wait_until_spread(cluster: &Cluster) {
    cluster.wait_until("one replica in each rack", LIMIT, |view| {
        view.values().all(|one| one.is_whole() && is_one_in_each_rack(&one.replicas))
    });
    Wait::up_to(LIMIT).every_ms(200).until("one vote in each rack", || {
        let text = cluster.command(&["quorum", "-o", "json"]).unwrap_or_default();
        let quorum: Value = serde_json::from_str(&text).unwrap_or_default();
        let rows = quorum["nodes"].as_array().into_iter().flatten();
        let voters = rows.filter(|row| row["role"] == "voter");
        let ids = voters.filter_map(|row| i32::try_from(row["node"].as_i64()?).ok());
        is_one_in_each_rack(&Vec::from_iter(ids))
    });
    let deadline = Wait::up_to(LIMIT).every_ms(200).start();
    loop {
        let health = cluster.command(&HEALTH);
        if health.as_ref().is_ok_and(|text| !text.contains("rack")) {
            return;
        }
        deadline.pause(|| format!("{health:?}\n{}", cluster.logs()));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn six_nodes_in_three_racks_lose_nothing_when_each_rack_is_killed_in_turn() {
    let folder = scratch("racks-");
    let mut cluster = start(folder.path());
    wait_until_spread(&cluster);
    cluster.create_topic("orders", 6, 3, &[]);
    cluster.elect_preferred(LIMIT);
    let view = cluster.view().expect("a view");
    assert_eq!(replicas(&view, "orders", 6), [3; 6]);
    assert_eq!(leaders(&view, "orders", 6), [1; 6]);

    let run = Run::start(&cluster.clients(), Plan { rate: 100, ..Plan::native("orders", 6) });
    for (rack, ids @ [first, second]) in RACKS {
        run.load.wait_for_more(50, LIMIT);
        cluster.kill_together(&ids);
        run.load.wait_for_each(run.start.us(), LIMIT);
        cluster.wait_for_output(&HEALTH, &format!("rack {rack} is down (nodes {first}, {second})"));
        if rack == "c" {
            cluster.wait_for_code("rack_down");
            cluster.wait_for_output(&HEALTH, "it is not replaced while so many nodes are down");
            let status = ["cluster", "rebalance", "--status"];
            cluster.wait_for_output(&status, "node 6 is down: too many nodes went down together");

            cluster.create_topic("late", 6, 3, &[]);
            cluster.wait_for_code("rack_shared");
            cluster.wait_for_code("rack_critical");
            cluster.wait_for_output(&HEALTH, "rack a would stop writes to 3 partitions of late");
        }
        cluster.restart_together(&ids);
        if rack == "c" {
            cluster.wait_for_code("rack_repairing");
        }
        wait_until_spread(&cluster);
    }
    run.load.wait_for_each(run.start.us(), LIMIT);
    assert_eq!(run.load.errors(), Vec::<String>::new());
    run.finish(false).assert_faultless("each rack killed in turn");
}
