//! Bounds of requests to object stores.

/// How long a connection may take to open.
pub(crate) const CONNECT_MS: u64 = 5_000;

/// How long one attempt may take, with its body. Eight backup chunks at once need 0.6 MB/s.
pub(crate) const REQUEST_MS: u64 = 300_000;

/// Longest pause between two attempts.
pub(crate) const BACKOFF_MS_MAX: u64 = 5_000;

/// After this many bulk deletes in a row have failed where single ones worked, no more are sent.
pub(crate) const BULK_DELETE_FAILURES_MAX: u32 = 3;

/// Largest file that holds a key.
pub(crate) const SECRET_FILE_BYTES_MAX: u64 = 64 * 1024;

/// Characters of a store's error that are shown.
pub(crate) const ERROR_CHARS_MAX: usize = 500;

/// Time between two renewals of a lease.
pub(crate) const LEASE_RENEW_MS: u64 = 2_000;

/// A lease that does not change for this long may be taken over.
pub(crate) const LEASE_MS: u64 = 15_000;

/// Largest lease object that is read.
pub(crate) const LEASE_BYTES_MAX: u64 = 1024;

/// Shortest time between two readings of the files that hold keys.
pub(crate) const KEY_FILES_CHECK_MS: u64 = 1_000;

/// A PUT without a response is sent once more after this time, besides the time for its bytes.
pub(crate) const HEDGE_MS: u64 = 12_000;

/// The slowest upload that is not sent twice.
pub(crate) const HEDGE_BYTES_PER_MS: u64 = 200;
