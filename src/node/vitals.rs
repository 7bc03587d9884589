//! The phase of the node's life, and what the checks of its disk and metadata last found.
//!
//! The health checks write here. Background work reads it, to adapt to a full or slow disk.

use purlin_base::env::sync::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Instant;

/// Where a node is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Phase {
    Starting = 0,
    Ready = 1,
    Stopping = 2,
}

/// The node-wide state that health probes read, in addition to the problems that each service
/// reports.
#[derive(Debug)]
pub(super) struct Vitals {
    phase: AtomicU8,
    /// When the node started.
    pub(super) started: Instant,
    pub(super) conditions: Conditions,
}

impl Vitals {
    pub(super) fn new(started: Instant) -> Self {
        let phase = AtomicU8::new(Phase::Starting as u8);
        Self { phase, started, conditions: Conditions::default() }
    }

    pub(super) fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Ordering::Relaxed);
    }

    pub(super) fn is_starting(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == Phase::Starting as u8
    }

    pub(super) fn is_serving(&self) -> bool {
        self.phase.load(Ordering::Relaxed) == Phase::Ready as u8
    }
}

/// Why the disk cannot take writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DiskFault {
    Hung,
    Full,
}

/// What the background checks last found.
#[derive(Debug, Default)]
pub(super) struct Conditions {
    results: Mutex<CheckResults>,
    /// The lock that a health check holds while it scans the partitions, so that a hung disk blocks
    /// one thread at most.
    pub(super) scan: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CheckResults {
    /// Why the disk cannot take writes, if it cannot.
    pub(super) disk: Option<DiskFault>,
    /// The mean time of a sync, if the disk counts as slow.
    pub(super) slow_sync_ms: Option<u64>,
    /// The disk's free space, less the reserve that the node keeps free.
    pub(super) usable_bytes: u64,
    /// How many metadata entries the node had applied when it stopped applying committed ones, or
    /// `None` if it is not stalled.
    pub(super) stalled_at: Option<u64>,
    /// Whether this node's metadata differs from the controller's.
    pub(super) diverged: bool,
}

impl Conditions {
    pub(super) fn lock(&self) -> MutexGuard<'_, CheckResults> {
        self.results.lock()
    }

    /// The mean time of a sync, if the disk counts as slow.
    pub(super) fn slow_sync_ms(&self) -> Option<u64> {
        self.lock().slow_sync_ms
    }

    /// The disk's free space at the last check, less the reserve that the node keeps free.
    pub(super) fn usable_bytes(&self) -> u64 {
        self.lock().usable_bytes
    }

    pub(super) fn is_disk_full(&self) -> bool {
        matches!(self.lock().disk, Some(DiskFault::Full))
    }

    /// Whether taking a partition lock may block indefinitely.
    pub(super) fn is_disk_hung(&self) -> bool {
        self.lock().disk == Some(DiskFault::Hung)
    }
}
