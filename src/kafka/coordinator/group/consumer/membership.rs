//! Changes the subscription, assignment and membership of one member of a consumer group. Members
//! of the classic protocol and of KIP-848's use this code. A `Step` is the handling of one request
//! or timer, and collects the records that it appends. The *target* is the assignment that the
//! group is moving to, and `owned` is what a member reports to have now.

use super::ConsumerGroups;
use super::member::{CurrentAssignment, EPOCH_STATIC_LEAVE, State};
use super::partitions::Partitions;
use super::reconcile::reconcile;
use crate::group::offsets::CommitClaim;
use crate::group::record::{MemberValue, Record};
use crate::group::step::Step;
use crate::group::table::Group;
use crate::group::timers::Timer;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::types::{PartitionId, TopicId};
use std::collections::BTreeSet;

impl ConsumerGroups<'_> {
    /// Stores a member's new metadata, if any, updates the group's target, and reconciles the
    /// member. Returns whether its assignment changed.
    pub(super) fn update_member(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        id: &Str,
        metadata: Option<MemberValue>,
        owned: Option<&Partitions>,
    ) -> bool {
        let mut is_resubscribed = false;
        if let Some(metadata) = metadata {
            // `has_metadata_record` says that the member's metadata has been stored before.
            let old =
                self.table.consumer_member(group, id).filter(|member| member.has_metadata_record);
            let had_pattern = old.is_some_and(|old| old.metadata.pattern.is_some());
            let is_other_pattern = old.is_none_or(|old| old.metadata.pattern != metadata.pattern);
            let is_other_subscription =
                is_other_pattern || old.is_none_or(|old| old.metadata.topics != metadata.topics);
            let has_pattern = metadata.pattern.is_some();
            is_resubscribed = is_other_subscription;
            let assignor = self.assignor_of(group);
            let name = group.clone();
            let member = id.clone();
            self.table.write(step, &Record::Member { group: name, member, value: Some(metadata) });
            if is_other_pattern && had_pattern {
                self.drop_unused_patterns(step, group);
            }
            if is_other_pattern && has_pattern {
                // This limits the pattern to the topics that the request's sender may describe.
                self.update_viewer(step, group, id);
                self.look_up_new_patterns(step, group);
            }
            if is_other_subscription || assignor != self.assignor_of(group) {
                self.bump_epoch(step, group);
            }
        }
        self.update_viewer(step, group, id);
        self.refresh_topics(step, group);
        self.refresh_target(step, group);
        let is_reassigned = self.reconcile_member(step, group, id, owned).unwrap_or(false);
        let has_revoked = is_resubscribed && self.revoke_unsubscribed(step, group, id).is_some();
        is_reassigned || has_revoked
    }

    /// Revokes the partitions of topics that the member no longer subscribes to. This is needed
    /// only for a member that is already revoking other partitions. `reconcile` leaves such a
    /// member's assignment unchanged until that revocation ends, so it would keep the unsubscribed
    /// topics until then. Returns `None` if nothing changes.
    fn revoke_unsubscribed(&mut self, step: &mut Step<'_>, name: &Str, id: &Str) -> Option<()> {
        let Some(Group::Consumer(group)) = self.table.groups.get(name) else { return None };
        let member = group.members.get(id).filter(|member| member.is_revoking())?;
        let pattern =
            member.metadata.pattern.as_ref().and_then(|pattern| group.patterns.get(pattern));
        let names = member
            .metadata
            .topics
            .iter()
            .chain(pattern.into_iter().flat_map(|pattern| &pattern.topics));
        let subscribed: BTreeSet<TopicId> =
            names.filter_map(|name| Some(step.topics.by_name(name)?.id)).collect_tree();
        let mut current = member.current.clone()?;
        let (kept, lost): (Partitions, Partitions) =
            current.assigned.iter().copied().partition(|id| subscribed.contains(&id.topic_id));
        if lost.is_empty() {
            return None;
        }
        current.assigned = kept;
        current.revoking.extend(lost);
        self.write_current(step, name, id, &current);
        Some(())
    }

    fn assignor_of(&self, group: &str) -> Option<String> {
        let Group::Consumer(group) = self.table.groups.get(group)? else { return None };
        Some(group.assignor(self.config).to_owned())
    }

    /// Moves the member's current assignment towards its target. Returns whether its assigned
    /// partitions changed, or `None` if nothing was written.
    fn reconcile_member(
        &mut self,
        step: &mut Step<'_>,
        name: &Str,
        id: &Str,
        owned: Option<&Partitions>,
    ) -> Option<bool> {
        let group = self.table.consumer_group_mut(name)?;
        let member = group.members.get(id)?;
        if member.is_reconciled(group.target_epoch) {
            return None;
        }
        let no_partitions = Partitions::new();
        let target = member.target.as_ref().unwrap_or(&no_partitions);
        let before = member.current.clone().unwrap_or_default();
        let is_held = |partition: &_| group.is_held_by_other(partition, &before);
        let next = reconcile(&before, group.target_epoch, target, owned, is_held);
        let next = next.filter(|next| Some(next) != member.current.as_ref())?;
        let is_classic = member.is_classic();
        let timeout_ms = i64::from(member.metadata.rebalance_timeout_ms);
        let is_revoking = next.state == State::Revoking;
        self.write_current(step, name, id, &next);
        // The rebalance timer runs while the member revokes. For a classic member, the JoinGroup,
        // SyncGroup and Heartbeat handlers set that timer instead.
        if !is_classic {
            let timer = Timer::Rebalance { group: name.clone(), member: id.clone() };
            if is_revoking {
                self.timers.set(timer, step.now.monotonic_ms + timeout_ms);
            } else {
                self.timers.clear(&timer);
            }
        }
        Some(next.assigned != before.assigned)
    }

    /// Writes the record of the member's current assignment.
    pub(super) fn write_current(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        member: &Str,
        current: &CurrentAssignment,
    ) {
        let group = group.clone();
        let member = member.clone();
        let value = Some(current.to_record());
        self.table.write(step, &Record::CurrentMember { group, member, value });
    }

    /// Handles an offset commit that moves some partitions' offsets backwards. From now on, those
    /// partitions refuse commits from the member's earlier epochs. Without that, a delayed commit
    /// from such an epoch could undo the rewind. `held_since` has the oldest epoch that may commit
    /// each partition.
    pub(in crate::group) fn record_consumer_rewinds(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        id: &Str,
        claim: &CommitClaim<'_>,
    ) {
        let Some(old) =
            self.table.consumer_member(group, id).and_then(|member| member.current.as_ref())
        else {
            return;
        };
        let mut rewound = (claim
            .rewinds()
            .map(|(topic, partition)| PartitionId::new(topic.id, partition)))
        .filter(|partition| old.held_since.get(partition).is_some_and(|since| *since < old.epoch))
        .peekable();
        if rewound.peek().is_some() {
            let mut new = old.clone();
            new.held_since.extend(rewound.map(|partition| (partition, old.epoch)));
            self.write_current(step, group, id, &new);
        }
    }

    /// Replaces a static member with its next instance, which inherits its assignment at epoch 0.
    pub(super) fn replace_member(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        old: &Str,
        new: &Str,
    ) {
        let Some(member) = self.table.consumer_member(group, old).cloned() else { return };
        self.delete_member(step, group, old);
        let value = Some(member.metadata);
        let name = group.clone();
        let id = new.clone();
        self.table.write(step, &Record::Member { group: name, member: id, value });
        self.write_target(step, group, new.clone(), &member.target.unwrap_or_default());
        let current =
            CurrentAssignment { epoch: 0, previous_epoch: 0, ..member.current.unwrap_or_default() };
        self.write_current(step, group, new, &current);
    }

    /// Marks a static member as temporarily gone. It keeps its assignment until its session ends.
    pub(super) fn leave_temporarily(&mut self, step: &mut Step<'_>, group: &Str, id: &Str) {
        let Some(member) = self.table.consumer_member(group, id) else { return };
        let current = CurrentAssignment {
            epoch: EPOCH_STATIC_LEAVE,
            state: State::Stable,
            revoking: Partitions::new(),
            ..member.current.clone().unwrap_or_default()
        };
        self.write_current(step, group, id, &current);
        self.timers.clear(&Timer::Rebalance { group: group.clone(), member: id.clone() });
    }

    /// Removes a member that has left or timed out.
    pub(super) fn fence_member(&mut self, step: &mut Step<'_>, group: &Str, id: &Str) {
        if self.try_downgrade_to_classic(step, group, Some(id)) {
            return;
        }
        self.delete_member(step, group, id);
        self.bump_epoch_after_leave(step, group);
    }

    /// Raises the group epoch after members left, so that their partitions are reassigned.
    fn bump_epoch_after_leave(&mut self, step: &mut Step<'_>, name: &Str) {
        self.drop_unused_patterns(step, name);
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        // The subscribed topics are not recomputed here. The next heartbeat does that once, for all
        // members that have left by then.
        group.is_stale = true;
        let emptied = group.is_empty();
        // An empty group stores the topic hash 0, which stands for no topics, so that a later check
        // finds no change and does not raise the epoch again.
        let hash = if emptied { 0 } else { group.metadata_hash };
        let epoch = group.epoch.saturating_add(1);
        self.write_epoch(step, name, epoch, hash);
        // The target epoch's record has a time. It is written for an empty group too, to record
        // when the group became empty.
        if emptied {
            self.write_target_epoch(step, name, epoch);
        }
    }

    /// Writes tombstones for a member's records, and clears its timers.
    pub(super) fn delete_member(&mut self, step: &mut Step<'_>, name: &Str, id: &Str) {
        let group = name.clone();
        let member = id.clone();
        self.table.write(step, &Record::CurrentMember { group, member, value: None });
        let group = name.clone();
        let member = id.clone();
        self.table.write(step, &Record::TargetMember { group, member, value: None });
        let group = name.clone();
        let member = id.clone();
        self.table.write(step, &Record::Member { group, member, value: None });
        self.clear_timers(name, id);
    }

    fn clear_timers(&mut self, group: &Str, member: &Str) {
        let group = group.clone();
        let member = member.clone();
        self.timers.clear(&Timer::Rebalance { group: group.clone(), member: member.clone() });
        self.timers.clear(&Timer::Session { group, member });
    }

    /// Starts or restarts a member's session timeout.
    pub(super) fn start_session(
        &mut self,
        step: &Step<'_>,
        group: &Str,
        member: &Str,
        timeout_ms: i32,
    ) {
        let timer = Timer::Session { group: group.clone(), member: member.clone() };
        self.timers.set(timer, step.now.monotonic_ms + i64::from(timeout_ms));
    }

    /// Removes a member whose session has timed out.
    pub(in crate::group) fn consumer_session_ended(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        member: &Str,
    ) {
        if self.table.consumer_member(group, member).is_some() {
            self.fence_member(step, group, member);
        }
    }

    /// Removes a member that did not revoke its partitions in time, or a member of the classic
    /// protocol that did not join or sync in time.
    pub(in crate::group) fn consumer_rebalance_timed_out(
        &mut self,
        step: &mut Step<'_>,
        group: &Str,
        member: &Str,
    ) {
        let existing = self.table.consumer_member(group, member);
        if existing.is_some_and(|member| member.is_classic() || member.is_revoking()) {
            self.fence_member(step, group, member);
        }
    }

    /// Gives the members of all consumer groups a new session.
    pub(in crate::group) fn start_consumer_timers(&mut self, step: &Step<'_>) {
        let now_ms = step.now.monotonic_ms;
        for (name, group) in &self.table.groups {
            let Group::Consumer(group) = group else { continue };
            let default_ms = self.config.consumer_session_ms(step.topics, name);
            for (id, member) in &group.members {
                let group = name.clone();
                let member_id = id.clone();
                let session_ms = member
                    .metadata
                    .classic
                    .as_ref()
                    .map_or(default_ms, |classic| classic.session_timeout_ms);
                let timer = Timer::Session { group: group.clone(), member: member_id.clone() };
                self.timers.set(timer, now_ms + i64::from(session_ms));
                if member.is_revoking() && !member.is_classic() {
                    let timeout_ms = i64::from(member.metadata.rebalance_timeout_ms);
                    let timer = Timer::Rebalance { group, member: member_id };
                    self.timers.set(timer, now_ms + timeout_ms);
                }
            }
            if group.members.values().any(|member| member.metadata.pattern.is_some()) {
                self.timers.set(Timer::Patterns { group: name.clone() }, now_ms);
            }
        }
    }
}
