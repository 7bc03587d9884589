//! A leader's part in putting records into the bucket before they are deleted. The messages travel
//! between nodes, so the order of their fields and variants must not change.
//!
//! Uploading first lets an operator undo the deletion of a topic or of records during a *grace
//! period*, for which the bucket keeps their objects. Records that tiering does not upload are
//! saved by a *restore point* (or *point*), a state of the cluster in the bucket. A *receipt* notes
//! whether the deleted records had reached the bucket.

use super::{Error, Tiering};
use purlin_base::types::{Offset, PartitionId};
use purlin_broker::kafka::tiered_storage::Removal;
use purlin_metadata::Image;
use purlin_metadata::state::receipts::UnsavedCause;
use serde::{Deserialize, Serialize};

/// The progress of uploading the records of a [`Removal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SaveProgress {
    /// The records are in the bucket, or there are none to save.
    Done,
    /// Tiering will not upload the remaining records, so a restore point has to reach this offset.
    NeedsPoint(Offset),
    /// The records are not saved yet, for this reason.
    Blocked(UnsavedCause),
}

impl Tiering {
    /// Whether deletions wait for uploads. Without a grace period, nothing could be undone anyway.
    pub fn saves_deletions(&self, image: &Image) -> bool {
        self.keeps_receipts(image) && self.settings(image).grace_ms > 0
    }

    /// Whether deleted topics get receipts. They do even without a grace period, since the period
    /// can be raised before the objects are gone.
    pub fn keeps_receipts(&self, image: &Image) -> bool {
        self.settings(image).url.is_some()
    }

    /// Starts to upload the records that `removal` will delete, unless that upload already runs. If
    /// the whole topic is to be deleted, the partition refuses writes for `closed_ms`. May wait for
    /// the disk.
    pub fn prepare_removal(&self, removal: Removal, closed_ms: u32) -> SaveProgress {
        self.prepare_as_leader(removal, closed_ms)
            .unwrap_or(SaveProgress::Blocked(UnsavedCause::NoLeader))
    }

    /// Does the work of `prepare_removal`. Returns `None` if this node cannot act as the leader.
    fn prepare_as_leader(&self, removal: Removal, closed_ms: u32) -> Option<SaveProgress> {
        let Removal { topic: id, index, upto } = removal;
        let image = self.metadata.image();
        let topic = image.topic_by_id(id)?;
        let partition = self.host.table.by_id(id, index)?;
        let epoch = topic.partition(index)?.leader_epoch;
        let config = image.tier_config(topic, self.host.node, &self.host.statics());
        let is_fenced = matches!(self.store(), Err(Error::Fenced(_)));
        // Writes stay open if nothing can be uploaded, since the user may yet keep the topic.
        let closed_ms = if is_fenced || config.is_some_and(|config| config.copy_disabled) {
            0
        } else {
            closed_ms
        };
        let end =
            upto.or_else(|| partition.handover().close_for_deletion(epoch, closed_ms).ok())?;
        let offsets = partition.in_epoch(epoch).offsets().ok()?;
        let is_committed = topic.bounds(index).pointer().is_some_and(|pointer| pointer.end >= end);
        let is_deleted = end <= offsets.log_start;
        // If only records are deleted, a committed upload is enough. The partition remains, so it
        // can write its head (the object that tells a restore what is uploaded) later.
        if end == Offset::ZERO || (upto.is_some() && (is_deleted || is_committed)) {
            return Some(SaveProgress::Done);
        }
        if is_fenced {
            return Some(SaveProgress::Blocked(UnsavedCause::BucketAhead));
        }
        if offsets.high_watermark < end {
            return Some(SaveProgress::Blocked(UnsavedCause::Upload));
        }
        // A restore point is needed if the topic is not tiered, or if its log has been emptied. An
        // emptied log may have lost records that were never saved, and a restore can detect that
        // loss only if a restore point has recorded the log's end offset.
        let Some(config) = config.filter(|_| !is_deleted) else {
            return Some(SaveProgress::NeedsPoint(end));
        };
        if config.copy_disabled && !is_committed {
            return Some(SaveProgress::Blocked(UnsavedCause::CopyDisabled));
        }
        let stable = end.min(offsets.last_stable);
        Some(
            if !self.leaders.lock().get(&PartitionId::new(id, index))?.flush_for_deletion(stable) {
                SaveProgress::Blocked(UnsavedCause::Upload)
            } else if stable == end {
                SaveProgress::Done
            } else if config.copy_lag.is_some() {
                // An open transaction keeps the rest from being uploaded. A restore point cannot
                // help, because it copies nothing of a topic whose config delays uploads
                // (`copy_lag`).
                SaveProgress::Blocked(UnsavedCause::OpenTransaction)
            } else {
                SaveProgress::NeedsPoint(end)
            },
        )
    }
}
