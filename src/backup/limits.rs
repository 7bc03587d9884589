//! The limits that this crate uses.

pub(crate) mod backup;

pub(crate) use purlin_base::limits::CONFIG_VALUE_BYTES_MAX;
pub(crate) use purlin_storage::limits::storage;
