//! The limits that this crate uses.

pub mod jq;
pub mod schema_client;
