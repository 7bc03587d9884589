//! The timing of polls between voters, and of a member's removal.

/// Pause between two polls, and the first wait for late responses to one.
pub(crate) const POLL_PAUSE_MS: u64 = 40;

/// How long a removed node gets to apply its removal. This is shorter than one attempt to register.
pub(crate) const REMOVAL_NOTICE_MS_MAX: u64 = 2_000;
