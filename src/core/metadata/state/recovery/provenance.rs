//! What one process knows about the history of its replica, which the log cannot show.
//!
//! Invariant: only membership in the ISR ends a doubt about a replica.

use super::report::Trust;
use purlin_base::types::mutant::Mutant;

/// The default is a log that was found at the start, with nothing for or against it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Provenance {
    known: Option<Trust>,
    /// Its tail was discarded at the start, and it has not been in sync since.
    is_suspect: bool,
}

impl Provenance {
    /// What the replica's reports claim.
    pub fn trust(self) -> Trust {
        self.known.unwrap_or(if self.is_suspect { Trust::Suspect } else { Trust::Restarted })
    }

    /// Whether the node has to remember a discarded tail for its next start.
    pub fn is_suspect(self) -> bool {
        self.is_suspect
    }

    /// Whether a clean stop vouches for the replica. Were that so for all, a restart would turn any
    /// old copy into a trusted one.
    pub fn can_vouch(self) -> bool {
        matches!(self.trust(), Trust::Continuous | Trust::Stopped)
            || Mutant::AnyStopTrusted.is_active()
    }

    /// The replica lacks records that were durable.
    pub fn note_loss(&mut self) {
        self.known = Some(Trust::Incomplete);
    }

    /// Recovery has discarded a tail.
    pub fn note_discard(&mut self) {
        self.is_suspect = true;
    }

    /// The replica is as a clean stop left it. What speaks against it still counts.
    pub fn note_clean_stop(&mut self) {
        if self.trust() == Trust::Restarted {
            self.known = Some(Trust::Stopped);
        }
    }

    /// The metadata lists the replica in the ISR. A registration removes a node from every ISR, so
    /// this process has earned that.
    pub fn note_in_sync(&mut self) {
        *self = Self { known: Some(Trust::Continuous), is_suspect: false };
    }
}
