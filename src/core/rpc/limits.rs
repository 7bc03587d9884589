//! The limits of connections and calls between nodes.

pub(crate) mod trust;

use purlin_base::limits::access::CHANGES_PER_REQUEST_MAX;
use purlin_base::limits::{REQUEST_BYTES_MAX, RPC_CONNECTIONS_MAX};
use purlin_security::limits::access::NAME_BYTES_MAX;

/// The most nodes that may relay one connection. Without this limit, a route that forms a loop
/// would be relayed forever.
pub const RELAYS_MAX: u8 = 4;

/// Bytes of one command in the Raft log.
pub const METADATA_ENTRY_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of one frame on a connection for Raft or control calls: an entry of the metadata log, plus
/// overhead.
pub const RPC_FRAME_BYTES_MAX: usize = METADATA_ENTRY_BYTES_MAX + 8 * 1024 * 1024;
/// Bytes of one frame on a connection for records: the largest batch that a client can send, plus
/// overhead.
pub const RPC_BULK_FRAME_BYTES_MAX: usize = REQUEST_BYTES_MAX + 8 * 1024 * 1024;
/// Bytes of the hello, the first message of a connection between nodes, and of its response.
pub const RPC_HELLO_BYTES_MAX: usize = 1024;
/// Bytes of an rpc address, as `host:port`.
pub const RPC_ADDRESS_BYTES_MAX: usize = 300;
/// Bytes of the reason of a refusal between nodes.
pub const RPC_REASON_BYTES_MAX: usize = 500;
/// A replica fetch response with at most this many record bytes counts as small. Committing so few
/// records mostly costs thread wake-ups, so the follower briefly delays its next fetch to report
/// its flush in the same request. After a larger response it fetches at once, so that the next
/// transfer overlaps the flush.
pub const SMALL_GROUP_BYTES_MAX: usize = 64 * 1024;
/// The most connections from one address. It is generous, because all nodes of a local cluster
/// share an address.
pub const RPC_CONNECTIONS_PER_ADDRESS_MAX: usize = 256;
/// The most connections that have not finished their handshake.
pub const RPC_HANDSHAKES_MAX: usize = 512;
/// The most unfinished handshakes from one address, so that one host cannot keep all others out.
pub const RPC_HANDSHAKES_PER_ADDRESS_MAX: usize = 64;
/// How long the first bytes of a connection may take, in milliseconds.
pub const RPC_HANDSHAKE_MS_MAX: u64 = 3_000;
/// Calls in flight on one connection between nodes.
pub const RPC_CALLS_PER_CONNECTION_MAX: usize = 256;
/// Calls in flight on one connection for records: each may hold a response of many bytes.
pub const RPC_BULK_CALLS_PER_CONNECTION_MAX: usize = 16;
/// How long connecting to a node may take, handshake included.
pub const RPC_CONNECT_MS_MAX: u64 = 2_000;
/// How long a probe of a node's address waits to learn whether a process listens there.
pub const RPC_PROBE_MS: u64 = 250;
/// The longest deadline that a call may have, in milliseconds.
pub const RPC_DEADLINE_MS_MAX: u64 = 600_000;
/// The first pause after a connection could not be made; it doubles with each further failure.
pub const RPC_BACKOFF_MS_MIN: u64 = 20;
/// The longest pause between two attempts to connect.
pub const RPC_BACKOFF_MS_MAX: u64 = 500;
/// A connection that has sent nothing for this long sends a ping.
pub const RPC_PING_MS: u64 = 500;
/// A connection that has received nothing for this long is closed.
pub const RPC_SILENCE_MS_MAX: u64 = 3_000;
/// A connection whose queued bytes have not moved for this long is closed.
pub const RPC_WRITE_STALL_MS_MAX: u64 = 5_000;
/// How long a joining node asks its seeds, the member addresses that it was given, before it gives
/// up.
pub const JOIN_MS_MAX: u64 = 15_000;
const _: () = assert!(RPC_PING_MS * 3 <= RPC_SILENCE_MS_MAX);
const _: () = assert!(RPC_PROBE_MS * 3 < RPC_CONNECT_MS_MAX);
const _: () = assert!(METADATA_ENTRY_BYTES_MAX < RPC_FRAME_BYTES_MAX);
const _: () = assert!(REQUEST_BYTES_MAX < RPC_BULK_FRAME_BYTES_MAX);
const _: () = assert!(RPC_BULK_FRAME_BYTES_MAX <= u32::MAX as usize);
const _: () = assert!(RPC_ADDRESS_BYTES_MAX * 2 < RPC_HELLO_BYTES_MAX);
const _: () = assert!(RPC_REASON_BYTES_MAX * 2 <= RPC_HELLO_BYTES_MAX);
const _: () = assert!(RPC_BACKOFF_MS_MIN < RPC_BACKOFF_MS_MAX);
const _: () = assert!(RPC_CONNECTIONS_PER_ADDRESS_MAX < RPC_CONNECTIONS_MAX);
const _: () = assert!(RPC_HANDSHAKES_PER_ADDRESS_MAX < RPC_HANDSHAKES_MAX);
const _: () = assert!(RPC_HANDSHAKES_PER_ADDRESS_MAX < RPC_CONNECTIONS_PER_ADDRESS_MAX);
const _: () = assert!(
    CHANGES_PER_REQUEST_MAX * (3 * NAME_BYTES_MAX + 64) <= METADATA_ENTRY_BYTES_MAX,
    "a request fits into one Raft entry"
);
