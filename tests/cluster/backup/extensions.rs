//! Backups with schemas and share groups.

use super::{LIMIT, assert_refused, assert_same_topics, command, produce, report, text};
use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::well_text;
use crate::common::load::native;
use crate::common::scratch;
use purlin_client_core::{ShareConsumer, ShareOptions, ShareRecord};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const REGISTRY: [&str; 2] = ["--schema-registry", "127.0.0.1:0"];

/// Registers a record with these optional fields, and returns its id.
pub(super) fn register(cluster: &Cluster, subject: &str, fields: &[&str]) -> i64 {
    let field = |name| json!({ "name": name, "type": "long", "default": 0 });
    let fields: Vec<Value> = fields.iter().map(field).collect();
    let dir = scratch("backup-schema-");
    let file = dir.path().join("order.avsc");
    let schema = json!({ "type": "record", "name": "Order", "fields": fields });
    std::fs::write(&file, schema.to_string()).expect("written");
    let mut register = command(&cluster.bootstrap(), &format!("schema register -o json {subject}"));
    let outcome: Value = serde_json::from_str(&well_text(register.arg(file))).expect("JSON");
    outcome["id"].as_i64().expect("an id")
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_16_every_id_in_a_restored_record_resolves_to_the_same_schema() {
    let (source, dir) = (Cluster::start_with(1, &REGISTRY), scratch("backup-"));
    source.create_topic("t", 1, 1, &[("confluent.value.schema.validation", "true")]);
    register(&source, "other", &["unrelated"]);
    register(&source, "t-value", &["a"]);
    produce(&source, "t --schema t-value", [r#"{"a":1}"#.to_owned()].into_iter());
    register(&source, "t-value", &["a", "b"]);
    produce(&source, "t --schema t-value", [r#"{"a":2,"b":3}"#.to_owned()].into_iter());
    text(&source, "schema delete t-value --version 1 --yes");
    text(&source, "schema compatibility t-value --set FULL");
    let highest = register(&source, "gone", &["gone"]);
    text(&source, "schema delete gone --yes");
    text(&source, "schema delete gone --permanent --yes");
    assert_eq!(report(&source, "backup", dir.path())["schemas"], 3);

    let target = Cluster::start(1);
    report(&target, "restore", dir.path());
    assert_same_topics(&source, &target);
    let decoded = text(&target, "consume t --from-beginning -e -q --decode");
    assert_eq!(decoded, "{\"a\":1}\n{\"a\":2,\"b\":3}\n");
    assert!(text(&target, "schema compatibility t-value").contains("FULL"));
    assert!(register(&target, "new", &["new"]) > highest);

    let taken = Cluster::start_with(1, &REGISTRY);
    register(&taken, "mine", &["mine"]);
    assert_refused(&taken, "restore", dir.path(), "--without-schemas");
    assert!(super::topics(&taken).is_empty());
    assert_eq!(report(&taken, "restore --without-schemas", dir.path())["schemas"], 0);
}

/// Fetches until the record at `last` has come, accepts those that `is_done` selects, and returns
/// the offsets of all.
pub(super) fn work(cluster: &Cluster, last: i64, is_done: fn(i64) -> bool) -> BTreeSet<i64> {
    block_on(async {
        let connected = native::connect(&cluster.bootstrap(), LIMIT).await;
        let options = ShareOptions::new("workers", vec!["t".to_owned()]);
        let mut consumer = ShareConsumer::join(connected, options).await.expect("joined");
        let (mut records, begun) = (Vec::<ShareRecord>::new(), Instant::now());
        while !records.iter().any(|record| record.offset.0 == last) {
            assert!(begun.elapsed() < LIMIT, "offset {last} never came");
            records.extend(consumer.poll(Duration::from_millis(200)).await.expect("records"));
        }
        for record in records.iter().filter(|record| is_done(record.offset.0)) {
            consumer.accept(record);
        }
        consumer.close().await.into_result().expect("confirmed");
        records.iter().map(|record| record.offset.0).collect()
    })
}

#[test]
#[ignore = "tests/tier long"]
fn a_restored_share_group_gets_exactly_the_records_that_it_had_not_accepted() {
    let (source, target, dir) = (Cluster::start(1), Cluster::start(1), scratch("backup-"));
    source.create_topic("t", 1, 1, &[]);
    text(&source, "group alter workers -c share.auto.offset.reset=earliest");
    produce(&source, "t", (0..20).map(|number| number.to_string()));
    assert_eq!(work(&source, 19, |offset| ![3, 10, 11].contains(&offset)).len(), 20);
    produce(&source, "t", ["20".to_owned()].into_iter());
    assert_eq!(report(&source, "backup", dir.path())["share_groups"], 1);

    target.create_topic("other", 1, 1, &[]);
    text(&target, "group seek workers --topic other --to earliest");
    assert_refused(&target, "restore", dir.path(), "another kind");
    text(&target, "group delete workers");
    report(&target, "restore", dir.path());
    assert_eq!(work(&target, 20, |_| true), BTreeSet::from([3, 10, 11, 20]));
}

#[test]
#[ignore = "tests/tier long"]
fn a_copy_in_the_source_cluster_gets_its_own_subjects_and_changes_no_other() {
    let (source, dir) = (Cluster::start_with(1, &REGISTRY), scratch("backup-"));
    source.create_topic("orders", 1, 1, &[("confluent.value.schema.validation", "true")]);
    for subject in ["orders-value", "orders-eu-value", "users-value"] {
        register(&source, subject, &["a"]);
    }
    report(&source, "backup", dir.path());
    for subject in ["orders-eu-value", "users-value"] {
        text(&source, &format!("schema delete {subject} --yes"));
        text(&source, &format!("schema delete {subject} --permanent --yes"));
    }
    register(&source, "users-value", &["other"]);
    report(&source, "restore --topic orders --as copy", dir.path());
    assert!(!text(&source, "schema list").contains("eu-value"));
    produce(&source, "copy --schema orders-value", [r#"{"a":1}"#.to_owned()].into_iter());
}
