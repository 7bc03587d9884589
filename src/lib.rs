//! Purlin: a Kafka-class replicated log in one binary.
//!
//! The modules stand on floors, and imports go down only; `tests/tidy.rs` holds the table.
//! `docs/contributing/ARCHITECTURE.md` walks through a produce and a fetch.

#![warn(missing_docs, unreachable_pub)]
#![deny(unsafe_code)]
#![warn(clippy::unwrap_used)]

mod backup;
pub mod bench;
mod bucket;
pub mod cli;
pub mod client;
pub mod config;
mod connect;
mod console;
pub mod coordinator;
mod delivery;
pub mod env;
mod jq;
pub mod kafka;
pub mod limits;
pub mod log;
pub mod metadata;
mod metrics;
pub mod node;
pub mod partition;
pub mod plot;
pub mod protocol;
mod registry;
mod remote;
pub mod replica;
pub mod rpc;
mod schema;
mod security;
mod tiering;
pub mod torture;
pub mod types;

#[cfg(test)]
#[path = "../tests/common/seed.rs"]
mod seed;
