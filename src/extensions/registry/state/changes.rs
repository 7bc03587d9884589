//! Checks each write to the schema registry against the current state, and plans the entries to
//! store. Nothing here parses a schema.
//!
//! A *scope* is what a config or a mode applies to: a subject, a context or the whole registry.

use super::record::{Config, Content, Entry, Key, Mode, SchemaEntry, VersionEntry};
use super::store::{Selector, Store};
use super::subject::{Name, context_of, is_within};
use super::{Error, code};
use crate::state::limits::{ENTRIES_PER_STEP_MAX, STORE_BYTES_MAX};
use purlin_base::ordered::CollectTree as _;
use purlin_schema::Guid;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A request to write.
#[derive(Debug)]
pub enum Change {
    Register(Box<Registration>),
    DeleteVersion {
        subject: Name,
        version: Selector,
        permanent: bool,
    },
    /// Deletes a bounded number of versions, oldest first.
    DeleteSubject {
        subject: Name,
        permanent: bool,
    },
    /// Merges the settings into those of the scope. `None` deletes the scope's settings.
    Config {
        scope: Name,
        config: Option<Config>,
    },
    /// Sets the scope's mode, or deletes it if `mode` is `None`. `force` allows `IMPORT` mode in a
    /// scope that has live versions.
    Mode {
        scope: Name,
        mode: Option<Mode>,
        force: bool,
    },
    /// Adds entries from an export of a registry. They have passed [`Entry::check`].
    Import(Vec<Entry>),
}

/// A schema to register. It was parsed and checked for compatibility without the lock on the
/// registry's state.
#[derive(Debug)]
pub struct Registration {
    pub subject: Name,
    pub content: Arc<Content>,
    /// The schema's identifier across registries, as opposed to its numeric `id`.
    pub guid: Guid,
    /// The id that the client asks for. Only `IMPORT` mode accepts one.
    pub id: Option<i32>,
    /// The version number that the client asks for. `None` takes the next one.
    pub version: Option<i32>,
    pub checked_state: CheckedState,
}

/// The state that a registration's checks saw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedState {
    /// A counter that changes whenever one of the subject's versions does.
    revision: u64,
    pub config: Config,
    pub(crate) mode: Mode,
    /// The versions that the schema refers to.
    references: Vec<VersionEntry>,
}

impl CheckedState {
    pub fn new(store: &Store, subject: &str, references: Vec<VersionEntry>) -> Self {
        let config = store.config(subject);
        let mode = store.mode(subject);
        Self { revision: store.revision(subject), config, mode, references }
    }

    fn is_current(&self, store: &Store, subject: &str) -> bool {
        let current = self
            .references
            .iter()
            .filter_map(|reference| store.version(&reference.subject, reference.version));
        *self == Self::new(store, subject, current.cloned().collect())
    }
}

/// The result of a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    #[default]
    Done,
    Registered(VersionEntry),
    /// The state that the registration's checks saw has changed, so they must run again.
    Outdated,
    /// These versions were deleted. `has_more` says that the subject has further versions, which
    /// need another `DeleteSubject`.
    Deleted {
        versions: Vec<i32>,
        has_more: bool,
    },
    /// The number of entries that an import added.
    Imported(usize),
}

/// What a change writes. A later write of a key replaces an earlier one.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) writes: Vec<(Key, Option<Entry>)>,
    pub(super) outcome: Outcome,
}

impl Plan {
    fn of(outcome: Outcome) -> Self {
        Self { writes: Vec::new(), outcome }
    }

    fn put(&mut self, entry: Entry) {
        self.writes.push((entry.key(), Some(entry)));
    }
}

fn not_permitted<T>(message: String) -> Result<T, Error> {
    Err(Error::new(code::NOT_PERMITTED, message))
}

/// Names a scope for an error message. The empty scope is the whole registry.
fn describe_scope(scope: &str) -> String {
    if scope.is_empty() { "The registry".to_owned() } else { format!("Subject '{scope}'") }
}

fn check_writable(mode: Mode, scope: &str) -> Result<(), Error> {
    if matches!(mode, Mode::ReadOnly | Mode::ReadOnlyOverride) {
        return not_permitted(format!("{} is in read-only mode.", describe_scope(scope)));
    }
    Ok(())
}

/// Fails unless the mode accepts a new version, with or without a given id.
pub fn check_mode(mode: Mode, subject: &str, has_id: bool) -> Result<(), Error> {
    check_writable(mode, subject)?;
    match (mode == Mode::Import, has_id) {
        (true, false) => not_permitted(format!(
            "Subject '{subject}' is in IMPORT mode; give an id, or set the mode to READWRITE. A mirror keeps IMPORT until its cut-over."
        )),
        (false, true) => not_permitted(format!(
            "Subject '{subject}' is not in IMPORT mode; leave the id out, or set that mode."
        )),
        _ => Ok(()),
    }
}

/// Checks a change against `store`, and returns what it writes. Nothing is stored yet.
pub(super) fn decide(store: &Store, change: Change) -> Result<Plan, Error> {
    let is_deletion = matches!(change, Change::DeleteVersion { .. } | Change::DeleteSubject { .. });
    let plan = match change {
        Change::Register(registration) => register(store, *registration)?,
        Change::DeleteVersion { subject, version, permanent } => {
            delete_version(store, &subject, version, permanent)?
        }
        Change::DeleteSubject { subject, permanent } => delete_subject(store, &subject, permanent)?,
        Change::Config { scope, config } => set_config(store, scope, config)?,
        Change::Mode { scope, mode, force } => set_mode(store, scope, mode, force)?,
        Change::Import(entries) => import(store, entries, false)?,
    };
    // Only new keys count against the size limit, because a full registry must still accept
    // deletions, and the change of mode that allows them.
    let new = plan.writes.iter().filter(|(key, _)| !is_deletion && store.get(key).is_none());
    let added: usize = new.filter_map(|(_, entry)| entry.as_ref()).map(Entry::bytes).sum();
    if added > 0 && store.bytes() + added > STORE_BYTES_MAX {
        let message = format!(
            "The registry is full at {STORE_BYTES_MAX} bytes; hard-delete unused versions."
        );
        return Err(Error::new(code::TOO_LARGE, message));
    }
    Ok(plan)
}

fn register(store: &Store, registration: Registration) -> Result<Plan, Error> {
    let Registration { subject, content, guid, id, version, checked_state } = registration;
    if !checked_state.is_current(store, &subject) {
        return Ok(Plan::of(Outcome::Outdated));
    }
    check_mode(checked_state.mode, &subject, id.is_some())?;
    let context = context_of(&subject);
    let exhausted = |what| Error::new(code::NOT_PERMITTED, format!("No higher {what} is left."));
    let id = match id.or_else(|| store.ids_of(context, guid, &content).first().copied()) {
        Some(id) => id,
        None => store.free_id(context).ok_or_else(|| exhausted("id"))?,
    };
    let highest = store.versions(&subject, true).next_back().map_or(0, |entry| entry.version);
    let next = highest.checked_add(1);
    if version.is_some() && version != next && checked_state.mode != Mode::Import {
        let message = format!("The version must be one more than the previous one, {highest}.");
        return Err(Error::new(code::INVALID_SCHEMA, message));
    }
    let version = version.or(next).ok_or_else(|| exhausted("version"))?;
    let schema = SchemaEntry { context: context.into(), id, guid, content: Some(content) };
    let version = VersionEntry { subject: Arc::clone(&subject), version, id, deleted: false };
    check_version_keeps_id(store.version(&subject, version.version), &version)?;
    let mut plan = Plan::of(Outcome::Registered(version.clone()));
    if check_schema_needs_storing(store.schema(context, id), &schema)? {
        plan.put(Entry::Schema(schema));
    }
    plan.put(Entry::Version(version));
    Ok(plan)
}

/// Whether `new` must be stored. Fails if its id means, or meant, another schema.
fn check_schema_needs_storing(
    existing: Option<&SchemaEntry>,
    new: &SchemaEntry,
) -> Result<bool, Error> {
    let Some(existing) = existing else { return Ok(true) };
    match (&existing.content, &new.content) {
        (Some(old), Some(content)) if old == content => Ok(false),
        (None, Some(_)) if existing.guid == new.guid => Ok(true),
        (_, None) if existing.guid == new.guid => Ok(false),
        (old, _) => not_permitted(format!(
            "Id {}{} {} another schema in this registry, and an id is never reused.",
            new.id,
            if new.context.is_empty() { String::new() } else { format!(" of {}", new.context) },
            if old.is_some() { "belongs to" } else { "once belonged to" },
        )),
    }
}

/// Fails if the version exists already with another schema id.
fn check_version_keeps_id(
    existing: Option<&VersionEntry>,
    new: &VersionEntry,
) -> Result<(), Error> {
    match existing.filter(|existing| existing.id != new.id) {
        None => Ok(()),
        Some(existing) => not_permitted(format!(
            "Version {} of subject '{}' has id {} in this registry, not {}.",
            new.version, new.subject, existing.id, new.id
        )),
    }
}

/// Fails if another schema refers to `version`, or to any version of the subject if it is `None`. A
/// soft-deleted schema can still be read, so its references prevent a permanent deletion.
fn check_unreferenced(
    store: &Store,
    subject: &Name,
    version: Option<i32>,
    permanent: bool,
) -> Result<(), Error> {
    let mut referrers = store.referrers(subject, version);
    let is_deleted_too =
        |referrer: &VersionEntry| version.is_none() && referrer.subject == *subject;
    match referrers.find(|referrer| (permanent || !referrer.deleted) && !is_deleted_too(referrer)) {
        None => Ok(()),
        Some(referrer) => Err(Error::new(
            code::REFERENCED,
            format!(
                "The schema with id {} refers to subject '{subject}'; delete its versions first.",
                referrer.id
            ),
        )),
    }
}

fn delete_version(
    store: &Store,
    subject: &Name,
    selector: Selector,
    permanent: bool,
) -> Result<Plan, Error> {
    check_writable(store.mode(subject), subject)?;
    let deleted = permanent || selector != Selector::Latest;
    let selected = store.select(subject, selector, deleted)?;
    if selected.deleted != permanent {
        let (code, state) = match permanent {
            true => (code::VERSION_NOT_SOFT_DELETED, "must be soft-deleted first"),
            false => (code::VERSION_SOFT_DELETED, "is soft-deleted; add permanent=true"),
        };
        let message = format!("Version {} of subject '{subject}' {state}.", selected.version);
        return Err(Error::new(code, message));
    }
    check_unreferenced(store, subject, Some(selected.version), permanent)?;
    Ok(delete_versions(store, &[selected], permanent, false))
}

fn delete_subject(store: &Store, subject: &Name, permanent: bool) -> Result<Plan, Error> {
    check_writable(store.mode(subject), subject)?;
    if !store.has_subject(subject, true) {
        return Err(Error::no_subject(subject));
    }
    if store.has_subject(subject, false) == permanent {
        let (code, state) = match permanent {
            true => (code::SUBJECT_NOT_SOFT_DELETED, "must be soft-deleted first"),
            false => (code::SUBJECT_SOFT_DELETED, "is soft-deleted; add permanent=true"),
        };
        return Err(Error::new(code, format!("Subject '{subject}' {state}.")));
    }
    check_unreferenced(store, subject, None, permanent)?;
    let mut all = store.versions(subject, permanent);
    let versions: Vec<_> = all.by_ref().take(ENTRIES_PER_STEP_MAX).collect();
    let has_more = all.next().is_some();
    let mut plan = delete_versions(store, &versions, permanent, has_more);
    if permanent && !has_more {
        let settings = [Key::Config(Arc::clone(subject)), Key::Mode(Arc::clone(subject))];
        let present = settings.into_iter().filter(|key| store.get(key).is_some());
        plan.writes.extend(present.map(|key| (key, None)));
    }
    Ok(plan)
}

/// Deletes versions of one subject. A permanent deletion also drops the text of each schema that no
/// version uses any more.
fn delete_versions(
    store: &Store,
    versions: &[&VersionEntry],
    permanent: bool,
    has_more: bool,
) -> Plan {
    let numbers: BTreeSet<i32> = versions.iter().map(|entry| entry.version).collect_tree();
    let mut plan =
        Plan::of(Outcome::Deleted { versions: numbers.iter().copied().collect(), has_more });
    for version in versions.iter().copied() {
        if !permanent {
            plan.put(Entry::Version(VersionEntry { deleted: true, ..version.clone() }));
            continue;
        }
        plan.writes.push((Key::Version(Arc::clone(&version.subject), version.version), None));
        let is_being_deleted = |referrer: &VersionEntry| {
            referrer.subject == version.subject && numbers.contains(&referrer.version)
        };
        if let Some(schema) = store.schema_of(version)
            && store.uses(&schema.context, schema.id).all(is_being_deleted)
        {
            plan.put(Entry::Schema(SchemaEntry { content: None, ..schema.clone() }));
        }
    }
    plan
}

fn set_config(store: &Store, scope: Name, config: Option<Config>) -> Result<Plan, Error> {
    check_writable(store.mode(&scope), &scope)?;
    let merged = config.map(|config| config.or(store.own_config(&scope).unwrap_or_default()));
    let entry = merged.map(|config| Entry::Config { scope: Arc::clone(&scope), config });
    Ok(Plan { writes: vec![(Key::Config(scope), entry)], outcome: Outcome::Done })
}

fn set_mode(store: &Store, scope: Name, mode: Option<Mode>, force: bool) -> Result<Plan, Error> {
    if mode == Some(Mode::Import)
        && !force
        && store.mode(&scope) != Mode::Import
        && store.subjects(&scope).any(|(name, is_live)| is_live && is_within(name, &scope))
    {
        return not_permitted(format!(
            "{} has versions, so IMPORT mode needs force=true.",
            describe_scope(&scope)
        ));
    }
    let entry = mode.map(|mode| Entry::Mode { scope: Arc::clone(&scope), mode });
    Ok(Plan { writes: vec![(Key::Mode(scope), entry)], outcome: Outcome::Done })
}

impl Store {
    /// How many of the entries an import would add.
    pub fn check_import(&self, entries: Vec<Entry>) -> Result<usize, Error> {
        Ok(import(self, entries, true)?.writes.len())
    }
}

/// Plans an import, which adds missing entries and keeps existing ones.
fn import(store: &Store, entries: Vec<Entry>, is_dry_run: bool) -> Result<Plan, Error> {
    let mut plan = Plan::default();
    let mut added: BTreeMap<Key, Entry> = BTreeMap::new();
    for entry in entries {
        let current = |key: &Key| added.get(key).cloned().or_else(|| Some(store.get(key)?.entry));
        let is_new = match (&entry, current(&entry.key())) {
            (Entry::Schema(new), Some(Entry::Schema(existing))) => {
                check_schema_needs_storing(Some(&existing), new)?
            }
            (Entry::Version(new), Some(Entry::Version(existing))) => {
                check_version_keeps_id(Some(&existing), new).map(|()| false)?
            }
            // A new version needs its schema to be stored. A dry run skips this check, because the
            // schema may be on an earlier page of the export, which the dry run has not stored.
            (Entry::Version(new), None) if !is_dry_run => {
                match current(&Key::Schema(context_of(&new.subject).into(), new.id)) {
                    Some(Entry::Schema(SchemaEntry { content: Some(_), .. })) => true,
                    _ => {
                        return not_permitted(format!(
                            "Subject '{}' needs id {}; import the entries in their order.",
                            new.subject, new.id
                        ));
                    }
                }
            }
            (_, existing) => existing.is_none(),
        };
        if is_new {
            added.insert(entry.key(), entry.clone());
            plan.put(entry);
        }
    }
    plan.outcome = Outcome::Imported(plan.writes.len());
    Ok(plan)
}
