//! Copies one registry into another, with its ids, versions, deletions and configs.
//!
//! A plan is the difference between the two, so a second run continues or updates the first. It
//! finds conflicts before anything is changed. The target is in import mode meanwhile, so that no
//! client can take an id that is yet to come.

use super::error::optional;
use super::{Config, Error, Mode, Registry, Version, beside, context};
use crate::limits::schema_client::{IMPORT_BYTES_MAX, READS_MAX};
use futures::{StreamExt as _, TryStreamExt as _};
use std::collections::{BTreeMap, BTreeSet};

const CONFIG_KEYS: [&str; 3] = ["compatibility", "compatibilityPolicy", "normalize"];

/// A subject and a version's number.
type Place = (String, i32);

/// All that a registry holds.
pub struct Contents {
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
        let mut contents = Self { versions: BTreeMap::new(), configs, subjects: names.len() };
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
                plan.versions.push(version);
            }
        }
        plan.deletions.reverse();
        for (scope, mut config) in source.configs {
            let is_copied = |key: &str| CONFIG_KEYS.contains(&key);
            let others = config.iter().filter(|(key, value)| !is_copied(key) && **value != false);
            plan.skipped.extend(others.map(|(key, _)| format!("{key} of {}", owner(&scope))));
            config.retain(|key, _| is_copied(key));
            let there = held.configs.get(&scope);
            config.retain(|key, value| there.and_then(|there| there.get(key)) != Some(&*value));
            if !config.is_empty() {
                plan.configs.push((scope, config));
            }
        }
        Ok(plan)
    }

    /// Applies the plan, and returns what the target refused. The target stays in import mode.
    /// `report` gets the number of versions done.
    pub async fn apply(
        &self,
        target: &Registry,
        report: &dyn Fn(usize),
    ) -> Result<Vec<String>, Error> {
        let mut refusals = Vec::new();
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
            Ok(schema) => Ok(Some(schema.stored(true))),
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
