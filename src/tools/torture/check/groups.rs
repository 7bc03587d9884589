//! Checks consumer groups: committed offsets do not regress, a partition has one owner, and no
//! record is skipped.

use super::records::Records;
use super::results::{Anomaly, CheckResults};
use super::rising::Rising;
use crate::history::{Action, Key, Kind, LogOffset, Offsets, Op, Own, Process, Value};
use purlin_base::ordered::CollectTree as _;
use std::collections::{BTreeMap, BTreeSet};

/// A group and one of its partitions.
type GroupPartition = (String, Key);

/// What is known to be committed, and the entry that says so.
type Known = BTreeMap<GroupPartition, (LogOffset, u64)>;

pub(super) fn check(ops: &[Op], records: &Records, results: &mut CheckResults) {
    check_owners(ops, results);
    let known = check_commits(ops, records, results);
    check_handled(ops, records, &known, results);
}

/// A partition belongs to one member in each epoch, and nobody else can commit what is read of it.
fn check_owners(ops: &[Op], results: &mut CheckResults) {
    let mut owners: BTreeMap<(&str, i32, Key), (&str, u64)> = BTreeMap::new();
    // The owner of each key in its highest epoch so far. An older owner may report late.
    let mut latest: BTreeMap<(&str, Key), (i32, Process, u64)> = BTreeMap::new();
    let mut committing: BTreeMap<Process, (Key, u64)> = BTreeMap::new();
    for op in ops {
        match (&op.action, op.kind) {
            (Action::Own(own), _) => {
                for key in own.from.keys() {
                    let now = (own.epoch, op.process, op.index);
                    let last = latest.entry((&own.group, *key)).or_insert(now);
                    if last.0 <= own.epoch {
                        *last = now;
                    }
                    let ownership_key = (own.group.as_str(), own.epoch, *key);
                    let (owner, since) =
                        *owners.entry(ownership_key).or_insert((&own.member, op.index));
                    if owner != own.member {
                        results.found(Anomaly::OwnedTwice, &[since, op.index], || {
                            let Own { group, epoch, member, .. } = own;
                            format!("in epoch {epoch} of group {group}, {owner} and {member} both have key {key}")
                        });
                    }
                }
            }
            (Action::Commit(of), Kind::Invoke) => {
                committing.remove(&op.process);
                let foreign = of.offsets.keys().find_map(|key| {
                    let (_, owner, since) = latest.get(&(of.group.as_str(), *key))?;
                    (*owner != op.process).then_some((*key, *since))
                });
                committing.extend(foreign.map(|foreign| (op.process, foreign)));
            }
            (Action::Commit(of), kind) => {
                if let (Some((key, since)), Kind::Ok) = (committing.remove(&op.process), kind) {
                    results.found(Anomaly::OwnedTwice, &[since, op.index], || {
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
    known: Known,
    tried: BTreeMap<GroupPartition, Rising<LogOffset>>,
    /// The commits whose outcome is unknown.
    unknown: BTreeSet<(GroupPartition, LogOffset)>,
    open: BTreeMap<Process, Vec<(GroupPartition, LogOffset)>>,
    /// The offsets that were fetched, each with the first entry that showed it.
    observed: BTreeMap<(GroupPartition, LogOffset), u64>,
    /// What the owners of each epoch committed.
    by_epoch: BTreeMap<GroupPartition, BTreeMap<i32, (LogOffset, u64)>>,
}

fn partition_offsets(of: &Offsets) -> impl Iterator<Item = (GroupPartition, LogOffset)> {
    of.offsets.iter().map(|(key, offset)| ((of.group.clone(), *key), *offset))
}

impl Commits {
    fn raise(&mut self, of: &Offsets, op: u64) {
        for (group_partition, offset) in partition_offsets(of) {
            let now = self.known.entry(group_partition).or_insert((offset, op));
            if now.0 < offset {
                *now = (offset, op);
            }
        }
    }

    fn record_attempt(&mut self, of: &Offsets, op: &Op) {
        for (group_partition, offset) in partition_offsets(of) {
            self.tried.entry(group_partition).or_default().note(offset, op.index);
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

    /// Records a commit by the key's owner in an epoch. It precedes the owners of later epochs.
    fn raise_in_epoch(&mut self, of: &Offsets, owned: &Own, op: u64) {
        for (group_partition, offset) in partition_offsets(of)
            .filter(|(group_partition, _)| owned.from.contains_key(&group_partition.1))
        {
            let epochs = self.by_epoch.entry(group_partition).or_default();
            let now = epochs.entry(owned.epoch).or_insert((offset, op));
            *now = (*now).max((offset, op));
        }
    }

    /// The highest offset that was committed before `epoch`, and its entry.
    fn before_epoch(
        &self,
        group_partition: &GroupPartition,
        epoch: i32,
    ) -> Option<(LogOffset, u64)> {
        self.by_epoch.get(group_partition)?.range(..epoch).map(|(_, at)| *at).max()
    }

    /// Whether an offset may be a commit that took effect after a later one.
    fn may_be_late(&self, group_partition: &GroupPartition, offset: LogOffset) -> bool {
        let key = (group_partition.clone(), offset);
        let is_unknown =
            self.unknown.contains(&key) || self.open.values().any(|open| open.contains(&key));
        let tried = self.tried.get(group_partition);
        is_unknown
            && tried.is_none_or(|tried| !tried.was_before(offset, self.observed.get(&key).copied()))
    }
}

/// A member's last assignment, and the commits that were known at that time.
type LastReport<'a> = (Option<&'a Own>, Known);

/// Checks that an offset fetch returns at least what was acknowledged or fetched before it began. A
/// key's new owner must start at or after that and the commits of earlier owners, and not beyond
/// the highest attempted commit. Returns the commits that are known at the end.
fn check_commits(ops: &[Op], records: &Records, results: &mut CheckResults) -> Known {
    let mut commits = Commits::default();
    let mut requested: BTreeMap<Process, Known> = BTreeMap::new();
    let mut members: BTreeMap<Process, LastReport<'_>> = BTreeMap::new();
    // A regression is reported once, however often it is fetched.
    let mut reported = BTreeSet::new();
    for op in ops {
        match (&op.action, op.kind) {
            (Action::Commit(of), kind) => {
                commits.record_attempt(of, op);
                if kind == Kind::Ok {
                    commits.raise(of, op.index);
                    if let Some((Some(own), _)) = members.get(&op.process)
                        && own.group == of.group
                    {
                        commits.raise_in_epoch(of, own, op.index);
                    }
                }
            }
            (Action::Committed(_), Kind::Invoke) => {
                requested.insert(op.process, commits.known.clone());
            }
            (Action::Committed(of), Kind::Ok) => {
                let before = requested.remove(&op.process).unwrap_or_default();
                for (group_partition, (least, since)) in
                    before.iter().filter(|(at, _)| at.0 == of.group)
                {
                    let observed = of.offsets.get(&group_partition.1).copied();
                    let is_less = |observed: LogOffset| {
                        observed < *least && !commits.may_be_late(group_partition, observed)
                    };
                    if observed.is_none_or(is_less)
                        && reported.insert((group_partition.clone(), *since))
                    {
                        results.found(Anomaly::CommitRegress, &[*since, op.index], || {
                            let observed = observed.map_or_else(|| "nothing".to_owned(), |at| at.to_string());
                            let (group, key) = group_partition;
                            format!("group {group} had committed {least} for key {key}, and later {observed}")
                        });
                    }
                }
                for (group_partition, offset) in partition_offsets(of) {
                    commits.observed.entry((group_partition, offset)).or_insert(op.index);
                }
                commits.raise(of, op.index);
            }
            (Action::Subscribe(_), Kind::Invoke) => {
                members.insert(op.process, (None, commits.known.clone()));
            }
            (Action::Own(own), _) => {
                let (last, before) = members.remove(&op.process).unwrap_or_default();
                let is_new = |key: &Key| last.is_none_or(|last| !last.from.contains_key(key));
                for (key, from) in own.from.iter().filter(|(key, _)| is_new(key)) {
                    let group_partition = (own.group.clone(), *key);
                    check_start(op, own, (*key, *from), &commits, records, results);
                    let earlier = commits.before_epoch(&group_partition, own.epoch);
                    let known = before.get(&group_partition).copied().max(earlier);
                    let Some((least, since)) = known.filter(|(least, _)| from < least) else {
                        continue;
                    };
                    if !commits.may_be_late(&group_partition, *from) {
                        results.found(Anomaly::CommitRegress, &[since, op.index], || {
                            format!(
                                "group {} had committed {least} for key {key}, and a member that got it \
                                 later began at {from}",
                                own.group
                            )
                        });
                    }
                }
                members.insert(op.process, (Some(own), commits.known.clone()));
            }
            _ => {}
        }
    }
    commits.known
}

/// Checks that a key's new owner skips no record after the highest attempted commit.
fn check_start(
    op: &Op,
    own: &Own,
    (key, from): (Key, LogOffset),
    commits: &Commits,
    records: &Records,
    results: &mut CheckResults,
) {
    let tried = commits.tried.get(&(own.group.clone(), key)).and_then(Rising::most);
    let most = tried.unwrap_or_default();
    let Some(versions) = records.versions.get(&key).filter(|_| most < from) else { return };
    let mut passed = versions.at.range((most, Value::MIN)..(from, Value::MIN));
    if let Some(((offset, value), since)) = passed.next() {
        results.found(Anomaly::PollSkip, &[*since, op.index], || {
            format!(
                "a member of group {} that got key {key} began at {from}, and no member had committed more than {most}: value {value} at offset {offset} was passed over",
                own.group
            )
        });
    }
}

/// Every record before a committed offset was shown to a member of the group.
fn check_handled(ops: &[Op], records: &Records, known: &Known, results: &mut CheckResults) {
    let mut members: BTreeMap<&str, BTreeSet<Process>> = BTreeMap::new();
    for op in ops {
        if let Action::Own(own) = &op.action {
            members.entry(&own.group).or_default().insert(op.process);
        }
    }
    for (group, members) in members {
        let seen = records.seen.iter().filter(|seen| members.contains(&seen.process));
        let handled: BTreeSet<(Key, Value)> =
            seen.map(|seen| (seen.key, seen.value)).collect_tree();
        for ((_, key), (committed, since)) in known.iter().filter(|((of, _), _)| of == group) {
            let Some(versions) = records.versions.get(key) else { continue };
            let passed = versions.at.range(..(*committed, Value::MIN));
            for ((offset, value), op) in
                passed.filter(|((_, value), _)| !handled.contains(&(*key, *value)))
            {
                results.found(Anomaly::Unhandled, &[*op, *since], || {
                    format!(
                        "group {group} committed {committed} for key {key}, and no member was shown \
                         value {value} at offset {offset}"
                    )
                });
            }
        }
    }
}
