//! Node settings, calls between nodes and the HTTP server.
//!
//! A part of Purlin that promises no API: use `purlin` or `purlin-client`.

pub mod config;
pub mod http;
pub mod limits;
pub mod rpc;
pub mod settings;

#[cfg(test)]
use purlin_base::testing::seed;
use purlin_base::{env, metrics, types};
use purlin_security::security;
