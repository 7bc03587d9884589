//! The timing of polls between the voters of the metadata quorum, and of a member's removal.
//!
//! In a poll, a voter asks the other voters for the state of their logs, as in Raft's pre-vote.

/// Milliseconds between two polls. It is also the initial time for which a poll waits for late
/// responses.
pub(crate) const POLL_PAUSE_MS: u64 = 40;

/// The longest wait for a removed node to receive and apply the entry that removes it. This is
/// shorter than the timeout of one attempt by a broker to register.
pub(crate) const REMOVAL_NOTICE_MS_MAX: u64 = 2_000;
