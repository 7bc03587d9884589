//! Checks what the members depend on, directly or through each other.

use crate::root;
use crate::scan::GROUPS;
use std::collections::BTreeSet;

/// The libraries for object stores and schemas, which only extensions may use.
const OF_EXTENSIONS: &[&str] = &["object_store", "jsonschema", "prost-reflect", "protox"];

fn manifest(folder: &str) -> toml::Table {
    let path = root().join(folder).join("Cargo.toml");
    std::fs::read_to_string(path).expect("a manifest").parse().expect("TOML")
}

fn names(table: &toml::Value) -> BTreeSet<String> {
    table.as_table().expect("a table").keys().cloned().collect()
}

fn folder_of(member: &str) -> String {
    let grouped = GROUPS.iter().map(|group| format!("src/{group}/{member}"));
    let mut folders = grouped.chain([format!("src/{member}")]);
    folders.find(|folder| root().join(folder).join("Cargo.toml").exists()).expect(member)
}

fn dependencies(member: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    let mut unread = vec![member.to_owned()];
    while let Some(next) = unread.pop() {
        for name in names(&manifest(&folder_of(&next))["dependencies"]) {
            if all.insert(name.clone()) {
                unread.extend(name.strip_prefix("purlin-").map(str::to_owned));
            }
        }
    }
    all
}

fn assert_independent(member: &str, others: &[&str]) {
    let all = dependencies(member);
    assert!(all.contains("tokio"), "the dependencies of {member} were not found");
    for other in others {
        assert!(!all.contains(*other), "purlin-{member} must not depend on {other}");
    }
}

/// Checks that the members in `src/GROUP` depend only on members of `allowed`, and on none of `libraries`.
fn assert_group_depends_only_on(group: &str, allowed: &[&str], libraries: &[&str]) {
    let is_allowed = |member: &str| {
        let folder = folder_of(member);
        allowed.iter().any(|other| folder.starts_with(&format!("src/{other}/")))
    };
    for entry in std::fs::read_dir(root().join("src").join(group)).expect(group) {
        let entry = entry.expect("an entry");
        if !entry.path().is_dir() {
            continue;
        }
        let member = entry.file_name().to_string_lossy().into_owned();
        let mut forbidden = dependencies(&member);
        forbidden.retain(|name| match name.strip_prefix("purlin-") {
            Some(other) => !is_allowed(other),
            None => libraries.contains(&name.as_str()),
        });
        assert!(forbidden.is_empty(), "purlin-{member} must not depend on {forbidden:?}");
    }
}

#[test]
fn core_depends_only_on_core() {
    assert_group_depends_only_on("core", &["core"], OF_EXTENSIONS);
}

#[test]
fn kafka_depends_on_no_extension() {
    assert_group_depends_only_on("kafka", &["core", "kafka"], OF_EXTENSIONS);
}

#[test]
fn extensions_depend_on_neither_the_node_nor_a_tool() {
    assert_group_depends_only_on("extensions", &["core", "kafka", "extensions"], &[]);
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
        assert!(
            level.is_none_or(|level| level.as_integer() == Some(3)),
            "profile.dist lacks {name}"
        );
    }
}
