//! Finds data that a restore with `--at` would silently lack: whole topics, and the last records of
//! deleted topics. Neither loss shows as a gap in the restored offsets.
//!
//! The *catalog* is the description of the cluster in its bucket. It has a *receipt* for each
//! recently deleted topic, which says whether the topic's last records were uploaded.
//!
//! A restore with `--at` brings topics back as they were at that time. The *grace period* is the
//! time for which a deleted topic's objects stay in the bucket. A topic is *saved* if its records
//! are uploaded, by tiering or in snapshots. `restore.past` has the topics' recorded earlier
//! states. `restore.live` describes the running source cluster, if the restore goes to that
//! cluster.

use super::catalog::{Catalog, CatalogReceipt};
use super::time_restore::TimeRestore;
use crate::TopicFilter;
use crate::missing::Missing;
use purlin_base::types::tier::TopicFacts;
use purlin_base::types::{Offset, TopicId};

/// The reported cause for a deleted topic whose last records may not be in the bucket.
const SKIPPED: &str = "it was no longer saved when it was deleted, or its grace period is over, so its last records may be gone, as may a later topic of its name";
/// The reported cause for a topic of which the bucket has nothing.
const ABSENT: &str = "nothing of it is in the bucket";
/// The reported cause for a topic of which the bucket has only an earlier namesake.
const SUPERSEDED: &str = "the bucket has only another topic of this name, which was deleted before";

/// The catalog, or `None` if an old release wrote it. Such a release keeps no receipts, and does
/// not update the catalog when a restore with `--at` begins.
fn recent_catalog<'a>(restore: &TimeRestore<'a>) -> Option<&'a Catalog> {
    restore
        .contents
        .catalog
        .as_ref()
        .filter(|catalog| catalog.point.as_ref().is_some_and(|point| point.cut_ms.is_some()))
}

/// If the topic is deleted and its last records may be missing from the bucket, returns the cause
/// to report.
pub(super) fn unsaved_tail_cause(
    restore: &TimeRestore<'_>,
    id: TopicId,
    facts: &TopicFacts,
) -> Option<String> {
    let id_text = id.to_string();
    if let Some(receipt) = restore.contents.catalog.as_ref()?.receipts.get(&id_text) {
        return match &receipt.failure {
            Some(cause) => {
                Some(format!("it was deleted before its last records were uploaded: {cause}"))
            }
            None => (!receipt.is_saved).then(|| SKIPPED.to_owned()),
        };
    }
    let catalog = recent_catalog(restore)?;
    if catalog.topics.contains_key(&id_text) || facts.created >= catalog.taken_ms {
        let is_gone = !restore.live?.names.contains_key(&id);
        return is_gone.then(|| {
            "the catalog does not have its deletion yet, so its last records may be gone".to_owned()
        });
    }
    // The topic is deleted and has no receipt. A tiered topic keeps its receipt for as long as its
    // objects, so only a topic that was saved in snapshots can be affected: its snapshots can
    // outlast its receipt, or it may never have got a receipt.
    let states = restore.past.states(id);
    let last = states.iter().rfind(|state| state.topic.facts.is_some())?;
    // Nothing is reported if an old release wrote the last state, because such a release recorded
    // no deletions. Nor is it if the state has `ends_history`: the topic then belonged to another
    // copy of the cluster, and was never deleted.
    (!last.is_legacy && !last.ends_history).then(|| SKIPPED.to_owned())
}

/// The selected topics that would be left out unnoticed, or be replaced by an earlier one of their
/// name.
pub(super) fn topics(restore: &TimeRestore<'_>, filter: &TopicFilter) -> Vec<Missing> {
    let TimeRestore { at, contents, past, live, .. } = *restore;
    let mut missing = Vec::new();
    if let Some(catalog) = &contents.catalog {
        if catalog.history.has_expired(at) {
            let cause = "the time is older than the grace period, so deleted topics may be gone";
            let patterns =
                filter.patterns().into_iter().filter(|pattern| pattern.contains(['*', '?', '[']));
            missing.extend(patterns.map(|pattern| Missing::of_topic(&pattern, cause)));
        }
        let receipts = catalog
            .receipts
            .values()
            .filter(|receipt| receipt.created_ms <= at && filter.includes(&receipt.name));
        missing.extend(receipts.filter_map(|receipt| deleted_topic(restore, receipt)));
    }
    if let Some((catalog, live)) =
        recent_catalog(restore).filter(|catalog| catalog.taken_ms < at).zip(live)
    {
        let new = live.names.iter().filter(|(id, _)| {
            !catalog.topics.contains_key(&id.to_string()) && !contents.topics.contains_key(id)
        });
        missing.extend(new.map(|(_, name)| {
            Missing::of_topic(name, "the catalog does not have its creation yet")
        }));
    }
    for (_, states) in past.topics() {
        let Some((first, last)) = states.first().zip(states.last()) else { continue };
        if (first.moment.cut_ms..=last.moment.cut_ms).contains(&at)
            && last.topic.partitions.iter().any(|partition| partition.cut.end > Offset::ZERO)
            && contents.topics.values().all(|topic| topic.name != last.topic.name)
        {
            missing.push(Missing::of_topic(&last.topic.name, ABSENT));
        }
    }
    missing
}

/// Reports a deleted topic that was created by the requested time, if the bucket lacks it.
fn deleted_topic(restore: &TimeRestore<'_>, receipt: &CatalogReceipt) -> Option<Missing> {
    let name = &receipt.name;
    let is_requested = restore.at <= receipt.deleted_ms || receipt.failure.is_some();
    match restore.contents.topics.values().find(|topic| topic.name == *name) {
        Some(chosen) if chosen.created >= receipt.created_ms => None,
        Some(_) if is_requested => Some(Missing::of_topic(name, SUPERSEDED)),
        // This is only a warning. Clients often recreate a deleted topic, and the operator then
        // deletes the new topic in order to restore the earlier one.
        Some(_) => {
            restore.meter.warn(format!("'{name}' was created and deleted again without an upload; this is the earlier topic"));
            None
        }
        None => (is_requested && !receipt.is_saved).then(|| Missing::of_topic(name, ABSENT)),
    }
}
