//! The stop check on real nodes: the command, the route and the commands that it guards, and its
//! answers against what really happens.

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at};
use crate::common::data::Chance;
use crate::common::direct::{Direct, PRODUCE_VERSION, produce};
use crate::common::shell::Output;
use crate::common::wait::{LIMIT, eventually};
use crate::seed;
use purlin_base::protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use purlin_base::protocol::{ErrorCode, Str};
use serde_json::{Value, json};
use std::time::Duration;

/// How long a request that must fail gets to succeed.
const ATTEMPT: Duration = Duration::from_secs(2);

fn can_stop(bootstrap: &str, line: &str) -> Output {
    finish(purlin_at(bootstrap, &["node", "can-stop"]).args(line.split(' ')))
}

fn route(cluster: &mut Cluster, node: i32, query: &str) -> (u16, Value) {
    let (status, body) = cluster.node(node).admin_get(&format!("/can-stop?{query}"));
    (status, serde_json::from_str(&body).expect(&body))
}

fn takes_a_write(address: &str, topic: &str) -> bool {
    let written = Direct::connect(address, ATTEMPT).and_then(|mut node| {
        node.send(&produce(topic, 0, "record", 1_000), PRODUCE_VERSION)?;
        node.receive_produced()
    });
    matches!(written, Ok(Ok(_)))
}

fn changes_metadata(address: &str, topic: &str) -> bool {
    let new = CreatableTopic {
        name: Str::from(topic),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![new], timeout_ms: 1_000, ..Default::default() };
    let response = Direct::connect(address, ATTEMPT).and_then(|mut node| node.call(&request, 7));
    // An earlier attempt may have succeeded late.
    let created = [ErrorCode::None, ErrorCode::TopicAlreadyExists];
    response.is_ok_and(|response| created.contains(&response.topics[0].error_code))
}

fn answers_and_guards(cluster: &mut Cluster) {
    let all = cluster.bootstrap();
    assert_eq!(can_stop(&all, "1 --wait").text(), "yes: node 1 can stop\n");
    eventually("a yes of the route", || (route(cluster, 2, "wait=2s").0 == 200).then_some(()));
    // The wait ends at once, because it would not help.
    let rack = can_stop(&all, "--rack a --wait");
    assert!(
        rack.code == 1 && rack.text().contains("majority; waiting would not"),
        "{}",
        rack.all()
    );
    assert_eq!(can_stop(&all, "--rack a --wait --allow-unavoidable").code, 0);
    for (line, cause) in [("9 --wait", "no node 9"), ("--rack b --wait", "the racks are a")] {
        let wrong = can_stop(&all, line);
        assert!(wrong.code == 2 && wrong.all().contains(cause), "{}", wrong.all());
    }
    assert_eq!(route(cluster, 1, "nodes=9&wait=4s").0, 404);
    assert_eq!(route(cluster, 1, "nodes=one").0, 400);

    eventually("the first mark", || cluster.command(&["node", "maintenance", "1"]).ok());
    let refusal = cluster.command(&["node", "maintenance", "2"]).expect_err("node 1 may go");
    assert!(refusal.contains("wait for node 1 (in maintenance)"), "{refusal}");
    assert_eq!(cluster.json("cluster rebalance --status")["healing"]["maintenance"], json!([1]));
    cluster.output("node maintenance 2 --force");
    cluster.output("node maintenance 2 --undo");
    cluster.output("node maintenance 1 --undo");

    // The metadata still has the node in its ISRs at this moment.
    cluster.node(3).kill_nine();
    let (status, decision) = route(cluster, 1, "");
    assert!(status == 503 && decision["waiting_helps"] == true, "{decision}");
    eventually("the mark of a node that is down", || {
        cluster.command(&["node", "maintenance", "3"]).ok()
    });
    cluster.output("node maintenance 3 --undo");
    let late = can_stop(&all, "1 --wait --timeout 1");
    assert!(late.code == 1 && late.text().contains("wait for node 3 (down)"), "{}", late.all());
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| can_stop(&all, "1 --wait"));
        cluster.restart(3);
        let waited = waiting.join().expect("it ends");
        assert!(waited.success, "{}", waited.all());
    });
}

#[test]
#[ignore = "tests/tier long"]
fn the_stop_check_guards_maintenance_and_foretells_what_a_stop_costs() {
    let mut cluster = Cluster::start_with(3, &["--rack", "a"]);
    cluster.create_topic("three", 1, 3, &[]);
    answers_and_guards(&mut cluster);

    let seed = seed::get(1);
    println!("to repeat this, set PURLIN_TEST_SEED={seed}");
    let mut chance = Chance::new(seed);
    let mut order = [1, 2, 3];
    order.rotate_left(chance.below(3) as usize);
    order.swap(1, 1 + chance.below(2) as usize);
    let [first, second, third] = order;
    cluster.fill_with("single", &[first], "record\n");
    cluster.fill_with("pair", &[first, second], "record\n");
    cluster.fill_with("strict", &[second, third], "record\n");
    cluster.output("topic alter strict -c min.insync.replicas=2");

    for (round, stopped) in [&[first][..], &[second], &[first, second]].into_iter().enumerate() {
        cluster.wait_in_sync(LIMIT);
        let list: Vec<String> = stopped.iter().map(ToString::to_string).collect();
        let query = format!("nodes={}&allow-unavoidable", list.join(","));
        let (_, decision) = eventually("a cluster that is whole", || {
            Some(route(&mut cluster, third, &query)).filter(|(status, _)| *status == 200)
        });
        let costs = decision["costs"].as_array().expect("costs");
        let foretold = |harm: &str| costs.iter().find(|cost| cost["harm"] == harm);

        cluster.kill_together(stopped);
        let survivors = cluster.bootstrap_without(stopped);
        let survivors: Vec<&str> = survivors.split(',').collect();
        let change = || changes_metadata(survivors[0], &format!("round-{round}"));
        if foretold("quorum").is_some() {
            assert!(!change(), "{stopped:?}: {decision}");
            let (status, unknown) = route(&mut cluster, third, "allow-unavoidable");
            assert!(status == 503 && unknown["costs"].is_null(), "{unknown}");
            continue;
        }
        eventually("a change of the metadata", || change().then_some(()));
        let blocked = foretold("writes").and_then(|cost| cost["topics"].as_array());
        for topic in ["three", "pair", "single", "strict"] {
            let write = || survivors.iter().any(|address| takes_a_write(address, topic));
            if blocked.is_some_and(|topics| topics.contains(&json!(topic))) {
                assert!(!write(), "{topic} without {stopped:?}: {decision}");
            } else {
                eventually(&format!("{topic} without {stopped:?}: {decision}"), || {
                    write().then_some(())
                });
            }
        }
        cluster.restart_together(stopped);
    }
}
