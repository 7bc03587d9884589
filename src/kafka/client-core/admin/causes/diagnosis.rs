//! Decides which causes the evidence shows. This module does no I/O, and reads no clock.
//!
//! Lag alone is no cause: every consumer has some between two commits. A member is blamed for a
//! partition only if no transaction, quota or rebalance explains it.

use super::words::{self, Member};
use super::{Cause, Explanation};
use crate::admin::positions::{GroupPositions, PartitionPosition};
use crate::admin::{GroupInfo, GroupMember, TopicPartition};
use crate::holds::{Hold, Holds, Owner};
use purlin_admin_api::lag::{Activity, Departure, DepartureReason, Wait};
use purlin_admin_api::load;
use purlin_base::types::ProducerId;
use std::collections::{BTreeMap, BTreeSet};

/// A shorter transaction, rebalance or delay is part of an ordinary day.
const ORDINARY_MS: i64 = 10_000;
/// The milliseconds of delay in each second from which a quota counts as a cause.
const THROTTLED_MS_MIN: f64 = 100.0;
/// So many recent rebalances count as a cause, even if each was short.
const REBALANCES_MIN: usize = 5;
/// How long the loss of a member counts as a cause.
const DEPARTURE_MS_MAX: i64 = 5 * 60_000;
/// The most causes in one explanation.
const CAUSES_MAX: usize = 20;

/// Everything that is known about a group.
pub(super) struct Evidence<'a> {
    pub(super) info: &'a GroupInfo,
    pub(super) positions: &'a GroupPositions,
    /// The open transactions in the partitions of [`partitions_to_search`].
    pub(super) holds: Holds,
    /// The most throttled clients of the cluster.
    pub(super) clients: Vec<load::Client>,
    /// The transactional ids of the producers that have offsets pending.
    pub(super) transactional_ids: BTreeMap<i64, String>,
}

fn wait(partition: &PartitionPosition) -> Option<Wait> {
    partition.detail?.wait
}

/// Whether the group certainly has a record to read.
fn is_behind(partition: &PartitionPosition) -> bool {
    let position = partition.position();
    position.known_lag() > Some(0) && position.age_ms != Some(0)
}

/// Whether the partition has records of which it is unknown whether the group is to read them.
fn is_undecided(partition: &PartitionPosition) -> bool {
    partition.range.is_some() && partition.position().lag.is_none()
}

/// Whether the group is further behind than commits every few seconds explain. Kafka does not tell
/// the age of the next record, so any lag counts there.
fn is_late(partition: &PartitionPosition) -> bool {
    let age_ms = partition.position().age_ms.max(wait(partition).map(|wait| wait.ms));
    is_behind(partition) && (partition.detail.is_none() || age_ms >= Some(ORDINARY_MS))
}

/// The wait of a partition whose offset stands still although its next record can be read.
fn stall(partition: &PartitionPosition) -> Option<Wait> {
    wait(partition).filter(|wait| wait.is_stalled && !wait.is_held && is_behind(partition))
}

/// The producer whose open transaction has a stalled partition's offset pending.
pub(super) fn stalling_producer(partition: &PartitionPosition) -> Option<i64> {
    stall(partition).and(partition.detail?.pending_producer)
}

/// The partitions in which a transaction may block the group.
pub(super) fn partitions_to_search(positions: &GroupPositions) -> Vec<TopicPartition> {
    let all = positions.partitions.iter();
    let suspects = all.filter(|(_, partition)| is_behind(partition) || is_undecided(partition));
    suspects.map(|(name, _)| name.clone()).collect()
}

pub(super) fn may_be_throttled(positions: &GroupPositions) -> bool {
    positions.partitions.values().any(|partition| is_late(partition) || is_undecided(partition))
}

/// Whether the group has read all that it can before the transaction. A group that has committed
/// past the transaction's first offset reads uncommitted records, and is not blocked.
fn stands_at(hold: &Hold, partition: &PartitionPosition) -> bool {
    let Some((start, _)) = partition.range else { return false };
    if is_undecided(partition) {
        return true;
    }
    let gap = hold.first_offset.since(partition.committed.unwrap_or(start).max(start));
    // Until the coordinator has looked, a gap of one is taken for the previous marker.
    gap >= 0 && wait(partition).map_or(gap <= 1, |wait| wait.is_held)
}

impl Evidence<'_> {
    pub(super) fn diagnose(&self) -> Explanation {
        // These are the partitions that a cause has accounted for.
        let mut explained = BTreeSet::new();
        let mut causes = self.transactions(&mut explained);
        causes.extend(self.pending_offsets(&mut explained));
        causes.extend(self.no_members());
        causes.extend(self.rebalance(&mut explained));
        causes.extend(self.quotas(&mut explained));
        causes.extend(self.stuck_members(&explained));
        causes.extend(self.lost_members());
        let mut notes = self.notes();
        if causes.len() > CAUSES_MAX {
            notes.push(format!("{} more causes are not shown", causes.len() - CAUSES_MAX));
            causes.truncate(CAUSES_MAX);
        }
        Explanation { causes, notes }
    }

    fn activity(&self) -> Option<&Activity> {
        self.positions.activity.as_ref()
    }

    fn partitions_where(&self, test: impl Fn(&PartitionPosition) -> bool) -> Vec<&TopicPartition> {
        let matching = self.positions.partitions.iter().filter(|(_, partition)| test(partition));
        matching.map(|(name, _)| name).collect()
    }

    /// Those of a member's partitions that pass the test.
    fn owned_where(
        &self,
        member: &GroupMember,
        test: impl Fn(&PartitionPosition) -> bool,
    ) -> Vec<&TopicPartition> {
        let owned = member.partitions.iter();
        let known = owned.filter_map(|name| self.positions.partitions.get_key_value(name));
        known.filter(|(_, partition)| test(partition)).map(|(name, _)| name).collect()
    }

    /// How long a transaction has been open, or has at least held the group back. It is `None` for
    /// a short one.
    fn blocking_ms(&self, hold: &Hold, partition: &PartitionPosition) -> Option<i64> {
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        if let Some(age_ms) = hold.age_ms.map(signed) {
            return (age_ms >= ORDINARY_MS).then_some(age_ms);
        }
        let waited_ms = wait(partition).map(|wait| wait.ms);
        // Producers may set old timestamps, so those count only once the coordinator has seen the
        // group wait, if it is one that looks.
        let is_credible = hold.owner == Owner::Hanging
            || waited_ms.is_some()
            || self.activity().is_none()
            || is_undecided(partition);
        let by_timestamps = partition.position().age_ms.max(hold.idle_ms.map(signed));
        let ms = waited_ms.max(by_timestamps.filter(|_| is_credible)).unwrap_or(0);
        (ms >= ORDINARY_MS || hold.owner == Owner::Hanging).then_some(ms)
    }

    /// One cause for each transaction that holds the group's next records back.
    fn transactions<'a>(&'a self, explained: &mut BTreeSet<&'a TopicPartition>) -> Vec<Cause> {
        type Blocked<'a> = (&'a Hold, i64, Vec<&'a TopicPartition>);
        let mut by_transaction: BTreeMap<
            (Option<ProducerId>, Option<&TopicPartition>),
            Blocked<'_>,
        > = BTreeMap::new();
        for (name, partition) in &self.positions.partitions {
            let Some(hold) = self.holds.first_in(&name.0, name.1) else { continue };
            let Some(age_ms) = self.blocking_ms(hold, partition) else { continue };
            if stands_at(hold, partition) {
                // A hanging transaction has to be aborted in each partition separately.
                let key = (hold.producer_id, (hold.owner == Owner::Hanging).then_some(name));
                by_transaction.entry(key).or_insert((hold, age_ms, Vec::new())).2.push(name);
                explained.insert(name);
            }
        }
        let blocked = by_transaction.into_values();
        blocked.map(|(hold, age_ms, names)| words::transaction(hold, age_ms, &names)).collect()
    }

    /// One cause for each open transaction that keeps the group's offsets from moving.
    fn pending_offsets<'a>(&'a self, explained: &mut BTreeSet<&'a TopicPartition>) -> Vec<Cause> {
        let mut by_producer: BTreeMap<i64, (i64, Vec<&TopicPartition>)> = BTreeMap::new();
        for (name, partition) in &self.positions.partitions {
            if let Some((producer, wait)) = stalling_producer(partition).zip(stall(partition)) {
                by_producer.entry(producer).or_insert((wait.ms, Vec::new())).1.push(name);
                explained.insert(name);
            }
        }
        let causes = by_producer.into_iter().map(|(producer, (age_ms, names))| {
            let id = self.transactional_ids.get(&producer).map(String::as_str);
            words::pending_offsets(producer, id, age_ms, &names)
        });
        causes.collect()
    }

    fn no_members(&self) -> Option<Cause> {
        if !self.info.members.is_empty() {
            return None;
        }
        let activity = self.activity();
        if activity.is_some_and(|activity| activity.has_standalone_consumer) {
            let stalls = self.positions.partitions.values();
            let stalls = stalls.filter(|partition| stalling_producer(partition).is_none());
            let age_ms = stalls.filter_map(stall).map(|wait| wait.ms).max()?;
            let stalled = self.partitions_where(|partition| stall(partition).is_some());
            return Some(words::standalone_stalled(age_ms, &stalled));
        }
        let last = activity.and_then(|activity| activity.departures.first());
        // A consumer that fails before its first commit leaves no offsets, and so no lag.
        let has_failed_early =
            self.positions.partitions.is_empty() && last.is_some_and(is_involuntary);
        let empty_ms = activity.and_then(|activity| activity.empty_ms);
        (has_failed_early || self.positions.partitions.values().any(is_behind))
            .then(|| words::no_members(empty_ms, last))
    }

    fn rebalance<'a>(&'a self, explained: &mut BTreeSet<&'a TopicPartition>) -> Option<Cause> {
        let GroupInfo { state, members, kind, .. } = self.info;
        let partitions = &self.positions.partitions;
        let is_rebalancing = matches!(
            state.as_str(),
            "PreparingRebalance" | "CompletingRebalance" | "Assigning" | "Reconciling"
        );
        let Some(activity) = self.activity() else {
            let is_cause = is_rebalancing && partitions.values().any(is_late);
            return is_cause.then(|| words::rebalance(&self.info.group, None, &[]));
        };
        let lasted_ms = activity.rebalancing_ms.filter(|ms| is_rebalancing && *ms >= ORDINARY_MS);
        if lasted_ms.is_some() && partitions.values().any(is_behind) {
            let awaited: Vec<&GroupMember> =
                members.iter().filter(|member| activity.awaited.contains(&member.id)).collect();
            // A classic rebalance stops every member. In other groups, the others read on.
            match *kind {
                "classic" => explained.extend(partitions.keys()),
                _ => explained.extend(awaited.iter().flat_map(|member| &member.partitions)),
            }
            let awaited: Vec<Member<'_>> = awaited.into_iter().map(Member::from).collect();
            return Some(words::rebalance(&self.info.group, lasted_ms, &awaited));
        }
        let is_frequent = activity.rebalances >= REBALANCES_MIN && !members.is_empty();
        (is_frequent && partitions.values().any(is_late))
            .then(|| words::frequent_rebalances(activity.rebalances))
    }

    /// One cause for each throttled client that reads a partition in which the group is late.
    fn quotas<'a>(&'a self, explained: &mut BTreeSet<&'a TopicPartition>) -> Vec<Cause> {
        let is_slowed =
            |partition: &PartitionPosition| is_late(partition) || is_undecided(partition);
        let mut causes = Vec::new();
        for client in &self.clients {
            if client.rates.throttled_ms < THROTTLED_MS_MIN || client.left_at.is_some() {
                continue;
            }
            let is_of_group = client.group.as_deref() == Some(self.info.group.as_str());
            // Another application may have the same id and host, such as a producer.
            let is_member = |member: &&GroupMember| {
                client.key.client_id.as_deref() == Some(member.client_id.as_str())
                    && (is_of_group
                        || (client.key.host == member.host && client.rates.bytes_out > 0.0))
            };
            let members = self.info.members.iter().filter(is_member);
            let mut slowed: Vec<&TopicPartition> =
                members.flat_map(|member| self.owned_where(member, is_slowed)).collect();
            if is_of_group && self.activity().is_some_and(|seen| seen.has_standalone_consumer) {
                slowed.extend(self.partitions_where(is_late));
            }
            slowed.retain(|name| !explained.contains(name));
            if !slowed.is_empty() {
                causes.push(words::quota(client, &slowed));
                explained.extend(slowed);
            }
        }
        causes
    }

    /// One cause for each member that is silent or has stalled while records wait for it.
    fn stuck_members(&self, explained: &BTreeSet<&TopicPartition>) -> Vec<Cause> {
        let Some(activity) = self.activity() else { return Vec::new() };
        let mut causes = Vec::new();
        for member in &self.info.members {
            if let Some((_, silent_ms)) = activity.silent.iter().find(|(id, _)| *id == member.id) {
                let behind = self.owned_where(member, is_behind);
                if !behind.is_empty() {
                    causes.push(words::silent(member.into(), *silent_ms, &behind));
                }
                continue;
            }
            let mut stalled = self.owned_where(member, |partition| stall(partition).is_some());
            stalled.retain(|name| !explained.contains(name));
            let partitions =
                || stalled.iter().filter_map(|name| self.positions.partitions.get(*name));
            if let Some(waited_ms) = partitions().filter_map(stall).map(|wait| wait.ms).max() {
                let ages = partitions().filter_map(|partition| partition.detail?.commit_age_ms);
                causes.push(words::stalled(member.into(), waited_ms, ages.min(), &stalled));
            }
        }
        causes
    }

    /// One cause for each member that a late group has recently lost, if others remain.
    fn lost_members(&self) -> Vec<Cause> {
        if self.info.members.is_empty() || !self.positions.partitions.values().any(is_late) {
            return Vec::new();
        }
        let departures = self.activity().into_iter().flat_map(|activity| &activity.departures);
        departures
            .filter(|departure| is_involuntary(departure) && departure.ago_ms < DEPARTURE_MS_MAX)
            .map(words::lost_member)
            .collect()
    }

    /// Says why the lag of some partitions is unknown.
    fn notes(&self) -> Vec<String> {
        let undecided = self.partitions_where(is_undecided);
        let unreachable = self.partitions_where(|partition| partition.range.is_none());
        let mut notes = Vec::new();
        if !undecided.is_empty() {
            notes.push(words::undecided(&undecided));
        }
        if !unreachable.is_empty() {
            notes.push(words::unreachable(&unreachable));
        }
        notes
    }
}

fn is_involuntary(departure: &Departure) -> bool {
    departure.reason != DepartureReason::Left
}
