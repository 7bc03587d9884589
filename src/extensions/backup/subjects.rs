//! Chooses the schema registry's entries for a restore of only some topics. An entry is a JSON
//! object from the registry's export, such as a schema or a version of a subject.

use super::format::{Snapshot, Topic};
use purlin_base::ordered::CollectTree as _;
use serde_json::Value;
use std::collections::BTreeSet;

/// The JSON pointers to the subject's name in an entry for a version, a compatibility level and a
/// mode.
const SUBJECT_FIELDS: [&str; 3] = ["/version/subject", "/config/scope", "/mode/scope"];

/// Adjusts the snapshot's schemas for the cluster with the id `target`. A renamed topic gets
/// subjects under its new name. If the target is the cluster that was backed up, entries that the
/// topics do not need are dropped, because a user may have deleted them on purpose since the
/// backup. Any other cluster gets all entries, because a record can name any schema id.
pub(super) fn select(snapshot: &mut Snapshot, rename: Option<&str>, target: &str) {
    let for_topic = |entry: &Value| {
        let (field, subject) = SUBJECT_FIELDS
            .iter()
            .find_map(|field| Some((field, entry.pointer(field)?.as_str()?)))?;
        let suffix = snapshot.topics.iter().find_map(|topic| suffix(topic, subject))?;
        let mut entry = entry.clone();
        if let Some(name) = rename {
            *entry.pointer_mut(field)? = format!("{name}{suffix}").into();
        }
        Some(entry)
    };
    let topic_entries: Vec<Value> = snapshot.schemas.iter().filter_map(for_topic).collect();
    if snapshot.cluster == target {
        snapshot.schemas = needed_by(&topic_entries, &snapshot.schemas);
    } else if rename.is_none() {
        return;
    }
    snapshot.schemas.extend(topic_entries);
}

/// What follows the topic's name in `subject`, such as `-value`. `None` if the subject does not
/// belong to the topic.
fn suffix<'a>(topic: &Topic, subject: &'a str) -> Option<&'a str> {
    let names_records = topic.configs.iter().any(|(key, value)| {
        key.ends_with(".subject.name.strategy")
            && (value == "topic_record" || value.contains("TopicRecord"))
    });
    let rest = subject.strip_prefix(&topic.name)?;
    // The topic-record strategy names subjects `TOPIC-RECORD`. A record type's name has no dash, so
    // a second dash means that the subject belongs to a topic with a longer name.
    let is_own = matches!(rest, "-key" | "-value") || (names_records && rest.rfind('-') == Some(0));
    is_own.then_some(rest)
}

/// The entries that the versions in `topic_entries` need: their schemas, and all that those refer
/// to. Each entry comes after those that it needs.
fn needed_by(topic_entries: &[Value], all: &[Value]) -> Vec<Value> {
    let name = |version: &Value| (version["subject"].to_string(), version["version"].as_i64());
    let mut ids: BTreeSet<_> =
        topic_entries.iter().filter_map(|entry| entry["version"]["id"].as_i64()).collect_tree();
    let mut versions = BTreeSet::new();
    let mut needed = Vec::new();
    for entry in all.iter().rev() {
        let schema = &entry["schema"];
        let version = &entry["version"];
        if schema["id"].as_i64().is_some_and(|id| ids.contains(&id)) {
            versions
                .extend(schema["content"]["references"].as_array().into_iter().flatten().map(name));
        } else if versions.contains(&name(version)) {
            ids.extend(version["id"].as_i64());
        } else {
            continue;
        }
        needed.push(entry.clone());
    }
    needed.reverse();
    needed
}
