//! The replication rules and local replicas.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
pub mod partition;
pub mod replica;
