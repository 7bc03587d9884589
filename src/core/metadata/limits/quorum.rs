//! Bounds of quorum fault handling and of connection budgets.

/// Pause between two surveys, and the first wait for late responses to one.
pub(crate) const POLL_PAUSE_MS: u64 = 40;

/// How long a removed node gets to apply its removal. Less than one attempt to register.
pub(crate) const REMOVAL_NOTICE_MS_MAX: u64 = 2_000;
