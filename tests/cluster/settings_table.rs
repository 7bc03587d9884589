//! What the table of settings promises, for each of its rows.

use crate::audit::{create, expiry, leader, record, send};
use crate::common::cluster::Cluster;
use crate::common::{now_ms, scratch};
use purlin_base::protocol::records::{BatchHeader, TimestampKind};
use purlin_settings::{ChangeOutcome, SafeValueRule, Setting, UpdateMode, Visibility};
use serde_json::Value;
use std::collections::BTreeMap;

/// A value that is safer than the default wherever one is.
fn unusual(setting: &Setting) -> Option<&'static str> {
    Some(match setting.safer? {
        SafeValueRule::Largest { .. } => "2000000000",
        SafeValueRule::Shared => "compact",
        SafeValueRule::Majority { tie } => tie,
    })
}

/// `KEY=VALUE` for each setting that decides what is deleted.
fn deleting() -> Vec<String> {
    let all = purlin_settings::BROKER.iter();
    all.filter_map(|it| Some(format!("{}={}", it.name(), unusual(it)?))).collect()
}

fn configs(cluster: &Cluster, topic: &str) -> BTreeMap<String, Value> {
    let found = cluster.output(&format!("topic describe {topic} --all -o jsonl"));
    let found: Value = serde_json::from_str(&found).expect("JSON");
    let rows = found["configs"].as_array().expect("configs").iter();
    rows.map(|row| (row["key"].as_str().unwrap().to_owned(), row["value"].clone())).collect()
}

#[test]
#[ignore = "tests/tier long"]
fn a_restore_keeps_each_default_that_protects_records() {
    let flags: Vec<String> = deleting().iter().map(|it| format!("--set={it}")).collect();
    let source = Cluster::start_with(1, &Vec::from_iter(flags.iter().map(String::as_str)));
    source.create_topic("t", 1, 1, &[]);
    // Its own maximum is below the node's minimum.
    source.output("topic create short -c max.compaction.lag.ms=3600000");
    send(&source, "t", record(now_ms(), "key", Some("value")).build(), None);
    let (target, dir) = (Cluster::start(1), scratch("settings-"));
    source.output(&format!("cluster backup {}", dir.path().display()));
    target.output(&format!("cluster restore {}", dir.path().display()));
    let restored = configs(&target, "t");
    for default in purlin_settings::BROKER.iter().filter(|it| it.safer.is_some()) {
        if let Some(config) = default.topic_config().filter(|it| !it.is_local) {
            assert_eq!(restored[config.name()].as_str(), unusual(default), "{}", config.name());
        }
    }
    let times = |cluster: &Cluster| cluster.output("consume t -e -f %T");
    assert_eq!(times(&target), times(&source));
}

// CI has this in `a_node_that_lacks_any_deleting_setting_applies_the_same_value` and
// `a_restore_keeps_each_default_that_protects_records`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_node_that_lacks_the_others_settings_applies_the_same_configs() {
    let (given, dir) = (deleting(), scratch("settings-"));
    let given = Vec::from_iter(given.iter().map(String::as_str));
    let mut cluster = expiry::start(dir.path(), &[&given, &given, &[]], None);
    create(&mut cluster, "t", &[3], "");
    cluster.expect_finding(3, "defaults_differ", true);
    let health = cluster.output("cluster health -o json");
    assert!(health.contains("log.cleaner.delete.retention.ms"), "{health}");
    send(&cluster, "t", record(1, "key", Some("old")).build(), None);
    let stored = leader(&cluster, "t").fetch("t", 0).records.expect("a batch");
    let header = BatchHeader::parse(&stored).expect("a header");
    assert_eq!(header.timestamp_kind(), TimestampKind::LogAppendTime);
}

#[test]
fn every_topic_config_for_users_is_described_and_can_be_unset() {
    let cluster = Cluster::start(1);
    cluster.create_topic("t", 1, 1, &[]);
    let of_users = purlin_settings::TOPIC.iter().filter(|it| it.listed != Visibility::Internal);
    let names = Vec::from_iter(of_users.map(Setting::name));
    assert_eq!(Vec::from_iter(configs(&cluster, "t").keys()), names);
    cluster.output(&format!("topic alter t -d {}", names.join(" -d ")));
}

#[test]
#[ignore = "tests/tier long"]
fn every_broker_setting_is_stored_or_refused_with_advice_as_its_verdict_says() {
    let cluster = Cluster::start(1);
    let set = |name: &str, value: &str, scope: &[&str]| {
        let pair = format!("{name}={value}");
        cluster.command(&[&["cluster", "config", "set", &pair, "--dry-run"], scope].concat())
    };
    for (name, instead) in purlin_settings::ABSENT {
        let refusal = set(name, "1", &["--node", "1"]).expect_err(name);
        assert!(refusal.contains(instead), "{refusal}");
    }
    for row in purlin_settings::BROKER.iter().filter(|row| row.listed == Visibility::Always) {
        let Some(value) = row.default.filter(|value| !value.is_empty()) else {
            continue;
        };
        let is_own = row.dynamic == UpdateMode::PerBroker;
        let outcome = set(row.name(), value, if is_own { &["--node", "1"] } else { &[] });
        match (row.change_outcome(), outcome) {
            (ChangeOutcome::Refused(instead), Err(refusal)) if refusal.contains(instead) => {}
            (ChangeOutcome::Works | ChangeOutcome::Ignored, Ok(_)) => {}
            other => panic!("{}: {other:?}", row.name()),
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_cordoned_node_gets_no_new_replica_until_the_advice_is_followed() {
    let cluster = Cluster::start(2);
    cluster.output("cluster config set cordoned.log.dirs=* --node 2");
    cluster.create_topic("t", 4, 1, &[]);
    assert!(cluster.view().expect("a response").values().all(|one| one.replicas == [1]));
    // An internal topic must not wait for the cordoned node.
    cluster.output("consume t --group g -e -q");
    let cure = "cluster config unset cordoned.log.dirs --node 2";
    for line in ["topic create wide -r 2", "partition reassign t:0 --to 2", "topic alter t -r 2"] {
        let refusal = cluster.command(&Vec::from_iter(line.split(' '))).expect_err(line);
        assert!(refusal.contains(cure), "{refusal}");
    }
    cluster.wait_for_code("node_cordoned");
    cluster.output(cure);
    cluster.output("topic create wide -r 2");
}
