//! Metadata versions, and the one table of the features that each enables.
//!
//! A cluster has one finalised version. A command, apply rule, config key, RPC or file format that
//! the previous release lacks is used only once its feature is enabled. A released version never
//! changes.
//!
//! A node serves only at the previous release's version or the latest one. An older cluster
//! migrates before it serves.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI16, Ordering};

/// The KIP-584 feature that stores the finalised version. Kafka's tools would misread the levels
/// under the name `metadata.version`.
pub const FEATURE_NAME: &str = "purlin.metadata.version";

/// A level of behaviour that every node of a cluster must support.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MetadataVersion(pub i16);

/// Behaviour that the previous release lacks, and that finalising the latest version enables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A partition move can have a throttle, which ends when the move ends.
    MoveThrottles,
    /// Leaders do not direct consumers to a follower that is about to leave. Such a follower can
    /// therefore send its consumers back to the leader.
    FitFollowers,
    /// If a mirrored topic is protected against deletion, its source's configs cannot shorten its
    /// retention.
    ProtectedCopies,
    /// The metadata can store a list of allowed host names. It applies to the HTTP ports that need
    /// no login.
    AllowedHosts,
    /// The metadata stores the number of voters, and an operator can move a voter's role to another
    /// node.
    StoredVoters,
    /// A replication factor that was cut down to the number of nodes grows when nodes join.
    GrowingReplication,
    /// The time that records spent in a backup or a bucket does not count towards their retention.
    RestoredRetention,
    /// The committed offsets of a pipeline do not expire.
    LastingPositions,
    /// Every share group obeys the delivery delays in record headers unless it opts out, and
    /// leaders refuse records whose delay cannot be obeyed.
    DelaysByDefault,
    /// Writes to a dead-letter topic use the rights of the user who configured it. That user's name
    /// is stored even for a super user.
    NamedAuthors,
    /// A log with corrupt ranges stores the offset up to which its leader epochs are known to be
    /// right.
    ProvenEpochs,
    /// Replicas are spread evenly within racks, and over the racks again after an outage.
    RackSpread,
    /// The controller can hand its role to another voter.
    LeaderTransfer,
    /// No default depends on the cluster's age.
    UniformDefaults,
    /// The metadata keeps a history of events.
    EventHistory,
}

impl Feature {
    /// The first version with this feature. It is always the latest one, because each release
    /// deletes the feature gates of the previous release.
    #[must_use]
    pub const fn since(self) -> MetadataVersion {
        MetadataVersion::LATEST
    }
}

impl MetadataVersion {
    /// The version of the first release, whose nodes advertise none.
    pub const INITIAL: Self = Self(1);
    /// The previous release's version, which is the oldest that runs.
    pub const PREVIOUS: Self = Self(11);
    /// The newest version that this binary supports. New clusters start here.
    pub const LATEST: Self = Self(12);

    /// The KIP-584 feature level.
    #[must_use]
    pub const fn level(self) -> i16 {
        self.0
    }

    /// Whether a cluster at this version must migrate before it serves clients.
    #[must_use]
    pub fn needs_migration(self) -> bool {
        self < Self::PREVIOUS
    }

    /// Whether the feature is enabled at this version.
    #[must_use]
    #[inline]
    pub fn supports(self, feature: Feature) -> bool {
        self >= feature.since()
    }

    /// Tells the operator how to enable `subject`, unless its feature is enabled already.
    pub fn require(self, feature: Feature, subject: &str) -> Result<(), String> {
        if self.supports(feature) {
            return Ok(());
        }
        Err(format!(
            "{subject} needs metadata version {}, but the cluster is at {self}; upgrade every \
             node, then run `purlin cluster upgrade finalize`",
            feature.since()
        ))
    }
}

impl fmt::Display for MetadataVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The version recorded in this node's data directory, for layers that cannot read the metadata.
/// Clones share one value, which never decreases.
#[derive(Debug, Clone)]
pub struct VersionGate(Arc<AtomicI16>);

impl Default for VersionGate {
    fn default() -> Self {
        Self::new(MetadataVersion::PREVIOUS)
    }
}

impl VersionGate {
    /// A gate at this version.
    #[must_use]
    pub fn new(version: MetadataVersion) -> Self {
        Self(Arc::new(AtomicI16::new(version.0)))
    }

    /// The current version.
    #[must_use]
    pub fn version(&self) -> MetadataVersion {
        MetadataVersion(self.0.load(Ordering::Acquire))
    }

    /// Whether the feature is enabled.
    #[must_use]
    pub fn supports(&self, feature: Feature) -> bool {
        self.version().supports(feature)
    }

    /// Enables the features of `version`.
    pub fn raise(&self, version: MetadataVersion) {
        self.0.fetch_max(version.0, Ordering::AcqRel);
    }
}
