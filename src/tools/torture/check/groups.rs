//! Checks consumer groups: committed offsets do not regress, a partition has one owner, and no
//! record is skipped.
//!
//! The input is the history of a torture run. A key is a partition, and an entry is one event of
//! the history, which findings cite by its index. A process is one client. An epoch is a generation
//! of a group, and an `Ownership` entry says which keys a member has in it, and from which offsets
//! it reads them. `Kind::Info` marks an operation whose outcome is unknown.

use super::increasing_attempts::IncreasingAttempts;
use super::records::Records;
use super::results::{Anomaly, CheckResults};
use crate::history::{Action, Key, Kind, LogOffset, Offsets, Op, Ownership, Process, Value};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// A group and one of its partitions.
type GroupPartition = (String, Key);

/// The highest offset known to be committed for each partition, and the entry that proves it.
type KnownCommits = BTreeMap<GroupPartition, (LogOffset, u64)>;

pub(super) fn check(ops: &[Op], records: &Records, results: &mut CheckResults) {
    check_owners(ops, results);
    let known = check_commits(ops, records, results);
    check_committed_were_delivered(ops, records, &known, results);
}

/// Checks that a partition belongs to one member in each epoch, and that no other member commits
/// its offset.
fn check_owners(ops: &[Op], results: &mut CheckResults) {
    let mut owners: BTreeMap<(&str, i32, Key), (&str, u64)> = BTreeMap::new();
    // This holds the owner of each key in the highest epoch so far. It goes by epoch, because an
    // older owner's entry may come later in the history.
    let mut latest: BTreeMap<(&str, Key), (i32, Process, u64)> = BTreeMap::new();
    // A process is listed here while it commits a key that another process owns. The value is that
    // key, and the entry that shows its owner.
    let mut committing: BTreeMap<Process, (Key, u64)> = BTreeMap::new();
    for op in ops {
        match (&op.action, op.kind) {
            (Action::Ownership(ownership), _) => {
                for key in ownership.from.keys() {
                    let reported = (ownership.epoch, op.process, op.index);
                    let last = latest.entry((&ownership.group, *key)).or_insert(reported);
                    if last.0 <= ownership.epoch {
                        *last = reported;
                    }
                    let ownership_key = (ownership.group.as_str(), ownership.epoch, *key);
                    let (owner, evidence_entry) =
                        *owners.entry(ownership_key).or_insert((&ownership.member, op.index));
                    if owner != ownership.member {
                        results.add_finding(Anomaly::OwnedTwice, &[evidence_entry, op.index], || {
                            let Ownership { group, epoch, member, .. } = ownership;
                            format!("in epoch {epoch} of group {group}, {owner} and {member} both have key {key}")
                        });
                    }
                }
            }
            (Action::Commit(of), Kind::Invoke) => {
                committing.remove(&op.process);
                let foreign = of.offsets.keys().find_map(|key| {
                    let (_, owner, evidence_entry) = latest.get(&(of.group.as_str(), *key))?;
                    (*owner != op.process).then_some((*key, *evidence_entry))
                });
                committing.extend(foreign.map(|foreign| (op.process, foreign)));
            }
            (Action::Commit(of), kind) => {
                if let (Some((key, evidence_entry)), Kind::Ok) =
                    (committing.remove(&op.process), kind)
                {
                    results.add_finding(Anomaly::OwnedTwice, &[evidence_entry, op.index], || {
                        format!(
                            "a member of group {} committed key {key}, which another had by then",
                            of.group
                        )
                    });
                }
            }
            _ => {}
        }
    }
}

/// What is known of a group's commits at a moment of the history.
#[derive(Default)]
struct Commits {
    /// The highest offsets that were acknowledged or fetched.
    known: KnownCommits,
    /// The offsets that members tried to commit, whatever the outcome. Only an attempt that
    /// exceeded all earlier ones is kept.
    attempted: BTreeMap<GroupPartition, IncreasingAttempts<LogOffset>>,
    /// The commits whose outcome is unknown.
    unknown: BTreeSet<(GroupPartition, LogOffset)>,
    /// The commit that each process has sent and that has not completed yet.
    open: BTreeMap<Process, Vec<(GroupPartition, LogOffset)>>,
    /// The offsets that were fetched, each with the first entry that showed it.
    observed: BTreeMap<(GroupPartition, LogOffset), u64>,
    /// The highest offset that the partition's owner committed in each epoch, and its entry.
    by_epoch: BTreeMap<GroupPartition, BTreeMap<i32, (LogOffset, u64)>>,
}

fn partition_offsets(of: &Offsets) -> impl Iterator<Item = (GroupPartition, LogOffset)> {
    of.offsets.iter().map(|(key, offset)| ((of.group.clone(), *key), *offset))
}

impl Commits {
    /// Raises the known commits to the offsets in `of`, which the entry `op` proves.
    fn raise_known(&mut self, of: &Offsets, op: u64) {
        for (group_partition, offset) in partition_offsets(of) {
            let latest_known = self.known.entry(group_partition).or_insert((offset, op));
            if latest_known.0 < offset {
                *latest_known = (offset, op);
            }
        }
    }

    fn record_attempt(&mut self, of: &Offsets, op: &Op) {
        for (group_partition, offset) in partition_offsets(of) {
            self.attempted.entry(group_partition).or_default().record_attempt(offset, op.index);
        }
        if op.kind == Kind::Invoke {
            self.open.insert(op.process, partition_offsets(of).collect());
            return;
        }
        self.open.remove(&op.process);
        if op.kind == Kind::Info {
            self.unknown.extend(partition_offsets(of));
        }
    }

    /// Records a commit under the epoch in which the member owns the keys. Owners in later epochs
    /// must not start before it.
    fn raise_in_epoch(&mut self, of: &Offsets, owned: &Ownership, op: u64) {
        for (group_partition, offset) in partition_offsets(of)
            .filter(|(group_partition, _)| owned.from.contains_key(&group_partition.1))
        {
            let epochs = self.by_epoch.entry(group_partition).or_default();
            let latest_known = epochs.entry(owned.epoch).or_insert((offset, op));
            *latest_known = (*latest_known).max((offset, op));
        }
    }

    /// The highest offset that was committed before `epoch`, and its entry.
    fn highest_before_epoch(
        &self,
        group_partition: &GroupPartition,
        epoch: i32,
    ) -> Option<(LogOffset, u64)> {
        self.by_epoch.get(group_partition)?.range(..epoch).map(|(_, at)| *at).max()
    }

    /// Whether a commit of `offset`, still open or of unknown outcome, may have taken effect after
    /// a higher one. Seeing that offset is then no regression.
    fn may_have_applied_late(&self, group_partition: &GroupPartition, offset: LogOffset) -> bool {
        let key = (group_partition.clone(), offset);
        let is_unknown =
            self.unknown.contains(&key) || self.open.values().any(|open| open.contains(&key));
        let attempted = self.attempted.get(group_partition);
        is_unknown
            && attempted.is_none_or(|attempted| {
                !attempted.was_observed_before_greater(offset, self.observed.get(&key).copied())
            })
    }
}

/// A member's last assignment, and the commits that were known at that time.
type LastAssignment<'a> = (Option<&'a Ownership>, KnownCommits);

/// Checks that committed offsets do not regress. An offset fetch must return at least what was
/// acknowledged or fetched before it began. A key's new owner must not start before the known
/// commits, including those of earlier owners. Nor may it start beyond the highest attempted
/// commit. Returns the commits that are known at the end.
fn check_commits(ops: &[Op], records: &Records, results: &mut CheckResults) -> KnownCommits {
    let mut commits = Commits::default();
    let mut requested: BTreeMap<Process, KnownCommits> = BTreeMap::new();
    let mut members: BTreeMap<Process, LastAssignment<'_>> = BTreeMap::new();
    // A regression is reported once, however often it is fetched.
    let mut reported = BTreeSet::new();
    for op in ops {
        match (&op.action, op.kind) {
            (Action::Commit(of), kind) => {
                commits.record_attempt(of, op);
                if kind == Kind::Ok {
                    commits.raise_known(of, op.index);
                    if let Some((Some(ownership), _)) = members.get(&op.process)
                        && ownership.group == of.group
                    {
                        commits.raise_in_epoch(of, ownership, op.index);
                    }
                }
            }
            // `Committed` is a fetch of the group's committed offsets.
            (Action::Committed(_), Kind::Invoke) => {
                requested.insert(op.process, commits.known.clone());
            }
            (Action::Committed(of), Kind::Ok) => {
                let before = requested.remove(&op.process).unwrap_or_default();
                for (group_partition, (lower_bound, evidence_entry)) in
                    before.iter().filter(|(at, _)| at.0 == of.group)
                {
                    let observed = of.offsets.get(&group_partition.1).copied();
                    let is_regression = |observed: LogOffset| {
                        observed < *lower_bound
                            && !commits.may_have_applied_late(group_partition, observed)
                    };
                    if observed.is_none_or(is_regression)
                        && reported.insert((group_partition.clone(), *evidence_entry))
                    {
                        results.add_finding(Anomaly::CommitRegress, &[*evidence_entry, op.index], || {
                            let observed = observed.map_or_else(|| "nothing".to_owned(), |at| at.to_string());
                            let (group, key) = group_partition;
                            format!("group {group} had committed {lower_bound} for key {key}, and later {observed}")
                        });
                    }
                }
                for (group_partition, offset) in partition_offsets(of) {
                    commits.observed.entry((group_partition, offset)).or_insert(op.index);
                }
                commits.raise_known(of, op.index);
            }
            (Action::Subscribe(_), Kind::Invoke) => {
                members.insert(op.process, (None, commits.known.clone()));
            }
            (Action::Ownership(ownership), _) => {
                let (last, before) = members.remove(&op.process).unwrap_or_default();
                let is_new = |key: &Key| last.is_none_or(|last| !last.from.contains_key(key));
                for (key, from) in ownership.from.iter().filter(|(key, _)| is_new(key)) {
                    let group_partition = (ownership.group.clone(), *key);
                    check_owner_skips_nothing(
                        op,
                        ownership,
                        (*key, *from),
                        &commits,
                        records,
                        results,
                    );
                    let earlier = commits.highest_before_epoch(&group_partition, ownership.epoch);
                    let known = before.get(&group_partition).copied().max(earlier);
                    let Some((lower_bound, evidence_entry)) =
                        known.filter(|(lower_bound, _)| from < lower_bound)
                    else {
                        continue;
                    };
                    if !commits.may_have_applied_late(&group_partition, *from) {
                        results.add_finding(Anomaly::CommitRegress, &[evidence_entry, op.index], || {
                            format!(
                                "group {} had committed {lower_bound} for key {key}, and a member that got it \
                                 later began at {from}",
                                ownership.group
                            )
                        });
                    }
                }
                members.insert(op.process, (Some(ownership), commits.known.clone()));
            }
            _ => {}
        }
    }
    commits.known
}

/// Checks that a key's new owner skips no record after the highest attempted commit.
fn check_owner_skips_nothing(
    op: &Op,
    ownership: &Ownership,
    (key, from): (Key, LogOffset),
    commits: &Commits,
    records: &Records,
    results: &mut CheckResults,
) {
    let attempted = commits
        .attempted
        .get(&(ownership.group.clone(), key))
        .and_then(IncreasingAttempts::highest);
    let highest = attempted.unwrap_or_default();
    // `versions.at` has the records that were observed in the key, by offset and value.
    let Some(versions) = records.versions.get(&key).filter(|_| highest < from) else { return };
    let mut skipped = versions.at.range((highest, Value::MIN)..(from, Value::MIN));
    if let Some(((offset, value), evidence_entry)) = skipped.next() {
        results.add_finding(Anomaly::PollSkip, &[*evidence_entry, op.index], || {
            format!(
                "a member of group {} that got key {key} began at {from}, and no member had committed more than {highest}: value {value} at offset {offset} was passed over",
                ownership.group
            )
        });
    }
}

/// Checks that every record before a committed offset was delivered to a member of the group.
fn check_committed_were_delivered(
    ops: &[Op],
    records: &Records,
    known: &KnownCommits,
    results: &mut CheckResults,
) {
    let mut members: BTreeMap<&str, BTreeSet<Process>> = BTreeMap::new();
    for op in ops {
        if let Action::Ownership(ownership) = &op.action {
            members.entry(&ownership.group).or_default().insert(op.process);
        }
    }
    for (group, members) in members {
        let seen = records.seen.iter().filter(|seen| members.contains(&seen.process));
        let handled: BTreeSet<(Key, Value)> =
            seen.map(|seen| (seen.key, seen.value)).collect_tree();
        for ((_, key), (committed, evidence_entry)) in
            known.iter().filter(|((of, _), _)| of == group)
        {
            let Some(versions) = records.versions.get(key) else { continue };
            let skipped = versions.at.range(..(*committed, Value::MIN));
            for ((offset, value), op) in
                skipped.filter(|((_, value), _)| !handled.contains(&(*key, *value)))
            {
                results.add_finding(Anomaly::Unhandled, &[*op, *evidence_entry], || {
                    format!(
                        "group {group} committed {committed} for key {key}, and no member was shown \
                         value {value} at offset {offset}"
                    )
                });
            }
        }
    }
}
