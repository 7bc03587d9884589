//! The reference model's checks of a view, which is the list of records that a reader, a replica or
//! a backup showed for one offset range of a partition. A view is compared with the writes that
//! clients sent, and with earlier views.
//!
//! A view's `Reach` says how current it must be. `Lagging` and `Local` views are of followers. A
//! `Prefix` view may stop early. A `Stable` view has all acknowledged writes up to the first
//! transaction that may be open, and a `Final` view has them all. A key is *live* if its latest
//! record is not a tombstone.

use super::{Anomaly, Kind, Model, Outcome, PartitionFacts, Reach, Seen, SentWrite, View};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// The first violation of each kind.
type Findings = BTreeMap<Kind, String>;

impl Model {
    /// Checks `view`, also against the `earlier` views.
    pub(super) fn validate(&self, view: &View, earlier: &[View]) -> Vec<Anomaly> {
        let Some(partition_facts) = self.partitions.get(&view.partition) else { return Vec::new() };
        let mut findings = Findings::new();
        let all = (self.find_wrong_records(partition_facts, view).into_iter())
            .chain(self.find_missing_records(partition_facts, view))
            .chain(find_regressed_start(partition_facts, view))
            .chain(self.find_stale_end(partition_facts, view))
            .chain(earlier.iter().find_map(|other| find_disagreement(view, other)));
        for (kind, detail) in all {
            findings.entry(kind).or_insert(detail);
        }
        findings.into_iter().map(|(kind, detail)| anomaly(view, kind, detail)).collect()
    }

    /// Finds transactions that the views contain only in part: one view shows a record of the
    /// transaction, while a view ends before another of its records.
    pub(super) fn validate_atomicity(&self, views: &[View]) -> Vec<Anomaly> {
        let views_with_facts =
            || views.iter().filter_map(|view| Some((view, self.partitions.get(&view.partition)?)));
        let shown: BTreeSet<u64> = views_with_facts()
            .flat_map(|(view, partition_facts)| {
                let entries =
                    view.records.iter().filter_map(|seen| partition_facts.writes.get(&seen.id));
                entries.filter_map(|entry| entry.write.transaction)
            })
            .collect_tree();
        let torn = views_with_facts().filter_map(|(view, partition_facts)| {
            partition_facts.offsets.range(view.end..).find_map(|(offset, id)| {
                let transaction = partition_facts.writes.get(id)?.write.transaction?;
                shown.contains(&transaction).then(|| {
                    let detail = format!("it ends before {offset}, of transaction {transaction}");
                    anomaly(view, Kind::TornTransaction, detail)
                })
            })
        });
        torn.collect()
    }

    /// Finds records that the view shows but must not, or shows at the wrong offset.
    fn find_wrong_records(
        &self,
        partition_facts: &PartitionFacts,
        view: &View,
    ) -> Vec<(Kind, String)> {
        let mut next = view.start;
        let mut shown = BTreeSet::new();
        let mut validate = |seen: &Seen| {
            let ordered = (next..view.end).contains(&seen.offset);
            next = seen.offset.saturating_add(1);
            if !ordered {
                return Some((Kind::Disordered, format!("in {}..{}", view.start, view.end)));
            }
            let Some(SentWrite { write, outcome, offset }) = partition_facts.writes.get(&seen.id)
            else {
                let written_to = self.write_partitions.get(&seen.id);
                return Some((Kind::Phantom, format!("was written to {written_to:?}")));
            };
            let repeated = !shown.insert(seen.id);
            let holder = partition_facts.offsets.get(&seen.offset).filter(|id| **id != seen.id);
            if (write.key, write.tombstone) != (seen.key, seen.tombstone) || write.sent > view.ended
            {
                Some((Kind::Phantom, format!("was sent as {write:?}")))
            } else if *outcome == Outcome::Rejected {
                Some((Kind::RejectedRead, "was rejected".to_owned()))
            } else if !self.may_be_committed(write.transaction, view.ended) {
                Some((Kind::AbortedRead, format!("is of transaction {:?}", write.transaction)))
            } else if let Some(other) = holder {
                Some((Kind::Diverged, format!("is in the place of write {other}")))
            } else if partition_facts.policy.duplicates {
                None
            } else if repeated {
                Some((Kind::Duplicate, "appears twice".to_owned()))
            } else {
                let known = offset.filter(|known| *known != seen.offset)?;
                Some((Kind::Diverged, format!("is also at offset {known}")))
            }
        };
        let findings = view.records.iter().filter_map(|seen| {
            let (kind, why) = validate(seen)?;
            Some((kind, format!("write {} at offset {} {why}", seen.id, seen.offset)))
        });
        findings.collect()
    }

    /// Finds committed records that the view lacks, and that no deletion, retention or compaction
    /// may have removed.
    fn find_missing_records(
        &self,
        partition_facts: &PartitionFacts,
        view: &View,
    ) -> Vec<(Kind, String)> {
        let present: BTreeSet<i64> = view.records.iter().map(|seen| seen.offset).collect_tree();
        let latest = latest_by_key(&view.records);
        let superseding = self.superseding_offsets_by_key(partition_facts, view);
        let deleted = partition_facts.deleted_below(view.ended);
        let validate = |offset: i64, entry: &SentWrite| {
            let write = &entry.write;
            let aged_from =
                write.timestamp.max(partition_facts.policy.paused_until.unwrap_or(write.timestamp));
            let age = view.ended.saturating_sub(aged_from);
            let expired =
                partition_facts.policy.retention.is_some_and(|retention| age >= retention);
            if offset < view.start && (offset < deleted || expired || view.reach == Reach::Local) {
                return None;
            }
            let kind = if offset < view.start { Kind::DeletedEarly } else { Kind::Lost };
            // `tombstone_life` is how long compaction must keep a tombstone.
            let Some(tombstone_life) = partition_facts.policy.compaction else { return Some(kind) };
            let shown = latest.get(&write.key);
            if shown.is_some_and(|shown| shown.offset > offset) {
                return None;
            }
            // The view lacks this record, but shows an older value of its key. That is allowed in
            // two cases. A slow reader may have read the older value before compaction removed both
            // this record and a tombstone after it. Or a replica has copied a compacted range, and
            // the write that replaced this record lies beyond the end that it serves so far.
            if shown.is_some_and(|shown| !shown.tombstone) {
                let slow = view.ended.saturating_sub(view.began) >= tombstone_life;
                let overtaken = superseding.get(&write.key).is_some_and(|by| {
                    (by.beyond_end > offset && !must_hold_all_live_keys(view))
                        || (slow && !view.snapshot && by.expired_tombstone >= offset)
                });
                let kind = if write.tombstone { Kind::Resurrected } else { kind };
                return (!overtaken).then_some(kind);
            }
            let removable = superseding.get(&write.key).is_some_and(|by| {
                by.expired_tombstone >= offset
                    || (by.beyond_end > offset && !must_hold_all_live_keys(view))
            });
            (!removable).then_some(kind)
        };
        let missing = partition_facts.offsets.range(..view.end.max(view.start));
        let missing = missing.filter(|(offset, _)| !present.contains(offset));
        let findings = missing.filter_map(|(offset, id)| {
            let entry = partition_facts.writes.get(id)?;
            self.committed_since(entry.write.transaction)?;
            let kind = validate(*offset, entry)?;
            let start = view.start;
            let end = view.end;
            let key = entry.write.key;
            let what = if entry.write.tombstone { "tombstone" } else { "write" };
            let shown = latest.get(&key).map(|seen| seen.offset);
            let detail = format!(
                "{start}..{end} lacks {what} {id} at offset {offset} ({:?}); \
                 its key {key} is last shown at {shown:?}",
                entry.outcome
            );
            Some((kind, detail))
        });
        findings.collect()
    }

    /// For each key, the writes that could have made compaction remove records from the view.
    fn superseding_offsets_by_key(
        &self,
        partition_facts: &PartitionFacts,
        view: &View,
    ) -> BTreeMap<u64, SupersedingOffsets> {
        let mut keys = BTreeMap::new();
        let Some(tombstone_life) = partition_facts.policy.compaction else { return keys };
        for SentWrite { write, outcome, offset } in partition_facts.writes.values() {
            let possible = *outcome != Outcome::Rejected && write.sent <= view.ended;
            if !possible || !self.may_be_committed(write.transaction, view.ended) {
                continue;
            }
            // A write whose offset is unknown, or that may have been appended twice, could be at
            // any offset, so it is given the highest.
            let offset = offset.filter(|_| !partition_facts.policy.duplicates).unwrap_or(i64::MAX);
            let none = SupersedingOffsets { beyond_end: -1, expired_tombstone: -1 };
            let key: &mut SupersedingOffsets = keys.entry(write.key).or_insert(none);
            if offset >= view.end {
                key.beyond_end = key.beyond_end.max(offset);
            }
            let expired = view.ended.saturating_sub(write.sent) >= tombstone_life;
            let in_reach =
                offset < view.end || offset == i64::MAX || !must_hold_all_live_keys(view);
            if write.tombstone && expired && in_reach {
                key.expired_tombstone = key.expired_tombstone.max(offset);
            }
        }
        keys
    }

    /// Finds a write beyond the view's end that the view had to include, because it was
    /// acknowledged and committed before the view began.
    fn find_stale_end(
        &self,
        partition_facts: &PartitionFacts,
        view: &View,
    ) -> Option<(Kind, String)> {
        let transactional = partition_facts.writes.values().filter(|entry| {
            let write = &entry.write;
            write.transaction.is_some() && write.sent <= view.ended
        });
        let open = transactional.filter(|entry| entry.outcome != Outcome::Rejected);
        // A transaction that began below the log start holds readers at the log start.
        let open = open.map(|entry| entry.offset.unwrap_or(view.end));
        let open = open.filter(|at| *at >= view.end || view.end == view.start);
        let limit = match view.reach {
            Reach::Lagging | Reach::Local | Reach::Prefix => return None,
            Reach::Stable => open.min().unwrap_or(i64::MAX).max(view.end),
            Reach::Final => i64::MAX,
        };
        partition_facts.offsets.range(view.end..limit).find_map(|(offset, id)| {
            let entry = partition_facts.writes.get(id)?;
            let Outcome::Acknowledged(at) = entry.outcome else { return None };
            let since = self.committed_since(entry.write.transaction)?.max(at);
            let detail = format!("it ends at {}, before write {id} at offset {offset}", view.end);
            (since < view.began).then_some((Kind::Stale, detail))
        })
    }
}

/// The highest offsets at which writes of one key may be; -1 for none.
#[derive(Clone, Copy)]
struct SupersedingOffsets {
    /// The highest offset of a write at or after the view's end.
    beyond_end: i64,
    /// The highest offset of a tombstone that is old enough for compaction to remove it.
    expired_tombstone: i64,
}

/// Whether the view must hold every key that is live at its end. `snapshot` means that the view is
/// one state of the partition, and not a series of fetches that compaction may overtake.
fn must_hold_all_live_keys(view: &View) -> bool {
    view.snapshot && matches!(view.reach, Reach::Stable | Reach::Final)
}

/// Reports a view that starts below a log start offset that a client was told earlier.
fn find_regressed_start(partition_facts: &PartitionFacts, view: &View) -> Option<(Kind, String)> {
    let before = partition_facts.reported_starts.iter().filter(|(_, at)| *at < view.began);
    let reported = before.map(|(offset, _)| *offset).max()?;
    let detail = format!("it starts at {}, but a client was told {reported}", view.start);
    (!matches!(view.reach, Reach::Lagging | Reach::Local) && view.start < reported)
        .then_some((Kind::StartRegressed, detail))
}

/// Compares two views that have the same end and must both hold all live keys. Reports a key that
/// is live in only one of them. Compaction cannot explain such a difference.
fn find_disagreement(view: &View, other: &View) -> Option<(Kind, String)> {
    let comparable = view.partition == other.partition && view.end == other.end;
    if !comparable
        || !must_hold_all_live_keys(view)
        || !must_hold_all_live_keys(other)
        || view.records == other.records
    {
        return None;
    }
    let start = view.start.max(other.start);
    let live = |view: &View| -> BTreeSet<(u64, i64)> {
        let latest = latest_by_key(&view.records).into_values();
        let live = latest.filter(|seen| !seen.tombstone && seen.offset >= start);
        live.map(|seen| (seen.key, seen.offset)).collect_tree()
    };
    let (key, offset) = live(view).symmetric_difference(&live(other)).next().copied()?;
    let observer = &other.observer;
    let detail = format!("it and {observer} disagree on whether key {key} is live at {offset}");
    Some((Kind::Diverged, detail))
}

fn latest_by_key(records: &[Seen]) -> BTreeMap<u64, Seen> {
    let mut latest = BTreeMap::new();
    for seen in records {
        latest.insert(seen.key, *seen);
    }
    latest
}

fn anomaly(view: &View, kind: Kind, detail: String) -> Anomaly {
    Anomaly { kind, observer: view.observer.clone(), partition: view.partition.clone(), detail }
}
