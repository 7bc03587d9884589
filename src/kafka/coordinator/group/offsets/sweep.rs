//! Removes offsets that have expired or whose topic was deleted. A group without members is removed
//! with its last offset.
//!
//! A sweep scans the groups in order, a bounded part in each tick. A sweep for expired offsets
//! begins once every check interval, and one for deleted topics begins at once.
//!
//! An offset expires when nobody has read its topic for the retention time. That happens if its
//! group was empty for that long (KIP-211), or if the members do not subscribe to the topic. The
//! offsets of a pipeline (a connector that Purlin runs) never expire, because its progress must
//! last until the pipeline is deleted.
//!
//! A *shard* is the coordinator's state for one partition of the offsets topic. A *step* is one
//! call of the shard's state machine, whose records are appended together.

use super::store::{StoredOffset, may_be_same_topic};
use crate::group::Groups;
use crate::group::step::Step;
use crate::group::table::{Group, GroupTable};
use crate::group::timers::Timer;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::types::point::PIPELINE_GROUP_PREFIX;
use purlin_base::types::{PartitionIndex, TimestampMs, TopicId};
use std::collections::BTreeSet;
use std::ops::Bound;

/// The most offsets that one step of a sweep examines.
pub(crate) const GROUP_SWEEP_OFFSETS_PER_STEP: usize = 1_000;
/// The pause between two steps of a sweep.
const GROUP_SWEEP_PAUSE_MS: i64 = 5;

/// The sweep that is under way, and what the next one is for.
#[derive(Debug, Default)]
pub(super) struct Sweeps {
    current: Option<Sweep>,
    /// The topics that were deleted since the current sweep began. `Some` requests another sweep,
    /// even if the set is empty.
    deleted: Option<BTreeSet<Str>>,
    /// When the next sweep for expired offsets is due, on the monotonic clock.
    expiry_due_ms: i64,
    /// The longest offset retention that any node is set to. Offsets are kept at least this long,
    /// even if this node's setting is shorter.
    retention_ms_min: i64,
    /// Whether no offsets may expire for now, because the wall clock is not trusted.
    is_expiry_suspended: bool,
}

/// The position and purpose of one sweep.
#[derive(Debug, Default)]
struct Sweep {
    /// The sweep resumes at the first group whose name is not less than this.
    group: Str,
    /// The last offset of that group that was looked at.
    after: Option<(Str, PartitionIndex)>,
    /// Whether to look for expired offsets, too.
    removes_expired: bool,
    /// The names of the deleted topics for which this sweep was requested.
    deleted: BTreeSet<Str>,
}

impl Groups {
    /// Keeps offsets for at least `retention_ms_min`, or indefinitely while `is_suspended`.
    pub(crate) fn limit_offset_expiry(&mut self, retention_ms_min: i64, is_suspended: bool) {
        self.table.offsets.sweeps.retention_ms_min = retention_ms_min;
        self.table.offsets.sweeps.is_expiry_suspended = is_suspended;
    }

    /// Schedules the first sweep for expired offsets. It waits for one interval, because members
    /// need time to return to a cluster that was down.
    pub(in crate::group) fn start_offset_expiry(&mut self, step: &Step<'_>) {
        let due_ms = step.now.monotonic_ms.saturating_add(self.config.offsets_retention_check_ms);
        self.table.offsets.sweeps.expiry_due_ms = due_ms;
        self.timers.set(Timer::OffsetExpiry, due_ms);
    }

    /// Schedules the removal of the offsets of deleted topics.
    pub(in crate::group) fn sweep_deleted_topics(
        &mut self,
        step: &mut Step<'_>,
        deleted: &BTreeSet<(Str, TopicId)>,
    ) {
        let known = deleted.iter().filter(|(name, _)| self.table.offsets.store.contains_name(name));
        let names: BTreeSet<Str> = known.map(|(name, _)| name.detach()).collect_tree();
        if !names.is_empty() {
            self.request_sweep(step, names);
        }
    }

    /// Schedules the removal of the offsets of topics that were deleted while this shard had no
    /// coordinator.
    pub(in crate::group) fn sweep_missing_topics(&mut self, step: &mut Step<'_>) {
        self.request_sweep(step, BTreeSet::new());
    }

    fn request_sweep(&mut self, step: &mut Step<'_>, deleted: BTreeSet<Str>) {
        self.table.offsets.sweeps.deleted.get_or_insert_default().extend(deleted);
        // The sweep writes tombstones, and this step has not checked that the shard can write. So
        // it is left to a timer that is due at once.
        self.timers.set(Timer::OffsetExpiry, step.now.monotonic_ms);
    }

    /// Continues the current sweep, or begins the next one.
    pub(in crate::group) fn expire_offsets(&mut self, step: &mut Step<'_>) {
        let now_ms = step.now.monotonic_ms;
        let check_ms = self.config.offsets_retention_check_ms;
        let sweeps = &mut self.table.offsets.sweeps;
        let mut sweep = sweeps.current.take().unwrap_or_else(|| {
            let removes_expired = now_ms >= sweeps.expiry_due_ms;
            if removes_expired {
                sweeps.expiry_due_ms = now_ms.saturating_add(check_ms);
            }
            let deleted = sweeps.deleted.take().unwrap_or_default();
            Sweep { removes_expired, deleted, ..Default::default() }
        });
        sweep.removes_expired &= !sweeps.is_expiry_suspended;
        self.table.offsets.recreated.expire(step.now);
        let is_done = self.advance_sweep(step, &mut sweep);
        let sweeps = &mut self.table.offsets.sweeps;
        let due_ms = if is_done && sweeps.deleted.is_none() {
            sweeps.expiry_due_ms
        } else {
            // The pause lets requests use the shard between steps.
            now_ms.saturating_add(GROUP_SWEEP_PAUSE_MS)
        };
        sweeps.current = (!is_done).then_some(sweep);
        self.timers.set(Timer::OffsetExpiry, due_ms);
    }

    /// Runs one step of a sweep. Returns whether the sweep is complete.
    fn advance_sweep(&mut self, step: &mut Step<'_>, sweep: &mut Sweep) -> bool {
        let mut budget = GROUP_SWEEP_OFFSETS_PER_STEP;
        while budget > 0 && !step.should_yield() {
            let from = (Bound::Included(sweep.group.as_str()), Bound::Unbounded);
            let Some((name, _)) = self.table.groups.range::<str, _>(from).next() else {
                return true;
            };
            let name = name.clone();
            if name != sweep.group {
                sweep.group = name.clone();
                sweep.after = None;
            }
            budget -= 1;
            let is_group_done = self.sweep_group(step, sweep, &mut budget);
            if is_group_done {
                if sweep.removes_expired && self.table.has_no_members_or_offsets(&name) {
                    self.write_group_tombstones(step, &name);
                }
                // Appending a zero byte gives the smallest string that sorts after the name.
                sweep.group = format!("{name}\0").into();
                sweep.after = None;
            }
        }
        false
    }

    /// Sweeps offsets of the current group. Returns whether it reached the last one.
    fn sweep_group(&mut self, step: &mut Step<'_>, sweep: &mut Sweep, budget: &mut usize) -> bool {
        let name = sweep.group.clone();
        let Some(group) = self.table.groups.get(&name) else { return true };
        let removes_expired = sweep.removes_expired && !name.starts_with(PIPELINE_GROUP_PREFIX);
        let offset_expiry_start = if removes_expired { group.offset_expiry_start() } else { None };
        let retention_ms =
            self.config.offsets_retention_ms.max(self.table.offsets.sweeps.retention_ms_min);
        let mut to_delete = Vec::new();
        let mut topic: Option<TopicState> = None;
        let mut is_group_done = true;
        for (name, partition, committed) in
            self.table.offsets.store.of_group(&name, sweep.after.as_ref())
        {
            if *budget == 0 {
                is_group_done = false;
                break;
            }
            *budget -= 1;
            let state = match topic.take() {
                Some(state) if state.name == *name => state,
                _ => TopicState::new(step, sweep, group, name),
            };
            let counted_ms = |since| {
                step.topics.counted_ms(committed.topic_id(), partition, since, step.now.time)
            };
            let is_expired = !state.is_subscribed
                && offset_expiry_start.is_some_and(|since| {
                    is_expired(committed, since, step.now.time, retention_ms, counted_ms)
                });
            // A group that is "empty and convertible" has no members. While it has some that
            // subscribe to a deleted topic, they may commit their old positions to a new topic of
            // that name. `recreated` remembers the offset that is deleted here, so that such a
            // commit can be recognised and refused.
            if state.is_of_deleted_topic(committed)
                && state.is_subscribed
                && !group.is_empty_and_convertible()
            {
                self.table.offsets.recreated.note(
                    step.now,
                    &sweep.group,
                    name,
                    partition,
                    committed,
                );
            }
            if is_expired || state.is_of_deleted_topic(committed) {
                to_delete.push((name.clone(), partition));
            }
            topic = Some(state);
            sweep.after = Some((name.clone(), partition));
        }
        for (topic, partition) in to_delete {
            // An offset is left alone while an open transaction has written to its partition,
            // because the tombstone would delete the transaction's offset too.
            if !self.table.offsets.pending.has(&name, &topic, partition) {
                self.table.delete_offset(step, &name, &topic, partition);
            }
        }
        is_group_done
    }
}

impl GroupTable {
    /// Whether a group has neither members nor offsets.
    fn has_no_members_or_offsets(&self, name: &Str) -> bool {
        self.groups.get(name).is_some_and(Group::is_empty_and_convertible)
            && self.offsets.first_offset(name).is_none()
    }
}

impl Group {
    /// The time from which offsets of unsubscribed topics expire, or `None` if none may expire.
    fn offset_expiry_start(&self) -> Option<TimestampMs> {
        match self {
            Self::Classic(group) => group.offset_expiry_start(),
            Self::Consumer(group) => group.offset_expiry_start(),
            Self::Streams(group) => Some(group.offset_expiry_start()),
            Self::Share(_) => None,
        }
    }
}

/// A topic, as the sweep sees it for one group.
struct TopicState {
    name: Str,
    /// The id that it has now.
    id: Option<TopicId>,
    /// Whether a topic of this name was deleted, even if it has been created again.
    was_name_deleted: bool,
    /// Whether the group's members subscribe to the topic.
    is_subscribed: bool,
}

impl TopicState {
    fn new(step: &Step<'_>, sweep: &Sweep, group: &Group, name: &Str) -> Self {
        Self {
            name: name.clone(),
            id: step.topics.by_name(name).map(|topic| topic.id),
            was_name_deleted: sweep.deleted.contains(name),
            is_subscribed: group.is_subscribed(name),
        }
    }

    /// Whether the offset's topic was deleted. An offset without a topic id is removed when any
    /// topic of that name is deleted.
    fn is_of_deleted_topic(&self, committed: &StoredOffset) -> bool {
        let is_same = self.id.is_some_and(|id| may_be_same_topic(id, committed.topic_id()));
        !is_same || (self.was_name_deleted && committed.topic_id().is_zero())
    }
}

/// Whether an offset is past its own expiry time or, without one, past the retention.
/// `counted_ms(since)` is the time from `since` to now, without the periods in which the topic's
/// retention was paused or its mirror was out of sync.
fn is_expired(
    committed: &StoredOffset,
    offset_expiry_start: TimestampMs,
    now: TimestampMs,
    retention_ms: i64,
    counted_ms: impl Fn(TimestampMs) -> i64,
) -> bool {
    match committed.expire_time() {
        Some(time) => now >= time,
        None => counted_ms(offset_expiry_start.max(committed.commit_time)) >= retention_ms,
    }
}
