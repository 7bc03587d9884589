//! Serves Kafka's protocol to clients, including the delivery of records to share groups.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod delivery;
pub mod handles;
pub mod host_names;
pub mod kafka;
pub mod limits;
