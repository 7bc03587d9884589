//! Backups, restores and the inventory of a cluster.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod backup;
pub mod limits;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, protocol};
use purlin_client::internal as client;
use purlin_messages::types;
use purlin_net::settings;
use purlin_records::{copying, schema_client};
use purlin_security::security;
use purlin_storage::{bucket, remote};
