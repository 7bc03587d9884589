//! Pipelines and their connectors.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod connect;
pub mod limits;

use purlin_base::{env, metrics, protocol};
use purlin_client::internal as client;
use purlin_messages::types;
use purlin_net::http;
use purlin_records::{jq, schema_client, typed};
use purlin_schema::schema;
use purlin_security::security;
use purlin_storage::bucket;
