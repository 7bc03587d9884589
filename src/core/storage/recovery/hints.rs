//! What a caller knows before a log is opened, and what recovery reports back.

use crate::directory::shared::SharedResources;
use purlin_base::types::{Offset, TopicId};
use std::sync::Arc;

/// Whether other copies of a log exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Redundancy {
    /// It is not known whether the log has other replicas. Recovery truncates at the first corrupt
    /// range above the flushed offset.
    #[default]
    Unknown,
    /// A partition's only replica. Recovery keeps every intact batch that may have been
    /// acknowledged.
    Sole,
    /// The partition has other replicas, which hold every acknowledged record that recovery
    /// truncates.
    Replicated,
}

/// What is known about a log before it is opened.
#[derive(Debug, Clone, Default)]
pub struct OpenHints {
    /// The topic's id; written into `partition.metadata`, and compared with what is there.
    pub topic_id: Option<TopicId>,
    /// From the recovery point checkpoint of the data directory. Without it everything is scanned.
    pub flushed_checkpoint: Option<Offset>,
    /// From the log start offset checkpoint of the data directory.
    pub log_start_checkpoint: Option<Offset>,
    /// Whether the node shut down cleanly, with every log closed.
    pub clean_shutdown: bool,
    /// The resources that the logs of a data directory share. If this is `None`, the log gets
    /// resources of its own and uses the basic on-disk layout. The log then writes no entry to the
    /// file `durable-offsets`, and no gap indexes. A gap index protects the base offsets of the
    /// batches that lie next to removed records.
    pub shared: Option<Arc<SharedResources>>,
    /// Whether other replicas hold what recovery truncates.
    pub redundancy: Redundancy,
}

/// What opening a log found and did.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecoveryReport {
    /// Bytes of intact batches that were read and checked.
    pub scanned_bytes: u64,
    /// Bytes that were truncated: a torn or corrupt batch, and everything after it.
    pub truncated_bytes: u64,
    /// Segments that were removed, because they lay after the truncation point.
    pub removed_segments: usize,
    /// Index and leader epoch files that were rebuilt from batches.
    pub rebuilt_files: usize,
    /// The number of corrupt ranges that recovery kept in the log. Such a range has one or more
    /// batches of durable records, and intact batches follow it. Reading the range gives an error.
    pub corrupt_batches: usize,
    /// Whether the log now ends below the flushed checkpoint: durable records are missing. Also set
    /// when that checkpoint is missing and whole segments were removed. A replica of which this is
    /// true must not be elected before it has copied what it lost.
    pub lost_flushed: bool,
    /// The first corrupt batch that was kept, or that an earlier run has found. A replica with such
    /// a batch must not be elected while another replica has the records.
    pub corrupt_from: Option<Offset>,
}
