//! The commands that handle records, and what all commands share.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
#[path = "mod.rs"]
pub mod terminal;

use purlin_backup::backup;
use purlin_base::{env, protocol};
use purlin_bench::bench;
use purlin_client::internal as client;
use purlin_connect::connect;
use purlin_messages::types;
use purlin_metadata::metadata;
use purlin_net::{config, settings};
use purlin_records::{jq, schema_client, typed};
use purlin_schema::schema;
use purlin_security::security;
use purlin_server::node;
use purlin_storage::{bucket, log};
