//! The command line.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod cli;
pub mod limits;

use purlin_base::{env, protocol, types};
use purlin_client::internal as client;
use purlin_metadata::metadata;
use purlin_net::{config, settings};
use purlin_schema::schema;
use purlin_security::security;
use purlin_server::version;
use purlin_server::{mirror, node};
use purlin_storage::{bucket, log};
use purlin_tools::{backup, bench, connect, jq, schema_client, typed};
use purlin_torture::torture;
