//! What one process knows about the history of its replica. The log cannot show that history: an
//! old copy of the log that was restored looks as intact as the current one. The replica reports it
//! as a `Trust` when the controller compares logs to elect a leader.
//!
//! Invariant: only membership in the ISR makes an unverified replica trusted again.

use super::report::Trust;
use purlin_base::types::mutant::Mutant;

/// The history of one replica. The default is a log that was found at start-up, with no evidence
/// for or against it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Provenance {
    /// The trust that `note_loss`, `note_clean_stop` or `note_in_sync` has set. It takes precedence
    /// over `is_suspect`.
    established_trust: Option<Trust>,
    /// Whether the log's tail was discarded at start-up, and the replica has not been in sync
    /// since.
    is_suspect: bool,
}

impl Provenance {
    /// How far the replica's log can be trusted to be complete, as it is reported to the
    /// controller.
    pub fn trust(self) -> Trust {
        self.established_trust.unwrap_or(if self.is_suspect {
            Trust::Suspect
        } else {
            Trust::Restarted
        })
    }

    /// Whether log recovery discarded the log's tail, and the replica has not been in sync since.
    /// The node has to remember that for its next start.
    pub fn is_suspect(self) -> bool {
        self.is_suspect
    }

    /// Whether a clean stop would prove that the replica is complete. It does so only for a replica
    /// that is trusted already. Otherwise a restart would turn any outdated log into a trusted one.
    pub fn is_clean_stop_proof(self) -> bool {
        // A `Mutant` is a deliberate bug, which is inactive except in tests.
        matches!(self.trust(), Trust::Continuous | Trust::Stopped)
            || Mutant::AnyStopTrusted.is_active()
    }

    /// Records that the replica lacks records that were durable.
    pub fn note_loss(&mut self) {
        self.established_trust = Some(Trust::Incomplete);
    }

    /// Records that log recovery has discarded a tail.
    pub fn note_discard(&mut self) {
        self.is_suspect = true;
    }

    /// Records that the replica is as a clean stop left it. An earlier loss or discarded tail still
    /// counts.
    pub fn note_clean_stop(&mut self) {
        if self.trust() == Trust::Restarted {
            self.established_trust = Some(Trust::Stopped);
        }
    }

    /// Records that the metadata lists the replica in the ISR. A node leaves every ISR when it
    /// registers after a start. Its presence in the ISR thus proves that the replica has caught up
    /// or was elected since this process started.
    pub fn note_in_sync(&mut self) {
        *self = Self { established_trust: Some(Trust::Continuous), is_suspect: false };
    }
}
