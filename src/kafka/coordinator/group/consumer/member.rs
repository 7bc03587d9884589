//! A member of a consumer group: its subscription, target assignment and current assignment.

use super::partitions::{Partitions, from_record, to_record};
use crate::group::record::{CurrentMemberValue, MemberValue, TopicPartitions};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use purlin_base::types::PartitionId;
use std::collections::BTreeMap;

/// The epoch of a static member that has left temporarily.
pub(super) const EPOCH_STATIC_LEAVE: i32 = -2;

/// The progress of a member's reconciliation with its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum State {
    /// The member has its target assignment.
    #[default]
    Stable,
    /// The member must revoke partitions first.
    Revoking,
    /// The member waits for partitions that other members have not revoked yet.
    Waiting,
    /// A state that a newer release wrote and this one does not know.
    Unknown,
}

/// A member's current assignment and epoch.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct CurrentAssignment {
    /// The member epoch. It is 0 before the first assignment, and `EPOCH_STATIC_LEAVE` while a
    /// static member has left temporarily.
    pub(super) epoch: i32,
    /// The previous epoch, which a member that missed the last response still sends.
    pub(super) previous_epoch: i32,
    /// The progress of its reconciliation.
    pub(super) state: State,
    /// The partitions that the member was assigned and may keep.
    pub(super) assigned: Partitions,
    /// The partitions that the member may still own, and must revoke.
    pub(super) revoking: Partitions,
    /// For each partition in `assigned` and `revoking`, the oldest member epoch that may commit its
    /// offset (KIP-1251).
    pub(super) held_since: BTreeMap<PartitionId, i32>,
}

impl CurrentAssignment {
    /// Converts the assignment to its stored form.
    pub(super) fn to_record(&self) -> CurrentMemberValue {
        CurrentMemberValue {
            epoch: self.epoch,
            previous_epoch: self.previous_epoch,
            state: match self.state {
                State::Stable => 0,
                State::Revoking => 1,
                State::Waiting => 2,
                State::Unknown => 127,
            },
            assigned: self.to_rows_with_epochs(&self.assigned),
            pending_revocation: self.to_rows_with_epochs(&self.revoking),
            ..Default::default()
        }
    }

    /// Converts `partitions` to their stored form, each with its epoch from `held_since`.
    fn to_rows_with_epochs(&self, partitions: &Partitions) -> Vec<TopicPartitions> {
        let mut rows = to_record(partitions);
        for row in &mut rows {
            let since = row
                .partitions
                .iter()
                .map(|partition| self.held_since.get(&PartitionId::new(row.topic, *partition)));
            row.assignment_epochs =
                Some(since.map(|epoch| *epoch.unwrap_or(&self.epoch)).collect());
        }
        rows
    }

    /// Reads an assignment from its stored form.
    pub(super) fn from_record(value: &CurrentMemberValue) -> Self {
        let held_since = value.assigned.iter().chain(&value.pending_revocation).flat_map(|row| {
            // Older releases stored no epoch for each partition, so the member epoch stands in.
            let stored = row.assignment_epochs.iter().flatten().copied();
            let epochs = stored.chain(std::iter::repeat(value.epoch));
            row.partitions
                .iter()
                .map(|partition| PartitionId::new(row.topic, *partition))
                .zip(epochs)
        });
        Self {
            epoch: value.epoch,
            previous_epoch: value.previous_epoch,
            state: match value.state {
                0 => State::Stable,
                1 => State::Revoking,
                2 => State::Waiting,
                _ => State::Unknown,
            },
            assigned: from_record(&value.assigned),
            revoking: from_record(&value.pending_revocation),
            held_since: held_since.collect_tree(),
        }
    }

    /// The partitions that the member may still own: assigned ones, and those being revoked.
    pub(super) fn held(&self) -> impl Iterator<Item = &PartitionId> {
        self.assigned.iter().chain(&self.revoking)
    }
}

/// One member. Its metadata, target and current assignment are stored as separate records, which
/// may be replayed in any order.
#[derive(Debug, Clone, PartialEq, Default)]
pub(super) struct Member {
    /// The member's identity and subscription.
    pub(super) metadata: MemberValue,
    /// The target assignment, or `None` before the first one.
    pub(super) target: Option<Partitions>,
    /// The current assignment, or `None` before the member's first response.
    pub(super) current: Option<CurrentAssignment>,
    /// Whether the record with [`Self::metadata`] exists. If not, that field holds defaults.
    pub(super) has_metadata_record: bool,
}

impl Member {
    /// Whether none of the member's stored records is left.
    pub(super) fn has_no_records(&self) -> bool {
        !self.has_metadata_record && self.target.is_none() && self.current.is_none()
    }

    /// The member epoch, or 0 before the first assignment.
    pub(super) fn epoch(&self) -> i32 {
        self.current.as_ref().map_or(0, |current| current.epoch)
    }

    /// Whether it speaks the classic protocol.
    pub(super) fn is_classic(&self) -> bool {
        self.metadata.classic.is_some()
    }

    /// Whether the member has reached its target assignment of that epoch.
    pub(super) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.current
            .as_ref()
            .is_some_and(|current| current.state == State::Stable && current.epoch == target_epoch)
    }
}

/// Memory that a member's subscription takes, roughly.
pub(super) fn metadata_bytes(metadata: &MemberValue) -> usize {
    const NAME_BYTES: usize = 64;
    let text = |text: &Option<Str>| text.as_ref().map_or(0, |text| text.len());
    let names: usize = metadata.topics.iter().map(|name| name.len() + NAME_BYTES).sum();
    let classic = metadata.classic.as_ref().map_or(0, |classic| {
        let protocols = classic.protocols.iter();
        protocols.map(|protocol| protocol.name.len() + protocol.metadata.len() + NAME_BYTES).sum()
    });
    let texts = [&metadata.instance, &metadata.rack, &metadata.pattern, &metadata.assignor];
    let texts: usize = texts.into_iter().map(text).sum();
    names + classic + texts + metadata.client_id.len() + metadata.client_host.len() + 8 * NAME_BYTES
}
