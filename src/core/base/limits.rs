//! Limits of this crate, and those that independent crates share. Every other limit is beside its
//! only user, or in the `limits` module of the lowest crate that uses it. Where one limit depends
//! on another, that is asserted at compile time.
//!
//! A queue, buffer, count or wait that is not bounded by such a number (or by a setting whose
//! default is one) is a bug.

pub mod access;

/// The most requests of one SASL login: two ApiVersions, the handshake and the mechanism's steps.
pub const LOGIN_REQUESTS_MAX: u32 = 8;

/// A leader sends its idempotent producers' state to a replica as a list of batch descriptions, and
/// this is the longest list. A replica whose log starts after those batches cannot rebuild the
/// state from its own log.
pub const SEED_BATCHES_MAX: usize = 20_000;
/// A batch header that claims more bytes than this is corrupt: no request could have carried it.
pub const STORED_BATCH_BYTES_MAX: usize = 2 * REQUEST_BYTES_MAX;
/// The most bytes of one record batch, as sent (Kafka's default of `max.message.bytes`).
pub const BATCH_BYTES_MAX_DEFAULT: i32 = 1_048_588;

/// The most bytes of one request frame on the client port (Kafka's `socket.request.max.bytes`).
pub const REQUEST_BYTES_MAX: usize = 100 * 1024 * 1024;

/// Bytes that one record batch may decompress to, on either side of the wire.
pub const DECOMPRESSED_BYTES_MAX: usize = 256 * 1024 * 1024;

/// The most entries of one array in a request (Kafka 4.4's own bound).
pub const ARRAY_ENTRIES_MAX: usize = 1_000_000;

/// The bytes of memory that the arrays of one decoded frame may take, however small the frame is.
pub const DECODED_BYTES_FREE: usize = 1024 * 1024;

/// Further memory that the arrays of one decoded frame may take, for each byte of the frame. An
/// array of empty strings takes two bytes per entry on the wire, and about eighty in memory.
pub const DECODED_BYTES_PER_FRAME_BYTE: usize = 16;

/// The most files of sealed segments that stay open per data directory. Each partition's active
/// segment holds one more.
pub const OPEN_SEGMENT_FILES_MAX: usize = 512;

/// Zeros that are written at a time after a segment's last batch, to preallocate for later ones.
pub const SEGMENT_PREALLOCATION_BYTES_MAX: u64 = 256 * 1024;

/// The most registered brokers.
pub const METADATA_BROKERS_MAX: usize = 1_000;

/// The most partitions of a cluster, over all topics.
pub const PARTITIONS_MAX: usize = 200_000;

/// The most bytes of one config's value.
pub const CONFIG_VALUE_BYTES_MAX: usize = 16 * 1024;

/// The most connections from other nodes: a few per node of the largest cluster.
pub const RPC_CONNECTIONS_MAX: usize = 4 * METADATA_BROKERS_MAX;

/// The most client connections on one node, unless `max.connections` says otherwise. This is well
/// above the 5,000 idle connections of a large consumer fleet, and well below a default descriptor
/// limit of 20,000.
pub const CLIENT_CONNECTIONS_MAX_DEFAULT: usize = 10_000;
