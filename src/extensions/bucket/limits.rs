//! Bounds of requests to object stores.

/// How long one attempt at a request may take, including the transfer of its body. A backup that
/// uploads eight files of records at once needs a bandwidth of 0.6 MB/s to stay within this limit.
pub(crate) const REQUEST_MS: u64 = 300_000;

/// Longest pause between two attempts.
pub(crate) const BACKOFF_MS_MAX: u64 = 5_000;
