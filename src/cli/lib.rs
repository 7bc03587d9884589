//! The command line.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod cli;
pub mod limits;

use purlin_backup::backup;
use purlin_base::{env, protocol};
use purlin_client::internal as client;
use purlin_connect::connect;
use purlin_messages::types;
use purlin_metadata::metadata;
use purlin_net::{config, settings};
use purlin_records::{jq, schema_client};
use purlin_schema::schema;
use purlin_security::security;
use purlin_server::version;
use purlin_server::{mirror, node};
use purlin_storage::bucket;
use purlin_torture::torture;
