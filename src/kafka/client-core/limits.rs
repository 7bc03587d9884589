//! The limits that this crate uses.

use purlin_base::limits::REQUEST_BYTES_MAX;

/// Requests that may be open on one connection of the client.
pub const CLIENT_IN_FLIGHT_MAX: usize = 64;

/// Bytes of one response that the client accepts.
pub const CLIENT_RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Brokers that the client keeps from one metadata response.
pub const CLIENT_BROKERS_MAX: usize = 10_000;

/// The most batches that an idempotent producer has in flight for one partition. A broker remembers
/// only this many to detect duplicates (KIP-98).
pub const CLIENT_PARTITION_IN_FLIGHT_MAX: usize = 5;

/// Bytes of one record that the client sends; a broker's own limit is usually lower.
pub const CLIENT_RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes of records in one produce request (Kafka's `max.request.size`).
pub const CLIENT_REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// The milliseconds in which a consumer that leaves its group must commit its offsets and notify
/// its coordinator.
pub const CLIENT_LEAVE_MS_MAX: u64 = 10_000;

const _: () = assert!(CLIENT_PARTITION_IN_FLIGHT_MAX < CLIENT_IN_FLIGHT_MAX);
const _: () = assert!(CLIENT_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
