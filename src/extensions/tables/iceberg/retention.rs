//! Which snapshots, tags and branches have expired, by the retention policy of Iceberg's
//! specification. This module does no I/O.

use super::metadata::{MAIN, Metadata, Snapshot, Update};
use crate::commit::{Bug, CLOCK_TOLERANCE_MS};
use purlin_base::ordered::{CollectTree as _, SortDyn as _};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const AGE_PROPERTY: &str = "history.expire.max-snapshot-age-ms";

/// A property that only Purlin knows: snapshots of `main` beyond this number expire, whatever their
/// age.
pub(crate) const COUNT_PROPERTY: &str = "history.expire.purlin-max-snapshots";

/// The value of `COUNT_PROPERTY` that means `AUTO_SNAPSHOTS_MAX`, or no limit if the table keeps
/// more than a day of history.
pub(crate) const COUNT_AUTO: &str = "auto";

/// The most snapshots that are kept with `COUNT_AUTO`. The number is limited because every commit
/// rewrites the list of snapshots. At one commit a minute, they cover 33 hours, or less if merges
/// of data files add snapshots of their own.
const AUTO_SNAPSHOTS_MAX: i64 = 2_000;

pub(super) const DAY_MS: i64 = 86_400_000;

/// Iceberg's default for the longest time that a snapshot is kept.
const AGE_MS: i64 = 5 * DAY_MS;

/// The most snapshots that one commit removes.
pub(super) const EXPIRED_MAX: usize = 500;

/// Estimates the real times of the snapshots whose timestamps lie in the future, by snapshot id.
///
/// A table's snapshot timestamps never go back, so one writer whose clock is ahead also pushes the
/// timestamps of later snapshots into the future. The estimate is the time that the snapshot's
/// writer recorded from its own clock, or the estimate for a later snapshot if that is earlier.
fn corrected_times(metadata: &Metadata, now_ms: i64) -> BTreeMap<i64, i64> {
    let is_ahead = |time_ms: i64| time_ms.saturating_sub(now_ms) > CLOCK_TOLERANCE_MS;
    let mut ahead = Vec::from_iter(
        metadata.snapshots().iter().filter(|snapshot| is_ahead(snapshot.timestamp_ms)),
    );
    ahead.sort_dyn_by_key(|snapshot| snapshot.sequence);
    let mut times = BTreeMap::new();
    let mut time_ms = i64::MAX;
    for snapshot in ahead.into_iter().rev() {
        time_ms = time_ms.min(snapshot.clock_ms().unwrap_or(snapshot.timestamp_ms));
        times.insert(snapshot.id, time_ms);
    }
    times
}

/// Reads a limit from the table's properties. An invalid value means no limit.
fn limit(metadata: &Metadata, key: &str, default: i64) -> i64 {
    let parse =
        |text: &str| text.trim().parse().ok().filter(|number| *number >= 0).unwrap_or(i64::MAX);
    metadata.property(key).map_or(default, parse)
}

/// How long the table keeps its snapshots.
pub(super) fn age_ms(metadata: &Metadata) -> i64 {
    limit(metadata, AGE_PROPERTY, AGE_MS)
}

/// Returns the updates that remove what has expired, if anything has. With `kept_from`, all tags
/// and branches stay, and so do the snapshots from that sequence number on.
pub(super) fn expire(metadata: &Metadata, now_ms: i64, kept_from: Option<i64>) -> Vec<Update> {
    let limit = |key, default| limit(metadata, key, default);
    let corrected = corrected_times(metadata, now_ms);
    let age_ms = |snapshot: &Snapshot| {
        now_ms.saturating_sub(corrected.get(&snapshot.id).copied().unwrap_or(snapshot.timestamp_ms))
    };
    let by_id: BTreeMap<i64, &Snapshot> =
        metadata.snapshots().iter().map(|snapshot| (snapshot.id, &**snapshot)).collect_tree();
    let table_age_ms = self::age_ms(metadata);
    // For each snapshot that a tag or branch leads to, this says whether any of them keeps it.
    let mut is_kept_by_id = BTreeMap::new();
    let mut updates = Vec::new();
    for (name, reference) in metadata.refs() {
        let Some(&head) = reference["snapshot-id"].as_i64().and_then(|id| by_id.get(&id)) else {
            continue;
        };
        let ref_setting = |key: &str, default| reference[key].as_i64().unwrap_or(default);
        if name != MAIN
            && kept_from.is_none()
            && age_ms(head)
                > ref_setting("max-ref-age-ms", limit("history.expire.max-ref-age-ms", i64::MAX))
        {
            updates.push(Update::RemoveRef(name.clone()));
        } else if reference["type"] == "tag" {
            // A `Bug` is planted only by tests, so a tag normally keeps its snapshot.
            *is_kept_by_id.entry(head.id).or_insert(false) |= !Bug::ExpireTagged.is_planted();
        } else {
            let count_min = ref_setting(
                "min-snapshots-to-keep",
                limit("history.expire.min-snapshots-to-keep", 1),
            )
            .max(1);
            let age_ms_max = ref_setting("max-snapshot-age-ms", table_age_ms);
            let count_max = match metadata.property(COUNT_PROPERTY).filter(|_| name == MAIN) {
                Some(COUNT_AUTO) if age_ms_max <= DAY_MS => AUTO_SNAPSHOTS_MAX,
                Some(COUNT_AUTO) | None => i64::MAX,
                Some(_) => limit(COUNT_PROPERTY, i64::MAX),
            };
            // `was_current` says that the snapshot's successor is within the age limit. Such a
            // snapshot counts as recent: on a quiet table, it may be old and yet have been current
            // a moment ago, so that queries still read it.
            let mut was_current = false;
            let ancestors =
                std::iter::successors(Some(head), |snapshot| by_id.get(&snapshot.parent?).copied());
            for (count, snapshot) in (1..).zip(ancestors.take(by_id.len())) {
                let is_recent = was_current || age_ms(snapshot) <= age_ms_max;
                let is_kept = count <= count_min || (count <= count_max && is_recent);
                was_current = age_ms(snapshot) < age_ms_max;
                *is_kept_by_id.entry(snapshot.id).or_insert(false) |= is_kept;
            }
        }
    }
    let is_kept = |snapshot: &Snapshot| {
        kept_from.is_some_and(|first| snapshot.sequence >= first)
            || is_kept_by_id
                .get(&snapshot.id)
                .copied()
                .unwrap_or_else(|| age_ms(snapshot) <= table_age_ms)
    };
    let mut expired: Vec<_> = by_id
        .values()
        .filter(|snapshot| !is_kept(snapshot))
        .map(|snapshot| (snapshot.sequence, snapshot.id))
        .collect();
    expired.sort_dyn();
    let expired: BTreeSet<i64> =
        expired.into_iter().take(EXPIRED_MAX).map(|(_, id)| id).collect_tree();
    if !expired.is_empty() || !updates.is_empty() {
        updates.push(Update::RemoveSnapshots(expired));
    }
    updates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::iceberg::metadata::tests::history;

    #[test]
    fn properties_tags_and_branches_decide() {
        let age = format!(r#""{AGE_PROPERTY}":"2""#);
        let count = format!(r#""{COUNT_PROPERTY}":"2""#);
        let all: Vec<i64> = (1..=10).collect();
        let cases: [(&str, &str, &[i64]); 8] = [
            ("", "", &all),
            (&age.replace('2', "2h"), "", &all),
            (&age, "", &[8, 9, 10]),
            (&count, "", &[9, 10]),
            (&format!(r#"{count},"history.expire.min-snapshots-to-keep":"4""#), "", &[7, 8, 9, 10]),
            (&count, r#""t":{"type":"tag","snapshot-id":3}"#, &[3, 9, 10]),
            (&count, r#""t":{"type":"tag","snapshot-id":3,"max-ref-age-ms":6}"#, &[9, 10]),
            (
                &age,
                r#""b":{"type":"branch","snapshot-id":4,"min-snapshots-to-keep":2}"#,
                &[3, 4, 8, 9, 10],
            ),
        ];
        for (properties, refs, kept) in cases {
            let mut metadata =
                history(&format!(r#""properties":{{{properties}}},"refs":{{{refs}}}"#));
            metadata.apply(&expire(&metadata, 10, None), 10);
            let ids: Vec<i64> = metadata.snapshots().iter().map(|snapshot| snapshot.id).collect();
            assert_eq!(ids, kept, "{properties} {refs}");
            assert!(
                metadata
                    .refs()
                    .all(|(_, reference)| kept.iter().any(|id| reference["snapshot-id"] == *id))
            );
            assert!(expire(&metadata, 10, None).is_empty());
        }
    }
}
