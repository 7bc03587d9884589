//! The options of a restore. Its source is a backup, or a tier: the bucket to which a cluster's
//! tiered storage has uploaded. A tier's restore point is the latest consistent state that it has
//! recorded for the cluster. Partitions may have uploaded records after it.

use super::TopicFilter;
use purlin_base::types::TimestampMs;

/// How to restore.
#[derive(Debug)]
pub struct RestoreOptions {
    /// The number of the snapshot to restore. `None` selects the newest.
    pub snapshot: Option<u32>,
    /// For a tier: copy the records that its topics had at this time.
    pub at: Option<TimestampMs>,
    /// Restore even if some of the requested records are missing from the tier.
    pub allow_missing: bool,
    /// Restore even if the target would delete some records at once. That happens if the target
    /// counts their time in the backup towards their retention.
    pub allow_expired: bool,
    /// For a tier: which records from after its restore point to take.
    pub later: Later,
    /// The replication factor of all topics. `None` keeps each topic's, up to the number of
    /// brokers.
    pub replication_factor: Option<i16>,
    /// Configs that are set on every topic, over the saved ones.
    pub topic_configs: Vec<(String, String)>,
    /// The topics to restore.
    pub topics: TopicFilter,
    /// A new name for the one selected topic.
    pub rename: Option<String>,
    /// Leave out group offsets.
    pub without_groups: bool,
    /// Leave out users, ACLs and quotas.
    pub without_access: bool,
    /// Leave out the schema registry.
    pub without_schemas: bool,
    /// Check the backup and the target, and change nothing.
    pub dry_run: bool,
}

/// Which of the records that were uploaded after a tier's restore point are restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Later {
    None,
    /// Only those of the partitions that have no transaction after the restore point.
    Plain,
    All,
}
