//! The limits that this crate uses.

pub mod access;
pub mod console;

pub(crate) use purlin_records::limits::jq;
