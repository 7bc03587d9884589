//! Checks what the members depend on, directly or through each other.

use crate::root;
use std::collections::BTreeSet;

fn manifest(folder: &str) -> toml::Table {
    let path = root().join(folder).join("Cargo.toml");
    std::fs::read_to_string(path).expect("a manifest").parse().expect("TOML")
}

fn names(table: &toml::Value) -> BTreeSet<String> {
    table.as_table().expect("a table").keys().cloned().collect()
}

fn folder_of(member: &str) -> String {
    let groups = ["", "core/", "kafka/", "extensions/", "tools/"];
    let mut folders = groups.iter().map(|group| format!("src/{group}{member}"));
    folders.find(|folder| root().join(folder).join("Cargo.toml").exists()).expect(member)
}

fn dependencies(member: &str) -> BTreeSet<String> {
    let direct = names(&manifest(&folder_of(member))["dependencies"]);
    let members = direct.iter().filter_map(|name| name.strip_prefix("purlin-"));
    members.flat_map(dependencies).chain(direct.iter().cloned()).collect()
}

fn assert_independent(member: &str, others: &[&str]) {
    let all = dependencies(member);
    assert!(all.contains("tokio"), "the dependencies of {member} were not found");
    for other in others {
        assert!(!all.contains(*other), "purlin-{member} must not depend on {other}");
    }
}

#[test]
fn partition_and_metadata_never_meet_below_node() {
    assert_independent("replication", &["purlin-metadata"]);
    assert_independent("metadata", &["purlin-replication"]);
}

#[test]
fn the_client_compiles_no_broker() {
    assert_independent("client", &["openraft", "sled", "tarpc", "object_store", "purlin-schema"]);
}

#[test]
fn tools_and_torture_see_a_broker_from_outside() {
    for tool in ["backup", "bench", "pipelines", "records"] {
        assert_independent(tool, &["purlin-replication", "purlin-metadata"]);
    }
    assert_independent("console", &["purlin-replication"]);
    assert_independent("torture", &["purlin-storage"]);
}

#[test]
fn the_tests_of_one_member_get_the_features_of_all() {
    let mut all = dependencies("cli");
    all.retain(|name| !name.starts_with("purlin") && name != "rdkafka");
    let named = names(&manifest("tests/support/features")["dependencies"]);
    assert!(all.is_subset(&named), "tests/support/features lacks {:?}", &all - &named);
}

#[test]
fn packaged_builds_optimise_every_crate_fully() {
    let profiles = &manifest(".")["profile"];
    for name in names(&profiles["release"]["package"]) {
        let level = |profile: &str| profiles[profile]["package"].get(&name)?.get("opt-level");
        let level = level("dist").or_else(|| level("release"));
        assert!(level.is_none_or(|it| it.as_integer() == Some(3)), "profile.dist lacks {name}");
    }
}
