//! The defaults and bounds of broker settings that other code depends on. The assertions at the end
//! keep them consistent with each other.

use purlin_base::limits::{CLIENT_CONNECTIONS_MAX_DEFAULT, REQUEST_BYTES_MAX};

/// The minimum of `purlin.page.cache.bytes`.
pub const PAGE_CACHE_BYTES_MIN: u64 = 128 * 1024 * 1024;

/// The maximum size of one fetch response.
pub const FETCH_BYTES_MAX: usize = 55 * 1024 * 1024;

/// Milliseconds between two heartbeats of the metadata quorum's Raft leader.
pub const RAFT_HEARTBEAT_MS: u64 = 60;

/// The longest election timeout of Raft, in milliseconds.
pub const RAFT_ELECTION_MS_MAX: u64 = 400;

/// The default number of voters in the metadata quorum, if the cluster has that many nodes.
pub const METADATA_VOTERS: usize = 3;

/// Milliseconds between two heartbeats of a broker to the controller.
pub const BROKER_HEARTBEAT_MS: u64 = 100;

/// Milliseconds without a heartbeat after which a broker is fenced.
pub const BROKER_SESSION_TIMEOUT_MS: u64 = 1_000;

/// Seconds between two checks of whether the preferred replicas lead.
pub const LEADER_REBALANCE_INTERVAL_S: u64 = 300;

/// The default of `max.connections.per.ip`. It is below the default limit on all of a node's
/// connections, so that one client cannot lock out all others.
pub const CLIENT_CONNECTIONS_PER_ADDRESS_MAX_DEFAULT: usize = 8_000;

const _: () = assert!(FETCH_BYTES_MAX < REQUEST_BYTES_MAX);
const _: () = assert!(CLIENT_CONNECTIONS_PER_ADDRESS_MAX_DEFAULT < CLIENT_CONNECTIONS_MAX_DEFAULT);
const _: () = assert!(RAFT_ELECTION_MS_MAX < BROKER_SESSION_TIMEOUT_MS);
const _: () = assert!(METADATA_VOTERS % 2 == 1);
const _: () = assert!(BROKER_HEARTBEAT_MS * 5 <= BROKER_SESSION_TIMEOUT_MS);
