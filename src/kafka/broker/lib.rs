//! The client port, queue delivery, tiering and the schema registry.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod delivery;
pub mod handles;
pub mod host_names;
pub mod kafka;
pub mod limits;
pub mod registry;
pub mod tiering;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, protocol};
use purlin_coordinator::coordinator;
use purlin_messages::types;
use purlin_metadata::metadata;
use purlin_net::{config, http, rpc, settings};
use purlin_replication::partition;
use purlin_schema::schema;
use purlin_security::security;
use purlin_storage::{bucket, log, remote};
