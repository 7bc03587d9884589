//! The stored state of a consumer group, and the indexes that are derived from it.
//!
//! Invariants:
//! - Only replayed records change what is stored.
//! - Records of one group may come in any order that compaction leaves: each record is stored
//!   independently of the others, and updates the derived indexes as it is applied.
//!
//! A member's *target* is the partitions that it should end up with, and its *current* assignment
//! is those that it owns or is still revoking (KIP-848).

use super::member::{CurrentAssignment, Member, State, metadata_bytes};
use super::partitions::Partitions;
use super::resends::AssignmentResends;
use super::scan::Scan;
use crate::group::memory::free_if_empty;
use crate::group::offsets::CommitClaim;
use crate::group::record::MemberValue;
use crate::group::{Size, Topic, record};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{PartitionId, TimestampMs};
use std::collections::BTreeMap;

/// A consumer group.
#[derive(Debug)]
pub(in crate::group) struct ConsumerGroup {
    /// Counts the changes of members, subscriptions and topics.
    pub(super) epoch: i32,
    /// The hash of the subscribed topics, as they were at [`Self::epoch`].
    pub(super) metadata_hash: i64,
    /// The epoch that the members' targets were made for.
    pub(super) target_epoch: i32,
    /// When that target was made, or the group was left empty.
    pub(super) target_time: TimestampMs,
    /// The members, by id.
    pub(super) members: BTreeMap<Str, Member>,
    /// The topics that each subscribed regular expression (pattern) matches.
    pub(super) patterns: BTreeMap<Str, record::PatternValue>,

    // The following fields are derived from those above.
    /// The member id for each instance id.
    pub(super) static_members: BTreeMap<Str, Str>,
    /// For each partition, how many members have it assigned or are still revoking it. It exceeds
    /// one only for partitions that members brought from a classic group.
    holders: BTreeMap<PartitionId, u32>,
    /// How many members subscribe to each topic by name.
    topics: BTreeMap<Str, u32>,
    /// Memory that the members' subscriptions take, roughly.
    pub(super) bytes: usize,

    // The following fields are not stored.
    /// Whether topics may have changed since the hash was made.
    pub(super) is_stale: bool,
    /// The unfinished matching of the group's patterns against all topic names, if any.
    pub(super) scan: Option<Scan>,
    /// A pattern matches only the topics that ACLs let one of its subscribers see. For each pattern
    /// that is limited in this way, this has that member's id and rights.
    pub(super) viewers: BTreeMap<Str, (Str, super::Viewer)>,
    /// Tracks which members have not yet confirmed their assignments, so that the assignments are
    /// sent again.
    pub(super) resends: AssignmentResends,
}

impl Default for ConsumerGroup {
    fn default() -> Self {
        Self {
            epoch: 0,
            metadata_hash: 0,
            target_epoch: 0,
            target_time: TimestampMs::NONE,
            members: BTreeMap::new(),
            patterns: BTreeMap::new(),
            static_members: BTreeMap::new(),
            holders: BTreeMap::new(),
            topics: BTreeMap::new(),
            bytes: 0,
            is_stale: true,
            scan: None,
            viewers: BTreeMap::new(),
            resends: AssignmentResends::default(),
        }
    }
}

/// Increments or decrements a count, and removes it at zero.
fn adjust_count<K: Ord + Clone>(counts: &mut BTreeMap<K, u32>, key: &K, is_increment: bool) {
    if is_increment {
        *counts.entry(key.clone()).or_default() += 1;
    } else if let Some(remaining) = counts.get_mut(key) {
        *remaining -= 1;
        if *remaining == 0 {
            counts.remove(key);
        }
    }
}

impl ConsumerGroup {
    /// Estimates the size of the group's description, which lists each partition twice: as
    /// assigned, and as a target.
    pub(in crate::group) fn described_size(&self) -> Size {
        Size { rows: self.members.len() + 2 * self.holders.len(), bytes: self.bytes }
    }

    /// Refuses an OffsetCommit below version 9 from a member of the KIP-848 protocol, because older
    /// versions lack that protocol's error codes.
    pub(in crate::group) fn check_commit_version(
        &self,
        version: i16,
        id: &str,
    ) -> Result<(), ErrorCode> {
        match self.members.get(id) {
            Some(member) if !member.is_classic() && version < 9 => {
                Err(ErrorCode::UnsupportedVersion)
            }
            _ => Ok(()),
        }
    }

    /// Whether this member may commit these offsets now.
    ///
    /// Without a member and an epoch, offsets may be set as long as nobody is in the group.
    pub(in crate::group) fn check_commit(
        &self,
        id: &str,
        claim: &CommitClaim<'_>,
    ) -> Result<(), ErrorCode> {
        if (claim.epoch() < 0 && self.is_empty()) || Mutant::StaleEpochCommits.is_active() {
            return Ok(());
        }
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        let held_since = |topic: &Topic, partition| {
            member.current.as_ref()?.held_since.get(&PartitionId::new(topic.id, partition)).copied()
        };
        let is_valid = claim.is_valid(member.epoch(), member.is_revoking(), held_since);
        if is_valid { Ok(()) } else { Err(member.stale_epoch_error()) }
    }

    /// Checks the member id and epoch of an OffsetFetch request.
    pub(in crate::group) fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), ErrorCode> {
        self.members.get(member).ok_or(ErrorCode::UnknownMemberId)?.check_epoch(epoch)
    }

    /// Whether members of the group read this topic, so that its offsets must stay.
    pub(in crate::group) fn is_subscribed(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
            || self.patterns.values().any(|pattern| {
                pattern.topics.binary_search_by(|name| name.as_str().cmp(topic)).is_ok()
            })
    }

    /// The time from which the retention of offsets counts, for topics without subscribers. For an
    /// empty group, it is when the group became empty. Otherwise it is `TimestampMs::NONE`, and
    /// each offset's commit time counts, as in Kafka.
    pub(in crate::group) fn offset_expiry_start(&self) -> Option<TimestampMs> {
        Some(if self.is_empty() { self.target_time } else { TimestampMs::NONE })
    }

    /// Whether there are no members.
    pub(in crate::group) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The name of the group's state, as Kafka has it.
    pub(in crate::group) fn state_name(&self) -> &'static str {
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch > self.target_epoch {
            "Assigning"
        } else if self.members.values().all(|member| member.is_reconciled(self.target_epoch)) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Whether any member has this partition assigned, or is still revoking it.
    pub(super) fn is_held(&self, partition: &PartitionId) -> bool {
        self.holders.contains_key(partition)
    }

    /// Whether a member other than the one with `assignment` may own the partition.
    pub(super) fn is_held_by_other(
        &self,
        partition: &PartitionId,
        assignment: &CurrentAssignment,
    ) -> bool {
        let is_held_by_member =
            assignment.assigned.contains(partition) || assignment.revoking.contains(partition);
        self.holders.get(partition).is_some_and(|holders| *holders > u32::from(is_held_by_member))
    }

    /// The topics that members subscribe to by name, rather than by pattern.
    pub(super) fn named_topics(&self) -> impl Iterator<Item = &Str> {
        self.topics.keys()
    }

    /// Applies the record with a member's subscription and client details. `None` is a tombstone.
    pub(super) fn set_metadata(&mut self, id: &Str, metadata: Option<MemberValue>) {
        let member = self.members.entry(id.clone()).or_default();
        let has_metadata_record = metadata.is_some();
        let old = std::mem::replace(&mut member.metadata, metadata.unwrap_or_default());
        if std::mem::replace(&mut member.has_metadata_record, has_metadata_record) {
            self.bytes -= metadata_bytes(&old);
            old.topics.iter().for_each(|name| adjust_count(&mut self.topics, name, false));
            if let Some(instance) = &old.instance
                && self.static_members.get(instance) == Some(id)
            {
                self.static_members.remove(instance);
            }
        }
        if has_metadata_record {
            let metadata = &member.metadata;
            self.bytes += metadata_bytes(metadata);
            metadata.topics.iter().for_each(|name| adjust_count(&mut self.topics, name, true));
            if let Some(instance) = &metadata.instance {
                self.static_members.insert(instance.clone(), id.clone());
            }
        }
        self.remove_member_if_deleted(id);
    }

    /// Applies the record with a member's target assignment. `None` is a tombstone.
    pub(super) fn set_target(&mut self, id: &Str, target: Option<Partitions>) {
        self.members.entry(id.clone()).or_default().target = target;
        self.remove_member_if_deleted(id);
    }

    /// Applies the record with a member's current assignment. `None` is a tombstone.
    pub(super) fn set_current(&mut self, id: &Str, current: Option<CurrentAssignment>) {
        let member = self.members.entry(id.clone()).or_default();
        let old = std::mem::replace(&mut member.current, current);
        let new = member.current.as_ref();
        old.iter()
            .flat_map(CurrentAssignment::held)
            .for_each(|partition| adjust_count(&mut self.holders, partition, false));
        new.into_iter()
            .flat_map(CurrentAssignment::held)
            .for_each(|partition| adjust_count(&mut self.holders, partition, true));
        self.remove_member_if_deleted(id);
    }

    /// Removes a member once its metadata, target and current assignment have all been deleted.
    fn remove_member_if_deleted(&mut self, id: &Str) {
        if self.members.get(id).is_some_and(Member::has_no_records) {
            self.members.remove(id);
            self.resends.forget(id);
            free_if_empty(&mut self.members);
            free_if_empty(&mut self.static_members);
            free_if_empty(&mut self.holders);
            free_if_empty(&mut self.topics);
        }
    }

    /// All that has to survive a failover, as text.
    #[cfg(test)]
    pub(in crate::group) fn stored(&self) -> Option<String> {
        let Self { epoch, metadata_hash, target_epoch, target_time, members, patterns, .. } = self;
        let Self { static_members, holders, topics, bytes, .. } = self;
        Some(format!(
            "{epoch} {metadata_hash} {target_epoch} {target_time} {members:?} {patterns:?} {static_members:?} {holders:?} \
             {topics:?} {bytes}"
        ))
    }
}

impl Member {
    /// Checks the epoch that the member sends in an OffsetFetch request.
    fn check_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch == self.epoch() { Ok(()) } else { Err(self.stale_epoch_error()) }
    }

    fn stale_epoch_error(&self) -> ErrorCode {
        if self.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
    }

    /// Whether the member must revoke partitions, and has not confirmed that yet.
    pub(super) fn is_revoking(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.state == State::Revoking)
    }
}
