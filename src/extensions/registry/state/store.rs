//! The registry's entries, with indexes for every query.
//!
//! Invariant: [`Store::set`] gives the same state for any order of keys, because a load of the
//! compacted log sees only each key's last record, so that a version may come before the schema
//! that it names. Each call costs a few map operations, so loading n records takes O(n log n).
//!
//! An entry is a schema, a version, or the config or mode of a *scope*: a subject, a context or the
//! whole registry. An entry's *serial* is its position in the order of creation.
//!
//! A *context* is a namespace of subjects and schema ids, as in Confluent's registry.

use super::record::{Config, Content, Entry, Key, Mode, SchemaEntry, StoredEntry, VersionEntry};
use super::subject::{self, Name, context_of, qualify};
use super::{Error, code};
use purlin_schema::limits::REFERENCES_MAX;
use purlin_schema::{Guid, Reference};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

/// The most bytes of the schemas that one schema refers to, directly or not.
const REFERENCED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A version, as a request names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    Latest,
    Number(i32),
}

/// The schemas that another one refers to, directly or not, by subject and version.
pub type ReferencedSchemas = BTreeMap<(Name, i32), Arc<Content>>;

/// The registry's state.
#[derive(Debug, Default)]
pub struct Store {
    /// The schemas with their serials, by context and id.
    schemas: BTreeMap<(Name, i32), (u64, SchemaEntry)>,
    /// The subjects that have a version, by name.
    subjects: BTreeMap<Name, Subject>,
    /// The configs with their serials, by scope.
    configs: BTreeMap<Name, (u64, Config)>,
    /// The modes with their serials, by scope.
    modes: BTreeMap<Name, (u64, Mode)>,
    /// The GUID, context and id of each schema that is not hard-deleted. A *GUID* is a hash that
    /// identifies a schema's content in any context.
    guids: BTreeSet<(Guid, Name, i32)>,
    /// The id, subject and number of each version. The subject implies the id's context.
    uses: BTreeSet<(i32, Name, i32)>,
    /// One row for each reference. It has the target's subject and version, and then the referring
    /// schema's context and id.
    referrers: BTreeSet<(Name, i32, Name, i32)>,
    /// Every entry, by serial.
    keys_by_serial: BTreeMap<u64, Key>,
    /// The highest serial that an entry has had.
    pub(super) last_serial: u64,
    /// Counts calls of [`Self::set`].
    change_count: u64,
    /// The total size of all entries.
    bytes: usize,
}

#[derive(Debug, Default)]
struct Subject {
    /// The versions with their serials, by version number.
    versions: BTreeMap<i32, (u64, VersionEntry)>,
    /// How many of the versions are not soft-deleted.
    undeleted_count: usize,
    /// The value of `Store::change_count` when one of the versions last changed.
    revision: u64,
}

impl Store {
    /// Replaces or deletes an entry.
    pub(super) fn set(&mut self, key: &Key, value: Option<StoredEntry>) {
        self.change_count += 1;
        if let Some(old) = self.get(key) {
            self.keys_by_serial.remove(&old.serial);
            self.bytes -= old.entry.bytes();
            self.remove(old.entry);
        }
        if let Some(StoredEntry { serial, entry }) = value {
            self.keys_by_serial.insert(serial, entry.key());
            self.last_serial = self.last_serial.max(serial);
            self.bytes += entry.bytes();
            self.insert(serial, entry);
        }
    }

    fn insert(&mut self, serial: u64, entry: Entry) {
        match entry {
            Entry::Schema(schema) => {
                if schema.content.is_some() {
                    self.guids.insert((schema.guid, Arc::clone(&schema.context), schema.id));
                }
                self.referrers.extend(links(&schema));
                self.schemas.insert((Arc::clone(&schema.context), schema.id), (serial, schema));
            }
            Entry::Version(version) => {
                self.uses.insert((version.id, Arc::clone(&version.subject), version.version));
                let subject = self.subjects.entry(Arc::clone(&version.subject)).or_default();
                subject.undeleted_count += usize::from(!version.deleted);
                subject.revision = self.change_count;
                subject.versions.insert(version.version, (serial, version));
            }
            Entry::Config { scope, config } => _ = self.configs.insert(scope, (serial, config)),
            Entry::Mode { scope, mode } => _ = self.modes.insert(scope, (serial, mode)),
        }
    }

    fn remove(&mut self, entry: Entry) {
        match entry {
            Entry::Schema(schema) => {
                links(&schema).for_each(|link| _ = self.referrers.remove(&link));
                self.guids.remove(&(schema.guid, Arc::clone(&schema.context), schema.id));
                self.schemas.remove(&(schema.context, schema.id));
            }
            Entry::Version(VersionEntry { subject: name, version, id, deleted }) => {
                self.uses.remove(&(id, Arc::clone(&name), version));
                let Some(subject) = self.subjects.get_mut(&name) else { return };
                subject.undeleted_count -= usize::from(!deleted);
                subject.revision = self.change_count;
                subject.versions.remove(&version);
                if subject.versions.is_empty() {
                    self.subjects.remove(&name);
                }
            }
            Entry::Config { scope, .. } => _ = self.configs.remove(&scope),
            Entry::Mode { scope, .. } => _ = self.modes.remove(&scope),
        }
    }

    pub(super) fn get(&self, key: &Key) -> Option<StoredEntry> {
        let (serial, entry) = match key {
            Key::Schema(context, id) => {
                let (serial, schema) = self.schemas.get(&(Arc::clone(context), *id))?;
                (*serial, Entry::Schema(schema.clone()))
            }
            Key::Version(subject, version) => {
                let (serial, version) = self.subjects.get(subject)?.versions.get(version)?;
                (*serial, Entry::Version(version.clone()))
            }
            Key::Config(scope) => {
                let (serial, config) = *self.configs.get(scope)?;
                (serial, Entry::Config { scope: Arc::clone(scope), config })
            }
            Key::Mode(scope) => {
                let (serial, mode) = *self.modes.get(scope)?;
                (serial, Entry::Mode { scope: Arc::clone(scope), mode })
            }
        };
        Some(StoredEntry { serial, entry })
    }

    /// The entries that were created after `serial`, each with its serial.
    pub fn entries_after(&self, serial: u64) -> impl Iterator<Item = (u64, Entry)> {
        let keys = self.keys_by_serial.range((Excluded(serial), Unbounded));
        keys.filter_map(|(serial, key)| Some((*serial, self.get(key)?.entry)))
    }

    /// The total size of all entries, which `STORE_BYTES_MAX` limits.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The numbers of subjects and versions, soft-deleted ones included.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.subjects.len(), self.uses.len())
    }

    /// An id's entry, also if it is hard-deleted.
    pub fn schema(&self, context: &str, id: i32) -> Option<&SchemaEntry> {
        self.schemas.get(&(context.into(), id)).map(|(_, schema)| schema)
    }

    /// A version's schema.
    pub fn schema_of(&self, version: &VersionEntry) -> Option<&SchemaEntry> {
        self.schema(context_of(&version.subject), version.id)
    }

    /// The schemas with this GUID, in all contexts.
    pub fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &SchemaEntry> {
        let same = self.guids.range((guid, Name::from(""), i32::MIN)..);
        let same = same.take_while(move |(other, ..)| *other == guid);
        same.filter_map(|(_, context, id)| self.schema(context, *id))
    }

    /// The ids of exactly this content. Only an import makes more than one.
    pub fn ids_of(&self, context: &str, guid: Guid, content: &Content) -> Vec<i32> {
        let same = self.with_guid(guid).filter(|schema| &*schema.context == context);
        same.filter(|schema| schema.content.as_deref() == Some(content))
            .map(|schema| schema.id)
            .collect()
    }

    /// The highest id that a context ever had; 0 if none.
    pub fn highest_id(&self, context: &str) -> i32 {
        let last = self.schemas.range(..=(Name::from(context), i32::MAX)).next_back();
        last.filter(|((other, _), _)| &**other == context).map_or(0, |((_, id), _)| *id)
    }

    /// Returns an id that the context never had. This is normally the highest id plus one. If an
    /// import took the highest possible id, it is the first id of the widest unused range.
    pub(super) fn free_id(&self, context: &str) -> Option<i32> {
        self.highest_id(context).checked_add(1).or_else(|| {
            let all =
                self.schemas.range((Name::from(context), 1)..=(Name::from(context), i32::MAX));
            let ids = all.map(|((_, id), _)| *id);
            let gaps = [0].into_iter().chain(ids.clone()).zip(ids);
            let (below, above) = gaps.max_by_key(|(below, above)| above - below)?;
            Some(below + 1).filter(|id| *id < above)
        })
    }

    /// The contexts that have at least one schema id.
    pub fn contexts(&self) -> impl Iterator<Item = &Name> {
        let first = self.schemas.keys().next().map(|(context, _)| context);
        std::iter::successors(first, |context| {
            let after = (Excluded((Arc::clone(*context), i32::MAX)), Unbounded);
            self.schemas.range(after).next().map(|((context, _), _)| context)
        })
    }

    /// The subjects that begin with `prefix`, each with whether it has an undeleted version.
    pub fn subjects(&self, prefix: &str) -> impl Iterator<Item = (&Name, bool)> {
        let from = self.subjects.range::<str, _>((Included(prefix), Unbounded));
        let within = from.take_while(move |(name, _)| name.starts_with(prefix));
        within.map(|(name, subject)| (name, subject.undeleted_count > 0))
    }

    /// Whether the subject has a version, counting soft-deleted ones only if `deleted`.
    pub(crate) fn has_subject(&self, subject: &str, deleted: bool) -> bool {
        self.subjects.get(subject).is_some_and(|subject| deleted || subject.undeleted_count > 0)
    }

    /// A number that changes whenever one of the subject's versions does. It is kept only in
    /// memory.
    pub(crate) fn revision(&self, subject: &str) -> u64 {
        self.subjects.get(subject).map_or(0, |subject| subject.revision)
    }

    /// A subject's versions, ascending; soft-deleted ones only if `deleted`.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        deleted: bool,
    ) -> impl DoubleEndedIterator<Item = &'a VersionEntry> + use<'a> {
        let all =
            self.subjects.get(subject).into_iter().flat_map(|subject| subject.versions.values());
        all.map(|(_, version)| version).filter(move |version| deleted || !version.deleted)
    }

    /// One version, also if it is soft-deleted.
    pub(crate) fn version(&self, subject: &str, version: i32) -> Option<&VersionEntry> {
        self.subjects.get(subject)?.versions.get(&version).map(|(_, version)| version)
    }

    /// The version that a request names. Soft-deleted versions count only if `deleted`.
    pub fn select(
        &self,
        subject: &str,
        selector: Selector,
        deleted: bool,
    ) -> Result<&VersionEntry, Error> {
        if !self.has_subject(subject, deleted) {
            return Err(Error::no_subject(subject));
        }
        match selector {
            Selector::Latest => self
                .versions(subject, deleted)
                .next_back()
                .ok_or_else(|| Error::no_subject(subject)),
            Selector::Number(number) => {
                let entry =
                    self.version(subject, number).filter(|version| deleted || !version.deleted);
                let missing = || format!("Version {number} not found.");
                entry.ok_or_else(|| Error::new(code::NO_VERSION, missing()))
            }
        }
    }

    /// The versions whose schema has this id, soft-deleted ones included, ordered by subject.
    pub fn uses(&self, context: &str, id: i32) -> impl Iterator<Item = &VersionEntry> {
        let same = self.uses.range((id, qualify(context, ""), i32::MIN)..);
        let same = same.take_while(move |(other, ..)| *other == id);
        let same = same.filter(move |(_, subject, _)| context_of(subject) == context);
        same.filter_map(|(_, subject, version)| self.version(subject, *version))
    }

    /// The versions of one subject whose schema has this id, in ascending order.
    pub fn uses_in_subject(
        &self,
        subject: &Name,
        id: i32,
    ) -> impl DoubleEndedIterator<Item = &VersionEntry> {
        let bound = |version| (id, Arc::clone(subject), version);
        let same = self.uses.range(bound(i32::MIN)..=bound(i32::MAX));
        same.filter_map(|(_, subject, version)| self.version(subject, *version))
    }

    /// The versions whose schemas refer to `version` of a subject, or to any of them.
    pub fn referrers(
        &self,
        subject: &Name,
        version: Option<i32>,
    ) -> impl Iterator<Item = &VersionEntry> {
        let start = (Arc::clone(subject), version.unwrap_or(i32::MIN), Name::from(""), i32::MIN);
        let links = self.referrers.range(start..).take_while(move |(name, number, ..)| {
            name == subject && version.is_none_or(|version| version == *number)
        });
        links.flat_map(|(_, _, context, id)| self.uses(context, *id))
    }

    /// Resolves `references` transitively. A missing one is left out, for the parser to report.
    pub fn referenced(
        &self,
        context: &str,
        references: &[Reference],
    ) -> Result<ReferencedSchemas, Error> {
        let target = |context: &str, reference: &Reference| {
            (qualify(context, &reference.subject), reference.version)
        };
        let mut pending: Vec<_> =
            references.iter().map(|reference| target(context, reference)).collect();
        let mut resolved = ReferencedSchemas::new();
        let mut bytes = 0;
        while let Some(key) = pending.pop() {
            let version = self.version(&key.0, key.1).filter(|_| !resolved.contains_key(&key));
            let Some(content) =
                version.and_then(|version| self.schema_of(version)?.content.as_ref())
            else {
                continue;
            };
            bytes += content.bytes();
            if resolved.len() == REFERENCES_MAX || bytes > REFERENCED_BYTES_MAX {
                let message = format!(
                    "A schema may refer to {REFERENCES_MAX} others, of {REFERENCED_BYTES_MAX} bytes."
                );
                return Err(Error::new(code::TOO_LARGE, message));
            }
            pending.extend(
                content.references.iter().map(|reference| target(context_of(&key.0), reference)),
            );
            resolved.insert(key, Arc::clone(content));
        }
        Ok(resolved)
    }

    /// What is set on exactly this scope.
    pub fn own_config(&self, scope: &str) -> Option<Config> {
        self.configs.get(scope).map(|(_, config)| *config)
    }

    /// The settings in force. The compatibility level is always present.
    pub fn config(&self, scope: &str) -> Config {
        let layers = subject::scopes(scope).into_iter().filter_map(|scope| self.own_config(&scope));
        let config = layers.fold(Config::default(), Config::or);
        Config { level: Some(config.level.unwrap_or_default()), ..config }
    }

    /// The mode that is set on exactly this scope.
    pub fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).map(|(_, mode)| *mode)
    }

    /// The mode in force.
    pub fn mode(&self, scope: &str) -> Mode {
        let layers = subject::scopes(scope).map(|scope| self.own_mode(&scope));
        if layers.contains(&Some(Mode::ReadOnlyOverride)) {
            return Mode::ReadOnlyOverride;
        }
        layers.into_iter().flatten().next().unwrap_or_default()
    }
}

/// The elements that a schema adds to the `referrers` index, one for each of its references.
fn links(schema: &SchemaEntry) -> impl Iterator<Item = (Name, i32, Name, i32)> {
    let references = schema.content.iter().flat_map(|content| &content.references);
    references.map(|reference| {
        (
            qualify(&schema.context, &reference.subject),
            reference.version,
            Arc::clone(&schema.context),
            schema.id,
        )
    })
}
