//! What a finished restore reports, as text or as JSON.
//!
//! A restore reads either a backup or a *tier*, which is the bucket of a cluster's tiered storage.
//! A *restore point* in a tier has the offsets of all groups and partitions as of one moment. A
//! partition is *attached* if the target serves its records from the source's objects.

use super::Error;
use super::format::Summary;
use super::missing::Missing;
use purlin_base::types::{Offset, TimestampMs};
use serde::Serialize;
use std::collections::BTreeMap;

/// A finished restore.
#[derive(Debug, Serialize)]
pub struct RestoreReport {
    /// The size of the snapshot that was restored.
    #[serde(flatten)]
    pub summary: Summary,
    pub target_cluster: String,
    /// The bytes of records that were sent to the target cluster.
    pub(crate) sent_bytes: u64,
    /// Transactions that were open in the snapshot, counted in each of their partitions.
    pub aborted_transactions: usize,
    /// Whether this run continued an interrupted restore.
    pub resumed: bool,
    pub dry_run: bool,
    /// The further details of a restore from a tier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tier: Option<TierReport>,
    pub offsets: Vec<RestoredOffsets>,
    /// Why the command fails, although it has restored what it could.
    #[serde(skip)]
    pub shortfall: Option<Error>,
}

/// The source's offsets `start..end` that were restored to a partition.
#[derive(Debug, Serialize)]
pub struct RestoredOffsets {
    pub topic: String,
    pub(super) partition: i32,
    pub start: Offset,
    pub end: Offset,
}

/// By group and topic, the partitions in which a restore point has no offset for the group.
pub(super) type ReplayingGroups = BTreeMap<String, BTreeMap<String, Vec<i32>>>;

/// The part of a restore's report that only a tier has.
#[derive(Debug, Serialize)]
pub struct TierReport {
    pub(crate) url: String,
    pub(crate) attached_partitions: usize,
    /// The size of the records that the target serves from the source's objects.
    pub attached_bytes: u64,
    /// When the source last changed its catalog, which holds its topics, configs and groups.
    pub(super) catalog_ms: Option<TimestampMs>,
    /// The time of the restore point that was used. With `--at`, this is the last point up to the
    /// requested time.
    pub point_ms: Option<TimestampMs>,
    /// The time that `--at` requested.
    pub at_ms: Option<TimestampMs>,
    /// The topics and offsets whose records the bucket lacks.
    pub(super) missing: Vec<Missing>,
    /// The groups that will read some partitions again from the log start, because the restore
    /// point has no offset for them there.
    pub(super) replaying_groups: ReplayingGroups,
    /// The number of offsets that were uploaded after the restore point, and are not restored.
    pub(super) left_out_offsets: i64,
    /// The size of the records that are copied and not attached, such as those of topic snapshots,
    /// which save untiered topics in the bucket.
    pub copied_bytes: u64,
    /// The earliest and the latest of the partitions' last writes to the bucket.
    pub(super) oldest_head_ms: Option<TimestampMs>,
    pub(super) newest_head_ms: Option<TimestampMs>,
    /// Topics without a tier or a snapshot.
    pub(super) empty_topics: Vec<String>,
    /// Remarks for the operator, such as what a tier cannot restore.
    pub notes: Vec<String>,
}
