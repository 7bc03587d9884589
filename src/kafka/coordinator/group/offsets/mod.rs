//! Committed offsets: kept, fetched, deleted, expired.
//!
//! A group needs no members to have offsets: a consumer that assigns its own partitions may commit
//! too, and its first commit creates the group.
//!
//! Invariants:
//! - An acknowledged offset stays until it is deleted, or has been unused for the retention time.
//! - An offset belongs to one topic by id: a topic of the same name that was made later begins
//!   anew.
//!
//! | where | what |
//! |---|---|
//! | `store` | the offsets in memory |
//! | `pending` | offsets of open transactions |
//! | `commit` | OffsetCommit and TxnOffsetCommit |
//! | `claim` | the commits that a member's epoch allows |
//! | `fetch` | OffsetFetch, and all offsets for the catalog of tiered storage |
//! | `copied` | offsets from another cluster |
//! | `recreated` | commits that are meant for a deleted topic of the same name |
//! | `unread` | counts of records that were deleted before the group had read them |
//! | `delete` | OffsetDelete, and the end of a group |
//! | `sweep` | offsets that expired or whose topic is gone, and groups that have nothing left |

mod claim;
mod commit;
mod copied;
mod delete;
mod fetch;
#[cfg(test)]
mod life;
mod pending;
mod recreated;
mod store;
mod sweep;
#[cfg(test)]
pub(super) mod tests;
mod unread;

pub(super) use claim::CommitClaim;
pub use copied::{CopyMode, GroupType};
pub use fetch::{PartitionOffset, TopicOffsets};
pub(crate) use recreated::DELETED_TOPIC_ERROR;
pub use unread::UnreadCount;

use super::Groups;
use super::record::{OffsetKey, OffsetValue};
use super::table::{Group, GroupTable};
use crate::admission::Shortage;
use crate::machine::Topic;
use purlin_base::protocol::messages::offset_commit::{OffsetCommitPartition, OffsetCommitRequest};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::{Offset, PartitionIndex, ProducerId, TopicId};
use store::Store;

/// The committed offsets of one shard (a partition of `__consumer_offsets`).
#[derive(Debug, Default)]
pub(super) struct Offsets {
    store: Store,
    /// Offsets that were committed in transactions which are still open.
    pending: pending::PendingOffsets,
    /// The progress of the scans that remove expired offsets and those of deleted topics.
    sweeps: sweep::Sweeps,
    /// Each group's last offsets in deleted topics. They help to recognise a late commit that is
    /// meant for a deleted topic, and not for a new one of the same name.
    recreated: recreated::DeletedTopicPositions,
}

impl Offsets {
    /// The estimated memory of the committed and the pending offsets.
    pub(super) fn bytes(&self) -> usize {
        self.store.bytes() + self.pending.bytes()
    }

    /// Estimates the memory that committing `rows` would add. A new offset costs `OFFSET_BYTES`
    /// plus its metadata string. A replaced offset costs only the growth of that string, and the
    /// old string counts as at least `OFFSET_BYTES` long.
    ///
    /// Offsets can share one copy of equal metadata, and changing one of them then needs another
    /// copy. Once memory is exhausted, that copy counts in full, unless it is short and the group
    /// has members.
    pub(super) fn growth(
        &self,
        group: &str,
        topic: &str,
        rows: &[OffsetCommitPartition],
        shortage: Shortage,
        has_members: bool,
    ) -> usize {
        let growth = |row: &OffsetCommitPartition| {
            let metadata = row.committed_metadata.as_deref().unwrap_or_default();
            let bytes = metadata.len();
            let is_strict =
                shortage == Shortage::Exhausted && (!has_members || bytes > store::OFFSET_BYTES);
            match self.store.get(group, topic, row.partition_index) {
                Some(old) if is_strict && old.would_unshare_details(metadata) => bytes,
                Some(old) => bytes.saturating_sub(old.metadata().len().max(store::OFFSET_BYTES)),
                None => store::OFFSET_BYTES + bytes,
            }
        };
        rows.iter().map(growth).sum()
    }

    /// Finds the partitions that a commit names, and which of their offsets it moves back.
    fn claim<'a>(
        &self,
        request: &OffsetCommitRequest,
        topics: &'a [Option<Topic>],
        is_transactional: bool,
    ) -> CommitClaim<'a> {
        CommitClaim::new(&self.store, &self.pending, request, topics, is_transactional)
    }

    /// Whether a group has committed offsets.
    pub(super) fn has_any(&self, group: &str) -> bool {
        self.store.of_group(group, None).next().is_some()
    }

    /// Whether a group has committed offsets in a topic.
    pub(super) fn has_any_in(&self, group: &str, topic: &Str) -> bool {
        let before = (topic.clone(), PartitionIndex(-1));
        self.store.of_group(group, Some(&before)).next().is_some_and(|(name, ..)| name == topic)
    }

    /// The offset at which the group resumes in a partition of the topic with this name and id.
    pub(super) fn committed(
        &self,
        group: &str,
        (topic, id): (&str, TopicId),
        partition: PartitionIndex,
    ) -> Option<Offset> {
        let stored = self.store.get(group, topic, partition)?;
        (stored.offset >= Offset::ZERO && store::may_be_same_topic(stored.topic_id(), id))
            .then_some(stored.offset)
    }

    /// The group's committed offsets, each with its topic's name and its partition.
    pub(super) fn of_group<'a>(
        &'a self,
        group: &str,
    ) -> impl Iterator<Item = (&'a Str, PartitionIndex, Offset)> + use<'a> {
        let stored = self.store.of_group(group, None);
        stored.map(|(topic, partition, stored)| (topic, partition, stored.offset))
    }

    /// All offsets as text, for tests.
    #[cfg(test)]
    pub(super) fn stored(&self) -> std::collections::BTreeMap<String, String> {
        let text = |(key, committed)| (format!("{key:?}"), format!("{committed:?}"));
        self.store.all().map(text).collect()
    }
}

impl Groups {
    /// Applies an offset record that is part of a transaction.
    pub(crate) fn replay_pending_offset(
        &mut self,
        producer_id: ProducerId,
        key: OffsetKey,
        value: OffsetValue,
    ) {
        self.table.ensure_group(&key.group);
        self.table.offsets.pending.add(producer_id, key, value);
    }

    /// Applies a transaction marker.
    pub(crate) fn replay_marker(&mut self, producer_id: ProducerId, commit: bool) {
        let commit = commit || Mutant::AbortedOffsetsApplied.is_active();
        for (key, value) in self.table.offsets.pending.complete(producer_id, commit) {
            self.table.activity.replay_offset(&key, Some(&value));
            self.table.offsets.store.set(&key, &value);
            self.table.ensure_group(&key.group);
        }
    }
}

impl GroupTable {
    /// Applies a record of an offset. The first one makes the group, if there is none.
    pub(super) fn replay_offset(&mut self, key: OffsetKey, value: Option<OffsetValue>) {
        self.activity.replay_offset(&key, value.as_ref());
        let Some(value) = value else {
            self.offsets.pending.remove(&key);
            return self.offsets.store.remove(&key);
        };
        self.offsets.pending.supersede(&key);
        self.offsets.store.set(&key, &value);
        self.ensure_group(&key.group);
    }

    fn ensure_group(&mut self, group: &Str) {
        if !self.groups.contains_key(group) {
            self.groups.insert(group.detach(), Group::Classic(Default::default()));
        }
    }
}

/// The error code for an unknown topic, which depends on whether it was named by id or by name.
fn unknown_topic_error(is_by_id: bool) -> ErrorCode {
    if is_by_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition }
}
