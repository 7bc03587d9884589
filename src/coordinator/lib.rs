//! The coordinators of groups, transactions, share state and schemas.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod coordinator;
pub mod limits;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, protocol};
use purlin_messages::types;
use purlin_metadata::metadata;
use purlin_net::{config, rpc, settings};
use purlin_replication::partition;
use purlin_schema::schema;
use purlin_storage::log;
