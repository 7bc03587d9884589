//! This crate holds what all commands share: connections, output and failures.
//!
//! The invariants of `purlin_cli` apply here too: results go to stdout and all else to stderr, and
//! an error names its cause and the next thing to try.

pub mod client_file;
pub mod command_config;
pub mod connect;
pub mod context;
pub mod failure;
pub mod foreign_addresses;
pub mod interrupt;
pub mod limits;
pub mod output;
pub mod progress;
pub mod registry;
mod sourced;
pub mod text;
pub mod units;
