//! A running node and its web console.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod console;
pub mod limits;
pub mod mirror;
pub mod node;
pub mod version;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, protocol, types};
use purlin_broker::{delivery, handles, kafka, registry, tiering};
use purlin_client::internal as client;
use purlin_coordinator::coordinator;
use purlin_metadata::metadata;
use purlin_net::{config, http, rpc, settings};
use purlin_replication::{partition, replica};
use purlin_schema::schema;
use purlin_security::security;
use purlin_storage::{bucket, log, remote};
use purlin_tools::{backup, connect, jq, schema_client, typed};
