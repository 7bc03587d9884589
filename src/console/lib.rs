//! The web console.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod console;
pub mod limits;

use purlin_base::{env, protocol};
use purlin_client::internal as client;
use purlin_connect::connect;
use purlin_messages::types;
use purlin_metadata::metadata;
use purlin_net::{config, http, settings};
use purlin_records::{jq, schema_client, typed};
use purlin_schema::schema;
use purlin_security::security;
