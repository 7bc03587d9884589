//! Draws the features and topic settings of one run of the torture workload `state` (swarm testing:
//! Groce et al., ISSTA 2012).
//!
//! One feature can hide the bugs of another. DeleteRecords may remove a wrong record before it is
//! read, and a replica move replaces a faulty replica with a fresh copy. So each run leaves some
//! features out.

use purlin_base::env::rng::Seeded;

/// The chance of each feature, in percent.
const CHANCE: u64 = 75;

/// Something that clients do in only some runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    Tombstones,
    Transactions,
    /// Committing consumer offsets.
    Offsets,
    DeleteRecords,
    /// Using a topic whose records expire.
    Retention,
    /// Moving replicas between nodes.
    Moves,
    /// Deleting a topic and creating it again.
    Recreation,
    /// Taking backups during the run.
    Backups,
}

/// The features and topic settings that a run's seed draws.
#[derive(Debug, Clone)]
pub(crate) struct Swarm {
    features: Vec<Feature>,
    pub(super) segment_bytes: u64,
    pub(super) segment_ms: u64,
    pub(crate) delete_retention_ms: u64,
    /// How many record keys of a partition are written often at one time.
    pub(super) hot_keys: u64,
}

impl Swarm {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut rng = Seeded::new(!seed);
        let mut features = vec![
            Feature::Tombstones,
            Feature::Transactions,
            Feature::Offsets,
            Feature::DeleteRecords,
            Feature::Retention,
            Feature::Moves,
            Feature::Recreation,
            Feature::Backups,
        ];
        features.retain(|_| rng.chance(CHANCE));
        Self {
            features,
            segment_bytes: 2_048 << rng.below(3),
            segment_ms: 500 << rng.below(3),
            delete_retention_ms: 500 << rng.below(4),
            hot_keys: 4 << rng.below(3),
        }
    }

    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// The broker settings of every node. Topics inherit the tombstone retention, the retention and
    /// the cleanup policy from these, so that a fault can give one node other values.
    pub(crate) fn node_settings(&self) -> Vec<String> {
        let fixed = [
            "log.retention.ms=-1",
            "log.cleanup.policy=delete",
            "log.cleaner.backoff.ms=200",
            "log.retention.check.interval.ms=500",
            "offsets.topic.num.partitions=3",
            "offsets.topic.segment.bytes=16384",
            "transaction.state.log.num.partitions=3",
            "transaction.state.log.segment.bytes=16384",
        ];
        let retention = format!("log.cleaner.delete.retention.ms={}", self.delete_retention_ms);
        std::iter::once(retention).chain(fixed.map(str::to_owned)).collect()
    }

    /// Describes the choices in a line of progress output.
    pub(crate) fn describe(&self) -> String {
        let Self { features, segment_bytes, segment_ms, delete_retention_ms, hot_keys } = self;
        format!(
            "state: {features:?}, {hot_keys} hot keys, segment.bytes={segment_bytes}, \
             segment.ms={segment_ms}, delete.retention.ms={delete_retention_ms}"
        )
    }
}
