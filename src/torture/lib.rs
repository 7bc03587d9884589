//! Fault injection and history checking.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

#[path = "mod.rs"]
pub mod torture;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, limits, plot, protocol};
use purlin_client::internal as client;
use purlin_messages::types;
use purlin_net::{rpc, settings};
use purlin_security::security;
