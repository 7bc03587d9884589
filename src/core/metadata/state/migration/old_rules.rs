//! The rules by which entries applied before metadata version 11.
//!
//! The state store is only a cache, so a node may replay its log from the first entry at any time.
//! These rules therefore stay for good, and `tests/system/upgrade/replay` pins both sides of each.

use super::super::{Refusal, RefusalKind, State};
use super::old_keys;
use crate::state::configs::ConfigResource;
use purlin_base::types::version::MetadataVersion;

/// A way in which entries of old versions apply differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::state) enum OldRule {
    /// A partition with an empty ISR elected from its ELR, or its last leader, without comparing
    /// logs.
    ElectsWithoutReports,
    /// Unfencing a broker did not record its epoch, by which a node now detects a rollback.
    ServedEpochsForgotten,
    /// Partitions that were created with a manual assignment got no pin.
    AssignmentsUnpinned,
    /// Creating the first topic did not record the nodes that need no rebalance.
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
    /// The node timeout and the disk threshold were off by default in a cluster that was founded
    /// then.
    FoundedWithoutHealing,
    /// Deleting a tiered topic left no record of its objects.
    DeletedTiersUnlisted,
    /// Each block of producer ids began where the last one ended.
    ProducerIdsConsecutive,
    /// A risky election replaced the earlier one unless that was worse and recent. Replicas that
    /// returned stayed on record as absent, and an operator's unclean election was not recorded.
    WitnessesIgnored,
    /// Deletions in the bucket had no grace period by default in a cluster that was founded then.
    FoundedWithoutGrace,
    /// `write.caching` applied to internal topics too, so an unclean stop cost their replicas the
    /// ELR.
    InternalTopicsCached,
    /// The ids of deleted topics were not recorded.
    DeletionsUnlisted,
    /// A topic started at leader epoch 0, even after a deleted one of its name.
    EpochsRestart,
    /// Deleting the copy of a topic without an id retired the zero id, instead of the topic's name.
    ZeroIdRetired,
    /// A replica that stopped by plan left the ELR whenever the ISR had its minimum.
    StoppedReplicasDropped,
    /// A hard pin kept a dead node's replica from that node's successor too.
    PinsStopSuccessors,
    /// Soft pins and Confluent's bytes were off by default in a cluster that was founded then.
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

/// The old rules that apply to one state. A cluster that runs has none.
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
