//! Which commits a member of a consumer group or a streams group may make (KIP-1251).
//!
//! A heartbeat raises the member's epoch while its commits are in flight, so a commit with an older
//! epoch is valid for partitions that the member has owned ever since that epoch. A stale commit
//! that the network has delayed has an older epoch too, and could undo a newer commit. Two more
//! rules prevent that:
//!
//! - Outside a transaction, only a commit with the current epoch may move an offset back (a
//!   *rewind*).
//! - After a rewind, the member counts as having owned the partition only since the rewind's epoch.
//!   Commits with an older epoch are thus refused, and cannot undo the rewind.

use super::pending::PendingOffsets;
use super::store::{Store, may_be_same_topic};
use crate::group::record::OffsetKey;
use crate::machine::Topic;
use purlin_base::protocol::messages::offset_commit::OffsetCommitRequest;
use purlin_base::types::PartitionIndex;
use std::cmp::Ordering;

/// The facts by which an offset commit is validated: the member epoch that it carries, and the
/// existing partitions that it names.
#[derive(Debug)]
pub(in crate::group) struct CommitClaim<'a> {
    epoch: i32,
    is_transactional: bool,
    rows: Vec<Row<'a>>,
}

/// One partition of the commit.
#[derive(Debug)]
struct Row<'a> {
    topic: &'a Topic,
    partition: PartitionIndex,
    /// Whether the offset is below the committed offset, or below an offset that an open
    /// transaction has sent.
    is_rewind: bool,
}

impl<'a> CommitClaim<'a> {
    /// `topics` has an entry for each topic of the request.
    pub(super) fn new(
        store: &Store,
        pending: &PendingOffsets,
        request: &OffsetCommitRequest,
        topics: &'a [Option<Topic>],
        is_transactional: bool,
    ) -> Self {
        let mut rows = Vec::new();
        for (requested, topic) in request.topics.iter().zip(topics) {
            let Some(topic) = topic else { continue };
            for row in requested.partitions.iter().filter(|row| topic.has(row.partition_index)) {
                let group = request.group_id.clone();
                let partition = row.partition_index;
                let stored = store.get(&group, &topic.name, partition);
                let key = OffsetKey { group, topic: topic.name.clone(), partition };
                let in_transactions =
                    pending.values(&key).map(|commit| (commit.topic_id, commit.offset));
                let is_rewind = in_transactions
                    .chain(stored.map(|commit| (commit.topic_id(), commit.offset)))
                    .any(|(id, offset)| {
                        may_be_same_topic(id, topic.id) && offset > row.committed_offset
                    });
                rows.push(Row { topic, partition, is_rewind });
            }
        }
        Self { epoch: request.generation_id_or_member_epoch, is_transactional, rows }
    }

    pub(in crate::group) fn epoch(&self) -> i32 {
        self.epoch
    }

    /// Whether a member that is at `member_epoch` may make this commit. `held_since` gives the
    /// epoch in which it got a partition, if it still holds it. `is_revoking` says that the member
    /// is giving up partitions.
    pub(in crate::group) fn is_valid(
        &self,
        member_epoch: i32,
        is_revoking: bool,
        held_since: impl Fn(&Topic, PartitionIndex) -> Option<i32>,
    ) -> bool {
        let since = |row: &Row<'_>| held_since(row.topic, row.partition);
        let mut rows = self.rows.iter();
        match self.epoch.cmp(&member_epoch) {
            Ordering::Greater => false,
            // A revoking member may rewind only partitions that it still holds. Its epoch stays the
            // same through a series of revocations, so a partition that it gave up early may
            // already have a new owner while that epoch is still current.
            Ordering::Equal => {
                !is_revoking || rows.all(|row| !row.is_rewind || since(row).is_some())
            }
            // With an older epoch, only a transactional commit may rewind. Its producer may not
            // know the new member epoch yet, and delayed transactional commits are refused by the
            // transaction's own checks.
            Ordering::Less => rows.all(|row| {
                (self.is_transactional || !row.is_rewind)
                    && since(row).is_some_and(|since| since <= self.epoch)
            }),
        }
    }

    /// The partitions whose offsets the commit moves back.
    pub(in crate::group) fn rewinds(&self) -> impl Iterator<Item = (&'a Topic, PartitionIndex)> {
        self.rows.iter().filter(|row| row.is_rewind).map(|row| (row.topic, row.partition))
    }
}
