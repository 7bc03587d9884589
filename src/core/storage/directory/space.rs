//! The disk-full guard: refuses an append before it begins, while there is still space for what
//! must go on (metadata, indexes, checkpoints).
//!
//! Free space is checked again after a number of bytes, and on every refusal, so appends go on by
//! themselves once space is freed.
//!
//! The *reserve* is the free space that only the Raft log and compaction may use, and the *usable*
//! space is the rest. A *reservation* is something else: disk blocks that are preallocated for a
//! segment. They are *unused* until appends fill them.

use crate::config::Origin;
use purlin_base::env::disk::Disk;
use purlin_base::env::spawn;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

/// Bytes that may be appended before the free space is checked again.
const DISK_RECHECK_BYTES: u64 = 16 * 1024 * 1024;
/// With at least this much usable space, a small append needs no reservation if its segment file is
/// not open. This amount is enough for the batches that are queued in memory, and a block for each
/// log.
const UNRESERVED_SPACE_BYTES_MIN: u64 = 1024 * 1024 * 1024;

/// One reservation takes at most the free space divided by this, because other logs may reserve too
/// before the next check.
const PREALLOCATION_DIVISOR: u64 = 16;

/// The limit for all unused reservations is the usable space divided by this number. They are
/// released once they reach twice that limit.
const UNUSED_RESERVATIONS_DIVISOR: u64 = 8;

/// The guard of one data directory.
#[derive(Debug)]
pub(crate) struct DiskSpaceGuard {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    reserve_bytes: u64,
    /// Bytes that may be appended before the free space is checked again.
    bytes_until_check: AtomicI64,
    /// The free bytes beyond the reserve at the last check.
    usable_bytes: AtomicU64,
    /// An upper bound on the bytes that are reserved and unused.
    unused_bytes: AtomicU64,
    /// Whether the last check found too little space, so that a change is logged only once.
    is_full: AtomicBool,
    /// Whether an append was rejected since the last `take_space_rejection`.
    was_rejected: AtomicBool,
}

impl crate::SharedResources {
    /// Whether an append was rejected for lack of space since the previous call.
    pub fn take_space_rejection(&self) -> bool {
        self.space.was_rejected.swap(false, Ordering::Relaxed)
    }

    /// The free bytes beyond the reserve, if the disk reports them. This may block.
    pub fn usable_bytes(&self) -> Option<u64> {
        Some(self.space.available_bytes()?.saturating_sub(self.space.reserve_bytes))
    }

    /// Whether the unused blocks may be near their limit, so that they have to be counted.
    pub fn may_exceed_unused_limit(&self) -> bool {
        let bytes = self.space.unused_bytes.load(Ordering::Relaxed);
        bytes > 0
            && self
                .usable_bytes()
                .is_some_and(|usable| 4 * bytes >= usable / UNUSED_RESERVATIONS_DIVISOR)
    }

    /// Stores `bytes`, the size of all logs' unused reservations. Returns whether they must be
    /// released.
    pub fn report_unused_bytes(&self, bytes: u64) -> bool {
        self.space.unused_bytes.store(bytes, Ordering::Relaxed);
        bytes > 0
            && self
                .usable_bytes()
                .is_some_and(|usable| bytes / 2 >= usable / UNUSED_RESERVATIONS_DIVISOR)
    }
}

impl DiskSpaceGuard {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: &Path, reserve_bytes: u64) -> Self {
        Self {
            disk,
            dir: dir.to_owned(),
            reserve_bytes,
            bytes_until_check: AtomicI64::new(0),
            usable_bytes: AtomicU64::new(0),
            unused_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            was_rejected: AtomicBool::new(false),
        }
    }

    /// Whether `bytes` may be appended; if not, says why.
    pub(crate) fn admit(&self, bytes: usize, origin: Origin) -> Result<(), String> {
        if self.try_deduct_space(bytes as u64) {
            return Ok(());
        }
        let space = match spawn::in_place(|| self.disk.space(&self.dir)) {
            Ok(space) => space,
            Err(error) => {
                // The append is allowed. If the disk is faulty, the append itself will report that.
                purlin_base::warn!(%error, dir = %self.dir.display(), "the free space is unknown");
                return Ok(());
            }
        };
        let usable = space.available_bytes.saturating_sub(self.reserve_bytes);
        self.usable_bytes.store(usable, Ordering::Relaxed);
        let grant = usable.saturating_sub(bytes as u64).min(DISK_RECHECK_BYTES);
        self.bytes_until_check.store(i64::try_from(grant).unwrap_or(i64::MAX), Ordering::Relaxed);
        let has_space = match origin {
            Origin::Client | Origin::Coordinator | Origin::Replica => bytes as u64 <= usable,
            Origin::Raft => bytes as u64 <= space.available_bytes,
        };
        self.report(has_space, space.available_bytes);
        if has_space {
            return Ok(());
        }
        self.was_rejected.store(true, Ordering::Relaxed);
        Err(format!(
            "{} bytes are available at {}, of which {} are held in reserve",
            space.available_bytes,
            self.dir.display(),
            self.reserve_bytes
        ))
    }

    /// The free bytes beyond the reserve, or zero if the disk does not report them.
    pub(crate) fn query_usable_bytes(&self) -> u64 {
        self.available_bytes().map_or(0, |bytes| bytes.saturating_sub(self.reserve_bytes))
    }

    fn available_bytes(&self) -> Option<u64> {
        Some(self.disk.space(&self.dir).ok()?.available_bytes)
    }

    /// Whether the cleaner may write `bytes`. It frees space, so it may use half of the reserve.
    pub(crate) fn admits_cleaner(&self, bytes: u64) -> bool {
        self.try_deduct_space(bytes)
            || self.available_bytes().is_none_or(|free| free >= self.reserve_bytes / 2 + bytes)
    }

    /// Deducts `bytes` from what may be appended before the next check of the disk, and returns
    /// whether that covered them.
    pub(crate) fn try_deduct_space(&self, bytes: u64) -> bool {
        let needed = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.bytes_until_check.fetch_sub(needed, Ordering::Relaxed) >= needed
    }

    /// Whether there is so much free space that small appends may be queued without a reservation.
    pub(crate) fn is_ample(&self) -> bool {
        self.usable_bytes.load(Ordering::Relaxed) >= UNRESERVED_SPACE_BYTES_MIN
    }

    /// Whether there is so much free space that `bytes` can be preallocated. If so, they are
    /// counted as unused, and the next append checks the free space again, because preallocation
    /// reduces it.
    pub(crate) fn try_claim_preallocation(&self, bytes: u64) -> bool {
        // The margin keeps the unused blocks of many logs from making the disk count as full.
        let spare =
            self.usable_bytes.load(Ordering::Relaxed).saturating_sub(self.reserve_bytes / 2);
        let unused = self.unused_bytes.load(Ordering::Relaxed);
        let has_capacity = spare / PREALLOCATION_DIVISOR >= bytes
            && spare / UNUSED_RESERVATIONS_DIVISOR >= unused + bytes;
        if has_capacity {
            self.unused_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.bytes_until_check.store(0, Ordering::Relaxed);
        }
        has_capacity
    }

    /// Tells the operator when the disk becomes full, and when it has space again.
    fn report(&self, has_space: bool, available_bytes: u64) {
        let was_full = self.is_full.swap(!has_space, Ordering::Relaxed);
        let dir = self.dir.display();
        let reserve_bytes = self.reserve_bytes;
        match (was_full, has_space) {
            (false, false) => purlin_base::error!(
                %dir, available_bytes, reserve_bytes,
                "the disk is full: rejecting produce requests; delete topics, shorten retention, or \
                 enlarge the disk"
            ),
            (true, true) => {
                purlin_base::info!(%dir, available_bytes, "disk space recovered; accepting produce requests");
            }
            _ => {}
        }
    }
}
