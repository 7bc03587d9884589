//! A running node, and its mirrors.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
pub mod mirror;
pub mod node;
pub mod version;

use purlin_backup::backup;
#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, protocol};
use purlin_broker::{delivery, handles, host_names, kafka, registry, tiering};
use purlin_client::internal as client;
use purlin_console::console;
use purlin_coordinator::coordinator;
use purlin_messages::types;
use purlin_metadata::metadata;
use purlin_net::{config, http, rpc, settings};
use purlin_records::{copying, schema_client};
use purlin_replication::{partition, replica};
use purlin_security::security;
use purlin_storage::{bucket, log, remote};
