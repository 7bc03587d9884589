//! Copies one registry into another, with its ids, versions, deletions and configs.
//!
//! A plan is the difference between the two, so a second run continues or updates the first. It
//! finds conflicts before anything is changed. The target is in import mode meanwhile, so that no
//! client can take an id that is yet to come.

use super::error::optional;
use super::{Config, Error, Mode, Registry, Version, beside, context};
use crate::limits::schema_client::{IMPORT_BYTES_MAX, READS_MAX};
use crate::schema::{Guid, Level, Policy};
use futures::{StreamExt as _, TryStreamExt as _};
use purlin_schema::limits::schema::{REFERENCES_MAX, TEXT_BYTES_MAX};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

fn is_copied(key: &str, value: &Value) -> bool {
    match key {
        "compatibility" => value.as_str().and_then(Level::from_name).is_some(),
        "compatibilityPolicy" => value.as_str().and_then(Policy::from_name).is_some(),
        _ => key == "normalize",
    }
}

/// A subject and a version's number.
type Place = (String, i32);

/// All that a registry holds.
pub struct Contents {
    registry: Registry,
    versions: BTreeMap<Place, Version>,
    /// `None` is the registry's own.
    configs: BTreeMap<Option<String>, Config>,
    subjects: usize,
}

impl Contents {
    pub async fn read(registry: &Registry) -> Result<Self, Error> {
        let mut configs = BTreeMap::from([(None, registry.config(None).await?)]);
        let names = registry.subjects(true).await?;
        let mut contexts: BTreeSet<String> = names.iter().map(|name| beside(name, "")).collect();
        contexts.remove("");
        for scope in contexts {
            let config = registry.config(Some(&scope)).await?;
            configs.insert(Some(scope), config);
        }
        let mut contents = Self {
            registry: registry.clone(),
            versions: BTreeMap::new(),
            configs,
            subjects: names.len(),
        };
        let read = |subject: String| async move {
            let versions = optional(registry.history(&subject).await)?.unwrap_or_default();
            let config = registry.config(Some(&subject)).await?;
            Ok::<_, Error>((subject, versions, config))
        };
        let subjects = futures::stream::iter(names);
        let mut subjects = subjects.map(read).buffer_unordered(READS_MAX);
        let mut bytes = 0;
        while let Some((subject, versions, config)) = subjects.try_next().await? {
            for version in versions {
                bytes += version.source.text.len();
                contents.versions.insert((subject.clone(), version.version), version);
            }
            if bytes > IMPORT_BYTES_MAX {
                let limit = format!("its schemas exceed {} MiB", IMPORT_BYTES_MAX >> 20);
                return Err(Error::Invalid(limit));
            }
            contents.configs.insert(Some(subject), config);
        }
        Ok(contents)
    }

    /// Ids above all listed ones, each with its context. Records may still name them.
    async fn lost_ids(&self) -> Result<Vec<(String, i32)>, Error> {
        let mut versions: Vec<_> = self.versions.values().collect();
        versions.sort_by_key(|version| version.id);
        let mut lost = Vec::new();
        for (name, highest) in
            versions.into_iter().map(|it| (context(&it.subject), it)).collect::<BTreeMap<_, _>>()
        {
            lost.extend(
                unless_refused(self.registry.highest_lost_id(highest).await)?
                    .flatten()
                    .map(|id| (name.to_owned(), id)),
            );
        }
        Ok(lost)
    }

    pub fn subjects(&self) -> usize {
        self.subjects
    }
}

/// What the target lacks.
#[derive(Default)]
pub struct Plan {
    /// Each after its references and the earlier versions of its subject.
    pub versions: Vec<Version>,
    /// Soft deletions, each before those of its references.
    pub deletions: Vec<Version>,
    pub configs: Vec<(Option<String>, Config)>,
    /// Versions that the target has already.
    pub present: usize,
    /// Settings of the source that are not copied.
    pub skipped: Vec<String>,
    /// Ids and versions that mean something else in the target.
    pub conflicts: Vec<String>,
    /// Versions that are copied, but whose records Purlin cannot decode.
    pub unparsable: Vec<String>,
    /// Versions that exceed a limit. Only their ids are kept.
    pub refused: Vec<String>,
    /// Entries that keep ids from being given out.
    reservations: Vec<Value>,
    /// The GUID that each of `versions` gets.
    guids: Vec<Guid>,
}

/// `None` if a registry lacks the route, or the user the right.
fn unless_refused<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Refused { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// The entry of an export for an id without a schema.
fn reservation(context: &str, id: i32, guid: Guid) -> Value {
    let context = if context.is_empty() { String::new() } else { format!(".{context}") };
    json!({ "schema": { "context": context, "id": id, "guid": guid.to_string(), "content": null } })
}

/// The GUIDs of the ids that are deleted for good, by context and id. Only Purlin lists them.
async fn retired_ids(target: &Registry) -> Result<BTreeMap<(String, i64), Value>, Error> {
    let (mut retired, mut after) = (BTreeMap::new(), Some(0));
    while let Some(start) = after
        && let Some((entries, next)) = unless_refused(target.export(start).await)?
    {
        retired.extend(
            entries.iter().map(|it| &it["schema"]).filter(|it| it["content"].is_null()).filter_map(
                |it| {
                    Some((
                        (
                            it["context"].as_str()?.trim_start_matches('.').to_owned(),
                            it["id"].as_i64()?,
                        ),
                        it["guid"].clone(),
                    ))
                },
            ),
        );
        after = next.filter(|next| *next > start);
    }
    Ok(retired)
}

fn owner(scope: &Option<String>) -> String {
    scope.as_ref().map_or("the registry".to_owned(), |subject| format!("'{subject}'"))
}

fn named(version: &Version) -> String {
    format!("'{}' version {}", version.subject, version.version)
}

impl Plan {
    pub async fn new(source: Contents, target: &Registry) -> Result<Self, Error> {
        let held = Contents::read(target).await?;
        let by_id: BTreeMap<(&str, i32), &Version> =
            held.versions.values().map(|one| ((context(&one.subject), one.id), one)).collect();
        let mut plan = Self::default();
        let mut missing = BTreeSet::new();
        let retired = retired_ids(target).await?;
        for (name, id) in source.lost_ids().await? {
            if !by_id.contains_key(&(&name, id))
                && !retired.contains_key(&(name.clone(), id.into()))
            {
                plan.reservations.push(reservation(&name, id, Guid([0; 16])));
            }
        }
        for (place, version) in &source.versions {
            let (name, id) = (named(version), version.id);
            match (held.versions.get(place), by_id.get(&(context(&version.subject), id))) {
                (Some(there), _) if there.id != id => {
                    plan.conflicts.push(format!("{name} has id {id}, but id {} here", there.id));
                }
                (_, Some(holder)) if !is_same(target, version, holder).await? => {
                    let owner = named(holder);
                    plan.conflicts
                        .push(format!("{name} has id {id}, which is another schema here, {owner}"));
                }
                (Some(_), _) => plan.present += 1,
                (None, _) => drop(missing.insert(place.clone())),
            }
        }
        for version in ordered(source.versions) {
            let place = (version.subject.clone(), version.version);
            if version.is_deleted && held.versions.get(&place).is_none_or(|one| !one.is_deleted) {
                plan.deletions.push(version.clone());
            }
            if missing.contains(&place) {
                let former =
                    retired.get(&(context(&version.subject).to_owned(), version.id.into()));
                plan.add(version, &source.registry, former).await?;
            }
        }
        plan.deletions.reverse();
        for (scope, mut config) in source.configs {
            let others =
                config.iter().filter(|(key, value)| !is_copied(key, value) && **value != false);
            plan.skipped.extend(others.map(|(key, _)| format!("{key} of {}", owner(&scope))));
            config.retain(|key, value| is_copied(key, value));
            let there = held.configs.get(&scope);
            config.retain(|key, value| there.and_then(|there| there.get(key)) != Some(&*value));
            if !config.is_empty() {
                plan.configs.push((scope, config));
            }
        }
        plan.check_modes(target).await?;
        Ok(plan)
    }

    /// `former` is the GUID that the version's id once had in the target.
    async fn add(
        &mut self,
        version: Version,
        source: &Registry,
        former: Option<&Value>,
    ) -> Result<(), Error> {
        let (name, id, mut guid) = (named(&version), version.id, version.source.guid());
        let is_too_large = version.source.text.len() > TEXT_BYTES_MAX
            || version.source.references.len() > REFERENCES_MAX;
        match source.parse(&version.subject, &version.source).await {
            Ok(schema) if schema.stored(true) == version.source => {}
            Ok(schema) => guid = schema.stored(false).guid(),
            Err(Error::Invalid(cause)) if is_too_large => {
                self.refused.push(format!("{name}: {cause}"))
            }
            Err(Error::Invalid(cause)) => self.unparsable.push(format!("{name}: {cause}")),
            Err(error) => return Err(error),
        }
        if former.is_some_and(|former| *former != guid.to_string()) {
            self.conflicts.push(format!("{name} has id {id}, which once was another schema here"));
        } else if is_too_large {
            self.reservations.push(reservation(context(&version.subject), id, guid));
        } else {
            self.versions.push(version);
            self.guids.push(guid);
        }
        Ok(())
    }

    /// The mode of a subject or context overrides the registry's import mode.
    async fn check_modes(&mut self, target: &Registry) -> Result<(), Error> {
        let changed = self
            .deletions
            .iter()
            .map(|it| &it.subject)
            .chain(self.configs.iter().filter_map(|it| it.0.as_ref()));
        let all = changed
            .map(|name| (name, false))
            .chain(self.versions.iter().map(|it| (&it.subject, true)));
        for (subject, gains_versions) in all.collect::<BTreeMap<_, _>>() {
            for scope in
                [subject.clone(), beside(subject, "")].iter().filter(|scope| !scope.is_empty())
            {
                let Some(mode) = unless_refused(target.mode(Some(scope)).await)?.flatten() else {
                    continue;
                };
                if mode != Mode::Import.name() && (gains_versions || mode != Mode::ReadWrite.name())
                {
                    self.conflicts.push(format!(
                        "'{scope}' has its own mode {mode} here; reset that with purlin schema mode"
                    ));
                }
                break;
            }
        }
        self.conflicts.dedup();
        Ok(())
    }

    /// Applies the plan, and returns what the target refused. The target stays in import mode.
    /// `report` gets the number of versions done.
    pub async fn apply(
        &self,
        target: &Registry,
        report: &dyn Fn(usize),
    ) -> Result<Vec<String>, Error> {
        let (mut refusals, mut reservations) = (self.refused.clone(), self.reservations.clone());
        let mut note = |what: String, result: Result<(), Error>| match result {
            Err(error @ Error::Refused { .. }) if !error.is_forbidden() => {
                refusals.push(format!("{what}: {error}"));
                Ok(())
            }
            result => result,
        };
        if !self.versions.is_empty() {
            target.set_mode(None, Mode::Import, true).await?;
        }
        for (done, version) in self.versions.iter().enumerate() {
            let registered = target.register_as_is(version).await.and_then(|id| {
                let message = format!("it got id {id} instead of {}", version.id);
                let moved = Error::Refused { code: Error::NOT_PERMITTED, message };
                if id == version.id { Ok(()) } else { Err(moved) }
            });
            if registered.is_err() {
                reservations.push(reservation(
                    context(&version.subject),
                    version.id,
                    self.guids[done],
                ));
            }
            note(named(version), registered)?;
            report(done + 1);
        }
        for version in &self.deletions {
            let deleted = target.delete(&version.subject, Some(version.version), false).await;
            note(format!("deleting {}", named(version)), optional(deleted).map(drop))?;
        }
        for (scope, config) in &self.configs {
            let set = target.set_config(scope.as_deref(), config).await;
            note(format!("the config of {}", owner(scope)), set)?;
        }
        for entry in reservations {
            match target.import_entries(std::slice::from_ref(&entry), false).await {
                Err(error @ Error::Refused { .. }) => {
                    purlin_base::warn!("id {} cannot be reserved: {error}", entry["id"])
                }
                result => result?,
            }
        }
        Ok(refusals)
    }
}

/// Registries print a schema differently, so texts that differ are compared once parsed.
async fn is_same(target: &Registry, new: &Version, held: &Version) -> Result<bool, Error> {
    if new.source == held.source {
        return Ok(true);
    }
    let normal =
        async |version: &Version| match target.parse(&version.subject, &version.source).await {
            Ok(schema) => Ok(Some(schema.stored_with_map_fields(true))),
            Err(Error::Invalid(_)) => Ok(None),
            Err(error) => Err(error),
        };
    Ok(normal(new).await?.zip(normal(held).await?).is_some_and(|(new, held)| new == held))
}

/// Each version after its references, and after the earlier versions of its subject.
fn ordered(mut waiting: BTreeMap<Place, Version>) -> Vec<Version> {
    let mut order = Vec::with_capacity(waiting.len());
    // A stack instead of recursion: a subject may have many thousands of versions.
    let mut stack: Vec<Version> = Vec::new();
    while let Some(version) = stack.pop().or_else(|| waiting.pop_first().map(|(_, it)| it)) {
        let subject = &version.subject;
        let earlier = (subject.clone(), i32::MIN)..(subject.clone(), version.version);
        let earlier = waiting.range(earlier).next().map(|(place, _)| place.clone());
        let references = version.source.references.iter();
        let references = references.map(|one| (beside(subject, &one.subject), one.version));
        let needed = earlier.into_iter().chain(references).find_map(|place| waiting.remove(&place));
        match needed {
            Some(needed) => stack.extend([version, needed]),
            None => order.push(version),
        }
    }
    order
}
