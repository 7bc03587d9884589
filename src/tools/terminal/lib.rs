//! The commands that handle records, and what all commands share: connections, output and failures.
//!
//! They have a crate of their own so that a release build need not optimise the other commands.
//! The rules of `cli` apply.

pub mod bench;
pub mod client_file;
pub mod command_config;
pub mod connect;
pub mod consume;
pub mod context;
pub mod failure;
mod formats;
mod framing;
pub mod interrupt;
pub mod log;
pub mod output;
pub mod produce;
pub mod progress;
pub mod registry;
mod sending;
mod sourced;
pub mod strangers;
mod template;
pub mod text;
pub mod units;
