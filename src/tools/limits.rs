//! The limits that this crate uses.

pub(crate) mod backup;
pub(crate) mod connect;
pub mod jq;
pub(crate) mod postgres;
pub mod schema_client;

pub(crate) use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
pub(crate) use purlin_client::limits::{CLIENT_RECORD_BYTES_MAX, CLIENT_RESPONSE_BYTES_MAX};
pub(crate) use purlin_net::limits::FETCH_BYTES_MAX;
pub(crate) use purlin_storage::limits::BATCH_BYTES_MAX_DEFAULT;
pub(crate) use purlin_storage::limits::storage;

/// Records whose time `purlin bench` is yet to take, before its writers wait.
pub const BENCH_HANDOVERS_MAX: usize = 65_536;

const _: () = assert!(FETCH_BYTES_MAX < CLIENT_RESPONSE_BYTES_MAX);
