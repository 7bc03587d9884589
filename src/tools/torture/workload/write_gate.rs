//! Pauses the writer of the torture workload `metadata`, which keeps changing a topic setting,
//! while every node is checked for the last value.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Lets `check_settings_propagated` pause the writer.
#[derive(Debug, Default)]
pub(crate) struct WriteGate {
    /// Set by the check, to keep the writer from beginning another write.
    pub(super) is_paused: AtomicBool,
    /// Set by the writer between `begin` and `end`.
    pub(super) is_writing: AtomicBool,
    /// The last value that was acknowledged.
    pub(super) acknowledged: AtomicU64,
}

impl WriteGate {
    /// Whether the writer may write. If so, it must call `end` afterwards.
    pub(super) fn begin(&self) -> bool {
        self.is_writing.store(true, Ordering::SeqCst);
        let may_write = !self.is_paused.load(Ordering::SeqCst);
        self.is_writing.store(may_write, Ordering::SeqCst);
        may_write
    }

    pub(super) fn end(&self) {
        self.is_writing.store(false, Ordering::SeqCst);
    }
}
