//! Whether a local replica works, has failed or is closing. This module does no I/O.
//!
//! Invariant: neither a failure nor closing can be undone, and the first failure's reason is kept.
//! Reopening creates a new replica.

#[derive(Debug)]
pub(super) struct Condition {
    storage: Storage,
    /// The log is about to be closed or retired.
    is_ending: bool,
    /// The log has corruption that only truncating and fetching again can repair.
    must_refetch: bool,
    /// A flush found no file descriptor or space, and has to be repeated.
    is_flush_postponed: bool,
}

#[derive(Debug)]
enum Storage {
    Working,
    Failed { reason: String, is_disk_excused: bool, is_report_due: bool },
}

impl Condition {
    pub(super) fn new(must_refetch: bool) -> Self {
        Self {
            storage: Storage::Working,
            is_ending: false,
            must_refetch,
            is_flush_postponed: false,
        }
    }

    pub(super) fn is_usable(&self) -> bool {
        self.failure().is_none() && !self.is_ending
    }

    pub(super) fn failure(&self) -> Option<&str> {
        match &self.storage {
            Storage::Working => None,
            Storage::Failed { reason, .. } => Some(reason),
        }
    }

    /// Returns whether this is the first failure.
    pub(super) fn fail(&mut self, reason: &str) -> bool {
        let is_first = self.failure().is_none();
        if is_first {
            self.storage = Storage::Failed {
                reason: reason.to_owned(),
                is_disk_excused: false,
                is_report_due: false,
            };
        }
        is_first
    }

    /// Records that the disk did not cause the failure, as when a corrupt log yields its
    /// leadership.
    pub(super) fn excuse_disk(&mut self) {
        if let Storage::Failed { is_disk_excused, .. } = &mut self.storage {
            *is_disk_excused = true;
        }
    }

    pub(super) fn is_disk_excused(&self) -> bool {
        matches!(self.storage, Storage::Failed { is_disk_excused: true, .. })
    }

    /// Keeps the failure for [`Self::take_report`], because the caller cannot notify the node.
    pub(super) fn defer_report(&mut self) {
        if let Storage::Failed { is_report_due, .. } = &mut self.storage {
            *is_report_due = true;
        }
    }

    pub(super) fn take_report(&mut self) -> Option<String> {
        let Storage::Failed { reason, is_report_due, .. } = &mut self.storage else { return None };
        std::mem::take(is_report_due).then(|| reason.clone())
    }

    pub(super) fn postpone_flush(&mut self) {
        self.is_flush_postponed = true;
    }

    pub(super) fn take_postponed_flush(&mut self) -> bool {
        std::mem::take(&mut self.is_flush_postponed)
    }

    pub(super) fn end(&mut self) {
        self.is_ending = true;
    }

    pub(super) fn is_ending(&self) -> bool {
        self.is_ending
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
