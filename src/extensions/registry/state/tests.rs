//! The state machine with its log, through deletion, compaction and export.

use super::machine::SchemaShard;
use super::*;
use proptest::prelude::*;
use purlin_coordinator::machine::{EncodedRecord, Entry as LogEntry, Machine as _};
use purlin_schema::{Format, Level, Reference};
use std::collections::BTreeMap;

/// A shard and its log.
#[derive(Default)]
struct Logged {
    shard: SchemaShard,
    log: Vec<EncodedRecord>,
}

fn content(text: &str, references: Vec<Reference>) -> Arc<Content> {
    let schema_type = Format::Avro;
    let schema = text.into();
    Arc::new(Content { schema_type, schema, references, metadata: None, rule_set: None })
}

impl Logged {
    fn change(&mut self, change: Change) -> Result<Outcome, u32> {
        let (outcome, records) = self.shard.change(change).map_err(|error| error.code)?;
        self.log.extend(records);
        Ok(outcome)
    }

    fn registration(&self, subject: &str, content: Arc<Content>) -> Change {
        let checked_state = CheckedState::new(&self.shard.store, subject, Vec::new());
        let subject = subject.into();
        let guid = content.guid();
        let registration =
            Registration { subject, content, guid, id: None, version: None, checked_state };
        Change::Register(Box::new(registration))
    }

    fn register(&mut self, subject: &str, text: &str) -> i32 {
        match self.change(self.registration(subject, content(text, Vec::new()))) {
            Ok(Outcome::Registered(version)) => version.id,
            other => panic!("{other:?}"),
        }
    }

    fn delete(&mut self, subject: &str, permanent: bool) -> Result<Outcome, u32> {
        self.change(Change::DeleteSubject { subject: subject.into(), permanent })
    }

    /// Compacts the first `count` records, tombstones included, and loads the log again.
    fn reload(&mut self, count: usize) {
        let rest = self.log.split_off(count.min(self.log.len()));
        let last: BTreeMap<_, _> =
            self.log.iter().enumerate().map(|(at, record)| (record.key.clone(), at)).collect();
        let old = std::mem::take(&mut self.log).into_iter().enumerate();
        let kept = old.filter(|(at, record)| last[&record.key] == *at && record.value.is_some());
        self.log = kept.map(|(_, record)| record).chain(rest).collect();
        self.shard = SchemaShard::default();
        for EncodedRecord { key, value } in self.log.clone() {
            self.shard.replay(LogEntry::Record { transaction: None, key, value }).unwrap();
        }
    }

    fn entries(&self) -> Vec<Entry> {
        self.shard.store.entries_after(0).map(|(_, entry)| entry).collect()
    }
}

#[test]
fn a_registration_on_an_outdated_basis_writes_nothing() {
    let mut logged = Logged::default();
    let late = logged.registration("s", content("b", Vec::new()));
    logged.register("s", "a");
    let records = logged.log.len();
    assert_eq!(logged.change(late), Ok(Outcome::Outdated));
    assert_eq!(logged.log.len(), records);
}

#[test]
fn a_soft_deleted_referrer_blocks_only_the_hard_deletion() {
    let mut logged = Logged::default();
    logged.register("base", "a");
    let reference = Reference { name: "A".into(), subject: "base".into(), version: 1 };
    logged.change(logged.registration("user", content("b", vec![reference]))).unwrap();
    assert_eq!(logged.delete("base", false), Err(code::REFERENCED));
    logged.delete("user", false).unwrap();
    logged.delete("base", false).unwrap();
    assert_eq!(logged.delete("base", true), Err(code::REFERENCED));
    logged.delete("user", true).unwrap();
    logged.delete("base", true).unwrap();
}

#[test]
fn a_large_subject_is_deleted_in_steps() {
    let mut logged = Logged::default();
    (0..1_001).for_each(|number| _ = logged.register("s", &number.to_string()));
    assert!(matches!(logged.delete("s", false), Ok(Outcome::Deleted { has_more: true, .. })));
    let last = Outcome::Deleted { versions: vec![1_001], has_more: false };
    assert_eq!(logged.delete("s", false), Ok(last));
}

#[test]
fn unknown_records_are_skipped_and_malformed_ones_fail() {
    let replay = |key: &'static str, value: &'static str| {
        let key = key.into();
        let value = Some(value.into());
        SchemaShard::default().replay(LogEntry::Record { transaction: None, key, value })
    };
    let mode = r#"{"serial":1,"entry":{"mode":{"scope":"s","mode":"IMPORT"}}}"#;
    assert!(replay("mode:s", mode).is_ok());
    assert!(replay("association:s", "?").is_ok());
    for (key, value) in [("mode:t", mode), ("mode:s", "{"), ("schema:x:", mode), ("mode", mode)] {
        assert!(replay(key, value).is_err(), "{key} {value}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn ids_keep_their_meaning_through_deletion_compaction_and_export(
        steps in prop::collection::vec((0..8u8, 0..4usize, 0..40usize), 1..80),
    ) {
        let mut logged = Logged::default();
        let mut meanings = BTreeMap::new();
        for (kind, subject, number) in steps {
            let subject = ["a", "b", ":.c:a", "d/e"][subject];
            let version = Selector::Number(i32::try_from(number % 3).unwrap() + 1);
            match kind {
                0..=2 => {
                    let text = (number % 6).to_string();
                    let id = (subject::context_of(subject), logged.register(subject, &text));
                    prop_assert_eq!(meanings.entry(id).or_insert(text.clone()).as_str(), text.as_str());
                }
                3 => _ = logged.delete(subject, number % 2 == 0),
                4 | 5 => {
                    let subject = subject.into();
let permanent = kind == 5;
                    _ = logged.change(Change::DeleteVersion { subject, version, permanent });
                }
                6 => {
                    let config = Some(Config { level: Some(Level::Full), ..Config::default() });
                    logged.change(Change::Config { scope: subject.into(), config }).unwrap();
                }
                _ => {
                    let before = (logged.entries(), logged.shard.store.bytes());
                    logged.reload(number);
                    prop_assert_eq!((logged.entries(), logged.shard.store.bytes()), before);
                }
            }
        }
        let mut copy = Logged::default();
        for entry in logged.entries() {
            prop_assert_eq!(entry.check(), Ok(()));
            copy.change(Change::Import(vec![entry])).unwrap();
        }
        prop_assert_eq!(copy.entries(), logged.entries());
        prop_assert_eq!(copy.register("new", "new"), logged.register("new", "new"));
    }

    #[test]
    fn any_record_is_applied_or_rejected(key in "(schema|version|mode|x)?:?.{0,8}", value in ".{0,40}") {
        let entry = LogEntry::Record { transaction: None, key: key.into(), value: Some(value.into()) };
        let mut shard = SchemaShard::default();
        if shard.replay(entry).is_err() {
            prop_assert_eq!(shard.store.bytes(), 0);
        }
    }
}
