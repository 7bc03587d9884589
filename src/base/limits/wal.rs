//! Limits of the write-ahead log and of recovery checkpoints.

/// Attempts at a contended lock before an async worker hands its tasks to another thread.
pub(crate) const LOCK_SPINS_MAX: usize = 200;
