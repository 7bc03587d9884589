//! The ways in which applying a Raft log entry behaved differently before metadata version 11.
//!
//! A *pin* keeps rebalancing from moving a partition. A *hard* pin also stops self-healing, and a
//! *soft* one does not. The *bucket* is the cluster's object store.
//!
//! The state store is only a cache, so a node may replay its Raft log from the first entry at any
//! time. These rules therefore stay for good, and `tests/system/upgrade/replay` tests the behaviour
//! with and without each.

use super::super::{Refusal, RefusalKind, State};
use super::old_keys;
use crate::state::configs::ConfigResource;
use purlin_base::types::version::MetadataVersion;

/// A way in which entries of old versions apply differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::state) enum OldRule {
    /// A partition with an empty ISR took its new leader from its ELR, or took its last leader
    /// again, without comparing the replicas' logs.
    ElectsWithoutReports,
    /// Unfencing a broker did not record its broker epoch, by which a node now detects that its
    /// state was rolled back.
    ServedEpochsForgotten,
    /// Partitions that were created with a manual assignment got no pin.
    AssignmentsUnpinned,
    /// Creating the first topic did not record that the nodes which had joined the empty cluster
    /// need no rebalance.
    FirstNodesUnnoted,
    /// Automatic rebalancing was off by default in a cluster that was founded then.
    FoundedWithoutRebalancing,
    /// The metadata held no log starts or compaction horizons.
    BoundsIgnored,
    /// A node could get any number of partitions.
    NodesUnlimited,
    /// The topics of schemas and of share groups could be given another cleanup policy.
    CompactionOptional,
    /// `remote.storage.enable` took only `false`, and only in lower case.
    TieringRefused,
    /// Self-healing, which moves replicas off a dead node or a full disk, was off by default in a
    /// cluster that was founded then.
    FoundedWithoutHealing,
    /// Deleting a tiered topic left no record of its objects.
    DeletedTiersUnlisted,
    /// Each block of producer ids began where the last one ended.
    ProducerIdsConsecutive,
    /// The record of a risky election (one that may have lost records) replaced the partition's
    /// earlier record instead of being merged with it, unless the earlier risk was more severe and
    /// recent. A replica that had missed the election stayed listed as absent after it rejoined the
    /// ISR. An operator's unclean election was not recorded.
    WitnessesIgnored,
    /// In a cluster that was founded then, a deleted topic's objects were by default removed from
    /// the bucket without a grace period.
    FoundedWithoutGrace,
    /// `write.caching`, which acknowledges records before they are flushed, applied to internal
    /// topics too. Their replicas were therefore removed from the ELR after an unclean stop.
    InternalTopicsCached,
    /// The ids of deleted topics were not recorded.
    DeletionsUnlisted,
    /// A topic started at leader epoch 0, even after a deleted one of its name.
    EpochsRestart,
    /// When a mirrored topic whose source has no topic id was deleted, the mirror added the zero id
    /// to its list of topics that it must not copy again. It now adds an id that is derived from
    /// the topic's name.
    ZeroIdRetired,
    /// A replica that had a controlled shutdown left the ELR whenever the ISR had its minimum.
    StoppedReplicasDropped,
    /// A hard pin also kept a dead node's replica from moving to the new node that joined at the
    /// same address.
    PinsStopSuccessors,
    /// `purlin.http.confluent.bytes.enable` and soft pins were off by default in a cluster that was
    /// founded then.
    FoundedWithoutSoftPins,
}

impl OldRule {
    /// The first version without this rule.
    fn end(self) -> MetadataVersion {
        MetadataVersion(match self {
            Self::ElectsWithoutReports | Self::ServedEpochsForgotten => 3,
            Self::AssignmentsUnpinned
            | Self::FirstNodesUnnoted
            | Self::FoundedWithoutRebalancing => 4,
            Self::BoundsIgnored
            | Self::NodesUnlimited
            | Self::CompactionOptional
            | Self::TieringRefused
            | Self::FoundedWithoutHealing => 8,
            Self::DeletedTiersUnlisted
            | Self::ProducerIdsConsecutive
            | Self::WitnessesIgnored
            | Self::FoundedWithoutGrace => 9,
            Self::InternalTopicsCached
            | Self::DeletionsUnlisted
            | Self::EpochsRestart
            | Self::ZeroIdRetired => 10,
            Self::StoppedReplicasDropped
            | Self::PinsStopSuccessors
            | Self::FoundedWithoutSoftPins => 11,
        })
    }
}

/// The old rules that apply to one state. They apply only during a replay, because a running
/// cluster is at version 11 or later.
#[derive(Debug, Clone, Copy)]
pub(in crate::state) struct OldRules(MetadataVersion);

impl OldRules {
    pub(in crate::state) fn has(self, rule: OldRule) -> bool {
        self.0 < rule.end()
    }

    /// Refuses a config key that came with a later version.
    pub(in crate::state) fn check_key(
        self,
        resource: &ConfigResource,
        name: &str,
    ) -> Result<(), Refusal> {
        let first = old_keys::first_version(resource, name);
        if self.0 < first {
            let message = format!("{name} needs metadata version {first}");
            return Err(Refusal::new(RefusalKind::InvalidConfig, message));
        }
        Ok(())
    }
}

impl State {
    /// The old rules by which the next entry applies.
    pub(in crate::state) fn old_rules(&self) -> OldRules {
        OldRules(self.metadata_version())
    }
}
