//! Receipts of deletions. When a topic or its records are deleted, a *receipt* notes whether the
//! records had been uploaded to the bucket, the cluster's object storage. Receipts are stored in
//! the metadata, so reordering fields or variants would change the stored format.

use super::model::State;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::{PartitionIndex, TimestampMs, TopicId, TopicName};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most topics that have a receipt. Beyond that, the oldest receipt is dropped.
const TOPICS_MAX: usize = 10_000;

/// The latest receipt of each topic.
pub type Receipts = BTreeMap<TopicId, Receipt>;

/// What the bucket held of a topic at a deletion. The receipt is written before the deletion, so
/// the deletion can still fail.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Receipt {
    pub name: TopicName,
    /// When the topic was created, which tells topics of one name apart.
    pub created: TimestampMs,
    pub coverage: Coverage,
    /// Whether the whole topic is deleted, rather than some of its records.
    pub deletes_topic: bool,
    /// When the receipt was written.
    pub at: TimestampMs,
}

/// What the bucket has of the deleted records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Coverage {
    /// The bucket has all of them.
    Saved,
    /// Some records are not in the bucket. This names the first such partition, and the cause.
    Unsaved(PartitionIndex, UnsavedCause),
    /// The configs asked for no upload. Earlier records may still be in the bucket.
    Skipped,
}

/// Why a partition's records were not uploaded to the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum UnsavedCause {
    /// The partition had no working leader.
    NoLeader,
    /// The upload did not finish in time.
    Upload,
    /// No restore point, a state that the topic can be restored to, was made in time.
    RestorePoint,
    /// The partition had an open transaction.
    OpenTransaction,
    /// The topic has `remote.log.copy.disable=true`.
    CopyDisabled,
    /// The bucket has newer state than this cluster's metadata, as after a rollback, so nothing
    /// could be uploaded to it.
    BucketAhead,
}

impl UnsavedCause {
    /// Whether only an operator can remove this cause.
    pub fn is_lasting(self) -> bool {
        matches!(self, Self::CopyDisabled | Self::BucketAhead)
    }
}

impl Receipt {
    /// The warning for the user, if an upload has failed.
    pub fn unsaved_warning(&self) -> Option<String> {
        let Self { name, coverage: Coverage::Unsaved(index, unsaved_cause), .. } = self else {
            return None;
        };
        let cause = match unsaved_cause {
            UnsavedCause::NoLeader => "had no working leader",
            UnsavedCause::Upload => "was not uploaded in time",
            UnsavedCause::RestorePoint => "got no restore point in time",
            UnsavedCause::OpenTransaction => "had an open transaction",
            UnsavedCause::CopyDisabled => "had remote.log.copy.disable=true",
            UnsavedCause::BucketAhead => "could not be uploaded to a bucket that is ahead",
        };
        Some(format!("the bucket may lack the last records of '{name}': partition {index} {cause}"))
    }
}

/// Stores receipts, and drops the oldest beyond the limit.
pub(super) fn note(state: &mut State, mut deletions: Receipts) {
    // A repeated request must not replace the receipt of the one that deleted the topic.
    deletions.retain(|id, _| state.topic_by_id(*id).is_some());
    let all = Arc::make_mut(&mut state.receipts);
    all.extend(deletions);
    let mut by_age = Vec::from_iter(all.iter().map(|(id, deletion)| (deletion.at, *id)));
    by_age.sort_dyn();
    for (_, id) in by_age.iter().rev().skip(TOPICS_MAX) {
        all.remove(id);
    }
}

/// Drops the receipts that were written at or before `time`.
pub(super) fn forget_until(state: &mut State, time: TimestampMs) {
    Arc::make_mut(&mut state.receipts).retain(|_, deletion| deletion.at > time);
}
