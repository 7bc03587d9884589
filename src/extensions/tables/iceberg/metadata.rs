//! An Iceberg table's metadata, and the updates that Purlin makes to it. This module does no I/O.
//!
//! The top-level members of the JSON object, and the snapshots, are kept as the JSON text that was
//! read. So unknown fields survive, and a commit copies the earlier snapshots without serializing
//! them again.

use super::cursor::Cursor;
use purlin_base::ordered::CollectTree as _;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of the table's main branch.
pub(super) const MAIN: &str = "main";

/// The key in a snapshot's summary that holds the time on the writer's clock. Timestamps in a
/// table's history must not go back. So after a commit by a writer whose clock was ahead, the next
/// snapshots get timestamps that are much later than their real time. Only such snapshots have this
/// key.
pub(super) const CLOCK_KEY: &str = "purlin.clock-ms";

/// The end of an error message, before which the caller puts the table's name.
const CORRUPT_SUFFIX: &str = "has corrupt metadata";

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Snapshot {
    #[serde(rename = "snapshot-id")]
    pub(super) id: i64,
    #[serde(rename = "parent-snapshot-id")]
    pub(super) parent: Option<i64>,
    #[serde(rename = "sequence-number", default)]
    pub(super) sequence: i64,
    pub(super) timestamp_ms: i64,
    pub(super) manifest_list: String,
    /// The snapshot's whole JSON object, as it was read.
    #[serde(skip)]
    text: String,
}

impl Snapshot {
    pub(super) fn parse(text: &str) -> Option<Arc<Self>> {
        Self::read(&mut Cursor::new(text))
    }

    /// The writer's own time, if the summary has it under [`CLOCK_KEY`].
    pub(super) fn clock_ms(&self) -> Option<i64> {
        parse_or_null(&self.text)["summary"][CLOCK_KEY].as_str()?.parse().ok()
    }

    fn read(cursor: &mut Cursor<'_>) -> Option<Arc<Self>> {
        let (snapshot, text) = cursor.parse::<Self>()?;
        Some(Arc::new(Self { text: text.to_owned(), ..snapshot }))
    }
}

/// A part of a commit.
#[cfg_attr(test, derive(Clone))]
pub(super) enum Update {
    /// Adds a schema, and makes it the current one.
    Schema {
        schema: Value,
        last_column_id: i64,
    },
    /// Returns to a schema that the table has.
    CurrentSchema(i32),
    /// Adds a snapshot, and moves `main` to it.
    Snapshot(Arc<Snapshot>),
    /// Sets a table property, given as its key and its value.
    Property(String, String),
    RemoveProperty(&'static str),
    /// Removes the branch or tag with this name.
    RemoveRef(String),
    RemoveSnapshots(BTreeSet<i64>),
}

#[derive(Clone)]
pub(super) struct Metadata {
    /// The top-level JSON members as text, except for those in the fields below.
    members: BTreeMap<String, Arc<str>>,
    properties: Value,
    /// The branches and tags. They include `main` if there is a current snapshot.
    refs: Value,
    snapshots: Vec<Arc<Snapshot>>,
}

/// Parses JSON text. Returns null if the text is invalid.
fn parse_or_null(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

/// The items of a JSON array, or none.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The members of a JSON object, unparsed.
pub(super) fn raw_members(text: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(text).ok()
}

fn raw_items(text: &str) -> Option<Vec<&str>> {
    let items: Option<Vec<&RawValue>> = serde_json::from_str(text).ok()?;
    Some(items.unwrap_or_default().into_iter().map(RawValue::get).collect())
}

/// A JSON object that may be a table's metadata.
pub(super) struct UncheckedMetadata<'a> {
    members: BTreeMap<String, &'a str>,
    /// `None` stands for a snapshot that lacks a required field.
    snapshots: Vec<Option<Arc<Snapshot>>>,
}

impl<'a> UncheckedMetadata<'a> {
    /// Reads the object. Snapshots that have the same text and order as in `known` are not parsed
    /// again.
    pub(super) fn read(cursor: &mut Cursor<'a>, known: Option<&Metadata>) -> Option<Self> {
        let mut expected = known.map_or(&[][..], Metadata::snapshots).iter().peekable();
        let mut members = BTreeMap::new();
        let mut snapshots = Vec::new();
        cursor.object(&mut |key, cursor| {
            if key != "snapshots" {
                members.insert(key, cursor.text()?);
                return Some(());
            }
            cursor.array(&mut |cursor| {
                if let Some(same) = expected.next_if(|snapshot| cursor.skip(&snapshot.text)) {
                    snapshots.push(Some(Arc::clone(same)));
                } else if let Some(snapshot) = Snapshot::read(cursor) {
                    // Passes over the known snapshots that have expired.
                    expected.find(|known| known.id == snapshot.id);
                    snapshots.push(Some(snapshot));
                } else {
                    cursor.text()?;
                    snapshots.push(None);
                }
                Some(())
            })
        })?;
        Some(Self { members, snapshots })
    }
}

impl Metadata {
    /// Reads and checks a whole file.
    pub(super) fn parse(text: &str, known: Option<&Self>) -> Result<Self, String> {
        let mut cursor = Cursor::new(text);
        Self::check(
            UncheckedMetadata::read(&mut cursor, known)
                .filter(|_| cursor.is_at_end())
                .ok_or(CORRUPT_SUFFIX)?,
        )
    }

    /// Validates the metadata. An error is a phrase such as "has corrupt metadata", before which
    /// the caller puts the table's name.
    pub(super) fn check(
        UncheckedMetadata { mut members, snapshots }: UncheckedMetadata<'_>,
    ) -> Result<Self, String> {
        let version = members.get("format-version").and_then(|text| parse_or_null(text).as_u64());
        if let Some(version) = Some(version.ok_or(CORRUPT_SUFFIX)?).filter(|version| *version != 2)
        {
            return Err(format!(
                "has format version {version}, but Purlin writes only version 2; use a table of that version"
            ));
        }
        let mut take = |key| members.remove(key).unwrap_or("null");
        let properties = parse_or_null(take("properties"));
        let refs = parse_or_null(take("refs"));
        let snapshots = snapshots.into_iter().collect::<Option<_>>().ok_or(CORRUPT_SUFFIX)?;
        let object = |value: Value| match value {
            Value::Null => Ok(json!({})),
            Value::Object(_) => Ok(value),
            _ => Err(CORRUPT_SUFFIX),
        };
        let members = members.into_iter().map(|(key, value)| (key, value.into())).collect_tree();
        let mut metadata =
            Self { members, properties: object(properties)?, refs: object(refs)?, snapshots };
        let current = metadata.get("current-snapshot-id").as_i64().filter(|id| *id != -1);
        if let (Some(id), Value::Null) = (current, &metadata.refs[MAIN]) {
            metadata.refs[MAIN] = metadata.main_ref_at(id);
        }
        // If the current snapshot were missing, the table would look empty, and a commit would drop
        // its files.
        let is_complete = (metadata.refs[MAIN].is_null() || metadata.current().is_some())
            && ["table-uuid", "location"].iter().all(|key| metadata.get(key).is_string());
        if is_complete { Ok(metadata) } else { Err(CORRUPT_SUFFIX.to_owned()) }
    }

    /// Returns a top-level member of the metadata, or null if it is absent.
    pub(super) fn get(&self, key: &str) -> Value {
        self.members.get(key).map_or(Value::Null, |text| parse_or_null(text))
    }

    /// Returns a top-level member as an integer, or 0 if it is absent or has another type.
    pub(super) fn number(&self, key: &str) -> i64 {
        self.get(key).as_i64().unwrap_or(0)
    }

    /// Returns a top-level member as a string, which is empty if it is absent or has another type.
    pub(super) fn string(&self, key: &str) -> String {
        self.get(key).as_str().unwrap_or_default().to_owned()
    }

    pub(super) fn property(&self, key: &str) -> Option<&str> {
        self.properties[key].as_str()
    }

    pub(super) fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.properties.as_object().into_iter().flatten();
        all.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
    }

    /// Reads a boolean property. As in Iceberg for Java, any value but `true` means false.
    pub(super) fn flag(&self, key: &str) -> Option<bool> {
        self.property(key).map(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Branches and tags, by name.
    pub(super) fn refs(&self) -> impl Iterator<Item = (&String, &Value)> {
        self.refs.as_object().into_iter().flatten()
    }

    pub(super) fn snapshots(&self) -> &[Arc<Snapshot>] {
        &self.snapshots
    }

    pub(super) fn snapshot(&self, id: i64) -> Option<&Snapshot> {
        self.snapshots.iter().rfind(|snapshot| snapshot.id == id).map(|snapshot| &**snapshot)
    }

    /// The snapshot that the branch `main` points at.
    pub(super) fn current(&self) -> Option<&Snapshot> {
        self.snapshot(self.refs[MAIN]["snapshot-id"].as_i64()?)
    }

    /// Whether `main` is known to have been moved to a history without the snapshot `id`.
    pub(super) fn is_rolled_back(&self, id: i64) -> bool {
        let Some(queried) = self.snapshot(id) else { return false };
        let ancestors =
            std::iter::successors(self.current(), |snapshot| self.snapshot(snapshot.parent?));
        let fork = ancestors
            .take(self.snapshots.len())
            .find(|snapshot| snapshot.sequence <= queried.sequence || snapshot.parent.is_none());
        fork.map_or(self.current().is_none(), |fork| fork.id != id)
    }

    /// Searches the top-level array named `list` for the object whose field `key` equals `id`.
    /// Returns null if there is none.
    pub(super) fn find(&self, list: &str, key: &str, id: i64) -> Value {
        self.list(list)
            .into_iter()
            .rev()
            .map(parse_or_null)
            .find(|item| item[key] == id)
            .unwrap_or_default()
    }

    /// The items of the top-level array named `key`, unparsed.
    pub(super) fn list(&self, key: &str) -> Vec<&str> {
        self.members.get(key).and_then(|text| raw_items(text)).unwrap_or_default()
    }

    fn set(&mut self, key: &str, json: &dyn ToString) {
        self.members.insert(key.to_owned(), json.to_string().into());
    }

    /// Appends `item` to the top-level array named `key`, without parsing the array.
    fn push_to_array(&mut self, key: &str, item: &Value) {
        let open = self
            .members
            .get(key)
            .and_then(|text| text.strip_suffix(']'))
            .map_or("[", str::trim_end);
        let list = format!("{open}{}{item}]", if open == "[" { "" } else { "," });
        self.set(key, &list);
    }

    /// Returns the JSON of the branch `main`, pointing at snapshot `id`, with its retention
    /// settings kept.
    fn main_ref_at(&self, id: i64) -> Value {
        let mut main = self.refs[MAIN].clone();
        (main["type"], main["snapshot-id"]) = ("branch".into(), id.into());
        main
    }

    /// The timestamp for the next commit. It is never before the last update, because readers
    /// refuse a history whose times go back. It is after the current snapshot's, so that a query as
    /// of a time can tell the two apart.
    pub(super) fn next_time_ms(&self, now_ms: i64) -> i64 {
        let last_ms = self.current().map_or(0, |snapshot| snapshot.timestamp_ms.saturating_add(1));
        now_ms.max(last_ms).max(self.updated_ms())
    }

    /// The time of the last update, or of the last entry in `metadata-log` if that is later.
    /// pyiceberg sets `last-updated-ms` by its own clock, even if the log is ahead of that.
    fn updated_ms(&self) -> i64 {
        let logged = self
            .list("metadata-log")
            .pop()
            .and_then(|entry| parse_or_null(entry)["timestamp-ms"].as_i64());
        self.number("last-updated-ms").max(logged.unwrap_or(0))
    }

    /// Adds `url`, the file that holds this metadata, to `metadata-log`, which keeps `count`
    /// entries.
    pub(super) fn add_to_metadata_log(&mut self, url: &str, count: usize) {
        self.push_to_array(
            "metadata-log",
            &json!({ "timestamp-ms": self.updated_ms(), "metadata-file": url }),
        );
        let log = self.list("metadata-log");
        let log = format!("[{}]", log[log.len().saturating_sub(count)..].join(","));
        self.set("metadata-log", &log);
    }

    /// Applies `updates` to this metadata, as a catalog would.
    pub(super) fn apply(&mut self, updates: &[Update], now_ms: i64) {
        let mut time_ms = self.next_time_ms(now_ms);
        for update in updates {
            match update {
                Update::Schema { schema, last_column_id } => {
                    self.push_to_array("schemas", schema);
                    self.set("current-schema-id", &schema["schema-id"]);
                    self.set("last-column-id", last_column_id);
                }
                Update::CurrentSchema(id) => self.set("current-schema-id", id),
                Update::Snapshot(snapshot) => {
                    time_ms = snapshot.timestamp_ms;
                    self.snapshots.push(Arc::clone(snapshot));
                    self.refs[MAIN] = self.main_ref_at(snapshot.id);
                    self.set("current-snapshot-id", &snapshot.id);
                    self.set("last-sequence-number", &snapshot.sequence);
                    self.push_to_array(
                        "snapshot-log",
                        &json!({ "timestamp-ms": time_ms, "snapshot-id": snapshot.id }),
                    );
                }
                Update::Property(key, value) => self.properties[key] = value.as_str().into(),
                Update::RemoveProperty(key) => {
                    drop(self.properties.as_object_mut().map(|all| all.remove(*key)))
                }
                Update::RemoveRef(name) => {
                    drop(self.refs.as_object_mut().map(|refs| refs.remove(name)))
                }
                Update::RemoveSnapshots(ids) => self.remove_snapshots(ids),
            }
        }
        self.set("last-updated-ms", &time_ms);
    }

    fn remove_snapshots(&mut self, ids: &BTreeSet<i64>) {
        let is_removed = |item: &&str| {
            parse_or_null(item)["snapshot-id"].as_i64().is_some_and(|id| ids.contains(&id))
        };
        self.snapshots.retain(|snapshot| !ids.contains(&snapshot.id));
        // The log is dropped up to the last removed snapshot, because a gap in it would make time
        // travel return a snapshot that was not current then.
        let log = self.list("snapshot-log");
        let log = format!(
            "[{}]",
            log[log.iter().rposition(is_removed).map_or(0, |at| at + 1)..].join(",")
        );
        self.set("snapshot-log", &log);
        for key in ["statistics", "partition-statistics"] {
            let mut files = self.list(key);
            if files.iter().any(is_removed) {
                files.retain(|file| !is_removed(file));
                let files = format!("[{}]", files.join(","));
                self.set(key, &files);
            }
        }
    }

    pub(super) fn to_text(&self) -> String {
        let mut text = format!(r#"{{"properties":{},"refs":{}"#, self.properties, self.refs);
        for (key, value) in &self.members {
            text.extend([",", &Value::from(key.as_str()).to_string(), ":", value]);
        }
        text.push_str(r#","snapshots":["#);
        text.reserve(
            self.snapshots.iter().map(|snapshot| snapshot.text.len() + 1).sum::<usize>() + 2,
        );
        let mut separator = "";
        for snapshot in &self.snapshots {
            text.push_str(separator);
            text.push_str(&snapshot.text);
            separator = ",";
        }
        text + "]}"
    }

    /// The body of the request that commits `updates` to a REST catalog, on top of this metadata.
    pub(super) fn commit_request(&self, updates: &[Update]) -> Value {
        let assert_ref = |name: &str| json!({ "type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": self.refs[name]["snapshot-id"] });
        let mut requirements = vec![
            json!({ "type": "assert-table-uuid", "uuid": self.get("table-uuid") }),
            json!({ "type": "assert-current-schema-id", "current-schema-id": self.number("current-schema-id") }),
            json!({ "type": "assert-last-assigned-field-id", "last-assigned-field-id": self.number("last-column-id") }),
        ];
        // A planted bug is a deliberate one, which only unit tests can enable.
        if !crate::commit::Bug::NoAssertionOfMain.is_planted() {
            requirements.push(assert_ref(MAIN));
        }
        let mut actions = Vec::new();
        for update in updates {
            match update {
                Update::Schema { schema, last_column_id } => actions.extend([
                    json!({ "action": "add-schema", "schema": schema, "last-column-id": last_column_id }),
                    json!({ "action": "set-current-schema", "schema-id": -1 }),
                ]),
                Update::CurrentSchema(id) => actions.push(json!({ "action": "set-current-schema", "schema-id": id })),
                Update::Snapshot(snapshot) => {
                    let mut main = self.main_ref_at(snapshot.id);
                    (main["action"], main["ref-name"]) = ("set-snapshot-ref".into(), MAIN.into());
                    actions.extend([json!({ "action": "add-snapshot", "snapshot": parse_or_null(&snapshot.text) }), main]);
                }
                Update::Property(key, value) => actions.push(json!({ "action": "set-properties", "updates": { key: value } })),
                Update::RemoveProperty(key) => actions.push(json!({ "action": "remove-properties", "removals": [key] })),
                Update::RemoveRef(name) => actions.push(json!({ "action": "remove-snapshot-ref", "ref-name": name })),
                Update::RemoveSnapshots(ids) => {
                    // The other tags and branches must be unchanged, because another writer could
                    // have moved one to a snapshot that is being removed.
                    requirements.extend(self.refs().filter(|(name, _)| *name != MAIN).map(|(name, _)| assert_ref(name)));
                    // Older catalogs take only one snapshot per action.
                    actions.extend(ids.iter().map(|id| json!({ "action": "remove-snapshots", "snapshot-ids": [id] })));
                }
            }
        }
        json!({ "requirements": requirements, "updates": actions })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A line of ten snapshots, one per millisecond, with these members.
    pub(in crate::iceberg) fn history(members: &str) -> Metadata {
        let text = format!(r#"{{"format-version":2,"table-uuid":"u","location":"/t",{members}}}"#);
        let mut metadata = Metadata::parse(&text, None).expect("valid");
        for id in 1..=10 {
            let snapshot = json!({
                "snapshot-id": id, "parent-snapshot-id": id - 1, "sequence-number": id,
                "timestamp-ms": id, "manifest-list": "list", "novel": true,
            });
            metadata.apply(
                &[Update::Snapshot(Snapshot::parse(&snapshot.to_string()).expect("valid"))],
                0,
            );
        }
        metadata
    }

    #[test]
    fn unknown_fields_stay_and_logs_follow_the_snapshots() {
        let mut metadata = history(
            r#""novel":[1.10],"snapshot-log":[ ],"statistics":[{"snapshot-id":8},{"snapshot-id":1}]"#,
        );
        metadata.apply(&[Update::RemoveSnapshots([8].into())], 0);
        let text = Metadata::parse(&metadata.to_text(), None).expect("valid").to_text();
        assert!(text.contains(r#""novel":[1.10]"#) && text.matches(r#""novel":true"#).count() == 9);
        assert_eq!(metadata.list("snapshot-log").len(), 2);
        assert_eq!(metadata.get("statistics"), json!([{ "snapshot-id": 1 }]));
        for (old, new) in [
            (r#"version":2"#, r#"version":3"#),
            (r#"version":2"#, r#"version":1"#),
            (r#""snapshots""#, r#""lost""#),
        ] {
            assert!(Metadata::parse(&text.replace(old, new), None).is_err(), "{new}");
        }
    }

    #[test]
    fn known_snapshots_are_not_parsed_again() {
        let known = history(r#""refs":null"#);
        let mut next = known.clone();
        next.apply(&[Update::RemoveSnapshots([2, 3].into())], 0);
        let text = next.to_text().replace(r#""sequence-number":7"#, r#""sequence-number":70"#);
        let read = Metadata::parse(&text, Some(&known)).expect("valid");
        assert_eq!(read.to_text(), text);
        let is_new = |snapshot: &&Arc<Snapshot>| {
            !known.snapshots.iter().any(|old| Arc::ptr_eq(snapshot, old))
        };
        let new: Vec<i64> =
            read.snapshots.iter().filter(is_new).map(|snapshot| snapshot.id).collect();
        assert_eq!(new, [4, 7]);
    }

    #[test]
    fn any_layout_is_read_but_only_valid_json() {
        let known = history(r#""é\"":"]}""#);
        let text = known.to_text();
        let read = |text: &str| Metadata::parse(text, Some(&known));
        let mut json = parse_or_null(&text);
        json["snapshots"].as_array_mut().expect("a list").reverse();
        for layout in [json.to_string(), format!(" {json:#}\n")] {
            assert_eq!(parse_or_null(&read(&layout).expect("valid").to_text()), json);
        }
        for (at, letter) in text.char_indices() {
            let cut = [&text[..at], &text[at + letter.len_utf8()..]].concat();
            assert!(read(&cut).is_err() || parse_or_null(&cut).is_object(), "{cut}");
        }
        for (old, new) in [("}]}", "},]}"), ("}]}", "}]}}"), ("manifest-list", "lost")] {
            assert!(read(&text.replacen(old, new, 1)).is_err(), "{new}");
        }
    }

    #[test]
    fn damaged_metadata_reads_as_with_serde_json_whatever_is_known() {
        let known = history(r#""refs":null"#);
        let mut accepted = 0;
        for bytes in crate::rows::tests::mutations(&known.to_text()).take(500) {
            // The cursor takes a form feed for white space.
            let text = String::from_utf8_lossy(&bytes).replace('\x0c', " ");
            let [read, fresh] = [Some(&known), None]
                .map(|known| Metadata::parse(&text, known).map(|metadata| metadata.to_text()));
            assert_eq!(read, fresh, "{text}");
            let Ok(read) = read else { continue };
            assert!(raw_members(&text).is_some(), "{text}");
            if let Ok(json) = serde_json::from_str::<Value>(&text) {
                assert_eq!(
                    items(&parse_or_null(&read)["snapshots"]),
                    items(&json["snapshots"]),
                    "{text}"
                );
                accepted += 1;
            }
        }
        assert!(accepted > 0);
    }

    #[test]
    fn a_rollback_differs_from_an_expiry() {
        let mut metadata = history(r#""refs":null"#);
        metadata.apply(&[Update::RemoveSnapshots([5].into())], 0);
        metadata.refs[MAIN] = metadata.main_ref_at(8);
        assert_eq!(
            [4, 5, 7, 8, 9].map(|id| metadata.is_rolled_back(id)),
            [false, false, false, false, true]
        );
    }
}
