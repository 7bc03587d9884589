//! The commands that handle records, and what all commands share: connections, output and failures.
//!
//! They have a crate of their own so that a release build need not optimise the other commands.
//! The rules of `cli` apply.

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
