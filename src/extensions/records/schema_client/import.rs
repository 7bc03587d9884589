//! Copies one schema registry (the *source*) into another (the *target*), with its ids, versions,
//! deletions and configs.
//!
//! A *context* is a namespace of subjects, with ids of its own. A *reservation* keeps the target
//! from giving out an id for which it has no schema. An *export* is the list of all contents, which
//! only a Purlin registry offers.
//!
//! A plan is the difference between the source and the target, so a second run continues or updates
//! the first. Planning finds conflicts before anything is changed. The target is in import mode
//! while a plan is applied, so that no client can take an id that is yet to be copied.

use super::error::optional;
use super::follow::{self, Ids, UNKNOWN_GUID, id_of};
use super::{Config, Error, Mode, Registry, Version, context, resolve_subject};
use crate::limits::schema_client::READS_MAX;
use futures::StreamExt as _;
use futures::future::{join, try_join};
use purlin_base::ordered::{CollectTree as _, SortDyn as _, Tree as _};
use purlin_schema::limits::{REFERENCES_MAX, TEXT_BYTES_MAX};
use purlin_schema::{Guid, Level, Policy};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The most bytes of one registry's schemas that an import keeps in memory.
const IMPORT_BYTES_MAX: usize = 1024 * 1024 * 1024;

/// Whether an import copies this config setting. It copies only those that Purlin supports.
fn is_copied_setting(key: &str, value: &Value) -> bool {
    match key {
        "compatibility" => value.as_str().and_then(Level::from_name).is_some(),
        "compatibilityPolicy" => value.as_str().and_then(Policy::from_name).is_some(),
        _ => key == "normalize",
    }
}

/// A subject and a version's number.
pub(super) type SubjectVersion = (String, i32);

/// Why something is not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// `None` if it concerns the whole registry.
    pub subject: Option<String>,
    /// Whether the problem is an id that stands for two different schemas, which no deletion can
    /// repair.
    pub is_about_id: bool,
    text: String,
}

impl Problem {
    fn of(subject: &str, text: String) -> Self {
        Self { subject: Some(subject.to_owned()), is_about_id: false, text }
    }

    fn of_id(subject: &str, text: String) -> Self {
        Self { is_about_id: true, ..Self::of(subject, text) }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

/// All that a registry holds.
pub struct Contents {
    registry: Registry,
    versions: BTreeMap<SubjectVersion, Version>,
    /// The configs by subject or context. The key `None` holds the registry's global config.
    configs: BTreeMap<Option<String>, Config>,
    /// The number of subjects, soft-deleted ones included.
    subjects: usize,
    /// What the registry refused to show, by subject.
    unreadable: BTreeMap<Option<String>, Error>,
}

impl Contents {
    pub async fn read(registry: &Registry) -> Result<Self, Error> {
        let mut contents = Self::read_noting_refusals(registry).await?;
        contents.unreadable.pop_first().map_or(Ok(contents), |(_, error)| Err(error))
    }

    /// Reads a registry, and records each subject or config that it refuses to show instead of
    /// failing.
    async fn read_noting_refusals(registry: &Registry) -> Result<Self, Error> {
        let names = registry.subjects(true).await?;
        let mut contexts: BTreeSet<String> =
            names.iter().map(|name| resolve_subject(name, "")).collect_tree();
        contexts.remove("");
        let mut contents = Self {
            registry: registry.clone(),
            versions: BTreeMap::new(),
            configs: BTreeMap::new(),
            subjects: names.len(),
            unreadable: BTreeMap::new(),
        };
        for scope in contexts.into_iter().map(Some).chain([None]) {
            let config = registry.config(scope.as_deref()).await;
            contents.add_config(scope, config)?;
        }
        let read = |subject: String| async move {
            let (versions, config) =
                join(registry.history(&subject), registry.config(Some(&subject))).await;
            (Some(subject), optional(versions), config)
        };
        let mut subjects = futures::stream::iter(names).map(read).buffer_unordered(READS_MAX);
        let mut bytes = 0;
        while let Some((scope, versions, config)) = subjects.next().await {
            for version in
                contents.record_if_refused(&scope, versions)?.flatten().unwrap_or_default()
            {
                bytes += version.source.text.len();
                contents
                    .versions
                    .insert((scope.clone().unwrap_or_default(), version.version), version);
            }
            if bytes > IMPORT_BYTES_MAX {
                let limit = format!("its schemas exceed {} MiB", IMPORT_BYTES_MAX >> 20);
                return Err(Error::Invalid(limit));
            }
            contents.add_config(scope, config)?;
        }
        Ok(contents)
    }

    /// Returns the value of a read. If the registry refused it, this records `scope` as unreadable
    /// and returns `None`.
    fn record_if_refused<T>(
        &mut self,
        scope: &Option<String>,
        read: Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        match read {
            Err(error @ Error::Refused { .. }) => {
                self.unreadable.entry(scope.clone()).or_insert(error);
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    fn add_config(
        &mut self,
        scope: Option<String>,
        read: Result<Config, Error>,
    ) -> Result<(), Error> {
        let config = self.record_if_refused(&scope, read)?;
        self.configs.extend(config.map(|config| (scope, config)));
        Ok(())
    }

    /// Marks hidden subjects as unreadable. A listing hides the subjects that the user may not
    /// describe, but the export's `ids` name them. Without `ids`, this asks for the versions of a
    /// made-up subject. A refusal shows that the user may not describe every subject, so the
    /// listing may be incomplete.
    async fn record_hidden_subjects(&mut self, ids: Option<&Ids>) -> Result<(), Error> {
        let is_unlisted = |scope: &Option<String>| {
            !self.configs.contains_key(scope) && !self.unreadable.contains_key(scope)
        };
        let scopes: Vec<_> = match ids {
            Some(ids) => ids.subjects.iter().cloned().map(Some).filter(is_unlisted).collect(),
            None => vec![None],
        };
        for scope in scopes {
            let subject = scope.as_deref().unwrap_or("any-other-subject");
            let read = optional(self.registry.versions(subject, true).await);
            self.record_if_refused(&scope, read)?;
        }
        Ok(())
    }

    /// The highest permanently deleted id of each context, if it is above the ids of all listed
    /// versions. Records in topics may still carry such ids.
    async fn deleted_ids(&self) -> Result<Vec<(String, i32)>, Error> {
        let mut versions: Vec<_> = self.versions.values().collect();
        versions.sort_dyn_by_key(|version| version.id);
        let mut used_ids = Vec::new();
        for (name, highest) in versions
            .into_iter()
            .map(|version| (context(&version.subject), version))
            .collect_tree::<BTreeMap<_, _>>()
        {
            used_ids.extend(
                unless_refused(self.registry.highest_deleted_id(highest).await)?
                    .flatten()
                    .map(|id| (name.to_owned(), id)),
            );
        }
        Ok(used_ids)
    }

    pub fn subjects(&self) -> usize {
        self.subjects
    }
}

/// The changes that bring the target up to date with the source, and what cannot be copied.
#[derive(Default)]
pub struct Plan {
    /// The versions to register, each after its references and the earlier versions of its subject.
    pub versions: Vec<Version>,
    /// Soft deletions, each before those of its references.
    pub deletions: Vec<Version>,
    /// The configs to set, by subject or context. `None` stands for the global config.
    pub configs: Vec<(Option<String>, Config)>,
    /// The number of versions that the target has already.
    pub present: usize,
    /// Settings of the source that are not copied.
    pub skipped: Vec<String>,
    /// Ids and versions that mean something else in the target.
    pub conflicts: Vec<Problem>,
    /// Versions that are copied, but whose records Purlin cannot decode.
    pub unparsable: Vec<String>,
    /// Versions that are not copied, because they exceed a size limit or the user may not read one
    /// of their references. The id of an oversized version is reserved.
    pub refused: Vec<Problem>,
    /// The subjects and configs that the source refused to show.
    pub unreadable: Vec<Problem>,
    /// The source's subjects.
    pub subjects: BTreeSet<String>,
    /// The subjects that are in use only in the target.
    pub surplus: BTreeSet<String>,
    /// The subjects whose versions in the target all came from the source.
    pub copies: BTreeSet<String>,
    /// The target's versions that the source has replaced. Unlike `deletions`, they are deleted
    /// permanently, and before anything is registered. Each comes before its references.
    permanent_deletions: Vec<Version>,
    /// The subjects whose configs in the target are dropped before `configs` are set, because they
    /// have keys that the source lacks.
    config_resets: Vec<String>,
    /// The reservations, as entries in the format of an export.
    reservations: Vec<Value>,
    /// The GUID that each of `versions` gets.
    guids: Vec<Guid>,
}

/// Returns `None` if the registry lacks the route, or the user lacks the right.
pub(super) fn unless_refused<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Refused { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// The entry of an export for an id without a schema.
pub(super) fn reservation(context: &str, id: i32, guid: Guid) -> Value {
    let context = if context.is_empty() { String::new() } else { format!(".{context}") };
    json!({ "schema": { "context": context, "id": id, "guid": guid.to_string(), "content": null } })
}

/// Names the subject, or the whole registry, that a config belongs to, for a message.
fn describe_scope(scope: &Option<String>) -> String {
    scope.as_ref().map_or("the registry".to_owned(), |subject| format!("'{subject}'"))
}

fn describe_version(version: &Version) -> String {
    format!("'{}' version {}", version.subject, version.version)
}

impl Plan {
    /// Plans a one-time import, which removes no version from the target permanently.
    pub async fn new(source: Contents, target: &Registry) -> Result<Self, Error> {
        let (target_side, ids) = try_join(Contents::read(target), Ids::read(target)).await?;
        let used_ids =
            source.deleted_ids().await?.into_iter().map(|id| (id, UNKNOWN_GUID)).collect_tree();
        Self::between(source, target_side, &ids.unwrap_or_default(), used_ids).await
    }

    /// Plans an update of a target that keeps following the source. A problem affects only its own
    /// subject. Versions that the source has replaced are replaced in the target only if all
    /// versions of their subject came from the source. `copies` lists such subjects from the
    /// previous plan.
    pub async fn following(
        source: &Registry,
        target: &Registry,
        copies: &BTreeSet<String>,
    ) -> Result<Self, Error> {
        let (mut source, source_ids) =
            try_join(Contents::read_noting_refusals(source), Ids::read(source)).await?;
        source.record_hidden_subjects(source_ids.as_ref()).await?;
        let (mut target_side, ids) = try_join(Contents::read(target), Ids::read(target)).await?;
        let used_ids = match &source_ids {
            Some(at_source) => at_source.guids.clone(),
            None => {
                source.deleted_ids().await?.into_iter().map(|id| (id, UNKNOWN_GUID)).collect_tree()
            }
        };
        let source_ids = source_ids.unwrap_or_default();
        let mut ids = ids.unwrap_or_default();
        let versions = [&source.versions, &target_side.versions];
        let copies = follow::copies(versions, copies);
        let replaced = follow::replaced(versions, [&source_ids, &ids], &copies);
        let mut permanent_deletions = in_dependency_order(
            replaced.iter().filter_map(|key| target_side.versions.remove_entry(key)).collect_tree(),
        );
        permanent_deletions.reverse();
        // `retired` has the ids that the target has permanently deleted or reserved. The plan may
        // register a version under such an id if both registries have the same GUID for it, since
        // the id then keeps its meaning.
        ids.retired.retain(|id| source_ids.guids.get(id) != ids.guids.get(id));
        let reused = target_side
            .versions
            .values()
            .filter(|version| source_ids.had_different_schema(&id_of(version), &ids));
        let reused = Vec::from_iter(reused.map(|version| {
            Problem::of_id(
                &version.subject,
                format!(
                    "{} has id {} here, which once was another schema at the source",
                    describe_version(version),
                    version.id
                ),
            )
        }));

        let has_extra_keys = |(scope, target_config): &(&Option<String>, &Config)| {
            source.configs.get(*scope).is_some_and(|at_source| {
                target_config.keys().any(|key| !at_source.contains_key(key))
            })
        };
        let config_resets: Vec<_> = target_side
            .configs
            .iter()
            .filter(has_extra_keys)
            .filter_map(|(scope, _)| scope.clone())
            .collect();
        target_side.configs.retain(|scope, _| {
            scope.as_ref().is_none_or(|subject| config_resets.binary_search(subject).is_err())
        });
        let mut plan = Self {
            copies,
            permanent_deletions,
            config_resets,
            ..Self::between(source, target_side, &ids, used_ids).await?
        };
        plan.conflicts.extend(reused);
        plan.exclude_conflicting_subjects();
        Ok(plan)
    }

    /// Drops all planned changes of subjects that have a conflict. The ids of their uncopied
    /// versions are reserved instead.
    fn exclude_conflicting_subjects(&mut self) {
        let excluded =
            BTreeSet::of(self.conflicts.iter().filter_map(|conflict| conflict.subject.as_ref()));
        self.deletions.retain(|deletion| !excluded.contains(&deletion.subject));
        self.permanent_deletions.retain(|removal| !excluded.contains(&removal.subject));
        self.config_resets.retain(|subject| !excluded.contains(subject));
        self.configs
            .retain(|(scope, _)| scope.as_ref().is_none_or(|subject| !excluded.contains(subject)));
        let planned =
            std::mem::take(&mut self.versions).into_iter().zip(std::mem::take(&mut self.guids));
        for (version, guid) in planned {
            if excluded.contains(&version.subject) {
                self.reservations.push(reservation(context(&version.subject), version.id, guid));
            } else {
                self.versions.push(version);
                self.guids.push(guid);
            }
        }
    }

    /// Plans the difference between `source` and the target's contents `target_side`. Ids in `used`
    /// that no version has are reserved, unless the target knows them already.
    async fn between(
        source: Contents,
        target_side: Contents,
        ids: &Ids,
        mut used: BTreeMap<follow::Id, Guid>,
    ) -> Result<Self, Error> {
        let target = &target_side.registry;
        let mut plan = Self::default();
        let mut missing = BTreeSet::new();
        let by_id: BTreeMap<_, _> =
            target_side.versions.values().map(|version| (id_of(version), version)).collect_tree();
        for (subject_version, version) in &source.versions {
            let name = describe_version(version);
            let id = version.id;
            used.remove(&id_of(version));
            plan.subjects.insert(version.subject.clone());
            match (target_side.versions.get(subject_version), by_id.get(&id_of(version))) {
                (Some(in_target), id_owner) if in_target.id != id => {
                    let text = format!("{name} has id {id}, but id {} here", in_target.id);
                    plan.conflicts.push(Problem::of(&version.subject, text));
                    missing.extend(id_owner.is_none().then(|| subject_version.clone()));
                }
                (_, Some(id_owner)) if !has_same_schema(target, version, id_owner).await? => {
                    let text = format!(
                        "{name} has id {id}, which is another schema here, {}",
                        describe_version(id_owner)
                    );
                    plan.conflicts.push(Problem::of_id(&version.subject, text));
                }
                (Some(_), _) => plan.present += 1,
                (None, _) => drop(missing.insert(subject_version.clone())),
            }
        }
        let live = target_side
            .versions
            .values()
            .filter(|version| !version.is_deleted)
            .map(|version| version.subject.clone());
        plan.surplus = live.filter(|subject| !plan.subjects.contains(subject)).collect_tree();
        used.retain(|id, _| !by_id.contains_key(id) && !ids.guids.contains_key(id));
        plan.reservations
            .extend(used.iter().map(|((name, id), guid)| reservation(name, *id, *guid)));
        let unreadable = source.unreadable.into_iter();
        plan.unreadable.extend(unreadable.map(|(subject, error)| Problem {
            subject,
            is_about_id: false,
            text: error.to_string(),
        }));
        for version in in_dependency_order(source.versions) {
            let subject_version = (version.subject.clone(), version.version);
            if version.is_deleted
                && target_side
                    .versions
                    .get(&subject_version)
                    .is_none_or(|existing| !existing.is_deleted)
            {
                plan.deletions.push(version.clone());
            }
            if missing.contains(&subject_version) {
                let former = ids.retired.get(&id_of(&version)).and_then(|id| ids.guids.get(id));
                plan.add(version, &source.registry, former).await?;
            }
        }
        plan.deletions.reverse();
        for (scope, mut config) in source.configs {
            let others = config
                .iter()
                .filter(|(key, value)| !is_copied_setting(key, value) && **value != false);
            plan.skipped
                .extend(others.map(|(key, _)| format!("{key} of {}", describe_scope(&scope))));
            config.retain(|key, value| is_copied_setting(key, value));
            let in_target = target_side.configs.get(&scope);
            config.retain(|key, value| {
                in_target.and_then(|in_target| in_target.get(key)) != Some(&*value)
            });
            if !config.is_empty() {
                plan.configs.push((scope, config));
            }
        }
        plan.check_modes(target).await?;
        Ok(plan)
    }

    /// Plans the copy of a version that the target lacks, or records why it cannot be copied.
    /// `former` is the GUID that the version's id once had in the target.
    async fn add(
        &mut self,
        version: Version,
        source: &Registry,
        former: Option<&Guid>,
    ) -> Result<(), Error> {
        let name = describe_version(&version);
        let id = version.id;
        let mut guid = version.source.guid();
        let is_too_large = version.source.text.len() > TEXT_BYTES_MAX
            || version.source.references.len() > REFERENCES_MAX;
        match source.parse(&version.subject, &version.source).await {
            Ok(schema) if schema.stored(true) == version.source => {}
            Ok(schema) => guid = schema.stored(false).guid(),
            Err(Error::Invalid(cause)) if is_too_large => {
                self.refused.push(Problem::of(&version.subject, format!("{name}: {cause}")))
            }
            Err(Error::Invalid(cause)) => self.unparsable.push(format!("{name}: {cause}")),
            // The user may not read one of its references.
            Err(error) if error.is_forbidden() => {
                self.refused.push(Problem::of(&version.subject, format!("{name}: {error}")));
                return Ok(());
            }
            Err(error) => return Err(error),
        }
        if former.is_some_and(|former| *former != guid) {
            let text = format!("{name} has id {id}, which once was another schema here");
            self.conflicts.push(Problem::of_id(&version.subject, text));
        } else if is_too_large {
            self.reservations.push(reservation(context(&version.subject), id, guid));
        } else {
            self.versions.push(version);
            self.guids.push(guid);
        }
        Ok(())
    }

    /// Records a conflict where the mode of a subject or context would block the plan, because such
    /// a mode overrides the registry's import mode.
    async fn check_modes(&mut self, target: &Registry) -> Result<(), Error> {
        let changed = self
            .deletions
            .iter()
            .map(|deletion| &deletion.subject)
            .chain(self.configs.iter().filter_map(|config| config.0.as_ref()));
        let all = changed
            .map(|name| (name, false))
            .chain(self.versions.iter().map(|version| (&version.subject, true)));
        for (subject, gains_versions) in all.collect_tree::<BTreeMap<_, _>>() {
            for scope in [subject.clone(), resolve_subject(subject, "")]
                .iter()
                .filter(|scope| !scope.is_empty())
            {
                let Some(mode) = unless_refused(target.mode(Some(scope)).await)?.flatten() else {
                    continue;
                };
                if mode != Mode::Import.name() && (gains_versions || mode != Mode::ReadWrite.name())
                {
                    let text = format!(
                        "'{scope}' has its own mode {mode} here; reset that with purlin schema mode"
                    );
                    self.conflicts.push(Problem::of(subject, text));
                }
                break;
            }
        }
        Ok(())
    }

    /// Applies the plan, and returns what the target refused. The target stays in import mode.
    /// `report` gets the number of versions done.
    pub async fn apply(
        &self,
        target: &Registry,
        report: &dyn Fn(usize),
    ) -> Result<Vec<Problem>, Error> {
        let mut refusals = self.refused.clone();
        let mut reservations = self.reservations.clone();
        let mut record_refusal =
            |subject: Option<&String>, what: String, result: Result<(), Error>| match result {
                Err(error @ Error::Refused { .. }) if !error.is_forbidden() => {
                    refusals.push(Problem {
                        subject: subject.cloned(),
                        is_about_id: false,
                        text: format!("{what}: {error}"),
                    });
                    Ok(())
                }
                result => result,
            };
        if !self.versions.is_empty() {
            target.set_mode(None, Mode::Import, true).await?;
        }
        for version in &self.permanent_deletions {
            for permanent in [false, true] {
                let deleted =
                    target.delete(&version.subject, Some(version.version), permanent).await;
                record_refusal(
                    Some(&version.subject),
                    format!("replacing {}", describe_version(version)),
                    optional(deleted).map(drop),
                )?;
            }
        }
        for subject in &self.config_resets {
            record_refusal(
                Some(subject),
                format!("the config of '{subject}'"),
                target.reset_config(Some(subject)).await,
            )?;
        }
        for (done, version) in self.versions.iter().enumerate() {
            let registered = target.register_as_is(version).await.and_then(|id| {
                let message = format!("it got id {id} instead of {}", version.id);
                let id_mismatch = Error::Refused { code: Error::NOT_PERMITTED, message };
                if id == version.id { Ok(()) } else { Err(id_mismatch) }
            });
            if registered.is_err() {
                reservations.push(reservation(
                    context(&version.subject),
                    version.id,
                    self.guids[done],
                ));
            }
            record_refusal(Some(&version.subject), describe_version(version), registered)?;
            report(done + 1);
        }
        for version in &self.deletions {
            let deleted = target.delete(&version.subject, Some(version.version), false).await;
            record_refusal(
                Some(&version.subject),
                format!("deleting {}", describe_version(version)),
                optional(deleted).map(drop),
            )?;
        }
        for (scope, config) in &self.configs {
            let set = target.set_config(scope.as_deref(), config).await;
            record_refusal(
                scope.as_ref(),
                format!("the config of {}", describe_scope(scope)),
                set,
            )?;
        }
        for entry in reservations {
            match target.import_entries(std::slice::from_ref(&entry), false).await {
                Err(error @ Error::Refused { .. }) => {
                    purlin_base::warn!("id {} cannot be reserved: {error}", entry["schema"]["id"])
                }
                result => result?,
            }
        }
        Ok(refusals)
    }
}

/// Whether two versions have the same schema. Registries print a schema differently, so texts that
/// differ are compared once parsed.
async fn has_same_schema(
    target: &Registry,
    new: &Version,
    target_side: &Version,
) -> Result<bool, Error> {
    if new.source == target_side.source {
        return Ok(true);
    }
    let normal =
        async |version: &Version| match target.parse(&version.subject, &version.source).await {
            Ok(schema) => Ok(Some(schema.stored_with_map_fields(true))),
            Err(Error::Invalid(_)) => Ok(None),
            Err(error) => Err(error),
        };
    Ok(normal(new)
        .await?
        .zip(normal(target_side).await?)
        .is_some_and(|(new, target_side)| new == target_side))
}

/// Sorts versions so that each follows its references and the earlier versions of its subject.
fn in_dependency_order(mut waiting: BTreeMap<SubjectVersion, Version>) -> Vec<Version> {
    let mut order = Vec::with_capacity(waiting.len());
    // A stack instead of recursion: a subject may have many thousands of versions.
    let mut stack: Vec<Version> = Vec::new();
    while let Some(version) =
        stack.pop().or_else(|| waiting.pop_first().map(|(_, version)| version))
    {
        let subject = &version.subject;
        let earlier = (subject.clone(), i32::MIN)..(subject.clone(), version.version);
        let earlier =
            waiting.range(earlier).next().map(|(subject_version, _)| subject_version.clone());
        let references = version.source.references.iter();
        let references = references
            .map(|reference| (resolve_subject(subject, &reference.subject), reference.version));
        let needed = earlier
            .into_iter()
            .chain(references)
            .find_map(|subject_version| waiting.remove(&subject_version));
        match needed {
            Some(needed) => stack.extend([version, needed]),
            None => order.push(version),
        }
    }
    order
}
