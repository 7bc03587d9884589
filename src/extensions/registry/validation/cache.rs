//! What validation asks the leader about an id, and the answers that a node keeps.

use crate::leader::Bundle;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree};
use purlin_coordinator::schemas::subject::Name;
use purlin_coordinator::schemas::{Error, SchemaEntry, Store, code};
use purlin_schema::{Guid, Schema, SchemaId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A known id is checked again after this long, which is how hard deletions reach the nodes.
const REVALIDATE_MS: u64 = 2_000;
/// Known ids on one node. The cache is emptied when it is full.
const KNOWN_IDS_MAX: usize = 20_000;
/// The texts behind their parsed schemas.
const KNOWN_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Subjects of one id that the record name strategies consider.
const SUBJECTS_PER_ID_MAX: usize = 1_000;

/// Asks under which subjects an id of the default context is registered.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Lookup {
    pub(super) id: Id,
    pub(super) subjects: Subjects,
    pub(super) wants_schema: bool,
}

/// [`SchemaId`], as it travels between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Id {
    Number(i32),
    Guid([u8; 16]),
}

impl From<SchemaId> for Id {
    fn from(id: SchemaId) -> Self {
        match id {
            SchemaId::Id(number) => Self::Number(number),
            SchemaId::Guid(guid) => Self::Guid(guid.0),
        }
    }
}

/// The subjects that a topic's strategy can lead to.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Subjects {
    Exactly(Name),
    /// This prefix, then the name of a record.
    Prefixed(Name),
}

/// The leader's answer for an id that exists. Soft-deleted versions count.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Found {
    pub(super) subjects: BTreeSet<Name>,
    pub(super) bundle: Option<Bundle>,
}

impl Lookup {
    /// Whether no later registration could turn a rejection by this answer into an acceptance.
    pub(crate) fn is_settled_by(&self, found: &Found) -> bool {
        matches!(self.subjects, Subjects::Exactly(_)) && !found.subjects.is_empty()
    }
}

/// Answers a lookup, on the leader.
pub(crate) fn find(store: &Store, lookup: &Lookup) -> Result<Found, Error> {
    let schemas: Vec<&SchemaEntry> = match lookup.id {
        Id::Number(id) => store.schema("", id).into_iter().collect(),
        Id::Guid(guid) => {
            store.with_guid(Guid(guid)).filter(|schema| schema.context.is_empty()).collect()
        }
    };
    let content = schemas.iter().find_map(|schema| schema.content.clone());
    let content = content.ok_or_else(|| Error::new(code::NO_SCHEMA, "it is not registered"))?;
    let subjects: BTreeSet<Name> = match &lookup.subjects {
        Subjects::Exactly(name) => {
            if !schemas.iter().any(|schema| store.uses_under(name, schema.id).next().is_some()) {
                let message = format!("it is not registered under subject '{name}'");
                return Err(Error::new(code::NO_SCHEMA, message));
            }
            Tree::of([Arc::clone(name)])
        }
        Subjects::Prefixed(prefix) => {
            let names = schemas
                .iter()
                .flat_map(|schema| store.uses("", schema.id))
                .map(|version| &version.subject);
            let mut names: Vec<&Name> = names.filter(|name| name.starts_with(&**prefix)).collect();
            // A popular schema has a subject for each topic, and those rarely name a record.
            names.sort_dyn_by_key(|name| name.ends_with("-key") || name.ends_with("-value"));
            names.into_iter().take(SUBJECTS_PER_ID_MAX).cloned().collect_tree()
        }
    };
    let bundle = lookup.wants_schema.then(|| Bundle::new(store, "", content)).transpose()?;
    Ok(Found { subjects, bundle })
}

/// An id that is registered.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) subjects: BTreeSet<Name>,
    pub(super) schema: Option<Schema>,
    pub(super) text_bytes: usize,
}

impl Known {
    fn bytes(&self) -> usize {
        self.text_bytes + self.subjects.iter().map(|name| name.len()).sum::<usize>()
    }
}

#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<Entries>);

#[derive(Debug, Default)]
struct Entries {
    /// With the time of the last check.
    known: HashMap<Lookup, (Arc<Known>, Instant)>,
    bytes: usize,
}

impl Cache {
    /// An entry, and whether the caller must check it again. Only one caller at a time has to.
    pub(super) fn get(&self, lookup: &Lookup) -> Option<(Arc<Known>, bool)> {
        let mut entries = self.0.lock();
        let (known, checked) = entries.known.get_mut(lookup)?;
        let is_due = checked.elapsed() >= Duration::from_millis(REVALIDATE_MS);
        if is_due {
            *checked = Instant::now();
        }
        Some((Arc::clone(known), is_due))
    }

    pub(super) fn insert(&self, lookup: Lookup, known: Arc<Known>) {
        let mut entries = self.0.lock();
        entries.remove(&lookup);
        if entries.known.len() >= KNOWN_IDS_MAX || entries.bytes + known.bytes() > KNOWN_BYTES_MAX {
            *entries = Entries::default();
        }
        entries.bytes += known.bytes();
        entries.known.insert(lookup, (known, Instant::now()));
    }

    pub(super) fn forget(&self, lookup: &Lookup) {
        self.0.lock().remove(lookup);
    }
}

impl Entries {
    fn remove(&mut self, lookup: &Lookup) {
        self.bytes -= self.known.remove(lookup).map_or(0, |(known, _)| known.bytes());
    }
}
