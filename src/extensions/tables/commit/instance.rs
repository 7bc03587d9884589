//! What a running pipeline remembers when it reopens its sink after an outage.
//!
//! The *destination*, such as a table, stores the pipeline's *position*: its offsets, and an
//! *epoch* that a writer raises to fence earlier writers. Without this memory, a reopened sink
//! would take the destination back from a newer writer, or recreate a destination that was dropped.

use super::{Position, Proposal};
use purlin_base::env::clock::{Clock, SystemClock};
use purlin_base::env::rng::{self, Seeded};
use purlin_base::env::sync::Mutex;
use purlin_pipelines::Error;
use std::sync::Arc;

/// Clocks that differ by at most this much are treated as equal.
pub(crate) const CLOCK_TOLERANCE_MS: i64 = 600_000;

/// One process's identity as a writer, with its sources of time and ids. Clones share it.
#[derive(Clone)]
pub(crate) struct WriterInstance {
    /// The random id by which a stored position names this writer.
    owner: u64,
    clock: Arc<dyn Clock>,
    state: Arc<Mutex<InstanceState>>,
}

struct InstanceState {
    /// The random generator for new ids.
    ids: Seeded,
    /// The id of the destination, once one was found.
    destination: Option<String>,
    /// The epoch that this instance has claimed last.
    epoch: Option<u64>,
    /// How far the local clock is known to be ahead of the destination's.
    skew_ms: i64,
}

impl Default for WriterInstance {
    fn default() -> Self {
        let random = u128::from_le_bytes(rng::id_bytes());
        Self::new((random >> 64) as u64 ^ random as u64, Arc::new(SystemClock))
    }
}

impl WriterInstance {
    pub(crate) fn new(seed: u64, clock: Arc<dyn Clock>) -> Self {
        let mut ids = Seeded::new(seed);
        let owner = ids.next_u64();
        Self {
            owner,
            clock,
            state: Arc::new(Mutex::new(InstanceState {
                ids,
                destination: None,
                epoch: None,
                skew_ms: 0,
            })),
        }
    }

    /// Creates a writer with a new identity and the same clock.
    pub(super) fn sibling(&self) -> Self {
        Self::new(self.new_id().unsigned_abs(), Arc::clone(&self.clock))
    }

    /// The clock's time, or the destination's if the clock is far ahead of it.
    pub(crate) fn now_ms(&self) -> i64 {
        self.clock_ms() - self.state.lock().skew_ms
    }

    /// The local clock's time, without the correction of `now_ms`.
    pub(crate) fn clock_ms(&self) -> i64 {
        self.clock.now().0
    }

    /// Whether the local clock is known to be ahead of the destination's by more than the
    /// tolerance.
    pub(crate) fn is_clock_ahead(&self) -> bool {
        self.state.lock().skew_ms > 0
    }

    /// Records that the local clock is `skew_ms` ahead of the clock of `other`, which names the
    /// remote system in the warning. Without a correction, a clock that is far ahead would make all
    /// of the table's snapshots expire.
    pub(crate) fn record_clock_skew(&self, skew_ms: i64, other: &str) {
        let skew_ms = if skew_ms > CLOCK_TOLERANCE_MS { skew_ms } else { 0 };
        if std::mem::replace(&mut self.state.lock().skew_ms, skew_ms) == 0 && skew_ms > 0 {
            purlin_base::warn!(
                "this machine's clock is {} ahead of the {other}'s, so snapshots get the {other}'s time; correct the clock",
                format_skew(skew_ms)
            );
        }
    }

    /// A random, positive number.
    pub(crate) fn new_id(&self) -> i64 {
        (self.state.lock().ids.next_u64() >> 1).max(1).cast_signed()
    }

    /// A random UUID, of version 4.
    pub(crate) fn new_uuid(&self) -> String {
        let hex = format!("{:016x}{:016x}", self.new_id(), self.new_id());
        format!("{}-{}-4{}-a{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
    }

    /// Remembers the id of the destination at `location`. Fails if this instance has seen another
    /// id there before.
    pub(crate) fn check_destination_id(
        &self,
        location: &str,
        stored_id: Option<&str>,
    ) -> Result<(), Error> {
        let known = &mut self.state.lock().destination;
        if known.is_some() && known.as_deref() != stored_id {
            return Err(dropped_error(location));
        }
        *known = stored_id.map(str::to_owned);
        Ok(())
    }

    pub(crate) fn has_found_destination(&self) -> bool {
        self.state.lock().destination.is_some()
    }

    /// Whether the stored epoch is the one that this instance has claimed last.
    pub(crate) fn owns_epoch(&self, stored: &Position) -> bool {
        stored.is_owned_by(self.owner) && self.state.lock().epoch == Some(stored.epoch())
    }

    /// Proposes to take the next epoch, which fences earlier instances.
    pub(crate) fn claim(&self, stored: &Position) -> Proposal {
        let seen_epoch = self.state.lock().epoch.unwrap_or(stored.epoch());
        Proposal::Claim { owner: self.owner, commit: self.new_id(), seen_epoch }
    }

    /// Remembers that this instance has taken the epoch of `position`.
    pub(crate) fn record_claim(&self, position: &Position) {
        self.state.lock().epoch = Some(position.epoch());
    }

    /// Returns an empty position that this instance owns, in the epoch after that of `stored`.
    pub(super) fn restart(&self, stored: &Position) -> Position {
        stored.empty_in_next_epoch(self.owner, self.new_id())
    }

    /// Proposes to drop the stored offsets, and to fence running instances. The sink's own state,
    /// which is stored with the offsets, is dropped too unless `keeps_state`.
    pub(crate) fn forget(&self, keeps_state: bool) -> Proposal {
        Proposal::Forget { owner: self.owner, commit: self.new_id(), keeps_state }
    }
}

/// Formats a difference between two clocks for a message.
pub(crate) fn format_skew(ms: i64) -> String {
    match ms / 60_000 {
        minutes @ ..120 => format!("{minutes} minutes"),
        minutes @ ..2880 => format!("{} hours", (minutes + 30) / 60),
        minutes => format!("{} days", (minutes + 720) / 1440),
    }
}

/// The error for a destination that was dropped or replaced while the pipeline ran.
pub(super) fn dropped_error(location: &str) -> Error {
    Error::Fatal(format!(
        "{location} was dropped or replaced while the pipeline ran; run the pipeline again to fill it \
         from the start of the topic"
    ))
}
