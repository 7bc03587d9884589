//! The metadata quorum and the controller.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod limits;
#[path = "mod.rs"]
pub mod metadata;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, protocol};
use purlin_messages::types;
use purlin_net::{rpc, settings};
use purlin_security::security;
use purlin_storage::log;
