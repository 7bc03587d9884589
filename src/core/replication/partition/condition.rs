//! Whether a local replica works, has failed or is closing. This module does no I/O.
//!
//! Invariant: neither a failure nor closing can be undone, and the first failure's reason is kept.
//! Reopening creates a new replica.

/// The failure, closing and repair flags of one replica.
#[derive(Debug)]
pub(super) struct ReplicaCondition {
    storage: StorageState,
    /// The log is about to be closed or removed from service.
    is_closing: bool,
    /// The log has corruption that only truncating and fetching again can repair.
    must_refetch: bool,
    /// A flush found no file descriptor or space, and has to be repeated.
    is_flush_postponed: bool,
}

#[derive(Debug)]
enum StorageState {
    Working,
    /// The replica has stopped. `is_disk_healthy` says that the disk was not the cause, and
    /// `is_report_due` that the node has yet to be told.
    Failed {
        reason: String,
        is_disk_healthy: bool,
        is_report_due: bool,
    },
}

impl ReplicaCondition {
    pub(super) fn new(must_refetch: bool) -> Self {
        Self {
            storage: StorageState::Working,
            is_closing: false,
            must_refetch,
            is_flush_postponed: false,
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.failure().is_none() && !self.is_closing
    }

    pub(super) fn failure(&self) -> Option<&str> {
        match &self.storage {
            StorageState::Working => None,
            StorageState::Failed { reason, .. } => Some(reason),
        }
    }

    /// Marks the replica as failed, and returns whether this is its first failure.
    pub(super) fn fail(&mut self, reason: &str) -> bool {
        let is_first = self.failure().is_none();
        if is_first {
            self.storage = StorageState::Failed {
                reason: reason.to_owned(),
                is_disk_healthy: false,
                is_report_due: false,
            };
        }
        is_first
    }

    /// Records that the disk did not cause the failure, as when a leader with a corrupt log stops
    /// so that another replica takes over.
    pub(super) fn mark_disk_healthy(&mut self) {
        if let StorageState::Failed { is_disk_healthy, .. } = &mut self.storage {
            *is_disk_healthy = true;
        }
    }

    pub(super) fn is_disk_healthy(&self) -> bool {
        matches!(self.storage, StorageState::Failed { is_disk_healthy: true, .. })
    }

    /// Keeps the failure for [`Self::take_report`], because the caller cannot notify the node.
    pub(super) fn defer_report(&mut self) {
        if let StorageState::Failed { is_report_due, .. } = &mut self.storage {
            *is_report_due = true;
        }
    }

    /// The reason of a failure that `defer_report` kept for the node. It is returned only once.
    pub(super) fn take_report(&mut self) -> Option<String> {
        let StorageState::Failed { reason, is_report_due, .. } = &mut self.storage else {
            return None;
        };
        std::mem::take(is_report_due).then(|| reason.clone())
    }

    pub(super) fn postpone_flush(&mut self) {
        self.is_flush_postponed = true;
    }

    /// Returns whether a postponed flush has to be repeated, and clears that flag.
    pub(super) fn take_postponed_flush(&mut self) -> bool {
        std::mem::take(&mut self.is_flush_postponed)
    }

    pub(super) fn begin_closing(&mut self) {
        self.is_closing = true;
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing
    }

    pub(super) fn begin_refetch(&mut self) {
        self.must_refetch = true;
    }

    pub(super) fn must_refetch(&self) -> bool {
        self.must_refetch
    }

    pub(super) fn end_refetch(&mut self) {
        self.must_refetch = false;
    }
}
