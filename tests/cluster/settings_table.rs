//! What the table of settings promises, for each of its rows.

use crate::audit::{create, expiry, leader, record, send};
use crate::common::cluster::Cluster;
use crate::common::{now_ms, scratch};
use purlin::protocol::records::{BatchHeader, TimestampKind};
use purlin_net::settings::{self, Listed, Safer, Setting};
use serde_json::Value;
use std::collections::BTreeMap;

/// A value that is safer than the default wherever one is.
fn unusual(setting: &Setting) -> Option<&'static str> {
    Some(match setting.safer? {
        Safer::Largest { .. } => "2000000000",
        Safer::Shared => "compact",
        Safer::Majority { tie } => tie,
    })
}

/// `KEY=VALUE` for each setting that decides what is deleted.
fn deleting() -> Vec<String> {
    let all = settings::BROKER.iter();
    all.filter_map(|it| Some(format!("{}={}", it.name(), unusual(it)?))).collect()
}

fn configs(cluster: &Cluster, topic: &str) -> BTreeMap<String, Value> {
    let found = cluster.output(&format!("topic describe {topic} --all -o jsonl"));
    let found: Value = serde_json::from_str(&found).expect("JSON");
    let rows = found["configs"].as_array().expect("configs").iter();
    rows.map(|row| (row["key"].as_str().unwrap().to_owned(), row["value"].clone())).collect()
}

#[test]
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
    for default in settings::BROKER.iter().filter(|it| it.safer.is_some()) {
        if let Some(config) = default.topic_config().filter(|it| !it.is_local) {
            assert_eq!(restored[config.name()].as_str(), unusual(default), "{}", config.name());
        }
    }
    let times = |cluster: &Cluster| cluster.output("consume t -e -f %T");
    assert_eq!(times(&target), times(&source));
}

#[test]
fn a_node_that_lacks_the_others_settings_applies_the_same_configs() {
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
    let of_users = settings::TOPIC.iter().filter(|it| it.listed != Listed::Internal);
    let names = Vec::from_iter(of_users.map(Setting::name));
    assert_eq!(Vec::from_iter(configs(&cluster, "t").keys()), names);
    cluster.output(&format!("topic alter t -d {}", names.join(" -d ")));
}
