//! Limits of the console.

/// Milliseconds between two samples of a node's traffic.
pub const SAMPLE_MS: u64 = 2_000;

/// Milliseconds that one node may take before a response leaves its data out.
pub(crate) const NODE_WAIT_MS: u64 = 3_000;

/// Milliseconds that an API request may take in all.
pub const REQUEST_MS_MAX: u64 = 20_000;

/// API requests served at once. As many again may wait.
pub(crate) const REQUESTS_MAX: usize = 32;

/// Milliseconds for which cached metadata and health reports are reused for a user's requests.
pub(crate) const METADATA_AGE_MS: u64 = 1_000;

/// The most console sessions that stay open. A session holds the Kafka clients that act for one
/// caller. The least recently used one is closed first.
pub(crate) const SESSIONS_MAX: usize = 16;

/// Milliseconds after which an unused client is closed.
pub(crate) const SESSION_IDLE_MS: u64 = 60_000;

/// Rows or records in a response, unless the request says otherwise.
pub(crate) const PAGE_ROWS_DEFAULT: usize = 50;

/// The most rows or records that a request may ask for.
pub(crate) const PAGE_ROWS_MAX: usize = 500;

/// Groups in one OffsetFetch.
pub(crate) const GROUPS_PER_REQUEST: usize = 100;

/// The most partitions that one request for a page of records reads together.
pub(crate) const RECORD_PARTITIONS_MAX: usize = 128;

/// The most bytes of keys, values and headers that one request for records holds in memory.
pub(crate) const RECORD_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes shown of a key, a value or all headers, unless the request says otherwise.
pub(crate) const FIELD_BYTES_DEFAULT: usize = 16 * 1024;

/// The most bytes of a key, a value or all headers that a request may ask for.
pub(crate) const FIELD_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Milliseconds that a record request may spend on one leader.
pub(crate) const RECORD_READ_MS_MAX: u64 = 8_000;

/// Bytes of the body of a POST request.
pub(crate) const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Bytes of a name or a config value in a POST body, which is what a string in a Kafka request can
/// hold.
pub(crate) const NAME_BYTES_MAX: usize = i16::MAX as usize;

/// Milliseconds for which a produced record is retried.
pub(crate) const DELIVERY_MS_MAX: u64 = 12_000;

/// Searches through a topic's records that a node runs at once. One user may run half of them.
pub(crate) const SEARCHES_MAX: usize = 4;

/// Memory for decoding one key or value with its schema.
pub(crate) const DECODING_BYTES_MAX: usize = 64 * 1024 * 1024;

const _: () = assert!(DELIVERY_MS_MAX < REQUEST_MS_MAX);
// One record of every partition fits in a request's budget.
const _: () = assert!(3 * FIELD_BYTES_DEFAULT * RECORD_PARTITIONS_MAX <= RECORD_BYTES_MAX);
const _: () = assert!(3 * FIELD_BYTES_MAX <= RECORD_BYTES_MAX);
const _: () = assert!(NODE_WAIT_MS + RECORD_READ_MS_MAX < REQUEST_MS_MAX);
