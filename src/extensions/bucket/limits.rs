//! Bounds of requests to object stores.

/// How long one attempt may take, with its body. Eight backup chunks at once need 0.6 MB/s.
pub(crate) const REQUEST_MS: u64 = 300_000;

/// Longest pause between two attempts.
pub(crate) const BACKOFF_MS_MAX: u64 = 5_000;
