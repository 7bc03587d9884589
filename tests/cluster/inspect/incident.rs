//! The questions of an incident, asked a minute after it ended, and on an ordinary day.

use super::{batch, client_of, column, write, write_hot_key};
use crate::common::cluster::Cluster;
use crate::common::commands::purlin_at;
use crate::common::load::{Plan, Run, native};
use crate::common::shell::Guard;
use crate::common::wait::{LIMIT, Wait, eventually};
use purlin_base::protocol::Str;
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_client_core::{ProducerRecord, TransactionOptions, TransactionalProducer};
use rustix::process::Signal;
use serde_json::json;
use std::process::Stdio;
use std::time::Duration;

const FINDING: &str = "replica_slow";
const FREEZE: Duration = Duration::from_millis(600);
/// Freezes that are closer together count as one.
const BETWEEN_FREEZES: Duration = Duration::from_millis(2_200);

/// Freezes node 3 during writes to `orders`, again and again, until its leader reports that.
fn freeze_follower_repeatedly(cluster: &Cluster) {
    let mut client = client_of(cluster, "orders", 0, "checkout");
    let follower = &cluster.nodes()[2];
    let deadline = Wait::up_to(2 * LIMIT).start();
    for freezes in 1.. {
        follower.signal(Signal::STOP);
        std::thread::scope(|scope| {
            scope.spawn(|| write(&mut client, &batch("orders", 0, 1, |_| None)));
            std::thread::sleep(FREEZE);
            follower.signal(Signal::CONT);
        });
        std::thread::sleep(BETWEEN_FREEZES);
        if cluster.nodes()[0].admin_get("/healthz").1.contains(FINDING) {
            assert!(freezes > 2, "a finding after {freezes} freezes");
            return;
        }
        deadline.pause(|| format!("no {FINDING}: {}", cluster.output("cluster slow")));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn each_cause_is_named_a_minute_later() {
    let mut cluster = Cluster::start_with(3, &["--set=broker.session.timeout.ms=10000"]);
    cluster.create_topic("clicks", 3, 3, &[]);
    cluster.create_topic("sessions", 4, 3, &[]);
    cluster.create_topic("ledger", 1, 3, &[]);
    cluster.fill("orders", &[1, 2, 3]);

    // A transaction stays open, and a group waits behind it.
    cluster.produce("ledger", "before\n");
    let words = ["consume", "ledger", "-g", "auditors", "--from-beginning"];
    let mut consumer = purlin_at(&cluster.bootstrap(), &words);
    let _consumer = Guard(consumer.stdout(Stdio::null()).spawn().unwrap());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _transaction = runtime.block_on(async {
        let client = native::connect(&cluster.bootstrap(), LIMIT).await;
        let mut options = TransactionOptions::new("billing");
        options.timeout_ms = 600_000;
        let mut producer = TransactionalProducer::init(client, options).await.unwrap();
        producer.begin().await.unwrap();
        producer.send(ProducerRecord::new("ledger".into(), b"open".to_vec())).await.unwrap();
        producer.flush().await;
        producer
    });
    cluster.produce("ledger", &"after\n".repeat(100));

    for partition in 0..3 {
        let mut client = client_of(&cluster, "clicks", partition, "backfill");
        let request = batch("clicks", partition, 200, |_| None);
        (0..10).for_each(|_| _ = write(&mut client, &request));
    }
    write_hot_key(&cluster, "sessions", 1);
    cluster.output("topic alter orders -c retention.ms=3600000 --yes");
    freeze_follower_repeatedly(&cluster);

    // The passing of this minute is what the test is about.
    std::thread::sleep(Duration::from_secs(60));

    let top = cluster.json("top --last 5m");
    assert_eq!(top["clients"][0]["client_id"], "backfill", "{top}");
    assert_eq!(top["topics"][0]["topic"], "clicks", "{top}");
    let written = top["clients"][0]["rates"]["records_in"].as_f64().unwrap() * 300.0;
    assert_eq!(written.round(), 6_000.0, "the sum over all nodes");
    assert_eq!(column(&top["hot_partitions"], "topic"), ["sessions"], "{top}");
    assert_eq!(top["hot_partitions"][0]["key"]["key"], "tenant-7");
    assert_eq!(top["groups"][0]["group"], "auditors", "{top}");
    assert!(top["groups"][0]["rates"]["bytes_out"].as_f64() > Some(0.0), "{top}");
    let now = cluster.json("top clients --last 10s");
    assert!(!column(&now["clients"], "client_id").contains(&"backfill".to_owned()), "{now}");
    let flooder = cluster.json("client list")["clients"][0].take();
    assert!(flooder["client_id"] == "backfill" && flooder["left_at"].is_number(), "{flooder}");

    let slow = cluster.json("cluster slow --topic orders");
    assert_eq!(slow["causes"][0]["cause"], "the follower on node 3", "{slow}");
    let requests = slow["requests"].as_array().unwrap();
    let frozen = json!({ "kind": "follower", "node": 3 });
    let request = requests.iter().find(|request| request["waited_for"] == frozen).unwrap();
    assert!(request["stages"]["followers"].as_f64() > Some(400.0), "{request}");
    let health = cluster.json("cluster health");
    let findings = health["findings"].as_array().unwrap();
    let finding = findings.iter().find(|finding| finding["code"] == FINDING).unwrap();
    assert!(finding["message"].as_str().unwrap().contains("node 3"), "{finding}");

    let group = cluster.output("group describe auditors");
    let is_cause = |line: &str| line.starts_with("behind:") && line.contains("'billing'");
    assert!(group.lines().any(is_cause), "{group}");

    let events = cluster.json("cluster events --topic orders --kind config_changed --last 10m");
    let event = &events["events"][0];
    assert_eq!(
        json!([event["detail"], event["from"], event["to"], event["actor"]["user"]["name"]]),
        json!(["retention.ms", null, "3600000", "ANONYMOUS"]),
        "{events}"
    );
    let text = cluster.output("cluster events --topic orders");
    assert!(text.contains("retention.ms: default -> 3600000"), "{text}");
    assert_eq!(cluster.json("cluster events -t orders --last 30s")["events"], json!([]));
}

#[test]
#[ignore = "tests/tier long"]
fn a_loaded_day_with_a_rolling_restart_gives_no_finding_and_no_remark() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("orders", 6, 3, &[]);
    let run = Run::start(&cluster.clients(), Plan { rate: 500, ..Plan::native("orders", 6) });
    let assert_quiet = |cluster: &Cluster| {
        for node in cluster.nodes() {
            let (_, health) = node.admin_get("/healthz");
            assert!(!health.contains(FINDING), "{health}");
        }
        let top = cluster.json("top partitions");
        assert_eq!(top["remarks"], json!([]), "{top}");
    };
    // A finding needs more than ten seconds of episodes on one leader.
    run.load.wait_for_more(8_000, LIMIT);
    assert_quiet(&cluster);
    for id in cluster.ids() {
        assert!(cluster.node(id).terminate().success());
        cluster.restart(id);
        cluster.wait_in_sync(LIMIT);
        run.load.wait_for_more(1_000, LIMIT);
        assert_quiet(&cluster);
    }
    cluster.wait_healthy();
    run.finish(false).assert_faultless("a rolling restart");
}

#[test]
fn a_slow_commit_of_offsets_names_the_follower() {
    let cluster = Cluster::start_with(3, &["--set=broker.session.timeout.ms=10000"]);
    cluster.create_topic("orders", 1, 3, &[]);
    let find = FindCoordinatorRequest { key: Str::from("billing"), ..Default::default() };
    let partitions = vec![OffsetCommitPartition::default()];
    let topic = OffsetCommitTopic { name: Str::from("orders"), partitions, ..Default::default() };
    let topics = vec![topic];
    let commit = OffsetCommitRequest { group_id: find.key.clone(), topics, ..Default::default() };
    eventually("a commit that waited for the frozen follower", || {
        let found = cluster.nodes()[0].direct().call(&find, 3).unwrap();
        let id = found.error_code.is_ok().then_some(found.node_id.0 as usize)?;
        let mut client = cluster.nodes()[id - 1].direct();
        let follower = &cluster.nodes()[id % 3];
        follower.signal(Signal::STOP);
        client.send(&commit, 8).unwrap();
        std::thread::sleep(FREEZE);
        follower.signal(Signal::CONT);
        client.receive::<OffsetCommitRequest>(8).unwrap();
        let slow = cluster.json("cluster slow --limit 1000");
        let frozen = json!({ "kind": "follower", "node": id % 3 + 1 });
        let is_named = slow["requests"].as_array()?.iter().any(|request| {
            request["api"] == "OffsetCommit"
                && request["waited_for"] == frozen
                && request["stages"]["followers"].as_f64() > Some(300.0)
        });
        is_named.then_some(())
    });
}
