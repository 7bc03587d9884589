//! Pipelines, jq filters, backups, load generation and the registry client.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod backup;
pub mod bench;
pub mod connect;
pub mod jq;
pub mod limits;
pub mod schema_client;
pub mod typed;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, plot, protocol, types};
use purlin_client::internal as client;
use purlin_net::{config, http, settings};
use purlin_schema::schema;
use purlin_security::security;
use purlin_storage::{bucket, remote};
