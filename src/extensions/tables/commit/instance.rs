//! What a running pipeline remembers when it reopens its sink after an outage.
//!
//! Without that memory, it would take the destination back from a successor, or recreate a dropped one.

use super::{Position, Proposal};
use purlin_base::env::clock::{Clock, SystemClock};
use purlin_base::env::rng::{self, Seeded};
use purlin_base::env::sync::Mutex;
use purlin_pipelines::Error;
use std::sync::Arc;

/// Clocks that differ by less count as equal.
pub(crate) const CLOCK_TOLERANCE_MS: i64 = 600_000;

/// One process's identity as a writer, with its sources of time and ids. Clones share it.
#[derive(Clone)]
pub(crate) struct Instance {
    owner: u64,
    clock: Arc<dyn Clock>,
    memory: Arc<Mutex<Memory>>,
}

struct Memory {
    ids: Seeded,
    /// The id of the destination, once one was found.
    destination: Option<String>,
    /// The epoch that this instance has claimed last.
    epoch: Option<u64>,
    /// How far the local clock is known to be ahead of the destination's.
    lead_ms: i64,
}

impl Default for Instance {
    fn default() -> Self {
        let random = u128::from_le_bytes(rng::id_bytes());
        Self::new((random >> 64) as u64 ^ random as u64, Arc::new(SystemClock))
    }
}

impl Instance {
    pub(crate) fn new(seed: u64, clock: Arc<dyn Clock>) -> Self {
        let mut ids = Seeded::new(seed);
        let owner = ids.next_u64();
        Self {
            owner,
            clock,
            memory: Arc::new(Mutex::new(Memory {
                ids,
                destination: None,
                epoch: None,
                lead_ms: 0,
            })),
        }
    }

    /// Another writer, with the same clock.
    pub(super) fn sibling(&self) -> Self {
        Self::new(self.new_id().unsigned_abs(), Arc::clone(&self.clock))
    }

    /// The clock's time, or the destination's if the clock is far ahead of it.
    pub(crate) fn now_ms(&self) -> i64 {
        self.clock_ms() - self.memory.lock().lead_ms
    }

    /// The local clock's time, without the correction of `now_ms`.
    pub(crate) fn clock_ms(&self) -> i64 {
        self.clock.now().0
    }

    pub(crate) fn has_lead(&self) -> bool {
        self.memory.lock().lead_ms > 0
    }

    /// Records that the local clock is `lead_ms` ahead of the clock of `other`. Uncorrected, a
    /// clock that is far ahead would make the whole history expire.
    pub(crate) fn note_lead(&self, lead_ms: i64, other: &str) {
        let lead_ms = if lead_ms > CLOCK_TOLERANCE_MS { lead_ms } else { 0 };
        if std::mem::replace(&mut self.memory.lock().lead_ms, lead_ms) == 0 && lead_ms > 0 {
            purlin_base::warn!(
                "this machine's clock is {} ahead of the {other}'s, so snapshots get the {other}'s time; correct the clock",
                span(lead_ms)
            );
        }
    }

    /// A random, positive number.
    pub(crate) fn new_id(&self) -> i64 {
        (self.memory.lock().ids.next_u64() >> 1).max(1).cast_signed()
    }

    /// A random UUID, of version 4.
    pub(crate) fn new_uuid(&self) -> String {
        let hex = format!("{:016x}{:016x}", self.new_id(), self.new_id());
        format!("{}-{}-4{}-a{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
    }

    /// Notes the id that was `found` at `location`. Fails if another one was there before.
    pub(crate) fn recognise(&self, location: &str, found: Option<&str>) -> Result<(), Error> {
        let known = &mut self.memory.lock().destination;
        if known.is_some() && known.as_deref() != found {
            return Err(dropped(location));
        }
        *known = found.map(str::to_owned);
        Ok(())
    }

    pub(crate) fn has_found_destination(&self) -> bool {
        self.memory.lock().destination.is_some()
    }

    /// Whether the stored epoch is the one that this instance has claimed last.
    pub(crate) fn holds(&self, stored: &Position) -> bool {
        stored.is_owned_by(self.owner) && self.memory.lock().epoch == Some(stored.epoch())
    }

    pub(crate) fn claim(&self, stored: &Position) -> Proposal {
        let seen = self.memory.lock().epoch.unwrap_or(stored.epoch());
        Proposal::Claim { owner: self.owner, commit: self.new_id(), seen }
    }

    pub(crate) fn claimed(&self, position: &Position) {
        self.memory.lock().epoch = Some(position.epoch());
    }

    /// The first position of a new epoch that keeps nothing of `stored`.
    pub(super) fn restart(&self, stored: &Position) -> Position {
        stored.restarted(self.owner, self.new_id())
    }

    /// Proposes to drop the stored offsets, and to fence running instances.
    pub(crate) fn forget(&self, keeps_state: bool) -> Proposal {
        Proposal::Forget { owner: self.owner, commit: self.new_id(), keeps_state }
    }
}

/// Formats a difference between two clocks for a message.
pub(crate) fn span(ms: i64) -> String {
    match ms / 60_000 {
        minutes @ ..120 => format!("{minutes} minutes"),
        minutes @ ..2880 => format!("{} hours", (minutes + 30) / 60),
        minutes => format!("{} days", (minutes + 720) / 1440),
    }
}

pub(super) fn dropped(location: &str) -> Error {
    Error::Fatal(format!(
        "{location} was dropped or replaced while the pipeline ran; run the pipeline again to fill it \
         from the start of the topic"
    ))
}
