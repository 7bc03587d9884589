//! This crate holds the commands that handle records: `produce`, `consume`, `bench` and `log`.
//!
//! They have a crate of their own so that a release build need not optimise the other commands.
//! The rules of `purlin_cli` apply.

pub mod bench;
pub mod consume;
mod formats;
mod framing;
pub mod log;
pub mod produce;
mod sending;
mod template;
