//! Supports a repeated import between schema registries, in which a *target* keeps following a
//! *source*. It reads the schema ids of both from their exports (a Purlin route that lists all
//! contents), and finds the versions that the source has replaced.
//!
//! A *context* is a namespace of subjects, with ids of its own. A *reserved* id has no schema, but
//! is never given out. A subject of the target is a *copy* if all its versions came from the
//! source.

use super::import::{SubjectVersion, reservation, unless_refused};
use super::{Error, Registry, Version, context};
use purlin_base::ordered::{CollectTree as _, Tree as _};
use purlin_schema::Guid;
use std::collections::{BTreeMap, BTreeSet};

/// The GUID of a reserved id whose schema is unknown.
pub(super) const UNKNOWN_GUID: Guid = Guid([0; 16]);

/// A context, and an id in it.
pub(super) type Id = (String, i32);

pub(super) fn id_of(version: &Version) -> Id {
    (context(&version.subject).to_owned(), version.id)
}

/// All ids that a registry has ever given out. Only Purlin lists them.
#[derive(Default)]
pub(super) struct Ids {
    /// The GUID of the schema that each id has, or once had.
    pub(super) guids: BTreeMap<Id, Guid>,
    /// The ids that are permanently deleted, or reserved.
    pub(super) retired: BTreeSet<Id>,
    /// All subjects, including those that the user may not describe.
    pub(super) subjects: BTreeSet<String>,
}

impl Ids {
    /// `None` if the registry has no export, or the user may not read it.
    pub(super) async fn read(registry: &Registry) -> Result<Option<Self>, Error> {
        let mut all = Self::default();
        let mut after = Some(0);
        while let Some(start) = after {
            let (entries, next) = match unless_refused(registry.export(start).await) {
                // A malformed response also counts as having no export, because another product may
                // answer an unknown route with any page.
                Ok(None) | Err(Error::Settings(_)) => return Ok(None),
                page => page?.unwrap_or_default(),
            };
            for entry in &entries {
                all.subjects.extend(entry["version"]["subject"].as_str().map(str::to_owned));
                all.add(&entry["schema"]);
            }
            after = next.filter(|next| *next > start);
        }
        Ok(Some(all))
    }

    /// Records one schema entry of an export. Returns `None` if it lacks a field.
    fn add(&mut self, schema: &serde_json::Value) -> Option<()> {
        let context = schema["context"].as_str()?.trim_start_matches('.').to_owned();
        let id = (context, schema["id"].as_i64()?.try_into().ok()?);
        self.guids.insert(id.clone(), Guid::parse(schema["guid"].as_str()?)?);
        self.retired.extend(schema["content"].is_null().then_some(id));
        Some(())
    }

    /// Whether `id` is retired in this registry, and had a different schema than it has in `other`.
    pub(super) fn had_different_schema(&self, id: &Id, other: &Self) -> bool {
        let former =
            self.guids.get(id).filter(|guid| **guid != UNKNOWN_GUID && self.retired.contains(id));
        former.zip(other.guids.get(id)).is_some_and(|(former, present)| former != present)
    }

    /// The highest id of each context.
    pub(super) fn highest(&self) -> BTreeMap<&str, i32> {
        self.guids.keys().map(|(context, id)| (context.as_str(), *id)).collect_tree()
    }
}

/// The facts that decide whether a version of the target is deleted to match the source.
#[derive(Clone, Copy)]
struct ReplacementFacts {
    /// The schema id of the source's version with the same number, and whether that version is
    /// soft-deleted.
    source_version: Option<(i32, bool)>,
    /// Whether the version's subject is a copy, and its id means the same schema at the source.
    is_shared: bool,
    /// Whether the source has permanently deleted the version's id, and still has the subject.
    is_purged_at_source: bool,
}

/// Whether a version of the target must be deleted. `id` is its schema id, and `is_deleted` says
/// whether it is soft-deleted in the target.
fn is_replaced(id: i32, is_deleted: bool, facts: ReplacementFacts) -> bool {
    match facts.source_version {
        // If the version is soft-deleted only in the target, the source has registered it again.
        // The target must then delete it for good and register it again too.
        Some((source_id, is_deleted_at_source)) if source_id == id => {
            is_deleted && !is_deleted_at_source
        }
        Some(_) => facts.is_shared,
        None => facts.is_shared && facts.is_purged_at_source,
    }
}

/// Returns the subjects that are copies: those in `known`, and those for which each version in the
/// target has the same id at the source. All versions must match, because two independent
/// registries that the same tool has filled can agree on some ids.
pub(super) fn copies(
    [source, target]: [&BTreeMap<SubjectVersion, Version>; 2],
    known: &BTreeSet<String>,
) -> BTreeSet<String> {
    let differing = target.iter().filter(|(subject_version, target_version)| {
        source.get(*subject_version).is_none_or(|version| version.id != target_version.id)
    });
    let differing = BTreeSet::of(differing.map(|((subject, _), _)| subject));
    let all = source.keys().chain(target.keys()).map(|(subject, _)| subject);
    all.filter(|subject| known.contains(*subject) || !differing.contains(subject))
        .cloned()
        .collect_tree()
}

/// The target's versions that must be deleted before it can have the source's. A subject that the
/// source lacks altogether stays, because copied records may need it.
pub(super) fn replaced(
    [source, target]: [&BTreeMap<SubjectVersion, Version>; 2],
    [source_ids, target_ids]: [&Ids; 2],
    copies: &BTreeSet<String>,
) -> Vec<SubjectVersion> {
    let subjects = BTreeSet::of(source.keys().map(|(subject, _)| subject));
    let must_delete = |(subject_version, target_version): &(&SubjectVersion, &Version)| {
        let id = id_of(target_version);
        let facts = ReplacementFacts {
            source_version: source
                .get(*subject_version)
                .map(|version| (version.id, version.is_deleted)),
            is_shared: copies.contains(&target_version.subject)
                && source_ids
                    .guids
                    .get(&id)
                    .is_some_and(|guid| target_ids.guids.get(&id) == Some(guid)),
            is_purged_at_source: source_ids.retired.contains(&id)
                && subjects.contains(&target_version.subject),
        };
        is_replaced(target_version.id, target_version.is_deleted, facts)
    };
    target.iter().filter(must_delete).map(|(subject_version, _)| subject_version.clone()).collect()
}

impl Registry {
    /// Leaves the next `count` ids of each context unused, because another registry may have given
    /// them out.
    pub async fn skip_ids(&self, count: i32) -> Result<(), Error> {
        let ids = Ids::read(self).await?.unwrap_or_default();
        let mut highest = ids.highest();
        highest.entry("").or_default();
        for (context, id) in highest {
            let Some(last) = id.checked_add(count) else { continue };
            self.import_entries(&[reservation(context, last, UNKNOWN_GUID)], false).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_version_that_came_from_the_source_makes_way() {
        let must_delete = |source_version, is_shared, is_purged_at_source| {
            is_replaced(
                1,
                false,
                ReplacementFacts { source_version, is_shared, is_purged_at_source },
            )
        };
        assert!(must_delete(Some((2, false)), true, true) && must_delete(None, true, true));
        assert!(!must_delete(Some((2, false)), false, true), "the target's own schema");
        assert!(!must_delete(None, true, false), "a missing version is no evidence");
        assert!(!must_delete(Some((1, true)), true, false), "a soft deletion is copied as such");
        let revived = ReplacementFacts {
            source_version: Some((1, false)),
            is_shared: false,
            is_purged_at_source: false,
        };
        assert!(is_replaced(1, true, revived));
    }
}
