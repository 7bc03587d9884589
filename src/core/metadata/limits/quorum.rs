//! The timing of polls between voters, and of a member's removal.
//!
//! In a poll, a voter asks the other voters for the state of their logs, as in Raft's pre-vote.

/// Milliseconds between two polls. It is also the initial time for which a poll waits for late
/// responses.
pub(crate) const POLL_PAUSE_MS: u64 = 40;

/// How long a removed node gets to apply its removal. This is shorter than one attempt to register.
pub(crate) const REMOVAL_NOTICE_MS_MAX: u64 = 2_000;
