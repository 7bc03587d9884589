//! Which partitions the periodic passes have to visit, so that idle ones cost nothing. The passes
//! are the node's timer-driven loops over its replicas, such as ticks and flushes. An *input* is an
//! event for a replica's state machine.
//!
//! Invariants:
//! - The passes skip an *inactive* partition. A partition becomes inactive only after a while
//!   without any input, and with nothing left to flush, checkpoint, replicate, repair or report.
//! - Any input other than a tick, and any corruption that is found, makes the partition active
//!   again. That happens under the partition's lock.
//! - Compaction, tiering and the scrub change an inactive partition's files without waking it. The
//!   next checkpoint flushes those changes.

use crate::replica::{self, Input, State};
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::{Mutex, MutexGuard};
use purlin_base::types::PartitionId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Time without an input after which periodic passes may leave a partition out.
pub(crate) const PARTITION_QUIET_MS: i64 = 15_000;

/// The ids of the active partitions in a node's table of replicas.
#[derive(Debug, Default)]
pub(super) struct ActivePartitions(Mutex<BTreeSet<PartitionId>>);

impl ActivePartitions {
    /// Locks the set, and returns it.
    pub(super) fn keys(&self) -> MutexGuard<'_, BTreeSet<PartitionId>> {
        self.0.lock()
    }
}

/// Whether periodic passes visit a partition. They skip only an inactive one.
///
/// Invariant: the partition becomes inactive as it leaves the set of active partitions, and it
/// rejoins that set as it wakes.
#[derive(Debug, Default)]
pub(super) struct Activity(Phase);

#[derive(Debug, Default)]
enum Phase {
    /// An input has arrived since the last pass.
    #[default]
    Busy,
    /// No input has arrived since this time.
    Quiet { since_ms: i64 },
    /// The partition has left the given set of active partitions, and rejoins it at the next input.
    Inactive(Arc<ActivePartitions>, PartitionId),
}

impl Activity {
    pub(super) fn is_inactive(&self) -> bool {
        matches!(self.0, Phase::Inactive(..))
    }

    /// Notes a periodic pass. Returns whether the partition is still active, although it has had no
    /// input for `PARTITION_QUIET_MS`.
    pub(super) fn note_pass(&mut self, now_ms: i64) -> bool {
        match self.0 {
            Phase::Busy => {
                self.0 = Phase::Quiet { since_ms: now_ms };
                false
            }
            Phase::Quiet { since_ms } => now_ms - since_ms >= PARTITION_QUIET_MS,
            Phase::Inactive(..) => false,
        }
    }

    /// Takes the partition `key` out of `active` until its next input. It must have no work left.
    pub(super) fn deactivate(&mut self, active: &Arc<ActivePartitions>, key: PartitionId) {
        active.keys().remove(&key);
        self.0 = Phase::Inactive(Arc::clone(active), key);
    }

    /// Marks the partition active. This call must precede every input other than a tick.
    pub(super) fn wake(&mut self, state: &mut State, clock: &dyn Clock) {
        if let Phase::Inactive(active, key) = std::mem::take(&mut self.0) {
            active.keys().insert(key);
            // The followers stayed caught up while the partition was inactive, but no tick recorded
            // that. Without this tick, the first new record would make them count as lagging.
            let tick = Input::Tick { now_ms: clock.monotonic_ms() };
            let effects = replica::step(state, tick);
            purlin_base::dev_assert!(effects.is_empty(), "a settled replica has {effects:?}");
        }
    }
}
