//! Reports what a restore from a tier has restored, how old that is, and what is missing.
//!
//! A *tier* is the bucket of a cluster's tiered storage. It holds a *head* for each partition,
//! which says what that partition has uploaded. Its *restore point* has the offsets of all groups
//! and saved partitions as of one moment. Its *catalog* has the topics, configs, users and schemas.
//! A partition's *extent* is the range of offsets to restore, and a *deviation* is a way in which
//! that differs from the restore point. Records are *attached* if the target serves them from the
//! source's objects. A restore to a given time (`options.at`) copies them instead.

use super::contents::Contents;
use super::extent::PointDeviation;
use crate::error::listed;
use crate::format::Topic;
use crate::missing::Missing;
use crate::plan::RestoreJob;
use crate::report::{ReplayingGroups, TierReport};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::text::shell_word;
use purlin_base::types::tier::Head;
use purlin_base::types::{PartitionId, PartitionIndex, TimestampMs};
use std::mem::discriminant;

/// A source that wrote to its bucket within this time may still be running. It is twice the default
/// upload interval.
const SOURCE_ALIVE_WINDOW_MS: i64 = 600_000;

const NOT_RESTORED: &str = "not restored: records that were not uploaded, producer and \
    transactional ids, group members, delivery counts, replica placement, node settings and \
    certificates";
const COPIED: &str = "the records are copied without group offsets, and by default never expire";
const TRANSACTIONS: &str = "transactions: read_committed consumers get no aborted or undecided \
    record, but a committed transaction may be restored in part";

/// The time since `time`, such as `3 min`.
pub(super) fn age(time: TimestampMs) -> String {
    purlin_admin_api::span::rounded(SystemClock.now().since(time).0)
}

/// The names of the restored topics that pass `filter`.
fn topic_names_where<'a>(job: &RestoreJob<'a>, filter: impl Fn(&Topic) -> bool) -> Vec<&'a str> {
    job.snapshot
        .topics
        .iter()
        .filter(|topic| filter(topic))
        .map(|topic| topic.name.as_str())
        .collect()
}

fn heads_of_topic<'a>(contents: &'a Contents<'_>, topic: &Topic) -> Vec<&'a Head> {
    let partition_ids = (0..)
        .take(topic.partitions.len())
        .map(|index| PartitionId::new(topic.id, PartitionIndex(index)));
    partition_ids
        .filter_map(|partition_id| contents.partitions.get(&partition_id))
        .map(|partition| &partition.head)
        .collect()
}

impl TierReport {
    /// Builds the report, and gives the warnings. `is_same_cluster` says that the source is the
    /// target. `replaying_groups` has the partitions in which a group had no offset at the restore
    /// point, and so will read from the log start.
    pub(super) fn new(
        job: &RestoreJob<'_>,
        contents: &Contents<'_>,
        missing: Vec<Missing>,
        mut replaying_groups: ReplayingGroups,
        is_same_cluster: bool,
    ) -> Self {
        if job.snapshot.groups.is_empty() && job.snapshot.share_groups.is_empty() {
            replaying_groups.clear();
        }
        warn_of_source_state(job, contents);
        warn_of_deviations(job, contents);
        warn_of_point_gaps(job, contents, &replaying_groups, is_same_cluster);
        let all_heads: Vec<_> =
            job.snapshot.topics.iter().flat_map(|topic| heads_of_topic(contents, topic)).collect();
        let written = || all_heads.iter().map(|head| head.written);
        let catalog_ms = contents.catalog.as_ref().map(|catalog| catalog.taken_ms);
        let url = format!("{}/{}", contents.url, contents.cluster);
        let empty = topic_names_where(job, |topic| {
            !contents.extents.contains_key(&PartitionId::new(topic.id, PartitionIndex(0)))
        });

        let mut notes = Vec::new();
        if let Some((newest, oldest)) = written().max().zip(written().min()) {
            let newest = age(newest);
            let oldest = age(oldest);
            let ages = if newest == oldest { newest } else { format!("{newest} to {oldest}") };
            notes.push(format!("the partitions last wrote to the bucket {ages} ago"));
            let is_attached = job.options.at.is_none();
            notes.extend(
                is_attached.then(|| format!("the records stay under {url}: do not delete it")),
            );
        }
        notes.extend(job.options.at.map(|_| COPIED.to_owned()));
        notes.extend(contents.point_ms.filter(|_| job.options.at.is_none()).map(|point_ms| {
            format!(
                "groups, transactions and snapshots are as of the restore point, {} ago",
                age(point_ms)
            )
        }));
        if let Some(time) = catalog_ms {
            notes.push(format!(
                "topics, configs, users and schemas were last saved {} ago",
                age(time)
            ));
        }
        if !empty.is_empty() {
            notes.push(format!("not tiered, so empty but with their configs: {}", listed(&empty)));
        }
        notes.push(NOT_RESTORED.to_owned());
        notes.extend((!job.snapshot.atomic).then(|| TRANSACTIONS.to_owned()));
        Self {
            url,
            attached_partitions: all_heads.len(),
            attached_bytes: all_heads.iter().map(|head| head.pointer.bytes).sum(),
            catalog_ms,
            point_ms: contents.point_ms,
            at_ms: job.options.at,
            missing,
            replaying_groups,
            left_out_offsets: left_out_offset_count(contents),
            copied_bytes: contents
                .extents
                .values()
                .flat_map(|extent| extent.copied_blocks())
                .map(|block| block.bytes)
                .sum(),
            oldest_head_ms: written().min(),
            newest_head_ms: written().max(),
            empty_topics: empty.into_iter().map(str::to_owned).collect(),
            notes,
        }
    }
}

/// Whether every transaction is restored in all its saved partitions or in none.
pub(super) fn is_consistent(contents: &Contents<'_>) -> bool {
    let mut all = contents.extents.values().flat_map(|extent| &extent.deviations);
    contents.point().is_some()
        && !all
            .any(|deviation| matches!(deviation, PointDeviation::Ahead | PointDeviation::Unsaved))
}

fn deviations_of_topic<'a>(
    contents: &'a Contents<'_>,
    topic: &Topic,
) -> impl Iterator<Item = &'a PointDeviation> + use<'a> {
    let all = PartitionId::new(topic.id, PartitionIndex(0))
        ..=PartitionId::new(topic.id, PartitionIndex(i32::MAX));
    contents.extents.range(all).flat_map(|entry| &entry.1.deviations)
}

/// The number of offsets that were uploaded after the restore point, and are not restored.
fn left_out_offset_count(contents: &Contents<'_>) -> i64 {
    let all = contents.extents.values().flat_map(|extent| &extent.deviations);
    all.map(|deviation| if let PointDeviation::LeftOut(offsets) = deviation { *offsets } else { 0 })
        .sum()
}

/// Warns of records and group positions that the restore point does not cover.
fn warn_of_point_gaps(
    job: &RestoreJob<'_>,
    contents: &Contents<'_>,
    replaying: &ReplayingGroups,
    is_same_cluster: bool,
) {
    let (meter, Some(point)) = (job.session.meter, contents.point()) else { return };
    if let Some(at) = job.options.at {
        if !is_same_cluster && at > point.moment().cut_ms {
            meter.warn(format!(
                "the last restore point was taken {} ago, and the source may have later records \
                 that it did not upload",
                age(point.taken_ms)
            ));
        }
    } else if let Some(lag) = &point.lag {
        let cuts = point.topics.values().filter_map(|topic| Some(topic.as_of?.taken_ms));
        let since = cuts.min().map_or_else(
            || "their creation".to_owned(),
            |taken_ms| format!("{} ago", age(taken_ms)),
        );
        meter.warn(format!(
            "some topics lack changes since {since}, and other groups can be ahead of their output \
             in them, because later restore points failed: {}",
            lag.describe()
        ));
    }
    for (group, topics) in replaying {
        let flags = Vec::from_iter(topics.iter().map(|(topic, partitions)| {
            let partitions = Vec::from_iter(partitions.iter().map(i32::to_string));
            format!("--topic {topic}:{}", partitions.join(","))
        }));
        meter.warn(format!(
            "group '{group}' reads from the log start where it had no offset at the restore point, \
             even if it is set to latest; to skip those records: purlin group seek {} {} --to latest",
            shell_word(group), flags.join(" ")
        ));
    }
}

/// Warns if the restore point is missing or stale, or if restored topics differ from it.
fn warn_of_deviations(job: &RestoreJob<'_>, contents: &Contents<'_>) {
    if contents.point().is_none() && !job.snapshot.groups.is_empty() {
        job.session.meter.warn(
            "the bucket has no restore point, so a group's offsets can be ahead of the \
             output that it wrote"
                .to_owned(),
        );
    }
    if let Some(cause) =
        contents.catalog.as_ref().and_then(|catalog| catalog.point_failure.as_ref())
    {
        let since = contents
            .point()
            .map_or_else(|| "the start".to_owned(), |point| format!("{} ago", age(point.taken_ms)));
        job.session.meter.warn(format!(
            "snapshots and groups lack all changes since {since}, because later restore \
             points failed: {cause}"
        ));
    }
    // `former` has topic snapshots that a later restore point has replaced. The user is told how to
    // load one if it may have records that this restore lacks.
    for former in contents.catalog.iter().flat_map(|catalog| &catalog.former) {
        let mut same_topics =
            job.snapshot.topics.iter().filter(|topic| topic.id.to_string() == former.id);
        let is_missed = |topic| {
            deviations_of_topic(contents, topic)
                .any(|deviation| *deviation == PointDeviation::Unsaved)
        };
        if job.options.at.is_none_or(|at| at >= former.since_ms)
            && same_topics.any(|topic| former.is_last_copy || is_missed(topic))
        {
            job.session
                .meter
                .warn(former.advice(&format!("{}/{}", contents.url, contents.cluster)));
        }
    }
    let omission = format!(
        "{} offsets that were uploaded after the restore point are left out, and --later all restores them",
        left_out_offset_count(contents)
    );
    for (kind, text) in [
        (PointDeviation::LeftOut(0), omission.as_str()),
        (
            PointDeviation::Ahead,
            "transactions from after the restore point may be incomplete, and their \
             applications will repeat them",
        ),
        (
            PointDeviation::Unsaved,
            "uploads were delayed, disabled or just enabled, so groups can be ahead of \
             their output in these topics",
        ),
        (PointDeviation::Deleted, "groups skip records that were deleted after the restore point"),
        (
            PointDeviation::Undeleted,
            "records that were deleted after the restore point are back for their groups, \
             and retention is off until you set it again",
        ),
    ] {
        let topics = topic_names_where(job, |topic| {
            deviations_of_topic(contents, topic)
                .any(|deviation| discriminant(deviation) == discriminant(&kind))
        });
        if !topics.is_empty() {
            job.session.meter.warn(format!("{text}: {}", listed(&topics)));
        }
    }
}

/// Warns if the source was itself being restored, may still run, or left no complete catalog.
fn warn_of_source_state(job: &RestoreJob<'_>, contents: &Contents<'_>) {
    let meter = job.session.meter;
    let now = SystemClock.now();
    let is_marked = |topic: &Topic| super::shortfall::was_being_restored(contents, topic);
    let marked = topic_names_where(job, |topic| job.options.at.is_some() && is_marked(topic));
    if !marked.is_empty() {
        meter.warn(format!(
            "the source was still restoring these topics, so they may be incomplete: {}",
            listed(&marked)
        ));
    }
    if job.options.at.is_none() && now.since(contents.last_write).0 < SOURCE_ALIVE_WINDOW_MS {
        meter.warn(format!(
            "cluster {} wrote to the bucket {} ago, and may still be running; if so, stop it: \
             records that it deletes are lost to the restored topics too",
            contents.cluster,
            age(contents.last_write)
        ));
    }
    let Some(catalog) = &contents.catalog else {
        let warning = "the bucket has no catalog, so only topics with uploaded records are \
                       restored, without snapshots, groups, users, ACLs or schemas; if the source \
                       had just been restored, restore its predecessor instead";
        return meter.warn(warning.to_owned());
    };
    if let Some(since) = catalog.partial_since_ms {
        meter.warn(format!(
            "the source could not read some group offsets or its schemas; those are as of {} ago",
            age(since)
        ));
    }
}
