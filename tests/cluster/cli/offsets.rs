//! Where reading begins and ends.

use super::{create, fed, finish, purlin, well_text};
use crate::common::broker::Broker;
use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::purlin_at;
use crate::common::load::native;
use crate::common::wait::LIMIT;
use purlin_client_core::{ProducerRecord, TransactionOptions, TransactionalProducer};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

#[test]
fn reading_begins_where_it_is_told() {
    let broker = Broker::start();
    create(&broker, "numbers", 1);
    for (hour, lines) in [(10, "0\n1\n2\n"), (11, "3\n4\n"), (12, "5\n6\n")] {
        let time = format!("2026-11-20T{hour}:00:00Z");
        let words = ["produce", "numbers", "--allow-expired", "--timestamp", &time];
        fed(purlin(&broker, &words), lines.as_bytes());
    }
    let read = |offset: &str| {
        let words = ["consume", "numbers", "-e", "--offset", offset];
        well_text(&mut purlin(&broker, &words)).replace('\n', "")
    };
    assert_eq!(read("earliest"), "0123456");
    assert_eq!(read("latest"), "");
    assert_eq!(read("4"), "456");
    assert_eq!(read("7"), "", "the end itself is in range");
    assert_eq!(read("-2"), "56");
    assert_eq!(read("-100"), "0123456");
    assert_eq!(read("@2026-11-20T10:30:00Z"), "3456");
    assert_eq!(read("@1795172400000"), "3456", "milliseconds are the same point");
    assert_eq!(read("@2036-01-01"), "");
    let words = ["consume", "numbers", "--from-beginning", "-n", "3"];
    assert_eq!(well_text(&mut purlin(&broker, &words)), "0\n1\n2\n");
    assert_eq!(well_text(&mut purlin(&broker, &["consume", "numbers", "-n", "0"])), "");
    for (offset, code) in [("8", 1), ("nowhere", 2), ("@nowhen", 2)] {
        let words = ["consume", "numbers", "-e", "--offset", offset];
        let output = finish(&mut purlin(&broker, &words));
        assert_eq!(output.code, code, "{}", output.all());
        assert!(output.all().contains("earliest") || output.all().contains("point in time"));
    }
}

#[test]
#[ignore = "tests/tier long"]
fn reading_waits_for_what_comes_and_shows_it_at_once() {
    let broker = Broker::start();
    create(&broker, "live", 2);
    fed(purlin(&broker, &["produce", "live", "-p", "0"]), b"before\n");
    let mut command = purlin(&broker, &["consume", "live", "--offset", "-1", "-n", "3"]);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("purlin starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut next = || lines.next().expect("a line").expect("text");
    // The line that is there shows that the reader has found its place.
    assert_eq!(next(), "before");
    fed(purlin(&broker, &["produce", "live", "-p", "1"]), b"now\n");
    assert_eq!(next(), "now");
    fed(purlin(&broker, &["produce", "live", "-p", "0"]), b"last\n");
    assert_eq!(next(), "last");
    assert!(child.wait().expect("it ends").success());
}

/// A node whose topic `t` has the committed records `a` to `e`, with a marker after each, aborted
/// records between and after them, and an open transaction at offset 21.
fn with_transactions() -> Cluster {
    let cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    block_on(async {
        let mut options = TransactionOptions::new("writer");
        options.timeout_ms = 600_000;
        let client = native::connect(&cluster.bootstrap(), LIMIT).await;
        let mut producer = TransactionalProducer::init(client, options).await.expect("initialised");
        for values in ["a", "b", "xxx", "c", "d", "e", "xxxxxx", "open"] {
            producer.begin().await.expect("begun");
            for value in values.chars() {
                let record = ProducerRecord::new("t".into(), value.to_string());
                producer.send(record).await.expect("sent").wait().await.expect("stored");
            }
            match values {
                "open" => {}
                _ if values.starts_with('x') => producer.abort().await.expect("aborted"),
                _ => producer.commit().await.expect("committed"),
            }
        }
    });
    cluster
}

#[test]
#[ignore = "tests/tier long"]
fn the_last_n_are_records_and_not_markers_or_aborted_ones() {
    let cluster = with_transactions();
    let read = |flags: &str| cluster.output(&format!("consume t -q {flags}")).replace('\n', "");
    assert_eq!(read("-e --offset -1"), "e");
    assert_eq!(read("--offset -1 -n 1"), "e");
    assert_eq!(read("-e --offset -4"), "bcde");
    assert_eq!(read("-e --offset -9"), "abcde");
    assert_eq!(read("-e --offset -5 --read-uncommitted"), "xopen");
    cluster.output("group seek readers -t t --to -2");
    assert_eq!(read("-e --group readers"), "de");
    cluster.output("topic delete-records t --before -3");
    assert_eq!(read("-e"), "cde");
}

#[test]
#[ignore = "tests/tier long"]
fn reading_until_a_place_behind_an_open_transaction_says_so() {
    let cluster = with_transactions();
    let warns = |until| {
        let words = ["consume", "t", "--offset", "earliest", "--until", until];
        let output = finish(&mut purlin_at(&cluster.bootstrap(), &words));
        assert_eq!(output.code, 0, "{}", output.all());
        output.all().contains("an open transaction hides the later records of t-0 at offset 21")
    };
    assert!(warns("23") && warns("@2099-01-01"));
    assert!(!warns("21") && !warns("3"));
}
