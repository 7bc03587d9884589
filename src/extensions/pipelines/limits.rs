//! The limits that this crate uses.

pub(crate) mod connect;
pub(crate) mod postgres;

pub(crate) use purlin_client::internal::limits::{
    CLIENT_RECORD_BYTES_MAX, CLIENT_RESPONSE_BYTES_MAX,
};
pub(crate) use purlin_net::limits::FETCH_BYTES_MAX;
pub(crate) use purlin_storage::limits::BATCH_BYTES_MAX_DEFAULT;

const _: () = assert!(FETCH_BYTES_MAX < CLIENT_RESPONSE_BYTES_MAX);
