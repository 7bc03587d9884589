//! The limits that this crate uses.

pub(crate) use purlin_base::limits::{
    CLIENT_CONNECTIONS_MAX_DEFAULT, REQUEST_BYTES_MAX, RPC_CONNECTIONS_MAX,
};

/// The least `purlin.page.cache.bytes`.
pub const PAGE_CACHE_BYTES_MIN: u64 = 128 * 1024 * 1024;

/// Bytes of one fetch response.
pub const FETCH_BYTES_MAX: usize = 55 * 1024 * 1024;

/// Milliseconds between two heartbeats of the Raft group's leader.
pub const RAFT_HEARTBEAT_MS: u64 = 60;

/// The longest election timeout of Raft, in milliseconds.
pub const RAFT_ELECTION_MS_MAX: u64 = 400;

/// Members of the Raft group that vote, as long as there are so many nodes.
pub const METADATA_VOTERS: usize = 3;

/// Milliseconds between two heartbeats of a broker to the controller.
pub const BROKER_HEARTBEAT_MS: u64 = 100;

/// Milliseconds without a heartbeat after which a broker is fenced.
pub const BROKER_SESSION_TIMEOUT_MS: u64 = 1_000;

/// Seconds between two looks at whether preferred replicas lead.
pub const LEADER_REBALANCE_INTERVAL_S: u64 = 300;

/// Client connections from one address (`max.connections.per.ip`): one peer alone cannot keep all
/// others out.
pub const CLIENT_CONNECTIONS_PER_ADDRESS_MAX_DEFAULT: usize = 8_000;

/// Bytes that are read of a settings file.
pub const SETTINGS_FILE_BYTES_MAX: u64 = 1024 * 1024;

const _: () = assert!(FETCH_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(CLIENT_CONNECTIONS_PER_ADDRESS_MAX_DEFAULT < CLIENT_CONNECTIONS_MAX_DEFAULT);
const _: () = assert!(RAFT_ELECTION_MS_MAX < BROKER_SESSION_TIMEOUT_MS);
const _: () = assert!(METADATA_VOTERS % 2 == 1);
const _: () = assert!(BROKER_HEARTBEAT_MS * 5 <= BROKER_SESSION_TIMEOUT_MS);
pub use crate::rpc::limits::{
    JOIN_MS_MAX, METADATA_ENTRY_BYTES_MAX, RPC_ADDRESS_BYTES_MAX, RPC_BACKOFF_MS_MAX,
    RPC_BACKOFF_MS_MIN, RPC_BULK_CALLS_PER_CONNECTION_MAX, RPC_BULK_FRAME_BYTES_MAX,
    RPC_CALLS_PER_CONNECTION_MAX, RPC_CONNECT_MS_MAX, RPC_CONNECTIONS_PER_ADDRESS_MAX,
    RPC_COPIED_RECORD_BYTES_MAX, RPC_DEADLINE_MS_MAX, RPC_EVENTS_MAX, RPC_FRAME_BYTES_AHEAD_MAX,
    RPC_FRAME_BYTES_MAX, RPC_HANDSHAKE_MS_MAX, RPC_HANDSHAKES_MAX, RPC_HANDSHAKES_PER_ADDRESS_MAX,
    RPC_HELLO_BYTES_MAX, RPC_IOVECS_MAX, RPC_KEPT_BUFFER_BYTES_MAX, RPC_PING_MS, RPC_PROBE_MS,
    RPC_READ_CHUNK_BYTES, RPC_REASON_BYTES_MAX, RPC_SILENCE_MS_MAX, RPC_STRANGER_WARNING_MS,
    RPC_WRITE_QUEUE_BYTES_MAX, RPC_WRITE_STALL_MS_MAX, SMALL_GROUP_BYTES_MAX, links, trust,
};
