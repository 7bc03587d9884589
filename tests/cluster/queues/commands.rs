//! `purlin group` with share groups.

use super::{join, shown, take, wait_for_lag, write, write_to};
use crate::common::cluster::{Cluster, block_on};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

fn fails(cluster: &Cluster, line: &str, with: &str) {
    let said = cluster.command(&line.split(' ').collect::<Vec<_>>()).expect_err(line);
    assert!(said.contains(with), "{said}");
}

fn columns(rows: &Value, names: &[&str]) -> Value {
    let row = |row: &Value| names.iter().map(|name| row[name].clone()).collect::<Value>();
    rows.as_array().expect("rows").iter().map(row).collect()
}

/// Configures the group `name` with the dead-letter topic `dlq.NAME`.
fn with_dead_letters(cluster: &Cluster, name: &str, copies: bool) {
    let enabled = [("errors.deadletterqueue.group.enable", "true")];
    cluster.create_topic(&format!("dlq.{name}"), 1, 1, &enabled);
    cluster.output(&format!(
        "group alter {name} -c share.auto.offset.reset=earliest \
         -c errors.deadletterqueue.topic.name=dlq.{name} \
         -c errors.deadletterqueue.copy.record.enable={copies}"
    ));
}

/// Rejects the only record of the topic `name`, and waits for its dead letter.
fn reject_one(cluster: &Cluster, name: &str) {
    block_on(async {
        let mut member = join(cluster, name).await;
        let records = take(&mut member, 1).await;
        member.reject(&records[0]);
        member.close().await.into_result().expect("confirmed");
    });
    cluster.output(&format!("consume dlq.{name} --from-beginning -n 1"));
}

fn redriven(cluster: &Cluster, group: &str) -> Value {
    columns(&super::redrive_rows(cluster, group), &["sent", "missing"])
}

#[test]
fn share_groups_are_listed_described_moved_and_deleted() {
    let cluster = Cluster::start(1);
    cluster.create_topic("jobs", 1, 1, &[]);
    block_on(write(&cluster, "jobs", &["a", "b", "c"]));
    cluster.output("group alter jobs -c share.delivery.count.limit=3");
    fails(&cluster, "group alter jobs -c share.delivery.count.limit=99", "at most 10");
    fails(&cluster, "group alter jobs -c purlin.share.ordering=KEY", "try: docs/using/QUEUES.md");
    fails(&cluster, "group alter jobs -d share.delivery.limit", "did you mean");
    cluster.output("group seek jobs --share --to 1 --topic jobs");
    let listed = columns(&cluster.json("group list"), &["group", "type", "partitions", "lag"]);
    assert_eq!(listed, json!([["jobs", "share", 1, 2]]));

    block_on(async {
        let mut member = join(&cluster, "jobs").await;
        let records = take(&mut member, 2).await;
        member.accept(&records[1]);
        member.commit().await.into_result().expect("confirmed");
        let group = &cluster.json("group describe jobs")[0];
        let partitions = columns(&group["partitions"], &["start_offset", "lag", "members"]);
        assert_eq!(partitions, json!([[1, 1, 1]]), "{group}");
        assert_eq!(group["members"][0]["member"], member.member_id());
        fails(&cluster, "consume jobs -g jobs", "is a share group");
        assert_eq!(group["configs"], json!([{"key": "share.delivery.count.limit", "value": "3"}]));
        let table = cluster.output("group describe jobs");
        assert!(
            table.contains("(share, Stable, 1 member") && table.contains("START OFFSET"),
            "{table}"
        );
        fails(&cluster, "group seek jobs --to earliest", "has 1 member");
        fails(&cluster, "group delete jobs", "has members");
        member.close().await.into_result().expect("closed");
    });

    let moved = |line| columns(&cluster.json(line), &["from", "to", "moved"]);
    assert_eq!(moved("group seek jobs --to +1 --dry-run"), json!([[1, 2, false]]));
    assert_eq!(moved("group seek jobs --to earliest"), json!([[1, 0, true]]));
    wait_for_lag(&cluster, "jobs", 3);
    fails(&cluster, "group delete jobs --topic jobs:0", "whole topics");
    cluster.output("group delete jobs --topic jobs");
    assert_eq!(cluster.json("group describe jobs")[0]["partitions"], json!([]));
    fails(&cluster, "group redrive jobs", "has no errors.deadletterqueue.topic.name");
    cluster.output("group delete jobs");
    fails(&cluster, "group describe jobs", "does not exist");
}

#[test]
fn dead_letters_go_back_once_with_or_without_a_copy() {
    let cluster = Cluster::start(1);
    cluster.create_topic("dlq.all", 1, 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let reject_all = |name: &str, expected: &[&str]| {
        block_on(async {
            let mut member = join(&cluster, name).await;
            let records = take(&mut member, expected.len()).await;
            assert_eq!(shown(&records), expected);
            for record in &records {
                assert!(record.key == Some("k".into()) && record.headers.is_empty(), "{record:?}");
                member.reject(record);
            }
            member.close().await.into_result().expect("confirmed");
        });
        wait_for_lag(&cluster, name, 0);
    };
    for (name, copies) in [("copied", true), ("plain", false)] {
        cluster.create_topic(name, 1, 1, &[]);
        cluster.output(&format!(
            "group alter {name} -c share.auto.offset.reset=earliest \
             -c errors.deadletterqueue.topic.name=dlq.all \
             -c errors.deadletterqueue.copy.record.enable={copies}"
        ));
        block_on(write(&cluster, name, &["a", "b", "c"]));
        reject_all(name, &["a/1", "b/1", "c/1"]);
        cluster.output(&format!("topic delete-records {name} --before 1"));
    }
    let redrive = |words: &str| {
        let rows = super::redrive_rows(&cluster, words);
        columns(&rows, &["topic", "dead_letters", "sent", "missing"])
    };
    // The two groups share the topic, and each counts only its own letters.
    let waiting = || columns(&cluster.json("group list"), &["group", "dead_letters_to_redrive"]);
    assert_eq!(redrive("plain --dry-run"), json!([["plain", 3, 0, 1]]));
    assert_eq!(waiting(), json!([["copied", 3], ["plain", 3]]));
    assert_eq!(redrive("plain"), json!([["plain", 3, 2, 1]]));
    assert_eq!(redrive("copied"), json!([["copied", 3, 3, 0]]));
    assert_eq!((redrive("plain"), redrive("copied")), (json!([["plain", 1, 0, 1]]), json!([])));
    assert_eq!(waiting(), json!([["copied", 0], ["plain", 1]]));
    let described = cluster.output("group describe plain");
    assert!(described.contains("1 dead letter waits for a redrive in dlq.all"), "{described}");
    assert!(cluster.output("group list --internal").contains("purlin-redrive-plain "));
    reject_all("copied", &["a/1", "b/1", "c/1"]);
    reject_all("plain", &["b/1", "c/1"]);

    // An interrupted run has left its position, and somebody forges a dead letter.
    cluster.output("group seek purlin-redriving-plain --to -1 --topic dlq.all");
    cluster.create_topic("payments", 1, 1, &[]);
    let forged = ["group=plain", "topic=payments", "partition=0", "offset=0"];
    let input = crate::common::scratch("forged-");
    std::fs::write(input.path().join("line"), "x\n").expect("written");
    let mut produce =
        crate::common::commands::purlin_at(&cluster.bootstrap(), &["produce", "dlq.all"]);
    produce.args(forged.map(|header| format!("--header=__dlq.errors.{header}")));
    produce.stdin(std::fs::File::open(input.path().join("line")).expect("opened"));
    crate::common::commands::well(&mut produce);
    assert_eq!(redrive("plain"), json!([["plain", 1, 1, 0]]));
    assert_eq!(cluster.output("consume plain -e -q"), "b\nc\nb\nc\nc\n");
    assert_eq!(cluster.output("consume payments -e -q"), "");
}

#[test]
#[ignore = "tests/tier long"]
fn a_redrive_into_a_recreated_topic_sends_copies_and_no_other_records() {
    let cluster = Cluster::start(1);
    for (name, copies, partition, rows, records) in [
        ("plain", false, 0, json!([[0, 1]]), "new\n"),
        ("copied", true, 1, json!([[1, 0]]), "new\nold\n"),
    ] {
        cluster.create_topic(name, 2, 1, &[]);
        with_dead_letters(&cluster, name, copies);
        block_on(write_to(&cluster, name, partition, &["old"]));
        reject_one(&cluster, name);
        cluster.output(&format!("topic delete {name}"));
        cluster.create_topic(name, 1, 1, &[]);
        block_on(write(&cluster, name, &["new"]));
        cluster.output(&format!("group seek {name} --to latest --topic {name}"));
        assert_eq!(redriven(&cluster, name), rows);
        assert_eq!(cluster.output(&format!("consume {name} -e -q")), records);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_redrive_stops_at_a_letter_that_it_may_not_or_cannot_send() {
    let acls =
        ["--set=authorizer.class.name=standard", "--set=allow.everyone.if.no.acl.found=true"];
    let cluster = Cluster::start_with(1, &acls);
    cluster.create_topic("jobs", 1, 1, &[]);
    with_dead_letters(&cluster, "jobs", true);
    block_on(write(&cluster, "jobs", &[&"x".repeat(2000)]));
    reject_one(&cluster, "jobs");

    let denial = "--user ANONYMOUS --deny --operation all --topic jobs";
    cluster.output(&format!("acl add {denial}"));
    fails(&cluster, "group redrive jobs", "topic 'jobs': TOPIC_AUTHORIZATION_FAILED");
    cluster.output(&format!("acl remove {denial}"));
    cluster.output("topic alter jobs -c max.message.bytes=1000");
    fails(&cluster, "group redrive jobs", "raise the topic's max.message.bytes");
    cluster.output("topic alter jobs -c max.message.bytes=10000");
    assert_eq!(redriven(&cluster, "jobs"), json!([[1, 0]]));
}

#[test]
#[ignore = "tests/tier long"]
fn a_share_consumer_exits_at_the_end_while_producers_go_on() {
    let cluster = Cluster::start(1);
    cluster.create_topic("jobs", 1, 1, &[]);
    block_on(write(&cluster, "jobs", &["first"]));
    let mut produce =
        crate::common::commands::purlin_at(&cluster.bootstrap(), &["produce", "jobs"]);
    let mut producer = produce.stdin(Stdio::piped()).spawn().expect("started");
    let mut input = producer.stdin.take().expect("a pipe");
    let feeder = std::thread::spawn(move || {
        while input.write_all(b"more\n").is_ok() {
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    cluster.output("consume jobs --from-beginning -n 2");
    let printed =
        cluster.command(&["consume", "jobs", "--share", "jobs", "--from-beginning", "-e"]);
    producer.kill().expect("killed");
    producer.wait().expect("ended");
    feeder.join().expect("no panic");
    assert!(printed.expect("it exits").starts_with("first\nmore\n"));
}
