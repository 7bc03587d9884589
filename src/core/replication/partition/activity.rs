//! Which partitions the periodic passes have to visit, so that idle ones cost nothing.
//!
//! Invariants:
//! - A partition rests, which means that those passes skip it, only after a while without any
//!   input, and with nothing left to flush, checkpoint, replicate, repair or report.
//! - Any input other than a tick, and any corruption that is found, makes it active again, under
//!   its lock.
//! - Compaction, tiering and the scrub change a resting partition's files without waking it. The
//!   next checkpoint flushes those changes.

use super::key::Key;
use crate::replica::{self, Input, State};
use purlin_base::env::clock::Clock;
use purlin_base::env::sync::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Time without an input after which periodic passes may leave a partition out.
pub(crate) const PARTITION_QUIET_MS: i64 = 15_000;

/// The keys of a table's partitions that are not resting.
#[derive(Debug, Default)]
pub(super) struct Active(Mutex<BTreeSet<Key>>);

impl Active {
    pub(super) fn keys(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.0.lock()
    }
}

#[derive(Debug, Default)]
pub(super) enum Activity {
    #[default]
    Busy,
    Quiet {
        since_ms: i64,
    },
    Resting(Arc<Active>, Key),
}

impl Activity {
    /// Marks the partition active. It must precede every input other than a tick.
    pub(super) fn wake(&mut self, state: &mut State, clock: &dyn Clock) {
        if let Self::Resting(active, key) = std::mem::take(self) {
            active.keys().insert(key);
            // The followers were caught up throughout the rest. Without this tick, the first new
            // record would make them count as lagging.
            let tick = Input::Tick { now_ms: clock.monotonic_ms() };
            let effects = replica::step(state, tick);
            purlin_base::dev_assert!(effects.is_empty(), "a settled replica has {effects:?}");
        }
    }
}
