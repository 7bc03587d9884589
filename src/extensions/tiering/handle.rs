//! What the tiering task of a led partition shares with the rest of the node.
//!
//! The task uploads *blocks* of records to the bucket, and then writes a *head*, the object from
//! which a restore finds them. The task's periodic *sweep* deletes unused objects, and detects
//! blocks that are missing from the bucket.

use purlin_base::env::sync::Mutex;
use purlin_base::types::tier::TierConfig;
use purlin_base::types::{LeaderEpoch, Offset};
use purlin_remote::Entry;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

/// The task's leader epoch and settings, taken from the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TaskSettings {
    pub(super) epoch: LeaderEpoch,
    /// The topic's tiering configs, or `None` once tiering is turned off.
    pub(super) config: Option<TierConfig>,
    pub(super) upload_interval_ms: u64,
    pub(super) sweep_interval_ms: u64,
    /// How long an object that is no longer needed is kept before it is deleted.
    pub(super) grace_ms: u64,
}

/// The task's progress, as the rest of the node sees it.
#[derive(Debug, Clone, Default)]
pub(super) struct TaskReport {
    /// The size of the local records that are waiting to be uploaded.
    pub(super) pending_bytes: u64,
    /// Since when an upload has been due without progress, on the monotonic clock.
    pub(super) due_since_ms: Option<i64>,
    /// The error that holds up the task, if there is one.
    pub(super) problem: Option<String>,
    /// The newest head in the bucket covers all retained records below this offset.
    pub(super) uploaded: Offset,
}

/// A request to upload without waiting for the interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flush {
    /// The task has yet to choose the offset up to which it uploads.
    Requested,
    /// The flush ends once the head covers this offset.
    Upto(Offset),
}

/// The state that the task and its `Handle` share.
#[derive(Debug)]
pub(super) struct TaskState {
    pub(super) task_settings: Mutex<TaskSettings>,
    pub(super) report: Mutex<TaskReport>,
    /// The request for an immediate upload that is not yet fulfilled.
    pub(super) flush: Mutex<Option<Flush>>,
    /// A deletion waits for the upload of the records below this offset, so the delay of
    /// `remote.copy.lag.*` does not apply to them.
    pub(super) pending_deletion_upto: Mutex<Offset>,
    /// The lost blocks that a verification has found. The next sweep takes this list, and repairs
    /// or reports them.
    pub(super) lost: Mutex<Option<Vec<Entry>>>,
    pub(super) wake: Arc<Notify>,
}

/// The node's handle to one partition's tiering task. Dropping it ends the task.
#[derive(Debug)]
pub(super) struct Handle {
    shared: Arc<TaskState>,
    task: AbortHandle,
}

impl Handle {
    pub(super) fn new(shared: Arc<TaskState>, task: AbortHandle) -> Self {
        Self { shared, task }
    }

    /// Asks the task to upload now, unless tiering or uploading is turned off.
    pub(super) fn flush(&self) {
        if self.shared.task_settings.lock().config.is_some_and(|config| !config.copy_disabled) {
            *self.shared.flush.lock() = Some(Flush::Requested);
            self.shared.wake.notify_one();
        }
    }

    /// Returns whether all records below `end` are uploaded. If they are not, it asks the task to
    /// upload them. An error is the problem that holds up the task.
    pub(super) fn flush_upto(&self, end: Offset) -> Result<bool, String> {
        let TaskReport { uploaded, problem, .. } = self.report();
        if uploaded >= end {
            return Ok(true);
        }
        self.shared.flush.lock().get_or_insert(Flush::Upto(end));
        self.shared.wake.notify_one();
        problem.map_or(Ok(false), Err)
    }

    /// Like [`Self::flush_upto`], but overrides the delay that `remote.copy.lag.*` sets for
    /// uploads.
    pub(super) fn flush_for_deletion(&self, end: Offset) -> bool {
        {
            let mut deletion_end = self.shared.pending_deletion_upto.lock();
            *deletion_end = end.max(*deletion_end);
        }
        self.flush_upto(end) == Ok(true)
    }

    /// Has the task sweep now, and treat these blocks as lost.
    pub(super) fn repair(&self, lost: Vec<Entry>) {
        *self.shared.lost.lock() = Some(lost);
        self.shared.wake.notify_one();
    }

    /// Whether a requested upload is pending, and no problem holds it up.
    pub(super) fn is_flushing(&self) -> bool {
        self.report().problem.is_none() && self.shared.flush.lock().is_some()
    }

    /// Passes new settings to the task. Returns false if it has ended or is for another epoch.
    pub(super) fn update(&self, task_settings: TaskSettings) -> bool {
        let mut current = self.shared.task_settings.lock();
        let is_applicable = current.epoch == task_settings.epoch && !self.task.is_finished();
        if is_applicable && std::mem::replace(&mut *current, task_settings) != task_settings {
            self.shared.wake.notify_one();
        }
        is_applicable
    }

    pub(super) fn report(&self) -> TaskReport {
        self.shared.report.lock().clone()
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.task.abort();
    }
}
