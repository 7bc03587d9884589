//! The limits that this crate uses.

use purlin_base::limits::REQUEST_BYTES_MAX;

/// Requests that may be open on one connection of the client.
pub const CLIENT_IN_FLIGHT_MAX: usize = 64;

/// Bytes of one response that the client accepts.
pub const CLIENT_RESPONSE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Milliseconds without an answer after which the client asks other brokers whether the cluster still
/// counts on the one that it waits for. It then asks again, more often at first.
pub const CLIENT_DOUBT_MS: u64 = 1_000;

/// Read buffer of one connection of the client.
pub const CLIENT_READ_BUFFER_BYTES: usize = 64 * 1024;

/// Bytes that a response's length field alone may make the client allocate.
pub const CLIENT_FRAME_TRUST_BYTES: usize = 1024 * 1024;

/// Write buffer of one connection of the client.
pub const CLIENT_WRITE_BUFFER_BYTES: usize = 64 * 1024;

/// Brokers that the client keeps from one metadata response.
pub const CLIENT_BROKERS_MAX: usize = 10_000;

/// Batches of one idempotent producer that may be open on one partition: a broker remembers as
/// many (KIP-98).
pub const CLIENT_PARTITION_IN_FLIGHT_MAX: usize = 5;

/// Bytes of records that a producer holds before `send` waits, by default.
pub const CLIENT_BUFFER_BYTES_DEFAULT: usize = 32 * 1024 * 1024;

/// Bytes of one record that the client sends; a broker's own limit is usually lower.
pub const CLIENT_RECORD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes of records in one produce request (Kafka's `max.request.size`).
pub const CLIENT_REQUEST_BYTES_MAX: usize = 1024 * 1024;

/// Fetched bytes that wait to be read, per consumer, before fetching pauses.
pub const CLIENT_FETCHED_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Milliseconds in which a member that leaves commits, and tells its coordinator.
pub const CLIENT_LEAVE_MS_MAX: u64 = 10_000;

/// Milliseconds for which the other members of a group may commit nothing before a member that is to
/// read to the end gives up on them. Longer than a session (45 s), after which the coordinator gives
/// the partitions of a vanished member to others.
pub const CLIENT_OTHERS_IDLE_MS_MAX: u64 = 60_000;

/// Pages of one listing that a client asks for.
pub const CLIENT_PAGES_MAX: usize = 1_000;

const _: () = assert!(CLIENT_PARTITION_IN_FLIGHT_MAX < CLIENT_IN_FLIGHT_MAX);
const _: () = assert!(CLIENT_REQUEST_BYTES_MAX < REQUEST_BYTES_MAX);
